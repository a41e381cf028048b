//! Access control: who may read and change which keys. Access is denied unless a rule allows it, and a denial overrides
//! the bindings.
//!
//! [`AccessTable`] contains each caller's role and all rules. In a group, the leader derives the table from the chain
//! with [`next`] and writes it to the log, so all replicas judge a command by the same block. [`AccessTable::judge`]
//! makes every decision, and [`AccessTable::explain`] describes it.
//!
//! Roles are ordered. A binding to a role also applies to higher roles, and a denial also applies to lower roles. A
//! caller that drops to a lower role therefore never gains a permission.
//!
//! Anyone can buy enough stake for the `validator` role, so only the Network's own validators have permissions on other
//! callers' keys. Each of these validators has its own binding. For the same reason, a denial to miners applies to all
//! other validators, except on the prefixes of a binding that names their hotkey.
//!
//! A request needs permission for every key that it names, so a range that contains a denied key is denied as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sidecar_util::access::{
    Binding, Decision, Denial, Grantee, KeyPrefix, LimitRule, StoreAccess, StoreLimits, StoreRole,
};
use sidecar_util::{Hotkey, Tao, Uid};

use crate::keyspace::{Command, Compare, KeyRange, Operation, Transaction};
use crate::{ReplicatedState, VERSION};

/// Maximum number of blocks by which an observation can lag behind the access table. A larger gap means that the chain
/// has restarted from genesis.
const BLOCKS_UNTIL_RESET: u64 = 720;

/// What a request does with a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are clear")]
pub enum Access {
    Read,
    Write,
    /// Write permission includes permission to delete.
    Delete,
    /// Like [`Self::Delete`], but the Network's own validators may also touch other validators' data. That is for an
    /// administrator, and for requests that cover all keys without removing a current value.
    Administer,
}

impl Access {
    fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Delete | Self::Administer => "delete",
        }
    }
}

/// All callers with their roles, and all rules.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AccessTable {
    /// Final block from which the roles were derived. 0 if they do not come from a chain.
    pub block: u64,
    /// Id of the group, whose callers must sign their commands. `None` in a standalone store.
    pub group: Option<String>,
    /// Stake that a validator needs.
    pub minimum_stake: Tao,
    /// One binding for each of the Network's own validators, then the built-in permissions of the roles, then the
    /// bindings that users have added. A binding to a caller that precedes all role bindings therefore marks one of the
    /// Network's own validators, and users cannot add such a binding.
    pub bindings: Vec<Binding>,
    /// Keys that some callers cannot use.
    pub deny: Vec<Denial>,
    /// The limits that users have configured, followed by the built-in ones. For each limit, the first rule for the
    /// caller that sets it applies, or else the first such rule for the caller's role.
    pub limits: Vec<LimitRule>,
    /// Callers by name, which is the SS58 address of a hotkey. All others are observers.
    pub callers: BTreeMap<String, Standing>,
}

/// A caller's role, together with the UID and stake from which the role was derived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Role.
    pub role: StoreRole,
    /// UID on the subnet, if registered.
    pub uid: Option<Uid>,
    /// Total stake when the table was made.
    pub stake: Tao,
}

/// The input from which the callers' roles are derived: the neurons at one finalised block, and the Network's settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observation {
    /// Number of the block. 0 if no block has been read.
    pub block: u64,
    /// All neurons of the subnet.
    pub neurons: Vec<ObservedNeuron>,
    /// Validators of the Network.
    pub members: BTreeSet<Hotkey>,
    /// Stake that a validator needs.
    pub minimum_stake: Tao,
    /// Settings of the Network.
    pub access: StoreAccess,
    /// Id of the group, which `sidecar-consensus` sets.
    pub group: String,
}

/// The metagraph data of one neuron that determines its role in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the metagraph")]
pub struct ObservedNeuron {
    pub hotkey: Hotkey,
    pub uid: Uid,
    pub stake: Tao,
    pub validator_permit: bool,
}

/// Key prefixes that all trusted validators may write.
const COMMON: [&str; 3] = ["shared/", LOCKS, INBOXES];

/// Prefix of locks and elections. The Python client `etcd3` stores its locks here too.
pub(crate) const LOCKS: &str = "/locks/";

/// Prefix of all inboxes. Each hotkey can read only its own.
pub(crate) const INBOXES: &str = "inbox/";

/// Key prefixes under which each validator keeps data that the others' code must not destroy.
const OF_VALIDATORS: [&str; 2] = ["validators/", "checkpoints/"];

/// Prefix under which a validator's sidecar stores its checkpoint. It is outside `validators/`, because validator code
/// lists that prefix and expects only its own values.
pub const CHECKPOINTS: &str = "checkpoints/{hotkey}/";

fn binding(to: Grantee, read: &[&str], write: &[&str]) -> Binding {
    let prefixes = |prefixes: &[&str]| prefixes.iter().filter_map(|prefix| prefix.parse().ok()).collect();
    Binding { to, read: prefixes(read), write: prefixes(write) }
}

/// Returns the built-in permissions of the roles in a group.
fn of_roles() -> [Binding; 3] {
    [
        binding(Grantee::Role(StoreRole::Owner), &[], &[""]),
        binding(Grantee::Role(StoreRole::Validator), &[], &["validators/{hotkey}/"]),
        binding(Grantee::Role(StoreRole::Miner), &["shared/", "inbox/{hotkey}/"], &["miners/{hotkey}/"]),
    ]
}

/// Returns the default permissions in a standalone store, whose owner has chosen all validators.
pub fn built_in() -> Vec<Binding> {
    let trusted = binding(Grantee::Role(StoreRole::Validator), &["validators/", "miners/"], &COMMON);
    [trusted].into_iter().chain(of_roles()).collect()
}

/// Returns the default quotas and request rates of each role. Owners are unlimited.
pub fn built_in_limits() -> Vec<LimitRule> {
    let limits = |role, keys, kibibytes, requests_per_second| LimitRule {
        to: Grantee::Role(role),
        keys: Some(keys),
        kibibytes: Some(kibibytes),
        requests_per_second: Some(requests_per_second),
    };
    vec![
        limits(StoreRole::Validator, 10_000, 4096, 1000),
        limits(StoreRole::Miner, 100, 64, 50),
        limits(StoreRole::Observer, 100, 64, 50),
    ]
}

/// Derives the table that follows `previous`. Returns `None` if no role or rule has changed. If the observation has an
/// older block or no block, its rules are applied to the neurons of `previous`.
pub fn next(previous: Option<&AccessTable>, observation: &Observation) -> Option<AccessTable> {
    let is_newer = |table: &&AccessTable| {
        let block = observation.block;
        let has_restarted = block > 0 && block.saturating_add(BLOCKS_UNTIL_RESET) < table.block;
        block < table.block && !has_restarted
    };
    let last = previous.filter(is_newer).map(|table| table.with_settings(observation));
    let Observation { block, neurons, members, minimum_stake, access, group } = last.as_ref().unwrap_or(observation);
    let mut callers: BTreeMap<String, Standing> = neurons
        .iter()
        .map(|neuron| {
            let role = role(neuron, members.contains(&neuron.hotkey), *minimum_stake);
            (neuron.hotkey.to_string(), Standing { role, uid: Some(neuron.uid), stake: neuron.stake })
        })
        .collect();
    for owner in &access.owners {
        let unregistered = Standing { role: StoreRole::Owner, uid: None, stake: Tao::default() };
        callers.entry(owner.to_string()).or_insert(unregistered).role = StoreRole::Owner;
    }
    let is_validator = |name: &String| callers.get(name).is_some_and(|standing| standing.role == StoreRole::Validator);
    let own = members.iter().map(Hotkey::to_string).filter(is_validator);
    let own = own.map(|name| binding(Grantee::Caller(name), &[""], &COMMON));
    let checkpoints = binding(Grantee::Role(StoreRole::Validator), &[], &[CHECKPOINTS]);
    let built_in = own.chain(of_roles()).chain([checkpoints]);
    let bindings = built_in.chain(access.bindings_for(members).iter().map(without_invalid_prefixes)).collect();
    let limits = access.limits.iter().cloned().chain(built_in_limits()).collect();
    let deny = access.deny.clone();
    let table = AccessTable {
        block: *block,
        group: Some(group.clone()),
        minimum_stake: *minimum_stake,
        bindings,
        deny,
        limits,
        callers,
    };
    let is_same = |previous: &AccessTable| (previous.block == 0) == (*block == 0) && previous.decides_like(&table);
    (!previous.is_some_and(is_same)).then_some(table)
}

fn without_invalid_prefixes(Binding { to, read, write }: &Binding) -> Binding {
    let valid = |prefixes: &[KeyPrefix]| prefixes.iter().filter(|prefix| prefix.check_uid().is_ok()).cloned().collect();
    Binding { to: to.clone(), read: valid(read), write: valid(write) }
}

/// Returns a neuron's role. Without the minimum stake, one of the Network's own validators is an observer and has no
/// permissions. Any other neuron is then a miner, because miners can have a validator permit too.
fn role(neuron: &ObservedNeuron, is_member: bool, minimum_stake: Tao) -> StoreRole {
    let has_stake = neuron.stake >= minimum_stake;
    match (is_member, neuron.validator_permit) {
        (true, _) | (_, true) if has_stake => StoreRole::Validator,
        (true, _) => StoreRole::Observer,
        (false, _) => StoreRole::Miner,
    }
}

/// The rule that allows a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permit<'a> {
    to: &'a Grantee,
    access: Access,
    prefix: &'a KeyPrefix,
    /// Whether the permission comes from the built-in binding of one of the Network's own validators.
    is_own: bool,
}

/// The reason why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal<'a> {
    /// A deny rule revokes the permission.
    #[expect(missing_docs, reason = "the names are clear")]
    Denied { to: &'a Grantee, prefix: &'a KeyPrefix },
    /// The keys may belong to another validator, so only an administrator may delete them.
    OfOtherValidator,
    /// No rule grants the permission.
    NoRule,
}

/// An action for which a command needs permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Use {
    /// Reads or changes keys.
    #[expect(missing_docs, reason = "the names are clear")]
    Keys { access: Access, range: KeyRange },
    /// Creates a lease.
    NewLease,
    /// Attaches a key to a lease, or renews or revokes the lease.
    Lease(i64),
}

impl Use {
    /// Returns the action of reading a single key.
    pub fn read(key: impl Into<Vec<u8>>) -> Self {
        Self::Keys { access: Access::Read, range: KeyRange::new(key, []) }
    }
}

/// A caller with a role.
#[derive(Debug, Clone, Copy)]
struct Subject<'a> {
    name: &'a str,
    uid: Option<u16>,
    role: StoreRole,
    /// The version of the state by whose rules the caller is judged.
    version: u16,
}

impl Subject<'_> {
    /// Returns the permission that a kind of access requires.
    fn needs(&self, access: Access) -> Access {
        match (self.version, access) {
            (1, Access::Delete | Access::Administer) => Access::Write,
            (2, Access::Delete) => Access::Administer,
            _ => access,
        }
    }

    /// Returns whether a rule for the grantee `to` applies to this caller. If the grantee is a role, `includes` is
    /// called with the caller's role and the rule's role.
    fn is(&self, to: &Grantee, includes: fn(&StoreRole, &StoreRole) -> bool) -> bool {
        match to {
            Grantee::Role(role) => includes(&self.role, role),
            Grantee::Caller(name) => self.name == name,
            // A table names these validators one by one.
            Grantee::OwnValidators => false,
        }
    }

    fn has(&self, binding: &Binding) -> bool {
        self.is(&binding.to, StoreRole::ge)
    }

    /// Returns the key range that a binding's prefix grants to this caller. Returns `None` if the prefix contains
    /// `{uid}` and the caller has no UID.
    fn allowed(&self, prefix: &KeyPrefix) -> Option<KeyRange> {
        prefix.of_caller(self.name, self.uid).map(KeyRange::prefix)
    }

    /// Returns the key range that a deny rule's prefix forbids to this caller. If the caller has no UID, `{uid}` stands
    /// for every UID.
    fn denied(&self, prefix: &KeyPrefix) -> KeyRange {
        KeyRange::prefix(prefix.of_caller(self.name, self.uid).unwrap_or_else(|| prefix.before_uid(self.name)))
    }
}

impl AccessTable {
    /// Decides whether a caller may access all keys of a range, by the rules of the newest version of the state.
    ///
    /// # Errors
    /// The reason for the refusal.
    pub fn judge(&self, caller: &str, access: Access, range: &KeyRange) -> Result<Permit<'_>, Refusal<'_>> {
        self.decide(self.subject(caller), access, range)
    }

    fn subject<'a>(&self, name: &'a str) -> Subject<'a> {
        let standing = self.callers.get(name);
        let role = standing.map_or(StoreRole::Observer, |standing| standing.role);
        Subject { name, uid: standing.and_then(|standing| standing.uid).map(|uid| uid.0), role, version: VERSION }
    }

    fn decide(&self, subject: Subject<'_>, access: Access, range: &KeyRange) -> Result<Permit<'_>, Refusal<'_>> {
        let access = subject.needs(access);
        self.check_denials(subject, access, range)?;
        let allows = |prefix: &&KeyPrefix| subject.allowed(prefix).is_some_and(|allowed| allowed.covers(range));
        let mut refusal = Refusal::NoRule;
        let bindings = self.bindings.iter().enumerate().filter(|(_, binding)| subject.has(binding));
        for (index, Binding { to, read, write }) in bindings {
            let is_own = index < self.own().count();
            if let Some(prefix) = write.iter().find(allows) {
                return Ok(Permit { to, access: Access::Write, prefix, is_own });
            }
            let is_enough = access == Access::Read || (is_own && access != Access::Write);
            let Some(prefix) = read.iter().filter(|_| is_enough).find(allows) else { continue };
            if access == Access::Delete && OF_VALIDATORS.iter().any(|keys| KeyRange::prefix(*keys).overlaps(range)) {
                refusal = Refusal::OfOtherValidator;
            } else {
                return Ok(Permit { to, access, prefix, is_own });
            }
        }
        Err(refusal)
    }

    fn check_denials(&self, subject: Subject<'_>, access: Access, range: &KeyRange) -> Result<(), Refusal<'_>> {
        // The owner of a standalone store has chosen all validators.
        let has_only_stake = || {
            subject.version >= 3
                && subject.role == StoreRole::Validator
                && self.block > 0
                && !self.is_trusted(subject.name)
        };
        for Denial { to, keys } in &self.deny {
            let is_meant = subject.is(to, StoreRole::le);
            let counts_as_miner = *to == Grantee::Role(StoreRole::Miner) && has_only_stake();
            if !is_meant && !counts_as_miner {
                continue;
            }
            for prefix in keys {
                let denied = subject.denied(prefix);
                let is_lifted = || [range, &denied].iter().any(|keys| self.is_granted_by_name(subject, access, keys));
                if denied.overlaps(range) && (is_meant || !is_lifted()) {
                    return Err(Refusal::Denied { to, prefix });
                }
            }
        }
        Ok(())
    }

    /// Returns whether a binding that names the caller's hotkey grants this access.
    fn is_granted_by_name(&self, subject: Subject<'_>, access: Access, range: &KeyRange) -> bool {
        let named = self.bindings.iter().filter(|binding| subject.is(&binding.to, |_, _| false));
        let mut prefixes = named
            .flat_map(|Binding { read, write, .. }| write.iter().chain(read.iter().filter(|_| access == Access::Read)));
        prefixes.any(|prefix| subject.allowed(prefix).is_some_and(|allowed| allowed.covers(range)))
    }

    /// Returns the names of the Network's own validators that have the minimum stake.
    fn own(&self) -> impl Iterator<Item = &str> {
        self.bindings.iter().map_while(|binding| match &binding.to {
            Grantee::Caller(name) => Some(name.as_str()),
            Grantee::Role(_) | Grantee::OwnValidators => None,
        })
    }

    /// Returns the names of the trusted callers: the Network's own validators that have the minimum stake, and the
    /// callers with the `owner` role.
    pub(crate) fn trusted(&self) -> impl Iterator<Item = &str> {
        let owners = self.callers.iter().filter(|(_, standing)| standing.role == StoreRole::Owner);
        self.own().chain(owners.map(|(name, _)| name.as_str()))
    }

    /// Returns whether a caller is one of [`Self::trusted`].
    pub fn is_trusted(&self, caller: &str) -> bool {
        self.role(caller) == StoreRole::Owner || self.own().any(|name| name == caller)
    }

    /// Combines the settings of an observation with the neurons of this table. The table does not record validator
    /// permits, so a hotkey that is no longer an owner or a member counts as a miner until the next block. The table's
    /// minimum stake is kept, because its stakes can be out of date.
    fn with_settings(&self, observation: &Observation) -> Observation {
        let neuron = |(name, standing): (&String, &Standing)| {
            let validator_permit = standing.role == StoreRole::Validator && !self.is_trusted(name);
            Some(ObservedNeuron {
                hotkey: name.parse().ok()?,
                uid: standing.uid?,
                stake: standing.stake,
                validator_permit,
            })
        };
        let neurons = self.callers.iter().filter_map(neuron).collect();
        Observation { block: self.block, neurons, minimum_stake: self.minimum_stake, ..observation.clone() }
    }

    /// Role of a caller.
    pub fn role(&self, caller: &str) -> StoreRole {
        self.subject(caller).role
    }

    /// Limits of a caller.
    pub fn limits(&self, caller: &str) -> StoreLimits {
        self.limits_as(caller, self.role(caller))
    }

    /// Returns the limits that a caller would have with this role.
    pub(crate) fn limits_as(&self, caller: &str, role: StoreRole) -> StoreLimits {
        let of_caller = self.limits.iter().filter(|rule| matches!(&rule.to, Grantee::Caller(name) if name == caller));
        let of_role = self.limits.iter().filter(|rule| rule.to == Grantee::Role(role));
        let rules = of_caller.chain(of_role);
        StoreLimits {
            keys: rules.clone().find_map(|rule| rule.keys),
            bytes: rules.clone().find_map(|rule| rule.kibibytes).map(|size| size.saturating_mul(1024)),
            requests_per_second: rules.clone().find_map(|rule| rule.requests_per_second),
        }
    }

    /// Returns whether at least one binding applies to the caller. Deny rules are not considered.
    pub fn has_rights(&self, caller: &str) -> bool {
        let subject = self.subject(caller);
        self.bindings.iter().any(|binding| subject.has(binding))
    }

    /// Returns whether a caller is registered on the subnet, or is named in the Network as an owner or in a binding.
    /// Anyone can create an unlimited number of other callers.
    pub fn is_named(&self, caller: &str) -> bool {
        let is_caller = |binding: &Binding| matches!(&binding.to, Grantee::Caller(name) if name == caller);
        self.callers.contains_key(caller) || self.bindings.iter().any(is_caller)
    }

    /// Returns whether at least one binding gives the caller write permission. Deny rules are not considered.
    pub fn has_writes(&self, caller: &str) -> bool {
        let subject = self.subject(caller);
        self.bindings.iter().any(|binding| subject.has(binding) && !binding.write.is_empty())
    }

    /// Returns whether this table and `other` make the same access decisions. Stakes change with every block, so only
    /// the resulting roles are compared.
    fn decides_like(&self, other: &Self) -> bool {
        let Self { block: _, group, minimum_stake, bindings, deny, limits, callers } = self;
        let roles = |callers: &BTreeMap<String, Standing>| {
            callers.values().map(|standing| (standing.role, standing.uid)).collect::<Vec<_>>()
        };
        (group, minimum_stake, bindings, deny, limits)
            == (&other.group, &other.minimum_stake, &other.bindings, &other.deny, &other.limits)
            && callers.keys().eq(other.callers.keys())
            && roles(callers) == roles(&other.callers)
    }

    /// Describes a decision of [`Self::judge`].
    pub fn explain(&self, caller: &str, access: Access, range: &KeyRange) -> Decision {
        self.describe(self.subject(caller), access, range)
    }

    fn describe(&self, subject: Subject<'_>, access: Access, range: &KeyRange) -> Decision {
        let caller = subject.name;
        let decision = self.decide(subject, access, range);
        let access = subject.needs(access);
        let place = if self.block == 0 { "" } else { "store." };
        let (rule, fix) = match decision {
            Ok(Permit { access, prefix, is_own: true, .. }) => {
                let keys = match access {
                    _ if *prefix != KeyPrefix::default() => format!("`{prefix}`"),
                    Access::Delete => "all keys except those of other validators".to_owned(),
                    _ => "all keys".to_owned(),
                };
                (format!("the Network's own validators may {} {keys}", access.name()), None)
            }
            Ok(Permit { to, access, prefix, .. }) => (format!("`{to}` may {} `{prefix}`", access.name()), None),
            Err(Refusal::Denied { to, prefix }) => {
                (format!("`{prefix}` is denied to `{to}`"), Some(format!("remove `{prefix}` from `{place}deny`")))
            }
            Err(Refusal::OfOtherValidator) => (
                "only an administrator, who can read the sidecar's --data-dir, may delete another validator's keys under \
                 `validators/` or `checkpoints/`"
                    .to_owned(),
                Some(
                    "use a longer prefix, or run `mycelium-sidecar store delete` with the sidecar's --data-dir".into(),
                ),
            ),
            Err(Refusal::NoRule) => {
                let key = String::from_utf8_lossy(range.first_key());
                let field = if access == Access::Read { "read" } else { "write" };
                let binding = format!("add `{{to: {caller}, {field}: [{key}]}}` to `{place}bindings`");
                let is_enough =
                    |role: &StoreRole| self.decide(Subject { role: *role, ..subject }, access, range).is_ok();
                let ways = [StoreRole::Miner, StoreRole::Validator].into_iter().filter(|role| *role > subject.role);
                let way = ways.filter(is_enough).find_map(|role| self.way_to(role, subject));
                // The only registered observers are the Network's own validators that lack the minimum stake.
                let is_poor = subject.role == StoreRole::Observer && subject.uid.is_some();
                let is_common = COMMON.iter().any(|prefix| KeyRange::prefix(*prefix).covers(range));
                let as_own = is_poor && (access != Access::Write || is_common);
                let way = way.or_else(|| self.way_to(StoreRole::Validator, subject).filter(|_| as_own));
                let fix = way.map_or_else(|| binding.clone(), |way| format!("{way}, or {binding}"));
                (format!("no rule lets `{}` {} these keys", subject.role, access.name()), Some(fix))
            }
        };
        let allowed = decision.is_ok();
        let (standing, limits) = (self.standing(caller), self.limits(caller));
        let caller = caller.to_owned();
        Decision {
            allowed,
            caller,
            role: subject.role,
            standing,
            rule,
            fix,
            limits,
            keys: 0,
            bytes: 0,
            usage_known: false,
        }
    }

    /// Describes why a caller has its role.
    fn standing(&self, caller: &str) -> String {
        let Self { block, minimum_stake, .. } = self;
        let Some(Standing { role, uid, stake }) = self.callers.get(caller) else {
            return match block {
                0 => "unknown caller".to_owned(),
                _ => format!("not registered on the subnet at block {block}"),
            };
        };
        match (role, uid) {
            (StoreRole::Owner, _) => "named as owner".to_owned(),
            (_, None) => "role of the user".to_owned(),
            (StoreRole::Validator, _) => {
                let whose = if self.is_trusted(caller) { "the Network" } else { "another owner" };
                format!("validator of {whose} with stake {stake} at block {block}, and the minimum is {minimum_stake}")
            }
            (StoreRole::Miner, _) => format!("registered on the subnet at block {block}"),
            (StoreRole::Observer, _) => {
                format!("stake {stake} of the validator was below the minimum of {minimum_stake} at block {block}")
            }
        }
    }

    /// Describes what a caller must do to obtain the higher role `role`. Returns `None` if there is no such advice.
    fn way_to(&self, role: StoreRole, Subject { uid, role: current, .. }: Subject<'_>) -> Option<String> {
        let minimum = self.minimum_stake;
        match (role, uid) {
            _ if self.block == 0 => Some(format!("give the caller the role `{role}`")),
            (StoreRole::Miner, None) => Some("register the hotkey on the subnet".to_owned()),
            (StoreRole::Validator, Some(_)) if current == StoreRole::Observer => {
                Some(format!("raise the stake of the validator to {minimum}"))
            }
            (StoreRole::Validator, _) => Some(format!("get a validator permit, with a stake of at least {minimum}")),
            _ => None,
        }
    }
}

impl Command {
    /// Returns every action of the command that needs permission.
    pub fn uses(&self) -> Vec<Use> {
        match self {
            Self::Execute(transaction) => transaction.uses(),
            Self::Compact { .. } => vec![Use::Keys { access: Access::Administer, range: KeyRange::prefix([]) }],
            Self::GrantLease { .. } => vec![Use::NewLease],
            Self::RevokeLease { id } => vec![Use::Lease(*id)],
        }
    }
}

impl Transaction {
    /// Returns every action of both branches that needs permission. Checking only the executed branch would reveal
    /// values through the choice of branch.
    pub fn uses(&self) -> Vec<Use> {
        let mut uses = Vec::new();
        self.add_uses(&mut uses);
        uses
    }

    fn add_uses(&self, uses: &mut Vec<Use>) {
        let Self { compare, success, failure } = self;
        let keys = |access, range: &KeyRange| Use::Keys { access, range: range.clone() };
        uses.extend(compare.iter().map(|Compare { range, .. }| keys(Access::Read, range)));
        for operation in success.iter().chain(failure) {
            match operation {
                Operation::Range(read) => uses.push(keys(Access::Read, &read.range)),
                // Write permission includes permission to read the previous value.
                Operation::Put(put) => {
                    uses.push(keys(Access::Write, &KeyRange::new(&*put.key, [])));
                    uses.extend((put.lease != 0).then_some(Use::Lease(put.lease)));
                }
                Operation::Delete(delete) => uses.push(keys(Access::Delete, &delete.range)),
                Operation::Transaction(nested) => nested.add_uses(uses),
            }
        }
    }
}

impl ReplicatedState {
    /// Returns the access table, with all roles and rules. Returns `None` until the group has stored its first table.
    pub fn access(&self) -> Option<&Arc<AccessTable>> {
        self.access.as_ref()
    }

    fn subject<'a>(&self, table: &AccessTable, caller: &'a str) -> Subject<'a> {
        Subject { version: self.version(), ..table.subject(caller) }
    }

    /// Describes whether a caller may access a range. Returns `None` until the group has stored its first table.
    pub fn decision(&self, caller: &str, access: Access, range: &KeyRange) -> Option<Decision> {
        let table = self.access.as_ref()?;
        Some(table.describe(self.subject(table, caller), access, range))
    }

    /// Checks that a caller has permission for all of `uses`. The group checks each command with this function when it
    /// applies the log.
    ///
    /// # Errors
    /// Returns the first action that the caller is not permitted to take.
    pub fn judge<'a>(&self, caller: &str, uses: &'a [Use]) -> Result<(), &'a Use> {
        let may = |access, range: &KeyRange| {
            self.access.as_ref().is_some_and(|table| table.decide(self.subject(table, caller), access, range).is_ok())
        };
        let refused = uses.iter().find(|needed| match needed {
            Use::Keys { access, range } => !may(*access, range),
            Use::NewLease => !self.access.as_ref().is_some_and(|table| table.has_writes(caller)),
            // Otherwise, a caller could attach a key to another caller's lease, or revoke that lease.
            Use::Lease(id) => self
                .keyspace
                .lease(*id)
                .is_some_and(|lease| lease.owner != Some(caller) && !may(Access::Write, &KeyRange::prefix([]))),
        });
        refused.map_or(Ok(()), Err)
    }

    /// Describes why [`Self::judge`] has refused an action.
    pub fn explain(&self, caller: &str, refused: &Use) -> String {
        let Some(table) = &self.access else { return "the group has not read the chain yet".to_owned() };
        match refused {
            Use::Keys { access, range } => {
                let Decision { standing, rule, .. } = table.describe(self.subject(table, caller), *access, range);
                format!("{rule} ({standing})")
            }
            Use::NewLease => format!("no rule lets `{}` write a key", table.subject(caller).role),
            Use::Lease(id) => format!("lease {id:x} belongs to another caller"),
        }
    }
}

#[cfg(test)]
mod tests;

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

mod explanation;
mod observation;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sidecar_util::access::{Binding, Denial, Grantee, KeyPrefix, LimitRule, StoreLimits, StoreRole};
use sidecar_util::{Tao, Uid};

pub use self::observation::{Observation, ObservedNeuron, next};
use crate::keyspace::{Command, Compare, KeyRange, Operation, Transaction};
use crate::{ReplicatedState, VERSION};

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
}

#[cfg(test)]
mod tests;

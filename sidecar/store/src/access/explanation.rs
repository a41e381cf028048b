//! Describes access decisions for `can-i` and for errors: the rule that applies, and how to get the permission.

use sidecar_util::access::{Decision, KeyPrefix, StoreRole};

use super::{Access, AccessTable, COMMON, Permit, Refusal, Standing, Subject, Use};
use crate::ReplicatedState;
use crate::keyspace::KeyRange;

impl Access {
    fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Delete | Self::Administer => "delete",
        }
    }
}

impl AccessTable {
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

impl ReplicatedState {
    /// Describes whether a caller may access a range. Returns `None` until the group has stored its first table.
    pub fn decision(&self, caller: &str, access: Access, range: &KeyRange) -> Option<Decision> {
        let table = self.access.as_ref()?;
        Some(table.describe(self.subject(table, caller), access, range))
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

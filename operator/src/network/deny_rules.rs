//! Computes the `DenyRulesEffective` condition, without I/O.
//!
//! A miner that earns a validator permit and the minimum stake gets the `validator` role. It keeps everything that is
//! granted to `miner`, but deny rules for `miner` no longer apply to it.

use crds::v1alpha1::conditions::reason;
use sidecar_util::access::{Grantee, KeyPrefix, StoreAccess, StoreRole};

use crate::model::conditions::Verdict;

/// The key prefixes in the store under which every validator of the subnet can read some keys, even if the Network
/// grants no access.
const BUILT_IN: [&str; 4] = ["shared/", "miners/", "validators/", "checkpoints/"];

/// Checks that a miner cannot reach denied keys by gaining stake. Returns `None` if the Network has no deny rules.
pub(super) fn deny_rules_effective(access: &StoreAccess) -> Option<Verdict> {
    if access.deny.is_empty() {
        return None;
    }
    let mut granted = BUILT_IN.map(String::from).to_vec();
    for binding in &access.bindings {
        if matches!(binding.to, Grantee::Role(role) if role <= StoreRole::Validator) {
            granted.extend(binding.read.iter().chain(&binding.write).map(KeyPrefix::to_string));
        }
    }
    let always_denied = [denied_to(access, StoreRole::Validator), denied_to(access, StoreRole::Owner)].concat();
    let is_reachable = |prefix: &str| !always_denied.iter().any(|denied| prefix.starts_with(denied));

    for denied in denied_to(access, StoreRole::Miner).iter().filter(|denied| is_reachable(denied)) {
        if let Some(grant) = granted.iter().find(|grant| is_reachable(grant) && can_overlap(grant, denied)) {
            let message = format!(
                "store.deny: `{denied}` is denied to miners, but a miner that earns a validator permit and the minimum stake \
                 can access these keys through `{grant}`. Move them to a prefix that is not granted to any role"
            );
            return Some(Verdict::no(reason::ESCAPABLE_BY_STAKE, message));
        }
    }
    Some(Verdict::yes("miners cannot escape a deny rule by gaining stake"))
}

fn denied_to(access: &StoreAccess, role: StoreRole) -> Vec<String> {
    let rules = access.deny.iter().filter(|rule| rule.to == Grantee::Role(role));
    rules.flat_map(|rule| &rule.keys).map(KeyPrefix::to_string).collect()
}

/// Returns whether some key in the store can match both prefixes. This is the case if they are equal until one of them
/// ends, or has a `{…}` placeholder that the other lacks.
fn can_overlap(one: &str, other: &str) -> bool {
    let difference = one.bytes().zip(other.bytes()).find(|(one, other)| one != other);
    difference.is_none_or(|(one, other)| one == b'{' || other == b'{')
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn judge(bindings: &Value, deny: &Value) -> Option<Verdict> {
        deny_rules_effective(&serde_json::from_value(json!({"bindings": bindings, "deny": deny})).unwrap())
    }

    #[test]
    fn denial_to_miners_is_escapable_where_a_role_has_access() {
        for (to, granted, denied, is_effective) in [
            ("miner", "jobs/", "jobs/private/", false),
            ("validator", "jobs/private/a", "jobs/private/", false),
            ("observer", "", "secrets/", false),
            ("miner", "jobs/", "shared/answers/", false),
            ("miner", "results/{uid}/", "results/7/", false),
            ("miner", "results/{uid}/open/", "results/{uid}/score", true),
            ("miner", "jobs/", "secrets/", true),
            ("owner", "secrets/", "secrets/", true),
        ] {
            let verdict = judge(&json!([{"to": to, "read": [granted]}]), &json!([{"to": "miner", "keys": [denied]}]));
            assert_eq!(verdict.unwrap().status == "True", is_effective, "{to} {granted} {denied}");
        }
    }

    #[test]
    fn denial_to_validators_cannot_be_escaped() {
        let bindings = json!([{"to": "miner", "read": ["jobs/"]}]);
        let deny = json!([{"to": "miner", "keys": ["jobs/old/1"]}, {"to": "validator", "keys": ["jobs/old/"]}]);
        assert_eq!(judge(&bindings, &deny).unwrap().status, "True");
        assert!(judge(&bindings, &json!([])).is_none());
    }
}

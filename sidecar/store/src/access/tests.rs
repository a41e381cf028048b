//! Table tests of access decisions, and the property that a lower role, a missing binding or an extra denial never
//! grants a permission.

use std::sync::LazyLock;

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use sidecar_util::Hotkey;
use sidecar_util::access::StoreAccess;

use super::*;
use crate::Command as LogCommand;
use crate::keyspace::{Command, Delete, KeyspaceError, Put, Range, Usage};

const OWNER: u8 = 1;
const MEMBER: u8 = 2;
const POOR_MEMBER: u8 = 3;
const FOREIGN_VALIDATOR: u8 = 4;
const MINER: u8 = 5;
const UNKNOWN: u8 = 6;

fn hotkey(seed: u8) -> Hotkey {
    Hotkey::from([seed; 32])
}

fn name(seed: u8) -> String {
    hotkey(seed).to_string()
}

fn neuron(seed: u8, stake: u64, validator_permit: bool) -> ObservedNeuron {
    ObservedNeuron { hotkey: hotkey(seed), uid: Uid(seed.into()), stake: Tao::from_rao(stake), validator_permit }
}

fn access(text: &str) -> StoreAccess {
    serde_json::from_str(text).unwrap()
}

fn observation(access: StoreAccess) -> Observation {
    Observation {
        block: 100,
        neurons: vec![
            neuron(MEMBER, 1000, false),
            neuron(POOR_MEMBER, 999, true),
            neuron(FOREIGN_VALIDATOR, 5000, true),
            neuron(MINER, 900, true),
        ],
        members: [MEMBER, POOR_MEMBER].map(hotkey).into(),
        minimum_stake: Tao::from_rao(1000),
        group: "test".into(),
        access: StoreAccess { owners: vec![hotkey(OWNER)], ..access },
    }
}

#[test]
fn roles_follow_from_stake_permit_and_membership() {
    let table = next(None, &observation(StoreAccess::default())).unwrap();
    let role = |seed| table.subject(&name(seed)).role;
    assert_eq!(
        [OWNER, MEMBER, POOR_MEMBER, FOREIGN_VALIDATOR, MINER, UNKNOWN].map(role),
        [
            StoreRole::Owner,
            StoreRole::Validator,
            StoreRole::Observer,
            StoreRole::Validator,
            StoreRole::Miner,
            StoreRole::Observer
        ]
    );
}

/// `$N` is the hotkey with this seed.
fn named(text: &str) -> String {
    (1..9).fold(text.to_owned(), |text, seed| text.replace(&format!("${seed}"), &name(seed)))
}

#[test]
fn built_in_rules_with_bindings_and_denials() {
    use Access::{Delete, Read, Write};

    let rules = r#"{
        "bindings": [{"to": "miner", "read": ["jobs/"], "write": ["results/{uid}/"]}, {"to": "$6", "read": ["a", "jobs/private/"]}],
        "deny": [{"to": "miner", "keys": ["jobs/private/"]}, {"to": "$4", "keys": ["shared/x"]}]
    }"#;
    let table = next(None, &observation(access(&named(rules)))).unwrap();
    let check = |seed, access, key: &str, end: &str, expected| {
        let range = KeyRange::new(named(key), named(end));
        let decision = table.judge(&name(seed), access, &range);
        assert_eq!(decision.is_ok(), expected, "{seed} {access:?} {key} {end}: {decision:?}");
        let explained = table.explain(&name(seed), access, &range);
        assert_eq!((explained.allowed, explained.fix.is_none()), (expected, expected));
    };
    for (key, end) in [("a", ""), ("\0", "\0"), ("jobs/private/1", "")] {
        check(OWNER, Write, key, end, true);
    }
    check(MEMBER, Write, "shared/1", "", true);
    check(MEMBER, Write, "shared/", "shared0", true);
    check(MEMBER, Write, "shared/", "shared1", false);
    check(MEMBER, Write, "shared", "", false);
    check(MEMBER, Write, "validators/$2/1", "", true);
    check(MEMBER, Write, "validators/$4/1", "", false);
    check(MEMBER, Read, "validators/$4/1", "", true);
    check(MEMBER, Read, "miners/", "miners0", true);
    check(MEMBER, Write, "miners/$5/1", "", false);
    check(MEMBER, Read, "jobs/private/1", "", true);
    check(MEMBER, Write, "results/2/", "", true);
    check(MEMBER, Write, "/locks/a", "", true);
    check(MEMBER, Write, "other", "", false);
    check(MEMBER, Read, "\0", "\0", true);
    check(MEMBER, Delete, "miners/", "miners0", true);
    check(MEMBER, Delete, "\0", "\0", false);
    check(MEMBER, Access::Administer, "\0", "\0", true);
    check(FOREIGN_VALIDATOR, Write, "validators/$4/1", "", true);
    check(FOREIGN_VALIDATOR, Delete, "validators/$4/1", "", true);
    for key in ["shared/1", "/locks/a", "miners/$5/1", "validators/$2/1"] {
        check(FOREIGN_VALIDATOR, Write, key, "", false);
        check(FOREIGN_VALIDATOR, Delete, key, "", false);
        check(FOREIGN_VALIDATOR, Read, key, "", key == "shared/1");
    }
    check(FOREIGN_VALIDATOR, Read, "shared/", "shared0", false);
    check(FOREIGN_VALIDATOR, Read, "shared/y", "shared0", true);
    check(MINER, Write, "miners/$5/1", "", true);
    check(MINER, Write, "miners/$2/1", "", false);
    check(MINER, Write, "results/5/1", "", true);
    check(MINER, Write, "results/51/1", "", false);
    check(MINER, Read, "shared/1", "", true);
    check(MINER, Write, "shared/1", "", false);
    check(MINER, Read, "validators/$2/1", "", false);
    check(MINER, Read, "jobs/1", "", true);
    check(MINER, Read, "jobs/private/1", "", false);
    check(MINER, Read, "jobs/", "jobs0", false);
    check(MINER, Read, "jobs/", "jobs/private/", true);
    for key in ["shared/1", "validators/$3/1", "miners/$3/1", "jobs/1"] {
        check(POOR_MEMBER, Read, key, "", false);
    }
    check(UNKNOWN, Read, "a", "", true);
    check(UNKNOWN, Write, "a", "", false);
    check(UNKNOWN, Delete, "a", "", false);
    check(UNKNOWN, Read, "jobs/private/1", "", false);
    // The keyspace rejects a range without a key, whatever the caller's permissions.
    check(OWNER, Read, "", "", true);
}

#[test]
fn decisions_are_explained_with_the_fix() {
    let deny = access(r#"{"deny": [{"to": "validator", "keys": ["shared/x"]}]}"#);
    let table = next(None, &observation(deny)).unwrap();
    let explain = |seed, key: &str| table.explain(&name(seed), Access::Write, &KeyRange::new(named(key), []));
    let allowed = explain(MEMBER, "shared/1");
    assert_eq!((&*allowed.rule, allowed.fix), ("the Network's own validators may write `shared/`", None));
    let poor = explain(POOR_MEMBER, "shared/1");
    assert!(poor.standing.contains("below the minimum"), "{poor:?}");
    assert!(poor.fix.as_ref().unwrap().starts_with("raise the stake of the validator to 0.000001, or add"), "{poor:?}");
    let foreign = explain(FOREIGN_VALIDATOR, "shared/1");
    assert!(foreign.standing.starts_with("validator of another owner") && !foreign.allowed, "{foreign:?}");
    assert!(explain(MINER, "shared/1").fix.unwrap().starts_with("add "), "stake does not help");
    let miner = explain(MINER, "validators/$5/1");
    assert!(miner.fix.as_ref().unwrap().starts_with("get a validator permit, with a stake of at least"), "{miner:?}");
    let denied = explain(MEMBER, "shared/x1");
    assert_eq!(denied.rule, "`shared/x` is denied to `validator`");
    let missing = explain(MEMBER, "jobs/1");
    assert_eq!(missing.rule, "no rule lets `validator` write these keys");
    assert_eq!(missing.fix.unwrap(), format!("add `{{to: {}, write: [jobs/1]}}` to `store.bindings`", name(MEMBER)));
    assert_eq!(explain(UNKNOWN, "a").standing, "not registered on the subnet at block 100");
}

#[test]
fn table_is_replaced_only_if_a_decision_changes_and_never_by_an_older_block() {
    let mut observed = observation(StoreAccess::default());
    let first = next(None, &observed).unwrap();
    observed.block = 101;
    observed.neurons[0].stake = Tao::from_rao(1001);
    assert_eq!(next(Some(&first), &observed), None, "more stake changes nothing");
    observed.neurons[0].stake = Tao::from_rao(999);
    let second = next(Some(&first), &observed).unwrap();
    assert_eq!(second.subject(&name(MEMBER)).role, StoreRole::Observer);
    assert_eq!(next(Some(&second), &observation(StoreAccess::default())), None, "an older block");
    let without_chain = Observation { block: 0, neurons: vec![], ..observed.clone() };
    assert_eq!(next(Some(&second), &without_chain), None);
    let old = AccessTable { block: 10_000, ..second };
    assert!(next(Some(&old), &observation(StoreAccess::default())).is_some(), "the chain has restarted");
    let before_the_chain = next(None, &without_chain).unwrap();
    assert_eq!(before_the_chain.callers.len(), 1, "owners need no chain");
    let empty = Observation { neurons: vec![], ..observed };
    assert!(next(Some(&before_the_chain), &empty).is_some(), "the first block counts even if it changes no role");
}

#[test]
fn one_binding_gives_all_validators_the_rights_of_earlier_releases() {
    let rules = r#"{"bindings": [{"to": "validator", "read": ["validators/", "miners/"], "write": ["shared/"]}]}"#;
    let table = next(None, &observation(access(rules))).unwrap();
    let may = |access, prefix| table.judge(&name(FOREIGN_VALIDATOR), access, &KeyRange::prefix(prefix)).is_ok();
    assert!(may(Access::Write, "shared/") && may(Access::Read, "miners/") && may(Access::Read, "validators/"));
    assert!(!may(Access::Delete, "miners/"));
}

#[test]
fn new_rules_apply_with_the_last_roles_while_the_chain_is_not_read() {
    let first = next(None, &observation(StoreAccess::default())).unwrap();
    let with_chain = observation(access(&named(r#"{"deny": [{"to": "$5", "keys": [""]}]}"#)));
    let mut without_chain = Observation { block: 0, neurons: vec![], ..with_chain.clone() };
    assert_eq!(next(Some(&first), &without_chain).unwrap(), next(None, &with_chain).unwrap());

    without_chain.members.clear();
    without_chain.access.owners.clear();
    let table = next(Some(&first), &without_chain).unwrap();
    assert_eq!((table.trusted().count(), table.role(&name(FOREIGN_VALIDATOR))), (0, StoreRole::Validator));
}

#[test]
fn prefix_that_can_match_another_uid_gives_no_rights() {
    let rules = access(r#"{"bindings": [{"to": "miner", "write": ["results/{uid}", "jobs/"]}]}"#);
    let table = next(None, &observation(rules)).unwrap();
    let may = |key| table.judge(&name(MINER), Access::Write, &KeyRange::new(key, [])).is_ok();
    assert_eq!(["results/50", "results/5", "jobs/1"].map(may), [false, false, true]);
}

#[test]
fn own_validators_clean_up_from_version_2() {
    let mut state = state(&observation(StoreAccess::default()));
    let delete = || Command::from(Operation::Delete(Delete { range: KeyRange::prefix("miners/"), prev_kv: false }));
    assert_eq!(request(&mut state, MEMBER, delete()), Err(KeyspaceError::PermissionDenied));
    state.apply(LogCommand::Upgrade);
    for command in [delete(), Command::Compact { revision: 1 }] {
        assert_eq!(request(&mut state, FOREIGN_VALIDATOR, command.clone()), Err(KeyspaceError::PermissionDenied));
        assert_eq!(request(&mut state, MEMBER, command), Ok(()));
    }
}

fn state(observation: &Observation) -> ReplicatedState {
    let mut state = ReplicatedState::default();
    // Without a group, the commands need no signature.
    let table = AccessTable { group: None, ..next(None, observation).unwrap() };
    state.apply(LogCommand::ReplaceAccess(table));
    state
}

fn request(state: &mut ReplicatedState, caller: u8, command: Command) -> Result<(), KeyspaceError> {
    match state.apply(LogCommand::Request { caller: name(caller), command }) {
        crate::Reply::Keys(reply) => reply.map(drop),
        reply => panic!("{reply:?}"),
    }
}

fn put(key: &str, lease: i64) -> Operation {
    Operation::Put(Put { key: named(key).into(), lease, ..Put::default() })
}

#[test]
fn log_judges_both_branches_of_a_transaction() {
    let mut state = state(&observation(StoreAccess::default()));
    let secret = || KeyRange::new("validators/x", []);
    let mut run = |success, failure| {
        let transaction = Transaction { compare: vec![], success, failure };
        request(&mut state, MINER, Command::Execute(transaction))
    };
    assert_eq!(run(vec![put("miners/$5/a", 0)], vec![]), Ok(()));
    assert_eq!(run(vec![], vec![put("miners/$5/a", 0)]), Ok(()));
    let nested = |operation| Operation::Transaction(Transaction { success: vec![operation], ..Transaction::default() });
    for denied in [
        put("shared/a", 0),
        Operation::Delete(Delete { range: secret(), prev_kv: false }),
        nested(Operation::Range(Range::new(secret()))),
    ] {
        assert_eq!(run(vec![], vec![denied.clone()]), Err(KeyspaceError::PermissionDenied), "{denied:?}");
        assert_eq!(run(vec![put("miners/$5/a", 0), denied], vec![]), Err(KeyspaceError::PermissionDenied));
    }
    assert_eq!(state.keyspace().revision(), 2);
    assert_eq!(request(&mut state, MEMBER, Command::Compact { revision: 2 }), Err(KeyspaceError::PermissionDenied));
    assert_eq!(request(&mut state, OWNER, Command::Compact { revision: 2 }), Ok(()));
}

#[test]
fn lease_belongs_to_the_caller_that_created_it() {
    let mut state = state(&observation(StoreAccess::default()));
    let denied = Err(KeyspaceError::PermissionDenied);
    assert_eq!(request(&mut state, POOR_MEMBER, Command::GrantLease { id: 7, ttl_s: 9 }), denied);
    assert_eq!(request(&mut state, MEMBER, Command::GrantLease { id: 7, ttl_s: 9 }), Ok(()));
    assert_eq!(request(&mut state, MINER, put("miners/$5/a", 7).into()), denied);
    assert_eq!(request(&mut state, MINER, Command::RevokeLease { id: 7 }), denied);
    assert_eq!(request(&mut state, MINER, Command::RevokeLease { id: 8 }), Err(KeyspaceError::LeaseNotFound));
    assert_eq!(request(&mut state, MEMBER, put("shared/a", 7).into()), Ok(()));
    let mut restored = ReplicatedState::decode(&state.encode()[..]).unwrap();
    assert_eq!(restored, state);
    assert_eq!(request(&mut restored, MINER, Command::RevokeLease { id: 7 }), denied);
    assert_eq!(request(&mut restored, OWNER, Command::RevokeLease { id: 7 }), Ok(()));
    assert_eq!(request(&mut state, MEMBER, Command::RevokeLease { id: 7 }), Ok(()));
}

#[test]
fn quota_counts_the_keys_whose_current_value_the_caller_has_written() {
    let rules = r#"{"bindings": [{"to": "miner", "write": ["jobs/"]}], "limits": [
        {"to": "miner", "keys": 2, "kibibytes": 1}, {"to": "$2", "keys": 3}
    ]}"#;
    let mut state = state(&observation(access(&named(rules))));
    let limits = |seed| state.access().unwrap().limits(&name(seed));
    assert_eq!(limits(MINER), StoreLimits { keys: Some(2), bytes: Some(1024), requests_per_second: Some(50) });
    assert_eq!((limits(MEMBER).keys, limits(MEMBER).bytes), (Some(3), Some(4096 * 1024)));
    assert_eq!(limits(OWNER), StoreLimits::default());
    let put = |key: &str, bytes| {
        let put = Put { key: key.into(), value: vec![0; bytes], ..Put::default() };
        Command::from(Operation::Put(put))
    };
    let many = |keys: u64| Err(KeyspaceError::TooManyKeys { keys, max: 2 });
    let large = |bytes: u64| Err(KeyspaceError::TooManyBytes { bytes, max: 1024 });
    let mut run = |caller, command| request(&mut state, caller, command);
    assert_eq!(run(MINER, put("jobs/1", 1019)), large(0));
    assert_eq!(run(MINER, put("jobs/1", 1018)), Ok(()));
    assert_eq!(run(MINER, put("jobs/1", 1018)), Ok(()), "the history does not count");
    assert_eq!(run(MINER, put("jobs/2", 1)), large(1024));
    assert_eq!(run(MINER, put("jobs/1", 1)), Ok(()));
    assert_eq!(run(MINER, put("jobs/2", 1)), Ok(()));
    assert_eq!(run(MINER, put("jobs/3", 1)), many(2));
    let inner = vec![Operation::Put(Put { key: b"jobs/3".into(), ..Put::default() })];
    let nested = Operation::Transaction(Transaction { success: inner, ..Transaction::default() });
    assert_eq!(run(MINER, nested.into()), many(2));
    assert_eq!(run(MEMBER, put("jobs/1", 1)), Ok(()), "now the key counts for the validator");
    assert_eq!(run(MINER, put("jobs/3", 1)), Ok(()));
    let delete = Operation::Delete(Delete { range: KeyRange::prefix("jobs/"), prev_kv: false });
    assert_eq!(run(OWNER, delete.into()), Ok(()));
    assert_eq!(state.keyspace().usage(&name(MINER)), Usage::default());
    assert_eq!(ReplicatedState::decode(&state.encode()[..]).unwrap(), state);
}

#[test]
fn caller_without_a_table_has_no_rights() {
    let mut state = ReplicatedState::default();
    assert_eq!(request(&mut state, OWNER, put("a", 0).into()), Err(KeyspaceError::PermissionDenied));
}

// ---- properties --------------------------------------------------------------------------------------

const KEYS: [&str; 9] =
    ["", "a", "shared/", "shared/a", "miners/", "miners/$2/", "validators/$1/", "validators/$2/a", "results/2/"];

fn prefixes() -> impl Strategy<Value = Vec<KeyPrefix>> {
    let patterns =
        prop::sample::select(vec!["miners/{hotkey}/", "results/{uid}/", "shared/", "shared/a", "a", "validators/"]);
    vec(patterns.prop_map(|prefix| prefix.parse().unwrap()), 0..3)
}

fn grantees() -> impl Strategy<Value = Grantee> {
    prop_oneof![
        prop::sample::select(StoreRole::ALL.to_vec()).prop_map(Grantee::Role),
        (1..5_u8).prop_map(|seed| Grantee::Caller(name(seed))),
    ]
}

fn observations() -> impl Strategy<Value = Observation> {
    let neurons = vec((0..20_u64, any::<bool>()), 4).prop_map(|neurons| {
        let neuron = |(seed, (stake, permit))| neuron(seed, stake, permit);
        (1..).zip(neurons).map(neuron).collect::<Vec<_>>()
    });
    let bindings = vec((grantees(), prefixes(), prefixes()), 0..4);
    let denials = vec((grantees(), prefixes()), 0..3);
    (neurons, btree_set(1..5_u8, 0..3), btree_set(1..5_u8, 0..2), bindings, denials).prop_map(
        |(neurons, members, owners, bindings, denials)| Observation {
            block: 1,
            neurons,
            members: members.into_iter().map(hotkey).collect(),
            minimum_stake: Tao::from_rao(10),
            group: String::new(),
            access: StoreAccess {
                owners: owners.into_iter().map(hotkey).collect(),
                bindings: bindings.into_iter().map(|(to, read, write)| Binding { to, read, write }).collect(),
                deny: denials.into_iter().map(|(to, keys)| Denial { to, keys }).collect(),
                ..StoreAccess::default()
            },
        },
    )
}

/// A change that must not grant any permission.
#[derive(Debug, Clone)]
enum Loss {
    Stake(usize, u64),
    Permit(usize),
    Registration(usize),
    Binding(prop::sample::Index),
    Owner(prop::sample::Index),
    Denial(Grantee, Vec<KeyPrefix>),
    MinimumStake(u64),
}

fn losses() -> impl Strategy<Value = Loss> {
    prop_oneof![
        (0..4_usize, 0..20_u64).prop_map(|(neuron, stake)| Loss::Stake(neuron, stake)),
        (0..4_usize).prop_map(Loss::Permit),
        (0..4_usize).prop_map(Loss::Registration),
        any::<prop::sample::Index>().prop_map(Loss::Binding),
        any::<prop::sample::Index>().prop_map(Loss::Owner),
        (grantees(), prefixes()).prop_map(|(to, keys)| Loss::Denial(to, keys)),
        (0..20_u64).prop_map(Loss::MinimumStake),
    ]
}

impl Loss {
    fn apply(self, observation: &mut Observation) {
        let Observation { neurons, minimum_stake, access, .. } = observation;
        match self {
            Self::Stake(neuron, lost) => {
                let stake = &mut neurons[neuron].stake;
                *stake = Tao::from_rao(stake.rao.saturating_sub(lost));
            }
            Self::Permit(neuron) => neurons[neuron].validator_permit = false,
            Self::Registration(neuron) => drop(neurons.remove(neuron)),
            Self::Binding(index) if !access.bindings.is_empty() => {
                access.bindings.remove(index.index(access.bindings.len()));
            }
            Self::Owner(index) if !access.owners.is_empty() => {
                access.owners.remove(index.index(access.owners.len()));
            }
            Self::Binding(_) | Self::Owner(_) => {}
            Self::Denial(to, keys) => access.deny.push(Denial { to, keys }),
            Self::MinimumStake(more) => *minimum_stake = Tao::from_rao(minimum_stake.rao + more),
        }
    }
}

/// Single keys, and all keys with a prefix.
static RANGES: LazyLock<Vec<KeyRange>> = LazyLock::new(|| {
    KEYS.iter().flat_map(|key| [KeyRange::new(named(key), []), KeyRange::prefix(named(key))]).collect()
});

proptest! {
    #[test]
    fn roles_never_widen(before in observations(), loss in losses()) {
        let mut after = before.clone();
        loss.apply(&mut after);
        let [before, after] = [before, after].map(|observation| next(None, &observation).unwrap());
        for caller in (1..6).map(name) {
            for range in &*RANGES {
                for access in [Access::Read, Access::Write, Access::Delete] {
                    let gained =
                        after.judge(&caller, access, range).is_ok() && before.judge(&caller, access, range).is_err();
                    prop_assert!(!gained, "{} gained {:?} {:?}", caller, access, range);
                }
            }
        }
    }

    #[test]
    fn right_to_a_range_is_the_right_to_each_of_its_keys(observation in observations(), caller in 1..6_u8) {
        let table = next(None, &observation).unwrap();
        let caller = name(caller);
        let may = |range: &KeyRange| table.judge(&caller, Access::Write, range).is_ok();
        for range in RANGES.iter().filter(|range| may(range)) {
            let keys = RANGES.iter().filter(|key| key.single().is_some_and(|key| !key.is_empty() && range.contains(key)));
            for key in keys {
                prop_assert!(may(key), "{} may write {:?} and not {:?}", caller, range, key);
            }
        }
    }
}

//! Tests each rule that version 3 of the state changes, beside the result of version 2, which old logs depend on. Never
//! change the files in `samples`. Add a version instead.
#![expect(clippy::unwrap_used, reason = "clippy treats helpers of integration tests as production code")]

use sidecar_store::access::{Access, Observation, ObservedNeuron};
use sidecar_store::keyspace::{self, KeyRange, KeyspaceError, Operation, Put, Transaction};
use sidecar_store::{Command, ReplicatedState, Reply};
use sidecar_util::{Hotkey, Tao, Uid};

use crate::group::{GROUP, MIB, Store, answer, delete, grant, hotkey, put};

const LOG: &[u8] = include_bytes!("../samples/log-3.bin");
const SNAPSHOT: &[u8] = include_bytes!("../samples/snapshot-3.bin");

const OWN: [u8; 2] = [0, 1];
const WITH_PERMIT: std::ops::Range<u8> = 10..20;
const MINER: u8 = 20;
const DENIED: Result<(), KeyspaceError> = Err(KeyspaceError::PermissionDenied);

/// A full subnet of 256 UIDs. `$N` in `rules` is the hotkey with this seed.
fn subnet(version: u16, rules: &str) -> Store {
    let neuron = |seed: u8| ObservedNeuron {
        hotkey: hotkey(seed),
        uid: Uid(seed.into()),
        stake: Tao::default(),
        validator_permit: WITH_PERMIT.contains(&seed),
    };
    let seen = Observation {
        neurons: (0..=255).map(neuron).collect(),
        members: OWN.map(hotkey).into(),
        access: serde_json::from_str(&rules.replace("$10", &hotkey(10).to_string())).unwrap(),
        group: GROUP.into(),
        ..Observation::default()
    };
    let mut state = ReplicatedState::default();
    while state.version() < version {
        state.apply(state.next_upgrade().unwrap());
    }
    Store::of(state, seen)
}

impl Store {
    fn attempt(&mut self, seed: u8, command: keyspace::Command) -> Result<(), KeyspaceError> {
        self.run(seed, command).map(drop)
    }

    /// Writes ever smaller values under `prefix` until none fits. Returns how much the caller then stores.
    fn fill(&mut self, seed: u8, prefix: &str) -> u64 {
        let mut number = 0;
        for bytes in [MIB, MIB / 16, 4096, 256, 0] {
            while self.run(seed, put(&format!("{prefix}{bytes}-{number}"), bytes)).is_ok() {
                number += 1;
            }
        }
        self.state.keyspace().usage(&hotkey(seed).to_string()).bytes
    }

    fn fill_with_permits(&mut self) -> u64 {
        WITH_PERMIT.map(|seed| self.fill(seed, &answer(seed, ""))).sum()
    }

    /// Lets each ordinary miner store 100 keys of 64 KiB in total.
    fn use_all_quotas(&mut self) {
        for seed in MINER..=255 {
            let prefix = answer(seed, "");
            let put = |key| Put { key: format!("{prefix}{key:02}").into(), value: vec![0; 597], ..Put::default() };
            let success = (0..100).map(put).map(Operation::Put).collect();
            self.run(seed, keyspace::Command::Execute(Transaction { success, ..Transaction::default() })).unwrap();
            self.run(seed, grant(seed.into())).unwrap();
        }
    }

    fn may(&self, seed: u8, access: Access, prefix: &str) -> bool {
        self.state.decision(&hotkey(seed).to_string(), access, &KeyRange::prefix(prefix)).unwrap().allowed
    }
}

#[test]
fn hotkeys_with_a_permit_cannot_take_the_quotas_of_miners() {
    let mut store = subnet(3, "{}");
    let stored = store.fill_with_permits();
    assert!((5 << 20..7 << 20).contains(&stored), "{stored}");
    store.use_all_quotas();
    assert_eq!(store.state.size_bytes_needed(), None);

    store.run(10, delete(&answer(10, ""))).unwrap();
    store.run(19, put(&answer(19, "freed"), MIB)).unwrap();
    let leases = (1000..2000).take_while(|id| store.run(19, grant(*id)).is_ok()).count();
    assert_eq!(leases, 100);
}

#[test]
fn excess_from_version_2_stays_and_takes_nothing_from_the_others() {
    let mut store = subnet(2, r#"{"limits": [{"to": "validator", "kibibytes": 32000}]}"#);
    let excess = store.fill_with_permits();
    assert_eq!(store.attempt(MINER, put(&answer(MINER, "a"), 1000)), Err(KeyspaceError::NoSpace));

    store.state.apply(Command::UpgradeTo3);
    assert_eq!(store.attempt(11, put(&answer(11, "more"), 0)), Err(KeyspaceError::NoSpace));
    store.run(10, put(&answer(10, &format!("{MIB}-0")), MIB)).unwrap();
    store.use_all_quotas();
    let own = store.fill(OWN[0], "shared/");
    assert!(own > 31_990 << 10 && excess > 31 << 20, "{own}, {excess}");
    store.fill(OWN[1], "shared/second");
    assert!(store.state.is_full() && store.state.keyspace().data_bytes() < 96 << 20);
}

#[test]
fn larger_subnet_reports_the_size_at_which_all_quotas_are_reserved() {
    let mut store = subnet(3, "{}");
    let neuron = |uid: u16| ObservedNeuron {
        hotkey: Hotkey::from(std::array::from_fn(|at| uid.to_be_bytes()[at % 2])),
        uid: Uid(uid),
        stake: Tao::default(),
        validator_permit: false,
    };
    store.seen.neurons.extend((256..1024).map(neuron));
    store.advance(1);
    assert_eq!(store.state.size_bytes_needed().unwrap().div_ceil(1 << 20), 213);
    assert!(store.fill_with_permits() < 1 << 20);
    store.run(MINER, put(&answer(MINER, "a"), 60_000)).unwrap();
    store.seen.access.size_mib = Some(213);
    store.advance(1);
    assert_eq!(store.state.size_bytes_needed(), None);
}

#[test]
fn permit_lifts_no_denial_to_miners_except_on_the_prefixes_of_a_named_hotkey() {
    let rules = r#"{
        "bindings": [{"to": "miner", "write": ["jobs/"]}, {"to": "$10", "read": ["jobs/a/"]}],
        "deny": [{"to": "miner", "keys": ["jobs/a/", "jobs/b/"]}]
    }"#;
    assert!(subnet(2, rules).may(11, Access::Read, "jobs/"));
    let store = subnet(3, rules);
    let reads = |seed| ["jobs/a/", "jobs/a", "jobs/b/", "jobs/c/"].map(|keys| store.may(seed, Access::Read, keys));
    assert_eq!(reads(OWN[0]), [true; 4]);
    assert_eq!(reads(10), [true, true, false, true]);
    assert_eq!([reads(11), reads(MINER)], [[false, false, false, true]; 2]);
    assert!(!store.may(10, Access::Write, "jobs/a/"));
}

#[test]
fn binding_for_own_validators_covers_no_other_validator() {
    let store = subnet(3, r#"{"bindings": [{"to": "own-validators", "write": ["solutions/"]}]}"#);
    assert_eq!(
        [OWN[0], OWN[1], 10, MINER].map(|seed| store.may(seed, Access::Write, "solutions/")),
        [true, true, false, false]
    );
    assert!(!store.may(10, Access::Read, "solutions/"));
}

#[test]
fn only_an_administrator_destroys_the_data_of_another_validator() {
    let [first, second] = OWN;
    for prefix in ["checkpoints/", "validators/"] {
        let key = format!("{prefix}{}/data", hotkey(second));
        let mut old = subnet(2, "{}");
        assert_eq!(old.attempt(first, delete(prefix)), Ok(()));
        assert_eq!(old.state.apply(Command::Keys(delete(prefix))), Reply::Keys(Err(KeyspaceError::PermissionDenied)));

        let mut store = subnet(3, "{}");
        store.run(first, grant(1)).unwrap();
        store.run(second, grant(2)).unwrap();
        let leased = |lease, ignore_value| Put { key: key.clone().into(), lease, ignore_value, ..Put::default() };
        store.run(second, Operation::Put(leased(2, false)).into()).unwrap();
        let nested = delete(&key).transaction().unwrap().clone();
        let attacks = [
            delete(&key),
            delete(prefix),
            delete(""),
            keyspace::Command::Execute(Transaction { failure: vec![Operation::Transaction(nested)], ..<_>::default() }),
            Operation::Put(leased(1, true)).into(),
            keyspace::Command::RevokeLease { id: 2 },
        ];
        for attack in attacks {
            assert_eq!(store.attempt(first, attack.clone()), DENIED, "{attack:?}");
        }
        for harmless in [format!("{prefix}{}/", hotkey(first)), "miners/".into(), "inbox/".into()] {
            store.run(first, delete(&harmless)).unwrap();
        }
        store.run(first, keyspace::Command::Compact { revision: 2 }).unwrap();
        assert_eq!(store.state.apply(Command::Keys(put(&key, 1))), Reply::Keys(Err(KeyspaceError::PermissionDenied)));
        assert_eq!(store.keys(), [key]);
        store.state.apply(Command::Keys(delete(prefix)));
        assert_eq!(store.keys(), [""; 0]);
    }
}

#[test]
fn validator_above_its_quota_has_a_little_room_for_locks() {
    for (version, can_lead) in [(2, false), (3, true)] {
        let mut store = subnet(version, "{}");
        store.fill(OWN[0], "shared/");
        store.seen.access = serde_json::from_str(r#"{"limits": [{"to": "validator", "kibibytes": 100}]}"#).unwrap();
        store.advance(1);
        store.run(OWN[0], grant(1)).unwrap();
        assert_eq!(store.run(OWN[0], put("/locks/leadership/a/leader", 100)).is_ok(), can_lead);
        assert!(store.run(OWN[0], put("shared/more", 0)).is_err());
        assert!(store.fill(OWN[0], "/locks/") <= (4096 + 64) << 10);
    }
}

#[test]
fn inbox_is_private_and_ends_with_the_registration() {
    for (version, left) in [(2, 5), (3, 3)] {
        let mut store = subnet(version, r#"{"retention_blocks": 10}"#);
        let inbox = |seed| format!("inbox/{}/", hotkey(seed));
        for key in [inbox(MINER) + "a", inbox(MINER) + "b/c", inbox(10) + "a", "inbox/notes/a".into(), "inbox/a".into()]
        {
            store.run(OWN[0], put(&key, 1)).unwrap();
        }
        assert_eq!(
            [MINER, MINER + 1, 10].map(|seed| store.may(seed, Access::Read, &inbox(MINER))),
            [true, false, false]
        );
        assert!([MINER, 10].iter().all(|seed| !store.may(*seed, Access::Delete, &inbox(MINER))));

        store.seen.neurons.remove(MINER.into());
        store.advance(1);
        store.advance(9);
        assert_eq!(store.keys().len(), 5);
        store.advance(1);
        assert_eq!(store.keys().len(), left);
    }
}

#[test]
fn samples_have_their_content() {
    let log = vec![Command::Upgrade, Command::Keys(put("a", 1)), Command::UpgradeTo3, Command::Keys(put("b", 2))];
    let mut replayed = ReplicatedState::default();
    for command in log.clone() {
        replayed.apply(command);
    }
    assert_eq!(postcard::from_bytes::<Vec<Command>>(LOG).unwrap(), log);
    assert_eq!(replayed.version(), 3);
    assert_eq!(ReplicatedState::decode(SNAPSHOT).unwrap(), replayed);
}

//! Tests of a store without manual cleanup: history limits, space shares, departed hotkeys, and restores while in use.

use proptest::prelude::*;
use sidecar_store::envelope::{Envelope, EnvelopeError};
use sidecar_store::keyspace::{self, KeyRange, KeyspaceError, Operation, Put, Range};
use sidecar_store::{Command, ReplicatedState, Reply};

use crate::group::{GROUP, MIB, MINER, NEW, OTHER, OWN, Store, answer, certify, delete, grant, hotkey, key, put};

#[test]
fn names_of_deleted_keys_never_fill_the_store() {
    let mut store = Store::new();
    for round in 0..40 {
        let name = answer(MINER, &format!("{round}{}", "x".repeat(MIB / 4)));
        store.run(MINER, put(&name, 0)).unwrap();
        store.run(MINER, delete(&answer(MINER, ""))).unwrap();
        assert!(store.state.keyspace().bytes() <= 4 << 20);
    }
    store.check_snapshot();
}

#[test]
fn full_store_accepts_values_when_a_lease_has_ended() {
    let mut store = Store::new();
    store.run(OWN, grant(7)).unwrap();
    let leased = Put { key: b"shared/a".to_vec(), value: vec![0; 8 * MIB], lease: 7, ..Put::default() };
    store.run(OWN, Operation::Put(leased).into()).unwrap();
    assert_eq!(store.run(OWN, put("shared/b", 1)), Err(KeyspaceError::NoSpace));
    store.state.apply(Command::Keys(keyspace::Command::RevokeLease { id: 7 }));
    store.run(OWN, put("shared/b", 1)).unwrap();
}

#[test]
fn outside_callers_share_half_of_the_store() {
    let mut store = Store::new();
    store.run(OWN, put("shared/a", 2 * MIB)).unwrap();
    store.run(MINER, put(&answer(MINER, "a"), 3 * MIB)).unwrap();
    store.run(OTHER, put(&answer(OTHER, "a"), MIB)).unwrap();
    for more in [put(&answer(OTHER, "b"), 0), put(&answer(OTHER, "a"), MIB + 1), grant(1)] {
        assert_eq!(store.run(OTHER, more), Err(KeyspaceError::NoSpace));
    }
    store.run(OTHER, put(&answer(OTHER, "a"), MIB)).unwrap();
    store.run(OWN, put("shared/b", MIB)).unwrap();

    store.seen.access.size_mib = Some(16);
    store.advance(0);
    store.run(OTHER, put(&answer(OTHER, "b"), 0)).unwrap();
}

#[test]
fn keys_leases_and_certificate_of_a_deregistered_hotkey_end_after_the_retention() {
    let mut store = Store::new();
    for seed in [MINER, OTHER] {
        store.run(seed, put(&answer(seed, "a"), 1)).unwrap();
        store.run(seed, grant(seed.into())).unwrap();
    }
    store.replace(MINER);
    store.advance(9);
    assert_eq!((store.keys().len(), store.leases().len()), (2, 2));
    store.advance(1);
    assert_eq!((store.keys(), store.leases()), (vec![answer(OTHER, "a")], vec![OTHER.into()]));

    store.run(NEW, put(&answer(NEW, "a"), 1)).unwrap();
    store.check_snapshot();
    let name = hotkey(MINER).to_string();
    assert!(!store.backup()[0].windows(name.len()).any(|bytes| bytes == name.as_bytes()), "its number is free");
    let old = Envelope::new(GROUP, hotkey(MINER), &key(MINER), 1, vec![grant(9)]);
    assert_eq!(store.state.apply(certify(MINER, 1)), Reply::Envelope(Err(EnvelopeError::Repeated)));
    assert_eq!(store.state.apply(Command::Envelope(old)), Reply::Envelope(Err(EnvelopeError::UnknownKey)));
}

#[test]
fn highest_generation_of_a_departed_hotkey_leaves_generations_for_others() {
    // The bits above these are the number of a replica.
    let (mut store, highest) = (Store::new(), (1 << 48) - 1);
    store.state.apply(certify(MINER, highest));
    store.replace(MINER);
    store.advance(10);
    store.run(NEW, put(&answer(NEW, "a"), 1)).unwrap();
    assert_eq!(store.state.apply(certify(MINER, highest)), Reply::Envelope(Err(EnvelopeError::Repeated)));
}

#[test]
fn members_keep_their_keys_and_shared_keys_outlive_their_writer() {
    let mut store = Store::new();
    store.run(OWN, put("shared/a", 1)).unwrap();
    store.run(OWN, put(&format!("validators/{}/a", hotkey(OWN)), 1)).unwrap();
    store.replace(OWN);
    store.advance(100);
    assert_eq!(store.keys().len(), 2);
    store.seen.members.clear();
    store.advance(1);
    store.advance(10);
    assert_eq!(store.keys(), ["shared/a"]);
}

#[test]
fn new_holder_of_a_uid_finds_neither_keys_nor_history() {
    let mut store = Store::new();
    let written = store.run(MINER, put("results/2/a", 1)).unwrap();
    store.run(OTHER, put("results/3/a", 1)).unwrap();
    let backup = store.backup();
    store.replace(MINER);
    assert_eq!(store.keys(), ["results/3/a"]);
    let (keyspace, range) = (store.state.keyspace(), KeyRange::prefix("results/2/"));
    assert_eq!(
        keyspace.range(&Range { revision: written, ..Range::new(range.clone()) }),
        Err(KeyspaceError::Compacted)
    );
    assert_eq!(keyspace.events(&range, keyspace.compacted()).unwrap().count(), 0);

    store.restore(true, &backup).unwrap();
    assert_eq!(store.keys(), ["results/3/a"], "a backup brings nothing back");
}

#[test]
fn uid_without_keys_changes_hands_without_a_compaction() {
    let mut store = Store::new();
    store.run(OTHER, put("results/3/a", 1)).unwrap();
    store.replace(MINER);
    assert_eq!(store.state.keyspace().compacted(), -1);
}

#[test]
fn restore_continues_beside_writes_and_after_all_revisions() {
    let mut store = Store::new();
    for name in ["shared/a", "shared/b"] {
        store.run(OWN, put(name, 100_000)).unwrap();
    }
    let backup = store.backup();
    let (start, end) = backup.split_at(2);
    assert_eq!(store.restore(false, start), Err(KeyspaceError::NotEmpty));
    store.run(OWN, delete("shared/")).unwrap();
    store.run(OWN, grant(7)).unwrap();
    store.restore(false, start).unwrap();
    store.run(OWN, put("shared/c", 1)).unwrap();
    assert_eq!(store.restore(false, end), Err(KeyspaceError::NotEmpty), "the new key must not be lost");

    store.restore(true, start).unwrap();
    store.run(OWN, grant(8)).unwrap();
    let last =
        store.run(OWN, Operation::Put(Put { key: b"shared/c".to_vec(), lease: 8, ..Put::default() }).into()).unwrap();
    store.state = ReplicatedState::decode(&store.state.encode()[..]).unwrap();
    store.restore(true, end).unwrap();
    assert_eq!((store.keys(), store.leases()), (vec!["shared/a".into(), "shared/b".into()], vec![7]));
    assert!(store.state.keyspace().compacted() > last + 1);
    store.check_snapshot();
}

#[test]
fn restore_that_fails_or_stops_leaves_nothing() {
    let mut store = Store::new();
    store.run(OWN, put("shared/a", 100_000)).unwrap();
    let (backup, before) = (store.backup(), store.state.clone());
    let without_records = [backup[0].clone(), backup.last().unwrap().clone()];
    assert_eq!(store.restore(true, &without_records), Err(KeyspaceError::InvalidSnapshot));
    assert!(store.state == before);
    assert_eq!(store.restore(true, &[backup[0].clone(), vec![1; 12 * MIB]]), Err(KeyspaceError::NoSpace));
    assert!(store.state == before);

    store.restore(true, &backup[..2]).unwrap();
    let mut damaged = store.state.encode();
    *damaged.last_mut().unwrap() ^= 1;
    assert!(ReplicatedState::decode(&damaged[..]).is_err());
    store.advance(1);
    store.advance(50);
    assert!(store.state == before);
}

proptest! {
    /// One replica never frees memory, and the other one starts from a snapshot after each command.
    #[test]
    fn replicas_compact_alike_whenever_they_sweep(steps in prop::collection::vec((0..4_u8, 0..4_usize, 0..900_usize), 0..40)) {
        let mut slow = ReplicatedState::newest();
        slow.apply(Command::Resize { bytes: 8000 });
        let mut restarted = slow.clone();
        for (kind, name, bytes) in steps {
            let name = "k".repeat(1 + name * 100);
            let command = Command::Keys(match kind {
                0 => delete(&name),
                1 => keyspace::Command::Compact { revision: slow.keyspace().revision() - 2 },
                _ => put(&name, bytes),
            });
            prop_assert_eq!(slow.apply(command.clone()), restarted.apply(command));
            restarted = ReplicatedState::decode(&restarted.encode()[..]).unwrap();
            prop_assert_eq!(slow.hash(), restarted.hash());
            prop_assert_eq!(slow.due_compaction(), None);
        }
        slow.sweep(i64::MAX);
        prop_assert_eq!(slow, restarted);
    }
}

//! Tests of the memory that one log entry can consume, in its replies and in the keyspace.

#![expect(clippy::unwrap_used, reason = "a failed helper fails the test")]

use ed25519_dalek::{Signer as _, SigningKey};
use proptest::collection::vec;
use proptest::prelude::*;
use sidecar_store::access::{Observation, next};
use sidecar_store::envelope::{Certificate, Envelope};
use sidecar_store::keyspace::{
    self, Delete, KeyRange, KeyValue, Keyspace, KeyspaceError, Operation, OperationOutput, Output, Put, Range,
    SortOrder, SortTarget, Transaction,
};
use sidecar_store::{Command, ENTRY_COST_MAX, KeysReply, ReplicatedState};

/// A group with one owner.
#[derive(Clone)]
struct Group {
    state: ReplicatedState,
    key: SigningKey,
    sequence: u64,
}

impl Group {
    fn new(mut state: ReplicatedState) -> Self {
        let key = SigningKey::from_bytes(&[1; 32]);
        let public = key.verifying_key().to_bytes();
        let mut observation = Observation { group: "test".into(), ..Observation::default() };
        observation.access.owners.push(public.into());
        state.apply(Command::ReplaceAccess(next(None, &observation).unwrap()));
        let signature = key.sign(&Certificate::statement("test", 1, &public)).to_vec();
        state.apply(Command::Certify(Certificate { hotkey: public.into(), key: public, generation: 1, signature }));
        Self { state, key, sequence: 0 }
    }

    fn apply(&mut self, transactions: &[Transaction]) -> Vec<KeysReply> {
        self.sequence += 1;
        let commands = transactions.iter().cloned().map(keyspace::Command::Execute).collect();
        let hotkey = self.key.verifying_key().to_bytes().into();
        let envelope = Envelope::new("test", hotkey, &self.key, self.sequence, commands);
        self.state.apply(Command::Envelope(envelope)).keys().to_vec()
    }
}

fn transaction(success: Vec<Operation>) -> Transaction {
    Transaction { success, ..Transaction::default() }
}

fn put(key: &str, bytes: usize) -> Put {
    Put { key: key.into(), value: vec![7; bytes], ..Put::default() }
}

/// Memory of the keys in an output.
fn returned_bytes(output: &OperationOutput) -> u64 {
    let bytes = |entry: &KeyValue| (size_of::<KeyValue>() + entry.key.len() + entry.value.len()) as u64;
    match output {
        OperationOutput::Range(read) => read.keys.iter().map(bytes).sum(),
        OperationOutput::Put { previous, .. } => previous.iter().map(bytes).sum(),
        OperationOutput::Delete { previous, .. } => previous.iter().map(bytes).sum(),
        OperationOutput::Transaction(nested) => nested.outputs.iter().map(returned_bytes).sum(),
    }
}

fn reply_bytes(replies: &[KeysReply]) -> u64 {
    let outputs = replies.iter().flatten().flat_map(|reply| match &reply.output {
        Output::Transaction(output) => &output.outputs[..],
        Output::Done => &[],
    });
    outputs.map(returned_bytes).sum()
}

/// Size of the values in the puts of a transaction.
fn sent_bytes(transaction: &Transaction) -> u64 {
    let bytes = |operation: &Operation| match operation {
        Operation::Put(put) => put.value.len() as u64,
        Operation::Transaction(nested) => sent_bytes(nested),
        _ => 0,
    };
    transaction.success.iter().map(bytes).sum()
}

/// Size of all values in the history.
fn history_bytes(keyspace: &Keyspace) -> u64 {
    keyspace.events(&KeyRange::prefix([]), 0).unwrap().map(|event| event.borrowed().0.value.len() as u64).sum()
}

/// Few keys, some of them with long names.
fn keys() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["a".to_owned(), "b".to_owned(), "c".repeat(2000), "d".to_owned()])
}

fn ranges() -> impl Strategy<Value = KeyRange> {
    prop_oneof![keys().prop_map(|key| KeyRange::new(key, [])), keys().prop_map(|key| KeyRange::new(key, [0]))]
}

fn reads() -> impl Strategy<Value = Operation> {
    let targets = prop::sample::select(vec![SortTarget::Key, SortTarget::ModRevision, SortTarget::Value]);
    let orders = prop::sample::select(vec![SortOrder::None, SortOrder::Descend]);
    let revisions = || prop_oneof![3 => Just(0), 1 => 1..6_i64];
    (ranges(), 0..3_i64, revisions(), revisions(), targets, orders, prop::bool::weighted(0.2)).prop_map(
        |(range, limit, revision, max_mod_revision, sort_target, sort_order, keys_only)| {
            let read = Range::new(range);
            Operation::Range(Range { limit, revision, max_mod_revision, sort_target, sort_order, keys_only, ..read })
        },
    )
}

fn transactions() -> impl Strategy<Value = Transaction> {
    let sizes = prop::sample::select(vec![0, 100, 200_000]);
    let changes = prop_oneof![
        3 => (keys(), sizes, any::<bool>()).prop_map(|(key, bytes, prev_kv)| Operation::Put(Put { prev_kv, ..put(&key, bytes) })),
        1 => keys().prop_map(|key| Operation::Put(Put { ignore_value: true, ..put(&key, 0) })),
        1 => (ranges(), any::<bool>()).prop_map(|(range, prev_kv)| Operation::Delete(Delete { range, prev_kv })),
    ];
    let repeated = |(read, count)| Operation::Transaction(transaction(vec![read; count]));
    let operations = prop_oneof![3 => changes, 2 => reads(), 1 => (reads(), 0..100_usize).prop_map(repeated)];
    vec(operations, 1..4).prop_map(transaction)
}

proptest! {
    #[test]
    fn entry_needs_at_most_its_cost_and_the_limit(entries in vec(vec(transactions(), 1..5), 1..5)) {
        let mut group = Group::new(ReplicatedState::newest());
        for entry in entries {
            let (cost, before) = (group.state.keyspace().cost(&entry, u64::MAX), history_bytes(group.state.keyspace()));
            let replies = group.apply(&entry);
            let applied = entry.iter().zip(&replies).filter(|(_, reply)| reply.is_ok());
            let sent: u64 = applied.map(|(transaction, _)| sent_bytes(transaction)).sum();
            let copied = history_bytes(group.state.keyspace()) - before - sent;
            prop_assert!(reply_bytes(&replies) + copied <= cost.min(ENTRY_COST_MAX));
        }
    }

    /// The keyspace alone has no limit, like the state of earlier releases.
    #[test]
    fn version_1_has_the_same_keys_with_limited_replies(entries in vec(vec(transactions(), 1..5), 1..5)) {
        let (mut group, mut unlimited) = (Group::new(ReplicatedState::default()), Keyspace::default());
        for entry in entries {
            let replies = group.apply(&entry);
            prop_assert!(reply_bytes(&replies) <= ENTRY_COST_MAX);
            for (transaction, reply) in entry.into_iter().zip(replies) {
                let expected = unlimited.apply(keyspace::Command::Execute(transaction));
                let is_dropped = matches!(reply, Err(KeyspaceError::ReplyDropped { .. })) && expected.is_ok();
                prop_assert!(is_dropped || reply == expected);
            }
            prop_assert!(group.state.keyspace().changed_keys(0).eq(unlimited.changed_keys(0)));
            prop_assert_eq!(history_bytes(group.state.keyspace()), history_bytes(&unlimited));
        }
    }
}

#[test]
fn transaction_that_returns_its_own_value_thousands_of_times_has_no_reply() {
    let write = Operation::Put(put("a", 65_000));
    let reads = Operation::Transaction(transaction(vec![Operation::Range(Range::new(KeyRange::new("a", []))); 64]));
    let amplified = [transaction([vec![write.clone()], vec![reads; 63]].concat())];

    let mut new = Group::new(ReplicatedState::newest());
    assert_eq!(new.apply(&amplified), [Err(KeyspaceError::ReplyTooLarge { max: ENTRY_COST_MAX })]);
    assert_eq!(new.state.keyspace().count(), 0);

    let mut old = Group::new(ReplicatedState::default());
    let mut plain = old.clone();
    assert_eq!(old.apply(&amplified), [Err(KeyspaceError::ReplyDropped { max: ENTRY_COST_MAX })]);
    plain.apply(&[transaction(vec![write])]);
    assert_eq!(old.state.hash(), plain.state.hash());
}

#[test]
fn copies_of_a_value_count_for_the_whole_envelope() {
    let mut group = Group::new(ReplicatedState::newest());
    group.apply(&[transaction(vec![Operation::Put(put("a", 1024 * 1024))])]);
    let copy = transaction(vec![Operation::Put(Put { ignore_value: true, ..put("a", 0) })]);
    let replies = group.apply(&[vec![copy; 255], vec![transaction(vec![Operation::Put(put("b", 1))])]].concat());
    assert_eq!(replies.iter().position(Result::is_err), Some(24));
    assert!(replies[255].is_ok(), "a command without a cost still takes effect");
}

/// Version 1 cannot refuse these commands, because members of earlier releases have executed them.
#[test]
fn version_1_keeps_one_copy_of_a_value_that_stays() {
    let mut group = Group::new(ReplicatedState::default());
    group.apply(&[transaction(vec![Operation::Put(put("a", 100_000))])]);
    let copy = transaction(vec![Operation::Put(Put { ignore_value: true, ..put("a", 0) })]);
    group.apply(&vec![copy; 256]);

    let from_snapshot = ReplicatedState::decode(&group.state.encode()[..]).unwrap();
    for state in [group.state, from_snapshot] {
        let all = KeyRange::prefix([]);
        let values: Vec<&[u8]> =
            state.keyspace().events(&all, 0).unwrap().map(|event| event.borrowed().0.value).collect();
        assert_eq!((values.len(), values[0].len()), (257, 100_000));
        assert!(values.iter().all(|value| std::ptr::eq(*value, values[0])), "all versions share their memory");
    }
}

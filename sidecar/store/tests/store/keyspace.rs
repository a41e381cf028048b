//! Compares the keyspace with a model that keeps a full copy of all keys for each revision.

#![expect(clippy::unwrap_used, reason = "a failed helper fails the test")]

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use sidecar_store::keyspace::{
    Command, Compare, CompareResult, CompareTarget, Delete, KeyRange, KeyValue, Keyspace, KeyspaceError, Operation,
    OperationOutput, Output, Put, Range, RangeOutput, Reply, Restore, SortOrder, SortTarget, Transaction,
    TransactionOutput,
};

type Keys = BTreeMap<Vec<u8>, KeyValue>;

#[derive(Default)]
struct Model {
    /// The keys at each revision. Revision 1 is the first.
    revisions: Vec<Keys>,
    leases: BTreeMap<i64, i64>,
    compacted: i64,
}

impl Model {
    fn new() -> Self {
        Self { revisions: vec![Keys::new()], leases: BTreeMap::new(), compacted: -1 }
    }

    fn revision(&self) -> i64 {
        i64::try_from(self.revisions.len()).unwrap()
    }

    fn at(&self, revision: i64) -> Option<&Keys> {
        let revision = if revision <= 0 { self.revision() } else { revision };
        (revision >= self.compacted).then(|| self.revisions.get(usize::try_from(revision - 1).unwrap()))?
    }

    /// `None` if the command is rejected.
    fn apply(&mut self, command: &Command) -> Option<Output> {
        match command {
            Command::Execute(transaction) => {
                transaction.check().ok()?;
                let mut keys = self.at(0)?.clone();
                let output = self.execute(transaction, &mut keys)?;
                if keys != *self.at(0)? {
                    self.revisions.push(keys);
                }
                return Some(Output::Transaction(output));
            }
            Command::Compact { revision } => {
                let is_possible = *revision > self.compacted && *revision <= self.revision();
                self.compacted = is_possible.then_some(*revision)?;
            }
            Command::GrantLease { id, ttl_s } => {
                if *id == 0 || self.leases.contains_key(id) {
                    return None;
                }
                self.leases.insert(*id, *ttl_s);
            }
            Command::RevokeLease { id } => {
                self.leases.remove(id)?;
                let mut keys = self.at(0)?.clone();
                keys.retain(|_, entry| entry.lease != *id);
                if keys != *self.at(0)? {
                    self.revisions.push(keys);
                }
            }
        }
        Some(Output::Done)
    }

    fn execute(&self, transaction: &Transaction, keys: &mut Keys) -> Option<TransactionOutput> {
        let succeeded = transaction.compare.iter().all(|compare| holds(compare, self.at(0).unwrap()));
        let next = self.revision() + 1;
        let mut outputs = Vec::new();
        for operation in if succeeded { &transaction.success } else { &transaction.failure } {
            outputs.push(match operation {
                Operation::Range(request) => {
                    let now = self.revision() + i64::from(*keys != *self.at(0)?);
                    let keys = if request.revision <= 0 { &*keys } else { self.at(request.revision)? };
                    OperationOutput::Range(read(request, keys, now))
                }
                Operation::Put(put) => {
                    let old = keys.get(&put.key).cloned();
                    if (put.ignore_value || put.ignore_lease) && old.is_none()
                        || put.lease != 0 && !self.leases.contains_key(&put.lease)
                    {
                        return None;
                    }
                    let kept = old.clone().unwrap_or_default();
                    let entry = KeyValue {
                        key: put.key.clone(),
                        value: if put.ignore_value { kept.value } else { put.value.clone() },
                        create_revision: old.as_ref().map_or(next, |old| old.create_revision),
                        mod_revision: next,
                        version: kept.version + 1,
                        lease: if put.ignore_lease { kept.lease } else { put.lease },
                    };
                    keys.insert(put.key.clone(), entry);
                    OperationOutput::Put { revision: next, previous: old.filter(|_| put.prev_kv) }
                }
                Operation::Delete(delete) => {
                    let gone: Vec<_> = keys.extract_if(.., |key, _| delete.range.contains(key)).collect();
                    OperationOutput::Delete {
                        revision: self.revision() + i64::from(*keys != *self.at(0)?),
                        deleted: i64::try_from(gone.len()).unwrap(),
                        previous: gone.into_iter().filter(|_| delete.prev_kv).map(|(_, entry)| entry).collect(),
                    }
                }
                Operation::Transaction(nested) => OperationOutput::Transaction(self.execute(nested, keys)?),
            });
        }
        Some(TransactionOutput { succeeded, outputs })
    }
}

fn holds(compare: &Compare, keys: &Keys) -> bool {
    let is_value = matches!(compare.target, CompareTarget::Value(_));
    let mut entries: Vec<_> = keys.values().filter(|entry| compare.range.contains(&entry.key)).cloned().collect();
    if entries.is_empty() && !is_value {
        entries.push(KeyValue::default());
    }
    let holds = |entry: &KeyValue| {
        let ordering = match &compare.target {
            CompareTarget::Version(expected) => entry.version.cmp(expected),
            CompareTarget::CreateRevision(expected) => entry.create_revision.cmp(expected),
            CompareTarget::ModRevision(expected) => entry.mod_revision.cmp(expected),
            CompareTarget::Value(expected) => entry.value.cmp(expected),
            CompareTarget::Lease(expected) => entry.lease.cmp(expected),
        };
        match compare.result {
            CompareResult::Equal => ordering.is_eq(),
            CompareResult::Greater => ordering.is_gt(),
            CompareResult::Less => ordering.is_lt(),
            CompareResult::NotEqual => ordering.is_ne(),
        }
    };
    !entries.is_empty() && entries.iter().all(holds)
}

fn read(request: &Range, keys: &Keys, revision: i64) -> RangeOutput {
    let mut entries: Vec<_> = keys.values().filter(|entry| request.range.contains(&entry.key)).cloned().collect();
    let count = i64::try_from(entries.len()).unwrap();
    if request.count_only {
        return RangeOutput { revision, keys: Vec::new(), more: false, count };
    }
    entries.retain(|entry| {
        entry.mod_revision >= request.min_mod_revision
            && (request.max_mod_revision == 0 || entry.mod_revision <= request.max_mod_revision)
            && entry.create_revision >= request.min_create_revision
            && (request.max_create_revision == 0 || entry.create_revision <= request.max_create_revision)
    });
    match request.sort_target {
        SortTarget::Key => entries.sort_by_key(|entry| entry.key.clone()),
        SortTarget::Version => entries.sort_by_key(|entry| entry.version),
        SortTarget::CreateRevision => entries.sort_by_key(|entry| entry.create_revision),
        SortTarget::ModRevision => entries.sort_by_key(|entry| entry.mod_revision),
        SortTarget::Value => entries.sort_by_key(|entry| entry.value.clone()),
    }
    let limit = usize::try_from(request.limit).unwrap();
    let more = limit > 0 && entries.len() > limit;
    if request.sort_order == SortOrder::Descend {
        // Equal entries stay in the order of their keys.
        let mut groups: Vec<Vec<KeyValue>> = Vec::new();
        for entry in entries {
            match groups.last_mut().filter(|group| is_equal(request.sort_target, &group[0], &entry)) {
                Some(group) => group.push(entry),
                None => groups.push(vec![entry]),
            }
        }
        entries = groups.into_iter().rev().flatten().collect();
    }
    if more {
        entries.truncate(limit);
    }
    if request.keys_only {
        for entry in &mut entries {
            entry.value.clear();
        }
    }
    RangeOutput { revision, keys: entries, more, count }
}

fn is_equal(target: SortTarget, one: &KeyValue, other: &KeyValue) -> bool {
    match target {
        SortTarget::Key => one.key == other.key,
        SortTarget::Version => one.version == other.version,
        SortTarget::CreateRevision => one.create_revision == other.create_revision,
        SortTarget::ModRevision => one.mod_revision == other.mod_revision,
        SortTarget::Value => one.value == other.value,
    }
}

fn keys() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![20 => vec(b'a'..b'd', 1..3), 1 => Just(Vec::new())]
}

fn ranges() -> impl Strategy<Value = KeyRange> {
    let ends = prop_oneof![3 => Just(Vec::new()), 1 => Just(vec![0]), 3 => keys()];
    (keys(), ends).prop_map(|(key, end)| KeyRange::new(key, end))
}

fn values() -> impl Strategy<Value = Vec<u8>> {
    vec(b'0'..b'3', 0..2)
}

fn reads() -> impl Strategy<Value = Range> {
    let orders = prop_oneof![Just(SortOrder::None), Just(SortOrder::Ascend), Just(SortOrder::Descend)];
    let targets = prop_oneof![
        Just(SortTarget::Key),
        Just(SortTarget::Version),
        Just(SortTarget::CreateRevision),
        Just(SortTarget::ModRevision),
        Just(SortTarget::Value),
    ];
    let filter = || prop_oneof![3 => Just(0), 1 => 0..20_i64];
    let filters = (filter(), filter(), filter(), filter());
    let revisions = prop_oneof![1 => Just(0), 1 => -1..20_i64];
    let options = (any::<bool>(), prop::bool::weighted(0.1));
    (ranges(), 0..4_i64, revisions, orders, targets, options, filters).prop_map(
        |(range, limit, revision, sort_order, sort_target, (keys_only, count_only), filters)| Range {
            range,
            limit,
            revision,
            sort_order,
            sort_target,
            keys_only,
            count_only,
            min_mod_revision: filters.0,
            max_mod_revision: filters.1,
            min_create_revision: filters.2,
            max_create_revision: filters.3,
            skip_count: false,
        },
    )
}

fn puts() -> impl Strategy<Value = Put> {
    let rarely = || prop::bool::weighted(0.1);
    let leases = prop_oneof![2 => Just(0), 1 => 0..4_i64];
    (keys(), values(), leases, any::<bool>(), rarely(), rarely()).prop_map(
        |(key, value, lease, prev_kv, ignore_value, ignore_lease)| Put {
            key,
            value: if ignore_value { Vec::new() } else { value },
            lease: if ignore_lease { 0 } else { lease },
            prev_kv,
            ignore_value,
            ignore_lease,
            proof: None,
        },
    )
}

fn comparisons() -> impl Strategy<Value = Compare> {
    let number = || 0..12_i64;
    let targets = prop_oneof![
        number().prop_map(CompareTarget::Version),
        number().prop_map(CompareTarget::CreateRevision),
        number().prop_map(CompareTarget::ModRevision),
        values().prop_map(CompareTarget::Value),
        (0..4_i64).prop_map(CompareTarget::Lease),
    ];
    let results = prop_oneof![
        Just(CompareResult::Equal),
        Just(CompareResult::Greater),
        Just(CompareResult::Less),
        Just(CompareResult::NotEqual),
    ];
    (ranges(), targets, results).prop_map(|(range, target, result)| Compare { range, target, result })
}

fn transactions() -> impl Strategy<Value = Transaction> {
    let operation = prop_oneof![
        1 => reads().prop_map(Operation::Range),
        4 => puts().prop_map(Operation::Put),
        1 => (ranges(), any::<bool>()).prop_map(|(range, prev_kv)| Operation::Delete(Delete { range, prev_kv })),
    ];
    let operations = operation.prop_recursive(2, 8, 3, |inner| {
        let nested = (vec(comparisons(), 0..2), vec(inner.clone(), 0..3), vec(inner, 0..3));
        nested.prop_map(|(compare, success, failure)| Operation::Transaction(Transaction { compare, success, failure }))
    });
    let branch = || vec(operations.clone(), 0..3);
    (vec(comparisons(), 0..2), branch(), branch()).prop_map(|(compare, success, failure)| Transaction {
        compare,
        success,
        failure,
    })
}

fn commands() -> impl Strategy<Value = Command> {
    prop_oneof![
        16 => transactions().prop_map(Command::Execute),
        1 => (0..20_i64).prop_map(|revision| Command::Compact { revision }),
        2 => (0..4_i64, 1..9_i64).prop_map(|(id, ttl_s)| Command::GrantLease { id, ttl_s }),
        1 => (0..4_i64).prop_map(|id| Command::RevokeLease { id }),
    ]
}

fn replay(keyspace: &mut Keyspace, log: &[Command]) -> Vec<Result<Reply, KeyspaceError>> {
    log.iter().map(|command| keyspace.apply(command.clone())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn keyspace_behaves_like_a_copy_of_all_keys_per_revision(
        log in vec(commands(), 0..30),
        reads in vec(reads(), 1..10),
        sweep in 0..20_i64,
    ) {
        let (mut keyspace, mut model) = (Keyspace::default(), Model::new());
        for command in log {
            let before = keyspace.clone();
            let reply = keyspace.apply(command.clone());
            if reply.is_err() {
                prop_assert_eq!(&keyspace, &before, "a rejected command changes nothing");
            }
            let expected = model.apply(&command).map(|output| Reply { revision: model.revision(), output });
            prop_assert_eq!(reply.ok(), expected, "{:?}", command);
            keyspace.sweep(sweep);
        }
        for request in reads {
            let expected = model.at(request.revision).map(|keys| read(&request, keys, model.revision()));
            let output = keyspace.range(&request);
            let in_steps = keyspace.read_range(&request).map(|mut reader| {
                let keys = std::iter::from_fn(|| reader.next_key(&keyspace).unwrap()).collect();
                RangeOutput { keys, ..reader.output }
            });
            prop_assert_eq!(&in_steps, &output);
            if output != Err(KeyspaceError::KeyMissing) {
                prop_assert_eq!(output.ok(), expected, "{:?}", request);
            }
        }
    }

    /// A client that reads all keys at a revision and follows the events has the keys of every later revision.
    #[test]
    fn events_lead_from_any_revision_to_the_current_keys(log in vec(commands(), 0..30), start in 1..20_i64) {
        let (mut keyspace, mut model) = (Keyspace::default(), Model::new());
        for command in &log {
            prop_assert_eq!(keyspace.apply(command.clone()).is_ok(), model.apply(command).is_some());
            keyspace.sweep(i64::MAX);
        }
        let start = start.max(keyspace.compacted()).min(keyspace.revision());
        let mut keys = model.at(start).unwrap().clone();
        let all = KeyRange::new([0], [0]);
        let mut last = start;
        for event in keyspace.events(&all, start + 1).unwrap() {
            if event.revision() > last {
                prop_assert_eq!(&keys, model.at(last).unwrap());
                prop_assert_eq!(event.revision(), last + 1, "revisions have no gaps");
                last += 1;
            }
            let entry = event.key_value();
            prop_assert_eq!(event.previous(), keys.get(&entry.key).cloned());
            if event.is_deletion() { keys.remove(&entry.key) } else { keys.insert(entry.key.clone(), entry) };
        }
        prop_assert_eq!(&keys, model.at(0).unwrap());
    }

    #[test]
    fn snapshot_plus_remaining_log_equals_the_whole_log(
        log in vec(commands(), 0..30),
        cut in any::<prop::sample::Index>(),
    ) {
        let cut = cut.index(log.len() + 1);
        let (mut whole, mut half) = (Keyspace::default(), Keyspace::default());
        let replies = replay(&mut whole, &log);
        replay(&mut half, &log[..cut]);
        let mut restore = Restore::default();
        half.snapshot().try_for_each(|block| restore.add(&block)).unwrap();
        let mut restored = restore.finish().unwrap();
        prop_assert_eq!(&replay(&mut restored, &log[cut..])[..], &replies[cut..]);
        prop_assert!(restored.snapshot().eq(whole.snapshot()));
        prop_assert_eq!(restored.hash(0), whole.hash(0));
        whole.sweep(i64::MAX);
        restored.sweep(i64::MAX);
        prop_assert_eq!(restored, whole);
    }

    #[test]
    fn commands_survive_the_log_and_other_bytes_never_cause_a_panic(command in commands(), bytes in vec(any::<u8>(), 0..99)) {
        prop_assert_eq!(postcard::from_bytes(&postcard::to_vec(&command).unwrap()), Ok(command));
        let _ = postcard::from_bytes::<Command>(&bytes);
        let mut restore = Restore::default();
        restore.add(&[&b"\0MYCK\0\x01\x02\x01\0\0"[..], &[0; 32]].concat()).unwrap();
        let _ = restore.add(&[&[1], &bytes[..]].concat());
        prop_assert!(restore.finish().is_err());
    }
}

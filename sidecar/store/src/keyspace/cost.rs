//! Estimates a transaction's cost: the memory that it needs beyond its own size, for returned keys and copied values.
//!
//! A small transaction can return one large value thousands of times, even a value that it sets itself. The cost is an
//! upper bound, computed before anything is executed. It depends only on the replicated state, so all replicas agree on
//! it.

use std::collections::BTreeMap;

use super::request::{Command, Operation, Put, Range, Transaction};
use super::{KeyRange, Keyspace, wide};

/// Memory overhead of each key in a reply, in bytes, in addition to its name and value.
const RETURNED_KEY_BYTES: u64 = 80;

impl Keyspace {
    /// Returns an upper bound for the memory that the transactions need if they are executed in this order, in bytes.
    /// Stops counting once the total exceeds `max`.
    pub fn cost<'a>(&'a self, transactions: impl IntoIterator<Item = &'a Transaction>, max: u64) -> u64 {
        let mut cost = Cost { keyspace: self, written: BTreeMap::new(), has_changes: false, bytes: 0, max };
        for transaction in transactions {
            cost.add_transaction(transaction);
        }
        cost.bytes
    }
}

struct Cost<'a> {
    keyspace: &'a Keyspace,
    /// For each key, the size of the largest value that an earlier put may have written.
    written: BTreeMap<&'a [u8], usize>,
    /// Whether an earlier operation may have changed a key.
    has_changes: bool,
    bytes: u64,
    max: u64,
}

impl<'a> Cost<'a> {
    /// Adds the cost of a transaction. Both branches count, because an earlier transaction can change the result of a
    /// comparison.
    fn add_transaction(&mut self, transaction: &'a Transaction) {
        for operation in transaction.success.iter().chain(&transaction.failure) {
            match operation {
                _ if self.bytes > self.max => return,
                Operation::Range(read) => self.add_read(read),
                Operation::Put(put) => self.add_put(put),
                Operation::Delete(delete) => {
                    if delete.prev_kv {
                        self.add_read(&Range::new(delete.range.clone()));
                    }
                    self.has_changes = true;
                }
                Operation::Transaction(nested) => self.add_transaction(nested),
            }
        }
    }

    fn add_put(&mut self, put: &'a Put) {
        let written = self.written.get(&*put.key).copied().unwrap_or(0);
        let previous = || written.max(self.keyspace.latest(&put.key).map_or(0, |version| version.value.len()));
        let copied = if put.ignore_value { previous() } else { 0 };
        let returned = if put.prev_kv { returned_bytes(&put.key, previous()) } else { 0 };

        self.bytes += wide(copied) + returned;
        self.written.insert(&put.key, written.max(put.value.len()));
        self.has_changes = true;
    }

    fn add_read(&mut self, read: &Range) {
        // A read of a compacted revision fails. The keys that it would find depend on what this replica has already
        // freed, so they must not count.
        if read.count_only || (1..self.keyspace.compacted).contains(&read.revision) {
            return;
        }
        let bytes = |key: &[u8], value: usize| returned_bytes(key, if read.keys_only { 0 } else { value });
        if !self.has_changes {
            self.bytes += self.keyspace.sum_returned(read, |key, value| bytes(key, value.len()));
            return;
        }
        // After a change, any key in the range could be among the keys returned within the read's limit.
        let existing = self.keyspace.existing(&read.range, read.revision);
        let sizes = existing.map(|(key, version)| bytes(key, version.value.len()));
        let sizes = sizes.chain(self.written(&read.range).map(|(key, value)| bytes(key, value)));
        let (sum, largest) = sizes.fold((0, 0), |(sum, largest), size| (sum + size, size.max(largest)));
        self.bytes += sum.min(largest.saturating_mul(wide(read.keys_max())));
    }

    fn written(&self, range: &KeyRange) -> impl Iterator<Item = (&[u8], usize)> {
        self.written.range::<[u8], _>(range.bounds()).map(|(key, value)| (*key, *value))
    }
}

fn returned_bytes(key: &[u8], value_bytes: usize) -> u64 {
    RETURNED_KEY_BYTES + wide(key.len() + value_bytes)
}

impl Command {
    /// The transaction of the command, if it has one.
    pub fn transaction(&self) -> Option<&Transaction> {
        if let Self::Execute(transaction) = self { Some(transaction) } else { None }
    }
}

impl Transaction {
    /// Number of comparisons and operations, with those of nested transactions.
    pub fn steps(&self) -> usize {
        let steps = |operation: &Operation| match operation {
            Operation::Transaction(nested) => 1 + nested.steps(),
            _ => 1,
        };
        self.compare.len() + self.success.iter().chain(&self.failure).map(steps).sum::<usize>()
    }

    /// Changes the transaction so that it does not return keys. It still needs the same permissions, has the same
    /// effect, and fails for the same reasons.
    pub(crate) fn return_no_keys(&mut self) {
        for operation in self.success.iter_mut().chain(&mut self.failure) {
            match operation {
                Operation::Range(read) => read.count_only = true,
                Operation::Put(put) => put.prev_kv = false,
                Operation::Delete(delete) => delete.prev_kv = false,
                Operation::Transaction(nested) => nested.return_no_keys(),
            }
        }
    }
}

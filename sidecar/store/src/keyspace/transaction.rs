//! Executes transactions atomically: either all operations of one branch take effect at one revision, or none do.
//!
//! Everything that can fail is checked first, so nothing has to be undone. As in etcd, comparisons in nested
//! transactions see the state from before the outermost transaction.

use std::collections::BTreeSet;

use super::history::Version;
use super::request::{
    Compare, CompareResult, CompareTarget, Delete, Operation, OperationOutput, Put, Range, Transaction,
    TransactionOutput,
};
use super::writers::{Author, Usage, Writer};
use super::{Key, KeyRange, Keyspace, KeyspaceError, count};

/// Maximum number of comparisons in a transaction, and of operations in each of its branches. A nested transaction's
/// limit is its parent's limit minus the length of the parent's longest list.
pub const OPERATIONS_MAX: usize = 128;

/// Maximum number of comparisons and operations in a request, as counted by [`Transaction::steps`]. Members check this
/// before proposing a request, not when applying it, because older logs can exceed the limit.
pub const STEPS_MAX: usize = 8192;

impl Transaction {
    /// Whether no operation of either branch can change a key.
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|operation| match operation {
            Operation::Range(_) => true,
            Operation::Put(_) | Operation::Delete(_) => false,
            Operation::Transaction(nested) => nested.is_read_only(),
        })
    }

    /// Returns the read, if the transaction contains nothing else.
    pub fn only_read(&self) -> Option<&Range> {
        match (&self.compare[..], &self.success[..], &self.failure[..]) {
            ([], [Operation::Range(read)], []) => Some(read),
            _ => None,
        }
    }

    /// Whether an operation of either branch can add data.
    pub fn has_puts(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|operation| match operation {
            Operation::Put(_) => true,
            Operation::Range(_) | Operation::Delete(_) => false,
            Operation::Transaction(nested) => nested.has_puts(),
        })
    }

    /// Visits all puts of both branches, in their order.
    pub(crate) fn for_each_put(&mut self, visit: &mut impl FnMut(&mut Put)) {
        for operation in self.success.iter_mut().chain(&mut self.failure) {
            match operation {
                Operation::Put(put) => visit(put),
                Operation::Range(_) | Operation::Delete(_) => {}
                Operation::Transaction(nested) => nested.for_each_put(visit),
            }
        }
    }

    /// Checks everything that does not depend on the keyspace.
    ///
    /// # Errors
    /// A key is missing, an option contradicts a value, a key is changed twice, or there are too many operations.
    pub fn check(&self) -> Result<(), KeyspaceError> {
        self.check_requests(OPERATIONS_MAX)?;
        self.changes().map(drop)
    }

    fn check_requests(&self, max: usize) -> Result<(), KeyspaceError> {
        let longest = self.compare.len().max(self.success.len()).max(self.failure.len());
        let left = max.checked_sub(longest).ok_or(KeyspaceError::TooManyOperations)?;
        self.compare.iter().try_for_each(|compare| compare.range.check())?;
        self.success.iter().chain(&self.failure).try_for_each(|operation| match operation {
            Operation::Range(read) => read.range.check(),
            Operation::Put(put) => put.check(),
            Operation::Delete(delete) => delete.range.check(),
            Operation::Transaction(nested) => nested.check_requests(left),
        })
    }

    /// The changes that either branch can make.
    fn changes(&self) -> Result<Changes<'_>, KeyspaceError> {
        let mut changes = Changes::of(&self.success)?;
        // Only one of the branches is executed, so they may change the same key.
        let other = Changes::of(&self.failure)?;
        changes.puts.extend(other.puts);
        changes.deletes.extend(other.deletes);
        Ok(changes)
    }

    fn branch(&self, succeeded: bool) -> &[Operation] {
        if succeeded { &self.success } else { &self.failure }
    }
}

impl Put {
    fn check(&self) -> Result<(), KeyspaceError> {
        if self.key.is_empty() {
            Err(KeyspaceError::KeyMissing)
        } else if self.ignore_value && !self.value.is_empty() {
            Err(KeyspaceError::ValueProvided)
        } else if self.ignore_lease && self.lease != 0 {
            Err(KeyspaceError::LeaseProvided)
        } else {
            Ok(())
        }
    }
}

/// The outcome of checking a transaction: which branches and puts will be executed.
#[derive(Default)]
struct Chosen<'a> {
    /// Whether the comparisons of each transaction hold, including nested transactions, in execution order.
    branches: Vec<bool>,
    puts: Vec<&'a Put>,
    /// Upper bound on how much the transaction increases the caller's usage.
    growth: Usage,
}

/// The revision and writer that all key versions written by one transaction share.
#[derive(Clone, Copy)]
struct Stamp {
    revision: i64,
    writer: Writer,
}

/// Keys that a list of operations can change.
#[derive(Default)]
struct Changes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a KeyRange>,
}

impl<'a> Changes<'a> {
    /// Collects the changes. A put of a key that another operation also sets or deletes is an error. Deletes may overlap.
    fn of(operations: &'a [Operation]) -> Result<Self, KeyspaceError> {
        let mut all = Self::default();
        for operation in operations {
            match operation {
                Operation::Range(_) => {}
                Operation::Put(put) => all.add(Self { puts: BTreeSet::from([&*put.key]), deletes: Vec::new() })?,
                Operation::Delete(delete) => all.add(Self { puts: BTreeSet::new(), deletes: vec![&delete.range] })?,
                Operation::Transaction(nested) => all.add(nested.changes()?)?,
            }
        }
        Ok(all)
    }

    fn add(&mut self, other: Self) -> Result<(), KeyspaceError> {
        let is_deleted = |puts: &BTreeSet<&[u8]>, deletes: &[&KeyRange]| {
            deletes.iter().any(|range| puts.range::<[u8], _>(range.bounds()).next().is_some())
        };
        if !self.puts.is_disjoint(&other.puts)
            || is_deleted(&self.puts, &other.deletes)
            || is_deleted(&other.puts, &self.deletes)
        {
            return Err(KeyspaceError::DuplicateKey);
        }
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
        Ok(())
    }
}

impl Keyspace {
    /// Executes a transaction that only reads. It needs no log entry.
    ///
    /// # Errors
    /// The transaction is invalid, or it can change keys.
    pub fn execute_read_only(&self, transaction: &Transaction) -> Result<TransactionOutput, KeyspaceError> {
        transaction.check_requests(OPERATIONS_MAX)?;
        self.read_all(transaction)
    }

    fn read_all(&self, transaction: &Transaction) -> Result<TransactionOutput, KeyspaceError> {
        let succeeded = transaction.compare.iter().all(|compare| self.holds(compare));
        let read = |operation: &Operation| match operation {
            Operation::Range(read) => self.range(read).map(OperationOutput::Range),
            Operation::Transaction(nested) => self.read_all(nested).map(OperationOutput::Transaction),
            Operation::Put(_) | Operation::Delete(_) => Err(KeyspaceError::NotReadOnly),
        };
        let outputs = transaction.branch(succeeded).iter().map(read).collect::<Result<_, _>>()?;
        Ok(TransactionOutput { succeeded, outputs })
    }

    pub(super) fn execute(
        &mut self,
        transaction: Transaction,
        author: Option<Author<'_>>,
    ) -> Result<TransactionOutput, KeyspaceError> {
        let chosen = self.choose(&transaction, author)?;
        let writer = author.filter(|_| !chosen.puts.is_empty()).map_or(0, |author| self.writers.number(author.name));
        let branches = chosen.branches;
        Ok(self.run(transaction, &mut branches.into_iter(), Stamp { revision: self.revision + 1, writer }))
    }

    /// Returns the error that [`Self::execute`] would return, or how much more the author would store.
    pub(crate) fn check(&self, transaction: &Transaction, author: Author<'_>) -> Result<Usage, KeyspaceError> {
        self.choose(transaction, Some(author)).map(|chosen| chosen.growth)
    }

    /// Selects the branches to execute, and runs every check that could make the transaction fail.
    fn choose<'a>(
        &self,
        transaction: &'a Transaction,
        author: Option<Author<'_>>,
    ) -> Result<Chosen<'a>, KeyspaceError> {
        transaction.check()?;
        let mut chosen = Chosen::default();
        self.choose_branches(transaction, &mut chosen)?;
        if let Some(author) = author.filter(|_| !chosen.puts.is_empty()) {
            chosen.growth = self.check_quota(author, &chosen.puts)?;
        }
        Ok(chosen)
    }

    /// Checks that the puts keep the caller within its quota, and returns the increase in its usage. Keys that the same
    /// transaction deletes still count.
    fn check_quota(&self, Author { name, quota }: Author<'_>, puts: &[&Put]) -> Result<Usage, KeyspaceError> {
        let (writer, used) = (self.writers.find(name), self.writers.usage(name));
        let (mut added, mut replaced) = (Usage::default(), Usage::default());
        for put in puts {
            let old = self.latest(&put.key);
            let value = old.filter(|_| put.ignore_value).map_or(&*put.value, |old| &*old.value);
            added += Usage::of(&put.key, value);
            if let Some(old) = old.filter(|old| writer != 0 && old.writer == writer) {
                replaced += Usage::of(&put.key, &old.value);
            }
        }
        // A caller above a new limit can still replace its values by smaller ones.
        if added.keys > replaced.keys && used.keys + added.keys - replaced.keys > quota.keys {
            return Err(KeyspaceError::TooManyKeys { keys: used.keys, max: quota.keys });
        }
        if added.bytes > replaced.bytes && used.bytes + added.bytes - replaced.bytes > quota.bytes {
            return Err(KeyspaceError::TooManyBytes { bytes: used.bytes, max: quota.bytes });
        }
        Ok(added.saturating_sub(replaced))
    }

    /// Decides which operations are executed, and checks them.
    fn choose_branches<'a>(&self, transaction: &'a Transaction, chosen: &mut Chosen<'a>) -> Result<(), KeyspaceError> {
        let succeeded = transaction.compare.iter().all(|compare| self.holds(compare));
        chosen.branches.push(succeeded);
        transaction.branch(succeeded).iter().try_for_each(|operation| match operation {
            Operation::Range(read) => self.check_revision(read.revision),
            Operation::Put(put) => {
                chosen.puts.push(put);
                self.check_put(put)
            }
            Operation::Delete(_) => Ok(()),
            Operation::Transaction(nested) => self.choose_branches(nested, chosen),
        })
    }

    fn check_put(&self, put: &Put) -> Result<(), KeyspaceError> {
        if (put.ignore_value || put.ignore_lease) && self.latest(&put.key).is_none() {
            Err(KeyspaceError::KeyNotFound)
        } else if put.lease != 0 && !self.leases.contains(put.lease) {
            Err(KeyspaceError::LeaseNotFound)
        } else {
            Ok(())
        }
    }

    pub(super) fn latest(&self, key: &[u8]) -> Option<&Version> {
        self.keys.get(key).and_then(|history| history.latest())
    }

    fn holds(&self, compare: &Compare) -> bool {
        let mut versions = self.existing(&compare.range, 0).map(|(_, version)| version).peekable();
        if versions.peek().is_some() {
            return versions.all(|version| compare.holds(version));
        }
        // A value comparison with a missing key always fails, even if it tests for inequality.
        !matches!(compare.target, CompareTarget::Value(_)) && compare.holds(&Version::deletion(0))
    }

    /// Executes a transaction that was checked. All changes get the same revision.
    fn run(
        &mut self,
        transaction: Transaction,
        branches: &mut std::vec::IntoIter<bool>,
        stamp: Stamp,
    ) -> TransactionOutput {
        let succeeded = branches.next().expect("every transaction has a branch");
        let operations = if succeeded { transaction.success } else { transaction.failure };
        let outputs = operations.into_iter().map(|operation| match operation {
            Operation::Range(read) => OperationOutput::Range(self.read(&read)),
            Operation::Put(put) => self.put(put, stamp),
            Operation::Delete(delete) => self.delete(&delete, stamp.revision),
            Operation::Transaction(nested) => OperationOutput::Transaction(self.run(nested, branches, stamp)),
        });
        TransactionOutput { succeeded, outputs: outputs.collect() }
    }

    fn put(&mut self, put: Put, Stamp { revision, writer }: Stamp) -> OperationOutput {
        let old = self.latest(&put.key);
        let previous = old.filter(|_| put.prev_kv).map(|old| old.key_value(&put.key, false));
        let version = Version {
            mod_revision: revision,
            create_revision: old.map_or(revision, |old| old.create_revision),
            version: old.map_or(1, |old| old.version + 1),
            lease: old.filter(|_| put.ignore_lease).map_or(put.lease, |old| old.lease),
            writer,
            // A value that `ignore_value` keeps also keeps the proof of its author.
            proof: old.filter(|_| put.ignore_value).map_or(put.proof, |old| old.proof.clone()),
            value: old.filter(|_| put.ignore_value).map_or_else(|| put.value.into(), |old| old.value.clone()),
        };
        self.record(&put.key, version);
        OperationOutput::Put { revision, previous }
    }

    fn delete(&mut self, delete: &Delete, revision: i64) -> OperationOutput {
        let existing = self.existing(&delete.range, 0);
        let previous = |(key, version): (&Key, &Version)| delete.prev_kv.then(|| version.key_value(key, false));
        let (keys, previous): (Vec<Key>, Vec<_>) = existing.map(|entry| (entry.0.clone(), previous(entry))).unzip();
        for key in &keys {
            self.record(key, Version::deletion(revision));
        }
        OperationOutput::Delete {
            revision: self.revision,
            deleted: count(keys.len()),
            previous: previous.into_iter().flatten().collect(),
        }
    }
}

impl Compare {
    fn holds(&self, version: &Version) -> bool {
        let ordering = match &self.target {
            CompareTarget::Version(expected) => version.version.cmp(expected),
            CompareTarget::CreateRevision(expected) => version.create_revision.cmp(expected),
            CompareTarget::ModRevision(expected) => version.mod_revision.cmp(expected),
            CompareTarget::Value(expected) => (*version.value).cmp(expected),
            CompareTarget::Lease(expected) => version.lease.cmp(expected),
        };
        match self.result {
            CompareResult::Equal => ordering.is_eq(),
            CompareResult::Greater => ordering.is_gt(),
            CompareResult::Less => ordering.is_lt(),
            CompareResult::NotEqual => ordering.is_ne(),
        }
    }
}

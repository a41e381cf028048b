//! The store's keys and their history, with etcd's semantics for revisions, ranges, transactions, leases and
//! compaction.
//!
//! [`Keyspace::apply`] executes one [`Command`]. The result depends only on the command and the current state, so all
//! replicas agree. A rejected command changes nothing, and reads take `&self`.
//!
//! The history is stored only once: `keys` contains the versions of each key, and `changes` records the order in which
//! they were written. Historical reads, watches, hashes and snapshots all use these two fields. A transaction changes a
//! key at most once, so a key and a revision identify a version.
//!
//! Compaction has two steps. [`Command::Compact`] makes older revisions unreadable on all replicas, and
//! [`Keyspace::sweep`] later frees their memory on this replica. In between, watchers that are still reading can
//! finish.

mod authors;
mod cleanup;
mod cost;
pub(crate) mod decode;
mod events;
mod history;
mod lease_clock;
mod leases;
mod proofs;
mod range;
mod request;
mod snapshot;
mod space;
mod transaction;
mod writers;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::Included;
use std::sync::Arc;

pub use authors::AuthorsPage;
pub use decode::with_steps_max;
pub use events::{Event, EventPosition, KeyValueRef};
pub use lease_clock::LeaseClock;
pub use leases::{LEASE_TTL_MAX_S, LeaseInfo};
pub use range::{KeyRange, RangeReader};
pub use request::{
    Command, Compare, CompareResult, CompareTarget, Delete, KeyValue, Operation, OperationOutput, Output, Put, Range,
    RangeOutput, Reply, SortOrder, SortTarget, Transaction, TransactionOutput,
};
pub use snapshot::{Hash, Restore, SnapshotReader};
pub use transaction::{OPERATIONS_MAX, STEPS_MAX};
pub use writers::{Author, Usage};

use history::{History, Version};
use leases::Leases;
use writers::Writers;

use crate::proof::{Memory, sha256};

/// Memory overhead of each key, in bytes, in addition to its name.
const KEY_OVERHEAD_BYTES: u64 = 112;
/// Memory overhead of each version of a key, in bytes, in addition to its value.
const VERSION_OVERHEAD_BYTES: u64 = 96;

/// The name of a key. The key map and the list of changes share one allocation.
type Key = Arc<[u8]>;

/// The reason why a request is rejected. All replicas reject the same commands. etcd clients match on the message
/// texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum KeyspaceError {
    #[error("etcdserver: key is not provided")]
    KeyMissing,
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: value is provided")]
    ValueProvided,
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: too many operations in txn request")]
    TooManyOperations,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    LeaseTtlTooLarge,
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    #[error("the store is not empty: pass `--replace` to replace all its keys")]
    NotEmpty,
    #[error("the snapshot is damaged or incomplete: nothing has changed")]
    InvalidSnapshot,
    #[error("a transaction that changes keys must go through the log")]
    NotReadOnly,
    #[error("etcdserver: permission denied")]
    PermissionDenied,
    #[error("the caller stores {keys} keys, and its limit is {max}: delete keys, or raise `limits` of the store")]
    TooManyKeys { keys: u64, max: u64 },
    #[error("the caller stores {bytes} bytes, and its limit is {max}: delete keys, or raise `limits` of the store")]
    TooManyBytes { bytes: u64, max: u64 },
    #[error("the caller has {leases} leases, and its limit is {max}: revoke leases, or raise `limits` of the store")]
    TooManyLeases { leases: u64, max: u64 },
    #[error("the transaction returns or copies more than {max} bytes: use fewer keys at once. Nothing has changed")]
    ReplyTooLarge { max: u64 },
    #[error("the transaction has taken effect, but its response has more than {max} bytes: read fewer keys at once")]
    ReplyDropped { max: u64 },
}

/// All keys with their history, and all leases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keyspace {
    keys: BTreeMap<Key, History>,
    /// All changes since `swept`, in the order of revisions and, within a revision, of operations.
    changes: VecDeque<Change>,
    leases: Leases,
    writers: Writers,
    revision: i64,
    /// The oldest revision that can be read, or -1.
    compacted: i64,
    /// Revision up to which older versions have been freed. At most `compacted`.
    swept: i64,
    bytes: u64,
    /// Size of the names and current values of all keys.
    current_bytes: u64,
    /// Size of the history that compactions can free, in bytes. Unlike `bytes`, it does not depend on when this replica
    /// frees compacted versions.
    history_bytes: u64,
    /// Counter of the memory used by the proofs of who wrote each value.
    pub(crate) proofs: Memory,
    /// Number of keys that are not deleted.
    existing: u64,
    /// Hash of all changes of keys and leases, in their order.
    digest: [u8; 32],
}

/// A key was set or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Change {
    revision: i64,
    key: Key,
}

impl Default for Keyspace {
    /// An empty store has revision 1, as in etcd.
    fn default() -> Self {
        Self {
            keys: BTreeMap::new(),
            changes: VecDeque::new(),
            leases: Leases::default(),
            writers: Writers::default(),
            revision: 1,
            compacted: -1,
            swept: -1,
            bytes: 0,
            current_bytes: 0,
            history_bytes: 0,
            proofs: Memory::default(),
            existing: 0,
            digest: [0; 32],
        }
    }
}

impl Keyspace {
    /// Executes a command that the store issues itself, so no caller's quota applies.
    ///
    /// # Errors
    /// The command is rejected and has changed nothing.
    pub fn apply(&mut self, command: Command) -> Result<Reply, KeyspaceError> {
        self.apply_for(None, command)
    }

    /// Executes a command of a caller whose permissions have already been checked.
    ///
    /// # Errors
    /// The command is rejected and has changed nothing.
    pub fn apply_for(&mut self, author: Option<Author<'_>>, command: Command) -> Result<Reply, KeyspaceError> {
        let output = match command {
            Command::Execute(transaction) => Output::Transaction(self.execute(transaction, author)?),
            Command::Compact { revision } => self.compact(revision).map(|()| Output::Done)?,
            Command::GrantLease { id, ttl_s } => {
                let caller = author.map(|author| author.name);
                // A caller may have as many leases as keys.
                if let Some(Author { name, quota: Usage { keys: max, .. } }) = author {
                    let leases = wide(self.leases.iter().filter(|(.., owner)| *owner == Some(name)).count());
                    if leases >= max {
                        return Err(KeyspaceError::TooManyLeases { leases, max });
                    }
                }
                self.leases.grant(id, ttl_s, caller)?;
                self.note([&id.to_be_bytes(), &ttl_s.to_be_bytes(), caller.unwrap_or_default().as_bytes()]);
                Output::Done
            }
            Command::RevokeLease { id } => self.revoke_lease(id).map(|()| Output::Done)?,
        };
        Ok(Reply { revision: self.revision, output })
    }

    /// Revision of the last change.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The oldest revision that can be read, or -1 if there was no compaction.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Returns the memory used by keys, values, history and proofs, in bytes. The result can differ between replicas,
    /// because they free compacted versions at different times.
    pub fn bytes(&self) -> u64 {
        self.bytes + self.proofs.bytes()
    }

    /// Returns the number and total size of the keys whose current value a caller wrote.
    pub fn usage(&self, caller: &str) -> Usage {
        self.writers.usage(caller)
    }

    /// Number of keys.
    pub fn count(&self) -> u64 {
        self.existing
    }

    /// Hash of all changes so far. Replicas that have applied the same commands have the same digest.
    pub fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// A lease with its keys.
    pub fn lease(&self, id: i64) -> Option<LeaseInfo<'_>> {
        self.leases.get(id)
    }

    /// Id and time to live of each lease, in the order of ids.
    pub fn leases(&self) -> impl Iterator<Item = (i64, i64)> {
        self.leases.iter().map(|(id, ttl_s, _)| (id, ttl_s))
    }

    fn compact(&mut self, revision: i64) -> Result<(), KeyspaceError> {
        if revision <= self.compacted {
            return Err(KeyspaceError::Compacted);
        }
        if revision > self.revision {
            return Err(KeyspaceError::FutureRevision);
        }
        self.history_bytes -=
            self.steps_of_compaction().take_while(|step| step.0 <= revision).map(|step| step.1).sum::<u64>();
        self.compacted = revision;
        Ok(())
    }

    /// Returns whether [`Self::sweep`] has already freed all compacted versions.
    pub fn is_swept(&self) -> bool {
        self.swept == self.compacted
    }

    /// Frees the memory of versions that nobody can read after the last compaction. Keeps everything from revision
    /// `keep_from` on. Reads and later commands give the same results before and after.
    pub fn sweep(&mut self, keep_from: i64) {
        let until = self.compacted.min(keep_from);
        if until <= self.swept {
            return;
        }
        self.swept = until;
        // Changes at `until` stay, because a watch can start there. The next sweep checks their keys again.
        let end = self.changes.partition_point(|change| change.revision <= until);
        let gone = self.changes.partition_point(|change| change.revision < until);
        let checked: Vec<Change> = self.changes.drain(..gone).collect();
        let kept = self.changes.range(..end - gone).cloned().collect::<Vec<_>>();
        for Change { key, .. } in checked.into_iter().chain(kept) {
            let Some(history) = self.keys.get_mut(&key) else { continue };
            self.bytes -= history.sweep(until);
            if history.ended_before(until) {
                self.keys.remove(&key);
                self.bytes -= key_bytes(&key) + VERSION_OVERHEAD_BYTES;
            }
        }
        if self.changes.capacity() / 4 > self.changes.len() {
            self.changes.shrink_to_fit();
        }
    }

    /// Deletes the keys of a lease in one revision, and then the lease.
    fn revoke_lease(&mut self, id: i64) -> Result<(), KeyspaceError> {
        let keys = self.leases.remove(id)?;
        self.note([&id.to_be_bytes()]);
        let revision = self.revision + 1;
        for key in keys {
            self.record(&key, Version::deletion(revision));
        }
        Ok(())
    }

    /// Adds a version to the history. This is the only way in which a key changes.
    fn record(&mut self, name: &[u8], version: Version) {
        let revision = version.mod_revision;
        let writer = self.writers.name(version.writer);
        let writer = writer.as_deref().unwrap_or_default().as_bytes();
        self.note([&revision.to_be_bytes(), &version.lease.to_be_bytes(), writer, name, &version.value]);
        let key = self.insert(name, version);
        self.revision = revision;
        self.changes.push_back(Change { revision, key });
    }

    /// Adds a change to the digest.
    fn note<const N: usize>(&mut self, parts: [&[u8]; N]) {
        let lengths = parts.map(|part| wide(part.len()).to_be_bytes());
        let framed = lengths.iter().zip(parts).flat_map(|(length, part)| [&length[..], part]);
        self.digest = sha256(std::iter::once(&self.digest[..]).chain(framed));
    }

    /// Appends a version to the history of its key, and updates the key's lease and all size counters. Returns the
    /// shared name of the key.
    fn insert(&mut self, name: &[u8], version: Version) -> Key {
        let lease = version.lease;
        let is_history = version.mod_revision > self.compacted;
        if version.is_deletion() {
            self.history_bytes += space::deletion_bytes(name);
        } else {
            let usage = Usage::of(name, &version.value);
            self.writers.add(version.writer, usage);
            self.current_bytes += usage.bytes;
        }
        self.bytes += version.bytes();
        self.existing += u64::from(!version.is_deletion());
        // `entry` would need a new copy of the name for each change.
        let found = self.keys.range_mut::<[u8], _>((Included(name), Included(name))).next();
        let (key, old_lease) = if let Some((key, history)) = found {
            if let Some(replaced) = history.latest() {
                self.existing -= 1;
                let usage = Usage::of(name, &replaced.value);
                self.writers.remove(replaced.writer, usage);
                self.current_bytes -= usage.bytes;
                self.history_bytes += if is_history { space::replaced_bytes(name, replaced) } else { 0 };
            }
            (key.clone(), history.push(version))
        } else {
            let key: Key = name.into();
            self.bytes += key_bytes(&key);
            self.keys.insert(key.clone(), History::new(version));
            (key, 0)
        };
        if old_lease != lease {
            self.leases.detach(old_lease, &key);
            self.leases.attach(lease, &key);
        }
        key
    }
}

fn key_bytes(key: &[u8]) -> u64 {
    KEY_OVERHEAD_BYTES + wide(key.len())
}

fn wide(length: usize) -> u64 {
    u64::try_from(length).expect("no supported machine has lengths above 64 bits")
}

/// Converts a length to `i64`, because numbers in etcd's API are signed.
fn count(length: usize) -> i64 {
    i64::try_from(length).expect("no collection has 2^63 entries")
}

#[cfg(test)]
mod tests;

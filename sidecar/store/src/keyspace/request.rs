//! Commands, reads and their results, with the same fields and defaults as etcd's API.
//!
//! The log contains commands, encoded by position. Newer releases replay the logs of older releases, so never remove or
//! move a field or a variant. The tests pin the bytes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::KeyRange;
use super::decode::{nested, steps};
use crate::proof::Step;

/// A change of the keyspace, as the log contains it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Executes a transaction. A single put or delete is a transaction with one operation.
    Execute(Transaction),
    /// Compacts the history, so that revisions before `revision` can no longer be read.
    #[expect(missing_docs, reason = "the field name is clear")]
    Compact { revision: i64 },
    /// Creates a lease. The proposer has chosen the id.
    #[expect(missing_docs, reason = "the field names are clear")]
    GrantLease { id: i64, ttl_s: i64 },
    /// Deletes a lease and its keys, because a client wants it or because the lease has expired.
    #[expect(missing_docs, reason = "the field name is clear")]
    RevokeLease { id: i64 },
}

impl Command {
    /// Whether the command can need more space. A store that is full refuses such commands.
    pub fn adds_data(&self) -> bool {
        match self {
            Self::Execute(transaction) => transaction.has_puts(),
            Self::GrantLease { .. } => true,
            Self::Compact { .. } | Self::RevokeLease { .. } => false,
        }
    }

    /// Whether the command is one unconditional deletion.
    pub(crate) fn only_deletes(&self) -> bool {
        self.transaction().is_some_and(|Transaction { compare, success, failure }| {
            compare.is_empty() && failure.is_empty() && matches!(success[..], [Operation::Delete(_)])
        })
    }
}

impl From<Operation> for Command {
    fn from(operation: Operation) -> Self {
        Self::Execute(Transaction { success: vec![operation], ..Transaction::default() })
    }
}

/// Executes `success` if all comparisons hold, else `failure`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are those of etcd")]
pub struct Transaction {
    #[serde(deserialize_with = "steps")]
    pub compare: Vec<Compare>,
    #[serde(deserialize_with = "steps")]
    pub success: Vec<Operation>,
    #[serde(deserialize_with = "steps")]
    pub failure: Vec<Operation>,
}

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names of the types are clear")]
pub enum Operation {
    Range(Range),
    Put(Put),
    Delete(Delete),
    Transaction(#[serde(deserialize_with = "nested")] Transaction),
}

/// Compares all keys of a range with a value. A missing key has version, revisions and lease 0, and no value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are those of etcd")]
pub struct Compare {
    pub range: KeyRange,
    pub target: CompareTarget,
    pub result: CompareResult,
}

/// What is compared, and with which value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of etcd")]
pub enum CompareTarget {
    Version(i64),
    CreateRevision(i64),
    ModRevision(i64),
    Value(#[serde(with = "serde_bytes")] Vec<u8>),
    Lease(i64),
}

/// How the key must compare to the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of etcd")]
pub enum CompareResult {
    Equal,
    Greater,
    Less,
    NotEqual,
}

/// Reads keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are those of etcd")]
pub struct Range {
    pub range: KeyRange,
    /// Maximum number of keys, if above 0.
    pub limit: i64,
    /// Revision to read, or the current one if not above 0.
    pub revision: i64,
    pub sort_order: SortOrder,
    pub sort_target: SortTarget,
    pub keys_only: bool,
    pub count_only: bool,
    /// Lower bound on the modification revision of the returned keys. 0 disables this filter, and likewise each of the
    /// next three.
    pub min_mod_revision: i64,
    pub max_mod_revision: i64,
    pub min_create_revision: i64,
    pub max_create_revision: i64,
    /// Whether the client ignores [`RangeOutput::count`], so that a page need not visit the rest of the range. This is
    /// no part of the log's format, so a transaction that changes keys always counts.
    #[serde(skip)]
    pub skip_count: bool,
}

impl Range {
    /// Reads all keys of a range.
    pub fn new(range: KeyRange) -> Self {
        Self {
            range,
            limit: 0,
            revision: 0,
            sort_order: SortOrder::None,
            sort_target: SortTarget::Key,
            keys_only: false,
            count_only: false,
            min_mod_revision: 0,
            max_mod_revision: 0,
            min_create_revision: 0,
            max_create_revision: 0,
            skip_count: false,
        }
    }
}

/// Order of the keys in a response. `None` is ascending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of etcd")]
pub enum SortOrder {
    None,
    Ascend,
    Descend,
}

/// What the keys in a response are sorted by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of etcd")]
pub enum SortTarget {
    Key,
    Version,
    CreateRevision,
    ModRevision,
    Value,
}

/// Sets a key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are those of etcd")]
pub struct Put {
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// Lease that deletes the key when it expires, or 0.
    pub lease: i64,
    pub prev_kv: bool,
    /// Keeps the value of the key.
    pub ignore_value: bool,
    /// Keeps the lease of the key.
    pub ignore_lease: bool,
    /// First step of the proof of who wrote the value. It is not stored in the log: each member adds the proof when it
    /// applies the signed envelope that contains this put.
    #[serde(skip)]
    pub proof: Option<Arc<Step>>,
}

/// Deletes keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are those of etcd")]
pub struct Delete {
    pub range: KeyRange,
    pub prev_kv: bool,
}

/// A key at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are those of etcd")]
pub struct KeyValue {
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// Revision of the store after the command.
    pub revision: i64,
    /// What the command returned.
    pub output: Output,
}

/// What a command returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are clear")]
pub enum Output {
    Done,
    Transaction(TransactionOutput),
}

/// What a transaction returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionOutput {
    /// Whether all comparisons held.
    pub succeeded: bool,
    /// One output for each operation that was executed.
    pub outputs: Vec<OperationOutput>,
}

/// What an operation returned. `revision` is the revision of the store after the operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of etcd")]
pub enum OperationOutput {
    Range(RangeOutput),
    Put { revision: i64, previous: Option<KeyValue> },
    Delete { revision: i64, deleted: i64, previous: Vec<KeyValue> },
    Transaction(TransactionOutput),
}

/// What a read returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeOutput {
    /// Current revision of the store, even if an older revision was read.
    pub revision: i64,
    /// The keys.
    pub keys: Vec<KeyValue>,
    /// Whether the limit left out keys.
    pub more: bool,
    /// Number of keys in the range, before filters and limit. Unspecified with [`Range::skip_count`].
    pub count: i64,
}

//! The versions of one key.

use std::sync::Arc;

use thin_vec::ThinVec;

use super::writers::Writer;
use super::{KeyValue, VERSION_OVERHEAD_BYTES, wide};
use crate::proof::Step;

/// A key at one revision. It is deleted if `version` is 0.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "the field names are those of etcd")]
pub(super) struct Version {
    pub(super) mod_revision: i64,
    pub(super) create_revision: i64,
    pub(super) version: i64,
    pub(super) lease: i64,
    /// The caller that has written this version.
    pub(super) writer: Writer,
    /// Shared between versions when `ignore_value` keeps the value, because logs of version 1 can do so any number of
    /// times. All sizes still count the value once for each version, as a snapshot does.
    pub(super) value: Arc<[u8]>,
    /// First step of the Merkle proof of who wrote the value. Only the current version of a key has a proof.
    pub(super) proof: Option<Arc<Step>>,
}

impl Version {
    pub(super) fn deletion(revision: i64) -> Self {
        let value = Arc::default();
        Self { mod_revision: revision, create_revision: 0, version: 0, lease: 0, writer: 0, value, proof: None }
    }

    pub(super) fn is_deletion(&self) -> bool {
        self.version == 0
    }

    pub(super) fn bytes(&self) -> u64 {
        VERSION_OVERHEAD_BYTES + wide(self.value.len())
    }

    pub(super) fn key_value(&self, key: &[u8], keys_only: bool) -> KeyValue {
        KeyValue {
            key: key.to_vec(),
            value: if keys_only { Vec::new() } else { self.value.to_vec() },
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease,
        }
    }
}

/// All versions of one key that are still in memory.
///
/// The latest version is stored inline, so that reads of the current revision do not leave the map's own memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct History {
    latest: Version,
    /// The versions before `latest`, oldest first.
    older: ThinVec<Version>,
}

impl History {
    pub(super) fn new(version: Version) -> Self {
        Self { latest: version, older: ThinVec::new() }
    }

    /// Adds a version, and returns the lease of the previous one.
    pub(super) fn push(&mut self, version: Version) -> i64 {
        let mut previous = std::mem::replace(&mut self.latest, version);
        previous.proof = None;
        let lease = previous.lease;
        if self.older.is_empty() {
            // Most keys have few versions, and a vector would make room for four.
            self.older.reserve_exact(1);
        }
        self.older.push(previous);
        lease
    }

    /// Adds the proof of the current version.
    pub(super) fn prove(&mut self, step: Arc<Step>) {
        self.latest.proof = Some(step);
    }

    /// The current version, unless the key is deleted.
    pub(super) fn latest(&self) -> Option<&Version> {
        Some(&self.latest).filter(|version| !version.is_deletion())
    }

    /// Returns the version that was current at `revision`, or `None` if the key did not exist then.
    pub(super) fn at(&self, revision: i64) -> Option<&Version> {
        self.last_until(revision).filter(|version| !version.is_deletion())
    }

    /// Returns the version that was written at exactly `revision`, which can be a deletion.
    pub(super) fn changed_at(&self, revision: i64) -> Option<&Version> {
        self.last_until(revision).filter(|version| version.mod_revision == revision)
    }

    /// Drops all versions that a read of `revision` or later cannot see, apart from the latest. Returns the bytes that were freed.
    pub(super) fn sweep(&mut self, revision: i64) -> u64 {
        let hidden = if self.latest.mod_revision <= revision {
            self.older.len()
        } else {
            let next = self.older.partition_point(|version| version.mod_revision <= revision);
            let last = next.checked_sub(1).and_then(|last| self.older.get(last));
            // A watch that starts at `revision` gets a deletion of that revision.
            if last.is_none_or(|last| last.is_deletion() && last.mod_revision < revision) { next } else { next - 1 }
        };
        let freed = self.older.drain(..hidden).map(|version| version.bytes()).sum();
        if self.older.capacity() / 2 > self.older.len() {
            self.older.shrink_to_fit();
        }
        freed
    }

    /// Whether the key was deleted before `revision` and not set again.
    pub(super) fn ended_before(&self, revision: i64) -> bool {
        self.latest.is_deletion() && self.latest.mod_revision < revision
    }

    /// The last version that is not newer than `revision`.
    fn last_until(&self, revision: i64) -> Option<&Version> {
        if self.latest.mod_revision <= revision {
            return Some(&self.latest);
        }
        let next = self.older.partition_point(|version| version.mod_revision <= revision);
        next.checked_sub(1).and_then(|last| self.older.get(last))
    }
}

//! Measures the current data and the history separately. Both sizes depend only on the log, so all replicas make the
//! same decisions.

use super::history::Version;
use super::{Change, KEY_OVERHEAD_BYTES, KeyRange, Keyspace, Usage, VERSION_OVERHEAD_BYTES, key_bytes, wide};

/// Estimated memory of one value's proof of authorship, in bytes. The real amount varies, because values from the same
/// envelope share proof steps.
const PROOF_BYTES: u64 = 64;

/// Estimated memory of one lease, including its owner's name, in bytes.
const LEASE_BYTES: u64 = 160;

impl Usage {
    /// Memory of these keys without their history.
    pub(crate) fn data_bytes(self) -> u64 {
        self.bytes.saturating_add(self.keys.saturating_mul(KEY_OVERHEAD_BYTES + VERSION_OVERHEAD_BYTES + PROOF_BYTES))
    }

    /// Memory of a caller that has reached this quota, with as many leases as keys.
    pub(crate) fn bytes_with_leases(self) -> u64 {
        self.data_bytes().saturating_add(self.keys.saturating_mul(LEASE_BYTES))
    }
}

/// Size of a version that is no longer current. The name counts, because a snapshot repeats it for each version.
pub(super) fn replaced_bytes(name: &[u8], version: &Version) -> u64 {
    version.bytes() + wide(name.len())
}

/// Size of the record of a deletion.
pub(super) fn deletion_bytes(name: &[u8]) -> u64 {
    key_bytes(name) + VERSION_OVERHEAD_BYTES
}

impl Keyspace {
    /// Memory of the current keys and the leases, in bytes.
    pub fn data_bytes(&self) -> u64 {
        Usage { keys: self.existing, bytes: self.current_bytes }.data_bytes() + wide(self.leases.len()) * LEASE_BYTES
    }

    /// Returns each caller that has written keys, with its usage.
    pub(crate) fn usages(&self) -> impl Iterator<Item = (&str, Usage)> {
        self.writers.usages()
    }

    /// Returns the part of a caller's usage that lies in `range`.
    pub(crate) fn usage_in(&self, caller: &str, range: &KeyRange) -> Usage {
        let (writer, mut usage) = (self.writers.find(caller), Usage::default());
        for (key, version) in self.existing(range, 0).filter(|(_, version)| writer != 0 && version.writer == writer) {
            usage += Usage::of(key, &version.value);
        }
        usage
    }

    /// Returns the revision to compact in order to shrink the history to half of `bytes_max`, or as far as possible.
    /// Returns `None` if the history is within `bytes_max`, or is already fully compacted.
    pub fn old_history(&self, bytes_max: u64) -> Option<i64> {
        if self.history_bytes <= bytes_max || self.compacted == self.revision {
            return None;
        }
        let mut left = self.history_bytes;
        let enough = self.steps_of_compaction().find(|(_, freed)| {
            left -= freed;
            left <= bytes_max / 2
        });
        Some(enough.map_or(self.revision, |(revision, _)| revision.min(self.revision)))
    }

    /// Returns the size of each part of the history, together with the first revision whose compaction frees it, sorted
    /// by that revision.
    pub(super) fn steps_of_compaction(&self) -> impl Iterator<Item = (i64, u64)> {
        let mut changes = self.changes_since(self.compacted).peekable();
        let revisions = std::iter::from_fn(move || {
            let revision = changes.peek()?.revision;
            let (mut replaced, mut deletions) = (0, 0);
            while let Some(Change { key, .. }) = changes.next_if(|change| change.revision == revision) {
                let Some(history) = self.keys.get(key) else { continue };
                let previous = history.at(revision - 1).filter(|_| revision > self.compacted);
                replaced += previous.map_or(0, |version| replaced_bytes(key, version));
                deletions += if history.at(revision).is_none() { deletion_bytes(key) } else { 0 };
            }
            // A watch can start at the revision of a compaction, so its deletions stay.
            Some([(revision, replaced), (revision + 1, deletions)])
        });
        revisions.flatten()
    }
}

//! Enforces the store's size limit. Only current keys and leases count towards it, and [`crate::shares`] divides it
//! among the callers.
//!
//! The history has a separate limit, which `apply` enforces. A background task on the leader would fall behind under
//! load, and the store would then have to refuse requests or exceed its memory.

use sidecar_util::access::SIZE_MIB_DEFAULT;

use crate::ReplicatedState;
use crate::keyspace::Command;

impl ReplicatedState {
    /// Size at which the store refuses new values, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.v2.as_ref().and_then(|v2| v2.size_bytes).unwrap_or(u64::from(SIZE_MIB_DEFAULT) << 20)
    }

    /// Returns whether the current keys and leases have reached the store's size limit.
    pub fn is_full(&self) -> bool {
        self.keyspace.data_bytes() >= self.size_bytes() && self.used_bytes() >= self.size_bytes()
    }

    /// Returns the revision to compact, if the history is too large. Data and history together may take half of the
    /// store's size, but the history may always take an eighth.
    pub fn due_compaction(&self) -> Option<i64> {
        let size = self.size_bytes();
        self.keyspace.old_history((size / 2).saturating_sub(self.keyspace.data_bytes()).max(size / 8))
    }

    pub(crate) fn limit_history(&mut self) {
        if self.version() >= 2
            && let Some(revision) = self.due_compaction()
        {
            self.keyspace.apply(Command::Compact { revision }).expect("the revision is in the history");
        }
    }
}

//! Throttles scans: requests that visit many keys.
//!
//! The thread that runs a scan either sends the Raft heartbeats too, or holds a lock that the heartbeat thread needs.
//! Scans therefore run one at a time, other tasks run between two scans, and the number of keys per request is limited.

use sidecar_store::access::Use;
use sidecar_store::keyspace::{Keyspace, Range};
use tonic::Status;

use crate::services::api::Api;
use crate::store::clients::Caller;

/// Number of keys at which a request counts as a scan. For a caller outside the group, each batch of this many keys
/// counts as another request.
const SCAN_KEYS: usize = 1000;

/// Maximum total number of keys that a request with several ranges may visit. A group's store holds fewer than half
/// this many keys when it is full.
const KEYS_MAX: usize = 500_000;

impl Api {
    /// Makes a scan (a request that visits many keys) wait behind earlier scans, and refuses one whose ranges together
    /// exceed `KEYS_MAX`. Returns at once if the request visits only a few keys.
    pub(crate) async fn admit_scan(&self, caller: &Caller, uses: &[Use]) -> Result<(), Status> {
        let ranges = uses.iter().filter_map(|used| match used {
            Use::Keys { range, .. } if range.single().is_none() => Some(range),
            _ => None,
        });
        let keys = self.wait_for_scan(caller, |keyspace, max| keyspace.visited_keys(ranges.clone(), max)).await;
        if keys > KEYS_MAX && ranges.count() > 1 {
            return Err(Status::resource_exhausted(format!(
                "the ranges of the request have more than {KEYS_MAX} keys together: use fewer or smaller ranges"
            )));
        }
        Ok(())
    }

    /// Like [`Self::admit_scan`] for a single read, which is only charged for the part of its range that it visits.
    pub(crate) async fn admit_read(&self, caller: &Caller, read: &Range) {
        if read.range.single().is_none() {
            self.wait_for_scan(caller, |keyspace, max| keyspace.visited_by(read, max)).await;
        }
    }

    /// Waits for the turn of a request, and returns the number of keys that it visits. `visited` counts them up to a
    /// maximum.
    async fn wait_for_scan(&self, caller: &Caller, visited: impl Fn(&Keyspace, usize) -> usize) -> usize {
        let count = |max| self.0.read(|keyspace| visited(keyspace, max));
        let keys = count(SCAN_KEYS);
        if keys < SCAN_KEYS {
            return keys;
        }
        let _external_turn = if self.1.is_some() { Some(self.0.shares.scans.lock().await) } else { None };
        let _turn = self.0.scans.lock().await;
        tokio::task::yield_now().await;
        let keys = count(KEYS_MAX + 1);
        if self.1.is_some() {
            self.count_steps(caller, 1 + keys / SCAN_KEYS);
        }
        keys
    }
}

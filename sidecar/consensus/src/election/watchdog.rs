//! A fallback which ensures that election weights never prevent an election.
//!
//! If the group has been without a leader for so long that even the last rank should have won, this task enables
//! openraft's own elections for one lease. It repeats this until there is a leader. The task is independent of
//! [`crate::election::campaign`]: it relies only on openraft, and not on election weights, pings or the disk.

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::election::campaign::Sample;
use crate::storage::state_machine::Raft;
use crate::types::timing::Timing;

/// Pause before openraft's own elections are enabled again, as a multiple of the leader lease. If they were always on,
/// a voter without a quorum would send pre-votes after every election timeout.
const PAUSE_LEASES: u32 = 2;

pub(crate) struct Watchdog {
    pub(crate) raft: Raft,
    pub(crate) timing: Timing,
}

impl Watchdog {
    /// Runs until openraft stops.
    pub(crate) async fn run(self) {
        let started = Instant::now();
        let mut server = self.raft.server_metrics();
        while let Some(sample) = Sample::take(&self.raft).await {
            if !sample.may_campaign() {
                let _ = server.changed().await;
                continue;
            }
            let idle = sample.idle.unwrap_or_else(|| started.elapsed());
            let timeout = self.timing.watchdog_timeout(self.voters());
            if idle > timeout {
                tracing::warn!(
                    idle_ms = idle.as_millis(),
                    "no leader for too long: turning on openraft's own elections"
                );
                self.raft.runtime_config().elect(true);
                tokio::time::sleep(self.timing.lease).await;
                self.raft.runtime_config().elect(false);
                tokio::time::sleep(self.timing.lease * PAUSE_LEASES).await;
            } else {
                tokio::time::sleep(timeout.saturating_sub(idle).max(self.timing.lease / 4)).await;
            }
        }
    }

    fn voters(&self) -> usize {
        self.raft.server_metrics().borrow_watched().membership_config.voter_ids().count()
    }
}

//! Sends the heartbeats of the leader.
//!
//! openraft's own timer also runs on a leader without other members, which is the usual group on a single server. That
//! timer is therefore off, and this task triggers heartbeats only while there is a member to receive them.

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::time::MissedTickBehavior;

use crate::storage::state_machine::Raft;
use crate::types::timing::Timing;
use crate::types::type_config::TypeConfig;

pub(crate) struct Heartbeat {
    pub(crate) raft: Raft,
    pub(crate) timing: Timing,
}

impl Heartbeat {
    /// Runs until openraft stops. openraft itself skips heartbeats during a hand-over and without a quorum.
    pub(crate) async fn run(self) {
        let mut server = self.raft.server_metrics();
        let mut beats = tokio::time::interval(self.timing.heartbeat);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while server.wait_until(leads_others).await.is_ok() {
            beats.tick().await;
            if self.raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
    }
}

fn leads_others(server: &RaftServerMetrics<TypeConfig>) -> bool {
    server.state == ServerState::Leader && server.membership_config.nodes().nth(1).is_some()
}

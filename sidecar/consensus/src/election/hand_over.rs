//! Transfers leadership to another voter, so that the group does not have to wait for the leader's lease to expire.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use sidecar_util::consensus::ElectionReason;

use crate::rpc::network::Link;
use crate::storage::state_machine::Raft;
use crate::types::timing::Timing;
use crate::types::type_config::NodeId;

/// Maximum time that a stopping leader waits for its successor, as a multiple of the leader lease.
pub(crate) const HAND_OVER_LEASES: u32 = 2;

/// Transfers the leadership to another voter. openraft accepts no writes until there is a new leader, so the caller
/// must choose a voter that is online and has the log. If that voter fails, the other members elect a leader after one
/// lease.
pub(crate) async fn hand_over(raft: &Raft, link: &Link, to: NodeId, reason: ElectionReason) {
    let me = *raft.node_id();
    *link.hand_over_reason.lock() = reason;
    let mut server = raft.server_metrics();
    if raft.trigger().transfer_leader(to).await.is_err() {
        return;
    }
    let new_leader = async {
        while server.borrow_watched().current_leader.is_none_or(|leader| leader == me) {
            if server.changed().await.is_err() {
                return;
            }
        }
    };
    if tokio::time::timeout(link.timing.lease, new_leader).await.is_err() {
        tracing::warn!(to, "the hand-over took longer than a lease: the other members will elect a leader");
    }
}

/// Returns the highest-ranked other voter that is online and caught up with the log.
pub(crate) fn successor(order: &[NodeId], me: NodeId, raft: &Raft, link: &Link) -> Option<NodeId> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let ready = |id: &NodeId| {
        let progress = link.acknowledgements.progress(*id, &metrics);
        progress.is_heard_within(heartbeat_age_max(link.timing)) && progress.is_caught_up()
    };
    order.iter().copied().find(|id| *id != me && ready(id))
}

/// Returns how recently a voter must have acknowledged a heartbeat to be chosen as the successor.
fn heartbeat_age_max(timing: Timing) -> Duration {
    timing.heartbeat * 2 + timing.heartbeat / 2
}

//! The tasks that a standby runs instead of signing: it detects when it has caught up with the group, and reads the
//! chain while it is the Raft leader.
//!
//! Only the leader needs the metagraph, because it writes roles and election weights to the log. A standby's chain
//! calls count against the same rate limit as the active replica's.

use std::time::Duration;

use sidecar_metagraph::QuerierHandle;
use sidecar_util::http::GroupRole;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::chain::node_status::NodeStatus;
use crate::group::GroupMember;

/// Interval between metagraph reads on a standby that is not the Raft leader.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_mins(30);

/// Interval between metagraph reads on a standby that is the Raft leader. A new miner may wait this long for its
/// permissions in the store.
const LEADER_REFRESH_INTERVAL: Duration = Duration::from_mins(1);

/// Maximum number of blocks between two metagraph reads, which shortens the interval on a fast chain. A leader assumes
/// that the chain has restarted if its metagraph is 720 blocks behind the block recorded in the Raft log.
const BLOCKS_BEHIND_MAX: u64 = 300;

/// Interval between checks of whether this standby is the Raft leader. The group does not announce role changes.
const ROLE_INTERVAL: Duration = Duration::from_secs(2);

/// Pause after a failed request to the leader.
const RETRY: Duration = Duration::from_millis(200);

/// Keeps [`NodeStatus::standby`] and a leader's metagraph current until `stop`.
pub(crate) async fn run(
    chain: QuerierHandle,
    group: watch::Receiver<GroupMember>,
    node: watch::Sender<NodeStatus>,
    stop: CancellationToken,
) {
    let following = async { tokio::join!(catch_up(group.clone(), &node), refresh_when_needed(&chain, &group)) };
    stop.run_until_cancelled(following).await;
}

/// Waits until this standby has caught up with the group, and records that in the status. It then counts as caught up
/// until its group member restarts. An election must not make it unready, because a standby is needed most when the
/// leader has failed.
async fn catch_up(mut group: watch::Receiver<GroupMember>, node: &watch::Sender<NodeStatus>) {
    loop {
        node.send_modify(|node| node.standby = Some(false));
        let member = group.borrow_and_update().running().cloned();
        let catching_up = async {
            if let Some(member) = member {
                while member.confirm_read().await.is_err() {
                    sleep(RETRY).await;
                }
                info!("the standby has caught up with the group");
                node.send_modify(|node| node.standby = Some(true));
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = catching_up => {}
            changed = group.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

async fn refresh_when_needed(chain: &QuerierHandle, group: &watch::Receiver<GroupMember>) {
    loop {
        sleep(ROLE_INTERVAL).await;
        let leads = group.borrow().status().is_some_and(|status| status.role == GroupRole::Leader);
        let view = chain.view();
        let is_behind =
            view.block.zip(view.finalized_block).is_some_and(|(read, last)| last > read + BLOCKS_BEHIND_MAX);
        if is_behind || (leads && view.age().is_none_or(|age| age >= LEADER_REFRESH_INTERVAL)) {
            if let Err(problem) = chain.refresh().await {
                debug!(%problem, "the standby cannot read the metagraph");
            }
            sleep(LEADER_REFRESH_INTERVAL).await;
        }
    }
}

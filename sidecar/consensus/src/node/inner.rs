//! The parts of a running member, its tasks, and their shutdown.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use sidecar_store::access;
use sidecar_store::charter::Trust;
use sidecar_util::config::GroupConfig;
use sidecar_util::consensus::ElectionReason;
use sidecar_util::http::GroupRole;
use sidecar_util::{Hotkey, MemberId};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::client::leases::LeaseTask;
use crate::client::maintenance::MaintenanceTask;
use crate::client::requests::Reads;
use crate::election::campaign::{Campaigner, Contact};
use crate::election::hand_over::{HAND_OVER_LEASES, hand_over, successor};
use crate::election::heartbeat::Heartbeat;
use crate::election::ranking::Ranking;
use crate::election::watchdog::Watchdog;
use crate::membership::bootstrap::BootstrapTask;
use crate::membership::leader::{ElectionsWon, History, LeaderTask, StakeObservation};
use crate::membership::owners::Obstacles;
use crate::rpc::directory::Directory;
use crate::rpc::guard::Transfers;
use crate::rpc::network::Link;
use crate::rpc::snapshot_receiver::SnapshotReceiver;
use crate::rpc::wire::PeerRefusal;
use crate::state::proposals::Proposals;
use crate::state::replica::Replica;
use crate::storage::disk::Disk;
use crate::storage::folder;
use crate::storage::state_machine::Raft;
use crate::types::performance::FaultTable;
use crate::types::proposal::Proposal;
use crate::types::timing::Timing;
use crate::types::type_config::{LeaderId, Membership, NodeId};

/// Maximum time that the shutdown waits for other tasks to release their handles to the disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// What the clones of a [`crate::ConsensusManager`] share.
pub(super) struct Inner {
    pub(super) id: MemberId,
    pub(super) node_id: NodeId,
    pub(super) folder: PathBuf,
    /// Whether a leader has found that the disk lacks entries that this member had acknowledged.
    pub(super) is_outdated: AtomicBool,
    pub(super) raft: Raft,
    pub(super) replica: Arc<Replica>,
    pub(super) proposals: Arc<Proposals>,
    /// Queue of proposals to forward when another member is the leader.
    pub(super) outbox: mpsc::UnboundedSender<(LeaderId, Proposal)>,
    pub(super) reads: Reads,
    pub(super) timing: Timing,
    pub(super) group: watch::Receiver<GroupConfig>,
    pub(super) directory: Directory,
    pub(super) obstacles: Arc<Mutex<Obstacles>>,
    /// See [`crate::ConsensusManager::observe_connections`].
    pub(super) connection_problem: Mutex<Option<String>>,
    /// Whether this member may restart now: it is first in the restart queue, and the group can spare it.
    pub(super) has_turn: Arc<AtomicBool>,
    pub(super) contact: Arc<Contact>,
    /// Last applied index after reading the disk.
    pub(super) restored_index: u64,
    pub(super) transfers: Arc<Transfers>,
    pub(super) won: Arc<Mutex<ElectionsWon>>,
    pub(super) snapshot_receiver: Arc<SnapshotReceiver>,
    pub(super) stakes: watch::Sender<Option<Arc<StakeObservation>>>,
    pub(super) access: watch::Sender<Option<Arc<access::Observation>>>,
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
    /// The task of `campaign`. Tests stop this task.
    #[cfg(test)]
    pub(super) campaigner: Mutex<Option<AbortHandle>>,
    /// The handle for calling other members, which keeps the disk open. `None` after the shutdown, so that the folder
    /// can be opened again.
    pub(super) link: Mutex<Option<Arc<Link>>>,
}

impl Inner {
    pub(super) fn leader_task(&self, link: &Arc<Link>) -> LeaderTask {
        LeaderTask {
            raft: self.raft.clone(),
            link: link.clone(),
            replica: self.replica.clone(),
            timing: self.timing,
            group: self.group.clone(),
            stakes: self.stakes.subscribe(),
            access: self.access.subscribe(),
            exchanged_in: None,
            handed_over_in: None,
            history: History::default(),
            disks: None,
            transfers: self.transfers.clone(),
            won: self.won.clone(),
        }
    }

    pub(super) fn spawn_tasks(&self, link: &Arc<Link>) {
        let bootstrap = BootstrapTask { raft: self.raft.clone(), link: link.clone(), group: self.group.clone() };
        let campaigner = Campaigner {
            raft: self.raft.clone(),
            me: self.node_id,
            link: link.clone(),
            replica: self.replica.clone(),
            timing: self.timing,
            contact: self.contact.clone(),
            tasks: self.tasks.clone(),
        };
        let watchdog = Watchdog { raft: self.raft.clone(), timing: self.timing };
        let heartbeat = Heartbeat { raft: self.raft.clone(), timing: self.timing };
        let leases = LeaseTask { raft: self.raft.clone(), replica: self.replica.clone(), timing: self.timing };
        self.spawn(bootstrap.run());
        let campaign = self.spawn(campaigner.run());
        #[cfg(test)]
        self.campaigner.lock().replace(campaign);
        #[cfg(not(test))]
        drop(campaign);
        self.spawn(watchdog.run());
        self.spawn(heartbeat.run());
        self.spawn(self.leader_task(link).run());
        self.spawn(leases.run());
        let (raft, replica, access) = (self.raft.clone(), self.replica.clone(), self.access.subscribe());
        self.spawn(
            MaintenanceTask { raft, replica, directory: self.directory.clone(), timing: self.timing, access }.run(),
        );
    }

    /// Spawns a task that the shutdown cancels at any point, because without a quorum the task may wait for long.
    pub(super) fn spawn<T: Send>(&self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        let stop = self.stop.clone();
        let spawned = self.tasks.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
        spawned.abort_handle()
    }

    pub(super) fn membership(&self) -> Membership {
        self.raft.server_metrics().borrow_watched().membership_config.membership().clone()
    }

    /// Returns a hotkey's trust level, which determines what its members may do in the group.
    pub(super) fn trust(&self, hotkey: &Hotkey) -> Trust {
        self.directory.trust(hotkey, self.raft.server_metrics().borrow_watched().membership_config.membership())
    }

    pub(super) fn link(&self) -> Result<Arc<Link>, PeerRefusal> {
        self.link.lock().clone().ok_or_else(|| PeerRefusal::Stopped("shut down".into()))
    }

    pub(super) fn faults(&self) -> FaultTable {
        self.link().map_or_default(|link| link.faults())
    }

    pub(super) fn term(&self) -> u64 {
        self.raft.server_metrics().borrow_watched().vote.leader_id.term
    }

    pub(super) async fn shutdown(&self) {
        self.stop.cancel();
        if self.role() == GroupRole::Leader {
            let (membership, faults) = (self.membership(), &self.faults());
            let order = Ranking { weights: self.replica.live().state.weights(), faults }.campaign_order(&membership);
            if let Ok(link) = self.link()
                && let Some(successor) = successor(&order, self.node_id, &self.raft, &link)
            {
                let handed_over = hand_over(&self.raft, &link, successor, ElectionReason::LeaderStopped);
                // Without a successor, the other members elect one as after a crash.
                let _ = tokio::time::timeout(self.timing.lease * HAND_OVER_LEASES, handed_over).await;
            }
        }
        self.tasks.close();
        self.tasks.wait().await;
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "openraft did not shut down cleanly");
        }
        let link = self.link.lock().take();
        let Some(disk) = link.map(|link| link.disk.clone()) else { return };
        let is_closed = close(disk).await;
        if is_closed && self.is_outdated.load(Ordering::Relaxed) {
            self.set_files_aside().await;
        }
    }

    /// Sets the files of an outdated member aside. If that fails, the leader stops the member again after its start.
    async fn set_files_aside(&self) {
        let path = self.folder.clone();
        let renamed = tokio::task::spawn_blocking(move || folder::set_outdated_aside(&path)).await;
        if let Err(error) = renamed.map_err(std::io::Error::other).flatten() {
            tracing::error!(%error, folder = %self.folder.display(), "cannot set the outdated files aside");
        }
    }
}

/// Waits until this is the last handle to the disk, then closes the disk on a blocking thread, because closing waits
/// for the writer. Returns whether the disk is closed.
async fn close(mut disk: Arc<Disk>) -> bool {
    let deadline = tokio::time::Instant::now() + CLOSE_TIMEOUT;
    loop {
        match Arc::try_unwrap(disk) {
            Ok(disk) => {
                // A failure of the blocking task needs no handling during the shutdown.
                let _ = tokio::task::spawn_blocking(move || drop(disk)).await;
                return true;
            }
            Err(shared) if tokio::time::Instant::now() < deadline => disk = shared,
            Err(_) => {
                tracing::warn!("the log is still in use and closes when the process ends");
                return false;
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

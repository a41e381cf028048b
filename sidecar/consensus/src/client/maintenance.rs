//! Background maintenance of the store. The leader replicates the store's size limit, and removes the data of
//! deregistered hotkeys. Every member reserves space on its volume for snapshots.

use std::convert::Infallible;
use std::sync::Arc;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use sidecar_store::ReplicatedState;
use sidecar_store::access::Observation;
use sidecar_store::keyspace::Keyspace;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::rpc::directory::Directory;
use crate::state::replica::Replica;
use crate::state::rules::Rules;
use crate::storage::disk::Disk;
use crate::storage::space::FULL_PAUSE;
use crate::storage::state_machine::Raft;
use crate::types::timing::Timing;

/// Free space to reserve on the volume, as a multiple of the store's data size: room for a log and two snapshots.
const RESERVE_FACTOR: u64 = 3;

/// Proposes [`ReplicatedState::next_maintenance`] while this member leads.
pub(crate) struct MaintenanceTask {
    pub(crate) raft: Raft,
    pub(crate) replica: Arc<Replica>,
    pub(crate) directory: Directory,
    pub(crate) timing: Timing,
    pub(crate) access: watch::Receiver<Option<Arc<Observation>>>,
}

impl MaintenanceTask {
    pub(crate) async fn run(mut self) -> Infallible {
        let (mut server, mut charters) = (self.raft.server_metrics(), self.replica.charter.subscribe());
        let mut applied = self.replica.applied_index();
        while self.replica.read_state(ReplicatedState::version) < 2 {
            self.replica.until_applied(applied + 1).await;
            applied = self.replica.applied_index();
        }
        loop {
            let leads = server.borrow_and_update().state == ServerState::Leader;
            let seen = self.access.borrow_and_update().clone().filter(|_| leads);
            let seen = seen.and_then(|seen| Rules::observation(self.directory.charter().as_deref(), seen));
            let applied = self.replica.applied_index();
            if let Some(command) = seen.and_then(|seen| self.replica.read_state(|state| state.next_maintenance(&seen)))
            {
                tracing::info!(%command, "maintaining the store");
                // After a failure, the same command is due again.
                let _ = timeout(self.timing.request_timeout(), self.raft.client_write((&command).into())).await;
                sleep(self.timing.lease).await;
                continue;
            }
            // A new leader may not have applied the whole log yet.
            let is_behind =
                leads && self.raft.data_metrics().borrow_watched().last_log.is_some_and(|last| last.index() > applied);
            tokio::select! {
                Ok(()) = self.access.changed() => {}
                Ok(()) = server.changed() => {}
                Ok(()) = charters.changed() => {}
                () = sleep(self.timing.lease), if is_behind => {}
                else => std::future::pending().await,
            }
        }
    }
}

/// Raises the volume's free space reserve as the data grows. The reserve depends on the data rather than on the store's
/// size limit, so that raising the limit does not block writes before the volumes have been expanded.
pub(crate) async fn reserve_space(replica: Arc<Replica>, disk: Arc<Disk>, reserve_bytes_min: u64) -> Infallible {
    let mut reserved = reserve_bytes_min;
    loop {
        let applied = replica.applied_index();
        let needed = reserve_bytes_min.max(RESERVE_FACTOR * replica.read(Keyspace::data_bytes));
        if std::mem::replace(&mut reserved, needed) != needed {
            disk.log.keep_free(needed);
        }
        replica.until_applied(applied + 1).await;
        sleep(FULL_PAUSE).await;
    }
}

//! Ends the leases of the store when they expire.
//!
//! Only the leader does this. A new leader starts all leases again, because their deadlines are not replicated.

use std::sync::Arc;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::{ReadPolicy, ServerState};
use sidecar_store::{Command, keyspace};
use tokio::time::sleep;

use crate::state::replica::Replica;
use crate::storage::state_machine::Raft;
use crate::types::timing::Timing;

pub(crate) struct LeaseTask {
    pub(crate) raft: Raft,
    pub(crate) replica: Arc<Replica>,
    pub(crate) timing: Timing,
}

impl LeaseTask {
    /// Runs until openraft stops.
    pub(crate) async fn run(self) {
        let mut server = self.raft.server_metrics();
        while server.wait_until(|server| server.state == ServerState::Leader).await.is_ok() {
            let vote = server.borrow_watched().vote;
            tokio::select! {
                () = self.revoke_expired() => {}
                _ = server.wait_until(|server| server.vote != vote || server.state != ServerState::Leader) => {}
            }
        }
    }

    async fn revoke_expired(&self) {
        // Afterwards, this member has all leases that earlier leaders have granted.
        while self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_err() {
            sleep(self.timing.heartbeat).await;
        }
        self.replica.restart_leases();
        loop {
            let expired = self.replica.expired_leases().await;
            let revoke = |id: &i64| Command::Keys(keyspace::Command::RevokeLease { id: *id });
            let revoked = join_all(expired.iter().map(|id| self.raft.client_write((&revoke(id)).into()))).await;
            for (id, revoked) in expired.into_iter().zip(revoked) {
                match revoked {
                    Ok(_) => tracing::debug!(lease = id, "lease expired"),
                    Err(_) => self.replica.expire_again(id, self.timing.heartbeat),
                }
            }
        }
    }
}

//! Revokes store leases when they expire.
//!
//! Only the leader revokes leases. Their deadlines are not replicated, so a new leader resets every lease to its full
//! time to live.
//!
//! Clients cannot renew leases while the group has no quorum, so an outage must not count against a lease. openraft's
//! leader keeps its term during such an outage. The leader therefore revokes a lease only after a majority has replied,
//! and resets all leases when a lost quorum returns.

use std::sync::Arc;

use futures::future::join_all;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use openraft::{ReadPolicy, ServerState};
use sidecar_store::{Command, keyspace};
use tokio::time::{Instant, sleep, timeout};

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
                () = self.lead() => {}
                _ = server.wait_until(|server| server.vote != vote || server.state != ServerState::Leader) => {}
            }
        }
    }

    /// Resets all leases at the start and after each outage, and revokes those that expire. Never returns.
    async fn lead(&self) {
        loop {
            // Once a read is confirmed, this member has applied all leases that earlier leaders granted.
            while self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_err() {
                sleep(self.timing.heartbeat).await;
            }
            self.replica.restart_leases();
            self.revoke_until_outage().await;
            // openraft does not report that a majority is reachable again until the next heartbeat.
            sleep(self.timing.heartbeat).await;
        }
    }

    async fn revoke_until_outage(&self) {
        loop {
            tokio::select! {
                biased;
                () = self.until_majority_is_silent() => return,
                () = self.replica.until_lease_is_due() => {}
            }
            // An outage may just have begun. The client can still renew its lease until `take_expired_leases` is
            // called.
            if timeout(self.timing.silent_after(), self.until_majority_replies()).await.is_err() {
                return;
            }
            // An outage never cancels this step, because a lease must not be reset while its revocation is in the log.
            let start = Instant::now();
            self.revoke(self.replica.take_expired_leases()).await;
            if start.elapsed() > self.timing.lease {
                return;
            }
        }
    }

    async fn revoke(&self, expired: Vec<i64>) {
        let revoke = |id: &i64| Command::Keys(keyspace::Command::RevokeLease { id: *id });
        let revoked = join_all(expired.iter().map(|id| self.raft.client_write((&revoke(id)).into()))).await;
        for (id, revoked) in expired.into_iter().zip(revoked) {
            match revoked {
                Ok(_) => tracing::debug!(lease = id, "lease expired"),
                Err(_) => self.replica.expire_again(id, self.timing.heartbeat),
            }
        }
    }

    async fn until_majority_replies(&self) {
        while self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.is_err() {
            sleep(self.timing.retry()).await;
        }
    }

    /// Returns when no majority has replied for as long as followers wait for their leader.
    async fn until_majority_is_silent(&self) {
        let mut server = self.raft.server_metrics();
        // A single voter is its own majority.
        while server.wait_until(|server| server.membership_config.voter_ids().nth(1).is_some()).await.is_ok() {
            let silence = self.raft.metrics().borrow_watched().last_quorum_acked.map(|acked| acked.elapsed());
            match silence {
                Some(silence) if silence < self.timing.lease => sleep(self.timing.lease.saturating_sub(silence)).await,
                _ => return,
            }
        }
    }
}

//! Handles requests from store clients. Every member accepts requests, and forwards writes, read confirmations and
//! lease renewals to the leader.
//!
//! A command takes effect at most once: it is proposed again only if the first proposal is known to be lost. Any other
//! uncertain outcome is reported as a timeout.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use sidecar_store::charter::Trust;
use sidecar_store::{Command, Reply};
use sidecar_util::{Hotkey, MemberId};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::client::requests::{followed, pause};
use crate::client::writer::Group;
use crate::node::inner::Inner;
use crate::rpc::learners::may_propose;
use crate::rpc::wire::{NotLeading, ReplyBody, RequestBody};
use crate::state::proposals::ProposalOutcome;
use crate::storage::disk::Disk;
use crate::storage::space::FULL_PAUSE;
use crate::types::error::RequestError;
use crate::types::proposal::Proposal;
use crate::types::type_config::{LeaderId, NodeId};

impl Inner {
    pub(super) fn followed(&self) -> Option<LeaderId> {
        followed(&self.raft.server_metrics().borrow_watched())
    }

    /// Waits until this member follows a leader.
    async fn until_led(&self, deadline: Instant) -> Result<LeaderId, RequestError> {
        let mut server = self.raft.server_metrics();
        while Instant::now() < deadline {
            if let Some(leader) = followed(&server.borrow_watched()) {
                return Ok(leader);
            }
            if let Ok(Err(_)) = timeout_at(deadline, server.changed()).await {
                return Err(RequestError::Stopped);
            }
        }
        Err(RequestError::NoLeader)
    }

    /// Executes a command exactly once, also if the leader changes meanwhile.
    pub(super) async fn execute(&self, command: Command) -> Result<Reply, RequestError> {
        let deadline = Instant::now() + self.timing.request_timeout();
        loop {
            let leader = self.until_led(deadline).await?;
            if !may_propose(self.trust(&self.id.hotkey), (&self.id.hotkey, self.node_id), &command) {
                return Err(RequestError::Denied);
            }
            let (proposal, mut pending) = self.proposals.create(leader, &command);
            let outcome = tokio::select! {
                biased;
                outcome = pending.outcome() => outcome,
                () = self.refused(leader, proposal) => ProposalOutcome::Lost,
                () = sleep_until(deadline) => ProposalOutcome::Unknown,
            };
            match outcome {
                ProposalOutcome::Applied(reply) => return Ok(reply),
                ProposalOutcome::Unknown => return Err(RequestError::TimedOut),
                // The leader can refuse a proposal during a hand-over, for example. It is safe to propose it again.
                ProposalOutcome::Lost => pause(&self.raft, Some(leader), self.timing).await,
            }
        }
    }

    /// Proposes a command to a leader. Returns only if this member is the leader and refuses the command. `ProposalTask` records the
    /// refusals of other members.
    async fn refused(&self, leader: LeaderId, proposal: Proposal) {
        if leader.node_id != self.node_id {
            // Sending fails only if `ProposalTask` has ended, which means that this member is stopping.
            let _ = self.outbox.send((leader, proposal));
        } else if !self.append(leader, proposal).await {
            return;
        }
        std::future::pending::<()>().await;
    }

    /// Writes the commands of another member to the log. Returns the ids of those that are certainly not in the log.
    pub(super) async fn append_all(
        &self,
        (sender, node_id): (Option<Hotkey>, NodeId),
        leader: LeaderId,
        proposals: Vec<Proposal>,
    ) -> Vec<u64> {
        let foreign = sender.map(|hotkey| (self.trust(&hotkey), hotkey)).filter(|(trust, _)| *trust < Trust::Founder);
        let append = async |proposal: Proposal| {
            let id = proposal.id();
            // A command that does not decode would stop every member.
            let is_allowed = foreign.is_none_or(|(trust, hotkey)| {
                proposal.command().is_ok_and(|command| may_propose(trust, (&hotkey, node_id), &command))
            });
            if is_allowed && self.append(leader, proposal).await { None } else { Some(id) }
        };
        join_all(proposals.into_iter().map(append)).await.into_iter().flatten().collect()
    }

    /// Writes a command to the log, provided that this member still leads as `leader`. Returns `false` if the command
    /// is certainly not in the log.
    async fn append(&self, leader: LeaderId, proposal: Proposal) -> bool {
        let (responder, completed) = ProgressResponder::complete_only();
        let written = self.raft.write(proposal).with_leader(leader).responder(responder).await;
        written.is_err() || !matches!(completed.await, Ok(Err(ClientWriteError::ForwardToLeader(_))))
    }

    /// Waits until this member has applied every change that was committed before the call.
    pub(super) async fn confirm_read(&self) -> Result<(), RequestError> {
        let confirmed = async {
            let index = self.reads.index().await?;
            self.replica.until_applied(index).await;
            Ok(())
        };
        timeout(self.timing.request_timeout(), confirmed).await.unwrap_or_else(|_| Err(self.no_answer()))
    }

    /// Returns the error for a read or lease request that got no answer in time: `NoLeader` or `TimedOut`.
    pub(super) fn no_answer(&self) -> RequestError {
        if self.leader().is_none() { RequestError::NoLeader } else { RequestError::TimedOut }
    }

    /// Renews a store lease if `renew` is set, and returns its remaining time in seconds. The request goes to the
    /// leader, which tracks the deadlines.
    pub(super) async fn lease(&self, id: i64, renew: bool) -> Result<Option<i64>, RequestError> {
        let deadline = Instant::now() + self.timing.request_timeout();
        loop {
            let leader = self.until_led(deadline).await.map_err(|_| self.no_answer())?;
            let time = if leader.node_id == self.node_id {
                self.lease_of_leader(id, renew).await
            } else {
                let limit = deadline.min(Instant::now() + self.timing.lease);
                let request = RequestBody::Lease { id, renew };
                let reply = async { self.link().ok()?.call_node(&self.raft, leader.node_id, request, limit).await };
                if let Some(ReplyBody::Lease(time)) = reply.await { time } else { Err(NotLeading) }
            };
            match time {
                Ok(time) => return Ok(time),
                Err(NotLeading) => pause(&self.raft, Some(leader), self.timing).await,
            }
        }
    }

    pub(super) async fn lease_of_leader(&self, id: i64, renew: bool) -> Result<Option<i64>, NotLeading> {
        let index = self.read_index().await?;
        self.replica.until_applied(index).await;
        let time = if renew { self.replica.renew_lease(id) } else { self.replica.lease_remaining(id) };
        if self.leads() { Ok(time) } else { Err(NotLeading) }
    }

    /// Returns the log index that must be applied before a linearisable read. Fails unless this member is the leader.
    pub(super) async fn read_index(&self) -> Result<u64, NotLeading> {
        if !self.leads() {
            return Err(NotLeading);
        }
        let index = timeout(self.timing.lease, self.reads.index()).await.map_err(|_| NotLeading)?;
        index.map_err(|_| NotLeading)
    }

    fn leads(&self) -> bool {
        self.followed().is_some_and(|leader| leader.node_id == self.node_id)
    }

    /// Raises and clears this member's alarm for a full volume. Never returns.
    pub(super) async fn report_space(self: Arc<Self>, disk: Arc<Disk>) {
        // Until a read is confirmed, this member may not know whether its own alarm is raised.
        while self.confirm_read().await.is_err() {
            sleep(FULL_PAUSE).await;
        }
        let mut full = disk.log.full();
        loop {
            let is_full = *full.borrow_and_update();
            // A member that is not trusted with a vote must not block the group's writes with an alarm. It refuses the
            // leader's log entries instead.
            let has_alarm = is_full && self.trust(&self.id.hotkey) > Trust::Learner;
            let is_due = self.replica.alarms().contains(&self.node_id) != has_alarm;
            if is_due && self.leader().is_none() {
                // A leader that cannot reach this member could still receive the alarm, and would have to end it again.
                sleep(FULL_PAUSE).await;
                disk.log.check_space();
            } else if is_due {
                tracing::warn!(
                    is_full,
                    "the free space of the volume has changed: while it is full, the store refuses new data"
                );
                let alarm = Command::SetAlarm { node_id: self.node_id, is_full: has_alarm };
                if self.execute(alarm).await.is_err() {
                    sleep(FULL_PAUSE).await;
                }
            } else if is_full {
                // The log checks the free space when it is written, which does not happen while the store refuses new
                // data.
                sleep(FULL_PAUSE).await;
                disk.log.check_space();
            } else if full.changed().await.is_err() {
                return;
            }
        }
    }
}

#[async_trait]
impl Group for Inner {
    fn id(&self) -> &str {
        &self.raft.config().cluster_name
    }

    fn timeout(&self) -> Duration {
        self.timing.request_timeout()
    }

    async fn generation(&self, hotkey: &Hotkey) -> Result<u64, RequestError> {
        self.confirm_read().await?;
        Ok(self.replica.read_state(|state| state.generation(MemberId { hotkey: *hotkey, ..self.id })))
    }

    async fn submit(&self, command: Command) -> Result<Reply, RequestError> {
        self.execute(command).await
    }
}

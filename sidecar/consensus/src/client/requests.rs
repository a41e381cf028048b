//! Requests of the store's clients. Every member accepts them, and passes on what only the leader can do.
//!
//! Reads of the latest state need a confirmation that their leader still leads, and the index up to which the log must be applied
//! (`ReadIndex`). One confirmation serves all reads that arrived before it began. Nothing depends on clocks or on Raft's leases.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::metrics::RaftServerMetrics;
use serde::{Deserialize, Serialize};
use sidecar_store::{Command, Reply};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::node::Inner;
use crate::rpc::network::Link;
use crate::rpc::wire::{ReplyBody, RequestBody};
use crate::state::proposals::{Fate, Proposal, Proposals};
use crate::types::timing::Timing;
use crate::types::type_config::{LeaderId, NodeId, Raft, TypeConfig};

/// Maximum number of reads that are received at once.
const READS_MAX: usize = 1024;

/// Maximum number of proposals in a call, and size after which a call gets no more of them.
const PROPOSALS_MAX: usize = 256;
const PROPOSALS_BYTES: usize = 1024 * 1024;

/// Number of calls with proposals that are open at the same time. Each one ends when the group has confirmed its proposals.
const CALLS_MAX: usize = 8;

/// The reason why a request has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RequestError {
    #[error("the group has no leader: nothing has changed")]
    NoLeader,
    #[error("no result in time: a command may still take effect")]
    TimedOut,
    #[error("this member has stopped: a command may still take effect")]
    Stopped,
    #[error("the hotkey cannot sign for the store: check the signer, and stop other processes with this hotkey")]
    NotSigned,
    #[error("the group refuses the command of this caller")]
    Denied,
    #[error("the caller sends too many requests")]
    TooManyRequests,
}

/// The member cannot confirm that it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NotLeading;

/// The leader that a member follows. It may have failed since.
fn followed(server: &RaftServerMetrics<TypeConfig>) -> Option<LeaderId> {
    server.current_leader.map(|_| server.vote.leader_id)
}

/// Waits before a request is repeated that the last leader did not accept. Ends early if there is another leader.
async fn pause(raft: &Raft, last: Option<LeaderId>, timing: Timing) {
    let mut server = raft.server_metrics();
    let another = async {
        while followed(&server.borrow_watched()).is_none_or(|leader| Some(leader) == last) {
            if server.changed().await.is_err() {
                // This member is stopping.
                std::future::pending::<()>().await;
            }
        }
    };
    // The same leader may accept the next request.
    let _ = timeout(timing.retry(), another).await;
}

impl Inner {
    pub(crate) fn followed(&self) -> Option<LeaderId> {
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
    pub(crate) async fn execute(&self, command: Command) -> Result<Reply, RequestError> {
        let deadline = Instant::now() + self.timing.request_timeout();
        loop {
            let leader = self.until_led(deadline).await?;
            let (proposal, mut pending) = self.proposals.create(leader, &command);
            let fate = tokio::select! {
                biased;
                fate = pending.fate() => fate,
                () = self.refused(leader, proposal) => Fate::Lost,
                () = sleep_until(deadline) => Fate::Unknown,
            };
            match fate {
                Fate::Applied(reply) => return Ok(reply),
                Fate::Unknown => return Err(RequestError::TimedOut),
                // For example during a hand-over.
                Fate::Lost => pause(&self.raft, Some(leader), self.timing).await,
            }
        }
    }

    /// Proposes a command to a leader. Returns only if this member is the leader and refuses the command. [`ProposalTask`] records the
    /// refusals of other members.
    async fn refused(&self, leader: LeaderId, proposal: Proposal) {
        if leader.node_id != self.node_id {
            // Without the task, this member is stopping.
            let _ = self.outbox.send((leader, proposal));
        } else if !self.append(leader, proposal).await {
            return;
        }
        std::future::pending::<()>().await;
    }

    /// Writes the commands of another member to the log. Returns the ids of those that are certainly not in the log.
    pub(crate) async fn append_all(&self, leader: LeaderId, proposals: Vec<Proposal>) -> Vec<u64> {
        let append = async |proposal: Proposal| {
            let id = proposal.id();
            if self.append(leader, proposal).await { None } else { Some(id) }
        };
        join_all(proposals.into_iter().map(append)).await.into_iter().flatten().collect()
    }

    /// Writes a command to the log, if this member is this leader. Returns `false` if the command is certainly not in the log.
    async fn append(&self, leader: LeaderId, proposal: Proposal) -> bool {
        let (responder, completed) = ProgressResponder::complete_only();
        let written = self.raft.write(proposal).with_leader(leader).responder(responder).await;
        written.is_err() || !matches!(completed.await, Ok(Err(ClientWriteError::ForwardToLeader(_))))
    }

    /// Returns when this member has every change that was confirmed before the call.
    pub(crate) async fn confirm_read(&self) -> Result<(), RequestError> {
        let confirmed = async {
            let index = self.reads.index().await?;
            self.replica.until_applied(index).await;
            Ok(())
        };
        timeout(self.timing.request_timeout(), confirmed).await.unwrap_or_else(|_| Err(self.no_answer()))
    }

    /// The reason why a request without an effect was not answered in time.
    pub(crate) fn no_answer(&self) -> RequestError {
        if self.leader().is_none() { RequestError::NoLeader } else { RequestError::TimedOut }
    }

    /// Renews a lease, or only returns its remaining time. The leader has the deadlines.
    pub(crate) async fn lease(&self, id: i64, renew: bool) -> Result<Option<i64>, RequestError> {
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

    pub(crate) async fn lease_of_leader(&self, id: i64, renew: bool) -> Result<Option<i64>, NotLeading> {
        let index = self.read_index().await?;
        self.replica.until_applied(index).await;
        let time = if renew { self.replica.renew_lease(id) } else { self.replica.lease_remaining(id) };
        if self.leads() { Ok(time) } else { Err(NotLeading) }
    }

    /// The log index for a read of another member.
    pub(crate) async fn read_index(&self) -> Result<u64, NotLeading> {
        if !self.leads() {
            return Err(NotLeading);
        }
        let index = timeout(self.timing.lease, self.reads.index()).await.map_err(|_| NotLeading)?;
        index.map_err(|_| NotLeading)
    }

    fn leads(&self) -> bool {
        self.followed().is_some_and(|leader| leader.node_id == self.node_id)
    }
}

impl Link {
    /// Calls a node of the current membership.
    pub(crate) async fn call_node(
        &self,
        raft: &Raft,
        to: NodeId,
        body: RequestBody,
        deadline: Instant,
    ) -> Option<ReplyBody> {
        let peer = {
            let server = raft.server_metrics();
            let server = server.borrow_watched();
            self.directory.resolve(server.membership_config.membership().get_node(&to)?)
        };
        // `call` logs the reason of a failure.
        self.call(&peer, to, body, deadline.saturating_duration_since(Instant::now())).await.ok()
    }
}

/// Sends the proposals of this member to other leaders. Those that arrive while all calls are busy leave together.
pub(crate) struct ProposalTask {
    pub(crate) raft: Raft,
    pub(crate) link: Arc<Link>,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) queue: mpsc::UnboundedReceiver<(LeaderId, Proposal)>,
}

impl ProposalTask {
    pub(crate) async fn run(self) {
        let Self { raft, link, proposals, mut queue } = self;
        let send = async |leader: LeaderId, batch| {
            let deadline = Instant::now() + link.timing.request_timeout();
            let request = RequestBody::Propose { leader, proposals: batch };
            let reply = link.call_node(&raft, leader.node_id, request, deadline).await;
            if let Some(ReplyBody::Proposed { refused }) = reply {
                proposals.lose(&refused);
            }
        };
        let (mut calls, mut waiting, mut latest) = (FuturesUnordered::new(), Vec::new(), None);
        loop {
            let received = tokio::select! {
                received = queue.recv_many(&mut waiting, PROPOSALS_MAX), if calls.len() < CALLS_MAX => received,
                Some(()) = calls.next() => continue,
            };
            let newest = waiting.iter().map(|(leader, _)| *leader).max().max(latest);
            let Some(leader) = newest.filter(|_| received > 0) else { return };
            if latest != newest {
                // Calls to an earlier leader may hang. The log shows what became of their proposals.
                (latest, calls) = (newest, FuturesUnordered::new());
            }
            let (mut batch, mut bytes) = (Vec::new(), 0);
            for (_, proposal) in waiting.drain(..).filter(|(to, _)| *to == leader) {
                let size = proposal.size();
                if bytes + size > PROPOSALS_BYTES && !batch.is_empty() {
                    calls.push(send(leader, std::mem::take(&mut batch)));
                    bytes = 0;
                }
                bytes += size;
                batch.push(proposal);
            }
            if !batch.is_empty() {
                calls.push(send(leader, batch));
            }
        }
    }
}

/// Reads that wait for a confirmation.
pub(crate) struct Reads {
    queue: mpsc::UnboundedSender<oneshot::Sender<u64>>,
}

impl Reads {
    /// The log index that this member must have applied before a read. Waits until there is a leader.
    async fn index(&self) -> Result<u64, RequestError> {
        let (caller, index) = oneshot::channel();
        self.queue.send(caller).map_err(|_| RequestError::Stopped)?;
        index.await.map_err(|_| RequestError::Stopped)
    }
}

/// Requests the confirmations, one after the other.
pub(crate) struct ReadTask {
    raft: Raft,
    link: Arc<Link>,
    timing: Timing,
    queue: mpsc::UnboundedReceiver<oneshot::Sender<u64>>,
}

impl ReadTask {
    pub(crate) fn new(raft: Raft, link: Arc<Link>, queue: mpsc::UnboundedReceiver<oneshot::Sender<u64>>) -> Self {
        let timing = link.timing;
        Self { raft, link, timing, queue }
    }

    pub(crate) async fn run(mut self) {
        let mut waiting = Vec::new();
        while !waiting.is_empty() || self.queue.recv_many(&mut waiting, READS_MAX).await > 0 {
            // Requests that have arrived at the same time need one confirmation together.
            tokio::task::yield_now().await;
            while let Ok(caller) = self.queue.try_recv() {
                waiting.push(caller);
            }
            let leader = followed(&self.raft.server_metrics().borrow_watched());
            if let Some(index) = self.confirm(leader).await {
                for caller in waiting.drain(..) {
                    // The caller may have disconnected.
                    let _ = caller.send(index);
                }
            } else {
                pause(&self.raft, leader, self.timing).await;
                waiting.retain(|caller| !caller.is_closed());
            }
        }
    }

    async fn confirm(&self, leader: Option<LeaderId>) -> Option<u64> {
        let leader = leader?;
        if leader.node_id == *self.raft.node_id() {
            let confirmed = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
            return Some(confirmed.read_log_id().index());
        }
        let deadline = Instant::now() + self.timing.lease;
        match self.link.call_node(&self.raft, leader.node_id, RequestBody::ReadIndex, deadline).await {
            Some(ReplyBody::ReadIndex(index)) => index.ok(),
            _ => None,
        }
    }
}

pub(crate) fn reads() -> (Reads, mpsc::UnboundedReceiver<oneshot::Sender<u64>>) {
    let (queue, receiver) = mpsc::unbounded_channel();
    (Reads { queue }, receiver)
}

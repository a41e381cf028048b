//! Sends this member's proposals and reads to the leader, in batches.
//!
//! A linearisable read needs the leader to confirm that it still leads, and to name the log index that must be applied
//! before the read (`ReadIndex`). One confirmation serves all reads that arrived before it was requested. This does not
//! depend on clocks or on Raft leader leases.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::rpc::network::Link;
use crate::rpc::wire::{ReplyBody, RequestBody};
use crate::state::proposals::Proposals;
use crate::storage::state_machine::Raft;
use crate::types::error::RequestError;
use crate::types::proposal::Proposal;
use crate::types::timing::Timing;
use crate::types::type_config::{LeaderId, TypeConfig};

/// Maximum number of waiting reads that one `recv_many` call takes from the queue.
const READS_MAX: usize = 1024;

/// Maximum number of proposals that are forwarded to the leader in one call.
const PROPOSALS_MAX: usize = 256;
/// Maximum total size of the proposals in one call, in bytes. A larger proposal is sent alone.
const PROPOSALS_BYTES: usize = 1024 * 1024;

/// Number of concurrent calls to the leader at which new proposals wait in the queue. A call ends when the group has
/// committed its proposals.
const CALLS_MAX: usize = 8;

/// Returns the leader that this member follows. That leader may have failed in the meantime.
pub(crate) fn followed(server: &RaftServerMetrics<TypeConfig>) -> Option<LeaderId> {
    server.current_leader.map(|_| server.vote.leader_id)
}

/// Waits before retrying a request that the last leader did not accept. Returns early if the leader changes.
pub(crate) async fn pause(raft: &Raft, last: Option<LeaderId>, timing: Timing) {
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

/// Forwards this member's proposals when another member leads. Proposals that arrive while all calls are busy are sent
/// as one batch.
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

/// A handle to the queue of linearisable reads that wait for the leader to confirm its leadership.
pub(crate) struct Reads {
    queue: mpsc::UnboundedSender<oneshot::Sender<u64>>,
}

impl Reads {
    /// Returns the log index that this member must have applied before a read. Waits until there is a leader.
    pub(crate) async fn index(&self) -> Result<u64, RequestError> {
        let (caller, index) = oneshot::channel();
        self.queue.send(caller).map_err(|_| RequestError::Stopped)?;
        index.await.map_err(|_| RequestError::Stopped)
    }
}

/// Asks the leader to confirm its leadership for the waiting reads, with one request in flight at a time.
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
            // Yield first, so that reads that arrive at the same time share one confirmation.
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

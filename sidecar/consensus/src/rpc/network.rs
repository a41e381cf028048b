//! Calls to other members, both by openraft and by this crate.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::RPCOption;
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use sidecar_store::charter::Trust;
use sidecar_util::config::{Member, SidecarTrial};
use sidecar_util::consensus::ElectionReason;
use sidecar_util::{MemberId, NetUid};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::rpc::acknowledged::{Acknowledgements, SentAppend};
use crate::rpc::appends;
use crate::rpc::directory::Directory;
use crate::rpc::learners::is_believable;
use crate::rpc::transport::{PeerTransport, TransportError};
use crate::rpc::wire::{CHUNK_BYTES, Hello, PeerRequest, ReplyBody, RequestBody, SnapshotChunk};
use crate::storage::disk::Disk;
use crate::storage::snapshot::{Snapshot, SnapshotFile, StoredSnapshot};
use crate::storage::state_machine::Raft;
use crate::types::performance::{FaultTable, Performance};
use crate::types::timing::Timing;
use crate::types::type_config::{
    AppendRequest, AppendResult, NodeId, PeerNode, SnapshotResponse, TransferRequest, TransferResponse, TypeConfig,
    Vote, VoteRequest, VoteResponse,
};

/// Maximum number of times that the receiver of a snapshot may ask for a chunk again. After that, the transfer fails,
/// and openraft restarts it later.
const REWINDS_MAX: usize = 8;

/// Calls other members.
pub(crate) struct Link {
    /// This member.
    pub(crate) me: MemberId,
    pub(crate) netuid: NetUid,
    pub(crate) trial: watch::Receiver<Arc<SidecarTrial>>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) snapshot_file: Arc<SnapshotFile>,
    pub(crate) directory: Directory,
    pub(crate) transport: Arc<dyn PeerTransport>,
    pub(crate) timing: Timing,
    /// Reason of the next hand-over. openraft's requests cannot contain it.
    pub(crate) hand_over_reason: Mutex<ElectionReason>,
    pub(crate) acknowledgements: Acknowledgements,
    pub(crate) performance: Performance,
}

impl Link {
    /// Calls a member. `to` is the node id of the member, 0 if unknown. If the member refuses the request, this is an
    /// error.
    pub(crate) async fn call(
        &self,
        peer: &Member,
        to: NodeId,
        body: RequestBody,
        timeout: Duration,
    ) -> Result<ReplyBody, TransportError> {
        let identity = self.disk.identity();
        let is_heartbeat = matches!(&body, RequestBody::Append(append) if append.entries.is_empty());
        // A hand-over also carries the faults, because a new fault can cause it before the next heartbeat is sent.
        let faults = (is_heartbeat || matches!(body, RequestBody::TransferLeader(..))).then(|| self.faults());
        let request = PeerRequest {
            cluster_id: identity.cluster_id,
            incarnation: identity.incarnation,
            from: identity.node_id,
            to,
            body,
            faults,
        };
        let kind = request.kind();
        // The transport has the same timeout. This one protects the group against a faulty transport.
        let reply = tokio::time::timeout(timeout, self.transport.call(peer, request, timeout))
            .await
            .map_err(|_| TransportError::Timeout { address: peer.address.clone(), timeout })??;
        if is_heartbeat
            && matches!(reply.body, ReplyBody::Append(_))
            && let Some(flushes) = reply.flushes
        {
            self.performance.flushes.lock().insert(to, flushes);
        }
        match reply.body {
            ReplyBody::Refused(refusal) => {
                tracing::debug!(peer = %peer.hotkey, kind, %refusal, "a member refused a request");
                Err(TransportError::Unreachable { address: peer.address.clone(), cause: refusal.to_string() })
            }
            body => Ok(body),
        }
    }

    /// Returns the members that perform badly, according to the most recent leader.
    pub(crate) fn faults(&self) -> FaultTable {
        self.performance.faults.lock().clone()
    }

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

    /// Requests a member's identity. Returns `None` if there is no reply, or if a different member replies.
    pub(crate) async fn hello(&self, peer: &Member) -> Option<Hello> {
        let failed = |error: &String| tracing::debug!(peer = %peer.id(), error, "a member did not reply to `Hello`");
        self.try_hello(peer).await.inspect_err(failed).ok()
    }

    /// Like [`Self::hello`], with the reason of a failure.
    pub(crate) async fn try_hello(&self, peer: &Member) -> Result<Hello, String> {
        match self.call(peer, 0, RequestBody::Hello, self.timing.hello_timeout()).await {
            Ok(ReplyBody::Hello(hello)) if hello.id() == peer.id() => Ok(hello),
            Ok(ReplyBody::Hello(hello)) => Err(format!("{} answered at {}", hello.id(), peer.address)),
            Ok(_) => Err(format!("invalid reply from {}", peer.address)),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns why another member cannot be in the same group as this member, and how to fix that. `None` if they
    /// match.
    pub(crate) fn mismatch(&self, other: &Hello) -> Option<String> {
        let incarnation = self.disk.identity().incarnation;
        let netuid = other.details.netuid.filter(|netuid| *netuid != self.netuid);
        if incarnation != 0 && ![0, incarnation].contains(&other.incarnation) {
            Some("the disks belong to two incarnations of the group: delete the folder `group` on the volume of the member that joins".into())
        } else if other.timing != self.timing.profile {
            let (there, here) = (other.timing, self.timing.profile);
            Some(format!(
                "it has the timing `{there:?}`, and this member has `{here:?}`: give both the same `group.timing`"
            ))
        } else {
            netuid.map(|netuid| {
                format!("it is on subnet {netuid}, and this member on {}: a group has one subnet", self.netuid)
            })
        }
    }

    /// Whether a node replies.
    pub(crate) async fn ping(&self, to: NodeId, node: &PeerNode) -> bool {
        let peer = self.directory.resolve(node);
        let reply = self.call(&peer, to, RequestBody::Ping, self.timing.silent_after()).await;
        matches!(reply, Ok(ReplyBody::Pong))
    }
}

/// Creates a client for each node that openraft calls.
pub(crate) struct Network {
    pub(crate) link: Arc<Link>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &PeerNode) -> Peer {
        Peer { link: self.link.clone(), target, node: node.clone() }
    }
}

/// The client of one node.
pub(crate) struct Peer {
    link: Arc<Link>,
    target: NodeId,
    node: PeerNode,
}

impl Peer {
    /// Returns whether the Raft node belongs to another owner, and the group's founder has not allowed it to vote.
    fn is_untrusted(&self) -> bool {
        self.link.directory.listed_trust(&self.node.hotkey) == Some(Trust::Learner)
    }

    async fn call(
        &self,
        kind: RPCTypes,
        body: RequestBody,
        timeout: Duration,
    ) -> Result<ReplyBody, RPCError<TypeConfig>> {
        let peer = self.link.directory.resolve(&self.node);
        self.link.call(&peer, self.target, body, timeout).await.map_err(|error| match error {
            TransportError::Timeout { .. } => RPCError::Timeout(Timeout {
                action: kind,
                id: self.link.disk.identity().node_id,
                target: self.target,
                timeout,
            }),
            error => RPCError::Unreachable(Unreachable::new(&error)),
        })
    }
}

/// Returns the error for a reply that does not match the request, which means that the other member has a bug or lies.
fn unexpected(reply: &ReplyBody) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(format!("unexpected reply: {reply:?}")))
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = StoredSnapshot;

    async fn append_entries(
        &mut self,
        rpc: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        self.append(rpc, option.hard_ttl()).await
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, Result<AppendResult, RPCError<TypeConfig>>>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let (peer, timeout) = (&*self, option.hard_ttl());
        let replies = appends::send_all(input, move |request| peer.append(request, timeout));
        Box::pin(std::future::ready(Ok(replies.boxed())))
    }

    async fn vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<TypeConfig>> {
        match self.call(RPCTypes::Vote, RequestBody::Vote(rpc.into()), option.hard_ttl()).await? {
            ReplyBody::Vote(response) => Ok(response),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn pre_vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<TypeConfig>> {
        match self.call(RPCTypes::Vote, RequestBody::PreVote(rpc.into()), option.hard_ttl()).await? {
            ReplyBody::Vote(response) => Ok(response),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot, option.hard_ttl()) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, RPCError<TypeConfig>> {
        let request = RequestBody::TransferLeader(req, *self.link.hand_over_reason.lock());
        match self.call(RPCTypes::TransferLeader, request, option.hard_ttl()).await? {
            ReplyBody::TransferLeader(response) => Ok(response),
            reply => Err(unexpected(&reply)),
        }
    }
}

impl Peer {
    async fn append(
        &self,
        rpc: AppendRequest,
        heartbeat_timeout: Duration,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        // openraft limits both heartbeats and entries to one heartbeat interval. Entries need more time, because the
        // member writes them to disk first. Otherwise the leader would send entries again whenever a disk is slow.
        let timeout = if rpc.entries.is_empty() { heartbeat_timeout } else { self.link.timing.lease };
        let (vote, previous, last) = (rpc.vote, rpc.prev_log_id, rpc.last_log_id());
        let known = self.link.acknowledgements.of(vote.leader_id, self.target);
        if !rpc.entries.is_empty() {
            self.link.acknowledgements.await_up_to(vote.leader_id, self.target, last);
        }
        let request = if known.is_outdated { RequestBody::Outdated(vote) } else { RequestBody::Append(rpc) };
        let reply = self.call(RPCTypes::AppendEntries, request, timeout).await?;
        let ReplyBody::Append(appended) = reply else { return Err(unexpected(&reply)) };
        if self.is_untrusted() && !is_believable(appended) {
            return Err(unexpected(&reply));
        }
        let sent = SentAppend { previous, last: last.max(previous), acknowledged: known.last };
        if !self.link.acknowledgements.admit(vote.leader_id, self.target, sent, appended) {
            return Err(unexpected(&reply));
        }
        appended.into_result(previous, last).ok_or_else(|| unexpected(&reply))
    }

    /// Fails if the member lacks an entry that it has acknowledged. A snapshot would hide that loss.
    async fn check_acknowledged(&self, vote: Vote) -> Result<(), RPCError<TypeConfig>> {
        let prev_log_id = self.link.acknowledgements.of(vote.leader_id, self.target).last;
        if prev_log_id.is_none() {
            return Ok(());
        }
        let probe = AppendRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
        self.append(probe, self.link.timing.lease).await.map(drop)
    }

    /// Fails if this member's snapshot file is damaged. openraft's next attempt then gets a new snapshot.
    async fn verify_snapshot(&self) -> Result<(), NetworkError<TypeConfig>> {
        let file = self.link.snapshot_file.clone();
        match tokio::task::spawn_blocking(move || file.verify()).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(NetworkError::from_string("the snapshot of this member is damaged")),
            Err(error) => Err(NetworkError::new(&error)),
        }
    }

    /// Sends the snapshot in chunks. Each reply contains the next offset.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        chunk_timeout: Duration,
    ) -> Result<SnapshotResponse, StreamingError<TypeConfig>> {
        self.check_acknowledged(vote).await?;
        self.link.acknowledgements.await_up_to(vote.leader_id, self.target, snapshot.meta.last_log_id);
        let total = snapshot.snapshot.size;
        let (mut offset, mut rewinds) = (0, 0);
        loop {
            let bytes = match snapshot.snapshot.read(offset, CHUNK_BYTES) {
                Ok(bytes) => bytes,
                Err(error) => {
                    self.verify_snapshot().await?;
                    return Err(NetworkError::new(&error).into());
                }
            };
            let chunk = SnapshotChunk { vote, meta: snapshot.meta.clone(), total, offset, bytes };
            match self.call(RPCTypes::InstallSnapshot, RequestBody::Snapshot(chunk), chunk_timeout).await? {
                ReplyBody::SnapshotDone(response) if response.vote == vote => {
                    self.link.acknowledgements.record(vote.leader_id, self.target, snapshot.meta.last_log_id);
                    return Ok(response);
                }
                ReplyBody::SnapshotDone(response) if !self.is_untrusted() => return Ok(response),
                ReplyBody::SnapshotMore(next) => {
                    let next = next.min(total);
                    if next <= offset {
                        // A receiver that cannot decode the snapshot asks for it again.
                        if rewinds == 0 {
                            self.verify_snapshot().await?;
                        }
                        rewinds += 1;
                    }
                    if rewinds > REWINDS_MAX {
                        let text = "the receiver repeatedly requested the same part of the snapshot";
                        return Err(StreamingError::Network(NetworkError::from_string(text)));
                    }
                    offset = next;
                }
                reply => return Err(unexpected(&reply).into()),
            }
        }
    }
}

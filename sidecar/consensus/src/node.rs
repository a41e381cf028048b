//! [`Consensus`]: the handle to a running member of the group.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use openraft::ServerState;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use parking_lot::Mutex;
use sidecar_store::{Command, KeysReply, Reply, access, keyspace};
use sidecar_util::config::GroupConfig;
use sidecar_util::consensus::{ConsensusBody, ElectionReason};
use sidecar_util::http::{GroupRole, GroupStatus, WeightBody};
use sidecar_util::{Hotkey, Sign};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::client::leases::LeaseTask;
use crate::client::requests::{ProposalTask, ReadTask, Reads, RequestError, reads};
use crate::client::writer::{COMMANDS_MAX, Group, Writer};
use crate::election::campaign::{Campaigner, Contact};
use crate::election::heartbeat::Heartbeat;
use crate::election::ranking::campaign_order;
use crate::election::watchdog::Fallback;
use crate::membership::bootstrap::BootstrapTask;
use crate::membership::leader::{HAND_OVER_LEASES, History, LeaderTask, StakeObservation, Won, hand_over, successor};
use crate::rpc::external::{OutsideReply, OutsideRequest};
use crate::rpc::guard::{self, Transfers};
use crate::rpc::network::{Directory, Link, Network};
use crate::rpc::snapshot_receiver::Inbox;
use crate::rpc::transport::PeerTransport;
use crate::rpc::wire::{
    Hello, PeerRefusal, PeerReply, PeerRequest, ReplyBody, RequestBody, SNAPSHOT_BYTES_MAX, SnapshotChunk,
};
use crate::state::proposals::{Proposal, Proposals};
use crate::state::replica::Replica;
use crate::storage::disk::Disk;
use crate::storage::folder;
use crate::storage::log_store::LogStore;
use crate::storage::purge::PurgeTask;
use crate::types::error::ConsensusError;
use crate::types::timing::Timing;
use crate::types::type_config::{LeaderId, Membership, NodeId, PeerNode, Raft, Snapshot};

/// Time limit for the last users of the disk during a shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Configuration of one member. [`GroupConfig`] describes the group.
#[derive(Debug, Clone)]
pub struct ConsensusConfig {
    /// Folder for the log and the state. It contains no other data. Each validator needs its own.
    pub folder: PathBuf,
    /// Hotkey of the validator.
    pub hotkey: Hotkey,
    /// Free space of the volume, in bytes, below which the group refuses new data.
    pub reserve_bytes: u64,
}

/// A running member of the group. Clones refer to the same member.
#[derive(Clone)]
pub struct Consensus {
    inner: Arc<Inner>,
}

/// A member of the group, for clients of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct GroupMember {
    pub node_id: u64,
    pub hotkey: Hotkey,
    /// `host:port` of the peer service.
    pub address: String,
    pub is_voter: bool,
}

pub(crate) struct Inner {
    hotkey: Hotkey,
    pub(crate) node_id: NodeId,
    pub(crate) raft: Raft,
    pub(crate) replica: Arc<Replica>,
    pub(crate) proposals: Arc<Proposals>,
    /// Proposals for other leaders.
    pub(crate) outbox: mpsc::UnboundedSender<(LeaderId, Proposal)>,
    pub(crate) reads: Reads,
    pub(crate) timing: Timing,
    pub(crate) group: watch::Receiver<GroupConfig>,
    contact: Arc<Contact>,
    /// Last applied index after reading the disk.
    restored_index: u64,
    transfers: Arc<Transfers>,
    won: Arc<Mutex<Won>>,
    inbox: Arc<Inbox>,
    stakes: watch::Sender<Option<Arc<StakeObservation>>>,
    access: watch::Sender<Option<Arc<access::Observation>>>,
    tasks: TaskTracker,
    stop: CancellationToken,
    /// The task of `campaign`. Tests stop this task.
    #[cfg(test)]
    campaigner: Mutex<Option<AbortHandle>>,
    /// `None` after the shutdown, so that the folder can be opened again.
    link: Mutex<Option<Arc<Link>>>,
}

impl Consensus {
    /// Starts a member. The member bootstraps the group, waits until the leader adds it, or continues from its disk.
    ///
    /// Changes of the members, the bootstrap member and the number of voters take effect immediately. After a change of the
    /// group id or the timing, shut this member down and start it again.
    ///
    /// # Errors
    /// The disk is not usable or belongs to another member, or the configuration of the group is invalid.
    pub async fn start(
        config: ConsensusConfig,
        transport: Arc<dyn PeerTransport>,
        group: watch::Receiver<GroupConfig>,
    ) -> Result<Self, ConsensusError> {
        let described = group.borrow().clone();
        check_group(&described)?;
        let timing = Timing::of(described.timing);
        let opening = (config.clone(), described.clone());
        let opened = tokio::task::spawn_blocking(move || folder::open(&opening.0, &opening.1)).await;
        let (disk, machine) = opened.map_err(|error| ConsensusError::Stopped { cause: error.to_string() })??;
        let disk = Arc::new(disk);
        disk.log.keep_free(config.reserve_bytes);
        let node_id = disk.identity().node_id;
        let directory = Directory::new(group.clone());
        let hand_over_reason = Mutex::new(ElectionReason::LeaderStopped);
        let link = Arc::new(Link { disk: disk.clone(), directory, transport, timing, hand_over_reason });
        let (replica, proposals) = (machine.replica(), machine.proposals());
        let raft = Raft::new(
            node_id,
            Arc::new(timing.config(&described.cluster_id)),
            Network { link: link.clone() },
            LogStore::new(disk),
            machine,
        )
        .await
        .map_err(|error| ConsensusError::Stopped { cause: error.to_string() })?;
        let (reads, waiting_reads) = reads();
        let (outbox, queue) = mpsc::unbounded_channel();
        let proposing = ProposalTask { raft: raft.clone(), link: link.clone(), proposals: proposals.clone(), queue };
        let inner = Inner {
            hotkey: config.hotkey,
            node_id,
            raft,
            restored_index: replica.applied_index(),
            replica,
            proposals,
            outbox,
            reads,
            timing,
            group,
            contact: Arc::default(),
            transfers: Arc::new(Transfers::new()),
            won: Arc::default(),
            inbox: Arc::new(Inbox::new(config.folder)),
            stakes: watch::Sender::new(None),
            access: watch::Sender::new(None),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
            #[cfg(test)]
            campaigner: Mutex::new(None),
            link: Mutex::new(Some(link.clone())),
        };
        tracing::info!(node_id, restored_index = inner.restored_index, "member of the group started");
        inner.spawn_tasks(&link);
        inner.spawn(proposing.run());
        inner.spawn(PurgeTask { raft: inner.raft.clone(), link: link.clone() }.run());
        inner.spawn(ReadTask::new(inner.raft.clone(), link.clone(), waiting_reads).run());
        let inner = Arc::new(inner);
        inner.spawn(inner.clone().report_space(link.disk.clone()));
        Ok(Self { inner })
    }

    /// Handles a request of another member. `from` is the hotkey of the sender, if the transport has verified one. The
    /// hotkey prevents a member from sending messages in the name of another member.
    pub async fn handle(&self, request: PeerRequest, from: Option<Hotkey>) -> PeerReply {
        self.inner.handle(request, from).await.map_or_else(PeerReply::from, PeerReply::from)
    }

    /// The group from the view of this member. Cheap, and never waits.
    pub fn status(&self) -> GroupStatus {
        self.inner.status()
    }

    /// The ranking of all members, with the reasons for their roles. Waits for the leader for the time of its lease at most.
    pub async fn ranking(&self) -> ConsensusBody {
        self.inner.ranking().await
    }

    /// Number of elections that this member has won since its start, by reason.
    pub fn elections_won(&self) -> BTreeMap<ElectionReason, u64> {
        self.inner.won.lock().by_reason.clone()
    }

    /// Number of commands that this member has proposed for its clients since its start.
    pub fn proposals(&self) -> u64 {
        self.inner.proposals.count()
    }

    /// Number of flushes of the log since the start, and the time that they took together. `None` during the shutdown.
    pub fn flushes(&self) -> Option<(u64, Duration)> {
        Some(self.inner.link().ok()?.disk.log.flushes())
    }

    /// The current leader. `None` if this member knows no leader, or has not received a message of the leader for too
    /// long.
    pub fn leader(&self) -> Option<Hotkey> {
        self.inner.leader()
    }

    /// Whether this member accepts connections of a hotkey: a listed one, or one that is still part of the group.
    ///
    /// A validator that is being deleted leaves the list first. Until it has left the group, the others may need its vote, and it
    /// may have to hand over leadership.
    pub fn accepts(&self, hotkey: &Hotkey) -> bool {
        let listed = self.inner.group.borrow().members.iter().any(|member| member.hotkey == *hotkey);
        listed || self.inner.membership().nodes().any(|(_, node)| node.hotkey == *hotkey)
    }

    /// Executes a command of the store itself, on any member. The reply is the one of the keyspace.
    ///
    /// The command takes effect at most once. If the leader changes, this member proposes it again as soon as the first proposal is
    /// certainly lost.
    ///
    /// # Cancel safety
    /// A dropped command may still take effect.
    ///
    /// # Errors
    /// There was no result in time.
    pub async fn execute(&self, command: keyspace::Command) -> Result<KeysReply, RequestError> {
        self.change_keys(Command::Keys(command)).await
    }

    /// Adds the next block of a snapshot to the empty store of a new group, on all members. See [`sidecar_store::backup`].
    ///
    /// # Errors
    /// There was no result in time.
    pub async fn restore(&self, block: Vec<u8>) -> Result<KeysReply, RequestError> {
        self.change_keys(Command::Restore { block }).await
    }

    async fn change_keys(&self, command: Command) -> Result<KeysReply, RequestError> {
        match self.until_stopped(self.inner.execute(command)).await? {
            Reply::Keys(reply) => Ok(reply),
            _ => Err(RequestError::Stopped),
        }
    }

    /// Lets clients write with the rights of a hotkey.
    pub fn writer(&self, key: Arc<dyn Sign>) -> Writer {
        let (writer, sending) = Writer::new(self.inner.clone(), key);
        self.inner.spawn(sending);
        writer
    }

    /// Handles a request of a client that is no member. `from` is the hotkey that the transport has verified.
    ///
    /// # Errors
    /// There was no result in time, or the command is not signed by this hotkey.
    pub async fn handle_outside(&self, request: OutsideRequest, from: Hotkey) -> Result<OutsideReply, RequestError> {
        let command = match request {
            OutsideRequest::Generation => {
                let generation = self.until_stopped(self.inner.generation(&from)).await?;
                return Ok(OutsideReply::Generation(generation));
            }
            OutsideRequest::Submit(command) => command,
        };
        let signer = match &command {
            Command::Certify(certificate) => Some(certificate.hotkey),
            Command::Envelope(envelope) if envelope.commands.len() <= COMMANDS_MAX => Some(envelope.hotkey),
            _ => None,
        };
        if signer != Some(from) {
            return Err(RequestError::NotSigned);
        }
        if let Command::Envelope(envelope) = &command {
            let check = || self.replica().read_state(|state| state.check_gap(envelope));
            if check().is_err() {
                // The previous envelope may have gone to another member.
                self.confirm_read().await?;
                if let Err(gap) = check() {
                    return Ok(OutsideReply::Executed(Reply::Envelope(Err(gap))));
                }
            }
        }
        Ok(OutsideReply::Executed(self.until_stopped(self.inner.execute(command)).await?))
    }

    /// Waits until this member has every change that was confirmed before the call.
    ///
    /// # Errors
    /// There was no leader in time, or it could not be reached.
    pub async fn confirm_read(&self) -> Result<(), RequestError> {
        self.until_stopped(self.inner.confirm_read()).await
    }

    /// Renews a lease of the store. Returns its time to live in seconds, or `None` if the lease is unknown or has expired.
    ///
    /// # Errors
    /// There was no leader in time, or it could not be reached.
    pub async fn renew_lease(&self, id: i64) -> Result<Option<i64>, RequestError> {
        self.until_stopped(self.inner.lease(id, true)).await
    }

    /// Remaining time of a lease of the store in seconds, or `None` if the lease is unknown.
    ///
    /// # Errors
    /// There was no leader in time, or it could not be reached.
    pub async fn lease_remaining(&self, id: i64) -> Result<Option<i64>, RequestError> {
        self.until_stopped(self.inner.lease(id, false)).await
    }

    async fn until_stopped<T>(
        &self,
        request: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        self.inner.stop.run_until_cancelled(request).await.unwrap_or(Err(RequestError::Stopped))
    }

    /// The replicated state of this member. The state of the leader may be newer.
    pub fn replica(&self) -> &Arc<Replica> {
        &self.inner.replica
    }

    /// Id of the group.
    pub fn cluster_id(&self) -> &str {
        &self.inner.raft.config().cluster_name
    }

    /// Node id of the current leader, under the conditions of [`Self::leader`].
    pub fn leader_id(&self) -> Option<u64> {
        self.inner.leader()?;
        self.inner.followed().map(|leader| leader.node_id)
    }

    /// Raft node id of this member.
    pub fn node_id(&self) -> u64 {
        self.inner.node_id
    }

    /// Current Raft term.
    pub fn term(&self) -> u64 {
        self.inner.term()
    }

    /// Index of the last log entry on the disk of this member.
    pub fn last_log_index(&self) -> u64 {
        self.inner.raft.data_metrics().borrow_watched().last_log.map_or(0, |last| last.index())
    }

    /// All members of the group, in the order of their node ids.
    pub fn members(&self) -> Vec<GroupMember> {
        let membership = self.inner.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let member = |(id, node): (&NodeId, &PeerNode)| GroupMember {
            node_id: *id,
            hotkey: node.hotkey,
            address: node.address.clone(),
            is_voter: voters.contains(id),
        };
        membership.nodes().map(member).collect()
    }

    /// Passes the stakes of a metagraph to this member. Call this on all members for each metagraph. The leader
    /// computes the replicated election weights from the stakes, once per epoch and when the members change.
    pub fn observe_stakes(&self, observation: StakeObservation) {
        self.inner.stakes.send_replace(Some(Arc::new(observation)));
    }

    /// Passes what the rights of callers follow from to this member. Call this on all members for each metagraph. The leader writes
    /// the roles into the log if they have changed.
    pub fn observe_access(&self, mut observation: access::Observation) {
        self.cluster_id().clone_into(&mut observation.group);
        self.inner.access.send_replace(Some(Arc::new(observation)));
    }

    /// Waits until the member stops, and returns the reason: a disk error, a bug, or [`Self::shutdown`]. After an error
    /// the member does not recover: restart the process.
    pub async fn stopped(&self) -> String {
        // Server metrics change rarely and end with openraft. The other metrics change up to 50 times per second.
        let mut server = self.inner.raft.server_metrics();
        while server.changed().await.is_ok() {}
        let metrics = self.inner.raft.metrics();
        let ended = &metrics.borrow_watched().running_state;
        ended.as_ref().err().map_or_else(|| "openraft has stopped".into(), ToString::to_string)
    }

    /// Stops the member. A leader first hands over, so that the other members do not wait for the end of its lease. The
    /// folder can be opened again afterwards.
    pub async fn shutdown(&self) {
        self.inner.shutdown().await;
    }
}

impl Inner {
    fn leader_task(&self, link: &Arc<Link>) -> LeaderTask {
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
            transfers: self.transfers.clone(),
            won: self.won.clone(),
        }
    }

    fn spawn_tasks(&self, link: &Arc<Link>) {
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
        let fallback = Fallback { raft: self.raft.clone(), timing: self.timing };
        let heartbeat = Heartbeat { raft: self.raft.clone(), timing: self.timing };
        let leases = LeaseTask { raft: self.raft.clone(), replica: self.replica.clone(), timing: self.timing };
        self.spawn(bootstrap.run());
        let campaign = self.spawn(campaigner.run());
        #[cfg(test)]
        self.campaigner.lock().replace(campaign);
        #[cfg(not(test))]
        drop(campaign);
        self.spawn(fallback.run());
        self.spawn(heartbeat.run());
        self.spawn(self.leader_task(link).run());
        self.spawn(leases.run());
    }

    /// Spawns a task that the shutdown cancels at any point, because without a quorum the task may wait for long.
    fn spawn<T: Send>(&self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        let stop = self.stop.clone();
        let spawned = self.tasks.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
        spawned.abort_handle()
    }

    pub(crate) fn membership(&self) -> Membership {
        self.raft.server_metrics().borrow_watched().membership_config.membership().clone()
    }

    pub(crate) fn link(&self) -> Result<Arc<Link>, PeerRefusal> {
        self.link.lock().clone().ok_or_else(|| PeerRefusal::Stopped("shut down".into()))
    }

    async fn handle(&self, request: PeerRequest, from: Option<Hotkey>) -> Result<ReplyBody, PeerRefusal> {
        let link = self.link()?;
        let me = link.disk.identity();
        {
            let server = self.raft.server_metrics();
            let server = server.borrow_watched();
            guard::check(&request, from, &me, server.membership_config.membership(), &link.directory)?;
        }
        if matches!(request.body, RequestBody::Append(_) | RequestBody::Snapshot(_)) {
            let bound = link.disk.bind(request.incarnation, false).await.map_err(|error| stopped(&error))?;
            if !bound {
                return Err(PeerRefusal::OtherIncarnation);
            }
        }
        match request.body {
            RequestBody::Hello => {
                let initialized = self.raft.is_initialized().await.map_err(|error| stopped(&error))?;
                Ok(ReplyBody::Hello(Hello {
                    hotkey: me.hotkey,
                    node_id: me.node_id,
                    incarnation: me.incarnation,
                    initialized,
                    timing: self.timing.profile,
                }))
            }
            RequestBody::Ping => Ok(ReplyBody::Pong),
            RequestBody::Append(append) => {
                guard::check_entries(&append, &link.disk.log)?;
                self.raft.append_entries(append).await.map(ReplyBody::Append).map_err(|error| stopped(&error))
            }
            RequestBody::Vote(vote) => {
                guard::check_term(&vote, self.term())?;
                let vote = self.transfers.authorise(vote, self.timing.heartbeat).await;
                self.raft.vote(vote).await.map(ReplyBody::Vote).map_err(|error| stopped(&error))
            }
            RequestBody::PreVote(mut vote) => {
                guard::check_term(&vote, self.term())?;
                vote.leadership_transfer = false;
                self.raft.pre_vote(vote).await.map(ReplyBody::Vote).map_err(|error| stopped(&error))
            }
            RequestBody::Snapshot(chunk) => self.take_chunk(chunk).await,
            RequestBody::TransferLeader(transfer, reason) => {
                let followed = self.raft.server_metrics().borrow_watched().vote;
                self.transfers.announce(&transfer, reason, &followed)?;
                let handled = self.raft.handle_transfer_leader(transfer).await;
                handled.map(ReplyBody::TransferLeader).map_err(|error| stopped(&error))
            }
            RequestBody::Propose { leader, proposals } => {
                Ok(ReplyBody::Proposed { refused: self.append_all(leader, proposals).await })
            }
            RequestBody::ReadIndex => Ok(ReplyBody::ReadIndex(self.read_index().await)),
            RequestBody::Lease { id, renew } => Ok(ReplyBody::Lease(self.lease_of_leader(id, renew).await)),
            RequestBody::Progress => Ok(ReplyBody::Progress(self.progress())),
        }
    }

    pub(crate) fn term(&self) -> u64 {
        self.raft.server_metrics().borrow_watched().vote.leader_id.term
    }

    async fn take_chunk(&self, chunk: SnapshotChunk) -> Result<ReplyBody, PeerRefusal> {
        if chunk.total > SNAPSHOT_BYTES_MAX {
            return Err(PeerRefusal::SnapshotSize(chunk.total));
        }
        let (inbox, vote, meta) = (self.inbox.clone(), chunk.vote, chunk.meta.clone());
        // openraft would treat an invalid snapshot as a disk error and stop.
        let receive = move || match inbox.put(&chunk)? {
            Ok(mut snapshot) => snapshot.check().map(|()| Ok(snapshot)),
            Err(next) => Ok(Err(next)),
        };
        let received = tokio::task::spawn_blocking(receive).await.map_err(io::Error::other).flatten();
        match received {
            Ok(Ok(snapshot)) => {
                let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
                installed.map(ReplyBody::SnapshotDone).map_err(|error| stopped(&error))
            }
            Ok(Err(next)) => Ok(ReplyBody::SnapshotMore(next)),
            Err(error) => {
                tracing::warn!(%error, "cannot receive a snapshot");
                Ok(ReplyBody::SnapshotMore(0))
            }
        }
    }

    fn role(&self) -> GroupRole {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        // A removed member does not learn of its removal, because the leader stops calling it.
        let listed = self.group.borrow().members.iter().any(|member| member.hotkey == self.hotkey);
        let in_contact = metrics.state == ServerState::Leader || self.contact.is_within(self.timing.lease * 2);
        let is_removed = !listed && !in_contact;
        if is_removed || membership.get_node(&self.node_id).is_none() {
            return GroupRole::None;
        }
        match metrics.state {
            ServerState::Leader => {
                let alone = membership.voter_ids().count() == 1;
                let acked = metrics.last_quorum_acked.map(|acked| acked.elapsed());
                // openraft remains leader until another member contradicts it. Without a lease it cannot commit
                // entries, and there may be a newer leader.
                if alone || acked.is_some_and(|acked| acked <= self.timing.lease) {
                    GroupRole::Leader
                } else {
                    GroupRole::Candidate
                }
            }
            ServerState::Candidate => GroupRole::Candidate,
            ServerState::Follower => GroupRole::Follower,
            ServerState::Learner | ServerState::Shutdown => GroupRole::Learner,
        }
    }

    pub(crate) fn leader(&self) -> Option<Hotkey> {
        match self.role() {
            GroupRole::Leader => return Some(self.hotkey),
            GroupRole::Candidate | GroupRole::None => return None,
            GroupRole::Follower | GroupRole::Learner => {}
        }
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        let leader = server.current_leader.filter(|_| self.contact.is_within(self.timing.lease * 2))?;
        server.membership_config.get_node(&leader).map(|node| node.hotkey)
    }

    fn status(&self) -> GroupStatus {
        let (role, leader) = (self.role(), self.leader());
        let (applied_index, state_hash, keys) = {
            let live = self.replica.live();
            (live.index, live.state.hash(), live.state.keyspace().count())
        };
        let weights = self.replica.live().state.weights().map_or_else(Vec::new, |table| {
            let body = |(hotkey, weight): (&Hotkey, &sidecar_store::Weight)| WeightBody {
                hotkey: *hotkey,
                tier: weight.tier.clone(),
                band: weight.band,
                stake: weight.stake,
            };
            table.campaign_order().into_iter().map(body).collect()
        });
        let last_log = self.raft.data_metrics().borrow_watched().last_log;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.committed_membership_config.membership();
        // Until a membership change is complete, report the previous voters, because their majority is still needed.
        let voters = membership.get_joint_config().first().cloned().unwrap_or_default();
        let hotkeys = |votes: bool| {
            let chosen = membership.nodes().filter(|(id, _)| voters.contains(id) == votes);
            let hotkeys: BTreeSet<Hotkey> = chosen.map(|(_, node)| node.hotkey).collect();
            hotkeys.into_iter().collect()
        };
        GroupStatus {
            cluster_id: self.raft.config().cluster_name.clone(),
            node_id: self.node_id,
            role,
            term: metrics.current_term,
            leader,
            problem: None,
            last_log_index: last_log.map_or(0, |last| last.index()),
            last_log_term: last_log.map_or(0, |last| last.committed_leader_id().term),
            applied_index,
            restored_index: self.restored_index,
            state_hash,
            keys,
            voters: hotkeys(true),
            learners: hotkeys(false),
            weights,
        }
    }

    async fn shutdown(&self) {
        self.stop.cancel();
        if self.role() == GroupRole::Leader {
            let order = campaign_order(&self.membership(), self.replica.live().state.weights());
            if let Some(successor) = successor(&order, self.node_id, &self.raft, self.timing) {
                let limit = self.timing.lease * HAND_OVER_LEASES;
                if let Ok(link) = self.link() {
                    let handed_over = hand_over(&self.raft, &link, successor, ElectionReason::LeaderStopped);
                    // Without a successor, the other members elect one as after a crash.
                    let _ = tokio::time::timeout(limit, handed_over).await;
                }
            }
        }
        self.tasks.close();
        self.tasks.wait().await;
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "openraft did not shut down cleanly");
        }
        let link = self.link.lock().take();
        if let Some(disk) = link.map(|link| link.disk.clone()) {
            close(disk).await;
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
        Ok(self.replica.read_state(|state| state.generation(hotkey)))
    }

    async fn submit(&self, command: Command) -> Result<Reply, RequestError> {
        self.execute(command).await
    }
}

/// Waits until this is the last handle to the disk, then closes the disk on a blocking thread, because closing waits
/// for the writer.
async fn close(mut disk: Arc<Disk>) {
    let deadline = tokio::time::Instant::now() + CLOSE_TIMEOUT;
    loop {
        match Arc::try_unwrap(disk) {
            Ok(disk) => {
                // The result contains no further information.
                let _ = tokio::task::spawn_blocking(move || drop(disk)).await;
                return;
            }
            Err(shared) if tokio::time::Instant::now() < deadline => disk = shared,
            Err(_) => {
                tracing::warn!("the log is still in use and closes when the process ends");
                return;
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn check_group(group: &GroupConfig) -> Result<(), ConsensusError> {
    let wrong = |field, value: String, expected| Err(ConsensusError::Group { field, value, expected });
    if group.cluster_id.is_empty() {
        return wrong("cluster_id", String::new(), "is empty: use a unique id for the group");
    }
    if ![3, 5, 7].contains(&group.voters) {
        return wrong("voters", group.voters.to_string(), "is not 3, 5 or 7");
    }
    Ok(())
}

fn stopped(error: &impl std::error::Error) -> PeerRefusal {
    PeerRefusal::Stopped(error.to_string())
}

#[cfg(test)]
mod tests;

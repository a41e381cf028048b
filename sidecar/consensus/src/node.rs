//! [`ConsensusManager`]: the handle to a running member of the group.
//!
//! `inner` owns the tasks. `peers` and `clients` handle requests, and `status` reports the state.

mod clients;
mod inner;
mod peers;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use sidecar_store::charter::Trust;
use sidecar_store::{Command, KeysReply, Reply, access, keyspace};
use sidecar_util::config::{GroupConfig, NetworkConfig};
use sidecar_util::consensus::{ConsensusBody, ElectionReason};
use sidecar_util::http::GroupStatus;
use sidecar_util::{Hotkey, Sign};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::client::maintenance::reserve_space;
use crate::client::requests::{ProposalTask, ReadTask, reads};
use crate::client::writer::{COMMANDS_MAX, Writer};
use crate::membership::leader::StakeObservation;
use crate::membership::owners::OwnersTask;
use crate::membership::restarts::RestartTask;
use crate::node::inner::Inner;
use crate::rpc::acknowledged::Acknowledgements;
use crate::rpc::directory::Directory;
use crate::rpc::external::{ExternalReply, ExternalRequest};
use crate::rpc::guard::Transfers;
use crate::rpc::network::{Link, Network};
use crate::rpc::snapshot_receiver::SnapshotReceiver;
use crate::rpc::transport::PeerTransport;
use crate::rpc::wire::{PeerReply, PeerRequest};
use crate::state::replica::Replica;
use crate::storage::folder;
use crate::storage::log::SimulatedDisk;
use crate::storage::log_store::LogStore;
use crate::storage::purge::PurgeTask;
use crate::storage::state_machine::Raft;
use crate::types::config::{ConsensusConfig, check_group};
use crate::types::error::{ConsensusError, RequestError};
use crate::types::timing::Timing;
use crate::types::type_config::{NodeId, PeerNode};

/// A running member of the group. Clones refer to the same member.
#[derive(Clone)]
pub struct ConsensusManager {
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

impl ConsensusManager {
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
        let (replica, proposals) = (machine.replica(), machine.proposals());
        let directory = Directory::new(group.clone(), replica.charter.clone());
        let link = Arc::new(Link {
            me: config.id(),
            netuid: config.netuid,
            trial: config.trial.clone(),
            disk: disk.clone(),
            snapshot_file: machine.snapshot_file(),
            directory: directory.clone(),
            transport,
            timing,
            hand_over_reason: Mutex::new(ElectionReason::LeaderStopped),
            acknowledgements: Acknowledgements::default(),
            performance: <_>::default(),
        });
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
            id: config.id(),
            node_id,
            folder: config.folder.clone(),
            is_outdated: false.into(),
            raft,
            restored_index: replica.applied_index(),
            replica,
            proposals,
            outbox,
            reads,
            timing,
            group,
            directory,
            obstacles: Arc::default(),
            connection_problem: Mutex::default(),
            has_turn: Arc::default(),
            contact: Arc::default(),
            transfers: Arc::new(Transfers::new()),
            won: Arc::default(),
            snapshot_receiver: Arc::new(SnapshotReceiver::new(config.folder)),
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
        inner.spawn(PurgeTask { raft: inner.raft.clone(), disk: link.disk.clone(), timing }.run());
        inner.spawn(ReadTask::new(inner.raft.clone(), link.clone(), waiting_reads).run());
        inner.spawn(reserve_space(inner.replica.clone(), link.disk.clone(), config.reserve_bytes));
        let inner = Arc::new(inner);
        inner.spawn(inner.clone().report_space(link.disk.clone()));
        Ok(Self { inner })
    }

    /// Lets this member take part in a group with several owners. Call this once.
    ///
    /// On the founder's validators, `key` signs the members and rules in `network`. While `restart` is true, the member
    /// waits in the restart queue, and [`Self::status`] shows when it may restart.
    pub fn share(
        &self,
        key: Arc<dyn Sign>,
        network: watch::Receiver<Arc<NetworkConfig>>,
        restart: watch::Receiver<bool>,
    ) {
        let inner = &self.inner;
        let Ok(link) = inner.link() else { return };
        let owners = OwnersTask {
            raft: inner.raft.clone(),
            link,
            replica: inner.replica.clone(),
            contact: inner.contact.clone(),
            member: inner.clone(),
            key,
            network,
            obstacles: inner.obstacles.clone(),
        };
        let restarts = RestartTask {
            member: inner.clone(),
            node_id: inner.node_id,
            replica: inner.replica.clone(),
            timing: inner.timing,
            is_wanted: restart,
            has_turn: inner.has_turn.clone(),
        };
        inner.spawn(owners.run());
        inner.spawn(restarts.run());
    }

    /// Handles a request of another member. `from` is the hotkey of the sender, if the transport has verified one. The
    /// hotkey prevents a member from sending messages in the name of another member.
    pub async fn handle(&self, request: PeerRequest, from: Option<Hotkey>) -> PeerReply {
        let wants_flushes = request.faults.is_some();
        let mut reply = self.inner.handle(request, from).await.map_or_else(PeerReply::from, PeerReply::from);
        if wants_flushes {
            reply.flushes = self.inner.link().ok().map(|link| link.disk.log.flushes());
        }
        reply
    }

    /// Returns the status of the group as this member sees it. This is cheap, and never waits.
    pub fn status(&self) -> GroupStatus {
        self.inner.status()
    }

    /// Returns the ranking of all members, with the reasons for their roles. Waits at most one leader lease for the
    /// leader's reply.
    pub async fn ranking(&self) -> ConsensusBody {
        self.inner.ranking().await
    }

    /// Number of elections that this member has won since its start, by reason.
    pub fn elections_won(&self) -> BTreeMap<ElectionReason, u64> {
        self.inner.won.lock().by_reason.clone()
    }

    /// Returns whether the leader accepts writes and lease renewals that this member forwards for other hotkeys. A
    /// member that does not belong to the group's founder needs the right to vote for this.
    pub fn may_forward(&self) -> bool {
        self.inner.trust(&self.inner.id.hotkey) > Trust::Learner
    }

    /// Number of commands that this member has proposed for its clients since its start.
    pub fn proposals(&self) -> u64 {
        self.inner.proposals.count()
    }

    /// Returns the number of log flushes since this member started, and their total duration. `None` after the
    /// shutdown.
    pub fn flushes(&self) -> Option<(u64, Duration)> {
        let flushes = self.inner.link().ok()?.disk.log.flushes();
        Some((flushes.count, Duration::from_micros(flushes.time_us)))
    }

    /// The simulated disk of a test. `None` during the shutdown.
    pub(crate) fn simulated_disk(&self) -> Option<Arc<SimulatedDisk>> {
        Some(self.inner.link().ok()?.disk.log.simulated_disk())
    }

    /// Whether the log is being written.
    pub(crate) fn is_flushing(&self) -> bool {
        self.inner.link().is_ok_and(|link| link.disk.log.is_flushing())
    }

    /// Returns the hotkey of the current leader. `None` if this member knows no leader, or has not heard from the
    /// leader for too long.
    pub fn leader(&self) -> Option<Hotkey> {
        self.inner.leader()
    }

    /// Returns whether this member accepts connections from a hotkey. The hotkey must be in the member list, or still
    /// be part of the Raft membership.
    ///
    /// A validator that is being deleted leaves the list first. Until it has left the group, the others may need its vote, and it
    /// may have to hand over leadership.
    pub fn accepts(&self, hotkey: &Hotkey) -> bool {
        self.inner.directory.contains(hotkey) || self.inner.membership().nodes().any(|(_, node)| node.hotkey == *hotkey)
    }

    /// Executes a command with the store's own authority rather than a caller's permissions, and returns the keyspace's
    /// reply. This can be called on any member.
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

    /// Executes a [`Command::RestorePart`] on all members. See [`sidecar_store::backup`].
    ///
    /// # Errors
    /// There was no result in time.
    pub async fn restore(&self, block: Command) -> Result<KeysReply, RequestError> {
        self.change_keys(block).await
    }

    async fn change_keys(&self, command: Command) -> Result<KeysReply, RequestError> {
        match self.until_stopped(self.inner.execute(command)).await? {
            Reply::Keys(reply) => Ok(reply),
            _ => Err(RequestError::Stopped),
        }
    }

    /// Returns a writer through which clients change the store with the permissions of the hotkey in `key`.
    pub fn writer(&self, key: Arc<dyn Sign>) -> Writer {
        let (writer, sending) = Writer::new(self.inner.clone(), key);
        self.inner.spawn(sending);
        writer
    }

    /// Handles a request from a client outside the group. `from` is the hotkey that the transport has verified.
    ///
    /// # Errors
    /// There was no result in time, or the command is not signed by this hotkey.
    pub async fn handle_external(&self, request: ExternalRequest, from: Hotkey) -> Result<ExternalReply, RequestError> {
        let command = match request {
            ExternalRequest::Generation => {
                self.confirm_read().await?;
                return Ok(ExternalReply::Generation(self.replica().read_state(|state| state.generation(from.into()))));
            }
            ExternalRequest::Submit(command) => command,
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
                    return Ok(ExternalReply::Executed(Reply::Envelope(Err(gap))));
                }
            }
        }
        Ok(ExternalReply::Executed(self.until_stopped(self.inner.execute(command)).await?))
    }

    /// Waits until this member has applied every change that was committed before the call.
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

    /// Returns the Raft node id of the current leader. `None` whenever [`Self::leader`] returns `None`.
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

    /// Passes the data from which callers' permissions are derived to this member. Call this on all members for each
    /// metagraph. The leader writes the roles to the log if they have changed.
    pub fn observe_access(&self, mut observation: access::Observation) {
        self.cluster_id().clone_into(&mut observation.group);
        self.inner.access.send_replace(Some(Arc::new(observation)));
    }

    /// Passes the reason why the transport cannot connect to the other members, or `None`. The status reports it while
    /// this member has no leader.
    pub fn observe_connections(&self, problem: Option<String>) {
        *self.inner.connection_problem.lock() = problem;
    }

    /// Waits until the member stops, and returns the reason: a disk error, an outdated disk, a bug, or
    /// [`Self::shutdown`]. After an error the member does not recover: shut it down, and start it again.
    pub async fn stopped(&self) -> String {
        // Server metrics change rarely and end with openraft. The other metrics change up to 50 times per second.
        let mut server = self.inner.raft.server_metrics();
        while server.changed().await.is_ok() {}
        if let Some(problem) = self.inner.outdated_problem() {
            return problem;
        }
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

#[cfg(test)]
mod tests;

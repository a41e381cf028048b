//! The store member in this process: either standalone and in memory, or part of a group.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::Rng as _;
use sidecar_consensus::{
    ConsensusManager, ExternalReply, ExternalRequest, Hold, Replica, RequestError, StateFile, Watchers,
};
use sidecar_etcd_api::etcdserverpb::{self as pb, ResponseHeader};
use sidecar_store::access::AccessTable;
use sidecar_store::envelope::Envelope;
use sidecar_store::keyspace::{Command, Keyspace, KeyspaceError, Range, RangeReader, Reply};
use sidecar_store::{KeysReply, ReplicatedState, backup};
use sidecar_util::access::StoreRole;
use sidecar_util::{Hotkey, random};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::limits::bandwidth::Shares;
use crate::limits::connection_memory::Memory;
use crate::limits::local_memory::MemoryBudget;
use crate::limits::pod_memory::PodMemory;
use crate::limits::rates::Rates;
use crate::protocol::convert::{cluster_id, rejection};
use crate::protocol::errors::{failure, not_signed};
use crate::store::clients::{Caller, Clients};

/// Time that a request waits for the first block of the chain, from which the roles are derived.
const CHAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for a client to take a large response. Until then, the store keeps the history that the response needs.
const READ_TIMEOUT: Duration = Duration::from_mins(10);

/// Settings of a store.
#[derive(Debug)]
pub struct Settings {
    /// Name of the member, which clients show.
    pub name: String,
    /// URLs at which clients reach the member.
    pub client_urls: Vec<String>,
    /// Size in bytes at which a standalone store refuses new values. A group replicates its size.
    pub quota_bytes: u64,
    /// The clients. Their permissions depend on this.
    pub clients: Clients,
}

/// A member of the store.
#[derive(Debug)]
pub struct Member {
    pub(crate) settings: Settings,
    cluster_id: u64,
    pub(crate) id: u64,
    replica: Arc<Replica>,
    log: Log,
    pub(crate) rates: Rates,
    /// Memory for the bodies of clients outside the group.
    pub(crate) memory: Arc<Memory>,
    pub(crate) shares: Shares,
    /// Memory for all other clients, and for their large messages.
    pub(crate) pod_memory: Arc<PodMemory>,
    pub(crate) budget: MemoryBudget,
    /// The queue of requests that visit many keys.
    pub(crate) scans: tokio::sync::Mutex<()>,
    /// Ends the watches and keep-alives, which would otherwise never end.
    pub(crate) stopping: CancellationToken,
}

/// What decides the order of all commands.
enum Log {
    /// The lock of the replica. Contains the number of commands so far.
    Standalone(AtomicU64),
    Group(ConsensusManager),
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if let Self::Standalone(_) = self { "Standalone" } else { "Group" })
    }
}

/// Where the member is in the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Position {
    pub(crate) term: u64,
    /// Id of the leader, 0 if there is none.
    pub(crate) leader: u64,
    pub(crate) last_index: u64,
    pub(crate) applied_index: u64,
}

impl Member {
    /// An empty store with one member, in memory.
    pub fn new(settings: Settings) -> Self {
        let mut random = random::generator();
        let [cluster_id, id] = std::array::from_fn(|_| random.random_range(1..=u64::MAX));
        let replica = Arc::new(Replica::default());
        replica.apply(0, Some(sidecar_store::Command::Upgrade));
        replica.apply(0, Some(sidecar_store::Command::Resize { bytes: settings.quota_bytes }));
        if let Clients::Users(users) = &settings.clients {
            replica.apply(0, Some(sidecar_store::Command::ReplaceAccess(users.table.clone())));
        }
        Self::with(settings, (cluster_id, id), replica, Log::Standalone(AtomicU64::new(0)))
    }

    /// A member of a group. All members have the same keys.
    pub fn of_group(settings: Settings, consensus: ConsensusManager) -> Self {
        let ids = (cluster_id(consensus.cluster_id()), consensus.node_id());
        Self::with(settings, ids, consensus.replica().clone(), Log::Group(consensus))
    }

    fn with(settings: Settings, (cluster_id, id): (u64, u64), replica: Arc<Replica>, log: Log) -> Self {
        Self {
            settings,
            cluster_id,
            id,
            replica,
            log,
            rates: Rates::default(),
            memory: Arc::default(),
            shares: Shares::default(),
            pod_memory: Arc::default(),
            budget: MemoryBudget::default(),
            scans: tokio::sync::Mutex::default(),
            stopping: CancellationToken::new(),
        }
    }

    /// Whether a hotkey is registered on the subnet, or named by the Network.
    pub fn is_named(&self, hotkey: &Hotkey) -> bool {
        self.read_state(|state| state.access().is_some_and(|table| table.is_named(&hotkey.to_string())))
    }

    /// Ends [`crate::serve`].
    pub fn stop(&self) {
        self.stopping.cancel();
    }

    /// Executes a command of a caller on all members, and returns after it took effect on this one.
    pub(crate) async fn propose(&self, caller: &Caller, command: Command) -> Result<Reply, Status> {
        let reply = self.execute(caller, command).await?;
        self.forget_old_history().await;
        Ok(reply)
    }

    /// Executes a request of a hotkey outside the group.
    pub(crate) async fn execute_signed(&self, request: ExternalRequest, from: Hotkey) -> Result<ExternalReply, Status> {
        let Log::Group(consensus) = &self.log else { return Err(Status::unimplemented("the store has no group")) };
        let reply = consensus.handle_external(request, from).await.map_err(failure)?;
        self.forget_old_history().await;
        Ok(reply)
    }

    /// Compacts the history while the group has members of an earlier release. In later versions of the state, members
    /// compact when they apply the log.
    async fn forget_old_history(&self) {
        if let Some(revision) = self.read_state(ReplicatedState::due_compaction) {
            // Another client may have done the same in the meantime.
            let _ = self.execute(&None, Command::Compact { revision }).await;
        }
    }

    /// Executes a command with the next block of a snapshot.
    pub(crate) async fn add_block(&self, block: sidecar_store::Command) -> Result<KeysReply, Status> {
        match &self.log {
            Log::Standalone(index) => self.apply(index, block),
            Log::Group(consensus) => consensus.restore(block).await.map_err(failure),
        }
    }

    /// Applies a command of a single member.
    fn apply(&self, index: &AtomicU64, command: sidecar_store::Command) -> Result<KeysReply, Status> {
        let index = index.fetch_add(1, Ordering::Relaxed) + 1;
        match self.replica.apply(index, Some(command)) {
            sidecar_store::Reply::Keys(reply) => Ok(reply),
            _ => Err(Status::internal("the store returned the result of another command")),
        }
    }

    async fn execute(&self, caller: &Caller, command: Command) -> Result<Reply, Status> {
        let caller = caller.as_deref().map(str::to_owned);
        let reply = match &self.log {
            Log::Standalone(index) => {
                let command = match caller {
                    Some(caller) => sidecar_store::Command::Request { caller, command },
                    None => sidecar_store::Command::Keys(command),
                };
                self.apply(index, command)?
            }
            Log::Group(consensus) => match &self.settings.clients {
                Clients::Hotkey(writer) if caller.is_some() => writer.execute(command).await,
                Clients::Outside if caller.is_some() => return Err(not_signed()),
                _ => consensus.execute(command).await,
            }
            .map_err(failure)?,
        };
        reply.map_err(rejection)
    }

    /// Returns when this member has every change that was answered before the call. A single member always has.
    pub(crate) async fn confirm_read(&self) -> Result<(), Status> {
        match &self.log {
            Log::Standalone(_) => Ok(()),
            Log::Group(consensus) => consensus.confirm_read().await.map_err(failure),
        }
    }

    /// Reads the keys. No change is made until `read` returns.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Keyspace) -> T) -> T {
        self.replica.read(read)
    }

    /// Reads a file with all keys in parts.
    pub(crate) fn backup(&self) -> StateFile {
        self.replica.file(Some(READ_TIMEOUT), |state| backup::read(state.keyspace()))
    }

    /// Starts to read keys one after the other.
    pub(crate) fn read_range(&self, range: &Range) -> Result<(Arc<Hold>, RangeReader), Status> {
        let (hold, reader) = self.replica.hold(Some(READ_TIMEOUT), |state| {
            let reader = state.keyspace().read_range(range);
            (reader.as_ref().map_or(i64::MAX, RangeReader::oldest), reader)
        });
        Ok((hold, reader.map_err(rejection)?))
    }

    /// Reads keys together with the callers' permissions. No change is made until `read` returns.
    pub(crate) fn read_state<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> T {
        self.replica.read_state(read)
    }

    /// Waits until the group has read the chain, if the role of a caller depends on this. Gives up after some time.
    pub(crate) async fn until_role_is_known(&self, caller: &str) {
        let is_known = |table: &Arc<AccessTable>| table.block > 0 || table.callers.contains_key(caller);
        if !self.read_state(|state| state.access().is_some_and(is_known)) {
            let _ = tokio::time::timeout(CHAIN_TIMEOUT, self.replica.until_chain_is_read()).await;
        }
    }

    /// The reply to an envelope that has already taken effect.
    pub(crate) fn repeated(&self, envelope: &Envelope) -> sidecar_store::Reply {
        self.replica.repeated(envelope)
    }

    pub(crate) fn count_denial(&self, role: StoreRole) {
        self.replica.count_denial(role);
    }

    /// Changes the table of watchers. No change is made until `update` returns.
    pub(crate) fn update_watchers<T>(&self, update: impl FnOnce(&ReplicatedState, &mut Watchers) -> T) -> T {
        self.replica.update_watchers(update)
    }

    /// Rejects a request that could add data while the store is full. Deletes and reads are always possible.
    pub(crate) fn check_space(&self) -> Result<(), Status> {
        if self.full_members().is_empty() { Ok(()) } else { Err(rejection(KeyspaceError::NoSpace)) }
    }

    /// The members that have no space for new data.
    pub(crate) fn full_members(&self) -> Vec<u64> {
        let mut full = self.replica.alarms();
        if self.read_state(ReplicatedState::is_full) && !full.contains(&self.id) {
            full.push(self.id);
        }
        full
    }

    pub(crate) fn position(&self) -> Position {
        let applied_index = self.replica.applied_index();
        match &self.log {
            // A single member leads in one term forever.
            Log::Standalone(_) => Position { term: 1, leader: self.id, last_index: applied_index, applied_index },
            Log::Group(consensus) => Position {
                term: consensus.term(),
                leader: consensus.leader_id().unwrap_or(0),
                last_index: consensus.last_log_index(),
                applied_index,
            },
        }
    }

    pub(crate) fn check_leader(&self) -> Result<(), Status> {
        if self.position().leader == 0 { Err(failure(RequestError::NoLeader)) } else { Ok(()) }
    }

    /// All members. Clients reach only this one, because the others serve the containers of their own pods.
    pub(crate) fn members(&self) -> Vec<pb::Member> {
        let Settings { name, client_urls, .. } = &self.settings;
        let me = pb::Member { id: self.id, name: name.clone(), client_ur_ls: client_urls.clone(), ..<_>::default() };
        let Log::Group(consensus) = &self.log else { return vec![me] };
        let member = |member: sidecar_consensus::GroupMember| {
            let is_me = member.node_id == self.id;
            pb::Member {
                id: member.node_id,
                name: if is_me { name.clone() } else { member.hotkey.to_string() },
                peer_ur_ls: vec![format!("https://{}", member.address)],
                client_ur_ls: if is_me { client_urls.clone() } else { Vec::new() },
                is_learner: !member.is_voter,
            }
        };
        consensus.members().into_iter().map(member).collect()
    }

    /// Returns the header of a response. `revision` is 0 in responses that have nothing to do with keys.
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        let raft_term = if let Log::Group(consensus) = &self.log { consensus.term() } else { 1 };
        ResponseHeader { cluster_id: self.cluster_id, member_id: self.id, revision, raft_term }
    }

    /// Renews a lease. Returns its time to live, or `None` if the lease is unknown or has expired.
    pub(crate) async fn renew_lease(&self, id: i64) -> Result<Option<i64>, Status> {
        match &self.log {
            Log::Standalone(_) => Ok(self.replica.renew_lease(id)),
            Log::Group(consensus) => consensus.renew_lease(id).await.map_err(failure),
        }
    }

    /// Whether this member can pass on the changes of clients outside the group.
    pub(crate) fn may_forward(&self) -> bool {
        match &self.log {
            Log::Standalone(_) => true,
            Log::Group(consensus) => consensus.may_forward(),
        }
    }

    /// Remaining time of a lease in seconds.
    pub(crate) async fn lease_remaining(&self, id: i64) -> Result<Option<i64>, Status> {
        match &self.log {
            Log::Standalone(_) => Ok(self.replica.lease_remaining(id)),
            Log::Group(consensus) => consensus.lease_remaining(id).await.map_err(failure),
        }
    }

    /// Revokes leases when they expire. In a group, the leader does this. Never returns.
    pub(crate) async fn expire_leases(&self) {
        while let Log::Standalone(_) = &self.log {
            for id in self.replica.expired_leases().await {
                // A client may have revoked the lease in the meantime.
                let _ = self.propose(&None, Command::RevokeLease { id }).await;
            }
        }
        std::future::pending::<()>().await;
    }
}

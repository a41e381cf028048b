//! The store member in this process: either standalone and in memory, or part of a group.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt as _;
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

/// Maximum time that a request waits for the group to read its first block from the chain, which determines the
/// callers' roles.
const CHAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum time for a client to read a large response. The store retains the history that the response needs for this
/// long.
const READ_TIMEOUT: Duration = Duration::from_mins(10);

/// Settings of a store.
#[derive(Debug)]
pub struct Settings {
    /// Name of the member, which clients show.
    pub name: String,
    /// URLs at which clients reach the member.
    pub client_urls: Vec<String>,
    /// Size at which a standalone store refuses new values, in bytes. A group uses its replicated size limit instead.
    pub quota_bytes: u64,
    /// How clients are identified, which determines their permissions.
    pub clients: Clients,
    /// The secret with which a client shows that it is an administrator, and not the subnet's code.
    pub administrator_token: Option<String>,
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
    /// The renewals and revocations of leases by clients outside the group, which their other requests must not delay.
    pub(crate) lease_rates: Rates,
    /// The queue of the pod's requests that wait for the rate limit.
    pub(crate) rate_queue: tokio::sync::Mutex<()>,
    /// Memory budget for the connections and messages of clients outside the group.
    pub(crate) memory: Arc<Memory>,
    pub(crate) shares: Shares,
    /// Memory budget for local clients. Their large messages also count against `budget`.
    pub(crate) pod_memory: Arc<PodMemory>,
    pub(crate) budget: MemoryBudget,
    /// The queue of requests that visit many keys.
    pub(crate) scans: tokio::sync::Mutex<()>,
    /// Ends the watches and keep-alives, which would otherwise never end.
    pub(crate) stopping: CancellationToken,
}

/// The mechanism that puts all commands in order: a local lock, or the group's Raft log.
enum Log {
    /// A standalone store, where the replica's lock orders the commands. Contains the number of commands so far.
    Standalone(AtomicU64),
    Group(ConsensusManager),
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if let Self::Standalone(_) = self { "Standalone" } else { "Group" })
    }
}

/// The member's Raft term, leader and log indexes.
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
        while let Some(upgrade) = replica.read_state(ReplicatedState::next_upgrade) {
            replica.apply(0, Some(upgrade));
        }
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
            lease_rates: Rates::default(),
            rate_queue: tokio::sync::Mutex::default(),
            memory: Arc::default(),
            shares: Shares::default(),
            pod_memory: Arc::default(),
            budget: MemoryBudget::default(),
            scans: tokio::sync::Mutex::default(),
            stopping: CancellationToken::new(),
        }
    }

    /// Returns whether a hotkey is registered on the subnet, or is named in the Network resource.
    pub fn is_named(&self, hotkey: &Hotkey) -> bool {
        self.read_state(|state| state.access().is_some_and(|table| table.is_named(&hotkey.to_string())))
    }

    /// Ends [`crate::serve`].
    pub fn stop(&self) {
        self.stopping.cancel();
    }

    /// Executes a request of a hotkey outside the group.
    pub(crate) async fn execute_signed(&self, request: ExternalRequest, from: Hotkey) -> Result<ExternalReply, Status> {
        let Log::Group(consensus) = &self.log else { return Err(Status::unimplemented("the store has no group")) };
        consensus.handle_external(request, from).await.map_err(failure)
    }

    /// Executes a restore command, which carries the next block of a backup file.
    pub(crate) async fn add_block(&self, block: sidecar_store::Command) -> Result<KeysReply, Status> {
        match &self.log {
            Log::Standalone(index) => self.apply(index, block),
            Log::Group(consensus) => consensus.restore(block).await.map_err(failure),
        }
    }

    /// Applies a command directly to a standalone store.
    fn apply(&self, index: &AtomicU64, command: sidecar_store::Command) -> Result<KeysReply, Status> {
        let index = index.fetch_add(1, Ordering::Relaxed) + 1;
        match self.replica.apply(index, Some(command)) {
            sidecar_store::Reply::Keys(reply) => Ok(reply),
            _ => Err(Status::internal("the store returned the result of another command")),
        }
    }

    /// Executes a command of a caller on all members, and returns after it took effect on this one.
    pub(crate) async fn propose(&self, caller: &Caller, command: Command) -> Result<Reply, Status> {
        let reply = match &self.log {
            Log::Standalone(index) => {
                let command = match caller {
                    Some(caller) => sidecar_store::Command::Request { caller: caller.to_string(), command },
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

    /// Waits until this member has applied every change that was acknowledged before the call. A standalone store
    /// returns at once.
    pub(crate) async fn confirm_read(&self) -> Result<(), Status> {
        match &self.log {
            Log::Standalone(_) => Ok(()),
            Log::Group(consensus) => consensus.confirm_read().await.map_err(failure),
        }
    }

    /// Calls `read` with the keyspace. The state cannot change until `read` returns.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Keyspace) -> T) -> T {
        self.replica.read(read)
    }

    /// Starts a backup of all keys, and returns an iterator over the parts of the file.
    pub(crate) fn backup(&self) -> StateFile {
        self.replica.file(Some(READ_TIMEOUT), |state| backup::read(state.keyspace()))
    }

    /// Starts to read a range key by key. Returns a `Hold` that retains the history for the read, and the reader.
    pub(crate) fn read_range(&self, range: &Range) -> Result<(Arc<Hold>, RangeReader), Status> {
        let (hold, reader) = self.replica.hold(Some(READ_TIMEOUT), |state| {
            let reader = state.keyspace().read_range(range);
            (reader.as_ref().map_or(i64::MAX, RangeReader::oldest), reader)
        });
        Ok((hold, reader.map_err(rejection)?))
    }

    /// Calls `read` with the whole state, including the callers' permissions. The state cannot change until `read`
    /// returns.
    pub(crate) fn read_state<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> T {
        self.replica.read_state(read)
    }

    /// Waits until the group has read the chain, unless the caller's role is already known. Gives up after
    /// `CHAIN_TIMEOUT`.
    pub(crate) async fn until_role_is_known(&self, caller: &str) {
        let is_known = |table: &Arc<AccessTable>| table.block > 0 || table.callers.contains_key(caller);
        if !self.read_state(|state| state.access().is_some_and(is_known)) {
            let _ = tokio::time::timeout(CHAIN_TIMEOUT, self.replica.until_chain_is_read()).await;
        }
    }

    /// Returns the reply to an envelope (signed batch) that a client has resent after it took effect.
    pub(crate) fn repeated(&self, envelope: &Envelope) -> sidecar_store::Reply {
        self.replica.repeated(envelope)
    }

    pub(crate) fn count_denial(&self, role: StoreRole) {
        self.replica.count_denial(role);
    }

    /// Calls `update` to modify the table of watchers. The state cannot change until `update` returns.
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

    /// Returns all members of the group. Only this member is listed with client URLs, because each member serves the
    /// containers of its own pod.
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

//! Runs this validator's member of the Raft group: consensus, the underlying peer service, liveness probes, and the
//! store for the pod's containers.
//!
//! [`rpc`] and [`tls`] connect the members. `store_clients` and `store_tls` admit other store clients on the same port.
//!
//! The member starts once the network file contains a group, which can be long after the sidecar has started.
//!
//! The group runs on a dedicated thread. A write passes through a dozen short tasks, and waking another thread would
//! cost more than running such a task. Load on the store also cannot delay the signer or the health checks, which run
//! on the shared threads. No task may block the group's thread for long.
//!
//! A fault in the group does not stop the signer or the API. It is reported in the status, and the member restarts. The
//! group has its own directory on the volume, so repairing the group never touches the signer's journal.

mod clocks;
mod store_clients;
mod store_tls;
mod thread;

pub(crate) mod rpc;
pub(crate) mod store_socket;
pub(crate) mod tls;

use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use async_trait::async_trait;
use bytes::Bytes;
use sidecar_consensus::{
    ConsensusConfig, ConsensusError, ConsensusManager, PeerReply, PeerRequest, PeerTransport, TransportError, Writer,
};
use sidecar_etcd::{Clients, Member as StoreMember, Settings as StoreSettings};
use sidecar_util::config::{GroupConfig, Member, NetworkConfig, NodeSettings, SidecarTrial};
use sidecar_util::http::GroupStatus;
use sidecar_util::{Hotkey, MemberId, Sign, SignError};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::subnet::Subnet;
use rpc::{PeerClient, PeerHandler};
use store_socket::{BoundSocket, StoreSocket};
use tls::{Accepts, IdentityError, PeerTls};

/// Interval between liveness probes of each group member.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Timeout for a member's response to a liveness probe.
const PROBE_DEADLINE: Duration = Duration::from_secs(3);

/// How long a member may be silent before it counts as inactive, unless its axon answers. Three probes have failed by
/// then.
const SILENCE: Duration = Duration::from_secs(15);

/// Maximum time allowed for open calls from other members to finish during shutdown.
const GRACE: Duration = Duration::from_secs(3);

/// Delay before asking the remote signer again to sign this member's TLS certificate.
const IDENTITY_RETRY: Duration = Duration::from_secs(5);

/// Pause after a fault of the group, before this member starts again.
const RETRY: Duration = Duration::from_secs(10);

/// Default size limit of the store, which applies until the group has replicated a different limit.
const STORE_BYTES: u64 = (sidecar_util::access::SIZE_MIB_DEFAULT as u64) << 20;

/// Free space on the volume below which the store refuses new values. It leaves room for a log, two snapshots and the
/// signer's journal.
pub(crate) const RESERVE_BYTES: u64 = 3 * STORE_BYTES;

/// The state of this sidecar's membership in the validators' Raft group.
#[derive(Clone, Default)]
pub(crate) enum GroupMember {
    /// The Network has no group yet, or this is the sidecar of a miner.
    #[default]
    Absent,
    /// The member is running. All of its writes must use this one writer, because the group knows only one signing key
    /// for each member.
    Running(ConsensusManager, Writer),
    /// The member cannot run. The status contains the reason.
    Failed(Arc<GroupStatus>),
}

impl GroupMember {
    pub(crate) fn running(&self) -> Option<&ConsensusManager> {
        match self {
            Self::Running(consensus, _) => Some(consensus),
            Self::Absent | Self::Failed(_) => None,
        }
    }

    pub(crate) fn status(&self) -> Option<GroupStatus> {
        match self {
            Self::Absent => None,
            Self::Running(consensus, _) => Some(consensus.status()),
            Self::Failed(status) => Some((**status).clone()),
        }
    }

    fn failed(group: &GroupConfig, error: &anyhow::Error) -> Self {
        let on_disk = match error.downcast_ref() {
            Some(ConsensusError::ForeignCluster { found, .. }) => found,
            _ => &group.cluster_id,
        };
        let problem = Some(format!("{error:#}"));
        Self::Failed(Arc::new(GroupStatus { cluster_id: on_disk.clone(), problem, ..GroupStatus::default() }))
    }
}

/// Arguments of [`run`].
pub(crate) struct GroupParts {
    /// The hotkey, which signs the TLS certificates and the charter (the members and rules of a group with several
    /// owners).
    pub(crate) key: Arc<dyn Sign>,
    pub(crate) replica: u8,
    pub(crate) settings: watch::Receiver<Arc<NodeSettings>>,
    pub(crate) trial: watch::Receiver<Arc<SidecarTrial>>,
    pub(crate) administrator_token: Option<String>,
    /// The sidecar's data directory. The group uses its own subdirectory.
    pub(crate) data_dir: PathBuf,
    /// Accepts connections of the other members.
    pub(crate) listener: TcpListener,
    /// Unix socket of the store. It exists while this member runs, unless the containers use a remote store.
    pub(crate) store_socket: StoreSocket,
    /// The directory with the TLS certificate that is presented to store clients that authenticate with a token.
    pub(crate) store_tls_dir: Option<PathBuf>,
    /// The channel on which this member's state is published.
    pub(crate) member: watch::Sender<GroupMember>,
}

/// Takes part in the group until `stop`. Waits first until the Network has a group.
///
/// A fault of the group is reported in the status, and the member starts again. It never stops the sidecar, because signer and
/// API do not need the group.
pub(crate) async fn run(subnet: Arc<Subnet>, parts: GroupParts, stop: CancellationToken) -> anyhow::Result<()> {
    let shared = Handle::current();
    // Stop the group's thread when this function exits, even by a panic, because the shared runtime waits for that
    // thread before it shuts down.
    let _stop_thread = stop.clone().drop_guard();
    let thread = tokio::task::spawn_blocking(move || {
        let mut networks = subnet.network.clone();
        loop {
            let panic = match thread::block_on(run_with_retries(subnet.clone(), &parts, shared.clone(), stop.clone())) {
                Ok(ended) => return ended,
                Err(panic) => panic,
            };
            error!(error = format!("{panic:#}"), "this validator does not take part in the group: will retry");
            let group = networks.borrow_and_update().group.clone();
            parts.member.send_replace(group.map_or(GroupMember::Absent, |group| GroupMember::failed(&group, &panic)));
            shared.block_on(stop.run_until_cancelled(async { tokio::time::timeout(RETRY, networks.changed()).await }));
        }
    });
    thread.await?
}

async fn run_with_retries(
    subnet: Arc<Subnet>,
    parts: &GroupParts,
    shared: Handle,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    subnet.metrics.set_group_runtime(Handle::current());
    let mut networks = subnet.network.clone();
    let listener = parts.listener.as_fd().try_clone_to_owned().context("--peer-listen")?.into();
    while let Some(Ok(group)) = stop.run_until_cancelled(named_group(&mut networks)).await {
        let run = Run {
            key: &parts.key,
            replica: parts.replica,
            settings: &parts.settings,
            trial: &parts.trial,
            administrator_token: parts.administrator_token.as_ref(),
            data_dir: &parts.data_dir,
            listener: &listener,
            store_socket: &parts.store_socket,
            store_tls_dir: parts.store_tls_dir.as_ref(),
            state: &parts.member,
            shared: &shared,
        };
        let Err(error) = run.take_part(&subnet, group.clone(), &mut networks, &stop).await else { continue };
        error!(error = format!("{error:#}"), "this validator does not take part in the group: will retry");
        parts.member.send_replace(GroupMember::failed(&group, &error));
        let pause = tokio::time::timeout(RETRY, networks.changed());
        let _ = stop.run_until_cancelled(pause).await;
    }
    Ok(())
}

/// The resources that the group member uses from one start until it stops or fails.
struct Run<'a> {
    key: &'a Arc<dyn Sign>,
    replica: u8,
    settings: &'a watch::Receiver<Arc<NodeSettings>>,
    trial: &'a watch::Receiver<Arc<SidecarTrial>>,
    administrator_token: Option<&'a String>,
    data_dir: &'a Path,
    listener: &'a std::net::TcpListener,
    store_socket: &'a StoreSocket,
    store_tls_dir: Option<&'a PathBuf>,
    state: &'a watch::Sender<GroupMember>,
    /// The runtime of the rest of the sidecar.
    shared: &'a Handle,
}

impl Run<'_> {
    /// Takes part in one group until `stop`, or until the network file contains another group.
    async fn take_part(
        &self,
        subnet: &Arc<Subnet>,
        group: GroupConfig,
        networks: &mut watch::Receiver<Arc<NetworkConfig>>,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let cluster_id = group.cluster_id.clone();
        let (group, followed) = watch::channel(group);
        let (listed, member) = (followed.clone(), self.state.subscribe());
        let accepts = move |hotkey: &Hotkey| match member.borrow().running() {
            Some(consensus) => consensus.accepts(hotkey),
            None => listed.borrow().members.iter().any(|member| member.hotkey == *hotkey),
        };
        let creating = identity(self.key, &cluster_id, Arc::new(accepts));
        let Some(tls) = stop.run_until_cancelled(creating).await else { return Ok(()) };
        let tls = tls.context("cannot create the TLS identity of the peer service")?;
        let listener = TcpListener::from_std(self.listener.try_clone()?)?;
        let me = MemberId { hotkey: subnet.hotkey, replica: self.replica };
        let peers = Arc::new(Peers { me, subnet: subnet.clone(), client: PeerClient::new(tls.clone()) });

        let config = ConsensusConfig {
            folder: self.data_dir.join("group"),
            hotkey: me.hotkey,
            replica: me.replica,
            netuid: networks.borrow().netuid,
            reserve_bytes: RESERVE_BYTES,
            trial: self.trial.clone(),
        };
        let consensus = ConsensusManager::start(config, peers.clone(), followed.clone()).await?;
        let writer = consensus.writer(self.key.clone());
        self.state.send_replace(GroupMember::Running(consensus.clone(), writer.clone()));
        let (restart, is_wanted) = watch::channel(false);
        consensus.share(self.key.clone(), networks.clone(), is_wanted);
        let mut store = None;

        let serving_stop = CancellationToken::new();
        let handler = Arc::new(Service { peers: peers.clone(), consensus: consensus.clone() });
        let settings = settings(self.key, Vec::new(), Clients::Outside);
        let outside = Arc::new(StoreMember::of_group(settings, consensus.clone()));
        let (folder, shared) = (self.store_tls_dir.cloned(), self.shared.clone());
        let serving = rpc::serve(listener, tls.clone(), folder, handler, outside.clone(), shared, serving_stop.clone());
        let mut serving = tokio::spawn(serving);
        let probing = tokio::spawn(peers.clone().probe(followed, consensus.clone(), serving_stop.clone()));

        let outcome = tokio::select! {
            () = stop.cancelled() => Ok(()),
            cause = consensus.stopped() => Err(anyhow::anyhow!(cause).context("the member of the Raft group has stopped")),
            served = &mut serving => Err(cause(served).context("the peer service has ended")),
            error = self.offer_store(&mut store, &consensus, &writer, networks.clone()) => Err(error),
            () = follow_restart(self.settings.clone(), &restart) => Ok(()),
            () = follow(networks, &group, &peers) => Ok(()),
            never = tls.keep_valid() => match never {},
        };
        // Stop serving clients outside the group, so that they move to another member.
        outside.stop();
        if let Some(store) = store {
            store.close().await;
        }
        // This must happen while the other members can still connect, so that this member can hand over leadership.
        consensus.shutdown().await;
        serving_stop.cancel();
        let probed = probing.await.context("probing of members");
        if !serving.is_finished() && tokio::time::timeout(GRACE, &mut serving).await.is_err() {
            // An open connection of another member must not delay the shutdown.
            serving.abort();
        }
        outcome.and(probed)
    }

    /// Serves the group's store on the pod's Unix socket, except while the Network configures a remote store instead.
    /// Only returns if an error occurs.
    async fn offer_store(
        &self,
        store: &mut Option<Store>,
        consensus: &ConsensusManager,
        writer: &Writer,
        mut networks: watch::Receiver<Arc<NetworkConfig>>,
    ) -> anyhow::Error {
        let mut until_remote = async |is_remote: bool| {
            if networks.wait_for(|network| network.remote_store_of_validators().is_some() == is_remote).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        loop {
            until_remote(false).await;
            let open = match Store::open(self, consensus, writer).await {
                Ok(open) => store.insert(open),
                Err(error) => return error,
            };
            tokio::select! {
                served = &mut open.serving => return cause(served.map(Ok)).context("the store has ended"),
                () = until_remote(true) => {}
            }
            if let Some(store) = store.take() {
                store.close().await;
            }
        }
    }
}

/// Keeps `restart` in sync with whether the settings announce that the sidecar is about to be restarted. Never returns.
async fn follow_restart(mut settings: watch::Receiver<Arc<NodeSettings>>, restart: &watch::Sender<bool>) {
    loop {
        restart.send_replace(settings.borrow_and_update().restart == Some(true));
        if settings.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns why a task that should keep running has ended.
fn cause(ended: Result<anyhow::Result<()>, tokio::task::JoinError>) -> anyhow::Error {
    match ended {
        Ok(Ok(())) => anyhow::anyhow!("there was no error"),
        Ok(Err(error)) => error,
        Err(panic) => panic.into(),
    }
}

fn settings(key: &Arc<dyn Sign>, client_urls: Vec<String>, clients: Clients) -> StoreSettings {
    StoreSettings {
        name: key.hotkey().to_string(),
        client_urls,
        quota_bytes: STORE_BYTES,
        clients,
        administrator_token: None,
    }
}

/// The server that provides the group's store on the pod's Unix socket.
struct Store {
    _socket: BoundSocket,
    member: Arc<StoreMember>,
    serving: JoinHandle<()>,
}

impl Store {
    async fn open(run: &Run<'_>, consensus: &ConsensusManager, writer: &Writer) -> anyhow::Result<Self> {
        let (socket, incoming) = run.store_socket.bind().await?;
        let clients = Clients::Hotkey(writer.clone());
        let mut settings = settings(run.key, vec![format!("unix://{}", socket.path().display())], clients);
        settings.administrator_token = run.administrator_token.cloned();
        let member = Arc::new(StoreMember::of_group(settings, consensus.clone()));
        let serving = tokio::spawn(sidecar_etcd::serve(incoming, member.clone()));
        Ok(Self { _socket: socket, member, serving })
    }

    /// Finishes open calls, and removes the socket.
    async fn close(mut self) {
        self.member.stop();
        if !self.serving.is_finished() {
            // Ignore the task's result, because the store is closing anyway.
            let _ = (&mut self.serving).await;
        }
    }
}

/// Creates this sidecar's TLS identity for the group, retrying while the remote signer is unavailable. Never returns if
/// the sidecar has no access to the hotkey.
pub(crate) async fn identity(
    key: &Arc<dyn Sign>,
    cluster_id: &str,
    accepts: Accepts,
) -> Result<PeerTls, rustls::Error> {
    loop {
        match PeerTls::new(key.clone(), cluster_id, accepts.clone()).await {
            Ok(tls) => return Ok(tls),
            Err(IdentityError::Tls(error)) => return Err(error),
            Err(IdentityError::Sign(error)) => {
                warn!(%error, "cannot connect to the group of validators");
                match error {
                    SignError::NoKey { .. } => std::future::pending::<()>().await,
                    _ => tokio::time::sleep(IDENTITY_RETRY).await,
                }
            }
        }
    }
}

/// Waits until the network file contains a group.
async fn named_group(networks: &mut watch::Receiver<Arc<NetworkConfig>>) -> anyhow::Result<GroupConfig> {
    let network = networks.wait_for(|network| network.group.is_some()).await.context("network file")?;
    match &network.group {
        Some(group) => Ok(group.clone()),
        None => bail!("the wait above ends with a group only"),
    }
}

/// Applies changes to the group's configuration. Returns when the cluster ID or the timing changes, which requires this
/// member to restart.
async fn follow(networks: &mut watch::Receiver<Arc<NetworkConfig>>, group: &watch::Sender<GroupConfig>, peers: &Peers) {
    while networks.changed().await.is_ok() {
        let network = networks.borrow_and_update().clone();
        let Some(described) = &network.group else { continue };
        let (cluster_id, timing) = (group.borrow().cluster_id.clone(), group.borrow().timing);
        if (&described.cluster_id, described.timing) != (&cluster_id, timing) {
            info!(from = cluster_id, to = described.cluster_id, "the Network has another group, or other timeouts");
            return;
        }
        group.send_if_modified(|current| {
            let changed = current != described;
            current.clone_from(described);
            changed
        });
        peers.client.close_refused();
    }
    std::future::pending::<()>().await;
}

/// Connections to the other members.
struct Peers {
    me: MemberId,
    subnet: Arc<Subnet>,
    client: PeerClient,
}

impl Peers {
    fn heard_from(&self, hotkey: Hotkey) {
        self.subnet.heard_from(&hotkey, SILENCE);
    }

    async fn probe(
        self: Arc<Self>,
        mut group: watch::Receiver<GroupConfig>,
        consensus: ConsensusManager,
        stop: CancellationToken,
    ) {
        let mut ticks = tokio::time::interval(PROBE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let is_other = |member: &Member| member.id() != self.me;
        loop {
            let due = async {
                // Without other members there is nothing to probe.
                let registry = &self.subnet.registry;
                let _ = group.wait_for(|group| group.members.iter().any(is_other) || registry.expects_messages()).await;
                ticks.tick().await
            };
            if stop.run_until_cancelled(due).await.is_none() {
                return;
            }
            let members = group.borrow().members.clone();
            let others = members.iter().filter(|member| is_other(member));
            let probes = futures::future::join_all(others.map(|member| self.probe_one(member)));
            let Some(probes) = stop.run_until_cancelled(probes).await else { return };
            consensus.observe_connections(clocks::problem(&probes));
            self.subnet.mark_silent();
        }
    }

    async fn probe_one(&self, member: &Member) -> (MemberId, Result<(), TransportError>) {
        let answer = self.client.ping(member, PROBE_DEADLINE).await;
        self.subnet.metrics.peer_call("out", "probe", result(answer.as_ref().err()));
        if answer.is_ok() {
            self.heard_from(member.hotkey);
        }
        (member.id(), answer)
    }
}

fn result(error: Option<&TransportError>) -> &'static str {
    match error {
        None => "ok",
        Some(TransportError::Unreachable { .. } | TransportError::Clock { .. }) => "unreachable",
        Some(TransportError::Timeout { .. }) => "timeout",
        Some(_) => "malformed",
    }
}

#[async_trait]
impl PeerTransport for Peers {
    async fn call(&self, peer: &Member, request: PeerRequest, timeout: Duration) -> Result<PeerReply, TransportError> {
        let kind = request.kind();
        let reply = self.client.call(peer, request, timeout).await;
        self.subnet.metrics.peer_call("out", kind, result(reply.as_ref().err()));
        if reply.is_ok() {
            self.heard_from(peer.hotkey);
        }
        reply
    }
}

/// Handles calls of other members.
struct Service {
    peers: Arc<Peers>,
    consensus: ConsensusManager,
}

#[async_trait]
impl PeerHandler for Service {
    async fn call(&self, message: Bytes, from: Hotkey) -> Bytes {
        let request = match PeerRequest::decode(&message) {
            Ok(request) => request,
            Err(error) => return PeerReply::from(error).encode().into(),
        };
        let kind = request.kind();
        let reply = self.consensus.handle(request, Some(from)).await;
        let refused = reply.refusal().map(|refusal| refusal.to_string());
        self.peers.subnet.metrics.peer_call("in", kind, if refused.is_some() { "refused" } else { "ok" });
        if let Some(refusal) = refused {
            info!(%from, kind, refusal, "rejected the call of a member");
        }
        reply.encode().into()
    }

    fn heard_from(&self, from: Hotkey) {
        self.peers.heard_from(from);
    }
}

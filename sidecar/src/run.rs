//! Builds all components of the sidecar, and controls the order in which they shut down.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use sidecar_metagraph::{ChainConfig, Querier, SubxtConnect};
use sidecar_signer::keys::Keys;
use sidecar_signer::{LeaseLocation, Policy, Signer, SignerParts};
use sidecar_util::config::{AxonCorrection, NetworkConfig, NodeSettings, SidecarTrial};
use sidecar_util::http::NodeKind;
use sidecar_util::{Hotkey, NetUid, Sign};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::{TcpListenerStream, UnixListenerStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{error, info, warn};

use crate::app::{App, Disk};
use crate::axon::requests::Requests;
use crate::axon::serving::Serving;
use crate::axon::{self, AxonConfig, AxonParts};
use crate::chain::{ingest, node_status, relay};
use crate::config::{Config, parse_settings};
use crate::group::store_socket::StoreSocket;
use crate::group::{self, GroupMember, GroupParts};
use crate::http;
use crate::log_archive::LogArchive;
use crate::net::socket::{bind_socket, listen};
use crate::network_file::{NetworkFile, NetworkSource, parse_network};
use crate::signals::stop_token;
use crate::standby;
use crate::store::{administrator, remote, snapshots};
use crate::subnet::Subnet;
use crate::subnet_file::SubnetFile;
use crate::wallet::Wallet;
use crate::wallet::axon::ProgramAxon;
use crate::wallet::files::{self, ColdkeyFile};
use crate::watched_file::{FileContent, open_optional};

/// Maximum time to wait at shutdown for `state save` to finish its final checkpoint. If the subnet's code ignores
/// SIGTERM, `state save` and the sidecar both get the signal only two seconds before they are killed, and the rest of
/// that time is needed to release the signing lease.
const LAST_CHECKPOINT_WAIT: Duration = Duration::from_millis(1200);

/// Runs the sidecar until a signal, or until an error that only a restart can fix.
///
/// # Errors
/// A flag, a file or an address cannot be used, or a part of the sidecar has stopped.
pub(crate) async fn run(config: Config, keys: Keys) -> anyhow::Result<()> {
    let archive = config.log_archive.clone();
    let sidecar = Sidecar::start(config, keys).await?;
    let archive = archive.map(LogArchive::start);
    sidecar.until_stopped(archive).await
}

/// The sidecar's running components, in the order in which they shut down.
struct Sidecar {
    /// Listeners and probes.
    serving: Vec<JoinHandle<()>>,
    /// The Raft group, or a miner's connection to the group.
    group: JoinHandle<anyhow::Result<()>>,
    /// The registry, the status of this validator or miner, and the signer. They stop concurrently with the group,
    /// because the group may take seconds and the next signer is waiting for the lease.
    core: Vec<JoinHandle<()>>,
    querier: Querier,
    /// Minimum interval between two reads of the metagraph.
    refresh_interval: Duration,
    file_watches: Vec<JoinHandle<()>>,
    api: Arc<http::Api>,
    networks: watch::Receiver<Arc<NetworkConfig>>,
    stop_serving: CancellationToken,
    stop_group: CancellationToken,
    stop_core: CancellationToken,
    /// Cancelled when any task ends or panics, so that the sidecar never keeps running with a component missing.
    ended_early: CancellationToken,
    signalled: CancellationToken,
    sockets: Vec<PathBuf>,
}

impl Sidecar {
    async fn start(config: Config, keys: Keys) -> anyhow::Result<Self> {
        let signalled = stop_token()?;
        let (file, file_watch) = NetworkFile::of(&config.network).await?;
        let (settings, settings_watch) = open_optional(config.settings.as_ref(), parse_settings).await?;
        let (policy, policy_watch) = open_optional(config.signer_policy.as_ref(), Policy::parse).await?;
        let subnet_file = SubnetFile::open(&config.data_dir)?;
        let listeners = Listeners::open(&config).await?;
        listeners.log_start(&config, &keys)?;
        let Listeners { listener, sockets, peer_listener, axon_listener, chain_listener } = listeners;

        let mut networks = file.network.clone();
        let refresh_interval = if config.standby { standby::REFRESH_INTERVAL } else { ChainConfig::MIN_INTERVAL };
        let chain = chain_config(&networks.borrow_and_update(), keys.hotkey(), refresh_interval);
        let querier = start_querier(&config, chain, &subnet_file);
        let (member, group) = watch::channel(GroupMember::default());
        let app = Arc::new(App::new(config.kind, keys.hotkey(), file, querier.handle(), group));
        app.disk.get_or_init(|| Disk::new(config.data_dir.clone()));

        let probe_interval = config.probe_interval.unwrap_or(axon::probe::INTERVAL_MIN);
        let requests = Arc::new(Requests::new(keys.hotkey.clone(), config.receiver, probe_interval));
        let requests = app.requests.get_or_init(|| requests).clone();
        let place = config.lease.clone().unwrap_or_else(|| LeaseLocation::of_machine(&keys.hotkey()));
        let signer = Signer::new(signer_parts(&config, &keys, &app, policy, &settings.content), &place)?;
        signer.check_lease_file(config.lease.as_ref())?;
        app.signer.get_or_init(|| signer.clone());

        let [stop_serving, stop_group, stop_core] = std::array::from_fn(|_| CancellationToken::new());
        let ended_early = CancellationToken::new();
        let mut file_watches = vec![tokio::spawn(guarded(&ended_early, file_watch))];
        file_watches.push(tokio::spawn(guarded(&ended_early, subnet_file.follow(querier.handle()))));
        file_watches.extend(settings_watch.map(|file| tokio::spawn(guarded(&ended_early, file.run()))));
        file_watches.extend(policy_watch.map(|file| tokio::spawn(guarded(&ended_early, file.run()))));
        let relay_address = chain_listener.as_ref().map(TcpListener::local_addr).transpose()?;
        let wallet = start_wallet(&config, &keys, &app, relay_address, &settings.content).await?;
        file_watches.extend(wallet.into_iter().map(|task| tokio::spawn(guarded(&ended_early, task))));
        let subnet = &app.subnet;
        let ingesting = ingest::run(subnet.clone(), app.group.clone(), stop_core.clone());
        let ingesting = tokio::spawn(guarded(&ended_early, ingesting));
        let mut serving = Vec::new();
        let mut core = vec![ingesting];
        if config.standby {
            signer.stand_by();
            app.node.send_modify(|node| node.standby = Some(false));
            let following = standby::run(querier.handle(), app.group.clone(), app.node.clone(), stop_core.clone());
            core.push(tokio::spawn(guarded(&ended_early, following)));
        } else {
            let (reads, node) = (app.reads.clone(), app.node.clone());
            let reading = node_status::run(subnet.clone(), signer.clone(), reads, node, stop_core.clone());
            core.push(tokio::spawn(guarded(&ended_early, reading)));
            let (wallet, stop) = (app.wallet.get().cloned(), stop_serving.clone());
            let publishing = axon::publish::run(subnet.clone(), signer.clone(), wallet, settings.content.clone(), stop);
            serving.push(tokio::spawn(guarded(&ended_early, publishing)));
            let stop = stop_core.clone();
            core.push(tokio::spawn(guarded(&ended_early, async move { signer.run(place, stop).await })));
        }
        let checking = check_program(&config, &app, stop_serving.clone());
        serving.extend(checking.map(|checking| tokio::spawn(guarded(&ended_early, checking))));
        let api = http::Api::new(app.clone());
        let tcp = http::serve(TcpListenerStream::new(listener), api.clone(), stop_serving.clone());
        serving.push(tokio::spawn(guarded(&ended_early, tcp)));
        serving.extend(sockets.into_iter().map(|socket| {
            let socket = http::serve(UnixListenerStream::new(socket), api.clone(), stop_serving.clone());
            tokio::spawn(guarded(&ended_early, socket))
        }));
        if let Some((config, listener)) = axon_listener {
            let parts = axon_parts(config, listener, &requests, &app);
            serving.push(tokio::spawn(guarded(&ended_early, axon::run(subnet.clone(), parts, stop_serving.clone()))));
        }
        if let Some(listener) = chain_listener {
            let relaying = relay::run(listener, networks.clone(), querier.watch(), stop_serving.clone());
            serving.push(tokio::spawn(guarded(&ended_early, relaying)));
        }
        if let Some(interval) = config.probe_interval {
            let probing = axon::probe::run(subnet.clone(), requests, interval, stop_serving.clone());
            serving.push(tokio::spawn(guarded(&ended_early, probing)));
        }
        if config.kind == NodeKind::Validator {
            let folder = config.snapshot_dir.clone();
            let writing =
                snapshots::run(networks.clone(), app.group.clone(), app.node.clone(), folder, stop_serving.clone());
            serving.push(tokio::spawn(guarded(&ended_early, writing)));
        }
        let (stop, settings) = (stop_group.clone(), settings.content);
        let group = run_group(subnet.clone(), config.clone(), keys.hotkey, settings, peer_listener, member, stop);
        let group = tokio::spawn(guarded(&ended_early, group));
        Ok(Self {
            serving,
            group,
            core,
            querier,
            refresh_interval,
            file_watches,
            api,
            networks,
            stop_serving,
            stop_group,
            stop_core,
            ended_early,
            signalled,
            sockets: config.sockets,
        })
    }

    /// Runs until a signal arrives or any task ends, and then stops all components.
    async fn until_stopped(mut self, archive: Option<LogArchive>) -> anyhow::Result<()> {
        let mut outcome = loop {
            tokio::select! {
                () = self.signalled.cancelled() => break Ok(()),
                () = self.ended_early.cancelled() => break Err(anyhow!("a task of the sidecar has ended: check the log")),
                Ok(()) = self.networks.changed() => {
                    let (hotkey, interval) = (self.api.app.subnet.hotkey, self.refresh_interval);
                    self.querier.reconfigure(chain_config(&self.networks.borrow_and_update(), hotkey, interval));
                }
            }
        };
        info!(failed = outcome.is_err(), "sidecar is stopping");
        let last_lines = archive.map(LogArchive::stop);
        let mut is_saving = self.api.app.is_saving.subscribe();
        let _ = tokio::time::timeout(LAST_CHECKPOINT_WAIT, is_saving.wait_for(|is_saving| !is_saving)).await;
        // Every step runs, also after a panic of a task. Otherwise the signer would keep its lease.
        self.stop_serving.cancel();
        self.api.close_watchers();
        for task in self.serving {
            outcome = prefer_cause(outcome, task.await.context("a listener has stopped"));
        }
        self.stop_group.cancel();
        self.stop_core.cancel();
        outcome = prefer_cause(outcome, self.group.await.context("the group has stopped").flatten());
        self.file_watches.iter().for_each(JoinHandle::abort);
        for task in self.core {
            outcome = prefer_cause(outcome, task.await.context("the registry, the status or the signer has stopped"));
        }
        self.querier.shutdown().await;
        for socket in &self.sockets {
            if let Err(error) = std::fs::remove_file(socket) {
                warn!(%error, socket = %socket.display(), "cannot remove the socket");
            }
        }
        if let Some(last_lines) = last_lines {
            last_lines.await;
        }
        info!("sidecar stopped");
        outcome
    }
}

fn start_querier(config: &Config, chain: ChainConfig, subnet_file: &SubnetFile) -> Querier {
    let querier = Querier::resume(chain, Arc::new(SubxtConnect), subnet_file.registration);
    // Code with a wallet reads the chain itself, so the sidecar may skip blocks, unless the axon gate needs a current
    // registry to verify requests.
    if config.wallet.is_some() && config.axon.is_none() {
        querier.allow_idle();
    }
    querier
}

/// Returns the task that checks whether the miner is listening on its port, or `None` if no port is configured.
fn check_program(config: &Config, app: &App, stop: CancellationToken) -> Option<impl Future<Output = ()> + use<>> {
    let has_gate = config.axon.as_ref().is_some_and(|axon| axon.upstream.is_some());
    let serving = Serving::new(config.axon_program.clone()?, has_gate);
    Some(app.serving.get_or_init(|| serving).clone().run(stop))
}

fn axon_parts(config: AxonConfig, listener: TcpListener, requests: &Arc<Requests>, app: &App) -> AxonParts {
    let (requests, bodies, serving) = (requests.clone(), app.bodies.clone(), app.serving.get().cloned());
    AxonParts { config, listener, requests, bodies, serving }
}

fn signer_parts(
    config: &Config,
    keys: &Keys,
    app: &App,
    policy: FileContent<Policy>,
    settings: &watch::Receiver<Arc<NodeSettings>>,
) -> SignerParts {
    SignerParts {
        keys: keys.clone(),
        policy: policy.content,
        policy_error: policy.error,
        settings: settings.clone(),
        folder: config.data_dir.join("signer"),
        chain: app.subnet.chain.clone(),
        network: app.subnet.network.clone(),
        metrics: app.subnet.metrics.signer(),
        wallet: config.wallet.as_ref().map(|wallet| wallet.mode),
        is_validator: config.kind == NodeKind::Validator,
        is_strict: config.is_strict,
        protects_funds: config.protects_funds,
    }
}

/// Takes part in the group as a validator, or connects a miner to its store.
async fn run_group(
    subnet: Arc<Subnet>,
    config: Config,
    key: Arc<dyn Sign>,
    settings: watch::Receiver<Arc<NodeSettings>>,
    peer_listener: Option<TcpListener>,
    member: watch::Sender<GroupMember>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let store_socket = StoreSocket::new(config.sockets[0].with_file_name("store.sock"));
    let Some(listener) = peer_listener else {
        remote::run(subnet.network.clone(), NetworkConfig::store_of_miners, key, store_socket, stop).await;
        return Ok(());
    };
    // The socket leads either to the group's store or to a remote one.
    let Config { data_dir, store_tls_dir, replica, .. } = config;
    let (networks, chosen) = (subnet.network.clone(), NetworkConfig::remote_store_of_validators);
    let remote = remote::run(networks, chosen, key.clone(), store_socket.clone(), stop.clone());
    let path = config.settings.map(|path| path.with_extension(SidecarTrial::EXTENSION));
    let (trial, trial_watch) = open_optional(path.as_ref(), parse_settings).await?;
    let _trial_watch = trial_watch.map(|file| AbortOnDropHandle::new(tokio::spawn(file.run())));
    let administrator_token = administrator::ensure_token(&data_dir)
        .inspect_err(|error| warn!(%error, "cannot save the administrator's token for the store"))
        .ok();
    let parts = GroupParts {
        key,
        replica,
        settings,
        trial: trial.content,
        administrator_token,
        data_dir,
        listener,
        store_socket,
        store_tls_dir,
        member,
    };
    let remote = async {
        remote.await;
        Ok(())
    };
    tokio::try_join!(group::run(subnet, parts, stop), remote).map(drop)
}

/// Sets up the wallet for the subnet's code, if a wallet is configured, and returns the tasks that keep it up to date.
/// The wallet's files exist before the sidecar answers the kubelet's first probe.
async fn start_wallet(
    config: &Config,
    keys: &Keys,
    app: &App,
    relay: Option<std::net::SocketAddr>,
    settings: &watch::Receiver<Arc<NodeSettings>>,
) -> anyhow::Result<Vec<BoxFuture<'static, ()>>> {
    let Some(wallet) = &config.wallet else { return Ok(Vec::new()) };
    let path = config.settings.as_ref().map(|path| path.with_extension(AxonCorrection::EXTENSION));
    let (correction, correction_watch) = open_optional(path.as_ref(), parse_settings).await?;
    let mut tasks = Vec::from_iter(correction_watch.map(|file| file.run().boxed()));
    let axon = ProgramAxon::new(settings.clone(), correction.content);
    // Cache the hook's report beside the socket, because in a pod that directory lasts as long as the subnet's code.
    let cache = config.sockets[0].with_extension("hook.json");
    let state = Wallet::new(wallet, relay, cache, axon, app.subnet.metrics.wallet());
    let status = app.wallet.get_or_init(|| Arc::new(state)).status();
    files::write_configured(wallet, (&config.hotkey, keys), &config.sockets[0], &status)?;
    let Some(directory) = &wallet.directory else { return Ok(tasks) };
    let fallback = wallet.hook_directory.iter().map(|hook| hook.join(files::FALLBACK_WALLET));
    let wallets = fallback.chain([directory.clone()]).collect();
    tasks.push(ColdkeyFile::start(wallets, keys.hotkey(), app.subnet.chain.clone()).await.run().boxed());
    Ok(tasks)
}

/// Returns the task's error if it failed, and `outcome` otherwise. The task's error names the cause, while `outcome`
/// may only say that some task has ended.
fn prefer_cause(outcome: anyhow::Result<()>, task: anyhow::Result<()>) -> anyhow::Result<()> {
    match task {
        Err(error) => {
            error!(error = format!("{error:#}"), "a part of the sidecar has failed");
            Err(error)
        }
        Ok(()) => outcome,
    }
}

/// Reads the netuid from the network file before the sidecar starts, because traces contain the netuid.
///
/// # Errors
/// The network file cannot be used.
pub(crate) fn netuid(config: &Config) -> anyhow::Result<NetUid> {
    match &config.network {
        NetworkSource::File(path) => Ok(parse_network(path, std::fs::read(path))?.netuid),
        NetworkSource::Flags(network) => Ok(network.netuid),
    }
}

/// All listeners of the process.
struct Listeners {
    listener: TcpListener,
    sockets: Vec<UnixListener>,
    peer_listener: Option<TcpListener>,
    axon_listener: Option<(AxonConfig, TcpListener)>,
    chain_listener: Option<TcpListener>,
}

impl Listeners {
    async fn open(config: &Config) -> anyhow::Result<Self> {
        let bind = |flag: &'static str, address| async move {
            listen(address).await.with_context(|| format!("{flag}: cannot listen on {address}"))
        };
        let listener = bind("--listen", config.listen).await?;
        let sockets = bind_sockets(&config.sockets)?;
        let peer_listener = match config.kind {
            NodeKind::Validator => Some(bind("--peer-listen", config.peer_listen).await?),
            NodeKind::Miner => None,
        };
        let axon_listener = match &config.axon {
            Some(axon) => Some((axon.clone(), bind("--axon-listen", axon.listen).await?)),
            None => None,
        };
        let chain_listener = match config.chain_listen {
            Some(address) => Some(bind("--chain-listen", address).await?),
            None => None,
        };
        Ok(Self { listener, sockets, peer_listener, axon_listener, chain_listener })
    }

    fn log_start(&self, config: &Config, keys: &Keys) -> anyhow::Result<()> {
        let address = |listener: &TcpListener| listener.local_addr().ok().map(tracing::field::display);
        info!(
            kind = ?config.kind,
            standby = config.standby,
            hotkey = %keys.hotkey(),
            signer = ?keys.signatory,
            http = %self.listener.local_addr()?,
            peer = self.peer_listener.as_ref().and_then(address),
            axon = self.axon_listener.as_ref().and_then(|(_, listener)| address(listener)),
            sockets = ?config.sockets,
            version = env!("CARGO_PKG_VERSION"),
            "sidecar started"
        );
        Ok(())
    }
}

/// Wraps a task so that `ended` is cancelled when the task ends or panics.
fn guarded<F: Future>(ended: &CancellationToken, part: F) -> impl Future<Output = F::Output> + use<F> {
    let guard = ended.clone().drop_guard();
    async move {
        let _guard = guard;
        part.await
    }
}

fn chain_config(network: &NetworkConfig, hotkey: Hotkey, min_interval: Duration) -> ChainConfig {
    ChainConfig {
        endpoints: network.endpoints.clone(),
        archive_endpoints: network.archive_endpoints.clone(),
        netuid: network.netuid,
        genesis_hash: network.genesis_hash,
        registered_at: network.subnet_registered_at,
        hotkey: Some(hotkey),
        min_interval,
    }
}

/// Binds the sidecar's main Unix socket, and the additional sockets for individual containers.
fn bind_sockets(sockets: &[PathBuf]) -> anyhow::Result<Vec<UnixListener>> {
    let flags = std::iter::once("--socket").chain(std::iter::repeat("--container-sockets"));
    flags.zip(sockets).map(|(flag, socket)| bind_socket(flag, socket)).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use sidecar_metagraph::extrinsics::Signatory;
    use sidecar_metagraph::keys::HotkeyPair;
    use sidecar_util::http::SignerState;

    use super::*;
    use crate::args::RunArgs;
    use sidecar_signer::Cipher;

    #[tokio::test(flavor = "multi_thread")]
    async fn panicked_listener_leaves_the_lease_free() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        let network = r#"{"network": "test", "endpoints": ["ws://127.0.0.1:1"], "netuid": 1, "genesis_hash": null,
            "minimum_stake": "1", "verification_ttl_s": 60, "allow_private_addresses": true, "group": null}"#;
        std::fs::write(path("network.json"), network).unwrap();
        let arguments = ["", "--kind=miner", "--listen=127.0.0.1:0", "--probe-interval-s=0"].map(str::to_owned);
        let files = [("config", "network.json"), ("data-dir", "data"), ("socket", "socket"), ("lease-file", "lease")];
        let files = files.map(|(flag, name)| format!("--{flag}={}", path(name)));
        let args = Args::parse_from(arguments.into_iter().chain(files));
        let hotkey: Arc<dyn Sign> = Arc::new(HotkeyPair::from_seed(&[7; 32]).unwrap());
        let keys = Keys { signatory: Signatory::own(hotkey.clone()), hotkey, cipher: Cipher::new(b"secret") };
        let mut sidecar = Sidecar::start(Config::try_from(&args.run).unwrap(), keys).await.unwrap();

        let signer = sidecar.api.app.signer.get().unwrap().clone();
        while signer.status().epoch.is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        sidecar.serving.insert(0, tokio::spawn(guarded(&sidecar.ended_early, async { panic!("listener") })));
        let error = sidecar.until_stopped(None).await.unwrap_err();
        assert!(format!("{error:#}").contains("a listener has stopped"), "{error:#}");
        assert_eq!(signer.status().state, SignerState::Released);
        std::fs::File::open(path("lease.1")).unwrap().try_lock().expect("another sidecar can sign");
    }

    #[derive(clap::Parser)]
    struct Args {
        #[command(flatten)]
        run: RunArgs,
    }

    #[tokio::test]
    async fn error_names_the_flag_of_an_unusable_container_socket() {
        let directory = tempfile::tempdir().unwrap();
        let usable = directory.path().join("sidecar.sock");
        let error = bind_sockets(&[usable, "/proc/none/trainer.sock".into()]).unwrap_err();
        assert_eq!(error.to_string(), "--container-sockets: cannot listen on /proc/none/trainer.sock");
    }
}

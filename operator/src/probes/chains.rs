//! Maintains one view of the chain per Network, shared by all reconciles.
//!
//! A querier updates the view. A second task triggers only the workloads that the newest block affects, so a block
//! costs one comparison per workload instead of one reconcile.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crds::v1alpha1::Network;
use crds::v1alpha1::conditions::reason;
use kube::ResourceExt as _;
use parking_lot::Mutex;
use sidecar_metagraph::{At, ChainConfig, ChainProblem, ChainView, Connect, Querier};
use sidecar_util::{BlockHash, Endpoint, Metagraph, NetUid};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::model::genesis::{confirmed_registration, expected_genesis};

/// Minimum interval between reads of the metagraph. Block numbers are written to the status at most once per tempo, so
/// reading every block of a fast chain would be wasteful.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// What the operator knows of a chain at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct ChainState {
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) genesis_hash: Option<BlockHash>,
    /// Block in which the subnet of `metagraph` was registered.
    pub(crate) registered_at: Option<u64>,
    pub(crate) spec_version: Option<u32>,
    /// The most recently read metagraph. It is kept during an outage, so that the status shows the last known values.
    pub(crate) metagraph: Option<Arc<Metagraph>>,
    /// The newest finalised block. The metagraph can be several minutes older.
    pub(crate) finalized_block: Option<u64>,
    pub(crate) problem: Option<Problem>,
    /// Time since the metagraph was read.
    pub(crate) age: Option<Duration>,
    /// Duration of the last read.
    pub(crate) refresh_time: Option<Duration>,
    /// Whether the first attempt to read the chain has ended, with or without success. Until then, the status keeps its
    /// values.
    pub(crate) attempted: bool,
}

/// Why the chain cannot be read, as the reason and message of a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl ChainState {
    /// Returns whether the chain works, but this operator version cannot decode its metagraph. That can last for weeks,
    /// so callers must not wait for the metagraph to become readable.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.reason == reason::METAGRAPH_UNREADABLE)
    }
}

impl From<&ChainView> for ChainState {
    fn from(view: &ChainView) -> Self {
        Self {
            endpoint: view.endpoint.clone(),
            genesis_hash: view.genesis_hash,
            registered_at: if view.has_found_subnet() {
                view.registration.map(|registration| registration.block)
            } else {
                None
            },
            spec_version: view.spec_version,
            metagraph: if view.unreadable.is_none() { view.metagraph.clone() } else { None },
            finalized_block: view.finalized_block,
            age: view.age(),
            refresh_time: view.refresh_time,
            attempted: view.problem != Some(ChainProblem::Connecting),
            problem: view
                .problem
                .as_ref()
                .map(|problem| Problem { reason: problem.reason(), message: problem.to_string() }),
        }
    }
}

/// The settings that a querier was started with. The querier is replaced when they change.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Source {
    endpoints: Vec<Endpoint>,
    netuid: NetUid,
    genesis_hash: Option<BlockHash>,
    registered_at: Option<u64>,
}

impl Source {
    fn querier(&self, network: &Network, connect: &Arc<dyn Connect>) -> Querier {
        let config = ChainConfig {
            endpoints: self.endpoints.clone(),
            // The operator reads only the newest block, so it needs no archive node.
            archive_endpoints: Vec::new(),
            netuid: self.netuid,
            genesis_hash: self.genesis_hash,
            registered_at: self.registered_at,
            hotkey: None,
            min_interval: REFRESH_INTERVAL,
        };
        let querier = Querier::resume(config, Arc::clone(connect), confirmed_registration(network));
        querier.allow_idle();
        querier
    }

    fn of(network: &Network) -> Self {
        Self {
            endpoints: network.spec.chain.endpoints.iter().map(|url| url.as_str().into()).collect(),
            netuid: NetUid(network.spec.netuid),
            genesis_hash: expected_genesis(network).and_then(|genesis| genesis.parse().ok()),
            registered_at: network.spec.chain.subnet_registered_at,
        }
    }
}

struct Chain {
    source: Source,
    view: watch::Receiver<Arc<ChainView>>,
    querier: Querier,
    /// The task that calls [`OnChange`] after each change of the view. Dropping this handle aborts it.
    _notifier: AbortOnDropHandle<()>,
}

/// Called after every change of a Network's view.
pub(crate) type OnChange = Arc<dyn Fn(&str, &ChainState) + Send + Sync>;

/// The chains of all Networks.
pub(crate) struct Chains {
    by_network: Mutex<HashMap<String, Chain>>,
    /// One querier for each new endpoint that is being tested, by Network.
    trials: Mutex<HashMap<String, Vec<(Source, Querier)>>>,
    connect: Arc<dyn Connect>,
    on_change: OnChange,
}

impl Chains {
    pub(crate) fn new(connect: Arc<dyn Connect>, on_change: OnChange) -> Self {
        Self { by_network: Mutex::default(), trials: Mutex::default(), connect, on_change }
    }

    /// Starts following a Network's chain, or restarts the querier if its settings have changed.
    pub(crate) fn follow(&self, network: &Network) {
        let name = network.name_any();
        let source = Source::of(network);
        let mut chains = self.by_network.lock();
        if chains.get(&name).is_some_and(|chain| chain.source == source) {
            return;
        }
        tracing::info!(network = name, endpoints = ?source.endpoints, netuid = %source.netuid, "watching the chain");
        let querier = source.querier(network, &self.connect);
        let view = querier.watch();
        let notifier =
            AbortOnDropHandle::new(tokio::spawn(notify(name.clone(), view.clone(), Arc::clone(&self.on_change))));
        chains.insert(name, Chain { source, view, querier, _notifier: notifier });
    }

    /// Tests each of these endpoints with its own querier, and returns their current states. Stops testing any other
    /// endpoints of the Network.
    pub(crate) fn try_endpoints(&self, network: &Network, urls: &[String]) -> Vec<ChainState> {
        let mut trials = self.trials.lock();
        let trials = trials.entry(network.name_any()).or_default();
        let mut before = std::mem::take(trials);
        let state = |url: &String| {
            let source = Source { endpoints: vec![url.as_str().into()], ..Source::of(network) };
            let running = before.extract_if(.., |(known, _)| *known == source).next();
            let querier = running.map_or_else(|| source.querier(network, &self.connect), |(_, querier)| querier);
            let state = ChainState::from(&*querier.view());
            trials.push((source, querier));
            state
        };
        urls.iter().map(state).collect()
    }

    /// Stops following the chains of deleted Networks.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.by_network.lock().retain(|name, _| exists(name));
        self.trials.lock().retain(|name, _| exists(name));
    }

    /// Returns the latest known state of a Network's chain, which is empty before the first read.
    pub(crate) fn state(&self, network: &Network) -> ChainState {
        let chains = self.by_network.lock();
        chains.get(&network.name_any()).map_or_default(|chain| ChainState::from(&**chain.view.borrow()))
    }

    /// Returns the minimum version key that the Network's subnet accepts for weights, or `None` if it cannot be read
    /// now.
    pub(crate) async fn version_key(&self, network: &str) -> Option<u64> {
        let (handle, netuid) =
            self.by_network.lock().get(network).map(|chain| (chain.querier.handle(), chain.source.netuid))?;
        handle.view().is_synced().then_some(())?;
        let read = handle.reads().hyperparameters(netuid, At::Head).await.ok()?;
        read.value?.values.get("weights_version")?.integer()
    }

    /// Closes every connection.
    pub(crate) async fn shutdown(&self) {
        self.trials.lock().clear();
        let chains: Vec<Chain> = self.by_network.lock().drain().map(|(_, chain)| chain).collect();
        for chain in chains {
            chain.querier.shutdown().await;
        }
    }
}

async fn notify(network: String, mut view: watch::Receiver<Arc<ChainView>>, on_change: OnChange) {
    while view.changed().await.is_ok() {
        let state = ChainState::from(&**view.borrow_and_update());
        on_change(&network, &state);
    }
}

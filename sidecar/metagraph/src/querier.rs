//! Keeps the metagraph of one subnet current, with one task and one connection.
//!
//! [`Querier`] owns the task, which is in `follower`. Callers read a [`ChainView`].

mod demand;
mod follower;

use std::sync::Arc;
use std::time::Duration;

use sidecar_util::{BlockHash, Endpoint, Hotkey, Metagraph, NetUid};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::warn;

use crate::client::SubxtConnect;
use crate::endpoints::{EndpointHealth, Endpoints};
use crate::reads::Reads;
use crate::registration::Registration;
use crate::request_limiter::RequestLimiters;
use crate::source::Connect;
use crate::{ChainError, ChainProblem, Unreadable};
use demand::Demand;
use follower::Follower;

/// Maximum time that `QuerierHandle::refresh` waits for the metagraph to be read.
const REFRESH_DEADLINE: Duration = Duration::from_secs(15);

/// Capacity of the channel that carries refresh requests to the querier's task. Waiting callers share one query.
const REQUESTS_MAX: usize = 256;

/// Configuration of a [`Querier`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainConfig {
    /// WebSocket addresses in the order of preference.
    pub endpoints: Vec<Endpoint>,
    /// Addresses of archive nodes, which are used only to read old blocks.
    pub archive_endpoints: Vec<Endpoint>,
    /// The subnet to follow.
    pub netuid: NetUid,
    /// Required genesis hash of the chain. `None` accepts all chains.
    pub genesis_hash: Option<BlockHash>,
    /// Block in which the subnet must have been registered. If `None`, the querier requires the same subnet that it has
    /// followed so far.
    pub registered_at: Option<u64>,
    /// The hotkey whose replacement is reported in [`ChainView::successor`].
    pub hotkey: Option<Hotkey>,
    /// Minimum time between two refreshes.
    pub min_interval: Duration,
}

impl ChainConfig {
    /// Default of `min_interval`. The public chain creates a block every 12 s.
    pub const MIN_INTERVAL: Duration = Duration::from_secs(1);

    /// Creates a configuration that follows subnet `netuid`, and accepts endpoints with any genesis hash.
    pub fn new(endpoints: Vec<Endpoint>, netuid: NetUid) -> Self {
        Self {
            endpoints,
            archive_endpoints: Vec::new(),
            netuid,
            genesis_hash: None,
            registered_at: None,
            hotkey: None,
            min_interval: Self::MIN_INTERVAL,
        }
    }
}

/// Current data of the chain and one of its subnets.
///
/// Watchers are notified of each metagraph refresh and each new problem. Block numbers and endpoint health change more
/// often, so they are updated without a notification.
#[derive(Debug, Clone, Default)]
pub struct ChainView {
    /// The endpoint in use or, while disconnected, the endpoint that was used last.
    pub endpoint: Option<Endpoint>,
    /// Genesis hash of the chain at `endpoint`.
    pub genesis_hash: Option<BlockHash>,
    /// Version of the chain's runtime.
    pub spec_version: Option<u32>,
    /// Number of the final block that the last refresh has read.
    pub block: Option<u64>,
    /// Number of the newest best block.
    pub best_block: Option<u64>,
    /// Number of the newest final block.
    pub finalized_block: Option<u64>,
    /// The last good metagraph. It is older than `block` if the subnet was removed or replaced.
    pub metagraph: Option<Arc<Metagraph>>,
    /// Set if the last refresh found the subnet, but could not read its metagraph. `metagraph` is then outdated or absent.
    pub unreadable: Option<Unreadable>,
    /// Identity of the subnet that the querier follows. `None` if the runtime does not store registration blocks.
    pub registration: Option<Registration>,
    /// The hotkey that has replaced [`ChainConfig::hotkey`] with `swap_hotkey`. `None` while the hotkey is registered.
    pub successor: Option<Hotkey>,
    /// Whether the querier has skipped a finalised block after `block`, because nobody was using the metagraph.
    pub is_idle: bool,
    /// Time of the last refresh.
    pub refreshed_at: Option<Instant>,
    /// Duration of the last refresh.
    pub refresh_time: Option<Duration>,
    /// The reason why the data is not current.
    pub problem: Option<ChainProblem>,
    /// Health of all endpoints in the order of preference.
    pub endpoints: Vec<EndpointHealth>,
}

impl ChainView {
    fn connecting(registration: Option<Registration>) -> Self {
        Self { problem: Some(ChainProblem::Connecting), registration, ..Self::default() }
    }

    /// Whether the last refresh succeeded and there is no problem.
    pub fn is_synced(&self) -> bool {
        self.problem.is_none() && self.metagraph.is_some()
    }

    /// Whether the endpoint works and has the right subnet, even if the metagraph is unreadable.
    pub fn is_following(&self) -> bool {
        self.is_synced() || matches!(self.problem, Some(ChainProblem::MetagraphUnreadable { .. }))
    }

    /// Whether a refresh has ever confirmed the chain and the subnet.
    pub fn has_found_subnet(&self) -> bool {
        self.metagraph.is_some() || self.unreadable.is_some()
    }

    /// Returns the metagraph from which peers' roles and access are determined. While the full metagraph is unreadable,
    /// this is the partial one in [`Unreadable::roles`].
    pub fn roles(&self) -> Option<&Arc<Metagraph>> {
        self.unreadable.as_ref().map_or(self.metagraph.as_ref(), |unreadable| unreadable.roles.as_ref())
    }

    /// Time since the last refresh.
    pub fn age(&self) -> Option<Duration> {
        self.refreshed_at.map(|at| at.elapsed())
    }
}

/// Owns the task that follows a chain. The task ends when this is dropped.
#[derive(Debug)]
pub struct Querier {
    /// Sends configuration changes to the task. The task ends when this sender is dropped.
    config: watch::Sender<ChainConfig>,
    handle: QuerierHandle,
    task: JoinHandle<()>,
}

/// Gives access to the data of a [`Querier`]. Clones are cheap.
#[derive(Debug, Clone)]
pub struct QuerierHandle {
    view: watch::Receiver<Arc<ChainView>>,
    requests: mpsc::Sender<Reply>,
    demand: Demand,
    reads: Reads,
    limiters: RequestLimiters,
}

type RefreshResult = Result<Arc<ChainView>, ChainProblem>;
type Reply = oneshot::Sender<RefreshResult>;

impl Querier {
    /// Starts to follow a chain. The caller must be inside a Tokio runtime.
    pub fn spawn(config: ChainConfig) -> Self {
        Self::spawn_with(config, Arc::new(SubxtConnect))
    }

    /// Like [`Self::spawn`], but opens connections with `connect`.
    pub fn spawn_with(config: ChainConfig, connect: Arc<dyn Connect>) -> Self {
        Self::resume(config, connect, None)
    }

    /// Like [`Self::spawn_with`], but continues from an earlier querier's [`ChainView::registration`]. That
    /// registration is ignored if it belongs to another chain or netuid.
    pub fn resume(config: ChainConfig, connect: Arc<dyn Connect>, remembered: Option<Registration>) -> Self {
        let first = ChainView::connecting(remembered);
        let (view, view_rx) = watch::channel(Arc::new(first));
        let (requests, requests_rx) = mpsc::channel(REQUESTS_MAX);
        let (connection, connection_rx) = watch::channel(None);
        let (config, config_rx) = watch::channel(config);
        let limiters = RequestLimiters::default();
        let handle = QuerierHandle {
            view: view_rx.clone(),
            requests,
            demand: Demand::default(),
            reads: Reads::new(connection_rx, config_rx.clone(), view_rx, limiters.clone()),
            limiters: limiters.clone(),
        };
        let endpoints = Endpoints::new(&config_rx.borrow().endpoints, limiters);
        let follower = Follower {
            connect,
            config: config_rx,
            requests: requests_rx,
            demand: handle.demand.clone(),
            view,
            connection,
            endpoints,
            stalled: None,
            finality_stalled: None,
            worst_problem: None,
        };
        let task = tokio::spawn(follower.run());
        Self { config, handle, task }
    }

    /// Subscribes to changes of the view.
    pub fn watch(&self) -> watch::Receiver<Arc<ChainView>> {
        self.handle.watch()
    }

    /// The current view.
    pub fn view(&self) -> Arc<ChainView> {
        self.handle.view()
    }

    /// Allows the querier to skip most blocks, unless [`QuerierHandle::mark_used`] was called recently.
    pub fn allow_idle(&self) {
        self.handle.demand.allow_idle();
    }

    /// A handle for readers.
    pub fn handle(&self) -> QuerierHandle {
        self.handle.clone()
    }

    /// Replaces the configuration. Changing the subnet or the genesis hash discards the current metagraph, while
    /// changing the endpoints keeps it. An unchanged configuration has no effect.
    pub fn reconfigure(&self, config: ChainConfig) {
        self.config.send_if_modified(|current| {
            let changed = *current != config;
            *current = config;
            changed
        });
    }

    /// Ends the task and waits for it.
    pub async fn shutdown(self) {
        let Self { config, task, .. } = self;
        drop(config);
        if let Err(error) = task.await {
            warn!(%error, "the chain querier panicked");
        }
    }
}

impl QuerierHandle {
    /// Subscribes to changes of the view.
    pub fn watch(&self) -> watch::Receiver<Arc<ChainView>> {
        self.view.clone()
    }

    /// The current view.
    pub fn view(&self) -> Arc<ChainView> {
        self.view.borrow().clone()
    }

    /// Records that the metagraph is in use, so that the querier does not skip blocks for the next two minutes.
    pub fn mark_used(&self) {
        self.demand.mark_used();
    }

    /// Returns the interface for reading other chain data over the querier's connection.
    pub fn reads(&self) -> &Reads {
        &self.reads
    }

    /// Subscribes to the querier's current connection, so that a submitter can share it.
    #[cfg(feature = "signing")]
    pub(crate) fn connections(&self) -> watch::Receiver<Option<crate::client::ChainConnection>> {
        self.reads.connections()
    }

    /// Returns the endpoints' rate limiters, so that other chain clients in this process can share them.
    pub fn request_limiters(&self) -> RequestLimiters {
        self.limiters.clone()
    }

    /// Health of all endpoints in the order of preference.
    pub fn endpoints(&self) -> Vec<EndpointHealth> {
        self.view.borrow().endpoints.clone()
    }

    /// Reads the metagraph at the newest final block and returns the new view. Parallel callers share one query.
    ///
    /// # Errors
    /// The current problem of the chain. The wait is at most 15 seconds.
    pub async fn refresh(&self) -> RefreshResult {
        let (reply, answer) = oneshot::channel();
        let request = async {
            self.requests.send(reply).await.ok()?;
            answer.await.ok()
        };
        match tokio::time::timeout(REFRESH_DEADLINE, request).await {
            Ok(Some(answer)) => answer,
            _ => Err(self.view().problem.clone().unwrap_or_else(|| ChainProblem::EndpointDown {
                endpoint: self.view().endpoint.clone().unwrap_or_default(),
                error: ChainError::Timeout { operation: "the metagraph", after: REFRESH_DEADLINE }.to_string(),
            })),
        }
    }
}

#[cfg(test)]
mod tests;

//! The handles that the sidecar's components share. Each handle is owned by the task that keeps it up to date.

mod gauges;

mod disk;

use std::sync::{Arc, OnceLock};

use sidecar_metagraph::{ChainProblem, QuerierHandle};
use sidecar_peer::Registry;
use sidecar_signer::Signer;
use sidecar_util::Hotkey;
use sidecar_util::http::NodeKind;
use tokio::sync::watch;

pub(crate) use self::disk::Disk;
use crate::axon::requests::Requests;
use crate::axon::serving::Serving;
use crate::chain::node_status::NodeStatus;
use crate::chain::reads::{ChainReads, QuerierReads};
use crate::group::GroupMember;
use crate::net::body::MEMORY_BYTES_MAX;
use crate::net::budget::Budget;
use crate::network_file::NetworkFile;
use crate::subnet::{Subnet, verifier};
use crate::telemetry::metrics::Metrics;
use crate::wallet::Wallet;
use gauges::Gauges;

/// The handles of all of the sidecar's components. The HTTP API uses the whole set, while other modules take only the
/// handles that they need.
pub(crate) struct App {
    pub(crate) subnet: Arc<Subnet>,
    /// The error of the network file, if its current version is invalid.
    pub(crate) network_error: watch::Receiver<Option<String>>,
    pub(crate) group: watch::Receiver<GroupMember>,
    /// Signs and verifies requests between peers. Set at startup.
    pub(crate) requests: OnceLock<Arc<Requests>>,
    pub(crate) reads: Arc<dyn ChainReads>,
    /// The memory budget that all HTTP request and response bodies share.
    pub(crate) bodies: Arc<Budget>,
    /// Set at startup.
    pub(crate) signer: OnceLock<Arc<Signer>>,
    /// Set at startup, if the sidecar provides a wallet for the subnet's code.
    pub(crate) wallet: OnceLock<Arc<Wallet>>,
    /// Set at startup, if the sidecar serves a miner and knows the port that the miner listens on.
    pub(crate) serving: OnceLock<Arc<Serving>>,
    /// Set at startup.
    pub(crate) disk: OnceLock<Arc<Disk>>,
    /// Kept current by [`crate::chain::node_status::run`].
    pub(crate) node: watch::Sender<NodeStatus>,
    /// Whether `state save` is running: it has sent a report, but has not yet reported its final checkpoint. Shutdown
    /// waits briefly for that final report.
    pub(crate) is_saving: watch::Sender<bool>,
}

impl App {
    pub(crate) fn new(
        kind: NodeKind,
        hotkey: Hotkey,
        file: NetworkFile,
        chain: QuerierHandle,
        group: watch::Receiver<GroupMember>,
    ) -> Self {
        let registry = Arc::new(Registry::new());
        let node = watch::Sender::new(NodeStatus::default());
        let gauges = Gauges {
            hotkey,
            chain: chain.clone(),
            entries: registry.clone(),
            group: group.clone(),
            node: node.subscribe(),
            network: file.network.clone(),
            config_error: file.error.clone(),
        };
        let reads = Arc::new(QuerierReads { chain: chain.clone(), network: file.network.clone() });
        let verifier = verifier(chain.clone(), &file.network.borrow());
        let metrics = Metrics::new(kind, gauges);
        Self {
            subnet: Arc::new(Subnet { kind, hotkey, network: file.network, chain, registry, verifier, metrics }),
            network_error: file.error,
            group,
            requests: OnceLock::new(),
            signer: OnceLock::new(),
            wallet: OnceLock::new(),
            serving: OnceLock::new(),
            disk: OnceLock::new(),
            reads,
            node,
            is_saving: watch::Sender::new(false),
            bodies: Budget::new(MEMORY_BYTES_MAX),
        }
    }

    /// Returns the reason why this sidecar is not ready, if any: the chain has not been read yet, or the configuration
    /// is wrong.
    ///
    /// A later failure of the chain does not make the sidecar unready. The last metagraph is still served, and an
    /// outage of the chain must not take all sidecars of a Network out of service. The group does not count either,
    /// because its members wait for each other during the bootstrap.
    pub(crate) fn not_ready(&self) -> Option<ChainProblem> {
        let view = self.subnet.chain.view();
        match (&view.problem, view.has_found_subnet()) {
            (Some(problem), true) if problem.is_configuration() => Some(problem.clone()),
            (_, true) => None,
            (problem, false) => Some(problem.clone().unwrap_or(ChainProblem::Connecting)),
        }
    }
}

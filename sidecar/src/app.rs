//! Handles that the parts of the process share. Each handle is owned by the task that keeps it current.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use sidecar_metagraph::{ChainProblem, ChainView, QuerierHandle};
use sidecar_peer::{Facts, FactsError, Registry, StakeFacts, Verifier, VerifyRules};
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::NodeKind;
use sidecar_util::{Hotkey, Metagraph};
use tokio::sync::watch;

use crate::axon::requests::Requests;
use crate::chain::node_status::NodeStatus;
use crate::chain::reads::{ChainReads, QuerierReads};
use crate::group::GroupMember;
use crate::net::body::MEMORY_BYTES_MAX;
use crate::net::budget::Budget;
use crate::signer::Signer;
use crate::telemetry::metrics::{Gauges, Metrics};
use crate::wallet::Wallet;
use crate::watched_file::NetworkFile;

/// Shared state of the HTTP API and the axon gate.
pub(crate) struct App {
    pub(crate) kind: NodeKind,
    pub(crate) hotkey: Hotkey,
    pub(crate) file: NetworkFile,
    pub(crate) chain: QuerierHandle,
    pub(crate) registry: Arc<Registry>,
    pub(crate) verifier: Verifier,
    pub(crate) group: watch::Receiver<GroupMember>,
    /// Signs and verifies requests between peers. Set at startup.
    pub(crate) requests: OnceLock<Arc<Requests>>,
    pub(crate) reads: Arc<dyn ChainReads>,
    /// Memory for the bodies of all requests and responses.
    pub(crate) bodies: Arc<Budget>,
    /// Set at startup.
    pub(crate) signer: OnceLock<Arc<Signer>>,
    /// Set at startup, if the program has a wallet.
    pub(crate) wallet: OnceLock<Arc<Wallet>>,
    /// Kept current by [`crate::chain::node_status::run`].
    pub(crate) node: watch::Sender<NodeStatus>,
    pub(crate) metrics: Arc<Metrics>,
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
        let metrics = Arc::new(Metrics::new(kind, gauges));
        let verifier = Verifier::new(Arc::new(ChainFacts(chain.clone())), verify_rules(&file.network.borrow()));
        let reads = Arc::new(QuerierReads { chain: chain.clone(), network: file.network.clone() });
        Self {
            kind,
            hotkey,
            file,
            chain,
            registry,
            verifier,
            group,
            requests: OnceLock::new(),
            signer: OnceLock::new(),
            wallet: OnceLock::new(),
            reads,
            node,
            bodies: Budget::new(MEMORY_BYTES_MAX),
            metrics,
        }
    }

    /// The reason why this sidecar is not ready: the chain has not been read yet, or the configuration is wrong.
    ///
    /// A later failure of the chain does not make the sidecar unready. The last metagraph is still served, and an
    /// outage of the chain must not take all sidecars of a Network out of service. The group does not count either,
    /// because its members wait for each other during the bootstrap.
    pub(crate) fn not_ready(&self) -> Option<ChainProblem> {
        let view = self.chain.view();
        match (&view.problem, &view.metagraph) {
            (Some(problem), Some(_)) if problem.is_configuration() => Some(problem.clone()),
            (_, Some(_)) => None,
            (problem, None) => Some(problem.clone().unwrap_or(ChainProblem::Connecting)),
        }
    }
}

pub(crate) fn verify_rules(network: &NetworkConfig) -> VerifyRules {
    VerifyRules { minimum_stake: network.minimum_stake, ttl: network.verification_ttl() }
}

/// Provides the verifier with metagraphs of the querier.
#[derive(Debug)]
struct ChainFacts(QuerierHandle);

impl ChainFacts {
    fn of(view: &ChainView) -> Option<Facts> {
        // The last metagraph of a removed subnet is not valid any more.
        let gone = view.problem.as_ref().is_some_and(ChainProblem::is_configuration);
        let metagraph = view.metagraph.clone().filter(|_| !gone)?;
        Some(Facts { metagraph, read_at: view.refreshed_at?, is_outage: view.problem.is_some() })
    }
}

#[async_trait]
impl StakeFacts for ChainFacts {
    fn held(&self) -> Option<Facts> {
        Self::of(&self.0.view())
    }

    async fn fresh(&self) -> Result<Arc<Metagraph>, FactsError> {
        let problem = match self.0.refresh().await {
            Ok(view) => match Self::of(&view) {
                Some(facts) => return Ok(facts.metagraph),
                None => ChainProblem::Connecting,
            },
            Err(problem) => problem,
        };
        Err(FactsError { reason: problem.reason(), detail: problem.to_string() })
    }
}

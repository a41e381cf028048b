//! What this sidecar knows about its subnet. The API, the axon gate and the group share it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sidecar_metagraph::{ChainProblem, ChainView, QuerierHandle};
use sidecar_peer::{Change, Facts, FactsError, Registry, StakeFacts, Verifier, VerifyRules};
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::NodeKind;
use sidecar_util::{Hotkey, Metagraph};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, info};

use crate::telemetry::metrics::Metrics;

/// The state that the sidecar's components share: the identity of this validator or miner, access to the chain, and the
/// registry of the subnet's validators and miners.
pub(crate) struct Subnet {
    pub(crate) kind: NodeKind,
    pub(crate) hotkey: Hotkey,
    pub(crate) network: watch::Receiver<Arc<NetworkConfig>>,
    pub(crate) chain: QuerierHandle,
    pub(crate) registry: Arc<Registry>,
    pub(crate) verifier: Verifier,
    pub(crate) metrics: Metrics,
}

impl Subnet {
    /// Records that an authenticated message has arrived from `hotkey`, which then counts as alive for `alive_for`.
    pub(crate) fn heard_from(&self, hotkey: &Hotkey, alive_for: Duration) {
        if let Some(change) = self.registry.heard_from(hotkey, Some(Instant::now() + alive_for)) {
            self.announce(&change);
        }
    }

    /// Marks hotkeys as inactive in the registry if their next message is overdue.
    pub(crate) fn mark_silent(&self) {
        for change in self.registry.mark_silent(Instant::now()) {
            self.announce(&change);
        }
    }

    /// Passes a change of the registry to the metrics and the log.
    pub(crate) fn announce(&self, change: &Change) {
        let Some(event) = change.event() else { return };
        self.metrics.registry_event(event);
        let Some(entry) = change.after.as_ref().or(change.before.as_ref()) else { return };
        let (event, hotkey, uid, block) = (event.name(), entry.hotkey, entry.uid, entry.block);
        match entry.kind {
            NodeKind::Validator => {
                info!(event, %hotkey, %uid, stake = %entry.stake, reason = entry.reason.name(), block, "registry changed");
            }
            // A subnet has hundreds of miners, so their changes are logged at `debug` only.
            NodeKind::Miner => debug!(event, %hotkey, %uid, reason = entry.reason.name(), block, "registry changed"),
        }
    }
}

/// Creates a verifier that uses the metagraphs of `chain`.
pub(crate) fn verifier(chain: QuerierHandle, network: &NetworkConfig) -> Verifier {
    Verifier::new(Arc::new(ChainFacts(chain)), verify_rules(network))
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
        let metagraph = view.roles().cloned().filter(|_| !gone)?;
        let read_at = view.unreadable.as_ref().map(|unreadable| unreadable.read_at).or(view.refreshed_at)?;
        Some(Facts { metagraph, read_at, is_outage: !view.is_following() })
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
            Err(ChainProblem::MetagraphUnreadable { .. }) if let Some(facts) = self.held() => {
                return Ok(facts.metagraph);
            }
            Err(problem) => problem,
        };
        Err(FactsError { reason: problem.reason(), detail: problem.to_string() })
    }
}

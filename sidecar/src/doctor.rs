//! Checks whether a sidecar could set a hotkey's weights, while the existing validator keeps running.
//!
//! Nothing here can change the chain:
//!
//! - Only a read-only gateway inside this process connects to the endpoints. All checks, and the validator's Bittensor
//!   library, go through that gateway.
//! - Only [`DryRun`] uses the key, and the extrinsics that it signs have already expired.
//! - There is no signer, and therefore no lease and no journal.

mod chain;
mod library;
mod report;
mod socket;
mod validator;

use std::net::Ipv4Addr;

use sidecar_gateway::{Config, Gateway};
use sidecar_metagraph::CALL_DEADLINE;
use sidecar_metagraph::extrinsics::{DryRun, Signatory, TestWeights};
use sidecar_signer::Policy;
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::NodeKind;
use sidecar_util::{BlockHash, Endpoint, Neuron};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use library::Python;
use report::{Check, NotPassed};
pub(crate) use report::{Outcome, Report};

/// Number of calls that may exceed the rate limit at once: just enough to open a connection. The validator that is
/// already running needs the rest of the endpoint's burst allowance.
const BURST: u32 = 5;

/// The inputs of the checks: the subnet, the key and the options of the `doctor` command.
pub(crate) struct Doctor {
    pub(crate) kind: NodeKind,
    pub(crate) network: NetworkConfig,
    /// The signing key, or the error from loading it. The chain is checked in both cases.
    pub(crate) signatory: anyhow::Result<Signatory>,
    pub(crate) policy: Policy,
    pub(crate) python: Option<Python>,
    /// Maximum number of calls per second to the chain endpoint.
    pub(crate) rate: f64,
}

/// The context for the validator checks. It only exists once the chain has been read and the hotkey is known to be
/// registered.
struct Subject<'a> {
    doctor: &'a Doctor,
    gateway: &'a Endpoint,
    genesis_hash: BlockHash,
    dry_run: DryRun,
    signatory: &'a Signatory,
    neuron: Neuron,
    test: TestWeights,
}

impl Doctor {
    /// Runs all checks.
    ///
    /// # Errors
    /// The gateway cannot start.
    pub(crate) async fn run(&self) -> anyhow::Result<Report> {
        let config = Config {
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            endpoints: self.network.endpoints.clone(),
            genesis_hash: self.network.genesis_hash,
            rate: Some(self.rate),
            burst: BURST,
            // In a pod, the endpoint is another gateway, which keeps calls in its queue.
            call_timeout: CALL_DEADLINE,
            read_only: true,
            errors_on_websockets: true,
            ..Config::DEFAULT
        };
        let gateway = Gateway::bind(config).await?;
        let address = Endpoint::from(format!("ws://{}", gateway.address()));
        let unanswered_reads = gateway.unanswered_reads();
        let _gateway = AbortOnDropHandle::new(tokio::spawn(gateway.run()));

        let mut report = Report::new(&self.network);
        let subject = chain::check(self, &address, &mut report).await;
        match (self.kind, subject) {
            (NodeKind::Miner, _) => {
                for check in Check::OF_VALIDATOR {
                    report.add(check, Err(NotPassed::skipped("miners do not set weights")));
                }
            }
            (NodeKind::Validator, Some(subject)) => {
                report.add(Check::Permit, validator::permit(&subject).await);
                report.add(Check::Encryption, validator::encryption(&subject).await);
                report.add(Check::Weights, validator::weights(&subject).await);
                report.add(Check::Library, library::check(&subject, &unanswered_reads).await);
                report.add(Check::VersionKey, Err(validator::version_key(&subject)));
            }
            (NodeKind::Validator, None) => {}
        }
        Ok(report)
    }
}

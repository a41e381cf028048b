//! The results of the checks. A check counts as blocked until it has run.

use std::fmt::Display;

use serde::Serialize;
use sidecar_metagraph::ChainError;
use sidecar_metagraph::extrinsics::DryRunError;
use sidecar_util::config::NetworkConfig;
use sidecar_util::{Endpoint, NetUid};

use crate::wallet::printable;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Check {
    Endpoint,
    Runtime,
    Subnet,
    Hotkey,
    Funds,
    Permit,
    Encryption,
    Weights,
    Library,
    VersionKey,
    Submissions,
}

impl Check {
    const OF_NODE: [Self; 5] = [Self::Endpoint, Self::Runtime, Self::Subnet, Self::Hotkey, Self::Funds];
    pub(super) const OF_VALIDATOR: [Self; 5] =
        [Self::Permit, Self::Encryption, Self::Weights, Self::Library, Self::VersionKey];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Passed,
    /// Weights work, but there is a risk.
    Warning,
    Failed,
    /// The check could not run.
    Blocked,
    /// The check does not apply, or was not requested.
    Skipped,
}

/// The outcome of a check that did not pass, with a message that gives the cause and the fix.
pub(super) struct NotPassed {
    outcome: Outcome,
    pub(super) detail: String,
}

/// The result of a check. `Ok` contains the message to show for a check that passed.
pub(super) type Checked = Result<String, NotPassed>;

/// The result of a check. `Ok` contains the message to show, and a value that later checks need.
pub(super) type Found<T> = Result<(String, T), NotPassed>;

impl NotPassed {
    pub(super) fn failed(detail: impl Display) -> Self {
        Self { outcome: Outcome::Failed, detail: format!("{detail:#}") }
    }

    pub(super) fn blocked(detail: impl Display) -> Self {
        Self { outcome: Outcome::Blocked, detail: format!("{detail:#}") }
    }

    pub(super) fn warning(detail: String) -> Self {
        Self { outcome: Outcome::Warning, detail }
    }

    pub(super) fn skipped(detail: impl Display) -> Self {
        Self { outcome: Outcome::Skipped, detail: detail.to_string() }
    }
}

impl From<ChainError> for NotPassed {
    fn from(error: ChainError) -> Self {
        match error {
            ChainError::Unsupported { what, spec_version } => {
                Self::failed(format!("runtime {spec_version} has no {what}: upgrade Mycelium"))
            }
            ChainError::Decode { .. } | ChainError::Argument(_) => {
                Self::failed(format!("{}: upgrade Mycelium", error.chain()))
            }
            // Replace the message, which would name the doctor's internal gateway instead of the user's endpoint.
            ChainError::Behind { .. } => Self::failed(
                "the subtensor node's latest block is minutes old: use another endpoint, or correct this machine's clock",
            ),
            ChainError::StateDiscarded { .. } => Self::blocked(
                "the subtensor node has discarded the state of a recent block: use one that keeps 256 blocks",
            ),
            _ => Self::blocked(format!("{}: check the endpoint, or use another one", error.chain())),
        }
    }
}

impl From<DryRunError> for NotPassed {
    fn from(error: DryRunError) -> Self {
        match error {
            DryRunError::Chain(error) => error.into(),
            DryRunError::Plan(_) | DryRunError::Key(_) => Self::failed(error),
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Line {
    pub(crate) check: Check,
    pub(crate) result: Outcome,
    pub(crate) detail: String,
}

/// The output of `doctor`. It contains no key, no signature and no API key.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    version: &'static str,
    endpoints: Vec<Endpoint>,
    netuid: NetUid,
    pub(crate) checks: Vec<Line>,
}

impl Report {
    pub(super) fn new(network: &NetworkConfig) -> Self {
        let blocked = |check| Line { check, result: Outcome::Blocked, detail: "fix the checks above first".to_owned() };
        let mut checks: Vec<_> = Check::OF_NODE.into_iter().chain(Check::OF_VALIDATOR).map(blocked).collect();
        let detail = "not checked, because nothing is submitted: a read-only endpoint passes all checks".to_owned();
        checks.push(Line { check: Check::Submissions, result: Outcome::Skipped, detail });
        Self {
            version: env!("CARGO_PKG_VERSION"),
            endpoints: network.endpoints.clone(),
            netuid: network.netuid,
            checks,
        }
    }

    pub(super) fn add(&mut self, check: Check, checked: Checked) {
        self.add_found(check, checked.map(|detail| (detail, ())));
    }

    /// Records the result of a check. If the check passed, returns the value that it produced for later checks.
    pub(super) fn add_found<T>(&mut self, check: Check, found: Found<T>) -> Option<T> {
        let (result, detail, value) = match found {
            Ok((detail, value)) => (Outcome::Passed, detail, Some(value)),
            Err(NotPassed { outcome, detail }) => (outcome, detail, None),
        };
        let detail = printable(&self.endpoints.iter().fold(detail, |text, endpoint| endpoint.redact(&text)));
        *self.checks.iter_mut().find(|line| line.check == check)? = Line { check, result, detail };
        value
    }

    pub(crate) fn count(&self, outcome: Outcome) -> usize {
        self.checks.iter().filter(|line| line.result == outcome).count()
    }
}

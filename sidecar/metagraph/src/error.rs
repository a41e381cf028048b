//! Errors of chain requests, and the reasons why chain data can be out of date.

use std::time::Duration;

use sidecar_util::{BlockHash, Endpoint, NetUid, ValueError};

use crate::block_age::BLOCK_AGE_MAX;
use crate::endpoints::FailureClass;

/// Cause of a [`ChainError`], as the client library returned it.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A request to the chain that failed. `operation` and `what` name the requested data.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages and the field names are clear")]
#[non_exhaustive]
pub enum ChainError {
    /// The address of an endpoint is invalid.
    #[error(transparent)]
    Endpoint(ValueError),
    /// An argument of the caller is invalid.
    #[error(transparent)]
    Argument(ValueError),
    #[error("could not connect to `{endpoint}`")]
    Connect {
        endpoint: Endpoint,
        #[source]
        source: Cause,
    },
    #[error("`{endpoint}` denied access (HTTP {status}): correct the API key in the address, or use another endpoint")]
    AccessDenied { endpoint: Endpoint, status: u16 },
    /// The endpoint is a proxy, and none of its subtensor nodes can respond.
    #[error("the subtensor node behind `{endpoint}` is unavailable (HTTP {status}): it is restarting or overloaded")]
    NodeUnavailable { endpoint: Endpoint, status: u16 },
    /// The node's best block is too old.
    #[error("{}", ChainProblem::Behind { endpoint: endpoint.clone() })]
    Behind { endpoint: Endpoint },
    /// The connection was lost during a request, or a subscription ended.
    #[error("the connection was lost during the request for {operation}")]
    Disconnected { operation: &'static str },
    #[error("no response to the request for {operation} within {} s", after.as_secs_f64())]
    Timeout { operation: &'static str, after: Duration },
    #[error("the subtensor node rejected the request for {operation}")]
    Rpc {
        operation: &'static str,
        #[source]
        source: Cause,
    },
    /// The node's pool does not accept an extrinsic.
    #[error("the subtensor node rejected the extrinsic: {detail}")]
    Extrinsic {
        /// The chain's name for the error. `None` if the subtensor node's response is not about the extrinsic itself.
        name: Option<String>,
        /// Response of the node, and the fix.
        detail: String,
    },
    #[error(
        "the endpoint's rate limit rejected the request for {operation} ({detail}): wait, or use your own endpoint"
    )]
    RateLimited {
        operation: &'static str,
        /// Response of the endpoint.
        detail: String,
        /// How long to wait before a retry, if the endpoint specified a delay.
        retry_after: Option<Duration>,
    },
    /// The node has deleted the state of the block.
    #[error(
        "the node no longer has the state for {operation} ({detail}): configure an archive endpoint \
         (`spec.chain.archiveEndpoints` of the Network, `archive_endpoints` in its file), or request a newer block"
    )]
    StateDiscarded {
        operation: &'static str,
        /// Response of the node.
        detail: String,
    },
    #[error("the chain has no block {block}: it does not exist yet, or the subtensor node is still syncing")]
    NoBlock {
        /// Number or hash of the block.
        block: String,
    },
    #[error(
        "the chain's runtime (spec version {spec_version}) has no {what}: check the name, or request a block of a runtime \
         that has it"
    )]
    Unsupported { what: String, spec_version: u32 },
    #[error("no chain endpoint is connected: {problem}")]
    NotConnected { problem: String },
    /// The response does not have the format that the chain's metadata describes.
    #[error("could not decode {what}")]
    Decode {
        what: &'static str,
        #[source]
        source: Cause,
    },
}

impl ChainError {
    /// Sets the operation name of a timeout or rate limit error to the caller's name for it. Other errors are returned
    /// unchanged.
    pub(crate) fn during(self, operation: &'static str) -> Self {
        match self {
            Self::Timeout { after, .. } => Self::Timeout { operation, after },
            Self::RateLimited { detail, retry_after, .. } => Self::RateLimited { operation, detail, retry_after },
            other => other,
        }
    }

    /// Classifies this failure for endpoint selection.
    pub(crate) fn class(&self) -> FailureClass {
        match self {
            Self::Timeout { .. } => FailureClass::Timeout,
            Self::RateLimited { .. } => FailureClass::RateLimited,
            Self::AccessDenied { .. } => FailureClass::AccessDenied,
            Self::NodeUnavailable { .. } => FailureClass::NodeUnavailable,
            Self::Behind { .. } => FailureClass::Behind,
            Self::Decode { .. } => FailureClass::Undecodable,
            error if error.is_connection_lost() => FailureClass::Unreachable,
            _ => FailureClass::Refused,
        }
    }

    /// Whether the connection can no longer be used.
    pub fn is_connection_lost(&self) -> bool {
        matches!(
            self,
            Self::Endpoint(_)
                | Self::Connect { .. }
                | Self::AccessDenied { .. }
                | Self::NodeUnavailable { .. }
                | Self::Behind { .. }
                | Self::Disconnected { .. }
                | Self::Timeout { .. }
        )
    }

    /// Whether the endpoint rejected the request because of its rate limit.
    pub fn is_rate_limited(&self) -> bool {
        matches!(self, Self::RateLimited { .. })
    }

    /// Whether the node has deleted the state of the block.
    pub fn is_state_discarded(&self) -> bool {
        matches!(self, Self::StateDiscarded { .. })
    }

    /// Returns whether the response could not be decoded by this Mycelium release.
    pub fn is_decode(&self) -> bool {
        matches!(self, Self::Decode { .. })
    }

    /// Returns whether the runtime lacks a requested item, such as a storage entry, or uses a different type for it. A
    /// retry would fail too.
    pub fn is_runtime_mismatch(&self) -> bool {
        matches!(self, Self::Unsupported { .. } | Self::Argument(_) | Self::Decode { .. })
    }

    /// Formats the error and all its causes as one line.
    pub fn chain(&self) -> String {
        let mut text = self.to_string();
        let mut source = std::error::Error::source(self);
        while let Some(cause) = source {
            let cause_text = cause.to_string();
            // Client libraries repeat the cause in their own message.
            if !text.contains(&cause_text) {
                text.push_str(": ");
                text.push_str(&cause_text);
            }
            source = cause.source();
        }
        text
    }
}

/// Reason why the chain data is not current. The last good metagraph stays available.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the field names are clear")]
#[non_exhaustive]
pub enum ChainProblem {
    /// The first connection is not established yet.
    Connecting,
    /// No endpoint is configured.
    NoEndpoint,
    /// No endpoint can be reached. The fields describe the last endpoint that was tried.
    EndpointDown { endpoint: Endpoint, error: String },
    /// The endpoint does not accept the API key, or has blocked this client's IP address.
    AccessDenied { endpoint: Endpoint, status: u16 },
    /// The endpoint serves another chain.
    GenesisMismatch { endpoint: Endpoint, expected: BlockHash, found: BlockHash },
    /// The chain has no such subnet.
    SubnetMissing { netuid: NetUid },
    /// The netuid was reassigned to another subnet. `expected` and `found` are the subnets' registration blocks.
    SubnetReplaced { netuid: NetUid, expected: u64, found: u64 },
    /// The node rejected a request.
    Refused { error: String },
    /// A response could not be decoded.
    Decode { error: String },
    /// The runtime lacks something that is needed to read the metagraph. Signing still works.
    MetagraphUnreadable { what: String },
    /// All working endpoints are rate limited. `endpoint` is the one that was used last.
    RateLimited { endpoint: Endpoint },
    /// The chain creates new blocks, but no block after `block` has become final.
    FinalityStalled { block: u64 },
    /// The subtensor node has had no new block after `block` for three block times.
    Stale { block: u64 },
    /// The node's best block is minutes old. It may still announce new blocks.
    Behind { endpoint: Endpoint },
}

impl ChainProblem {
    /// Name of the problem in `CamelCase`. The set of names is fixed: they are reasons of Kubernetes conditions and
    /// labels of metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Connecting => "Connecting",
            Self::NoEndpoint => "NoEndpoint",
            Self::EndpointDown { .. } => "EndpointDown",
            Self::AccessDenied { .. } => "AccessDenied",
            Self::GenesisMismatch { .. } => "GenesisMismatch",
            Self::SubnetMissing { .. } => "SubnetMissing",
            Self::SubnetReplaced { .. } => "SubnetReplaced",
            Self::Refused { .. } => "RequestRefused",
            Self::Decode { .. } => "DecodeFailed",
            Self::MetagraphUnreadable { .. } => "MetagraphUnreadable",
            Self::RateLimited { .. } => "RateLimited",
            Self::FinalityStalled { .. } => "FinalityStalled",
            Self::Stale { .. } => "NoNewBlock",
            Self::Behind { .. } => "NodeBehind",
        }
    }

    /// Whether only a change of the configuration can solve the problem.
    pub fn is_configuration(&self) -> bool {
        matches!(
            self,
            Self::NoEndpoint | Self::GenesisMismatch { .. } | Self::SubnetMissing { .. } | Self::SubnetReplaced { .. }
        )
    }

    /// Returns the problem to report when a request to `endpoint` fails with `error`.
    pub(crate) fn of(endpoint: &Endpoint, error: &ChainError) -> Self {
        let endpoint = endpoint.clone();
        match error {
            ChainError::Decode { .. } => Self::Decode { error: error.chain() },
            ChainError::Rpc { .. }
            | ChainError::Extrinsic { .. }
            | ChainError::StateDiscarded { .. }
            | ChainError::NoBlock { .. }
            | ChainError::Unsupported { .. } => Self::Refused { error: error.chain() },
            ChainError::RateLimited { .. } => Self::RateLimited { endpoint },
            ChainError::Behind { .. } => Self::Behind { endpoint },
            ChainError::AccessDenied { status, .. } => Self::AccessDenied { endpoint, status: *status },
            _ => Self::EndpointDown { endpoint, error: error.chain() },
        }
    }
}

// The messages contain no times and no counters, because they become messages of status conditions. A condition must
// not change while the problem stays the same.
impl std::fmt::Display for ChainProblem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Connecting => write!(f, "connecting to the chain"),
            Self::NoEndpoint => write!(f, "no chain endpoint is configured: add at least one ws:// or wss:// address"),
            Self::EndpointDown { endpoint, error } => write!(
                f,
                "chain endpoint `{endpoint}` is unavailable: {error}; check the address and the subtensor node (the \
                 connection is retried automatically)"
            ),
            Self::AccessDenied { endpoint, status } => write!(
                f,
                "chain endpoint `{endpoint}` denied access (HTTP {status}): correct the API key in the address, or \
                 use another endpoint"
            ),
            Self::GenesisMismatch { endpoint, expected, found } => write!(
                f,
                "chain endpoint `{endpoint}` has genesis hash {found}, expected {expected}: \
                 correct the endpoint or the genesis hash"
            ),
            Self::SubnetMissing { netuid } => {
                write!(f, "the chain has no subnet with netuid {netuid}: correct the netuid or register the subnet")
            }
            Self::SubnetReplaced { netuid, expected, found } => write!(
                f,
                "netuid {netuid} belongs to another subnet, which was registered in block {found}, expected block \
                 {expected}: stop this validator or miner, or accept the new subnet by setting the Network's \
                 `spec.chain.subnetRegisteredAt` to {found} (without Kubernetes: `subnet_registered_at` in the network \
                 file, or --subnet-registered-at)"
            ),
            Self::Refused { error } => {
                write!(f, "the subtensor node does not provide the required data: {error}; use another endpoint")
            }
            Self::Decode { error } => write!(
                f,
                "unexpected response from the chain: {error}; upgrade Mycelium to a version that supports this runtime"
            ),
            Self::MetagraphUnreadable { what } => write!(
                f,
                "the metagraph is unknown, because the chain's runtime has no {what}. Weights are still signed and \
                 submitted. Upgrade Mycelium to restore monitoring and rollbacks"
            ),
            Self::RateLimited { endpoint } => write!(
                f,
                "the rate limit of chain endpoint `{endpoint}` is exceeded: requests are limited to one per second; \
                 configure another endpoint, or run your own subtensor node"
            ),
            Self::FinalityStalled { block } => write!(
                f,
                "no block after block {block} has become final, although the chain creates new blocks: check the \
                 subtensor node's peers; if they are connected, the problem is in the chain's own consensus"
            ),
            Self::Stale { block } => write!(
                f,
                "no new block after block {block}: check the subtensor node and its peers; if they work, the chain \
                 has stopped"
            ),
            Self::Behind { endpoint } => write!(
                f,
                "chain endpoint `{endpoint}` is behind: its newest block is more than {} minutes old; wait until the \
                 subtensor node has caught up, or add another endpoint; if it is already in sync, correct the clock of \
                 this machine",
                BLOCK_AGE_MAX.as_secs() / 60
            ),
        }
    }
}

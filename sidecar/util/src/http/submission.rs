//! Requests to change the chain, and their results.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::RevealState;
use crate::{AxonProtocol, BlockHash, ValueError};

/// Event after which the request returns.
///
/// The extrinsic is the same for every value, and the sidecar follows it until it is final. `GET /v1/submissions/{key}`
/// has the result. While no client waits, the sidecar does not sign an expired extrinsic again. To wait longer, retry with
/// the same idempotency key. The sidecar submits again only if the first submission had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum WaitFor {
    /// A subtensor node accepted the extrinsic.
    None,
    /// A block contains the extrinsic. A reorganization can still remove it. SDKs call this `wait_for_inclusion`.
    Inclusion,
    /// A final block contains the extrinsic. SDKs call this `wait_for_finalization`.
    #[default]
    Finalization,
}

impl FromStr for WaitFor {
    type Err = ValueError;

    fn from_str(word: &str) -> Result<Self, ValueError> {
        match word {
            "none" => Ok(Self::None),
            "inclusion" => Ok(Self::Inclusion),
            "finalization" => Ok(Self::Finalization),
            _ => {
                let expected = "is not one of none, inclusion, finalization: leave it out to wait for finalization";
                Err(ValueError::new("wait", word, expected))
            }
        }
    }
}

/// Request of `POST /v1/weights`. Give either `uids` or `hotkeys`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"uids": [1, 2], "weights": [0.6, 0.4], "wait": "inclusion"})))]
pub struct WeightsRequest {
    /// UIDs that receive the weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uids: Option<Vec<u16>>,
    /// Hotkeys that receive the weights. The sidecar reads their UIDs right before each signature, and leaves out hotkeys
    /// that are not registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<crate::Hotkey>>)]
    pub hotkeys: Option<Vec<String>>,
    /// One weight for each UID or hotkey, in the same order. Minimum 0, on any scale.
    pub weights: Vec<f64>,
    /// Mechanism of the subnet. Without it, the sidecar uses the calls for the whole subnet, such as `set_weights`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mechanism: Option<u8>,
    /// Version of the validator software, as the subnet numbers it. Default: the version key of the signer policy, if
    /// it has one, and 0 otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(format = "uint64")]
    pub version_key: Option<u64>,
    /// Requests with the same key are executed once. Alternative to the header `Idempotency-Key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 128, pattern = "^[!-~]+$")]
    pub idempotency_key: Option<String>,
    /// Event after which the request returns. Default: `finalization`. With commit-reveal this is the event of the
    /// commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<WaitFor>)]
    pub wait: Option<String>,
}

/// Request of `POST /v1/axon`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"ip": "192.0.2.7", "port": 8091, "wait": "none"})))]
pub struct AxonRequest {
    /// IP address that peers connect to.
    #[schema(value_type = String)]
    pub ip: std::net::IpAddr,
    /// Port that peers connect to.
    #[schema(minimum = 1)]
    pub port: u16,
    /// Transport protocol. Default: `tcp`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<AxonProtocol>,
    /// Version of the neuron's software. You choose the numbers. Default: 0.
    #[serde(default)]
    #[schema(format = "uint32")]
    pub version: u32,
    /// Requests with the same key are executed once. Alternative to the header `Idempotency-Key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 128, pattern = "^[!-~]+$")]
    pub idempotency_key: Option<String>,
    /// Event after which the request returns. Default: `finalization`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<WaitFor>)]
    pub wait: Option<String>,
}

/// Request of `POST /v1/commitments`. Give at most 512 bytes, as text or as base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"text": "https://example.org/model-7"})))]
pub struct CommitmentRequest {
    /// Commitment in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^[A-Za-z0-9+/]*={0,2}$")]
    pub data: Option<String>,
    /// Commitment as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Future round of the drand beacon quicknet. The sidecar encrypts the commitment, and the chain reveals it after this round.
    /// Default: the commitment is public at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(format = "uint64")]
    pub reveal_round: Option<u64>,
    /// Requests with the same key are executed once. Alternative to the header `Idempotency-Key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 128, pattern = "^[!-~]+$")]
    pub idempotency_key: Option<String>,
    /// Event after which the request returns. Default: `finalization`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<WaitFor>)]
    pub wait: Option<String>,
}

/// State of a submission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SubmissionState {
    /// Nothing was sent yet. The sidecar has one extrinsic in flight, and the others wait.
    Queued,
    /// A subtensor node accepted the extrinsic, but no block contains it yet.
    Sent,
    /// A block contains the extrinsic. A reorganization can still remove it.
    Included,
    /// A final block contains the extrinsic.
    Finalized,
    /// The chain already had this axon, so nothing was submitted.
    Unchanged,
    /// The request had no effect. `reason` and `detail` explain the error.
    Failed,
    /// The subtensor node no longer has the blocks that could contain the extrinsic.
    Unknown,
}

/// Response of `POST /v1/weights`, `/v1/axon` and `/v1/commitments`, and of `GET /v1/submissions/{key}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmissionBody {
    /// Idempotency key of the request.
    pub idempotency_key: String,
    /// State of the submission.
    pub state: SubmissionState,
    /// The chain's name of the call, such as `set_weights`.
    pub call: String,
    /// Number of the block that contains the extrinsic, or the unchanged axon; null until then.
    pub block: Option<u64>,
    /// Hash of the block that contains the extrinsic.
    pub block_hash: Option<BlockHash>,
    /// Hash of the extrinsic; null if nothing was sent.
    pub extrinsic: Option<String>,
    /// First block of the epoch in which the chain reveals the weights; null without commit-reveal.
    pub reveal_block: Option<u64>,
    /// Drand round whose signature decrypts the weights; null without commit-reveal.
    pub reveal_round: Option<u64>,
    /// Result of a timelocked commit, whose `state` stays `finalized`; null until a block contains the commit, and for other calls.
    #[serde(default)]
    pub reveal_state: Option<RevealState>,
    /// Why the commit is lost, and the fix; null otherwise.
    #[serde(default)]
    pub reveal_problem: Option<String>,
    /// Reason for `failed` or `unknown`, as one word in `CamelCase`.
    pub reason: Option<String>,
    /// Description of the error, and the fix.
    pub detail: Option<String>,
    /// Time of the request, in RFC 3339.
    pub requested_at: String,
}

/// Response of `GET /v1/submissions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmissionsBody {
    /// Submissions of the last 48 hours, oldest first.
    pub submissions: Vec<SubmissionBody>,
}

//! Errors of the API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ValueError;

/// What a client can do about an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProblemClass {
    /// Send the request again.
    RetryNow,
    /// Send the request again after `blocks` blocks.
    WaitBlocks,
    /// Change the request or the configuration first.
    Configuration,
    /// A person must act first.
    Stop,
}

impl ProblemClass {
    /// Name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::RetryNow => "retry_now",
            Self::WaitBlocks => "wait_blocks",
            Self::Configuration => "configuration",
            Self::Stop => "stop",
        }
    }
}

/// Error as problem details (RFC 9457).
///
/// `type` is text and not a fixed set, so that clients can read the errors of a newer sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ProblemBody {
    /// Stable name of the error, such as `urn:mycelium:invalid-hotkey`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Short description of the error type.
    pub title: String,
    /// HTTP status code.
    pub status: u16,
    /// Description of this error, and the fix.
    pub detail: String,
    /// All invalid values of the request; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldError>,
    /// Cause, as one word in `CamelCase`: a reason of the signer, or the name of the chain's error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Field of the request that the signer policy denies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Process that is currently allowed to sign.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// Module of the chain's error, if a block contains the failed call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pallet: Option<String>,
    /// The chain's description of its error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docs: Option<String>,
    /// Rule of the subnet that the request breaks, such as the minimum number of weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required: Option<u64>,
    /// Value of the request that breaks the rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actual: Option<u64>,
    /// What the client can do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<ProblemClass>,
    /// The fix, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// Number of blocks to wait, if `class` is `wait_blocks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocks: Option<u64>,
    /// Seconds to wait before the next attempt, as in the header `Retry-After`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_s: Option<u64>,
    /// Idempotency key of the submission. `GET /v1/submissions/{key}` has the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
}

/// Invalid value in a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldError {
    /// Name of the parameter or field.
    pub field: String,
    /// Value in the request, shortened if it is long.
    pub value: String,
    /// Reason why the value is invalid, and the expected value.
    pub expected: String,
}

impl From<ValueError> for FieldError {
    fn from(error: ValueError) -> Self {
        Self { field: error.field, value: error.value, expected: error.expected }
    }
}

//! Whether a miner is answering validators' requests.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether a miner is listening and answering requests from validators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServingState {
    /// The miner has not opened its port since the sidecar started.
    Starting,
    /// The port is open, and no answer is known.
    Listening,
    /// The port is open, and the miner has answered a validator.
    Answering,
    /// The miner has closed its port.
    NotListening,
    /// The last requests of validators have failed.
    Failing,
}

/// Whether a miner is serving validators, with statistics for their requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServingStatus {
    /// Serving state of the miner.
    pub state: ServingState,
    /// Human-readable description of `state`.
    pub detail: String,
    /// Time at which the port was opened, or at which the problem began, in seconds since 1970.
    pub since_s: u64,
    /// Port on which the miner serves its axon.
    pub port: u16,
    /// Requests of validators since the sidecar started; null without the axon gate.
    pub requests: Option<RequestsStatus>,
}

/// Results of verified requests. Times are in seconds since 1970, and null if there was no such request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct RequestsStatus {
    /// Number of complete responses with a status below 400.
    pub answered: u64,
    /// Number of requests that the miner refused deliberately, for example with status 403.
    pub refused: u64,
    /// Number of requests that got a server error, or no complete response.
    pub failed: u64,
    /// Time of the last answer.
    pub last_answer_s: Option<u64>,
    /// Time of the last refusal.
    pub last_refusal_s: Option<u64>,
    /// Time of the last failure.
    pub last_failure_s: Option<u64>,
    /// Time of the last request above the size limit of the gate. It names a validator, but may not be verified.
    pub last_too_large_s: Option<u64>,
    /// Time at which the sidecar started. All counts begin at this time.
    #[serde(default)]
    pub started_s: u64,
    /// Number of requests that have ended, by their result: `answered`, the status of an error such as `404`, `closed`, `timeout`,
    /// `too_large`, `not_listening`, `blacklist` for a refusal of a validator that has never got an answer, or `gate_` and the reason
    /// for which the gate has refused a request. Anybody can cause the last kind.
    #[serde(default)]
    pub results: BTreeMap<String, u64>,
    /// Number of recent responses, at most 50. Responses before the miner's first answer are not counted.
    #[serde(default)]
    pub latest_responses: u32,
    /// Number of server errors among the responses counted in `latest_responses`.
    #[serde(default)]
    pub latest_errors: u32,
    /// Present while the miner does not answer the validators that hold most of the stake.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unserved_stake: Option<UnservedStake>,
}

/// Validators whose requests keep failing or being refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnservedStake {
    /// Stake of the unserved validators, as a percentage of the stake of all validators that sent requests in the last
    /// day.
    pub percent: u8,
    /// Result of the last request from the unserved validator with the most stake, such as `500`.
    pub result: String,
}

/// The keys of [`RequestsStatus::results`] that are not HTTP status codes.
#[expect(missing_docs, reason = "the field describes them")]
pub mod request_result {
    pub const ANSWERED: &str = "answered";
    pub const CLOSED: &str = "closed";
    pub const TIMEOUT: &str = "timeout";
    pub const TOO_LARGE: &str = "too_large";
    pub const NOT_LISTENING: &str = "not_listening";
    pub const BLACKLIST: &str = "blacklist";
    pub const GATE_PREFIX: &str = "gate_";
}

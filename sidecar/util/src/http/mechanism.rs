//! The state of a hotkey's weights in each mechanism of its subnet, and the results of its weight commits.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Score;

/// State of a validator's or miner's neuron in one mechanism of the subnet.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct MechanismStatus {
    /// Number of the mechanism.
    pub mechanism: u8,
    /// Blocks since the hotkey last set or committed weights; null if it has set none since its registration.
    pub weights_age_blocks: Option<u64>,
    /// First block in which the chain accepts new weights of the hotkey.
    pub next_weights_block: u64,
    /// Share of the miners' emission, from 0 to 1.
    pub incentive: Score,
    /// Block that contains the newest weights, or their commit, that the chain has applied; null if the sidecar has found none
    /// since its start.
    pub applied_block: Option<u64>,
    /// Newest timelocked weight commit of the hotkey, whichever process submitted it; null if the sidecar has found
    /// none since its start.
    pub last_commit: Option<CommitStatus>,
    /// Newest lost commit; null if there is none, or if the chain has applied newer weights.
    pub lost_commit: Option<CommitStatus>,
}

/// A timelocked commit of weights.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CommitStatus {
    /// Block that contains the commit.
    pub block: u64,
    /// First block of the epoch in which the chain reveals the weights.
    pub reveal_block: u64,
    /// Drand round whose signature decrypts the weights.
    pub reveal_round: u64,
    /// Result of the commit.
    pub state: RevealState,
    /// Why the commit is lost, and the fix; null in other states.
    pub problem: Option<String>,
    /// The check of the reveal that has failed, such as `IncorrectWeightVersionKey`; null if none has, or if it is unknown.
    pub reason: Option<String>,
    /// Whether the commit is lost for its content, and not for a late round, or the hotkey's stake, permit or rate limit.
    #[serde(default)]
    pub rejected: bool,
}

/// Result of a timelocked commit of weights.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RevealState {
    /// The chain has the commit, and has not revealed it yet.
    Committed,
    /// The chain has revealed and applied the weights.
    Revealed,
    /// The chain has dropped the commit without applying the weights.
    Lost,
    /// A newer commit of the same epoch has replaced it. Subnets with Null consensus keep one commit for each hotkey.
    Replaced,
    /// The commit ended before the sidecar started, or the chain no longer shows its result.
    #[serde(other)]
    Unknown,
}

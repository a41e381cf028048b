//! When a pod counts as working, and when it is replaced because it does not work.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When the operator replaces a pod that runs but does not work. Epochs count only while chain, endpoint and signer work.
///
/// Example: `{restartAfterEpochs: 3}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WatchdogSpec {
    /// Epochs in which a changed pod must set weights, or a miner's axon must answer, 0 to 100. Half an epoch is added. After
    /// that, the last working pod returns. With 0, a ready pod is enough. Default: the validator's usual time between
    /// weights, and 75 blocks for a miner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100))]
    pub trial_epochs: Option<u32>,
    /// Epochs without weights after which the pod restarts, 1 to 100. Half an epoch is added. Only for validators. Default: the
    /// pod does not restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub restart_after_epochs: Option<u32>,
}

/// How a pod has shown that it works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
pub enum Proof {
    /// The pod was ready for a minute.
    #[default]
    Ready,
    /// The program accepted a connection at the port of its axon.
    Axon,
    /// The validator has set weights.
    Weights,
}

/// Whether the pod works.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WatchdogStatus {
    /// How the running pod has shown that it works: `Ready`, `Axon` or `Weights`. Absent while the pod is on trial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
    /// Block at which the operator rolls the pod back or restarts it, unless the pod works by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_block: Option<u64>,
    /// Cause outside the pod that keeps it from working, such as the chain. There is no deadline while it lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hindrance: Option<String>,
    /// Hash of the pod and its images, once the pod has been ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// Block at which the pod was ready for the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_block: Option<u64>,
    /// Block at which the hindrance began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hindered_since_block: Option<u64>,
    /// Whether a hindrance has started the count again since the last weights.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recounted: bool,
    /// Block from which the deadline is counted, unless there are newer weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counting_since_block: Option<u64>,
    /// Block of the validator's newest weights or commit, in any mechanism.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_weights_block: Option<u64>,
    /// Usual number of blocks between two weights. Absent until one pod has set weights twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_blocks: Option<u64>,
}

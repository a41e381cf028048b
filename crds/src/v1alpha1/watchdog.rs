//! When a pod counts as working, and when it is replaced because it does not work.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When the operator replaces a pod that runs but does not work. Epochs count only while chain, endpoint and signer work.
///
/// Example: `{restartAfterEpochs: 3}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WatchdogSpec {
    /// Epochs in which a changed pod must set weights, or a miner's axon must answer, 0 to 100. Half an epoch is added. After
    /// that, the last working pod returns. With 0, a ready pod is enough. Default: the validator's warm-up and its
    /// usual time between weights, and 75 blocks for a miner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100))]
    pub trial_epochs: Option<u32>,
    /// Epochs without weights after which the pod restarts, 1 to 100. Half an epoch is added. Only for validators. Default: the
    /// pod does not restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub restart_after_epochs: Option<u32>,
    /// Seconds for which the condition `Serving` is false before the pod restarts, 60 to 86400. Choose more than the program needs to
    /// load. Only for miners. Default: the pod does not restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 60, max = 86400))]
    pub restart_after_seconds: Option<u32>,
    /// Try a change again that the operator has rolled back: after five epochs, and then with doubling pauses and trials.
    /// Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<bool>,
}

/// How a pod has shown that it works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
pub enum Proof {
    /// The pod was ready for a minute.
    #[default]
    Ready,
    /// The miner has answered a validator, or has listened without a failed request.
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
    /// Hash of the pod and its images, once its program has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// Block at which the program has started.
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
    /// Blocks from the start of a pod to its first weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warm_up_blocks: Option<u64>,
    /// Block of the newest weights, or their commit, that this node has set and the chain has applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_block: Option<u64>,
    /// Whether calls have waited for the rate limit of the endpoint since the last weights. That doubles the deadline.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub slowed: bool,
    /// Time by which the operator looks at the deadline again. If it is a minute late, the count starts again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_check_time: Option<Time>,
    /// End of the last such outage of the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed_time: Option<Time>,
    /// Version key of the subnet. Only read for `spec.updates`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_key: Option<u64>,
    /// Block at which the operator has seen the version key rise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_key_block: Option<u64>,
}

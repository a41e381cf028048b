//! When a pod counts as working, and when it is replaced because it does not work.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When the operator replaces a pod that runs but does not work. Epochs count only while chain, endpoint and signer work.
///
/// Example: `{restartBeforeCutoff: true}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WatchdogSpec {
    /// Epochs in which a changed pod must set weights, or a miner's axon must answer, 0 to 100. Half an epoch is added. After
    /// that, the last working pod returns. With 0, a ready pod is enough. Default: until the validator's last weights
    /// are about to expire, and 75 blocks for a miner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100))]
    pub trial_epochs: Option<u32>,
    /// Epochs without weights after which the pod restarts, 1 to 100. Half an epoch is added. Only for validators. Default: the
    /// pod does not restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub restart_after_epochs: Option<u32>,
    /// Restart a validator that has stopped setting weights, in time for it to set new ones before the activity cutoff. It is not
    /// restarted again until it has set weights or a full cutoff has passed. Only for validators. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_before_cutoff: Option<bool>,
    /// Seconds for which the condition `Serving` is false before the pod restarts, 60 to 86400. Choose more than the program needs to
    /// load. Only for miners. Default: the pod does not restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 60, max = 86400))]
    pub restart_after_seconds: Option<u32>,
    /// Try a change again that the operator has rolled back: after five epochs, and then with doubling pauses. A validator release
    /// that crashed also gets an earlier retry. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<bool>,
    /// Copy the program's files before another image or commit starts, and give that copy to a rollback. The copy has up to 2 GiB, and
    /// is on the volume of `state`. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_files: Option<bool>,
    /// Whether an automatic rollback restores the files from before the update. If false, it saves a copy of the current files and
    /// keeps them, as `undo` does. Choose false if the files must match a database on another volume. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_files: Option<bool>,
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

/// The rule behind a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "`explanation` describes each one")]
pub enum DeadlineRule {
    WeightsExpire,
    OldPodStopped,
    WarmUp,
    LongerRetry,
    TrialEpochs,
    Axon,
    RestartAfterEpochs,
    RestartBeforeCutoff,
    Failing,
    Unschedulable,
    Installing,
    SidecarStarting,
    Starting,
    #[serde(other)]
    Unknown,
}

impl DeadlineRule {
    /// The rule in words.
    pub fn explanation(self) -> &'static str {
        match self {
            Self::WeightsExpire => {
                "a pod may be silent until the last weights are about to expire, and the old program can still replace them"
            }
            Self::OldPodStopped => {
                "the old program had stopped setting weights, so a whole trial counts from the pod's start"
            }
            Self::WarmUp => "a pod always gets the measured warm-up and time between weights",
            Self::LongerRetry => "the first trial was shorter than 7 epochs, so each retry is twice as long, up to 14",
            Self::TrialEpochs => "watchdog.trialEpochs sets the length of the trial",
            Self::Axon => "a miner has 75 blocks to open its axon, and twice as many with each retry",
            Self::RestartAfterEpochs => "watchdog.restartAfterEpochs limits the time without weights",
            Self::RestartBeforeCutoff => "watchdog.restartBeforeCutoff restarts the pod unless it sets weights by then",
            Self::Failing => "a container may fail for a minute, and for longer in a retry or after an outage",
            Self::Unschedulable => {
                "a pod may wait 5 minutes for a Kubernetes node, and longer in a retry or a rollback"
            }
            Self::Installing => "an installation may take an hour, and longer in a retry or a rollback",
            Self::SidecarStarting => "a new sidecar has 2 minutes to start, and more in a retry or a rollback",
            Self::Starting => "a pod has 15 minutes to start, and more in a retry or a rollback",
            Self::Unknown => "this plugin does not know the rule: upgrade it",
        }
    }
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
    /// Time at which the operator rolls back a pod that is not ready, unless the pod has started by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_time: Option<Time>,
    /// The rule behind `deadlineTime`, or else behind `deadlineBlock`, such as `WeightsExpire`. `kubectl mycelium why` explains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub deadline_rule: Option<DeadlineRule>,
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
    /// Block since which the pod could have worked: its start, or the end of a hindrance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counting_since_block: Option<u64>,
    /// Block of the validator's newest weights or commit, in any mechanism.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_weights_block: Option<u64>,
    /// Block of the newest weights or commit that this node has sent. Only those are measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_block: Option<u64>,
    /// Usual number of blocks between two weights. Absent until one pod has set weights twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_blocks: Option<u64>,
    /// Blocks from the start of a pod to its first weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warm_up_blocks: Option<u64>,
    /// Block of the newest weights, or their commit, that this node has set and the chain has applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_block: Option<u64>,
    /// Whether calls have waited for the rate limit of the endpoint since the last weights. That doubles the limits of
    /// `spec.watchdog`, and those of a start.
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

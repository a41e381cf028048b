//! Watchdog settings: when a pod counts as working, and when a pod that does not work is replaced.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When the operator replaces a pod that runs but does not work. Epochs count only while chain, endpoint and signer work.
///
/// Example: `{restartAfterEpochs: 3}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WatchdogSpec {
    /// Number of epochs within which a changed pod must set weights, or a miner's axon must respond, 0 to 100. The
    /// operator allows an extra half epoch, then rolls back. An epoch is typically 72 minutes. With 0, the pod only
    /// needs to become ready. Default: until a validator's last weights are about to expire, or 75 blocks (15 minutes)
    /// for a miner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100))]
    pub trial_epochs: Option<u32>,
    /// Restart the pod after this many epochs without weights, 1 to 100. The operator allows an extra half epoch, so 2
    /// typically means 3 hours. Validators only. Default: disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub restart_after_epochs: Option<u32>,
    /// Restart a validator that has stopped setting weights, in time for it to set new ones before the activity cutoff. It is not
    /// restarted again until it has set weights or a full cutoff has passed. Only for validators. Default: true
    /// if the pod has a state volume or another PersistentVolumeClaim, because a restart then keeps its scores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_before_cutoff: Option<bool>,
    /// Restart the pod after the `Serving` condition has been false for this many seconds, 60 to 86400. Choose a value
    /// longer than your miner's startup time. Miners only. Default: disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 60, max = 86400))]
    pub restart_after_seconds: Option<u32>,
    /// Automatically retry a change that was rolled back: first after five epochs (typically 6 hours), then at doubling
    /// intervals. A validator release that crashed is also retried once before that. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<bool>,
    /// Copy your files before a new image or git commit starts, so that a rollback can restore them. The copy is stored
    /// on the `state` volume and is limited to 2 GiB. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_files: Option<bool>,
    /// Restore the pre-update files during an automatic rollback, or an `undo` during a trial. If false, the rollback
    /// saves a copy of the current files and leaves them in place. Set it to false if the files must match a database
    /// on another volume. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_files: Option<bool>,
}

/// How the pod passed its trial: by becoming ready (`Ready`), serving its axon (`Axon`) or setting weights (`Weights`).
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
    /// Returns a human-readable description of the rule.
    pub fn explanation(self) -> &'static str {
        match self {
            Self::WeightsExpire => {
                "the new pod must set weights while there is still time to roll back before the last weights expire"
            }
            Self::OldPodStopped => {
                "the previous version had stopped setting weights, \
                 so the full trial period counts from the pod's start"
            }
            Self::WarmUp => {
                "a trial always lasts at least the measured warm-up plus the usual interval between weights"
            }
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

impl WatchdogStatus {
    /// Whether the weights in a mechanism can be this Validator's, and not those of another process with its hotkey.
    pub fn serves(&self, mechanism: u8) -> bool {
        self.mechanisms.as_ref().is_none_or(|own| own.contains(&mechanism))
    }
}

/// Whether the pod works.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WatchdogStatus {
    /// How the running pod has shown that it works: `Ready`, `Axon` or `Weights`. Absent while the pod is on trial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
    /// Block at which the operator rolls back or restarts the pod if it is still not working.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_block: Option<u64>,
    /// Time at which the operator rolls back an unready pod if it has still not started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_time: Option<Time>,
    /// Rule that determines `deadlineTime`, or `deadlineBlock` if no time is set, for example `WeightsExpire`. Run
    /// `kubectl mycelium why` for an explanation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub deadline_rule: Option<DeadlineRule>,
    /// External problem that prevents the pod from working, such as a chain outage. No deadline applies while it lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hindrance: Option<String>,
    /// Hash of the pod and its images. Set once your container has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// Block at which your container started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_block: Option<u64>,
    /// Block at which the problem in `hindrance` began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hindered_since_block: Option<u64>,
    /// Whether an external problem has reset the watchdog timer since the last weights.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recounted: bool,
    /// Block at which the watchdog timer started: when the pod started, or when the last external problem ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counting_since_block: Option<u64>,
    /// Mechanisms for which this Validator has requested weights in the last 48 hours. Weights in other mechanisms do not
    /// prove that its pod works. Absent if the subnet has one mechanism, or if the sidecar does not submit the weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mechanisms: Option<Vec<u8>>,
    /// Block of the validator's latest weights or weight commit, in any of its own mechanisms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_weights_block: Option<u64>,
    /// Block of the latest weights or weight commit submitted by this Validator. Only its own submissions are used to
    /// measure `intervalBlocks` and `warmUpBlocks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_block: Option<u64>,
    /// Typical number of blocks between weight submissions. Absent until a single pod has set weights twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_blocks: Option<u64>,
    /// Number of blocks between a pod starting and first setting weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warm_up_blocks: Option<u64>,
    /// Block at which this Validator set or committed the latest weights that the chain has applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_block: Option<u64>,
    /// Whether chain calls have been rate-limited since the last weights. If true, the `spec.watchdog` limits and the
    /// startup timeouts are doubled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub slowed: bool,
    /// Time by which the operator next checks the deadline. If the check is a minute late, the watchdog timer is reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_check_time: Option<Time>,
    /// Time when the operator last resumed after missing `nextCheckTime`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed_time: Option<Time>,
    /// The subnet's version key. Read only when `spec.updates` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_key: Option<u64>,
    /// Block at which the operator saw the version key increase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_key_block: Option<u64>,
}

//! Failover and standbys: their settings and their status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What happens if the Kubernetes node of the pod dies or is drained. No volume is ever deleted.
///
/// Example: `{emptyStateAfterSeconds: 3600}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverSpec {
    /// Fail over to another Kubernetes node. New volumes are created if the existing ones cannot be moved.
    /// Default: true.
    #[serde(default = "FailoverSpec::default_enabled")]
    pub enabled: bool,
    /// Seconds to wait for a lost Kubernetes node when the `state` volume cannot be moved, 30 to 2592000. After this
    /// time, the pod starts elsewhere with an empty volume. Default: 10 minutes. By default, a validator also waits
    /// until the age of its weights reaches half the subnet's activity cutoff (typically about 8 hours), and at least two
    /// epochs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 30, max = 2_592_000))]
    pub empty_state_after_seconds: Option<u32>,
}

impl FailoverSpec {
    fn default_enabled() -> bool {
        true
    }
}

impl Default for FailoverSpec {
    fn default() -> Self {
        Self { enabled: Self::default_enabled(), empty_state_after_seconds: None }
    }
}

/// How the directory is copied to the standbys. Applies only to a Validator with `replicas`.
///
/// Example: `{intervalSeconds: 300, maxMiB: 32}`
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CheckpointSpec {
    /// Seconds between checkpoints, 1 to 86400. Default: 60.
    #[schemars(range(min = 1, max = 86400))]
    pub interval_seconds: u32,
    /// Maximum size of a checkpoint in MiB, 1 to 256. The `StateCopied` condition reports data that is too large to
    /// copy. Default: 16.
    #[serde(rename = "maxMiB")]
    #[schemars(range(min = 1, max = 256))]
    pub max_mib: u32,
}

impl Default for CheckpointSpec {
    fn default() -> Self {
        Self { interval_seconds: 60, max_mib: 16 }
    }
}

/// One replica of a Validator.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaStatus {
    /// Replica index, starting at 0.
    pub replica: u8,
    /// `active` if this replica runs your validator, otherwise `standby`.
    pub role: String,
    /// Name of the pod, if it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// Kubernetes node that runs the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether the pod is ready.
    pub ready: bool,
    /// Whether the Kubernetes node has pulled the validator's images.
    pub image_ready: bool,
}

/// The last copy of the directory of `spec.state`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CheckpointStatus {
    /// Last time that the checkpoint matched the validator's files.
    pub time: Time,
    /// Checkpoint size in bytes.
    pub bytes: u64,
    /// Time when subsequent checkpoints started to fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<Time>,
    /// Whether checkpoints have failed for three intervals, or omit data that the validator is actively writing. If
    /// true, a failover waits for the volume as if there were no checkpoint.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// Name of the PVC that the checkpoint was taken from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
}

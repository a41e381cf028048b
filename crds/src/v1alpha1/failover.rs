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
    /// Continue on another Kubernetes node, with new volumes if the old ones cannot move. Default: true.
    #[serde(default = "FailoverSpec::default_enabled")]
    pub enabled: bool,
    /// Seconds for which the pod waits for its Kubernetes node if the volume of `state` cannot move, 30 to 2592000. Then it starts
    /// elsewhere with an empty state. Default: 10 minutes, and a validator also waits until its weights have reached half of
    /// the subnet's activity cutoff.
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
    /// Seconds between two checkpoints, 1 to 86400. Default: 60.
    #[schemars(range(min = 1, max = 86400))]
    pub interval_seconds: u32,
    /// Largest size of the directory in MiB, 1 to 256. A larger one is not copied, and the condition `StateCopied` says so.
    /// Default: 16.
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
    /// Number of the replica, from 0.
    pub replica: u8,
    /// `active` if the replica runs the program, or else `standby`.
    pub role: String,
    /// Name of the pod. Absent while there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// Kubernetes node that runs the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether the pod is ready.
    pub ready: bool,
    /// Whether the Kubernetes node has pulled the images of the program.
    pub image_ready: bool,
}

/// The last copy of the directory of `spec.state`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CheckpointStatus {
    /// Last time at which the copy was equal to the directory.
    pub time: Time,
    /// Size of the copy.
    pub bytes: u64,
    /// Time since which later copies have failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<Time>,
    /// Whether they have failed for three intervals, or lack data that the validator keeps writing.
    /// A move then waits for the volume, as it does without a copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
    /// Name of the claim whose directory was copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
}

//! The revisions of a node, as its status shows them.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The values of `status.phase` that other programs look for.
pub mod phase {
    /// The pod differs from the last working one, and has yet to show that it works.
    pub const ON_TRIAL: &str = "OnTrial";
    /// The pod has failed or was undone, and is about to be replaced.
    pub const ROLLING_BACK: &str = "RollingBack";
    /// The last working pod has returned, and has yet to show that it still works.
    pub const ROLLBACK_ON_TRIAL: &str = "RollbackOnTrial";
    /// The pod has failed its trial, and stays because a rollback does not help.
    pub const KEPT: &str = "Kept";
}

/// All that a pod has run, and the result.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionStatus {
    /// Number of the revision, from 1.
    pub revision: u32,
    /// What was new: `First`, `Edit`, `Release`, `EditAndRelease`, `Shared` (the Network or the sidecar), or `Tag` (a tag has moved).
    pub change: String,
    /// Images of the program, the first container first. A commit of `source` comes before them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    /// `Trial`, `Proven`, `Replaced` (during its trial), `RollingBack`, `RolledBack` (until its next try), `Final` (rolled back
    /// until you retry it), `Kept` (a rollback does not help), or `Failed` (and replaced since).
    pub result: String,
    /// Time of the result. Absent for results of an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// Why the last trial has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Block from which the revision is tried again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_block: Option<u64>,
}

//! The recent crashes of a workload's containers, as shown in its status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A crash, or a series of crashes with the same cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CrashStatus {
    /// Time of the crash, or of the last one in a series.
    pub time: Time,
    /// Name of the container.
    pub container: String,
    /// Number of crashes in the series.
    pub count: u32,
    /// Exit code of the container.
    pub exit_code: i32,
    /// Human-readable cause: the exit code, or `out of memory` with the container's limit.
    pub cause: String,
    /// Revision that the pod was running, as numbered in `history`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u32>,
}

//! Reads the last log lines of pods that the operator has removed. The lines are stored in a Secret, which some users
//! may not be allowed to read.

use std::collections::BTreeMap;

use anyhow::Result;
use crds::v1alpha1::files::{logs_key, logs_secret};
use k8s_openapi::api::core::v1::Secret;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;
use crate::output::without_colours;

/// The maximum number of log lines shown in human-readable output.
const SHOWN: usize = 10;

/// Returns the last log lines of the workload's removed pods, keyed by their revision number in `status.history`.
pub(crate) fn read(kubectl: &Kubectl, workload: &Workload) -> Result<BTreeMap<u32, Vec<String>>> {
    let name = logs_secret(&format!("{}-{}", workload.kind.to_lowercase(), workload.name()));
    let text = kubectl.in_namespace(workload.namespace()).run(&[
        "get",
        "secret",
        &name,
        "--ignore-not-found",
        "--output=json",
    ])?;
    let secret: Secret = if text.trim().is_empty() { Secret::default() } else { serde_json::from_str(&text)? };
    let mut all = BTreeMap::new();
    for entry in &workload.status.history {
        if let Some(log) = secret.data.as_ref().and_then(|data| data.get(&logs_key(entry.revision))) {
            all.insert(entry.revision, String::from_utf8_lossy(&log.0).lines().map(without_colours).collect());
        }
    }
    Ok(all)
}

pub(crate) fn end_of(lines: &[String]) -> &[String] {
    &lines[lines.len().saturating_sub(SHOWN)..]
}

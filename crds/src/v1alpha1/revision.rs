//! A workload's revisions, as shown in its status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The lifecycle phase of a workload's pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// There is no pod.
    Absent,
    /// The pod is terminating, or has ended.
    Stopping,
    /// The pod's Kubernetes node is unavailable, which does not count as a failure of the revision.
    Lost,
    /// No pod has worked yet, so there is no revision to roll back to.
    Starting,
    /// The pod runs a new revision, which has yet to prove that it works.
    OnTrial,
    /// The pod runs the last known working revision.
    Working,
    /// The revision failed or was undone, and the pod is about to be replaced.
    RollingBack,
    /// The pod was rolled back to the last working revision, which has yet to prove that it still works.
    RollbackOnTrial,
    /// The revision failed its trial, but remains deployed because rolling back does not help.
    Kept,
    /// A value written by a newer Mycelium release.
    #[serde(other)]
    Unknown,
}

impl Phase {
    /// Whether the pod is replaced unless it shows that it works.
    pub fn is_trial(self) -> bool {
        matches!(self, Self::OnTrial | Self::RollbackOnTrial)
    }
}

/// How a revision differs from the working one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Change {
    /// No pod has worked before.
    #[default]
    First,
    /// The user has changed the spec.
    Edit,
    /// `spec.updates` has found a new image or commit.
    Release,
    /// The user has changed the spec, and `spec.updates` has also found a new image or git commit.
    EditAndRelease,
    /// Only the Network's settings or the sidecar changed.
    Shared,
    /// Only the image that a tag points to changed.
    Tag,
    /// A value written by a newer Mycelium release.
    #[serde(other)]
    Unknown,
}

impl Change {
    /// Returns whether the change includes a new image or git commit from `spec.updates`.
    pub fn has_release(self) -> bool {
        matches!(self, Self::Release | Self::EditAndRelease)
    }

    /// Returns whether the change includes an edit of the spec.
    pub fn has_edit(self) -> bool {
        matches!(self, Self::Edit | Self::EditAndRelease)
    }
}

/// The result of a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Outcome {
    /// The revision is on trial, or is about to be retried.
    #[default]
    Trial,
    /// The revision failed, and the older revision has yet to work again.
    RollingBack,
    /// The revision failed and is waiting for a retry, while the older revision works.
    RolledBack,
    /// The revision is not retried unless the user requests it.
    Final,
    /// The revision failed, but remains deployed because rolling back does not help.
    Kept,
    /// The revision has worked.
    Proven,
    /// A newer revision replaced this one during its trial.
    Replaced,
    /// The revision failed, and a newer revision has replaced it.
    Failed,
    /// A value written by a newer Mycelium release.
    #[serde(other)]
    Unknown,
}

impl Outcome {
    /// Returns whether this outcome still affects which revision runs.
    pub fn is_open(self) -> bool {
        self.is_barred() || matches!(self, Self::Trial | Self::Kept)
    }

    /// Whether the revision must not run now.
    pub fn is_barred(self) -> bool {
        match self {
            Self::RollingBack | Self::RolledBack | Self::Final => true,
            Self::Trial | Self::Kept | Self::Proven | Self::Replaced | Self::Failed | Self::Unknown => false,
        }
    }
}

/// A revision of the pod (its template, images and sidecar) and the outcome of running it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionStatus {
    /// Revision number, starting at 1.
    pub revision: u32,
    /// What created the revision: `First` (the initial pod), `Edit` (a spec change), `Release` (an auto-update),
    /// `EditAndRelease` (both), `Shared` (a Network or sidecar change), or `Tag` (a tag points to a different image).
    #[schemars(with = "String")]
    pub change: Change,
    /// Your containers' images, starting with the first container. If `source` is set, the git commit is listed before
    /// them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    /// Outcome of the revision:
    ///
    /// - `Trial`: being tested.
    /// - `Proven`: passed its trial.
    /// - `Replaced`: superseded during its trial.
    /// - `RollingBack`: failed, and the rollback is in progress.
    /// - `RolledBack`: rolled back until the next automatic retry.
    /// - `Final`: rolled back until you retry it.
    /// - `Kept`: failed, but remains deployed because rolling back does not help.
    /// - `Failed`: failed, and has since been superseded.
    #[schemars(with = "String")]
    pub result: Outcome,
    /// Time when the result was recorded. Absent if an earlier Mycelium release recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// Why the last trial failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Earliest block at which the operator retries the revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_block: Option<u64>,
}

/// Shortens an image reference to the last part of its name, its tag and the start of its digest. A git commit that
/// was not found through a branch or tag has no tag.
pub fn short_image(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or(image);
    let Some((name, digest)) = name.split_once('@') else { return name.into() };
    format!("{}@{:.7}", name.trim_end_matches(":HEAD"), digest.trim_start_matches("sha256:"))
}

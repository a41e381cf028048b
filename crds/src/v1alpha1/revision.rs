//! A workload's revisions, as shown in its status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where a pod is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// There is no pod.
    Absent,
    /// The pod is terminating, or has ended.
    Stopping,
    /// Its machine is not available. That is no fault of the revision.
    Lost,
    /// No pod has worked yet, so there is nothing to go back to.
    Starting,
    /// It differs from the last working pod, and has yet to show that it works.
    OnTrial,
    /// It is the last working pod.
    Working,
    /// It has failed or was undone, and is about to be replaced.
    RollingBack,
    /// The last working pod has returned, and has yet to show that it still works.
    RollbackOnTrial,
    /// It has failed its trial, and stays because a rollback does not help.
    Kept,
    /// A value of a newer release.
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
    /// Both at once.
    EditAndRelease,
    /// Only the settings of the Network, or the sidecar.
    Shared,
    /// Only the image behind a tag.
    Tag,
    /// A value of a newer release.
    #[serde(other)]
    Unknown,
}

impl Change {
    /// Whether it has a new image or commit of `spec.updates`.
    pub fn has_release(self) -> bool {
        matches!(self, Self::Release | Self::EditAndRelease)
    }

    /// Whether it has a change of the spec.
    pub fn has_edit(self) -> bool {
        matches!(self, Self::Edit | Self::EditAndRelease)
    }
}

/// The result of a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Outcome {
    /// It is on trial, or is about to be again.
    #[default]
    Trial,
    /// It has failed, and the older revision has yet to work again.
    RollingBack,
    /// It has failed, and waits for its next try while the older revision works.
    RolledBack,
    /// Only a person brings it back.
    Final,
    /// It has failed, and runs because a rollback does not help.
    Kept,
    /// It has worked.
    Proven,
    /// A newer revision has ended its trial.
    Replaced,
    /// It has failed, and a newer revision has followed.
    Failed,
    /// A value of a newer release.
    #[serde(other)]
    Unknown,
}

impl Outcome {
    /// Whether it still has an effect on what runs.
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

//! The revisions of a node, as its status shows them.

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

/// All that a pod has run, and the result.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionStatus {
    /// Number of the revision, from 1.
    pub revision: u32,
    /// What was new: `First`, `Edit`, `Release`, `EditAndRelease`, `Shared` (the Network or the sidecar), or `Tag` (a tag has moved).
    #[schemars(with = "String")]
    pub change: Change,
    /// Images of the program, the first container first. A commit of `source` comes before them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    /// `Trial`, `Proven`, `Replaced` (during its trial), `RollingBack`, `RolledBack` (until its next try), `Final` (rolled back
    /// until you retry it), `Kept` (a rollback does not help), or `Failed` (and replaced since).
    #[schemars(with = "String")]
    pub result: Outcome,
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

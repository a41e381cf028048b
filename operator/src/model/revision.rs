//! Identifies the revision of a workload's pod.
//!
//! The hashes cover what the user asks for, not the pod that the operator generates from it. Upgrading the operator
//! therefore leaves running pods unchanged, and only a workload's next pod is generated in the new way.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};

use crate::model::labels;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Revision {
    /// Hash of the workload's own spec and of the images from `spec.updates`.
    pub(crate) spec_hash: String,
    pub(crate) shared: SharedRevision,
}

/// The part of a revision that a pod shares with the pods of other workloads.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(crate) struct SharedRevision {
    /// Hash of the settings from the Network and the operator.
    pub(crate) settings_hash: String,
    /// Image of the sidecar, which can be changed in a running pod.
    pub(crate) sidecar: String,
}

/// A revision whose pod the API server has rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) revision: Revision,
    pub(crate) message: String,
}

impl Revision {
    pub(crate) fn of(pod: &Pod) -> Self {
        let annotation = |name: &str| pod.annotations().get(name).cloned().unwrap_or_default();
        let sidecar = annotation(labels::SIDECAR_IMAGE);
        Self {
            spec_hash: annotation(labels::SPEC_HASH),
            shared: SharedRevision { settings_hash: annotation(labels::SETTINGS_HASH), sidecar },
        }
    }

    /// Returns whether the two revisions differ in more than the sidecar image.
    pub(crate) fn needs_new_pod(&self, next: &Self) -> bool {
        self.spec_hash != next.spec_hash || self.shared.settings_hash != next.shared.settings_hash
    }
}

impl SharedRevision {
    /// Returns the settings hash and the sidecar image, skipping either if it is empty. The rollout tracks separately
    /// whether each has worked.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &str> {
        [&*self.settings_hash, &*self.sidecar].into_iter().filter(|part| !part.is_empty())
    }

    /// Returns whichever of the settings hash and the sidecar image differ from the `earlier` revision.
    pub(crate) fn changes_since<'a>(&'a self, earlier: Option<&'a Self>) -> impl Iterator<Item = &'a str> {
        self.parts().filter(move |part| !earlier.into_iter().flat_map(Self::parts).any(|known| known == *part))
    }
}

#[cfg(test)]
impl From<&str> for SharedRevision {
    fn from(text: &str) -> Self {
        let (settings_hash, sidecar) = text.split_once(' ').unwrap_or((text, ""));
        Self { settings_hash: settings_hash.into(), sidecar: sidecar.into() }
    }
}

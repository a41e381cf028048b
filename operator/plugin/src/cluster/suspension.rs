//! Records which command has suspended a workload, so that no command resumes a workload that another has stopped.
//!
//! `spec.suspend` alone does not say whether it is safe to start the pod. After `adopt --back` or `restore all`, another
//! copy of the validator may be running with the same hotkey. Each command therefore leaves an annotation.

use anyhow::Result;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ObjectMeta};

use crate::cluster::target::Target;
use crate::cluster::workload::Workload;

/// Annotation with the time at which `stop` suspended the workload.
pub(crate) const STOPPED: &str = "mycelium.network/stopped";
/// Annotation with the time at which `backup all --stop` suspended the workload.
pub(crate) const PAUSED: &str = "mycelium.network/stopped-for-backup";
/// Annotation on a workload that `adopt` has suspended to revert its migration.
pub(crate) const REVERTED: &str = "mycelium.network/migration-reverted";
/// Annotation on a restored workload that is suspended only until the user confirms that the old server is off.
pub(crate) const AWAITS_START: &str = "mycelium.network/awaits-start";

/// The reason why a workload is suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspension {
    Stop,
    Backup,
    RevertedMigration,
    Restore,
    /// The user, Argo CD or Flux has set `spec.suspend`, or `restore state` was interrupted.
    Other,
}

impl Suspension {
    /// Returns why the workload is suspended, or `None` if it is not.
    pub(crate) fn read(target: &Target) -> Result<Option<Self>> {
        let workload = target.kubectl.get(&[&target.resource(), "--show-managed-fields"])?;
        Ok(Self::of(&workload))
    }

    fn of(workload: &Workload) -> Option<Self> {
        if !workload.is_suspended() {
            return None;
        }
        // An annotation is out of date if somebody else has resumed the workload and suspended it again.
        if !is_suspended_by_plugin(&workload.metadata) {
            return Some(Self::Other);
        }
        let by_priority = [
            (STOPPED, Self::Stop),
            (REVERTED, Self::RevertedMigration),
            (AWAITS_START, Self::Restore),
            (PAUSED, Self::Backup),
        ];
        for (annotation, suspension) in by_priority {
            if workload.annotation(annotation).is_some() {
                return Some(suspension);
            }
        }
        Some(Self::Other)
    }
}

/// Returns whether the API server lists the plugin as the last writer of `spec.suspend`.
fn is_suspended_by_plugin(metadata: &ObjectMeta) -> bool {
    metadata.managed_fields.iter().flatten().any(|entry| {
        let Some(FieldsV1(fields)) = &entry.fields_v1 else { return false };
        entry.manager.as_deref() == Some("mycelium-plugin") && fields["f:spec"]["f:suspend"].is_object()
    })
}

//! Records which command has suspended a workload, so that no command resumes a workload that another has stopped.
//!
//! `spec.suspend` alone does not say whether it is safe to start the pod. After `adopt --back` or `restore all`, another
//! copy of the validator may be running with the same hotkey. Each command therefore leaves an annotation.

use anyhow::Result;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ObjectMeta};
use serde_json::{Value, json};

use crate::cluster::kubectl::FIELD_MANAGER;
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
    /// The user, Argo CD or Flux has set `spec.suspend`, or `restore state` is running or was interrupted.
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
        // These two allow a command to resume the workload, so they only count if nobody else has set `spec.suspend`
        // since. The other annotations merely choose a warning.
        if is_suspended_only_by_plugin(&workload.metadata) {
            if workload.annotation(PAUSED).is_some() {
                return Some(Self::Backup);
            }
            if workload.annotation(STOPPED).is_some() {
                return Some(Self::Stop);
            }
        }
        if workload.annotation(REVERTED).is_some() {
            return Some(Self::RevertedMigration);
        }
        if workload.annotation(AWAITS_START).is_some() {
            return Some(Self::Restore);
        }
        Some(Self::Other)
    }
}

/// Returns the annotations of a merge patch that removes the reasons for all earlier suspensions.
pub(crate) fn without_reasons() -> Value {
    json!({ STOPPED: null, PAUSED: null, REVERTED: null, AWAITS_START: null })
}

/// Returns whether the plugin is the only field manager of `spec.suspend`. Another tool takes the field over when it
/// changes the value, and shares the field if it applies the same value on the server.
fn is_suspended_only_by_plugin(metadata: &ObjectMeta) -> bool {
    let mut managers = Vec::new();
    for entry in metadata.managed_fields.iter().flatten() {
        if let Some(FieldsV1(fields)) = &entry.fields_v1
            && fields["f:spec"]["f:suspend"].is_object()
        {
            managers.push(entry.manager.as_deref());
        }
    }
    managers == [Some(FIELD_MANAGER)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(annotations: &[&str], managers: &[&str]) -> Option<Suspension> {
        let annotations: Value = annotations.iter().map(|name| (*name, "true")).collect();
        let entry = |manager| json!({ "manager": manager, "fieldsV1": { "f:spec": { "f:suspend": {} } } });
        let entries: Vec<Value> = managers.iter().map(entry).collect();
        let metadata = json!({ "annotations": annotations, "managedFields": entries });
        let workload = json!({ "kind": "Validator", "metadata": metadata, "spec": { "suspend": true } });
        Suspension::of(&serde_json::from_value(workload).unwrap())
    }

    #[test]
    fn suspension_by_another_tool_is_never_safe_to_resume() {
        for annotation in [STOPPED, PAUSED] {
            assert_eq!(reason(&[annotation], &["kubectl-patch"]), Some(Suspension::Other));
            assert_eq!(reason(&[annotation], &["mycelium-plugin", "kustomize-controller"]), Some(Suspension::Other));
        }
        assert_eq!(reason(&[STOPPED], &["mycelium-plugin"]), Some(Suspension::Stop));
    }

    #[test]
    fn restore_is_recognised_until_a_backup_suspends_the_workload() {
        assert_eq!(reason(&[AWAITS_START], &["kubectl-create"]), Some(Suspension::Restore));
        assert_eq!(reason(&[AWAITS_START, PAUSED], &["mycelium-plugin"]), Some(Suspension::Backup));
    }
}

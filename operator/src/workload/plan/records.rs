//! Plans the upkeep of the `ConfigMap`s that last as long as a workload's volumes: its holds, its history, and what the
//! pods in that history need. Pure.
//!
//! The workload and its PVCs own them together, so the garbage collector removes them only when all are gone. The
//! owners are kept up to date all the time, because a foreground deletion does not wait for the finalizer.

use crds::v1alpha1::hold::{HoldReason, Holds};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt as _;

use crate::model::labels;
use crate::model::workload::Workload;
use crate::workload::observe::{Found, Observed};
use crate::workload::step::Step;

/// A change to a record. It only succeeds if the record is still as it was observed.
#[derive(Debug, Clone)]
pub(crate) enum RecordStep {
    Delete(Found),
    SetOwners(Found),
    /// Creates or replaces the record of the holds.
    StoreHolds(Holds),
    /// Deletes the temporary pods of a command that no longer renews its hold, and then removes the hold.
    EndHold(Found, HoldReason),
    /// Removes the annotation [`labels::STOPPED`] from the workload.
    ForgetStop,
}

/// Returns the steps that bring the records up to date.
pub(super) fn steps(workload: &Workload, observed: &Observed) -> Vec<RecordStep> {
    let records = &observed.records;
    let owners = records.owners(workload);
    let mut steps = Vec::new();
    for found in records.all() {
        if found.is_stale {
            steps.push(RecordStep::Delete(found.clone()));
        } else if !are_same(&found.stored.owners, &owners) {
            steps.push(RecordStep::SetOwners(found.clone()));
        }
    }

    if let Some(next) = &observed.holds.next_record
        && records.holds.as_ref().is_none_or(|found| !found.is_stale)
    {
        steps.push(RecordStep::StoreHolds(next.clone()));
    }
    if let Some(found) = &records.holds
        && let Some((reason, _)) = observed.holds.expires_in.iter().find(|(_, left)| left.is_zero())
    {
        steps.push(RecordStep::EndHold(found.clone(), *reason));
    }
    if let Some(found) = &records.next_pod
        && observed.holds.get(HoldReason::ShellOpen).is_none()
    {
        steps.push(RecordStep::Delete(found.clone()));
    }
    if !workload.spec.suspend && workload.annotations.contains_key(labels::STOPPED) {
        steps.push(RecordStep::ForgetStop);
    }
    steps
}

fn are_same(live: &[OwnerReference], wanted: &[OwnerReference]) -> bool {
    live.len() == wanted.len() && wanted.iter().all(|owner| live.iter().any(|live| live.uid == owner.uid))
}

/// Gives the owners of the records to each ConfigMap in `steps` that a pod in the history needs, so that applying it
/// does not remove them.
pub(super) fn keep_owners(steps: &mut [Step], workload: &Workload, observed: &Observed) {
    for step in steps {
        if let Step::Variables(config_map) = step
            && observed.records.of_stored_pods.iter().any(|found| found.name == config_map.name_any())
        {
            config_map.metadata.owner_references = Some(observed.records.owners(workload));
        }
    }
}

//! Computes `status.updates` and the `ImageCurrent` condition. Both are absent without `spec.updates`. Pure.

use crds::v1alpha1::{UpdatesStatus, conditions as c};

use super::Verdict;
use crate::model::workload::Workload;
use crate::workload::apply::Outcome;

/// Returns `status.updates`. The previous value is kept while the workload has no plan or the registry has not
/// responded yet.
pub(super) fn status(workload: &Workload, outcome: &Outcome) -> Option<UpdatesStatus> {
    workload.spec.updates.as_ref()?;
    match &outcome.lifecycle.updates {
        Some((status, _)) => Some(status.clone()),
        None => workload.status.updates.clone(),
    }
}

/// Returns the `ImageCurrent` condition. The previous condition is kept in the same cases as in [`status`].
pub(super) fn verdict(workload: &Workload, outcome: &Outcome) -> Option<Verdict> {
    workload.spec.updates.as_ref()?;
    if let Some((_, verdict)) = &outcome.lifecycle.updates {
        return Some(verdict.clone());
    }
    if let Some(previous) = workload.status.condition(c::IMAGE_CURRENT) {
        return Some(Verdict::on_record(previous));
    }
    Some(Verdict::unknown("the registry has not been checked yet"))
}

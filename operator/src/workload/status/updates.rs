//! Computes `status.updates` and the `ImageCurrent` condition. Both are absent without `spec.updates`. Pure.

use crds::v1alpha1::{UpdatesStatus, conditions as c};

use super::Verdict;
use crate::model::workload::Workload;
use crate::workload::apply::Outcome;

/// Returns `status.updates`. The recorded value is kept while the workload has no plan or the registry has not
/// responded yet.
pub(super) fn status(workload: &Workload, outcome: &Outcome) -> Option<UpdatesStatus> {
    workload.spec.updates.as_ref()?;
    outcome.lifecycle.updates.as_ref().map(|(status, _)| status).or(workload.status.updates.as_ref()).cloned()
}

pub(super) fn verdict(workload: &Workload, outcome: &Outcome) -> Option<(&'static str, Verdict)> {
    workload.spec.updates.as_ref()?;
    let on_record = || {
        workload.status.conditions.iter().find(|condition| condition.type_ == c::IMAGE_CURRENT).map(Verdict::on_record)
    };
    let verdict = outcome.lifecycle.updates.clone().map(|(_, verdict)| verdict).or_else(on_record);
    Some((c::IMAGE_CURRENT, verdict.unwrap_or_else(|| Verdict::unknown("the registry has not been checked yet"))))
}

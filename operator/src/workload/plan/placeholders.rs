//! Plans the pod of a workload whose holds ask for a [placeholder](crate::resources::placeholder). Pure.
//!
//! The lifecycle never sees a placeholder. It decides as if there were no pod, so a hold can neither pass nor fail a
//! trial.

use crds::v1alpha1::hold::HoldReason;
use k8s_openapi::api::core::v1::Pod;

use super::{active, pods};
use crate::lifecycle::{Action, Decision};
use crate::model::pod_health;
use crate::model::revision::Revision;
use crate::model::workload::Workload;
use crate::resources::placeholder::{is_for, is_placeholder, placeholder};
use crate::resources::standby;
use crate::workload::observe::Observed;
use crate::workload::signing_lease::SigningLease;
use crate::workload::step::Step;

/// Returns the steps that remove a pod of the wrong kind: a placeholder whose hold has ended, or a real pod in place of
/// which a hold wants a placeholder. Returns `None` if there is no such pod.
///
/// This does not wait for the rollout, because it is part of the downtime of a migration or a restore.
pub(super) fn remove_outdated(workload: &Workload, observed: &Observed) -> Option<Vec<Step>> {
    let live = observed.pod.as_ref()?;
    if workload.spec.paused || observed.holds.unreadable.is_some() {
        return None;
    }
    let why = match observed.holds.placeholder() {
        Some(reason) if is_for(live, reason) => return None,
        Some(_) => "the resource is held",
        None if is_placeholder(live) => "its hold has changed or ended",
        None => return None,
    };
    Some(Vec::from_iter(remove(observed, live, why)))
}

/// Returns the step that deletes a pod. A placeholder in which nothing has started needs no grace period.
fn remove(observed: &Observed, live: &Pod, why: &'static str) -> Option<Step> {
    if is_for(live, HoldReason::WaitingForData) {
        return Some(Step::RemovePod { pod: Box::new(live.clone()), force: true, why });
    }
    if is_placeholder(live) {
        return pods::remove(&observed.placement, live, why);
    }
    if live.metadata.deletion_timestamp.is_some() {
        return None;
    }
    Some(Step::RemovePod { pod: Box::new(live.clone()), force: false, why })
}

/// Returns the steps that create the placeholder, or keep it the same as the pod that will replace it.
pub(super) fn steps(
    workload: &Workload,
    observed: &Observed,
    lease: &SigningLease<'_>,
    decision: &Decision,
    reason: HoldReason,
) -> Vec<Step> {
    let Action::Create { pod, fallback } = &decision.action else { return Vec::new() };
    let replica = &observed.placement.active;
    let build = |pod: &Pod| {
        let pod = standby::assign(active::complete(pod, observed, lease), workload, replica);
        Box::new(placeholder(pod, reason))
    };
    let wanted = build(pod);
    let fallback = fallback.as_deref().map(build);
    let Some(live) = &observed.pod else { return active::create(observed, wanted, fallback) };

    if pod_health::has_ended(live) {
        return Vec::from_iter(active::remove_ended(observed, live));
    }
    let same = [&wanted].into_iter().chain(&fallback).find(|pod| Revision::of(pod) == Revision::of(live));
    match same {
        Some(same) if standby::is_assigned(live, replica) => {
            Vec::from_iter(pods::patch(live, same, false).map(Step::PatchPod))
        }
        _ => Vec::from_iter(remove(observed, live, "the spec or the volumes have changed")),
    }
}

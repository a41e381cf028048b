//! Computes the steps that bring a workload in line with its spec. Pure.
//!
//! - To replace a pod, the operator deletes it, waits until it is gone, and only then creates the new one. Two pods at
//!   once would both sign with the hotkey.
//! - To change the hotkey, the operator reserves the new one, replaces the pod, and then releases the old one.
//! - If the spec is invalid, a working pod is left alone until the spec is corrected.

use std::time::Duration;

use crds::v1alpha1::Phase;
use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use sidecar_util::Hotkey;

use crate::lifecycle::{self, Action, Facts, Report};
use crate::model::labels;
use crate::model::revision::Revision;
use crate::model::workload::Workload;
use crate::resources::pod::{DefaultImage, PodContext, config_version_of, is_asked_in_earlier_form, pod};
use crate::rollout::decide::DisruptionReason;
use crate::workload::blocked::{BlockedReason, blocked_reason};
use crate::workload::observe::{Observed, Reservation, proves_hotkey};
use crate::workload::signing_lease::SigningLeases;
use crate::workload::step::{DisruptionMethod, Step};

mod active;
mod failover;
mod objects;
mod owners;
mod pods;
mod standbys;

/// The actions that one reconcile takes for a workload.
#[derive(Debug, Clone, Default)]
pub(crate) struct Plan {
    /// A PVC and the hotkey to label it with, before any step runs. The status is about to name a different hotkey,
    /// after which nothing else would record whose journal the volume contains.
    pub(crate) label_claim: Option<(String, Hotkey)>,
    /// The changes that bring the workload closer to its spec. Empty if there is nothing to do.
    pub(crate) steps: Vec<Step>,
    pub(crate) lifecycle: Box<Report>,
    /// Condition reason and message that explain why the pod has not left an unavailable Kubernetes node.
    pub(crate) waits_for_kube_node: Option<(&'static str, String)>,
    /// Requeue delay, for decisions that depend on time.
    pub(crate) requeue_after: Option<Duration>,
}

/// Computes the plan that brings a workload closer to its spec.
pub(crate) fn plan(workload: &Workload, observed: &Observed, default_image: &DefaultImage, now: Timestamp) -> Plan {
    Plan { label_claim: observed.unlabelled_claim.clone(), ..plan_steps(workload, observed, default_image, now) }
}

fn plan_steps(workload: &Workload, observed: &Observed, default_image: &DefaultImage, now: Timestamp) -> Plan {
    let facts = active::facts(workload, observed, now);
    let only = |steps: Vec<Step>| Plan {
        steps,
        lifecycle: Box::new(lifecycle::decide(&facts, &observed.history).report),
        ..Plan::default()
    };
    let (Some(network), Some(leases)) = (observed.network.as_deref(), SigningLeases::of(workload, observed)) else {
        return only(Vec::new());
    };
    let hotkey = match (blocked_reason(workload, observed), &observed.hotkey) {
        (None, Some(Ok(hotkey))) => hotkey,
        (Some(BlockedReason::Suspended), _) => {
            return only(without_pod(observed).into_iter().chain(leases.upgrade_step(default_image)).collect());
        }
        (Some(BlockedReason::Invalid { reason, .. }), hotkey) if may_restore(workload, observed) => {
            // Do not replace the pod if the Secret is unreadable, because the last working pod may use the same Secret.
            let may_replace = reason == reason::INVALID_FIELD && matches!(hotkey, Some(Ok(_)));
            let steps = if observed.pod.is_none() {
                objects::of_working_pod(workload, observed, network, &leases)
            } else {
                Vec::new()
            };
            return plan_pods(steps, &Facts { may_replace, ..facts }, observed, &leases);
        }
        // A workload with the private key has taken over the reservation. Stop this pod, which would become a second
        // signer if the hotkey's owner authorised it later.
        (Some(BlockedReason::Taken(_)), _) if observed.old_hotkey.is_none() && !proves_hotkey(workload, observed) => {
            return only(without_pod(observed));
        }
        _ => return only(Vec::new()),
    };
    let reserve = objects::reserve(workload, observed);
    // Reserve the hotkey before anything else, unless a pod with the old hotkey is running. In that case, the
    // reservation waits until the API server has accepted the next pod in a dry run.
    if !reserve.is_empty() && observed.old_hotkey.is_none() {
        return only(reserve);
    }

    let mut steps = objects::of_spec(workload, observed, network, hotkey, &leases);
    steps.extend(leases.upgrade_step(default_image));
    let context = PodContext {
        network,
        default_image,
        lease: leases.next(),
        shared_lease: &leases.shared,
        claim: &observed.claim_name,
        config_version: observed
            .config_version
            .as_deref()
            .or_else(|| observed.pod.as_ref().and_then(config_version_of)),
        settings: objects::observed_settings(workload, observed),
    };
    let asked = pod(workload, context);
    if observed.pod.as_ref().is_some_and(|live| is_asked_in_earlier_form(live, workload, context)) {
        let annotations = json!({ labels::SPEC_HASH: Revision::of(&asked).spec_hash });
        steps.push(Step::PatchPod(json!({ "metadata": { "annotations": annotations } })));
        return only(steps);
    }
    let repair = active::repair(workload, observed, &leases, now);
    let plan = plan_pods(steps, &Facts { asked: Some(&asked), may_replace: true, repair, ..facts }, observed, &leases);
    Plan { steps: owners::with_reservation(plan.steps, workload, observed), ..plan }
}

/// Returns whether the last working pod may run while the spec is invalid.
fn may_restore(workload: &Workload, observed: &Observed) -> bool {
    let is_wanted = !workload.spec.suspend && !workload.spec.paused;
    is_wanted && observed.reservation == Reservation::Held && observed.history.working.is_some()
}

/// Returns the steps that remove a workload's pods but keep its other objects, as when it is suspended.
fn without_pod(observed: &Observed) -> Vec<Step> {
    let mut steps: Vec<Step> = objects::release(observed).chain(active::remove_download(observed)).collect();
    match &observed.pod {
        // Standbys are removed last, because the active pod needs them for its final checkpoint.
        None => steps.extend(standbys::remove_all(&observed.placement)),
        Some(Pod { metadata, .. }) if metadata.deletion_timestamp.is_some() => {}
        Some(_) => steps.push(Step::disrupt(DisruptionReason::Suspend, DisruptionMethod::StopPod)),
    }
    steps
}

/// Completes a plan by appending the steps for the active pod and the standbys to `steps`.
fn plan_pods(mut steps: Vec<Step>, facts: &Facts<'_>, observed: &Observed, leases: &SigningLeases<'_>) -> Plan {
    let (workload, now) = (facts.workload, facts.now);
    let failover = failover::plan(workload, observed, now);
    let facts = Facts { is_lost: failover.holds_pod || failover.waits.is_some(), ..*facts };
    let decision = lifecycle::decide(&facts, &observed.history);

    steps.extend(failover.steps);
    steps.extend(active::bookkeeping(observed, &decision));
    if !failover.holds_pod {
        steps.extend(active::steps(&facts, observed, leases, &decision));
    }
    steps.extend(standbys::promote(observed));
    if let Some((target, _)) = decision.target.as_ref().zip(facts.asked) {
        let has_worked = matches!(decision.report.phase, Some(Phase::Working | Phase::Starting));
        let is_settled = has_worked && matches!(decision.action, Action::Keep);
        steps.extend(standbys::plan(workload, observed, &active::complete(target, observed, leases), is_settled, now));
    }

    let delays = [failover.recheck, decision.recheck, standbys::recheck(workload, &observed.placement)];
    Plan {
        steps,
        lifecycle: Box::new(decision.report),
        waits_for_kube_node: failover.waits,
        requeue_after: delays.into_iter().flatten().min(),
        label_claim: None,
    }
}

#[cfg(test)]
mod tests;

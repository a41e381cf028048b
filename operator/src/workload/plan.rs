//! Computes the steps that bring a workload in line with its spec. Pure.
//!
//! - To replace a pod, the operator deletes it, waits until it is gone, and only then creates the new one. Two pods at
//!   once would both sign with the hotkey.
//! - To change the hotkey, the operator reserves the new one, replaces the pod, and then releases the old one.
//!   While only the old hotkey is registered, the change waits in the same way as an invalid spec.
//! - If the spec is invalid, a working pod is left alone until the spec is corrected.

use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::hold::HoldReason;
use crds::v1alpha1::{Network, Phase};
use jiff::Timestamp;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use sidecar_util::Hotkey;

use crate::lifecycle::{self, Action, Facts, Report};
use crate::model::workload::Workload;
use crate::resources::pod::{DefaultImage, PodContext, config_version_of, pod};
use crate::resources::sidecar::sidecar_image;
use crate::rollout::decide::DisruptionReason;
use crate::workload::blocked::{BlockedReason, blocked_reason, is_stopped};
use crate::workload::observe::{Observed, Reservation, proves_hotkey};
use crate::workload::signing_lease::SigningLease;
use crate::workload::step::{DisruptionMethod, Step};
use crate::workload::unsupported;

mod active;
mod failover;
mod imported;
mod objects;
mod owners;
mod placeholders;
mod pods;
mod policies;
mod records;
mod shell;
mod standbys;

pub(crate) use records::RecordStep;

/// The actions that one reconcile takes for a workload.
#[derive(Debug, Clone, Default)]
pub(crate) struct Plan {
    /// Changes to the holds and to the owners of the records. If one is made, the rest of the plan is dropped.
    pub(crate) records: Vec<RecordStep>,
    /// A PVC and the hotkey to label it with, before any step runs. The status is about to name a different hotkey,
    /// after which nothing else would record which hotkey the volume belongs to.
    pub(crate) label_claim: Option<(String, Hotkey)>,
    /// The policies of the pods, including the pods that `steps` create. They are written before any step runs.
    pub(crate) policies: Vec<NetworkPolicy>,
    /// The changes that bring the workload closer to its spec. Empty if there is nothing to do.
    pub(crate) steps: Vec<Step>,
    /// What the lifecycle reports about updates and rollbacks, for the status.
    pub(crate) lifecycle: Box<Report>,
    /// Condition reason and message that explain why the pod has not left an unavailable Kubernetes node.
    pub(crate) waits_for_kube_node: Option<(&'static str, String)>,
    /// Requeue delay, for decisions that depend on time.
    pub(crate) requeue_after: Option<Duration>,
}

/// Computes the plan that brings a workload closer to its spec.
///
/// 1. While the Network, its chain or the hotkey is unknown, do nothing except stop a suspended or held workload.
/// 2. If the spec cannot be applied, because it is invalid or suspended for example, continue in [`plan_blocked`].
/// 3. Reserve the hotkey, so that no other workload runs it on this subnet.
/// 4. Plan the objects that the pods depend on.
/// 5. Build the pod that the spec asks for, and plan the active pod and the standbys in [`plan_pods`].
/// 6. Make the hotkey's reservation a second owner of a validator's pods and Services.
/// 7. Plan each pod's network policy, and keep unsupported sidecars out of new pods.
/// 8. Plan the upkeep of the holds and the history.
pub(crate) fn plan(workload: &Workload, observed: &Observed, default_image: &DefaultImage, now: Timestamp) -> Plan {
    let mut plan = policies::add(plan_steps(workload, observed, default_image, now), workload, observed);
    plan.steps.splice(0..0, imported::steps(workload, observed));
    unsupported::replace_sidecars(&mut plan.steps, &workload.status.unsupported_sidecars, default_image);
    records::keep_owners(&mut plan.steps, workload, observed);
    Plan { label_claim: observed.unlabelled_claim.clone(), records: records::steps(workload, observed), ..plan }
}

/// Computes everything in the plan except [`Plan::records`], [`Plan::label_claim`], [`Plan::policies`] and the objects
/// of an imported manifest.
fn plan_steps(workload: &Workload, observed: &Observed, default_image: &DefaultImage, now: Timestamp) -> Plan {
    let facts = active::facts(workload, observed, now);
    let blocked = blocked_reason(workload, observed);
    // A Validator that was deleted and applied again continues on the volumes that it used last.
    if let Some(number) = observed.holds.active_replica
        && workload.active_replica.is_none()
        && observed.pod.is_none()
    {
        return plan_only(vec![Step::Activate(number)], &facts, observed);
    }
    if let Some(steps) = placeholders::remove_outdated(workload, observed) {
        return plan_only(steps, &facts, observed);
    }
    // A user must be able to stop a pod even without a valid spec, for example after deleting a leaked hotkey.
    let is_unusable = matches!(blocked, Some(BlockedReason::Invalid { .. } | BlockedReason::WaitingForChain));
    if is_stopped(workload, observed) && !workload.spec.paused && is_unusable {
        return plan_only(remove_pods(observed), &facts, observed);
    }
    let Some(network) = observed.network.as_deref() else { return plan_only(Vec::new(), &facts, observed) };
    let Some(lease) = SigningLease::of(workload, observed) else { return plan_only(Vec::new(), &facts, observed) };
    let running_config_version = observed.pod.as_ref().and_then(config_version_of);
    let context = PodContext {
        network,
        default_image,
        lease: &lease.name,
        hotkey_id: &lease.hotkey_id,
        claim: &observed.claim_name,
        config_version: observed.config_version.as_deref().or(running_config_version),
        settings: objects::observed_settings(workload, observed, &sidecar_image(workload, network, default_image)),
    };
    if let Some(hold) = observed.holds.get(HoldReason::ShellOpen)
        && blocked == Some(BlockedReason::Suspended)
    {
        let mut steps = remove_pods(observed);
        steps.extend(shell::steps(&facts, observed, network, &pod(workload, context), hold));
        return plan_only(steps, &facts, observed);
    }
    if let Some(blocked) = blocked {
        return plan_blocked(&blocked, &facts, observed, network, &lease);
    }
    let Some(Ok(hotkey)) = &observed.hotkey else { return plan_only(Vec::new(), &facts, observed) };

    // Reserve the hotkey before anything else, unless a pod with the old hotkey is running. In that case, the
    // reservation waits until the API server has accepted the next pod in a dry run.
    let reserve = objects::reserve(workload, observed);
    if !reserve.is_empty() && observed.old_hotkey.is_none() {
        return plan_only(reserve, &facts, observed);
    }

    let steps = objects::of_spec(workload, observed, network, hotkey, &lease, context.settings);

    let asked = pod(workload, context);
    let repair = active::repair(workload, observed, &lease, now);
    let plan = plan_pods(steps, &Facts { asked: Some(&asked), may_replace: true, repair, ..facts }, observed, &lease);
    Plan { steps: owners::with_reservation(plan.steps, workload, observed), ..plan }
}

/// Returns a plan with only these steps. The lifecycle supplies its report for the status, but adds no steps.
fn plan_only(steps: Vec<Step>, facts: &Facts<'_>, observed: &Observed) -> Plan {
    let report = lifecycle::decide(facts, &observed.history).report;
    Plan { steps, lifecycle: Box::new(report), ..Plan::default() }
}

/// Plans for a workload whose spec cannot be applied. Depending on the reason, its pod is stopped, left alone, or
/// recreated from the last working pod when needed.
fn plan_blocked(
    blocked: &BlockedReason,
    facts: &Facts<'_>,
    observed: &Observed,
    network: &Network,
    lease: &SigningLease<'_>,
) -> Plan {
    let workload = facts.workload;
    match blocked {
        BlockedReason::Suspended => plan_only(remove_pods(observed), facts, observed),
        BlockedReason::Invalid { .. } | BlockedReason::Unregistered(_) if may_restore(workload, observed) => {
            let may_replace = can_recreate_working_pod(blocked, observed);
            let steps = if observed.pod.is_none() {
                objects::of_working_pod(workload, observed, network, lease)
            } else {
                Vec::new()
            };
            plan_pods(steps, &Facts { may_replace, ..*facts }, observed, lease)
        }
        // A workload with the private key has taken over the reservation. Stop this pod, which would become a second
        // signer if the hotkey's owner authorised it later.
        BlockedReason::Taken(_) if observed.old_hotkey.is_none() && !proves_hotkey(workload, observed) => {
            plan_only(remove_pods(observed), facts, observed)
        }
        _ => plan_only(Vec::new(), facts, observed),
    }
}

/// Returns whether the last working pod may run while the spec is invalid.
fn may_restore(workload: &Workload, observed: &Observed) -> bool {
    let is_wanted = !is_stopped(workload, observed) && !workload.spec.paused && observed.holds.unreadable.is_none();
    is_wanted && observed.reservation == Reservation::Held && observed.history.working.is_some()
}

/// Returns whether the last working pod would start again, so that the running pod may be deleted.
fn can_recreate_working_pod(blocked: &BlockedReason, observed: &Observed) -> bool {
    if observed.hotkey_change.is_some_and(|change| !change.can_restart) {
        return false;
    }
    let BlockedReason::Invalid { reason, .. } = blocked else { return true };
    // The last working pod may use the same Secret that is unreadable now.
    *reason == reason::INVALID_FIELD && matches!(observed.hotkey, Some(Ok(_)))
}

/// Returns the steps that remove a workload's pods but keep its other objects, as when it is suspended.
fn remove_pods(observed: &Observed) -> Vec<Step> {
    let mut steps: Vec<Step> = objects::release(observed).collect();
    steps.extend(active::remove_download(observed));
    match &observed.pod {
        // Standbys are removed last, because the active pod needs them for its final checkpoint.
        None => steps.extend(standbys::remove_all(&observed.placement)),
        Some(live) if live.metadata.deletion_timestamp.is_some() => {}
        Some(_) => steps.push(Step::disrupt(DisruptionReason::Suspend, DisruptionMethod::StopPod)),
    }
    steps
}

/// Completes a plan by appending the steps for the active pod and the standbys to `steps`.
///
/// 1. Plan a failover, in case the active pod's Kubernetes node is unavailable.
/// 2. Ask the lifecycle which pod should run, and store the history that it returns.
/// 3. Create, patch or replace the active pod or its placeholder, unless the failover is moving it.
/// 4. Delete the standby pod of a replica that has become active.
/// 5. Bring the other standbys in line with the active pod, if the spec is valid.
fn plan_pods(mut steps: Vec<Step>, facts: &Facts<'_>, observed: &Observed, lease: &SigningLease<'_>) -> Plan {
    let workload = facts.workload;
    let now = facts.now;
    let failover = failover::plan(workload, observed, now);
    let is_lost = failover.holds_pod || failover.waits.is_some();
    let facts = Facts { is_lost, ..*facts };
    let decision = lifecycle::decide(&facts, &observed.history);

    steps.extend(failover.steps);
    steps.extend(active::bookkeeping(observed, &decision));
    let placeholder = observed.holds.placeholder();
    if !failover.holds_pod {
        steps.extend(match placeholder {
            Some(reason) => placeholders::steps(workload, observed, lease, &decision, reason),
            None => active::steps(&facts, observed, lease, &decision),
        });
    }

    steps.extend(standbys::promote(observed));
    let is_spec_valid = facts.asked.is_some();
    // A standby would open the ports that the process which is being migrated still uses.
    let has_standbys = placeholder != Some(HoldReason::WaitingForData);
    if is_spec_valid
        && has_standbys
        && let Some(target) = &decision.target
    {
        let has_worked = matches!(decision.report.phase, Some(Phase::Working | Phase::Starting));
        let is_settled = has_worked && matches!(decision.action, Action::Keep);
        let wanted = active::complete(target, observed, lease);
        steps.extend(standbys::plan(workload, observed, &wanted, is_settled, now));
    }

    let delays = [failover.recheck, decision.recheck, standbys::recheck(workload, &observed.placement)];
    Plan {
        steps,
        lifecycle: Box::new(decision.report),
        waits_for_kube_node: failover.waits,
        requeue_after: delays.into_iter().flatten().min(),
        ..Plan::default()
    }
}

#[cfg(test)]
mod tests;

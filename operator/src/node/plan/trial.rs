//! Records a pod that works, and gives up one that does not. Pure.
//!
//! A changed pod must show as much as the last working one did: weights, an axon that answers, or only readiness. So a program that
//! never sets weights is not rolled back for that, and one that did is never replaced on record by one that does not.

use std::time::Duration;

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::{Proof, WatchdogStatus};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::{Disruption, DisruptionMethod, Plan, Step, claims, failover, remove_ended, standbys, undo};
use crate::model::node::{Kind, NodeObject};
use crate::model::{images, labels, pod_health};
use crate::node::observe::Observed;
use crate::node::signing_lease::SigningLeases;
use crate::node::watchdog;
use crate::resources::last_good::{self, Failure, LastGood};
use crate::resources::pod::Revision;
use crate::resources::{lease, role, standby};
use crate::rollout::canary;
use crate::rollout::decide::DisruptionReason;

/// A pod that has been ready for this long works. One that crashes again and again is ready for moments.
pub(super) const PROVEN_AFTER: Duration = Duration::from_mins(1);
/// The last working pod returns after this time if a container fails, if no machine can run the pod, and if the pod is just not
/// ready. A machine may have to be started first, and some validators load large models.
const FAILING_MAX: Duration = Duration::from_mins(1);
const UNSCHEDULABLE_MAX: Duration = Duration::from_mins(5);
const STARTING_MAX: Duration = Duration::from_mins(15);
/// The same for a sidecar that does not start with its new image, which is small.
const SIDECAR_MAX: Duration = Duration::from_mins(2);
/// The kubelet's longest backoff. A program that has crashed without the chain gets its next start this late.
const BACKOFF_MAX: Duration = Duration::from_mins(5);
/// Time between two connections to the axon of a miner on trial.
const AXON_RECHECK: Duration = Duration::from_secs(10);

/// Judges the running pod. `asked_for` is `None` if the spec is invalid. Returns whether the pod is given up, so that nothing else
/// is to be done about it.
pub(super) fn try_out(
    plan: &mut Plan,
    node: &NodeObject,
    observed: &Observed,
    (live, asked_for): (&Pod, Option<&Pod>),
    now: Timestamp,
) -> bool {
    let (revision, record) = (Revision::of(live), observed.last_good.as_ref());
    if let Some(record) = record.filter(|record| record.has_failed(live)) {
        // A rollback to another revision is an ordinary change, which can be made in the running pod.
        let is_planned = plan.rolled_back.is_some() && revision != Revision::of(&record.pod);
        plan.steps.extend((!is_planned).then(|| stop(DisruptionReason::Rollback)));
        return !is_planned;
    }
    if live.annotations().contains_key(labels::UNDO) {
        plan.steps.push(undo::step(plan, observed, live, asked_for));
        return true;
    }
    // Sidecars are not ready without the chain, and that is not the pod's fault.
    if observed.chain.problem.is_some() {
        return false;
    }

    let status = watchdog::status(node, observed, now).unwrap_or_default();
    let made = asked_for.filter(|made| Revision::of(made) == revision && plan.rolled_back.is_none());
    let running = record.filter(|record| record.is_of(live));
    let proof = proof(plan, node, observed, (live, &status), now);
    if let Some(made) = made
        && let Some(proof) =
            proof.filter(|proof| running.is_some() || *proof >= watchdog::required_proof(node, observed))
    {
        let proof = running.map_or(proof, |record| record.proof.max(proof));
        let images = images::of(live);
        if running.is_none_or(|record| (record.proof, &record.images, &record.failure) != (proof, &images, &None)) {
            let previous = record.filter(|_| running.is_none());
            plan.steps.extend(previous.map(|record| Step::Previous(Box::new(record.as_previous(node)))));
            plan.steps.push(Step::Remember(Box::new(LastGood { pod: made.clone(), images, proof, failure: None })));
            return false;
        }
    }

    let block = observed.chain.metagraph.as_ref().map(|metagraph| metagraph.block);
    let is_late = status.deadline_block.is_some_and(|deadline| block >= Some(deadline))
        // The epochs of a development chain can be shorter than the start of a program.
        && has_passed(plan, live.creation_timestamp().map(|time| time.0), PROVEN_AFTER, now);
    let awaits_work = watchdog::awaits_work(node, observed);
    if let Some(record) = record.filter(|_| running.is_none()) {
        let idle = match node.key.kind {
            Kind::Validator => "it has set no weights in time",
            Kind::Miner => "its axon has not answered in time",
        };
        let is_idle = is_late && awaits_work && !observed.axon_answers;
        // Each commit moves the deadline, also one that never becomes weights.
        let rejected = watchdog::rejected_commit(observed, &status).filter(|_| awaits_work);
        let no_work = rejected.map(str::to_owned).or_else(|| is_idle.then(|| with_restarts(idle, live)));
        if let Some(why) = fault(plan, node, live, now).or(no_work) {
            let failure = Some(Failure { revision: revision.to_string(), why });
            plan.steps.push(Step::Remember(Box::new(LastGood { failure, ..record.clone() })));
            return true;
        }
    }
    if awaits_work && node.key.kind == Kind::Miner {
        plan.requeue_within(AXON_RECHECK);
    }
    let is_stalled = is_late && !awaits_work;
    plan.steps.extend(is_stalled.then(|| stop(DisruptionReason::Stalled)));
    is_stalled
}

/// A program that crashes can miss its deadline before the kubelet reports a failure.
fn with_restarts(why: &str, live: &Pod) -> String {
    let mut containers = live.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    match containers.find(|container| container.restart_count > 0) {
        Some(container) => format!("{why}, and container `{}` has restarted", container.name),
        None => why.to_owned(),
    }
}

/// The best that the pod has shown.
fn proof(
    plan: &mut Plan,
    node: &NodeObject,
    observed: &Observed,
    (live, status): (&Pod, &WatchdogStatus),
    now: Timestamp,
) -> Option<Proof> {
    if !pod_health::is_ready(live) {
        return None;
    }
    if node.key.kind == Kind::Validator && watchdog::has_set_weights(observed, status) {
        return Some(Proof::Weights);
    }
    let proof = if observed.axon_answers { Proof::Axon } else { Proof::Ready };
    has_passed(plan, since(live), PROVEN_AFTER, now).then_some(proof)
}

/// Why the pod is not ready, if that has lasted too long.
fn fault(plan: &mut Plan, node: &NodeObject, live: &Pod, now: Timestamp) -> Option<String> {
    let (cause, mut why) = pod_health::fault(live)?;
    let wait = match cause {
        reason::POD_FAILING => FAILING_MAX,
        reason::POD_UNSCHEDULABLE => UNSCHEDULABLE_MAX,
        _ if has_stopped_sidecar(live) => {
            why = format!("container `sidecar` does not start with the image {}", Revision::of(live).image);
            SIDECAR_MAX
        }
        _ => STARTING_MAX,
    };
    let synced = node.status.conditions.iter().find(|condition| condition.type_ == c::CHAIN_SYNCED);
    let chain_returned = synced.map(|synced| if synced.status == "True" { synced.last_transition_time.0 } else { now });
    let started = live.creation_timestamp().map(|time| time.0).max(watchdog::sidecar_changed(live));
    let excused_until =
        chain_returned.filter(|returned| Some(*returned) > started).map(|returned| returned + BACKOFF_MAX);
    has_passed(plan, since(live).max(excused_until), wait, now).then_some(why)
}

/// If the kubelet cannot pull the new image of a sidecar, it reports only that the old container has ended.
fn has_stopped_sidecar(live: &Pod) -> bool {
    let mut containers = live.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    let state =
        containers.find(|container| container.name == labels::SIDECAR).and_then(|sidecar| sidecar.state.as_ref());
    watchdog::sidecar_changed(live).is_some() && state.is_some_and(|state| state.terminated.is_some())
}

/// Time since which the pod has been ready, or not. Until the kubelet has stopped an old sidecar, the pod is as ready as before.
fn since(live: &Pod) -> Option<Timestamp> {
    pod_health::since(live).max(watchdog::sidecar_changed(live))
}

/// Requeues the node if the time is not over.
fn has_passed(plan: &mut Plan, since: Option<Timestamp>, wait: Duration, now: Timestamp) -> bool {
    let left = Duration::try_from((since.unwrap_or(now) + wait).duration_since(now)).unwrap_or_default();
    if !left.is_zero() {
        plan.requeue_within(left);
    }
    left.is_zero()
}

pub(super) fn stop(reason: DisruptionReason) -> Step {
    Step::Disrupt(Box::new(Disruption { reason, revision: String::new(), method: DisruptionMethod::StopPod }))
}

/// The pod to create. An eviction gives a node no shared change that has yet to work on another node.
pub(super) fn next_pod(node: &NodeObject, observed: &Observed, leases: &SigningLeases<'_>, wanted: Pod) -> Pod {
    let (Some(record), Some(cleared)) = (&observed.last_good, &observed.cleared_changes) else { return wanted };
    let (good, next) = (Revision::of(&record.pod), Revision::of(&wanted));
    let is_own = |change: &str| node.spec.sidecar.image.as_deref() == Some(change);
    let is_held =
        canary::changes(&good.shared(), &next.shared()).any(|change| !cleared.contains(change) && !is_own(change));
    if is_held && good.asked == next.asked { restored(record.pod_again(&wanted, leases.next())) } else { wanted }
}

fn restored(mut pod: Pod) -> Pod {
    pod.annotations_mut().insert(labels::RESTORED.into(), "true".into());
    pod
}

/// The plan for an invalid spec: a pod that works stays, and without one, the last working pod returns.
pub(super) fn keep_working(node: &NodeObject, observed: &Observed, leases: &SigningLeases<'_>, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let Some(record) = observed.last_good.as_ref().filter(|_| watchdog::may_restore(node, observed)) else {
        return plan;
    };
    let active = &observed.placement.active;
    if failover::plan(&mut plan, node, observed, now) {
        return plan;
    }
    let Some(live) = &observed.pod else {
        plan.steps.extend(standbys::promote(observed));
        let Some(version) = observed.config_version.as_ref().filter(|_| active.standby.is_none()) else { return plan };
        let lacks_claim = active.volumes().any(|volume| volume.claim.is_none());
        if let Some((network, hotkey)) = observed.network.as_ref().zip(node.recorded_hotkey()).filter(|_| lacks_claim) {
            plan.steps.extend(claims(node, observed, network, &hotkey, active));
        }
        let mut like = Pod { metadata: record.pod.metadata.clone(), ..Pod::default() };
        like.metadata.owner_references = Some(vec![node.owner.clone()]);
        like.annotations_mut().insert(labels::CONFIG_VERSION.into(), version.clone());
        let access = leases.next();
        let hotkey = node.recorded_hotkey().filter(|_| access.may_hold);
        plan.steps.push(Step::Role(Box::new(role::role(node, access))));
        plan.steps.extend(hotkey.map(|hotkey| Step::Lease(Box::new(lease::lease(node, access.name, &hotkey)))));
        plan.steps.push(Step::CreatePod(Box::new(standby::assign(
            restored(record.pod_again(&like, access)),
            node,
            active,
        ))));
        return plan;
    };
    if pod_health::has_ended(live) {
        plan.steps.extend(remove_ended(observed, live));
    } else if live.metadata.deletion_timestamp.is_some() {
        return plan;
    } else if !standby::is_assigned(live, active) && !pod_health::has_started(live) {
        plan.steps.extend(standbys::remove(&observed.placement, live, "it gets other volumes"));
    } else if watchdog::may_replace(node, observed) && plan.waits_for_machine.is_none() {
        try_out(&mut plan, node, observed, (live, None), now);
    }
    plan
}

/// The message of the condition `UpToDate` after a rollback.
pub(super) fn rolled_back(node: &NodeObject, record: &LastGood, failure: &Failure) -> String {
    let retry = format!(
        "`kubectl -n {} patch configmap {} --type=merge --patch='{{\"data\":{{\"failed\":null}}}}'`",
        node.key.namespace,
        last_good::name(&node.key)
    );
    let why = &failure.why;
    if record.tag_has_failed() {
        format!(
            "the last working image runs again, because its tag has moved to one that does not work: {why}: \
             name another image, set spec.updates, or try the tag again: run `kubectl mycelium retry`, or run {retry} and delete the pod"
        )
    } else {
        format!(
            "the last working pod runs again, because the new pod does not work: {why}: \
             correct the spec, or try the same pod again with `kubectl mycelium retry` or {retry}"
        )
    }
}

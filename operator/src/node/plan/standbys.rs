//! Keeps the standby pods of a validator. Pure.
//!
//! Standbys follow the active pod: they are created after it has a machine, and get a change only after it has worked there.

use std::time::Duration;

use crds::v1alpha1::Network;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use sidecar_util::Hotkey;

use super::failover::{self, RECHECK, WAIT_MIN};
use super::{Disruption, DisruptionMethod, Plan, Step, claims, pod_patch};
use crate::model::machine::{self, Machine};
use crate::model::node::NodeObject;
use crate::model::pod_health;
use crate::model::replicas::{Placement, Replica, Volume};
use crate::node::observe::Observed;
use crate::resources::pod::Revision;
use crate::resources::ports::SidecarPorts;
use crate::resources::{claim, service, standby};
use crate::rollout::decide::DisruptionReason;

/// The claims of the standbys, and the Services of all replicas.
pub(super) fn objects(node: &NodeObject, observed: &Observed, network: &Network, hotkey: &Hotkey) -> Vec<Step> {
    let placement = &observed.placement;
    let mut steps = Vec::new();
    for replica in placement.replicas().filter(|_| !placement.standbys.is_empty()) {
        let pod = replica.standby.as_ref().or(observed.pod.as_ref());
        let ports = pod.map_or_else(|| SidecarPorts::of_spec(&node.spec), SidecarPorts::of_pod);
        steps.push(Step::Service(Box::new(service::replica_service(node, replica.number, ports))));
    }
    steps.extend(placement.standbys.iter().flat_map(|replica| claims(node, observed, network, hotkey, replica)));
    steps
}

/// The steps for the standby pods. `wanted` is the pod that the active replica should run.
pub(super) fn plan(plan: &mut Plan, node: &NodeObject, observed: &Observed, wanted: &Pod, now: Timestamp) {
    let placement = &observed.placement;
    remove_surplus(plan, node, observed);
    plan.steps.extend(promote(observed));
    if observed.old_hotkey.is_some() {
        return;
    }
    let active = observed.pod.as_ref().filter(|pod| standby::is_assigned(pod, &placement.active));
    let is_settled = !plan.steps.iter().any(|step| matches!(step, Step::Disrupt(_)))
        && active.is_some_and(|pod| pod_health::is_ready(pod) && Revision::of(pod) == Revision::of(wanted))
        && observed.last_good.as_ref().is_none_or(|record| Revision::of(&record.pod) == Revision::of(wanted));
    let mut may_disrupt = is_settled && placement.standbys.iter().all(|replica| !is_starting(replica, placement));

    for replica in &placement.standbys {
        let steps = plan.steps.len();
        failover::record_volumes(plan, replica, replica.standby.as_ref(), now);
        give_up_machine(plan, node, placement, replica, now);
        let desired = standby::standby(wanted, node, replica);
        let Some(live) = &replica.standby else {
            let can_start = plan.steps.len() == steps && observed.config_version.is_some();
            if can_start && active.and_then(machine::name_of).is_some() {
                plan.steps.push(Step::CreatePod(Box::new(desired)));
            }
            continue;
        };
        let is_outdated =
            Revision::of(live) != Revision::of(&desired) || claim::mounted(live) != claim::mounted(&desired);
        let is_down = placement.machine_of(live).is_some_and(Machine::is_down);
        if !standby::is_assigned(live, replica) {
            plan.steps.extend(remove(placement, live, "it gets other volumes"));
        } else if is_down || live.metadata.deletion_timestamp.is_some() {
            // Only its kubelet can change it.
        } else if pod_health::has_ended(live) {
            plan.steps.extend(remove(placement, live, "it has ended"));
        } else if is_outdated && is_settled && !pod_health::is_ready(live) {
            plan.steps.extend(remove(placement, live, "the active pod has changed"));
        } else if is_outdated && std::mem::take(&mut may_disrupt) {
            let method = DisruptionMethod::StopStandby(Box::new(live.clone()));
            let disruption = Disruption { reason: DisruptionReason::Replica, revision: String::new(), method };
            plan.steps.push(Step::Disrupt(Box::new(disruption)));
        } else {
            plan.steps.extend(
                pod_patch(live, &desired, is_outdated).map(|patch| Step::PatchNamedPod(live.name_any(), patch)),
            );
            if !is_outdated && pod_health::has_started(live) && !standby::pulls_images(live) {
                plan.steps.push(Step::PullImages(live.name_any(), standby::pull_images(wanted)));
            }
        }
    }
}

/// Makes room for the active pod. The old one needs the standby's vote for its last checkpoint, so it goes first.
pub(super) fn promote(observed: &Observed) -> Option<Step> {
    let standby = observed.placement.active.standby.as_ref().filter(|_| observed.pod.is_none())?;
    remove(&observed.placement, standby, "it is promoted")
}

/// Whether a standby is about to become ready. One that has no machine does not hold the others up.
fn is_starting(replica: &Replica, placement: &Placement) -> bool {
    replica.standby.as_ref().is_none_or(|pod| {
        !pod_health::is_ready(pod) && placement.machine_of(pod).is_some_and(|machine| !machine.is_down())
    })
}

/// A standby waits for its machine, and then starts on a spare one with new volumes. They get their data from the other replicas.
fn give_up_machine(plan: &mut Plan, node: &NodeObject, placement: &Placement, replica: &Replica, now: Timestamp) {
    let Some(pod) = &replica.standby else { return };
    let own = placement.machine_of(pod).filter(|machine| machine.is_down());
    let stranded = || replica.volumes().find_map(Volume::stranded_on).filter(|_| !pod_health::has_started(pod));
    let Some(home) = own.or_else(stranded).filter(|_| node.spec.failover.enabled) else { return };
    plan.requeue_within(RECHECK);
    let wait =
        node.spec.failover.empty_state_after_seconds.map_or(WAIT_MIN, |seconds| Duration::from_secs(seconds.into()));
    if placement.has_spare_machine && failover::age(failover::lost_since(home, Some(pod), now), now) >= wait {
        let left = failover::leave_behind(replica.volumes().filter(|volume| volume.stranded_on().is_some()), now);
        // A pod that has mounted nothing yet only has to go.
        plan.steps.extend(remove(placement, pod, "its Kubernetes node is down").filter(|_| left.is_empty()));
        plan.steps.extend(left);
    }
}

/// Membership changes before pods disappear: a standby goes when the group has no more members with its hotkey than it should have.
fn remove_surplus(plan: &mut Plan, node: &NodeObject, observed: &Observed) {
    let placement = &observed.placement;
    if placement.surplus_pods.is_empty() {
        plan.steps.extend(placement.surplus_services.iter().cloned().map(Step::DeleteService));
        return;
    }
    let has_left = observed.sidecar.body().is_some_and(|body| {
        let group = body.group.iter().filter(|group| group.leader.is_some());
        let mut counts =
            group.map(|group| group.voters.iter().chain(&group.learners).filter(|one| **one == body.hotkey).count());
        counts.any(|count| count <= node.spec.replicas.into())
    });
    let can_go = |pod: &&Pod| {
        has_left || !pod_health::has_started(pod) || placement.machine_of(pod).is_some_and(Machine::is_down)
    };
    let surplus = placement.surplus_pods.iter().filter(can_go);
    plan.steps.extend(surplus.filter_map(|pod| remove(placement, pod, "spec.replicas is lower now")));
}

/// The steps that remove all standby pods.
pub(super) fn remove_all(placement: &Placement) -> impl Iterator<Item = Step> {
    let pods = placement.replicas().filter_map(|replica| replica.standby.as_ref()).chain(&placement.surplus_pods);
    pods.filter_map(|pod| remove(placement, pod, "the node is suspended"))
}

/// Removes a pod that signs nothing. `None` if it is on its way out.
pub(super) fn remove(placement: &Placement, pod: &Pod, why: &'static str) -> Option<Step> {
    let force = placement.machine_of(pod).is_some_and(Machine::is_down);
    (force || pod.metadata.deletion_timestamp.is_none()).then(|| Step::RemovePod {
        pod: Box::new(pod.clone()),
        force,
        why,
    })
}

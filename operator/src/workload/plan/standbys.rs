//! Plans the standby pods of a validator. Pure.
//!
//! Standbys follow the active pod. They are created once it has been scheduled, and receive a change only after the
//! change has worked in the active pod.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::failover::{self, RECHECK, WAIT_MIN};
use super::pods::{self, remove};
use crate::model::kube_node::{self, KubeNode};
use crate::model::pod_health;
use crate::model::replicas::{Placement, Replica, Volume};
use crate::model::revision::Revision;
use crate::model::workload::Workload;
use crate::resources::{claim, standby};
use crate::rollout::decide::DisruptionReason;
use crate::workload::observe::Observed;
use crate::workload::step::{DisruptionMethod, Step};

/// Returns the steps for the standby pods. `wanted` is the pod that the active replica should run, and `is_settled`
/// says whether it works there.
pub(super) fn plan(
    workload: &Workload,
    observed: &Observed,
    wanted: &Pod,
    is_settled: bool,
    now: Timestamp,
) -> Vec<Step> {
    let placement = &observed.placement;
    let mut steps = remove_surplus(workload, observed);
    if observed.old_hotkey.is_some() {
        return steps;
    }
    let active = observed.pod.as_ref().filter(|pod| standby::is_assigned(pod, &placement.active));
    let is_settled = is_settled && active.is_some_and(pod_health::program_runs);
    let mut may_disrupt = is_settled && placement.standbys.iter().all(|replica| !is_starting(replica, placement));

    for replica in &placement.standbys {
        let mut of_volumes = failover::record_volumes(replica, replica.standby.as_ref(), now);
        of_volumes.extend(give_up_kube_node(workload, placement, replica, now));
        let can_start = of_volumes.is_empty() && observed.config_version.is_some();
        steps.extend(of_volumes);
        let desired = standby::standby(wanted, workload, replica);
        let Some(live) = &replica.standby else {
            if can_start && active.and_then(kube_node::name_of).is_some() {
                steps.push(Step::CreatePod(Box::new(desired)));
            }
            continue;
        };
        let is_outdated =
            Revision::of(live) != Revision::of(&desired) || claim::mounted(live) != claim::mounted(&desired);
        let is_down = placement.kube_node_of(live).is_some_and(KubeNode::is_down);
        if !standby::is_assigned(live, replica) {
            steps.extend(remove(placement, live, "it is switching to other volumes"));
        } else if is_down || live.metadata.deletion_timestamp.is_some() {
            // Nothing to do until the pod's kubelet acts.
        } else if pod_health::has_ended(live) {
            steps.extend(remove(placement, live, "it has ended"));
        } else if is_outdated && is_settled && !pod_health::is_ready(live) {
            steps.extend(remove(placement, live, "the active pod has changed"));
        } else if is_outdated && std::mem::take(&mut may_disrupt) {
            let method = DisruptionMethod::StopStandby(Box::new(live.clone()));
            steps.push(Step::disrupt(DisruptionReason::Replica, method));
        } else {
            steps.extend(
                pods::patch(live, &desired, is_outdated).map(|patch| Step::PatchNamedPod(live.name_any(), patch)),
            );
            if !is_outdated && pod_health::has_started(live) && !standby::pulls_images(live) {
                steps.push(Step::PullImages(live.name_any(), standby::pull_images(wanted)));
            }
        }
    }
    steps
}

/// Deletes the standby pod of a promoted replica, to make room for the new active pod.
///
/// This waits until the old active pod is gone, because that pod needs the standby's vote for its final checkpoint.
pub(super) fn promote(observed: &Observed) -> Option<Step> {
    let standby = observed.placement.active.standby.as_ref().filter(|_| observed.pod.is_none())?;
    remove(&observed.placement, standby, "it is promoted")
}

/// Returns whether a standby is expected to become ready soon. A standby that is unscheduled, or whose Kubernetes node
/// is down, does not count, so that it cannot hold up the others.
fn is_starting(replica: &Replica, placement: &Placement) -> bool {
    replica.standby.as_ref().is_none_or(|pod| {
        !pod_health::is_ready(pod) && placement.kube_node_of(pod).is_some_and(|kube_node| !kube_node.is_down())
    })
}

/// Returns a standby's pod and the unavailable Kubernetes node that it is waiting for, if any.
fn lost_kube_node<'a>(
    workload: &Workload,
    placement: &'a Placement,
    replica: &'a Replica,
) -> Option<(&'a Pod, &'a KubeNode)> {
    let pod = replica.standby.as_ref()?;
    match placement.kube_node_of(pod) {
        _ if !workload.spec.failover.enabled => None,
        Some(own) if own.is_down() => Some((pod, own)),
        _ if pod_health::has_started(pod) => None,
        _ => Some((pod, replica.volumes().find_map(Volume::stranded_on)?)),
    }
}

/// Returns a requeue delay if any standby is waiting for its Kubernetes node.
pub(super) fn recheck(workload: &Workload, placement: &Placement) -> Option<Duration> {
    placement.standbys.iter().any(|replica| lost_kube_node(workload, placement, replica).is_some()).then_some(RECHECK)
}

/// Returns the steps that move a standby to a spare Kubernetes node once it has waited long enough for its own. The
/// standby gets new volumes, which are filled from the other replicas.
fn give_up_kube_node(workload: &Workload, placement: &Placement, replica: &Replica, now: Timestamp) -> Vec<Step> {
    let Some((pod, home)) = lost_kube_node(workload, placement, replica) else { return Vec::new() };
    let wait = workload
        .spec
        .failover
        .empty_state_after_seconds
        .map_or(WAIT_MIN, |seconds| Duration::from_secs(seconds.into()));
    if !placement.has_spare_kube_node || failover::age(failover::lost_since(home, Some(pod), now), now) < wait {
        return Vec::new();
    }
    let left = failover::leave_behind(replica.volumes().filter(|volume| volume.stranded_on().is_some()), now);
    // A pod that has not mounted any volumes yet only needs to be deleted.
    if left.is_empty() { Vec::from_iter(remove(placement, pod, "its Kubernetes node is down")) } else { left }
}

/// Returns the steps that delete surplus standby pods, and then their Services.
///
/// Group membership changes first: a running standby is only deleted once the group has at most `spec.replicas` members
/// with this hotkey.
fn remove_surplus(workload: &Workload, observed: &Observed) -> Vec<Step> {
    let placement = &observed.placement;
    if placement.surplus_pods.is_empty() {
        return placement.surplus_services.iter().cloned().map(Step::DeleteService).collect();
    }
    let has_left = observed.sidecar.body().is_some_and(|body| {
        let group = body.group.iter().filter(|group| group.leader.is_some());
        let mut counts =
            group.map(|group| group.voters.iter().chain(&group.learners).filter(|one| **one == body.hotkey).count());
        counts.any(|count| count <= workload.spec.replicas.into())
    });
    let can_go = |pod: &&Pod| {
        has_left || !pod_health::has_started(pod) || placement.kube_node_of(pod).is_some_and(KubeNode::is_down)
    };
    let surplus = placement.surplus_pods.iter().filter(can_go);
    surplus.filter_map(|pod| remove(placement, pod, "spec.replicas was reduced")).collect()
}

/// Returns the steps that delete all standby pods.
pub(super) fn remove_all(placement: &Placement) -> impl Iterator<Item = Step> {
    let pods = placement.replicas().filter_map(|replica| replica.standby.as_ref()).chain(&placement.surplus_pods);
    pods.filter_map(|pod| remove(placement, pod, "the resource is suspended"))
}

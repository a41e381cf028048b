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
///
/// First, standbys beyond `spec.replicas` are removed. Nothing else happens while the active pod runs an old hotkey.
/// Then, for each standby:
///
/// 1. Update the annotations of its PVCs, and give up its Kubernetes node if that has been unavailable for too long.
/// 2. Create its pod if there is none, once the PVCs need no change and the active pod has been scheduled.
/// 3. Delete a pod that mounts the wrong volumes or has ended.
/// 4. Delete an outdated pod once the change works in the active pod. Ready pods are stopped one at a time.
/// 5. Otherwise, patch the pod's metadata, and have it pull the active pod's images in advance.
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
    let is_active_scheduled = active.and_then(kube_node::name_of).is_some();
    let is_settled = is_settled && active.is_some_and(pod_health::program_runs);
    let is_any_starting = placement.standbys.iter().any(|replica| is_starting(replica, placement));
    let mut may_disrupt = is_settled && !is_any_starting;

    for replica in &placement.standbys {
        let mut volume_steps = failover::record_volumes(replica, replica.standby.as_ref(), now);
        volume_steps.extend(give_up_kube_node(workload, placement, replica, now));
        let can_start = volume_steps.is_empty() && observed.config_version.is_some() && is_active_scheduled;
        steps.extend(volume_steps);

        let desired = standby::standby(wanted, workload, replica);
        let Some(live) = &replica.standby else {
            if can_start {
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
        } else if is_outdated && may_disrupt {
            may_disrupt = false;
            let method = DisruptionMethod::StopStandby(Box::new(live.clone()));
            steps.push(Step::disrupt(DisruptionReason::Replica, method));
        } else {
            if let Some(patch) = pods::patch(live, &desired, is_outdated) {
                steps.push(Step::PatchNamedPod(live.name_any(), patch));
            }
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
    if observed.pod.is_some() {
        return None;
    }
    let standby = observed.placement.active.standby.as_ref()?;
    remove(&observed.placement, standby, "it is promoted")
}

/// Returns whether a standby is expected to become ready soon. A standby that is unscheduled, or whose Kubernetes node
/// is down, does not count, so that it cannot hold up the others.
fn is_starting(replica: &Replica, placement: &Placement) -> bool {
    // The pod is about to be created.
    let Some(pod) = &replica.standby else { return true };
    let Some(kube_node) = placement.kube_node_of(pod) else { return false };
    !pod_health::is_ready(pod) && !kube_node.is_down()
}

/// Returns a standby's pod and the unavailable Kubernetes node that it is waiting for, if any.
fn lost_kube_node<'a>(
    workload: &Workload,
    placement: &'a Placement,
    replica: &'a Replica,
) -> Option<(&'a Pod, &'a KubeNode)> {
    if !workload.spec.failover.enabled {
        return None;
    }
    let pod = replica.standby.as_ref()?;
    if let Some(kube_node) = placement.kube_node_of(pod)
        && kube_node.is_down()
    {
        return Some((pod, kube_node));
    }
    if pod_health::has_started(pod) {
        return None;
    }
    // A pod that has not started may be waiting for a volume on an unavailable Kubernetes node.
    let home = replica.volumes().find_map(Volume::stranded_on)?;
    Some((pod, home))
}

/// Returns a requeue delay if any standby is waiting for its Kubernetes node.
pub(super) fn recheck(workload: &Workload, placement: &Placement) -> Option<Duration> {
    let is_any_waiting =
        placement.standbys.iter().any(|replica| lost_kube_node(workload, placement, replica).is_some());
    if is_any_waiting { Some(RECHECK) } else { None }
}

/// Returns the steps that move a standby to a spare Kubernetes node once it has waited long enough for its own. The
/// standby gets new volumes, which are filled from the other replicas.
fn give_up_kube_node(workload: &Workload, placement: &Placement, replica: &Replica, now: Timestamp) -> Vec<Step> {
    let Some((pod, home)) = lost_kube_node(workload, placement, replica) else { return Vec::new() };
    let wait = match workload.spec.failover.empty_state_after_seconds {
        Some(seconds) => Duration::from_secs(seconds.into()),
        None => WAIT_MIN,
    };
    let since = failover::lost_since(home, Some(pod), now);
    if !placement.has_spare_kube_node || failover::age(since, now) < wait {
        return Vec::new();
    }

    let stranded = replica.volumes().filter(|volume| volume.stranded_on().is_some());
    let steps = failover::leave_behind(stranded, now);
    if steps.is_empty() {
        // A pod that has not mounted any volumes yet only needs to be deleted.
        return Vec::from_iter(remove(placement, pod, "its Kubernetes node is down"));
    }
    steps
}

/// Returns the steps that delete the standby pods beyond `spec.replicas`, and then their Services.
///
/// Group membership changes first: a running standby is only deleted once the group has at most `spec.replicas` members
/// with this hotkey.
fn remove_surplus(workload: &Workload, observed: &Observed) -> Vec<Step> {
    let placement = &observed.placement;
    if placement.surplus_pods.is_empty() {
        return placement.surplus_services.iter().cloned().map(Step::DeleteService).collect();
    }

    let have_left = have_surplus_members_left(workload, observed);
    let mut steps = Vec::new();
    for pod in &placement.surplus_pods {
        let is_down = placement.kube_node_of(pod).is_some_and(KubeNode::is_down);
        if have_left || !pod_health::has_started(pod) || is_down {
            steps.extend(remove(placement, pod, "spec.replicas was reduced"));
        }
    }
    steps
}

/// Returns whether the active sidecar reports a group that has a leader, and at most `spec.replicas` members with this
/// hotkey.
fn have_surplus_members_left(workload: &Workload, observed: &Observed) -> bool {
    let Some(sidecar) = observed.sidecar.body() else { return false };
    let Some(group) = &sidecar.group else { return false };
    let own_members = group.voters.iter().chain(&group.learners).filter(|member| **member == sidecar.hotkey).count();
    group.leader.is_some() && own_members <= usize::from(workload.spec.replicas)
}

/// Returns the steps that delete all standby pods.
pub(super) fn remove_all(placement: &Placement) -> impl Iterator<Item = Step> {
    let pods = placement.replicas().filter_map(|replica| replica.standby.as_ref()).chain(&placement.surplus_pods);
    pods.filter_map(|pod| remove(placement, pod, "the resource is suspended or held"))
}

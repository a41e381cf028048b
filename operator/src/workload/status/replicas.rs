//! Computes the status of standbys, checkpoints, and volumes that were left behind. Pure.
//!
//! A volume is *left behind* if it could not follow its replica to another Kubernetes node.

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::{Phase, ReplicaStatus};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use super::{Verdict, checkpoint, silent};
use crate::model::replicas::{Placement, Replica, home_of};
use crate::model::workload::{Kind, Workload};
use crate::model::{kube_node, labels, pod_health};
use crate::resources::{claim, standby};
use crate::workload::observe::Observed;

/// Returns the status of each replica, or an empty list if there are no standbys.
pub(super) fn replicas(observed: &Observed) -> Vec<ReplicaStatus> {
    let placement = &observed.placement;
    if placement.standbys.is_empty() {
        return Vec::new();
    }
    let mut all: Vec<_> = placement.replicas().map(|replica| replica_status(observed, replica)).collect();
    all.sort_by_key(|status| status.replica);
    all
}

fn replica_status(observed: &Observed, replica: &Replica) -> ReplicaStatus {
    let is_active = replica.number == observed.placement.active.number;
    let pod = if is_active { observed.pod.as_ref() } else { replica.standby.as_ref() };
    let pod = pod.filter(|pod| standby::is_assigned(pod, replica));
    let ready = pod.is_some_and(pod_health::is_ready);
    ReplicaStatus {
        replica: replica.number,
        role: if is_active { "active" } else { "standby" }.into(),
        pod: pod.map(Pod::name_any),
        node: pod.and_then(kube_node::name_of).map(str::to_owned),
        ready,
        image_ready: if is_active { ready } else { pod.is_some_and(standby::has_images) },
    }
}

/// Returns those of the `StandbysReady`, `StateCopied` and `DataLeftBehind` conditions that apply to the workload.
pub(super) fn verdicts(workload: &Workload, observed: &Observed) -> Vec<(&'static str, Verdict)> {
    let mut verdicts = Vec::new();
    if !observed.placement.standbys.is_empty() {
        verdicts.push((c::STANDBYS_READY, standbys_ready(workload, &observed.placement)));
    }
    if observed.placement.has_files_to_copy(workload) {
        verdicts.push((c::STATE_COPIED, state_copied(workload, observed)));
    }
    if let Some(verdict) = data_left_behind(workload, observed) {
        verdicts.push((c::DATA_LEFT_BEHIND, verdict));
    }
    verdicts
}

fn standbys_ready(workload: &Workload, placement: &Placement) -> Verdict {
    let first_problem = placement.standbys.iter().find_map(|replica| standby_problem(workload, placement, replica));
    first_problem.unwrap_or_else(|| Verdict::yes("all standbys are ready"))
}

/// Returns why a standby is not ready, or `None` if it is ready.
fn standby_problem(workload: &Workload, placement: &Placement, replica: &Replica) -> Option<Verdict> {
    let name = standby::name(&workload.key, replica.number);
    let Some(pod) = &replica.standby else {
        let message = format!("{name} will be created once the active pod is scheduled: see the condition UpToDate");
        return Some(Verdict::no(reason::POD_STARTING, message));
    };
    let (reason, message) = pod_health::fault(pod)?;

    // The standby can be waiting for its pod's Kubernetes node, or for the one that its volume cannot leave.
    let awaited_kube_node = match placement.kube_node_of(pod) {
        Some(kube_node) if kube_node.is_down() => Some(kube_node),
        _ => replica.sidecar.stranded_on(),
    };
    if let Some(kube_node) = awaited_kube_node {
        let message = format!(
            "{name} is waiting for the Kubernetes node `{}`: bring it back, or add another one",
            kube_node.name
        );
        return Some(Verdict::no(reason::WAITING_FOR_MACHINE, message));
    }

    if reason == reason::POD_UNSCHEDULABLE {
        let fix = "each replica needs a Kubernetes node of its own: add one, or lower spec.replicas";
        return Some(Verdict::no(reason, format!("{name}: {fix} ({message})")));
    }
    Some(Verdict::no(reason, format!("{name}: {message}")))
}

/// Returns the `StateCopied` condition: whether the store has a checkpoint, which is a copy of the validator's data.
fn state_copied(workload: &Workload, observed: &Observed) -> Verdict {
    let Some(sidecar) = observed.sidecar.body() else { return silent() };

    if let Some(checkpoint) = &sidecar.checkpoint
        && let Some(cause) = &checkpoint.reason
        && let Some(problem) = &checkpoint.problem
    {
        if is_harmless(workload, cause) {
            return Verdict { status: "True", reason: cause.clone(), message: problem.clone() };
        }
        return Verdict::no(cause, problem.clone());
    }

    let is_of_earlier_release = |pod: &Pod| !pod.annotations().contains_key(labels::CHECKPOINTS_SOURCE);
    if workload.spec.source.is_some() && observed.pod.as_ref().is_some_and(is_of_earlier_release) {
        return Verdict::no(
            reason::CHECKOUT_NOT_COPIED,
            "this pod is from an earlier release, and its checkpoints lack /code/subnet and /code/home: run `kubectl mycelium restart`",
        );
    }

    if sidecar.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.time_ms.is_some()) {
        Verdict::yes("the store has a checkpoint of the directory")
    } else {
        Verdict::unknown("there is no checkpoint yet")
    }
}

/// Returns whether `StateCopied` stays true despite a checkpoint problem with this cause. A missing copy for rollbacks
/// only matters while a rollback could restore files from it.
fn is_harmless(workload: &Workload, cause: &str) -> bool {
    let may_restore_files =
        workload.status.phase == Some(Phase::OnTrial) && workload.spec.watchdog.restore_files != Some(false);
    cause == reason::STATIC_FILES_SKIPPED || (cause == reason::NO_ROLLBACK_COPY && !may_restore_files)
}

/// Returns the `DataLeftBehind` condition, if a PVC has newer files than the validator started with, or if volumes were
/// left behind. If both apply, the message reports both.
fn data_left_behind(workload: &Workload, observed: &Observed) -> Option<Verdict> {
    let newer_files = checkpoint::newer_files(workload, observed);
    if observed.placement.left_behind.is_empty() {
        return newer_files;
    }

    let volumes = volumes_left_behind(workload, observed);
    let Some(newer_files) = newer_files else { return Some(volumes) };
    Some(Verdict { message: format!("{}. {}", newer_files.message, volumes.message), ..newer_files })
}

/// Returns a verdict that lists the PVCs that were left behind, with the commands to use them again or delete them.
fn volumes_left_behind(workload: &Workload, observed: &Observed) -> Verdict {
    let claims = &observed.placement.left_behind;
    let describe = |claim: &PersistentVolumeClaim| {
        let name = claim.name_any();
        let kube_node = home_of(claim).unwrap_or_default();
        format!("{name} on `{kube_node}` contains {}", content(workload, observed, claim))
    };
    let namespace = &workload.key.namespace;
    let names = claims.iter().map(PersistentVolumeClaim::name_any).collect::<Vec<_>>().join(" ");
    let message = format!(
        "{}. To run with the old data when the Kubernetes node is back: `kubectl -n {namespace} annotate pvc {names} {}-`. \
         If you do not need it: `kubectl -n {namespace} delete pvc {names}`",
        claims.iter().map(describe).collect::<Vec<_>>().join("; "),
        labels::LEFT_BEHIND,
    );
    Verdict { status: "True", reason: reason::VOLUME_CANNOT_MOVE.into(), message }
}

/// Describes what a PVC contains, so that the user can decide whether to delete it.
fn content(workload: &Workload, observed: &Observed, claim: &PersistentVolumeClaim) -> &'static str {
    if crate::model::replicas::is_unused(claim) {
        "no data"
    } else if claim::is_of_program(claim) {
        "the files of spec.state"
    } else if workload.key.kind == Kind::Miner {
        "the journal of extrinsics"
    } else if has_only_copy_of_store(observed, claim) {
        "the only copy of the store"
    } else {
        "the journal of extrinsics and a copy of the store"
    }
}

/// Returns whether a sidecar's PVC holds the only copy of the store: it belongs to a Raft group that has data, a single
/// member and no leader.
fn has_only_copy_of_store(observed: &Observed, claim: &PersistentVolumeClaim) -> bool {
    let group = observed.network.as_ref().and_then(|network| network.status.as_ref()?.group.as_ref());
    let Some(group) = group else { return false };
    let is_of_group = claim.labels().get(labels::GROUP) == Some(&group.cluster_id);
    is_of_group && group.has_keys && group.leader.is_none() && group.members.len() == 1
}

//! Computes the status of standbys, checkpoints, and volumes that were left behind. Pure.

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
    let status = |replica: &Replica| {
        let is_active = replica.number == placement.active.number;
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
    };
    let mut all: Vec<_> = placement.replicas().filter(|_| !placement.standbys.is_empty()).map(status).collect();
    all.sort_by_key(|status| status.replica);
    all
}

/// Returns those of the `StandbysReady`, `StateCopied` and `DataLeftBehind` conditions that apply to the workload.
pub(super) fn verdicts(workload: &Workload, observed: &Observed) -> impl Iterator<Item = (&'static str, Verdict)> {
    let placement = &observed.placement;
    let standbys = (!placement.standbys.is_empty()).then(|| (c::STANDBYS_READY, standbys_ready(workload, placement)));
    let copied = workload.spec.checkpoint().map(|_| (c::STATE_COPIED, state_copied(workload, observed)));
    let left = (!placement.left_behind.is_empty()).then(|| data_left_behind(workload, observed));
    let left = match (checkpoint::newer_files(workload, observed), left) {
        (Some(newer), Some(left)) => Some(Verdict { message: format!("{}. {}", newer.message, left.message), ..newer }),
        (newer, left) => newer.or(left),
    };
    [standbys, copied, left.map(|verdict| (c::DATA_LEFT_BEHIND, verdict))].into_iter().flatten()
}

fn standbys_ready(workload: &Workload, placement: &Placement) -> Verdict {
    let problem = |replica: &Replica| {
        let name = standby::name(&workload.key, replica.number);
        let Some(pod) = &replica.standby else {
            let message =
                format!("{name} will be created once the active pod is scheduled: see the condition UpToDate");
            return Some(Verdict::no(reason::POD_STARTING, message));
        };
        let (reason, message) = pod_health::fault(pod)?;
        let own = placement.kube_node_of(pod).filter(|kube_node| kube_node.is_down());
        Some(match own.or_else(|| replica.sidecar.stranded_on()) {
            Some(home) => {
                let message = format!(
                    "{name} is waiting for the Kubernetes node `{}`: bring it back, or add another one",
                    home.name
                );
                Verdict::no(reason::WAITING_FOR_MACHINE, message)
            }
            None if reason == reason::POD_UNSCHEDULABLE => {
                let fix = "each replica needs a Kubernetes node of its own: add one, or lower spec.replicas";
                Verdict::no(reason, format!("{name}: {fix} ({message})"))
            }
            None => Verdict::no(reason, format!("{name}: {message}")),
        })
    };
    placement.standbys.iter().find_map(problem).unwrap_or_else(|| Verdict::yes("all standbys are ready"))
}

fn state_copied(workload: &Workload, observed: &Observed) -> Verdict {
    let Some(sidecar) = observed.sidecar.body() else { return silent() };
    let is_of_earlier_release = |pod: &Pod| !pod.annotations().contains_key(labels::CHECKPOINTS_SOURCE);
    let lacks_checkout = workload.spec.source.is_some() && observed.pod.as_ref().is_some_and(is_of_earlier_release);
    let may_roll_back =
        workload.status.phase == Some(Phase::OnTrial) && workload.spec.watchdog.restore_files != Some(false);
    let is_harmless =
        |cause: &str| cause == reason::STATIC_FILES_SKIPPED || (cause == reason::NO_ROLLBACK_COPY && !may_roll_back);
    match sidecar.checkpoint.clone().map(|checkpoint| (checkpoint.reason.zip(checkpoint.problem), checkpoint.time_ms)) {
        Some((Some((reason, message)), _)) if is_harmless(&reason) => Verdict { status: "True", reason, message },
        Some((Some((reason, problem)), _)) => Verdict::no(&reason, problem),
        _ if lacks_checkout => Verdict::no(
            reason::CHECKOUT_NOT_COPIED,
            "this pod is from an earlier release, and its checkpoints lack /code/subnet and /code/home: run `kubectl mycelium restart`",
        ),
        Some((None, Some(_))) => Verdict::yes("the store has a checkpoint of the directory"),
        _ => Verdict::unknown("there is no checkpoint yet"),
    }
}

fn data_left_behind(workload: &Workload, observed: &Observed) -> Verdict {
    let claims = &observed.placement.left_behind;
    let describe = |claim: &PersistentVolumeClaim| {
        let (name, kube_node) = (claim.name_any(), home_of(claim).unwrap_or_default());
        format!("{name} on `{kube_node}` contains {}", content(workload, observed, claim))
    };
    let (namespace, names) = (&workload.key.namespace, claims.iter().map(PersistentVolumeClaim::name_any));
    let names = names.collect::<Vec<_>>().join(" ");
    let message = format!(
        "{}. To run with the old data when the Kubernetes node is back: `kubectl -n {namespace} annotate pvc {names} {}-`. \
         If you do not need it: `kubectl -n {namespace} delete pvc {names}`",
        claims.iter().map(describe).collect::<Vec<_>>().join("; "),
        labels::LEFT_BEHIND,
    );
    Verdict { status: "True", reason: reason::VOLUME_CANNOT_MOVE.into(), message }
}

fn content(workload: &Workload, observed: &Observed, claim: &PersistentVolumeClaim) -> &'static str {
    let group = observed.network.as_ref().and_then(|network| network.status.as_ref()?.group.as_ref());
    let group = group.filter(|group| group.has_keys && claim.labels().get(labels::GROUP) == Some(&group.cluster_id));
    match group {
        _ if crate::model::replicas::is_unused(claim) => "no data",
        _ if claim::is_of_program(claim) => "the files of spec.state",
        _ if workload.key.kind == Kind::Miner => "the journal of extrinsics",
        Some(group) if group.leader.is_none() && group.members.len() == 1 => "the only copy of the store",
        _ => "the journal of extrinsics and a copy of the store",
    }
}

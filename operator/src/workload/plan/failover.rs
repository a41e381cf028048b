//! Moves the active pod off a Kubernetes node that has died or is being drained. Pure.
//!
//! A pod is *lost* if its signing Lease is not being renewed and its Kubernetes node does not respond. A lost pod is
//! force-deleted, which invalidates its token. Then the first of these cases applies:
//!
//! 1. A standby becomes the active replica, unless the state checkpoint is missing or outdated.
//! 2. The volumes can be mounted elsewhere, and the scheduler finds another Kubernetes node.
//! 3. Only the sidecar's volume cannot be mounted elsewhere. It is left behind immediately.
//! 4. The `spec.state` volume cannot be mounted elsewhere. The pod waits, because old weights are better than weights
//!    computed from empty scores, and eventually leaves its volumes behind.
//!
//! Only the scheduler knows whether another Kubernetes node can run the pod, and the old one may be the only one with
//! the image or a driver. A replica therefore returns to its old Kubernetes node if that recovers before the user's
//! container has run elsewhere.

use std::time::Duration;

use crds::v1alpha1::WalletMode;
use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::model::kube_node::{self, KubeNode};
use crate::model::replicas::{self, Placement, Reach, Replica, Volume};
use crate::model::workload::{Kind, Workload};
use crate::model::{labels, pod_health};
use crate::resources::{standby, wallet};
use crate::workload::observe::Observed;
use crate::workload::step::Step;

/// Default of `failover.emptyStateAfterSeconds`. It is longer than a reboot or the forced detach of a cloud disk.
pub(super) const WAIT_MIN: Duration = Duration::from_mins(10);
/// Requeue delay while a pod waits for its Kubernetes node. Polling is needed because only the Kubernetes nodes of
/// scheduled pods trigger a reconcile.
pub(super) const RECHECK: Duration = Duration::from_secs(10);
/// How long a pod that has moved with its volumes may fail to start before it is deleted so that it can return. The
/// scheduler may place the next pod on the same Kubernetes node again.
const RETURN_AFTER: Duration = Duration::from_mins(5);

/// The failover actions for the active pod. The default is to do nothing.
#[derive(Default)]
pub(super) struct Failover {
    pub(super) steps: Vec<Step>,
    /// Whether the rest of the plan must not create, change or delete the pod.
    pub(super) holds_pod: bool,
    /// Condition reason and message that explain why the pod has not left its Kubernetes node.
    pub(super) waits: Option<(&'static str, String)>,
    pub(super) recheck: Option<Duration>,
}

impl Failover {
    fn act(steps: Vec<Step>) -> Self {
        Self { holds_pod: !steps.is_empty(), steps, waits: None, recheck: Some(RECHECK) }
    }

    fn wait(kube_node: &KubeNode, detail: &str) -> Self {
        if let Some(new) = &kube_node.renamed_to {
            let old = &kube_node.name;
            let message = format!(
                "the server `{old}` now has the name `{new}`, and its volumes are bound to the old name: start it as `{old}` again, \
                 and then run `kubectl delete node {new}`. Otherwise: {detail}"
            );
            return Self { waits: Some((reason::MACHINE_RENAMED, message)), recheck: Some(RECHECK), ..Self::default() };
        }
        let state = match kube_node {
            KubeNode { is_off: true, .. } => "is off",
            KubeNode { silent_since: Some(_), .. } => "does not respond",
            KubeNode { is_disk_full: true, .. } => "has a full disk (DiskPressure): free space on it. Otherwise",
            _ => "does not accept pods",
        };
        let waits =
            Some((reason::WAITING_FOR_MACHINE, format!("the Kubernetes node `{}` {state}: {detail}", kube_node.name)));
        Self { waits, recheck: Some(RECHECK), ..Self::default() }
    }

    /// Holds the pod and reports the wait if the Kubernetes node is down. Does nothing if only the sidecar is
    /// unreachable.
    fn hold_if_down(kube_node: &KubeNode, detail: &str) -> Self {
        if kube_node.is_down() { Self { holds_pod: true, ..Self::wait(kube_node, detail) } } else { Self::default() }
    }
}

pub(super) fn plan(workload: &Workload, observed: &Observed, now: Timestamp) -> Failover {
    let (placement, pod) = (&observed.placement, observed.pod.as_ref());
    let of_volumes = record_volumes(&placement.active, pod, now);
    let is_silent = |pod: &Pod| placement.kube_node_of(pod).is_some_and(KubeNode::is_down) || placement.lease.is_some();
    let failover = match pod {
        Some(pod) if is_silent(pod) && !pod_health::has_ended(pod) => plan_lost(workload, observed, pod, now),
        Some(pod) if is_silent(pod) || (pod_health::has_started(pod) && pod_health::program_has_run(pod)) => {
            Failover::default()
        }
        Some(pod) if pod_health::has_started(pod) => plan_return(&placement.active, pod, now),
        // Update the PVCs first, because the next steps depend on their annotations.
        _ if !of_volumes.is_empty() => Failover { holds_pod: true, ..Failover::default() },
        _ if workload.spec.failover.enabled => plan_stranded(workload, observed, now),
        _ => Failover::default(),
    };
    Failover { steps: [of_volumes, failover.steps].concat(), ..failover }
}

/// Returns the steps that keep the annotations on a replica's PVCs up to date.
pub(super) fn record_volumes(replica: &Replica, pod: Option<&Pod>, now: Timestamp) -> Vec<Step> {
    let mut steps = Vec::new();
    let mounted_on = pod.filter(|pod| pod_health::has_started(pod) && standby::is_assigned(pod, replica));
    let mounted_on = mounted_on.and_then(kube_node::name_of);
    let has_run = mounted_on.is_some() && pod.is_some_and(pod_health::program_has_run);
    for volume in replica.volumes() {
        if let Some((claim, kube_node)) = volume.claim.as_ref().zip(mounted_on) {
            steps.extend(record_kube_node(volume, claim, kube_node, has_run));
        }
        steps.extend(volume.superseded.clone().map(|claim| annotate(claim, labels::LEFT_BEHIND, json!(now))));
        if !has_run && let Some(claim) = &volume.returned {
            steps.push(annotate(claim.clone(), labels::LEFT_BEHIND, Value::Null));
        }
    }
    steps
}

fn record_kube_node(volume: &Volume, claim: &PersistentVolumeClaim, kube_node: &str, has_run: bool) -> Option<Step> {
    let (home, recorded) = (replicas::home_of(claim), replicas::last_run_on(claim));
    let last_run_on = match home {
        _ if has_run => None,
        Some(home) if home != kube_node => recorded.or(Some(home)),
        None if !volume.suffix.is_empty() => Some(""),
        _ => recorded,
    };
    if home == Some(kube_node) && last_run_on == recorded {
        return None;
    }
    let annotations = json!({ labels::MACHINE: kube_node, labels::LAST_RUN_ON: last_run_on });
    // Also remove a label that earlier releases put on PVCs, because it makes Argo CD prune them.
    let metadata = json!({ "annotations": annotations, "labels": { labels::INSTANCE: null } });
    Some(Step::PatchClaim(claim.name_any(), json!({ "metadata": metadata })))
}

/// Plans for a pod that has started, but whose user container has not run yet. If the pod has moved with its volumes
/// and keeps failing, it is deleted once its old Kubernetes node is available again.
///
/// [`record_volumes`] handles the return to volumes that were left behind.
fn plan_return(active: &Replica, pod: &Pod, now: Timestamp) -> Failover {
    let is_back = |old: &KubeNode| old.is_available() && kube_node::name_of(pod) != Some(&old.name);
    let can_return = active.volumes().all(|volume| volume.moved_from.as_ref().is_some_and(is_back));
    let cannot_start = pod_health::fault(pod).is_some_and(|(cause, _)| cause == reason::POD_FAILING)
        && pod_health::created(pod).is_some_and(|created| age(created, now) >= RETURN_AFTER);
    if can_return && cannot_start && pod.metadata.deletion_timestamp.is_none() {
        let why = "its container cannot start, and its previous Kubernetes node is available again";
        return Failover::act(vec![Step::RemovePod { pod: Box::new(pod.clone()), force: false, why }]);
    }
    let has_moved = active.volumes().any(|volume| volume.claim.as_ref().and_then(replicas::last_run_on).is_some());
    Failover { recheck: has_moved.then_some(RECHECK), ..Failover::default() }
}

fn annotate(claim: String, name: &str, value: Value) -> Step {
    let annotations = Value::Object([(name.to_owned(), value)].into_iter().collect());
    Step::PatchClaim(claim, json!({ "metadata": { "annotations": annotations } }))
}

/// Returns the steps that mark the PVCs of these volumes as left behind, so that the replica gets new ones.
pub(super) fn leave_behind<'a>(volumes: impl IntoIterator<Item = &'a Volume>, now: Timestamp) -> Vec<Step> {
    let claims = volumes.into_iter().filter_map(|volume| volume.claim.as_ref());
    claims.map(|claim| annotate(claim.name_any(), labels::LEFT_BEHIND, json!(now))).collect()
}

/// Plans for a pod whose Kubernetes node is down or whose sidecar is unreachable.
fn plan_lost(workload: &Workload, observed: &Observed, pod: &Pod, now: Timestamp) -> Failover {
    let placement = &observed.placement;
    let Some(kube_node) = placement.kube_node_of(pod) else { return Failover::default() };
    if !workload.spec.failover.enabled {
        return Failover::wait(kube_node, "set spec.failover.enabled to true to fail over to another Kubernetes node");
    }
    let Some(lease) = &placement.lease else { return Failover::default() };
    // A container with a mounted hotkey can keep signing on an unresponsive Kubernetes node. Check the pod's wallet
    // mode, because the spec may have changed since the pod was created.
    if wallet::mode_of(pod) == Some(WalletMode::Mounted) && !kube_node.is_off {
        return Failover::hold_if_down(kube_node, &needs_taint(kube_node));
    }
    let is_due = match (workload.spec.failover_after, kube_node.silent_since) {
        _ if kube_node.is_off => true,
        (after, Some(since)) => age(since, now) >= after.unwrap_or_default(),
        // Fail over only if the sidecar has held its Lease. Otherwise it would fail on the next standby too.
        (after, None) => after.is_none() && (lease.has_holder || lease.is_released),
    };
    if !lease.is_expired || !is_due {
        let recheck = Some(if lease.is_expired { RECHECK } else { Placement::LEASE_RECHECK });
        return Failover {
            recheck,
            ..Failover::hold_if_down(kube_node, "the pod fails over when its signing Lease has expired")
        };
    }

    // The operator may have stopped between activating the successor and deleting the lost pod.
    let has_successor = replicas::of_pod(pod) != placement.active.number;
    let since = lost_since(kube_node, Some(pod), now);
    let successor = successor(workload, observed, since, now).filter(|_| !has_successor);
    if !has_successor && successor.is_none() {
        if !kube_node.is_down() {
            return Failover { recheck: Some(RECHECK), ..Failover::default() };
        }
        if let Some(obstacle) = obstacle(workload, observed, since, now) {
            return Failover::hold_if_down(kube_node, &obstacle);
        }
    }
    let lease = lease.object.clone().filter(|_| lease.has_holder);
    Failover::act(vec![Step::FailOver { lease, successor }])
}

/// Plans for a pod that does not exist or has not started, in case its volumes are on an unavailable Kubernetes node.
fn plan_stranded(workload: &Workload, observed: &Observed, now: Timestamp) -> Failover {
    let (placement, pod) = (&observed.placement, observed.pod.as_ref());
    let active = &placement.active;
    let Some(home) = active.volumes().find_map(Volume::stranded_on) else { return Failover::default() };
    if pod.is_some_and(|pod| !standby::is_assigned(pod, active)) {
        return Failover::default();
    }
    // Someone may have force-deleted the old pod, whose container could still be signing with the mounted hotkey.
    if workload.spec.wallet_mode() == Some(WalletMode::Mounted) && home.is_down() && !home.is_off {
        return Failover { holds_pod: pod.is_none(), ..Failover::wait(home, &needs_taint(home)) };
    }
    let since = lost_since(home, pod, now);
    if let Some(successor) = successor(workload, observed, since, now) {
        return Failover::act(vec![Step::Activate(successor)]);
    }
    if let Some(obstacle) = obstacle(workload, observed, since, now) {
        return Failover::wait(home, &obstacle);
    }

    let with_reach = |reach: Reach| active.volumes().filter(|volume| volume.reach == reach).collect::<Vec<_>>();
    let mut left = with_reach(Reach::Pinned);
    if left.is_empty() && has_waited(workload, observed, since, now) {
        left = match pod.map(kube_node::name_of) {
            // The pod is unscheduled: no Kubernetes node that can mount the volumes has room for it.
            Some(None) => with_reach(Reach::Some),
            // The pod is scheduled, but the disks are still attached to the unresponsive Kubernetes node.
            Some(Some(_)) if !home.is_off && home.is_down() => {
                active.volumes().filter(|volume| volume.stranded_on().is_some()).collect()
            }
            _ => Vec::new(),
        };
    }
    // Leave the `spec.state` volume behind first. If only the step for the sidecar's volume succeeded, the next pod
    // would start the wait for the `spec.state` volume all over again.
    Failover::act(leave_behind(left.into_iter().rev(), now))
}

/// Chooses the standby to promote, preferring one that is ready, and then one that has pulled the images.
///
/// Readiness is not required: no standby is ready while the group lacks a majority, and signing must not wait for that.
fn successor(workload: &Workload, observed: &Observed, since: Timestamp, now: Timestamp) -> Option<u8> {
    if lacks_checkpoint(workload) && !has_waited(workload, observed, since, now) {
        return None;
    }
    let placement = &observed.placement;
    let candidates = placement.standbys.iter().filter_map(|replica| {
        let pod = replica.standby.as_ref().filter(|pod| pod.metadata.deletion_timestamp.is_none())?;
        let can_run = pod_health::sidecar_runs(pod) && placement.kube_node_of(pod)?.is_available();
        can_run.then(|| (!pod_health::is_ready(pod), !standby::has_images(pod), replica.number))
    });
    candidates.min().map(|(.., number)| number)
}

/// Returns why the active replica cannot start on another Kubernetes node yet, or `None` if it can.
fn obstacle(workload: &Workload, observed: &Observed, since: Timestamp, now: Timestamp) -> Option<String> {
    let placement = &observed.placement;
    let is_pinned = placement.active.program.as_ref().is_some_and(|volume| volume.reach == Reach::Pinned);
    let is_outdated = workload.status.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.outdated);
    let state = if is_outdated { "an outdated" } else { "an empty" };
    let cause = match placement.has_spare_kube_node {
        true if !is_pinned => return None,
        _ if lacks_checkpoint(workload) && !has_waited(workload, observed, since, now) => {
            if is_outdated {
                "the checkpoints are incomplete or keep failing"
            } else {
                "spec.state has no checkpoint"
            }
        }
        true => "the spec.state volume cannot be mounted elsewhere",
        false => return Some("no other Kubernetes node is available: add one".into()),
    };
    let when = match workload.spec.failover.empty_state_after_seconds {
        Some(seconds) => format!("after {seconds} seconds"),
        None if sets_weights(workload) => "when its weights have reached half of the activity cutoff".into(),
        None => "after 10 minutes".into(),
    };
    (!has_waited(workload, observed, since, now)).then(|| {
        format!(
            "{cause}, so the pod will start elsewhere with {state} state {when}: \
             set spec.failover.emptyStateAfterSeconds to change that"
        )
    })
}

/// Returns whether a promoted standby would start the user's code with an empty or outdated state.
fn lacks_checkpoint(workload: &Workload) -> bool {
    workload.spec.checkpoint().is_some()
        && workload.status.checkpoint.as_ref().is_none_or(|checkpoint| checkpoint.outdated)
}

fn sets_weights(workload: &Workload) -> bool {
    let last = workload.status.neuron.as_ref().map(|neuron| neuron.last_weights_block);
    workload.key.kind == Kind::Validator && last.is_some_and(|block| block > 0)
}

/// Returns whether the pod has waited so long that starting with an empty state is better than waiting further.
fn has_waited(workload: &Workload, observed: &Observed, since: Timestamp, now: Timestamp) -> bool {
    if let Some(seconds) = workload.spec.failover.empty_state_after_seconds {
        return age(since, now).as_secs() >= seconds.into();
    }
    let are_old = || {
        let (metagraph, neuron) = (observed.chain.metagraph.as_ref()?, workload.status.neuron.as_ref()?);
        Some(metagraph.block.saturating_sub(neuron.last_weights_block) >= metagraph.weights_age_limit())
    };
    age(since, now) >= WAIT_MIN && (!sets_weights(workload) || are_old() == Some(true))
}

/// Returns when a pod started to wait for a Kubernetes node. Nothing records the time of a drain, so the pod that was
/// created after the drain supplies the time.
pub(super) fn lost_since(kube_node: &KubeNode, pod: Option<&Pod>, now: Timestamp) -> Timestamp {
    // A Lease expires before its Kubernetes node is marked as unresponsive. Until then the pod's status is unchanged
    // since startup, so its timestamp does not say when the pod was lost.
    let waiting = pod.filter(|pod| !pod_health::sidecar_runs(pod));
    kube_node.silent_since.or_else(|| pod_health::since(waiting?)).unwrap_or(now)
}

pub(super) fn age(since: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(since)).unwrap_or_default()
}

fn needs_taint(kube_node: &KubeNode) -> String {
    format!(
        "the container holds the hotkey and may still be signing: switch the machine off, \
         and then run `kubectl taint node {} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute`",
        kube_node.name
    )
}

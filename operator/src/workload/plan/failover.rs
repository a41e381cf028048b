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
use crate::model::replicas::{self, LeaseState, Placement, Reach, Replica, Volume};
use crate::model::workload::{Kind, Workload};
use crate::model::{labels, pod_health};
use crate::resources::{claim, placeholder, standby, wallet};
use crate::workload::observe::Observed;
use crate::workload::step::Step;

/// Default of `failover.emptyStateAfterSeconds`. It is longer than a reboot or the forced detach of a cloud disk.
pub(super) const WAIT_MIN: Duration = Duration::from_mins(10);
/// Requeue delay while a pod waits for its Kubernetes node. Polling is needed because only the Kubernetes nodes of
/// scheduled pods trigger a reconcile.
pub(super) const RECHECK: Duration = Duration::from_secs(10);
/// How long a pod that has moved to another Kubernetes node with its volumes may fail to start. It is then deleted, so
/// that it can return to the old Kubernetes node, although the scheduler may choose the new one again.
const RETURN_AFTER: Duration = Duration::from_mins(5);

/// The failover actions for the active pod. The default is to do nothing.
#[derive(Default)]
pub(super) struct Failover {
    pub(super) steps: Vec<Step>,
    /// Whether the rest of the plan must not create, change or delete the pod.
    pub(super) holds_pod: bool,
    /// Condition reason and message that explain why the pod has not left its Kubernetes node.
    pub(super) waits: Option<(&'static str, String)>,
    /// Requeue delay, if the decision can change without an event.
    pub(super) recheck: Option<Duration>,
}

impl Failover {
    /// Returns a failover that takes `steps`. If there are any, the rest of the plan leaves the pod alone.
    fn act(steps: Vec<Step>) -> Self {
        Self { holds_pod: !steps.is_empty(), steps, waits: None, recheck: Some(RECHECK) }
    }

    /// Takes no step, and reports that the pod is waiting for this Kubernetes node. `detail` ends the message.
    fn wait(kube_node: &KubeNode, detail: &str) -> Self {
        if let Some(new) = &kube_node.renamed_to {
            let old = &kube_node.name;
            let message = format!(
                "the server `{old}` now has the name `{new}`, and its volumes are bound to the old name: start it as `{old}` again, \
                 and then run `kubectl delete node {new}`. Otherwise: {detail}"
            );
            return Self { waits: Some((reason::MACHINE_RENAMED, message)), recheck: Some(RECHECK), ..Self::default() };
        }

        let state = if kube_node.is_off {
            "is off"
        } else if kube_node.silent_since.is_some() {
            "does not respond"
        } else if kube_node.is_disk_full {
            "has a full disk (DiskPressure): free space on it. Otherwise"
        } else {
            "does not accept pods"
        };
        let waits =
            Some((reason::WAITING_FOR_MACHINE, format!("the Kubernetes node `{}` {state}: {detail}", kube_node.name)));
        Self { waits, recheck: Some(RECHECK), ..Self::default() }
    }

    /// If `kube_node` is down, returns a plan that blocks all changes to the pod and reports the wait. If only the
    /// sidecar is unreachable, returns an empty plan, so that the reconcile continues as usual.
    fn hold_if_down(kube_node: &KubeNode, detail: &str) -> Self {
        if kube_node.is_down() { Self { holds_pod: true, ..Self::wait(kube_node, detail) } } else { Self::default() }
    }
}

/// Plans the failover of the active pod.
///
/// 1. Update the annotations of the active replica's PVCs, which record where the volumes were used.
/// 2. If the pod's Kubernetes node or sidecar does not respond, continue in [`plan_lost`].
/// 3. If the pod has started but the user's container has not run, continue in [`plan_return`].
/// 4. If there is no pod, or it has not started, continue in [`plan_stranded`] once the annotations are up to date.
pub(super) fn plan(workload: &Workload, observed: &Observed, now: Timestamp) -> Failover {
    let mut steps = record_volumes(&observed.placement.active, observed.pod.as_ref(), now);
    let are_claims_current = steps.is_empty();
    let failover = plan_pod(workload, observed, are_claims_current, now);
    steps.extend(failover.steps);
    Failover { steps, ..failover }
}

/// Plans the failover according to the pod's state: possibly lost, started, or not yet started. `are_claims_current`
/// says that the PVCs' annotations need no update.
fn plan_pod(workload: &Workload, observed: &Observed, are_claims_current: bool, now: Timestamp) -> Failover {
    let placement = &observed.placement;
    if let Some(pod) = &observed.pod {
        // The Lease is only read while the pod may be lost.
        let may_be_lost = placement.kube_node_of(pod).is_some_and(KubeNode::is_down) || placement.lease.is_some();
        if may_be_lost {
            if pod_health::has_ended(pod) {
                return Failover::default();
            }
            return plan_lost(workload, observed, pod, now);
        }
        if pod_health::has_started(pod) {
            if pod_health::program_has_run(pod) {
                return Failover::default();
            }
            return plan_return(&placement.active, pod, now);
        }
    }

    // Update the PVCs first, because the next steps depend on their annotations.
    if !are_claims_current {
        return Failover { holds_pod: true, ..Failover::default() };
    }
    if !workload.spec.failover.enabled {
        return Failover::default();
    }
    plan_stranded(workload, observed, now)
}

/// Returns the steps that keep the annotations on a replica's PVCs up to date. For each volume:
///
/// 1. Record the Kubernetes node on which `pod` has mounted it.
/// 2. Mark the PVC that it replaces as left behind, which means that the replica no longer uses that PVC.
/// 3. Remove that mark from an earlier PVC whose Kubernetes node is back, unless the user's container has already run
///    with the new PVC.
pub(super) fn record_volumes(replica: &Replica, pod: Option<&Pod>, now: Timestamp) -> Vec<Step> {
    let mounted_on = match pod {
        Some(pod) if placeholder::is_placeholder(pod) => None,
        Some(pod) if pod_health::has_started(pod) && standby::is_assigned(pod, replica) => kube_node::name_of(pod),
        _ => None,
    };
    let has_run = mounted_on.is_some() && pod.is_some_and(pod_health::program_has_run);

    // A pod only gets the volume that `wallet` implies when it is created, so the running one may lack it.
    let mut volumes = vec![&replica.sidecar];
    if pod.is_none_or(|pod| claim::mounted_by_program(pod).is_some()) {
        volumes.extend(&replica.program);
    }

    let mut steps = Vec::new();
    for volume in volumes {
        if let Some(claim) = &volume.claim
            && let Some(kube_node) = mounted_on
        {
            steps.extend(record_kube_node(volume, claim, kube_node, has_run));
        }
        if let Some(claim) = &volume.superseded {
            steps.push(annotate(claim.clone(), labels::LEFT_BEHIND, json!(now)));
        }
        if !has_run && let Some(claim) = &volume.returned {
            steps.push(annotate(claim.clone(), labels::LEFT_BEHIND, Value::Null));
        }
    }
    steps
}

/// Returns the step that records on a PVC that `kube_node` has mounted it, or `None` if the PVC already says so.
///
/// Until the user's container has run there (`has_run`), the PVC also records where the container last ran, so that
/// the pod can return to that Kubernetes node.
fn record_kube_node(volume: &Volume, claim: &PersistentVolumeClaim, kube_node: &str, has_run: bool) -> Option<Step> {
    let home = replicas::home_of(claim);
    let recorded = replicas::last_run_on(claim);
    let last_run_on = if has_run {
        None
    } else {
        match home {
            // The volume has moved. After several moves, keep the Kubernetes node from before the first.
            Some(home) if home != kube_node => Some(recorded.unwrap_or(home)),
            // A new PVC other than the first of replica 0. The empty name says that the container has never used it.
            None if !volume.suffix.is_empty() => Some(""),
            _ => recorded,
        }
    };
    if home == Some(kube_node) && last_run_on == recorded {
        return None;
    }

    let annotations = json!({ labels::MACHINE: kube_node, labels::LAST_RUN_ON: last_run_on });
    Some(Step::PatchClaim(claim.name_any(), json!({ "metadata": { "annotations": annotations } })))
}

/// Plans for a pod that has started, but whose user container has not run yet. If the pod has moved with its volumes
/// and keeps failing, it is deleted once its old Kubernetes node is available again.
///
/// [`record_volumes`] handles the return to volumes that were left behind.
fn plan_return(active: &Replica, pod: &Pod, now: Timestamp) -> Failover {
    let is_back = |old: &KubeNode| old.is_available() && kube_node::name_of(pod) != Some(&old.name);
    let can_return = active.volumes().all(|volume| volume.moved_from.as_ref().is_some_and(is_back));
    let cannot_start = pod_health::is_failing(pod)
        && pod_health::created(pod).is_some_and(|created| age(created, now) >= RETURN_AFTER);
    if can_return && cannot_start && pod.metadata.deletion_timestamp.is_none() {
        let why = "its container cannot start, and its previous Kubernetes node is available again";
        return Failover::act(vec![Step::RemovePod { pod: Box::new(pod.clone()), force: false, why }]);
    }

    let has_moved = active.volumes().any(|volume| volume.claim.as_ref().and_then(replicas::last_run_on).is_some());
    if has_moved {
        return Failover { recheck: Some(RECHECK), ..Failover::default() };
    }
    Failover::default()
}

/// Returns the step that sets an annotation on a PVC. A null value removes the annotation.
fn annotate(claim: String, name: &str, value: Value) -> Step {
    let annotations = Value::Object([(name.to_owned(), value)].into_iter().collect());
    Step::PatchClaim(claim, json!({ "metadata": { "annotations": annotations } }))
}

/// Returns the steps that annotate the PVCs of these volumes as left behind (no longer used), so that the replica gets
/// new PVCs.
pub(super) fn leave_behind<'a>(volumes: impl IntoIterator<Item = &'a Volume>, now: Timestamp) -> Vec<Step> {
    let claims = volumes.into_iter().filter_map(|volume| volume.claim.as_ref());
    claims.map(|claim| annotate(claim.name_any(), labels::LEFT_BEHIND, json!(now))).collect()
}

/// Plans for a pod whose Kubernetes node is down or whose sidecar is unreachable.
///
/// 1. Wait if failover is disabled, or if the user's container holds the hotkey and may still be signing.
/// 2. Wait until the pod's signing Lease has expired and the failover is due.
/// 3. Choose a standby to promote. Without one, wait unless the Kubernetes node is down and the pod can start
///    elsewhere.
/// 4. Force-delete the pod.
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

    if !lease.is_expired || !is_due(workload, kube_node, lease, now) {
        let recheck = Some(if lease.is_expired { RECHECK } else { Placement::LEASE_RECHECK });
        return Failover {
            recheck,
            ..Failover::hold_if_down(kube_node, "the pod fails over when its signing Lease has expired")
        };
    }

    let held_lease = if lease.has_holder { lease.object.clone() } else { None };
    // The operator may have stopped between activating the successor and deleting the lost pod.
    let is_successor_active = replicas::of_pod(pod) != placement.active.number;
    if is_successor_active {
        return Failover::act(vec![Step::FailOver { lease: held_lease, successor: None }]);
    }

    let since = lost_since(kube_node, Some(pod), now);
    let successor = successor(workload, observed, since, now);
    if successor.is_none() {
        if !kube_node.is_down() {
            return Failover { recheck: Some(RECHECK), ..Failover::default() };
        }
        if let Some(obstacle) = obstacle(workload, observed, since, now) {
            return Failover::hold_if_down(kube_node, &obstacle);
        }
    }
    Failover::act(vec![Step::FailOver { lease: held_lease, successor }])
}

/// Returns whether the pod has been unresponsive for long enough to fail over, provided that its Lease has expired.
fn is_due(workload: &Workload, kube_node: &KubeNode, lease: &LeaseState, now: Timestamp) -> bool {
    if kube_node.is_off {
        return true;
    }
    let delay = workload.spec.failover_after;
    if let Some(since) = kube_node.silent_since {
        return age(since, now) >= delay.unwrap_or_default();
    }
    // Only the sidecar is unreachable, so a configured delay has not started yet. Without a delay, fail over only if
    // the sidecar has held its Lease. Otherwise it would fail on the next standby too.
    let has_held_lease = lease.has_holder || lease.is_released;
    delay.is_none() && has_held_lease
}

/// Plans for a pod that does not exist or has not started, in case its volumes are on an unavailable Kubernetes node.
///
/// 1. Wait if a container on that Kubernetes node holds the hotkey and may still be signing.
/// 2. Promote a standby, if there is a suitable one.
/// 3. Wait if the pod cannot start elsewhere yet.
/// 4. Leave behind the volumes that cannot follow the pod.
fn plan_stranded(workload: &Workload, observed: &Observed, now: Timestamp) -> Failover {
    let pod = observed.pod.as_ref();
    let active = &observed.placement.active;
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

    let volumes = volumes_to_leave(active, pod, home, has_waited(workload, observed, since, now));
    // Leave the `spec.state` volume behind first. If only the step for the sidecar's volume succeeded, the next pod
    // would start the wait for the `spec.state` volume all over again.
    Failover::act(leave_behind(volumes.into_iter().rev(), now))
}

/// Returns the volumes that prevent the active replica from starting anywhere but on the unavailable `home`.
///
/// These are the volumes that no available Kubernetes node can mount, if there are any. Other volumes are only given up
/// once `is_wait_over` is true.
fn volumes_to_leave<'a>(
    active: &'a Replica,
    pod: Option<&Pod>,
    home: &KubeNode,
    is_wait_over: bool,
) -> Vec<&'a Volume> {
    let pinned: Vec<&Volume> = active.volumes().filter(|volume| volume.reach == Reach::Pinned).collect();
    if !pinned.is_empty() {
        return pinned;
    }
    if !is_wait_over {
        return Vec::new();
    }

    let Some(pod) = pod else { return Vec::new() };
    if kube_node::name_of(pod).is_none() {
        // The pod is unscheduled: no Kubernetes node that can mount the volumes has room for it.
        return active.volumes().filter(|volume| volume.reach == Reach::Some).collect();
    }
    if home.is_down() && !home.is_off {
        // The pod is scheduled, but the disks are still attached to the unresponsive Kubernetes node.
        return active.volumes().filter(|volume| volume.stranded_on().is_some()).collect();
    }
    Vec::new()
}

/// Chooses the standby to promote, preferring one that is ready, and then one that has pulled the images.
///
/// Readiness is not required: no standby is ready while the group lacks a majority, and signing must not wait for that.
fn successor(workload: &Workload, observed: &Observed, since: Timestamp, now: Timestamp) -> Option<u8> {
    if lacks_checkpoint(workload, observed) && !has_waited(workload, observed, since, now) {
        return None;
    }

    let placement = &observed.placement;
    let mut candidates = Vec::new();
    for replica in &placement.standbys {
        let Some(pod) = &replica.standby else { continue };
        let can_run = pod.metadata.deletion_timestamp.is_none()
            && pod_health::sidecar_runs(pod)
            && placement.kube_node_of(pod).is_some_and(KubeNode::is_available);
        if can_run {
            let is_unready = !pod_health::is_ready(pod);
            let lacks_images = !standby::has_images(pod);
            candidates.push((is_unready, lacks_images, replica.number));
        }
    }
    // `false` sorts before `true`, and the lowest replica number breaks a tie.
    candidates.into_iter().min().map(|(.., number)| number)
}

/// Returns why the active replica cannot start on another Kubernetes node yet, or `None` if it can.
fn obstacle(workload: &Workload, observed: &Observed, since: Timestamp, now: Timestamp) -> Option<String> {
    let placement = &observed.placement;
    let is_pinned = placement.active.program.as_ref().is_some_and(|volume| volume.reach == Reach::Pinned);
    if placement.has_spare_kube_node && !is_pinned {
        return None;
    }
    let is_wait_over = has_waited(workload, observed, since, now);
    let waits_for_checkpoint = lacks_checkpoint(workload, observed) && !is_wait_over;
    if !placement.has_spare_kube_node && !waits_for_checkpoint {
        return Some("no other Kubernetes node is available: add one".into());
    }
    if is_wait_over {
        return None;
    }

    let is_outdated = workload.status.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.outdated);
    let cause = if waits_for_checkpoint {
        if is_outdated { "the checkpoints are incomplete or keep failing" } else { "spec.state has no checkpoint" }
    } else {
        "the spec.state volume cannot be mounted elsewhere"
    };
    let state = if is_outdated { "an outdated" } else { "an empty" };
    let when = match workload.spec.failover.empty_state_after_seconds {
        Some(seconds) => format!("after {seconds} seconds"),
        None if sets_weights(workload) => "when its weights have reached half of the activity cutoff".into(),
        None => "after 10 minutes".into(),
    };
    Some(format!(
        "{cause}, so the pod will start elsewhere with {state} state {when}: \
         set spec.failover.emptyStateAfterSeconds to change that"
    ))
}

/// Returns whether a promoted standby would start the user's code with an empty or outdated state.
fn lacks_checkpoint(workload: &Workload, observed: &Observed) -> bool {
    observed.placement.has_files_to_copy(workload)
        && workload.status.checkpoint.as_ref().is_none_or(|checkpoint| checkpoint.outdated)
}

/// Returns whether the workload is a validator that has set weights at least once.
fn sets_weights(workload: &Workload) -> bool {
    let has_weights = workload.status.neuron.as_ref().is_some_and(|neuron| neuron.last_weights_block > 0);
    workload.key.kind == Kind::Validator && has_weights
}

/// Returns whether the pod has waited so long that starting with an empty state is better than waiting further.
fn has_waited(workload: &Workload, observed: &Observed, since: Timestamp, now: Timestamp) -> bool {
    if let Some(seconds) = workload.spec.failover.empty_state_after_seconds {
        return age(since, now).as_secs() >= seconds.into();
    }
    if age(since, now) < WAIT_MIN {
        return false;
    }
    if !sets_weights(workload) {
        return true;
    }

    // A validator waits until its weights are late, and keeps waiting while their age is unknown.
    let Some(metagraph) = &observed.chain.metagraph else { return false };
    let Some(neuron) = &workload.status.neuron else { return false };
    metagraph.block.saturating_sub(neuron.last_weights_block) >= metagraph.weights_age_limit()
}

/// Returns when a pod started to wait for an unavailable Kubernetes node. Nothing records the time of a drain, so in
/// that case the time is taken from the pod that was created after the drain.
pub(super) fn lost_since(kube_node: &KubeNode, pod: Option<&Pod>, now: Timestamp) -> Timestamp {
    if let Some(since) = kube_node.silent_since {
        return since;
    }
    // A Lease expires before its Kubernetes node is marked as unresponsive. Until then the pod's status is unchanged
    // since startup, so its timestamp does not say when the pod was lost.
    match pod {
        Some(pod) if !pod_health::sidecar_runs(pod) => pod_health::since(pod).unwrap_or(now),
        _ => now,
    }
}

/// Returns the time that has passed since `since`, or zero if that is in the future.
pub(super) fn age(since: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(since)).unwrap_or_default()
}

/// Returns the message that asks the user to confirm, with a taint, that the Kubernetes node is off.
fn needs_taint(kube_node: &KubeNode) -> String {
    format!(
        "the container holds the hotkey and may still be signing: switch the machine off, \
         and then run `kubectl taint node {} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute`",
        kube_node.name
    )
}

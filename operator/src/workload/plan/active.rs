//! Plans the active pod: collects the facts for the lifecycle, and turns its decision into steps. Pure.

use std::time::Duration;

use crds::v1alpha1::conditions;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;

use super::{objects, pods};
use crate::lifecycle::{Action, Decision, DownloadStep, Facts};
use crate::model::kube_node::KubeNode;
use crate::model::revision::Revision;
use crate::model::workload::Workload;
use crate::model::{labels, pod_health, replicas};
use crate::resources::sidecar::TOKEN_LIFETIME;
use crate::resources::{lease, placeholder, service_account, standby};
use crate::rollout::decide::DisruptionReason;
use crate::workload::observe::{Observed, neuron};
use crate::workload::signing_lease::SigningLease;
use crate::workload::step::{Disruption, DisruptionMethod, Step};

/// Collects the inputs of the lifecycle. As returned, they do not allow the pod to be changed: callers override
/// `asked`, `may_replace` and `repair` to allow that.
pub(super) fn facts<'a>(workload: &'a Workload, observed: &'a Observed, now: Timestamp) -> Facts<'a> {
    let scheduled_on = observed.pod.as_ref().and_then(|pod| observed.placement.kube_node_of(pod));
    let is_held = observed.holds.placeholder().is_some();
    Facts {
        workload,
        now,
        asked: None,
        pod: observed.pod.as_ref().filter(|pod| !is_held && !placeholder::is_placeholder(pod)),
        may_replace: false,
        repair: None,
        is_lost: false,
        kube_node: scheduled_on.or(observed.placement.active.sidecar.home.as_ref()),
        moved_from: observed.placement.active.sidecar.moved_from.as_ref().map(|kube_node| &kube_node.name),
        download: observed.download.as_deref(),
        refusal: observed.refusal.as_ref(),
        chain: &observed.chain,
        neuron: neuron(workload, observed),
        is_endpoint_slow: is_endpoint_slow(observed),
        sidecar: &observed.sidecar,
        registry: &observed.registry,
        cleared_changes: observed.cleared_changes.as_ref(),
    }
}

/// Returns whether the Network's status reports that its chain endpoint cannot keep up with the calls.
fn is_endpoint_slow(observed: &Observed) -> bool {
    let Some(network) = &observed.network else { return false };
    let Some(status) = &network.status else { return false };
    status
        .conditions
        .iter()
        .any(|condition| condition.type_ == conditions::ENDPOINT_SUFFICIENT && condition.status == "False")
}

/// Returns why the pod must be replaced regardless of its revision, if it must.
pub(super) fn repair(
    workload: &Workload,
    observed: &Observed,
    lease: &SigningLease<'_>,
    now: Timestamp,
) -> Option<DisruptionReason> {
    let live = observed.pod.as_ref()?;
    if observed.old_hotkey.is_some() {
        return Some(DisruptionReason::Hotkey);
    }
    let cannot_sign =
        lease.needs_new_pod() || has_rejected_token(workload, observed, live, now) || has_outdated_hotkey(observed);
    if cannot_sign { Some(DisruptionReason::Repair) } else { None }
}

/// Returns whether the API server rejects the pod's token because its ServiceAccount was deleted and recreated.
///
/// The sidecar then cannot renew its signing Lease. Restarting the sidecar does not help, because the kubelet keeps a
/// token for most of its lifetime.
fn has_rejected_token(workload: &Workload, observed: &Observed, live: &Pod, now: Timestamp) -> bool {
    let uses_own_account = service_account::of_pod(workload) == workload.key.object_name();
    if !uses_own_account {
        return false;
    }
    let Some(account_created) = observed.account_created else { return false };
    let Some(pod_created) = pod_health::created(live) else { return false };
    let Ok(account_age) = Duration::try_from(now.duration_since(account_created)) else { return false };
    account_created > pod_created && account_age < TOKEN_LIFETIME
}

/// Returns whether the sidecar started while the Secret contained a different hotkey. The sidecar reads the key file
/// only once, and cannot sign with that hotkey under the pod's Lease.
fn has_outdated_hotkey(observed: &Observed) -> bool {
    let Some(Ok(wanted)) = &observed.hotkey else { return false };
    observed.sidecar.body().is_some_and(|sidecar| sidecar.hotkey != *wanted)
}

/// Returns the steps that store the history of revisions, start or remove the pod that downloads the next images, and
/// answer what the user has requested in the pod's annotations, such as an update or an undo.
pub(super) fn bookkeeping(observed: &Observed, decision: &Decision) -> Vec<Step> {
    let mut steps = Vec::new();
    if let Some(transition) = &decision.transition
        && observed.unreadable_history.is_none()
    {
        steps.push(Step::Record(Box::new(transition.clone())));
    }
    match &decision.download {
        Some(DownloadStep::Start(pod)) => steps.push(Step::Download(pod.clone())),
        Some(DownloadStep::Remove) => steps.extend(remove_download(observed)),
        None => {}
    }
    if let Some(annotations) = &decision.answer {
        steps.push(Step::PatchPod(json!({ "metadata": { "annotations": annotations } })));
    }
    steps
}

/// Returns the step that deletes the download pod, if there is one. The deletion is forced, because a kubelet does not
/// confirm it during an image pull, and the Kubernetes node may be down.
pub(super) fn remove_download(observed: &Observed) -> Option<Step> {
    let pod = observed.download.clone()?;
    Some(Step::RemovePod { pod, force: true, why: "the download is not needed any more" })
}

/// Adds the workload's current Lease and Network config version to a pod that the lifecycle has chosen.
pub(super) fn complete(pod: &Pod, observed: &Observed, lease: &SigningLease<'_>) -> Pod {
    let mut pod = pod.clone();
    lease::assign(&mut pod, &lease.name);
    pod.annotations_mut().insert(labels::LENIENT_TAGS.into(), "true".into());
    if let Some(version) = &observed.config_version {
        pod.annotations_mut().insert(labels::CONFIG_VERSION.into(), version.clone());
    }
    pod
}

/// Returns the steps for the active replica's pod.
///
/// 1. Create the pod, if the lifecycle has decided to.
/// 2. Delete a pod that has ended, and wait for one that is terminating.
/// 3. Record which replica is active, if the workload does not say and the pod is not replica 0.
/// 4. Stop a pod that does not mount the active replica's volumes.
/// 5. Patch the pod's labels and annotations.
/// 6. Stop or replace the pod, or restart its sidecar, if the lifecycle has decided to.
pub(super) fn steps(
    facts: &Facts<'_>,
    observed: &Observed,
    lease: &SigningLease<'_>,
    decision: &Decision,
) -> Vec<Step> {
    let workload = facts.workload;
    let placement = &observed.placement;
    let for_active_replica =
        |pod: &Pod| Box::new(standby::assign(complete(pod, observed, lease), workload, &placement.active));

    if let Action::Create { pod, fallback } = &decision.action {
        return create(observed, for_active_replica(pod), fallback.as_deref().map(for_active_replica));
    }

    let Some(live) = facts.pod else { return Vec::new() };
    let Some(target) = &decision.target else { return Vec::new() };
    let target = for_active_replica(target);
    if pod_health::has_ended(live) {
        return Vec::from_iter(remove_ended(observed, live));
    }
    if live.metadata.deletion_timestamp.is_some() {
        return Vec::new();
    }

    let mut steps = Vec::from_iter(pod_health::crashes::patch(live, facts.now).map(Step::PatchPod));
    let is_spec_valid = facts.asked.is_some();
    if is_spec_valid && workload.active_replica.is_none() && replicas::of_pod(live) > 0 {
        steps.push(Step::Activate(placement.active.number));
    }

    if observed.old_hotkey.is_none() && !standby::is_assigned(live, &placement.active) {
        if !pod_health::has_started(live) {
            steps.extend(pods::remove(placement, live, "it is switching to other volumes"));
            return steps;
        }
        if is_spec_valid {
            steps.push(Step::disrupt(DisruptionReason::Replica, DisruptionMethod::StopPod));
            return steps;
        }
    }

    let revision = Revision::of(&target);
    if is_spec_valid {
        let is_replaced =
            Revision::of(live).needs_new_pod(&revision) || matches!(decision.action, Action::Replace { .. });
        if let Some(patch) = pods::patch(live, &target, is_replaced) {
            steps.push(Step::PatchPod(patch));
        }
    }

    match &decision.action {
        Action::Keep | Action::Create { .. } | Action::Download { .. } | Action::FinishTrial => {}
        Action::Stop(reason) => steps.push(Step::disrupt(*reason, DisruptionMethod::StopPod)),
        Action::Replace { reason, cleared, .. } => {
            let method = DisruptionMethod::ReplacePod { pod: target, reserve: objects::reserve(workload, observed) };
            steps.push(Step::Disrupt(Box::new(Disruption { reason: *reason, revision: cleared.clone(), method })));
        }
        Action::RestartSidecar(reason) => {
            let image = &revision.shared.sidecar;
            let method = DisruptionMethod::RestartSidecar(json!({
                "metadata": { "annotations": { labels::SIDECAR_IMAGE: image, labels::SIDECAR_CHANGED: facts.now.to_string() } },
                "spec": { "initContainers": [{ "name": labels::SIDECAR, "image": image }] },
            }));
            steps.push(Step::Disrupt(Box::new(Disruption { reason: *reason, revision: revision.shared, method })));
        }
    }
    steps
}

/// Returns the steps that create `pod`, or `fallback` if the API server rejects `pod`.
pub(super) fn create(observed: &Observed, pod: Box<Pod>, fallback: Option<Box<Pod>>) -> Vec<Step> {
    // Wait for the Network's config file, because a pod that is created before it has to wait for the kubelet to retry
    // the mount. Also wait until a promoted standby's pod is gone.
    if observed.config_version.is_none() || observed.placement.active.standby.is_some() {
        return Vec::new();
    }
    let mut steps = Vec::from_iter(fallback.map(Step::Fallback));
    steps.push(Step::CreatePod(pod));
    steps
}

/// Returns the step that deletes a pod whose containers will not restart, or `None` if its kubelet is deleting it.
pub(super) fn remove_ended(observed: &Observed, live: &Pod) -> Option<Step> {
    const WHY: &str = "the pod has ended";
    // Force the deletion if the Kubernetes node is down, because its kubelet would never confirm it.
    let is_down = observed.placement.kube_node_of(live).is_some_and(KubeNode::is_down);
    if is_down {
        return pods::remove(&observed.placement, live, WHY);
    }
    if live.metadata.deletion_timestamp.is_some() {
        return None;
    }
    Some(Step::DeletePod(WHY))
}

//! Recognises a manifest that asks to wait for its data, and a workload that has already run with that data. Pure.

use crds::v1alpha1::first_start::gate;
use k8s_openapi::api::core::v1::PodSpec;
use kube::ResourceExt;

use crate::model::workload::Workload;
use crate::model::{pod_health, replicas};
use crate::resources::pod::config_map_names;
use crate::resources::{claim, placeholder};
use crate::workload::observe::Observed;

/// Returns whether the manifest asks to wait for data: `import` refers to the gate, and `adopt` sets an annotation.
pub(crate) fn is_requested(workload: &Workload) -> bool {
    workload.is_in_first_start || refers_to_gate(workload, &workload.spec.template.spec.read())
}

/// Returns whether a pod needs the gate: a ConfigMap that does not exist until the workload's data has arrived.
pub(crate) fn refers_to_gate(workload: &Workload, pod: &PodSpec) -> bool {
    let gate = gate(&workload.key.object_name());
    config_map_names(pod).any(|name| name == gate)
}

/// Returns whether a pod has run with the workload's data. The PVC still shows this after the history was lost.
pub(super) fn has_run(workload: &Workload, observed: &Observed) -> bool {
    let pod = observed.pod.as_ref().filter(|pod| !placeholder::is_placeholder(pod));
    if observed.history.working.is_some() || pod.is_some_and(pod_health::program_has_run) {
        return true;
    }
    // A migration can reuse the PVCs of an earlier attempt.
    if workload.is_in_first_start {
        return false;
    }
    // A PVC is marked as mounted once its pod has an IP address. A stored pod can have had one while it still waited:
    // on the host's network, or because only its containers referred to the gate.
    let template = workload.spec.template.spec.read();
    let volumes_only = PodSpec { volumes: template.volumes, ..PodSpec::default() };
    if template.host_network == Some(true) || !refers_to_gate(workload, &volumes_only) {
        return false;
    }
    let active = &observed.placement.active;
    // The sidecar's PVC says nothing about an imported PVC that was deleted and created again.
    if active.program.is_none() && claim::mounts_imported(workload) {
        let created = observed.imported_claim.as_ref().and_then(ResourceExt::creation_timestamp);
        if created.is_none_or(|created| created.0 >= workload.created) {
            return false;
        }
    }
    let volume = active.program.as_ref().unwrap_or(&active.sidecar);
    volume.claim.as_ref().is_some_and(|claim| !replicas::is_unused(claim))
}

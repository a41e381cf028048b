//! Plans the two objects that a manifest from `kubectl mycelium import` uses, but does not contain. Pure.
//!
//! - The PVC for the imported volumes. If it were in the manifest, `kubectl delete -f` would delete its data.
//! - The ConfigMap that the pod waits for until its data is copied. `kubectl mycelium start` creates it for the first
//!   start. `import` cannot know that a workload has already run, so the operator creates it in that case.

use crds::v1alpha1::files::imported_claim;
use crds::v1alpha1::first_start::gate;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use serde_json::{Map, json};

use crate::model::workload::Workload;
use crate::model::{labels, pod_health, quantity, replicas};
use crate::resources::{claim, owned_meta};
use crate::workload::observe::Observed;
use crate::workload::step::Step;

/// Annotations that stop Flux, Argo CD and Helm from deleting an object that has disappeared from their manifests.
const NOT_PRUNED: [(&str, &str); 4] = [
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ("helm.sh/resource-policy", "keep"),
];
/// `kubectl apply --prune` only deletes objects with this annotation or, with `--applyset`, this label.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const APPLY_SET: &str = "applyset.kubernetes.io/part-of";

pub(super) fn steps(workload: &Workload, observed: &Observed) -> Vec<Step> {
    let mut steps = Vec::new();
    if workload.spec.paused {
        return steps;
    }
    if let Some(live) = &observed.imported_claim {
        steps.extend(protect(workload, live));
        steps.extend(expand(workload, live));
    } else if let Some(size) = &workload.volumes_size
        && claim::mounts_imported(workload)
    {
        let class = workload.spec.storage.storage_class_name.clone();
        let mut new = claim::build(workload, claim_meta(workload), None, size, class);
        new.metadata.owner_references = None;
        steps.push(Step::Claim(Box::new(new)));
    }

    // During a migration or a restore, the plugin decides when the pod starts.
    if !workload.is_in_first_start && waits_for_gate(workload) && has_run(workload, observed) {
        let metadata = owned_meta(workload, gate(&workload.key.object_name()));
        steps.push(Step::Variables(Box::new(ConfigMap { metadata, ..ConfigMap::default() })));
    }
    steps
}

fn claim_meta(workload: &Workload) -> ObjectMeta {
    let mut meta = owned_meta(workload, imported_claim(&workload.key.object_name()));
    // The Network takes the PVCs with its label for those of sidecars, and Argo CD tracks objects by the other label.
    meta.labels.get_or_insert_default().retain(|name, _| name != labels::NETWORK && name != labels::INSTANCE);
    meta.annotations = Some(NOT_PRUNED.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    meta
}

/// Returns the step that keeps a PVC from being pruned, if it needs one. A PVC that a manifest has created looks
/// obsolete as soon as that manifest no longer contains it. Values that the user has set are kept.
fn protect(workload: &Workload, live: &PersistentVolumeClaim) -> Option<Step> {
    let wanted = claim_meta(workload);
    let mut labels = Map::new();
    for (name, value) in wanted.labels.into_iter().flatten() {
        if !live.labels().contains_key(&name) {
            labels.insert(name, json!(value));
        }
    }
    if live.labels().contains_key(APPLY_SET) {
        labels.insert(APPLY_SET.into(), json!(null));
    }

    let mut annotations = Map::new();
    for (name, value) in NOT_PRUNED {
        if !live.annotations().contains_key(name) {
            annotations.insert(name.into(), json!(value));
        }
    }
    if live.annotations().contains_key(LAST_APPLIED) {
        annotations.insert(LAST_APPLIED.into(), json!(null));
    }

    if labels.is_empty() && annotations.is_empty() {
        return None;
    }
    Some(Step::PatchClaim(live.name_any(), json!({ "metadata": { "labels": labels, "annotations": annotations } })))
}

fn expand(workload: &Workload, live: &PersistentVolumeClaim) -> Option<Step> {
    let wanted = workload.volumes_size.as_ref()?;
    let size = live.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?;
    if quantity::value(size) >= quantity::value(wanted) {
        return None;
    }
    Some(Step::PatchClaim(live.name_any(), json!({ "spec": { "resources": { "requests": { "storage": wanted } } } })))
}

fn waits_for_gate(workload: &Workload) -> bool {
    let name = gate(&workload.key.object_name());
    let volumes = workload.spec.template.spec.read().volumes.unwrap_or_default();
    volumes.iter().filter_map(|volume| volume.config_map.as_ref()).any(|source| source.name == name)
}

/// Returns whether a pod has run with the workload's data. The PVC still shows this after the workload was deleted and
/// applied again.
fn has_run(workload: &Workload, observed: &Observed) -> bool {
    if observed.history.working.is_some() || observed.pod.as_ref().is_some_and(pod_health::program_has_run) {
        return true;
    }
    // A pod on the host's network has its IP address while it still waits, so its PVCs are marked as mounted too early.
    if workload.spec.template.spec.read().host_network == Some(true) {
        return false;
    }
    let active = &observed.placement.active;
    let volume = active.program.as_ref().unwrap_or(&active.sidecar);
    volume.claim.as_ref().is_some_and(|claim| !replicas::is_unused(claim))
}

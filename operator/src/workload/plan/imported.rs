//! Plans the two objects that a manifest from `kubectl mycelium import` uses, but does not contain. Pure.
//!
//! - The PVC for the imported volumes. If it were in the manifest, `kubectl delete -f` would delete its data.
//! - The gate: a ConfigMap that the template refers to, so that the pod waits for its data under every operator
//!   version. It is created once the workload no longer waits.

use crds::v1alpha1::files::imported_claim;
use crds::v1alpha1::first_start::gate;
use crds::v1alpha1::hold::HoldReason;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use serde_json::{Map, json};

use crate::model::workload::Workload;
use crate::model::{labels, quantity};
use crate::resources::{claim, owned_meta, placeholder};
use crate::workload::hold::refers_to_gate;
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

    if needs_gate(workload, observed) && may_open_gate(observed) {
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

/// Returns whether the template refers to the gate, or a pod does that a rollback may bring back.
fn needs_gate(workload: &Workload, observed: &Observed) -> bool {
    let stored = observed.history.working.iter().chain(&observed.history.previous);
    let mut specs = stored.filter_map(|working| working.pod.spec.as_ref());
    refers_to_gate(workload, &workload.spec.template.spec.read()) || specs.any(|spec| refers_to_gate(workload, spec))
}

fn may_open_gate(observed: &Observed) -> bool {
    let holds = &observed.holds;
    if holds.unreadable.is_some() || holds.get(HoldReason::WaitingForData).is_some() {
        return false;
    }
    // Until a held pod is gone, the gate may be all that keeps it from starting.
    holds.holds.is_empty() || observed.pod.as_ref().is_none_or(placeholder::is_placeholder)
}

//! Steps that the active pod and the standbys have in common. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::model::kube_node::KubeNode;
use crate::model::labels;
use crate::model::replicas::Placement;
use crate::workload::observe::pod_ip;
use crate::workload::step::Step;

/// Returns the step that deletes a pod that is not signing. The deletion is forced if the pod's Kubernetes node is
/// down. Returns `None` if the pod is already terminating on a working Kubernetes node.
pub(super) fn remove(placement: &Placement, pod: &Pod, why: &'static str) -> Option<Step> {
    let force = placement.kube_node_of(pod).is_some_and(KubeNode::is_down);
    if !force && pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    Some(Step::RemovePod { pod: Box::new(pod.clone()), force, why })
}

/// Returns a patch that updates a running pod's metadata, or `None` if the metadata is up to date. `is_replaced` says
/// that the pod is due to be replaced.
///
/// 1. Restore the owner references, if the pod has none.
/// 2. Set the labels and annotations that are missing or different.
/// 3. Remove the labels that came from the spec's pod template, and are no longer in it.
pub(super) fn patch(live: &Pod, desired: &Pod, is_replaced: bool) -> Option<Value> {
    let annotations = patchable_annotations(live, desired, is_replaced);
    let mut patch = json!({});

    if live.owner_references().is_empty() {
        // Restoring a backup drops the owner references, and `kubectl drain` refuses to evict a pod without them.
        patch["metadata"]["ownerReferences"] = json!(desired.owner_references());
    }

    let missing_labels = missing(live.labels(), desired.labels());
    if missing_labels != json!({}) {
        patch["metadata"]["labels"] = missing_labels;
    }
    let missing_annotations = missing(live.annotations(), &annotations);
    if missing_annotations != json!({}) {
        patch["metadata"]["annotations"] = missing_annotations;
    }

    if let Some(template_labels) = live.annotations().get(labels::TEMPLATE_LABELS) {
        for label in template_labels.split(',') {
            if live.labels().contains_key(label) && !desired.labels().contains_key(label) {
                patch["metadata"]["labels"][label] = Value::Null;
            }
        }
        if !annotations.contains_key(labels::TEMPLATE_LABELS) {
            patch["metadata"]["annotations"][labels::TEMPLATE_LABELS] = Value::Null;
        }
    }

    if patch == json!({}) { None } else { Some(patch) }
}

/// Returns the annotations of `desired` that may be set on the running pod.
fn patchable_annotations(live: &Pod, desired: &Pod, is_replaced: bool) -> BTreeMap<String, String> {
    let mut annotations = desired.annotations().clone();
    // These annotations record how the pod was created.
    annotations.remove(labels::LENIENT_TAGS);
    annotations.remove(labels::SIDECAR_IMAGE);
    annotations.remove(labels::LEASE);
    annotations.remove(labels::EMPTY_ENVIRONMENT);
    annotations.remove(labels::CHECKPOINTS_SOURCE);
    annotations.remove(labels::POD_DEFAULTS);
    annotations.remove(labels::LOG_NOTE);
    annotations.remove(labels::ARCHIVED_CONTAINER);
    if pod_ip(live).is_none() {
        // The kubelet reads the current files when it starts the pod. These annotations are only needed later, to make
        // it refresh them.
        annotations.remove(labels::CONFIG_VERSION);
        annotations.remove(labels::SETTINGS_VERSION);
    }
    if is_replaced {
        // The remaining annotations describe the next pod, not this one.
        annotations.retain(|name, _| labels::PATCHED_ANNOTATIONS.contains(&name.as_str()));
    }
    annotations
}

/// Returns the entries of `wanted` that are missing from `live` or have a different value there.
fn missing(live: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> Value {
    let entries = wanted.iter().filter(|(key, value)| live.get(*key) != Some(value));
    entries.map(|(key, value)| (key.clone(), json!(value))).collect()
}

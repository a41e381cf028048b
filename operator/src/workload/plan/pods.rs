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

/// Returns the step that deletes a pod that is not signing. The deletion is forced if its Kubernetes node is down.
/// Otherwise, returns `None` if the pod is already terminating.
pub(super) fn remove(placement: &Placement, pod: &Pod, why: &'static str) -> Option<Step> {
    let force = placement.kube_node_of(pod).is_some_and(KubeNode::is_down);
    (force || pod.metadata.deletion_timestamp.is_none()).then(|| Step::RemovePod {
        pod: Box::new(pod.clone()),
        force,
        why,
    })
}

/// Returns a patch that updates a running pod's labels and annotations, or `None` if they are up to date.
///
/// Annotations that record how the pod was created are not patched. `replace` says that the pod is due to be replaced.
pub(super) fn patch(live: &Pod, desired: &Pod, replace: bool) -> Option<Value> {
    let mut annotations = desired.annotations().clone();
    annotations.remove(labels::SIDECAR_IMAGE);
    annotations.remove(labels::LEASE);
    annotations.remove(labels::EMPTY_ENVIRONMENT);
    annotations.remove(labels::CHECKPOINTS_SOURCE);
    if pod_ip(live).is_none() {
        // The kubelet reads the current files when it starts the pod. These annotations are only needed later, to make
        // it refresh them.
        annotations.retain(|name, _| ![labels::CONFIG_VERSION, labels::SETTINGS_VERSION].contains(&name.as_str()));
    }
    if replace {
        // The remaining annotations describe the next pod, not this one.
        annotations.retain(|name, _| labels::PATCHED_ANNOTATIONS.contains(&name.as_str()));
    }
    let mut patch = json!({});
    if live.owner_references().is_empty() {
        // Restoring a backup drops the owner references, and `kubectl drain` refuses to evict a pod without them.
        patch["metadata"]["ownerReferences"] = json!(desired.owner_references());
    }
    let lacks = [("labels", live.labels(), desired.labels()), ("annotations", live.annotations(), &annotations)];
    for (name, live, wanted) in lacks {
        let entries = missing(live, wanted);
        if entries != json!({}) {
            patch["metadata"][name] = entries;
        }
    }
    if let Some(of_template) = live.annotations().get(labels::TEMPLATE_LABELS) {
        for label in of_template.split(',') {
            if live.labels().contains_key(label) && !desired.labels().contains_key(label) {
                patch["metadata"]["labels"][label] = Value::Null;
            }
        }
        if !annotations.contains_key(labels::TEMPLATE_LABELS) {
            patch["metadata"]["annotations"][labels::TEMPLATE_LABELS] = Value::Null;
        }
    }
    (patch != json!({})).then_some(patch)
}

/// Returns the entries of `wanted` that are missing from `live` or have a different value there.
fn missing(live: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> Value {
    let entries = wanted.iter().filter(|(key, value)| live.get(*key) != Some(value));
    entries.map(|(key, value)| (key.clone(), json!(value))).collect()
}

//! Checks whether any Kubernetes node matches a pod's placement, and suggests a fix if none does.
//!
//! Only labels and names are compared, because a Kubernetes node that is cordoned or full is worth waiting for.

use k8s_openapi::api::core::v1::{Node, NodeSelector, PodSpec};
use serde_json::{Map, Value, json};

use crate::cluster::kube_node::matches;
use crate::cluster::kubectl::{Kubectl, List};
use crate::cluster::target::Target;
use crate::output::shell;

/// The label that holds a Kubernetes node's hostname. `import` selects it to keep code that uses Docker on the same
/// server.
const HOSTNAME: &str = "kubernetes.io/hostname";

/// Removes the pod's `nodeName`, `nodeSelector` and `affinity` if no Kubernetes node matches them. Returns whether they
/// were removed.
pub(super) fn remove_unmatched(kubectl: &Kubectl, pod: &mut PodSpec) -> bool {
    // If the user may not list Kubernetes nodes, leave the decision to the scheduler.
    let Ok(kube_nodes) = kubectl.get::<List<Node>>(&["nodes"]) else { return false };
    if kube_nodes.items.iter().any(|kube_node| Changes::for_kube_node(pod, kube_node).is_empty()) {
        return false;
    }
    (pod.node_name, pod.node_selector, pod.affinity) = (None, None, None);
    true
}

/// Returns the commands that make a pod template match this Kubernetes node.
pub(super) fn fix(target: &Target, template: &PodSpec, kube_node: &Node) -> Vec<String> {
    let Changes { spec, labels } = Changes::for_kube_node(template, kube_node);
    let (name, mut commands) = (kube_node.metadata.name.as_deref().unwrap_or_default(), Vec::new());
    if !spec.is_empty() {
        let patch = json!({ "spec": { "template": { "spec": spec } } }).to_string();
        let (resource, namespace) = (target.workload.reference(), target.workload.namespace());
        commands.push(shell(["kubectl", "patch", &resource, "-n", namespace, "--type=merge", "-p", &patch]));
    }
    if !labels.is_empty() {
        let words = ["kubectl", "label", "--overwrite", "node", name];
        commands.push(shell(words.into_iter().chain(labels.iter().map(String::as_str))));
    }
    commands
}

/// The changes that are needed before a pod can run on a given Kubernetes node.
#[derive(Debug, Default, PartialEq)]
struct Changes {
    /// A merge patch for the pod's spec.
    spec: Map<String, Value>,
    /// The labels that the Kubernetes node lacks, as `NAME=VALUE`.
    labels: Vec<String>,
}

impl Changes {
    fn for_kube_node(pod: &PodSpec, kube_node: &Node) -> Self {
        let (labels, mut changes) = (kube_node.metadata.labels.clone().unwrap_or_default(), Self::default());
        if pod.node_name.is_some() && pod.node_name != kube_node.metadata.name {
            changes.spec.insert("nodeName".into(), json!(kube_node.metadata.name));
        }
        for (label, wanted) in
            pod.node_selector.iter().flatten().filter(|(label, wanted)| labels.get(*label) != Some(wanted))
        {
            if label == HOSTNAME {
                changes.spec.insert("nodeSelector".into(), json!({ HOSTNAME: labels.get(HOSTNAME) }));
            } else {
                changes.labels.push(format!("{label}={wanted}"));
            }
        }
        if required_affinity(pod).is_some_and(|selector| !matches(kube_node, selector)) {
            let node_affinity = json!({ "requiredDuringSchedulingIgnoredDuringExecution": null });
            changes.spec.insert("affinity".into(), json!({ "nodeAffinity": node_affinity }));
        }
        changes
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn required_affinity(pod: &PodSpec) -> Option<&NodeSelector> {
    pod.affinity.as_ref()?.node_affinity.as_ref()?.required_during_scheduling_ignored_during_execution.as_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_and_affinity_change_in_the_spec_and_other_labels_on_the_kube_node() {
        let kube_node = json!({ "metadata": { "name": "new", "labels": { HOSTNAME: "new", "zone": "a" } } });
        let changes = |host: &str, zone: &str, gpu: Option<&str>| {
            let term = json!({ "matchExpressions": [{ "key": "zone", "operator": "In", "values": [zone] }] });
            let required = json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } });
            let mut pod = json!({ "containers": [], "nodeSelector": { HOSTNAME: host }, "affinity": { "nodeAffinity": required } });
            if let Some(gpu) = gpu {
                pod["nodeSelector"]["gpu"] = json!(gpu);
            }
            Changes::for_kube_node(
                &serde_json::from_value(pod).unwrap(),
                &serde_json::from_value(kube_node.clone()).unwrap(),
            )
        };
        assert!(changes("new", "a", None).is_empty());
        let all = changes("old", "b", Some("h100"));
        assert_eq!(all.spec.len(), 2);
        assert_eq!((&all.spec["nodeSelector"][HOSTNAME], all.labels), (&json!("new"), vec!["gpu=h100".into()]));
    }
}

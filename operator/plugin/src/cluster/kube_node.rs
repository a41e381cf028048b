//! Matches Kubernetes nodes against selectors.

use k8s_openapi::api::core::v1::{Node, NodeSelector};

pub(crate) fn matches(kube_node: &Node, selector: &NodeSelector) -> bool {
    let name = kube_node.metadata.name.as_deref().unwrap_or_default();
    crds::affinity::matches(name, &kube_node.metadata.labels.clone().unwrap_or_default(), selector)
}

//! Matches Kubernetes nodes against selectors, and queries their kubelets.

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::{Node, NodeSelector};
use serde::de::DeserializeOwned;

use super::kubectl::Kubectl;

pub(crate) fn matches(kube_node: &Node, selector: &NodeSelector) -> bool {
    let name = kube_node.metadata.name.as_deref().unwrap_or_default();
    crds::affinity::matches(name, &kube_node.metadata.labels.clone().unwrap_or_default(), selector)
}

/// Reads a path of a kubelet's API through the API server.
pub(crate) fn ask_kubelet<T: DeserializeOwned>(kubectl: &Kubectl, kube_node: &str, path: &str) -> Result<T> {
    let url = format!("--raw=/api/v1/nodes/{kube_node}/proxy/{path}");
    let text = kubectl.run(&["get", &url, "--request-timeout=10s"])?;
    serde_json::from_str(&text).context("cannot read the kubelet's answer")
}

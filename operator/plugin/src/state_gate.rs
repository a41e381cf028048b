//! Holds a new program back until its old files are on its volume, so that it never sets weights from empty scores.
//!
//! `import --wait-for-state` gives the container variables from a ConfigMap that does not exist, so the kubelet does not start it.
//! `restore state` creates that ConfigMap, and the spec stays as it is. A suspended node would have no volume yet, a scheduling gate would
//! leave the volume's machine open, and an init container would need a shell.

use crate::node::Node;

/// The ConfigMap for the pod with this name.
pub(crate) fn name(pod: &str) -> String {
    format!("{pod}-state-restored")
}

/// The ConfigMap, if the node's template refers to it.
pub(crate) fn of(node: &Node) -> Option<String> {
    let name = name(&format!("{}-{}", node.kind.to_lowercase(), node.name()));
    let containers = node.spec["template"]["spec"]["containers"].as_array()?;
    let mut sources = containers.iter().filter_map(|container| container["envFrom"].as_array()).flatten();
    sources.any(|source| source["configMapRef"]["name"] == name).then_some(name)
}

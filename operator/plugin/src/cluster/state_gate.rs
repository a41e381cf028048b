//! Holds a new program back until its old files are on its volumes, so that it never sets weights from empty scores.
//!
//! The template refers to a ConfigMap that does not exist yet, so the spec stays as it is when the program may start. A suspended node
//! would have no volume yet, and a scheduling gate would leave the volume's machine open.
//!
//! `import --with-data` mounts the ConfigMap. The kubelet then creates nothing of the pod: no sidecar finds a second signer, no host port
//! takes connections from the old program, and no database starts empty. With `--wait-for-state`, only the program's variables need it.

use anyhow::Result;
pub(crate) use crds::v1alpha1::annotations::FIRST_START_VOLUME as VOLUME;
pub(crate) use crds::v1alpha1::first_start::gate as name;
use serde_json::{Value, json};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;

/// The volume and its mount. The kubelet does not wait for a volume without one.
pub(crate) fn volume(pod: &str) -> (Value, Value) {
    let mount = json!({ "name": VOLUME, "mountPath": "/var/run/first-start", "readOnly": true });
    (json!({ "name": VOLUME, "configMap": { "name": name(pod) } }), mount)
}

/// Whether the node has the gate for its whole pod.
pub(crate) fn is_mounted(workload: &Workload) -> bool {
    let mut volumes = workload.spec["template"]["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.any(|volume| volume["name"] == VOLUME && volume["configMap"].is_object())
}

/// The ConfigMap, if the node's template refers to it.
pub(crate) fn of(workload: &Workload) -> Option<String> {
    let name = name(&format!("{}-{}", workload.kind.to_lowercase(), workload.name()));
    let containers = workload.spec["template"]["spec"]["containers"].as_array()?;
    let mut sources = containers.iter().filter_map(|container| container["envFrom"].as_array()).flatten();
    (is_mounted(workload) || sources.any(|source| source["configMapRef"]["name"] == name)).then_some(name)
}

/// Whether the node has a gate that is still closed.
pub(crate) fn is_closed(kubectl: &Kubectl, workload: &Workload) -> Result<bool> {
    let Some(name) = of(workload) else { return Ok(false) };
    let found = kubectl.in_namespace(workload.namespace()).run(&[
        "get",
        "configmap",
        &name,
        "--ignore-not-found",
        "--output=name",
    ])?;
    Ok(found.trim().is_empty())
}

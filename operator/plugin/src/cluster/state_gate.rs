//! Holds back a new workload until its old data is on its volumes, so that it never sets weights from empty scores.
//!
//! The pod template refers to a ConfigMap that does not exist yet. Creating the ConfigMap starts the program without
//! changing the spec. The alternatives do not work: a suspended workload has no volume yet, and with a scheduling gate
//! the volume's Kubernetes node would remain undecided.
//!
//! `import` mounts the ConfigMap, so the kubelet does not create any part of the pod. The sidecar therefore
//! cannot detect a second signer, no host port takes connections from the old process, and no database starts empty.
//! `restore all` needs a running sidecar, so it holds back only the other containers, with an `envFrom` entry. Users'
//! manifests can contain that entry too.
//!
//! For a workload that has already run, the operator creates the mounted ConfigMap itself.

use anyhow::Result;
pub(crate) use crds::v1alpha1::annotations::FIRST_START_VOLUME as VOLUME;
pub(crate) use crds::v1alpha1::first_start::gate as name;
use serde_json::{Value, json};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;

/// Returns the volume and the mount that keep a pod from starting until the gate's ConfigMap exists. The mount is
/// needed because the kubelet does not wait for a volume that no container mounts.
pub(crate) fn volume(pod: &str) -> (Value, Value) {
    let mount = json!({ "name": VOLUME, "mountPath": "/var/run/first-start", "readOnly": true });
    (json!({ "name": VOLUME, "configMap": { "name": name(pod) } }), mount)
}

/// Returns whether the pod template mounts the gate's ConfigMap as a volume. If so, the whole pod waits for that
/// ConfigMap, rather than only the program's container.
pub(crate) fn is_mounted(workload: &Workload) -> bool {
    let mut volumes = workload.spec["template"]["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.any(|volume| volume["name"] == VOLUME && volume["configMap"].is_object())
}

/// Returns the name of the ConfigMap that the workload waits for before it starts, or `None` if its pod template does
/// not refer to that ConfigMap.
pub(crate) fn of(workload: &Workload) -> Option<String> {
    let name = name(&format!("{}-{}", workload.kind.to_lowercase(), workload.name()));
    let containers = workload.spec["template"]["spec"]["containers"].as_array()?;
    let mut sources = containers.iter().filter_map(|container| container["envFrom"].as_array()).flatten();
    (is_mounted(workload) || sources.any(|source| source["configMapRef"]["name"] == name)).then_some(name)
}

/// Returns whether the workload is still held back: its pod template refers to the gate's ConfigMap, which does not
/// exist yet.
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

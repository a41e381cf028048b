//! The request in a manifest to wait for the old data, so that a validator never sets weights from empty scores.
//!
//! The pod template mounts a ConfigMap that does not exist yet. The operator turns that into a hold, and creates the
//! ConfigMap once the data has arrived. Unlike a field or an annotation, the mount also stops the pod under an operator
//! that does not know holds.

use anyhow::Result;
pub(crate) use crds::v1alpha1::annotations::FIRST_START_VOLUME as VOLUME;
use crds::v1alpha1::first_start::gate as name;
use serde_json::{Value, json};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::storage;
use crate::cluster::workload::Workload;

/// Returns the volume and the mount that keep a pod from starting until the gate's ConfigMap exists. The mount is
/// needed because the kubelet does not wait for a volume that no container mounts.
pub(crate) fn volume(pod: &str) -> (Value, Value) {
    let mount = json!({ "name": VOLUME, "mountPath": "/var/run/first-start", "readOnly": true });
    (json!({ "name": VOLUME, "configMap": { "name": name(pod) } }), mount)
}

/// Returns whether the pod template refers to the gate's ConfigMap, and that ConfigMap does not exist yet. This does
/// not depend on the operator's version.
pub(crate) fn is_closed(kubectl: &Kubectl, workload: &Workload) -> Result<bool> {
    let name = name(&workload.object_name());
    let pod = storage::template(workload);
    let is_mounted = pod.volumes.iter().flatten().filter_map(|one| one.config_map.as_ref()).any(|map| map.name == name);
    if !is_mounted && !is_in_environment(workload) {
        return Ok(false);
    }
    let found = kubectl.in_namespace(workload.namespace()).run(&[
        "get",
        "configmap",
        &name,
        "--ignore-not-found",
        "--output=name",
    ])?;
    Ok(found.trim().is_empty())
}

/// Returns whether a container refers to the gate's ConfigMap in `envFrom`. Such a manifest waits for `restore state`.
pub(crate) fn is_in_environment(workload: &Workload) -> bool {
    let (name, pod) = (name(&workload.object_name()), storage::template(workload));
    let mut sources = pod.containers.iter().flat_map(|container| container.env_from.iter().flatten());
    sources.any(|source| source.config_map_ref.as_ref().is_some_and(|map| map.name == name))
}

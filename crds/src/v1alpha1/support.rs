//! Recognises the sidecars and pods that are too old for this release. The operator and `install` report them.

use k8s_openapi::api::core::v1::Pod;

/// The oldest release whose sidecars and pods are supported.
pub const OLDEST: &str = "0.2.0";

/// Returns whether a sidecar that reports this version is older than [`OLDEST`].
pub fn is_version_too_old(version: &str) -> bool {
    version.starts_with("0.1.")
}

/// Returns whether an operator older than [`OLDEST`] built this pod or manifest. Such a pod records no version, but its
/// sidecar has only 60 seconds to start.
pub fn is_pod_too_old(pod: &Pod) -> bool {
    let mut containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let sidecar = containers.find(|container| container.name == "sidecar");
    sidecar.and_then(|sidecar| sidecar.startup_probe.as_ref()?.failure_threshold) == Some(60)
}

//! Builds placeholders: pods in which the subnet's code can never start.
//!
//! A placeholder needs a ConfigMap that nobody creates. It is scheduled like the real pod, so its volumes are created
//! on a Kubernetes node that can run the workload, and the plugin can read its mounts.

use crds::v1alpha1::hold::{HELD, HoldReason};
use k8s_openapi::api::core::v1::{ConfigMapEnvSource, ConfigMapVolumeSource, EnvFromSource, Pod, PodSpec, Volume};
use kube::ResourceExt as _;

use super::sidecar::mount;
use crate::model::labels::FIRST_START_VOLUME;

/// The ConfigMap that never exists. The kubelet's events show this name, so it explains why the pod does not start.
const MISSING: &str = "mycelium-holds-this-pod";
const MOUNT_PATH: &str = "/var/run/mycelium-held";

pub(crate) fn is_placeholder(pod: &Pod) -> bool {
    pod.annotations().contains_key(HELD)
}

/// Returns whether a pod is the placeholder for this hold.
pub(crate) fn is_for(pod: &Pod, reason: HoldReason) -> bool {
    pod.annotations().get(HELD).is_some_and(|value| value == reason.name())
}

/// Turns a pod that has not been created yet into the placeholder for a hold.
pub(crate) fn placeholder(mut pod: Pod, reason: HoldReason) -> Pod {
    pod.annotations_mut().insert(HELD.into(), reason.name().into());
    let spec = pod.spec.get_or_insert_default();
    if reason == HoldReason::RestoringStore {
        block_containers(spec);
    } else {
        block_pod(spec);
    }
    pod
}

/// Lets the sidecar and the other init containers run, but no regular container.
fn block_containers(spec: &mut PodSpec) {
    let config_map_ref = Some(ConfigMapEnvSource { name: MISSING.into(), optional: None });
    let source = EnvFromSource { config_map_ref, ..EnvFromSource::default() };
    for container in &mut spec.containers {
        container.env_from.get_or_insert_default().push(source.clone());
    }
}

/// Lets nothing start, so that the pod opens no port either.
fn block_pod(spec: &mut PodSpec) {
    let config_map = Some(ConfigMapVolumeSource { name: MISSING.into(), ..ConfigMapVolumeSource::default() });
    let volumes = spec.volumes.get_or_insert_default();
    volumes.retain(|volume| volume.name != FIRST_START_VOLUME);
    volumes.push(Volume { name: FIRST_START_VOLUME.into(), config_map, ..Volume::default() });

    // The kubelet ignores a volume that no container mounts.
    if let Some(container) = spec.containers.first_mut() {
        let mounts = container.volume_mounts.get_or_insert_default();
        if mounts.iter().all(|mount| mount.name != FIRST_START_VOLUME) {
            mounts.push(mount(FIRST_START_VOLUME, MOUNT_PATH, true));
        }
    }
}

//! Looks up containers, mounts and volumes in a pod's spec.

use anyhow::{Context as _, Result};
use crds::v1alpha1::files::DATA_VOLUME;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, Volume, VolumeMount};

pub(crate) fn spec(pod: &Pod) -> Result<&PodSpec> {
    pod.spec.as_ref().context("the pod has no spec")
}

pub(crate) fn containers(pod: &PodSpec) -> impl Iterator<Item = &Container> {
    pod.containers.iter().chain(pod.init_containers.iter().flatten())
}

/// Finds the container that the user has named.
pub(crate) fn container<'a>(pod: &'a PodSpec, name: &str) -> Result<&'a Container> {
    containers(pod).find(|one| one.name == name).with_context(|| {
        let names: Vec<&str> = pod.containers.iter().map(|one| one.name.as_str()).collect();
        format!("there is no container `{name}`: choose from {}", names.join(", "))
    })
}

pub(crate) fn mounts(container: &Container) -> impl Iterator<Item = &VolumeMount> {
    container.volume_mounts.iter().flatten()
}

pub(crate) fn mount(volume: &str, path: &str) -> VolumeMount {
    VolumeMount { name: volume.into(), mount_path: path.into(), ..VolumeMount::default() }
}

pub(crate) fn state_volume(pod: &PodSpec) -> Option<&Volume> {
    pod.volumes.iter().flatten().find(|volume| volume.name == DATA_VOLUME)
}

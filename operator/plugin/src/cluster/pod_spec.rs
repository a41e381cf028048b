//! Looks up containers, mounts and volumes in a pod's spec.

use anyhow::{Context as _, Result};
use crds::v1alpha1::files::DATA_VOLUME;
use crds::v1alpha1::source::INSTALLER_DIR;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, Volume, VolumeMount};

/// Runs its arguments in the virtual environment of `spec.source`, as the installer's launcher does for the program.
const IN_VIRTUAL_ENVIRONMENT: &str = r#"export VIRTUAL_ENV=/code/subnet/.venv UV_NO_SYNC="${UV_NO_SYNC:-1}"
export PATH="$VIRTUAL_ENV/bin:$PATH:/code/tools/bin"
exec "$@""#;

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

/// Returns the words that precede a command in `kubectl exec`, so that it finds the same programs as the subnet's code.
pub(crate) fn exec_prefix(container: &Container) -> &'static [&'static str] {
    let has_source = container.command.iter().flatten().any(|word| word == INSTALLER_DIR);
    if has_source { &["sh", "-c", IN_VIRTUAL_ENVIRONMENT, "sh"] } else { &[] }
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

//! The home directory of the subnet's code, as far as a pod template reveals it.

use std::path::Path;

use k8s_openapi::api::core::v1::{Container, EnvVar, PodSpec, Volume, VolumeMount};

/// The directory of the Bittensor SDK's files, relative to a home directory.
pub const BITTENSOR: &str = ".bittensor";
/// The home directory of a container that runs from an image, unless the template sets `HOME`.
pub const OF_IMAGE: &str = "/root";

/// Returns the template's `HOME` environment variable for a container.
pub fn variable(container: &Container) -> Option<&EnvVar> {
    container.env.iter().flatten().rfind(|variable| variable.name == "HOME")
}

/// Returns a container's home directory, or `default` if the template does not name one that can be mounted.
pub fn of<'a>(container: &'a Container, default: &'a str) -> &'a Path {
    match variable(container).and_then(|variable| variable.value.as_deref()) {
        Some(path) if path.starts_with('/') && is_mountable(path) => Path::new(path),
        _ => Path::new(default),
    }
}

/// Returns whether `path` is free of variables, colons, `.` and `..`. The kubelet expands `$(NAME)` in environment
/// variables, but not in the paths of mounts.
pub fn is_mountable(path: &str) -> bool {
    !path.contains(|sign: char| sign == ':' || sign == '$' || sign.is_control())
        && !path.split('/').any(|part| part == "." || part == "..")
}

/// Returns the container's mount at `path`, if there is one and its volume is of the wanted kind.
fn mount_at<'a>(
    template: &PodSpec,
    container: &'a Container,
    path: &Path,
    is_wanted: fn(&Volume) -> bool,
) -> Option<&'a VolumeMount> {
    let mount = container.volume_mounts.iter().flatten().find(|mount| Path::new(&mount.mount_path) == path)?;
    let volume = template.volumes.iter().flatten().find(|volume| volume.name == mount.name)?;
    is_wanted(volume).then_some(mount)
}

/// Returns the container's mount of one of the template's PVCs at `~/.bittensor`, if any.
pub fn own_bittensor<'a>(template: &PodSpec, container: &'a Container, home: &Path) -> Option<&'a VolumeMount> {
    mount_at(template, container, &home.join(BITTENSOR), |volume| volume.persistent_volume_claim.is_some())
}

/// Returns whether a Validator with a `wallet` needs the state volume for `~/.bittensor`. `programs` is
/// `sidecar.containers`.
///
/// It does not if the template mounts a PVC there, whose scores the state volume would hide, or if an emptyDir at
/// `~/.bittensor/miners` says that the validator has no scores to keep.
pub fn needs_state_volume(template: &PodSpec, programs: Option<&[String]>) -> bool {
    let first = template.containers.first().map(|container| container.name.clone());
    let programs = programs.unwrap_or(first.as_slice());
    let containers = template.containers.iter().chain(template.init_containers.iter().flatten());
    containers.filter(|container| programs.contains(&container.name)).all(|container| {
        let home = of(container, OF_IMAGE);
        let scores = home.join(BITTENSOR).join("miners");
        own_bittensor(template, container, home).is_none()
            && mount_at(template, container, &scores, |volume| volume.empty_dir.is_some()).is_none()
    })
}

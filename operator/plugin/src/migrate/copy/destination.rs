//! Finds the volumes behind a `[CONTAINER:]PATH`, and mounts them in a temporary pod.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::{Container, PodSpec, VolumeMount};
use sidecar_data::Settings;

use super::rules::plain;
use crate::cluster::pod_spec::{self, containers, mounts};
use crate::cluster::storage;
use crate::volume::manifest::{DIRECTORY, idle_sidecar, variable};

/// Splits `CONTAINER:PATH`.
pub(crate) fn split_container(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(name, _)| !name.contains('/'))
}

pub(super) fn path_in_pod(text: &str, home: &Path) -> PathBuf {
    let path = Path::new(split_container(text).map_or(text, |(_, path)| path));
    path.strip_prefix("~").map_or(path.to_owned(), |rest| home.join(rest))
}

/// Resolves `[CONTAINER:]PATH` to a path in the archive and a container for the temporary pod that mounts the volumes
/// involved. Fails if the path is not on a persistent volume.
pub(crate) fn destination(
    pod: &PodSpec,
    text: &str,
    excluded: &[PathBuf],
    is_file: bool,
) -> Result<(PathBuf, Container)> {
    let named = split_container(text);
    let container = containers(pod).find(|one| named.is_none_or(|(name, _)| one.name == name));
    let container = container.with_context(|| {
        format!("`{text}` does not match a container in the pod: use a container name from the template")
    })?;
    let home = container.env.iter().flatten().rfind(|variable| variable.name == "HOME");
    let path = path_in_pod(text, Path::new(home.and_then(|home| home.value.as_deref()).unwrap_or("/root")));

    let mut sidecar = idle_sidecar(pod, container.security_context.as_ref())?;
    let (claims, mut permanent) = (storage::claims(pod.clone()), Vec::new());
    for mount in mounts(container).filter(|mount| claims.contains_key(&mount.name)) {
        let own = mount.mount_path.as_str();
        // Mount the whole volume, because the kubelet would create a directory for a `subPath` file that does not exist
        // yet.
        if let Some(file) = &mount.sub_path
            && path == Path::new(own)
            && is_file
        {
            sidecar.volume_mounts = Some(vec![pod_spec::mount(&mount.name, DIRECTORY)]);
            return Ok((file.into(), sidecar));
        }
        let is_excluded = |below: &Path| excluded.iter().any(|excluded| below.starts_with(excluded));
        if path.starts_with(own) || Path::new(own).strip_prefix(&path).is_ok_and(|below| !is_excluded(below)) {
            let whole = pod_spec::mount(&mount.name, &format!("{DIRECTORY}{own}"));
            sidecar
                .volume_mounts
                .get_or_insert_default()
                .push(VolumeMount { sub_path: mount.sub_path.clone(), ..whole });
        }
        permanent.push(own);
    }
    ensure!(
        permanent.iter().any(|own| path.starts_with(own))
            && !path.components().any(|part| part == Component::ParentDir),
        "`{}` is not on a persistent volume in the container: choose a path in one of [{}]",
        path.display(),
        permanent.join(", ")
    );
    Ok((path, sidecar))
}

/// Returns the paths at which the container from [`destination`] mounts a whole volume, each with the pod's `fsGroup`.
pub(super) fn volume_roots(pod: &PodSpec, container: &Container) -> Vec<(PathBuf, u64)> {
    let group = pod.security_context.as_ref().and_then(|security| u64::try_from(security.fs_group?).ok());
    let whole = mounts(container).filter(|mount| mount.sub_path.is_none());
    whole.filter_map(|mount| Some((plain(mount.mount_path.strip_prefix(DIRECTORY)?), group?))).collect()
}

/// Also mounts each volume of the container from [`destination`] as a whole, so that it can record its data's origin.
pub(super) fn with_origins(container: &Container) -> Result<Container> {
    let (mut extended, mut settings) = (container.clone(), Settings::default());
    for volume in mounts(container).map(|mount| &mount.name).collect::<BTreeSet<_>>() {
        let path = format!("/var/lib/mycelium-volumes/{volume}");
        extended.volume_mounts.get_or_insert_default().push(pod_spec::mount(volume, &path));
        settings.merged_volumes.push(path.into());
    }
    extended.env = Some(vec![variable(&settings)?]);
    Ok(extended)
}

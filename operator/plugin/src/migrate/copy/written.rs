//! Fetches the files that a stopped workload has written below a destination of `copy`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use sidecar_data::PackRequest;

use crate::cluster::pod_spec;
use crate::cluster::space::Reserve;
use crate::cluster::storage;
use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::migrate::copy;
use crate::migrate::prepare;
use crate::volume;
use crate::volume::manifest::idle_sidecar;
use crate::volume::pod::{Purpose, VolumePod};
use crate::volume::transfer::Download;

pub(crate) struct Request<'a> {
    /// `[CONTAINER:]PATH`.
    pub(crate) path: &'a str,
    pub(crate) is_file: bool,
    /// The Unix time at which the files were copied to the pod. Newer files were written by the workload.
    pub(crate) since: i64,
    /// The files to compare with, or `None` if the migration has no file list.
    pub(crate) compare: Option<&'a PackRequest>,
}

/// Returns the paths in `others` that are below `path`, made relative to `path`. All inputs have the form
/// `[CONTAINER:]PATH`.
pub(crate) fn nested<'a>(pod: &Pod, path: &str, others: impl Iterator<Item = &'a str>) -> Result<Vec<PathBuf>> {
    let pod = pod_spec::spec(pod)?;
    let (top, mut found) = (copy::destination(pod, path, &[], false)?.0, Vec::new());
    let container = |text: &str| copy::split_container(text).map(|(name, _)| name.to_owned());
    for other in others.filter(|other| *other != path && container(other) == container(path)) {
        found.extend(copy::destination(pod, other, &[], false)?.0.strip_prefix(&top).map(Path::to_owned));
    }
    Ok(found)
}

/// Writes the files to a `.tar.gz` archive, and returns the common prefix of their names. `pod` must be a current or
/// former pod of the workload.
pub(crate) fn fetch(
    target: &Target,
    pod: &Pod,
    request: &Request,
    archive: &File,
    timeout: &Timeout,
) -> Result<PathBuf> {
    let pod = pod_spec::spec(pod)?;
    let (path, mut sidecar) = copy::destination(pod, request.path, &[], request.is_file)?;
    // A former pod can have the sidecar of an earlier release.
    let current = idle_sidecar(&storage::model_pod(target)?, None)?;
    sidecar.image = current.image;
    sidecar.image_pull_policy = current.image_pull_policy;
    let path = path.strip_prefix("/").unwrap_or(&path);
    let spec = prepare::manifest(pod, &BTreeSet::new(), sidecar, Vec::new());
    let volumes = VolumePod::start(target, Purpose::Revert, &spec, timeout)?;
    let flags = [format!("--path={}", path.display()), format!("--newer-than={}", request.since)];
    let (mut args, mut input) = (vec!["export", &flags[0], &flags[1]], None);
    if let Some(compare) = request.compare {
        let mut file = tempfile::tempfile()?;
        file.write_all(&serde_json::to_vec(compare)?)?;
        file.rewind()?;
        args.push("--compare");
        input = Some(file.into());
    }
    let activity = &format!("{}: copying {} back", target.workload.reference(), request.path);
    // Do not reserve any space, because reverting a migration must not fail while there is space left.
    let download = Download { file: archive, reserve: Reserve(0), activity };
    volume::read(target, || download.receive(|output| volumes.state(&args, input, output)))?;
    Ok(path.into())
}

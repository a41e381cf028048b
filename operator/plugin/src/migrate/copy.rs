//! Streams a directory from the old installation to the volumes of a pod that is waiting for its data.
//!
//! A temporary pod mounts the container's volumes at their usual paths below a common directory, so one copy can span
//! several volumes.

mod archive;
mod destination;
mod report;
mod rules;
pub(super) mod written;

use std::collections::BTreeSet;
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread;

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::annotations::{FIRST_START, MACHINE};
use crds::v1alpha1::source::{HOME, WORK_TREE};
use k8s_openapi::api::core::v1::{Container, PersistentVolumeClaim};

use self::archive::Packer;
pub(super) use self::destination::destination;
pub(crate) use self::destination::split_container;
use self::destination::{path_in_pod, volume_roots, with_origins};
pub(crate) use self::report::{Cause, Omission, Report};
use self::rules::Rules;
pub(crate) use self::rules::{Pass, is_package_metadata};
use super::{first_start, prepare};
use crate::cluster::pod_spec::{self, state_volume};
use crate::cluster::space::{DiskFull, Space};
use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::output;
use crate::progress;
use crate::volume::Arrival;
use crate::volume::pod::{Purpose, VolumePod};

/// The parameters of one copy. Both `copy` and `adopt` use them.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent options")]
pub(crate) struct Request {
    /// The local path to copy, or `None` to read a tar archive from the input.
    pub(crate) from: Option<PathBuf>,
    pub(crate) to: String,
    pub(crate) excluded: Vec<PathBuf>,
    pub(crate) not_a_key: Vec<PathBuf>,
    pub(crate) pass: Pass,
    pub(crate) is_optional: bool,
    pub(crate) is_in_use: bool,
    /// Whether `prepare` is known to have installed the git commit already.
    pub(crate) is_prepared: bool,
    /// Whether the files are known to belong to a pm2 app, even if the new pod runs from an image.
    pub(crate) is_of_pm2: bool,
    pub(crate) may_merge: bool,
    pub(crate) space: Space,
}

/// The reason why a copy failed. The messages do not mention flags, because `copy` and `adopt` have different flags.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error(transparent)]
    DiskFull(DiskFull),
    #[error("the PVC `{0}` belongs to an earlier validator or miner, and may contain newer data")]
    UsedVolume(String),
    /// The files or the cluster could not be read or written.
    #[error(transparent)]
    Transfer(anyhow::Error),
}

impl From<anyhow::Error> for CopyError {
    fn from(error: anyhow::Error) -> Self {
        error.downcast().map_or_else(Self::Transfer, Self::DiskFull)
    }
}

/// Reports what [`copy`] would do, without accessing the cluster.
pub(crate) fn scan(request: &Request, runs_from_git: bool, input: impl Read) -> Result<Report> {
    let to = &path_in_pod(&request.to, Path::new(HOME));
    let mut rules = request.rules(runs_from_git);
    if let Some(clone) = request.from.as_ref().filter(|from| is_clone(from, to)) {
        rules.leave_commit(clone)?;
    }
    let packer = Packer::new(None::<io::Sink>, to, rules);
    match &request.from {
        Some(from) => packer.pack_local(from),
        None => packer.pack_stream(input),
    }
}

/// Copies files to the volumes of `target`, which must be waiting for its data.
pub(crate) fn copy(
    target: &Target,
    request: &Request,
    mut input: impl BufRead,
    timeout: &Timeout,
) -> Result<Report, CopyError> {
    let arrival = Arrival::begin(target, Some(&request.to))?;
    let scheduled = first_start::until_scheduled(target, timeout)?;
    let is_file = request.from.as_deref().is_some_and(Path::is_file);
    let place = match destination(pod_spec::spec(scheduled.pod()?)?, &request.to, &request.excluded, is_file) {
        Ok(found) => found,
        // A retry with this invalid path could never succeed, so the copy must not stay marked as incomplete.
        Err(error) => {
            arrival.finish(false)?;
            return Err(error.into());
        }
    };
    let mut report = Report::default();
    match source(request.from.as_deref(), &mut input) {
        Err(_) if request.is_optional && request.from.is_none() => {
            output::note(&output::line(&format!("note: nothing is copied to {}: the input is empty", request.to)));
        }
        Err(error) if request.is_optional => output::note(&format!("note: nothing is copied: {error:#}")),
        from => report = send(&arrival, &scheduled, from?.as_deref(), input, &place, request, timeout)?,
    }
    arrival.finish(true)?;
    Ok(report)
}

impl Request {
    fn rules(&self, runs_from_git: bool) -> Rules {
        let mut rules = Rules::new(&self.excluded, &self.not_a_key, runs_from_git);
        rules.is_in_use = self.is_in_use;
        rules.has_local_links |= self.is_of_pm2;
        rules.pass = self.pass.clone();
        rules
    }
}

fn send(
    arrival: &Arrival<'_, Target>,
    target: &Target,
    from: Option<&Path>,
    input: impl Read,
    (to, container): &(PathBuf, Container),
    request: &Request,
    timeout: &Timeout,
) -> Result<Report, CopyError> {
    let pod = pod_spec::spec(target.pod()?)?;
    let claim = state_volume(pod).and_then(|volume| Some(&*volume.persistent_volume_claim.as_ref()?.claim_name));
    if let Some(claim) = claim.filter(|_| !request.may_merge) {
        refuse_used_volume(target, claim)?;
    }
    let mut rules = request.rules(target.workload.has_source());
    rules.volume_roots = volume_roots(pod, container);
    if let Some(clone) = from.filter(|from| is_clone(from, to)) {
        for path in rules.leave_commit(clone)? {
            output::note(&output::line(&format!(
                "note: your version of `{}` replaces the one in the git commit",
                path.display()
            )));
        }
    }
    rules.free_space = claim.and_then(|claim| request.space.of_claim(target, claim));
    let total_bytes = from.map(|from| rules.size_of(from, to));
    if let Some((free_space, bytes)) = rules.free_space.as_ref().zip(total_bytes) {
        free_space.check(bytes)?;
    }

    let steps = if request.is_prepared { Vec::new() } else { prepare::installation(pod) };
    let spec = prepare::manifest(pod, &BTreeSet::new(), with_origins(container)?, steps);
    let start = || VolumePod::start(target, Purpose::Write, &spec, timeout);
    let report = arrival.write(timeout, start, |volumes| {
        let activity = format!("{}: copying {}", target.workload.reference(), request.to);
        rules.progress = progress::copy(&activity, total_bytes);
        stream(volumes, from, input, to, rules)
    })?;
    target.say(&format!("received the data in {} (files: {}, bytes: {})", request.to, report.files, report.bytes))?;
    Ok(report)
}

/// Packs the files into a pipe, from which the temporary pod extracts them.
fn stream(volumes: &VolumePod, from: Option<&Path>, input: impl Read, to: &Path, rules: Rules) -> Result<Report> {
    let (reader, writer) = io::pipe().context("cannot create a pipe")?;
    let (packed, unpacked) = thread::scope(|scope| {
        let unpacking = scope.spawn(|| volumes.state(&["import", "--merge"], Some(reader.into()), Stdio::null()));
        let archive = Packer::new(Some(writer), to, rules);
        let packed = match from {
            Some(path) => archive.pack_local(path),
            None => archive.pack_stream(input),
        };
        (packed, unpacking.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    // When one side fails, so does the other. A broken pipe means that the unpacking side has the real error.
    let is_result = |error: &anyhow::Error| {
        error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    };
    if packed.as_ref().err().is_none_or(is_result) {
        unpacked?;
    }
    packed
}

fn is_clone(from: &Path, to: &Path) -> bool {
    to == Path::new(WORK_TREE) && from.join(".git").exists()
}

/// Checks that the source exists, and returns its canonical path, or `None` if the source is the input stream.
fn source(from: Option<&Path>, input: &mut impl BufRead) -> Result<Option<PathBuf>> {
    let Some(from) = from else {
        ensure!(!input.fill_buf()?.is_empty(), "standard input is empty: check the command before the `|`");
        return Ok(None);
    };
    from.canonicalize().map(Some).with_context(|| format!("cannot read `{}`", from.display()))
}

/// Fails if the PVC is older than the workload. It then has the files of an earlier workload, which may be newer
/// than those on the old host, or would mix with them.
fn refuse_used_volume(target: &Target, name: &str) -> Result<(), CopyError> {
    let claim: PersistentVolumeClaim = target.kubectl.get(&["persistentvolumeclaim", name])?;
    // An import that was deleted and applied again has left a PVC on which no pod has run. `adopt` always starts anew.
    let has_run = claim.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(MACHINE));
    let may_be_used = has_run || target.workload.annotation(FIRST_START).is_some();
    if may_be_used && claim.metadata.creation_timestamp < target.workload.metadata.creation_timestamp {
        return Err(CopyError::UsedVolume(name.into()));
    }
    Ok(())
}

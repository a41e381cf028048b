//! `adopt --back`: reverts a migration, so that the old validator continues with the pod's code version and files.

mod archive;
mod changes;
mod container;
mod files;
mod host_files;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use crds::v1alpha1::annotations::SOURCE;
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize as _;
use serde_json::json;

pub(super) use self::files::return_files;
use super::app::StoppedApps;
use super::plan::PlanSummary;
use super::pm2::git;
use super::record::{self, Migration, Stage};
use super::worker::say;
use super::{Args, Check, compose, decide, follow, restart};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::operator;
use crate::cluster::target::{self, annotation};
use crate::cluster::workload::Workload;
use crate::host;
use crate::migrate::import::ImportedSpec;
use crate::output::shell;

/// The files that determine which packages a git commit needs.
const REQUIREMENTS: [&str; 5] = ["*requirements*.txt", "*pyproject.toml", "*setup.py", "*uv.lock", "*poetry.lock"];

/// Reverts the migration that `record` describes. If there is nothing to revert, or a revert is already in progress,
/// it only reports the migration's progress.
///
/// 1. Checks that pm2 or Docker answers, because the old validator could not be started otherwise.
/// 2. Plans how the old validator gets the pod's code version, if the files were copied to the pod.
/// 3. Shows the plan with its failed checks, and asks for confirmation. Nothing is changed before that.
/// 4. Recreates removed containers and updates the git clone. The pod keeps running if either fails.
/// 5. Takes the migration's lock, and saves the first stage of the revert in the record.
/// 6. Follows the worker, the background process that performs the revert.
pub(super) fn run(kubectl: &Kubectl, args: &Args, record: &Migration) -> Result<ExitCode> {
    let kubectl = &record.kubectl(kubectl);
    let mut summary = PlanSummary::new(args, kubectl.clone());
    let with_files = !args.skips(Check::Files);
    let Some(stage) = decide::back(record.stage, with_files) else {
        say(&format!("{}: {}", record.name(), record.describe()));
        return if args.dry_run { Ok(ExitCode::SUCCESS) } else { follow::run(kubectl, record, Stage::Reverted) };
    };

    record.old.state(record.name()).context("the old process could not be started, so the pod keeps running")?;
    summary.row("stops", format!("{} in the namespace {}. Its volumes are kept", record.node, record.namespace));

    let mut pod = record.pod.clone();
    let mut update = Update::default();
    if record.copied_at.is_some() {
        let last = last_pod(kubectl, record, &mut summary)?;
        update = plan_code(record, &last, &mut summary)?;
        pod = json!(last);
    }

    if stage == Stage::Returning {
        operator::check_knows_holds(kubectl)?;
        for transfer in &record.transfers {
            summary.row("copies", format!("the pod's changes in {} back to this machine", transfer.to));
        }
    }
    for missing in restart::missing(record) {
        let question = format!("`{}` cannot start, because {missing}: put it back", record.name());
        summary.check(Check::Doctor, &question, "If it starts without that");
    }
    summary.row("starts", record.stopped_names());

    summary.show()?;
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    host::confirm(args.yes)?;

    record.old.recreate().context("the pod keeps running")?;
    if let Some((clone, commit)) = &update.forward {
        git(clone, &["merge", "--quiet", "--ff-only", commit])
            .context("cannot update the clone, so the pod keeps running")?;
    }

    let lock = record::take_over(record.name())?;
    let mut record = Migration { pod, code: update.kept, failure: None, ..record.reload()? };
    record.enter(decide::back(record.stage, with_files).unwrap_or(record.stage))?;
    drop(lock);

    follow::run(kubectl, &record, Stage::Reverted)
}

/// Returns the workload's pod, if it is scheduled on a Kubernetes node. Otherwise returns the pod that is saved in the
/// migration's record, which has the same volumes, updated to the last release in the workload's status.
fn last_pod(kubectl: &Kubectl, record: &Migration, summary: &mut PlanSummary) -> Result<Pod> {
    let workload: Option<Workload> = kubectl.find(&record.node)?;
    if workload.is_none() {
        let question = format!(
            "{} was deleted, so its files cannot be copied back: apply `{}`",
            record.node,
            record.path(record::RESOURCES)?.display()
        );
        summary.check(Check::Files, &question, "To start with the files as they were before the migration");
    }

    if let Some(pod) = kubectl.find::<Pod>(&format!("pod/{}", record.pod_name()))?
        && !target::kube_node(&pod).is_empty()
    {
        return Ok(pod);
    }

    let mut pod = Pod::deserialize(&record.pod)?;
    if let Some(workload) = workload
        && let Ok(spec) = ImportedSpec::deserialize(workload.spec)
        && let Some(updates) = workload.status.updates
        && let Some(release) = updates.image
    {
        set_release(&mut pod, &spec, release);
    }
    Ok(pod)
}

/// Writes `release` into the pod: as its git source if it runs from git, and otherwise as the image of the container
/// that receives updates. That is the first container, unless the spec names another.
fn set_release(pod: &mut Pod, spec: &ImportedSpec, release: String) {
    if spec.source.is_some() {
        pod.metadata.annotations.get_or_insert_default().insert(SOURCE.into(), release);
        return;
    }

    let Some(pod_spec) = &mut pod.spec else { return };
    let updated_name = spec.updates.as_ref().and_then(|updates| updates.container.as_ref());
    let container = match updated_name {
        Some(name) => pod_spec.containers.iter_mut().find(|container| container.name == *name),
        None => pod_spec.containers.first_mut(),
    };
    if let Some(container) = container {
        container.image = Some(release);
    }
}

/// What a revert does with the old validator's git clone.
#[derive(Default)]
struct Update {
    /// The clone, and the git commit to fast-forward it to.
    forward: Option<(PathBuf, String)>,
    /// The code files that must not be copied back, because the clone stays at a different git commit.
    kept: Vec<PathBuf>,
}

/// Plans how the old validator gets the pod's code version, because old code may be unable to read newer scores.
fn plan_code(record: &Migration, pod: &Pod, summary: &mut PlanSummary) -> Result<Update> {
    match &record.old {
        StoppedApps::Compose(containers) => {
            check_images(containers, pod, summary)?;
            Ok(Update::default())
        }
        StoppedApps::Pm2(apps) => {
            let commit = annotation(pod, SOURCE).and_then(|source| source.rsplit('@').next());
            let Some((clone, _)) = &apps.code else { return Ok(Update::default()) };
            let Some(commit) = commit else { return Ok(Update::default()) };
            plan_commit(clone, commit, summary)
        }
    }
}

/// Plans a fast-forward of the clone to the pod's `commit`, if that commit is newer and has the same requirements. Any
/// other difference fails a preflight check, because the user may have to install packages.
fn plan_commit(clone: &Path, commit: &str, summary: &mut PlanSummary) -> Result<Update> {
    if git(clone, &["rev-parse", "HEAD"])? == commit {
        summary.row("code", format!("the clone is already at the pod's commit {commit:.7}"));
        return Ok(Update::default());
    }

    if git(clone, &["cat-file", "-e", commit]).is_err() {
        git(clone, &["fetch", "--quiet"]).ok();
    }
    let is_newer = git(clone, &["merge-base", "--is-ancestor", "HEAD", commit]).is_ok();
    let diff_requirements = [&["diff", "--quiet", "HEAD", commit, "--"], &REQUIREMENTS[..]].concat();
    let can_fast_forward = is_newer && git(clone, &diff_requirements).is_ok();
    if can_fast_forward {
        summary.row("code", format!("the clone will be updated to the pod's commit {commit:.7}"));
        return Ok(Update { forward: Some((clone.into(), commit.into())), kept: Vec::new() });
    }

    let place = clone.display();
    let verb = if is_newer { "merge --ff-only" } else { "checkout" };
    let question = format!(
        "the pod runs a different git commit, whose packages may differ: run `git {verb} {}` in `{place}`, and install its requirements",
        shell([commit])
    );
    summary.check(Check::Code, &question, "To start the clone's current commit instead");

    let changed = match git(clone, &["diff", "-z", "--name-only", "--no-renames", "HEAD", commit]) {
        Ok(changed) => changed,
        // Without a comparison, any tracked file may differ.
        Err(_) => git(clone, &["ls-files", "-z"])?,
    };
    Ok(Update { forward: None, kept: changed.split_terminator('\0').map(Into::into).collect() })
}

/// Fails a preflight check for each migrated service whose image in Docker differs from its image in the pod.
fn check_images(containers: &[compose::Stopped], pod: &Pod, summary: &mut PlanSummary) -> Result<()> {
    for old in containers {
        let Some(moved) = &old.moved else { continue };
        if !old.exists()? {
            summary.row("creates", format!("{}, which was removed", old.name));
        }

        let image = image_in_pod(pod, &moved.container).unwrap_or(moved.image.as_str());
        if let Some(commands) = old.commands_for(image)? {
            let question = format!(
                "the pod runs a different image for `{}`, so run:\n\
                 {commands}\nThat command needs the environment variables with which the project was started",
                old.service
            );
            summary.check(Check::Code, &question, "To start Docker's current image instead");
        }
    }
    Ok(())
}

/// Returns the image of the pod's container or init container `name`.
fn image_in_pod<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let spec = pod.spec.as_ref()?;
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    containers.find(|container| container.name == name)?.image.as_deref()
}

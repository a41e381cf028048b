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
use crate::cluster::target::{self, annotation};
use crate::cluster::workload::Workload;
use crate::commands::import::ImportedSpec;
use crate::host;
use crate::output::shell;

/// The files that determine which packages a git commit needs.
const REQUIREMENTS: [&str; 5] = ["*requirements*.txt", "*pyproject.toml", "*setup.py", "*uv.lock", "*poetry.lock"];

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
    let (mut pod, mut update) = (record.pod.clone(), Update::default());
    if record.copied_at.is_some() {
        let last = last_pod(kubectl, record, &mut summary)?;
        update = plan_code(record, &last, &mut summary)?;
        pod = json!(last);
    }
    if stage == Stage::Returning {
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

/// Returns the workload's scheduled pod. If there is none, returns the recorded pod, which has the same volumes,
/// updated to the last release in the workload's status.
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
    if let Some(pod) =
        kubectl.find(&format!("pod/{}", record.pod_name()))?.filter(|pod| !target::kube_node(pod).is_empty())
    {
        return Ok(pod);
    }
    let mut pod = Pod::deserialize(&record.pod)?;
    let release =
        workload.and_then(|workload| ImportedSpec::deserialize(workload.spec).ok().zip(workload.status.updates?.image));
    let Some((spec, release)) = release else { return Ok(pod) };
    if spec.source.is_some() {
        pod.metadata.annotations.get_or_insert_default().insert(SOURCE.into(), release);
    } else {
        let followed = spec.updates.and_then(|updates| updates.container);
        let mut containers = pod.spec.iter_mut().flat_map(|spec| &mut spec.containers);
        if let Some(container) = containers.find(|one| followed.as_ref().is_none_or(|name| *name == one.name)) {
            container.image = Some(release);
        }
    }
    Ok(pod)
}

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
        StoppedApps::Compose(containers) => check_images(containers, pod, summary).map(|()| Update::default()),
        StoppedApps::Pm2(apps) => {
            let commit = annotation(pod, SOURCE).and_then(|source| source.rsplit('@').next());
            let Some(((clone, _), commit)) = apps.code.as_ref().zip(commit) else { return Ok(Update::default()) };
            plan_commit(clone, commit, summary)
        }
    }
}

fn plan_commit(clone: &Path, commit: &str, summary: &mut PlanSummary) -> Result<Update> {
    if git(clone, &["rev-parse", "HEAD"])? == commit {
        summary.row("code", format!("the clone is already at the pod's commit {commit:.7}"));
        return Ok(Update::default());
    }
    if git(clone, &["cat-file", "-e", commit]).is_err() {
        git(clone, &["fetch", "--quiet"]).ok();
    }
    let is_newer = git(clone, &["merge-base", "--is-ancestor", "HEAD", commit]).is_ok();
    if is_newer && git(clone, &[&["diff", "--quiet", "HEAD", commit, "--"], &REQUIREMENTS[..]].concat()).is_ok() {
        summary.row("code", format!("the clone will be updated to the pod's commit {commit:.7}"));
        return Ok(Update { forward: Some((clone.into(), commit.into())), kept: Vec::new() });
    }
    let (place, verb) = (clone.display(), if is_newer { "merge --ff-only" } else { "checkout" });
    let question = format!(
        "the pod runs a different git commit, whose packages may differ: run `git {verb} {}` in `{place}`, and install its requirements",
        shell([commit])
    );
    summary.check(Check::Code, &question, "To start the clone's current commit instead");
    let changed = git(clone, &["diff", "-z", "--name-only", "--no-renames", "HEAD", commit])
        .or_else(|_| git(clone, &["ls-files", "-z"]))?;
    Ok(Update { forward: None, kept: changed.split_terminator('\0').map(Into::into).collect() })
}

fn check_images(containers: &[compose::Stopped], pod: &Pod, summary: &mut PlanSummary) -> Result<()> {
    let in_pod = pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    for (old, moved) in containers.iter().filter_map(|old| Some((old, old.moved.as_ref()?))) {
        if !old.exists()? {
            summary.row("creates", format!("{}, which was removed", old.name));
        }
        let image = in_pod.clone().find(|one| one.name == moved.container).and_then(|one| one.image.as_ref());
        if let Some(commands) = old.commands_for(image.unwrap_or(&moved.image))? {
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

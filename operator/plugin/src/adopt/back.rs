//! `adopt --back`: the old program gets the code and the files of the pod.

mod container;
mod machine;
mod rules;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use crds::v1alpha1::annotations::SOURCE;
use crds::v1alpha1::source::WORK_TREE;
use jiff::Timestamp;
use serde_json::Value;

use self::rules::Returned;
use super::app::Old;
use super::plan::{Sheet, find};
use super::pm2::git;
use super::record::{self, INTERRUPTED, Move, Stage};
use super::worker::{self, say};
use super::{Args, Check, compose, follow};
use crate::actions::target::Target;
use crate::actions::written;
use crate::host;
use crate::import::{DataOrigin, Transfer};
use crate::kubectl::Kubectl;
use crate::output::shell;
use crate::wait::Timeout;

/// For the start of the pod that reads the volumes.
const MOUNT: Timeout = Timeout::new(Duration::from_mins(10));
/// The files from which the packages of a commit follow.
const REQUIREMENTS: [&str; 5] = ["*requirements*.txt", "*pyproject.toml", "*setup.py", "*uv.lock", "*poetry.lock"];

pub(super) fn run(kubectl: &Kubectl, args: &Args, record: &Move) -> Result<ExitCode> {
    let kubectl = &record.kubectl(kubectl);
    let mut sheet = Sheet::new(args, kubectl.clone());
    if matches!(record.stage, Stage::Undoing | Stage::Returning | Stage::Restarting) {
        say(&format!("{}: {}", record.name(), record.describe()));
        return if args.dry_run { Ok(ExitCode::SUCCESS) } else { follow::run(kubectl, record, Stage::Returned) };
    }
    sheet.row("stops", format!("{} in the namespace {}. Its volumes stay", record.node, record.namespace));
    let has_run = matches!(record.stage, Stage::Started | Stage::Moved);
    let (mut pod, mut update) = (Value::Null, Update::default());
    if has_run {
        pod = last_pod(kubectl, record, &mut sheet)?;
        update = plan_code(record, &pod, &mut sheet)?;
    }
    let returns_files = has_run && !args.skips(Check::Files);
    for transfer in record.transfers.iter().filter(|_| returns_files) {
        sheet.row("returns", format!("the new files of {}", transfer.to));
    }
    sheet.row("starts", record.old.names().join(", "));
    sheet.show()?;
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    host::confirm(args.yes)?;

    record::open(record.name(), INTERRUPTED)?;
    let lock = record::wait_for_lock(record.name())?;
    let mut record = record.reload()?;
    if record.stage == Stage::Returned {
        say(&format!("{} {}", record.name(), record.describe()));
        return Ok(ExitCode::SUCCESS);
    }
    if let Some((clone, commit)) = &update.forward {
        git(clone, &["merge", "--quiet", "--ff-only", commit])
            .context("cannot update the clone, so the pod keeps running")?;
    }
    if has_run {
        record.pod = pod;
        record.code = update.kept;
    }
    record.enter(if returns_files { Stage::Returning } else { Stage::Undoing })?;
    drop(lock);
    follow::run(kubectl, &record, Stage::Returned)
}

/// A node without a pod has the volumes of its first one, and its status has the last release.
fn last_pod(kubectl: &Kubectl, record: &Move, sheet: &mut Sheet) -> Result<Value> {
    let (node, pod) = (find(kubectl, &record.node)?, find(kubectl, &format!("pod/{}", record.pod_name()))?);
    if node.is_null() {
        let question = format!(
            "{} is deleted, so its files cannot return: apply `{}`",
            record.node,
            record.path(record::RESOURCES)?.display()
        );
        sheet.check(Check::Files, &question, "To start with the files of the day of the move");
    }
    if pod["spec"]["nodeName"].is_string() {
        return Ok(pod);
    }
    let (mut pod, release) = (record.pod.clone(), &node["status"]["updates"]["image"]);
    if release.is_string() && node["spec"]["source"].is_object() {
        pod["metadata"]["annotations"][SOURCE] = release.clone();
    } else if release.is_string() && node["spec"]["updates"]["container"].is_null() {
        pod["spec"]["containers"][0]["image"] = release.clone();
    }
    Ok(pod)
}

#[derive(Default)]
struct Update {
    /// The clone, and the commit that it gets.
    forward: Option<(PathBuf, String)>,
    /// The files of the code, if the clone keeps another commit.
    kept: Vec<PathBuf>,
}

/// Old code may be unable to read newer scores.
fn plan_code(record: &Move, pod: &Value, sheet: &mut Sheet) -> Result<Update> {
    match &record.old {
        Old::Compose(containers) => check_images(containers, pod, sheet).map(|()| Update::default()),
        Old::Pm2(apps) => {
            let commit = pod["metadata"]["annotations"][SOURCE].as_str().and_then(|source| source.rsplit('@').next());
            let Some(((clone, _), commit)) = apps.code.as_ref().zip(commit) else { return Ok(Update::default()) };
            plan_commit(clone, commit, sheet)
        }
    }
}

fn plan_commit(clone: &Path, commit: &str, sheet: &mut Sheet) -> Result<Update> {
    if git(clone, &["rev-parse", "HEAD"])? == commit {
        sheet.row("code", format!("the clone has commit {commit:.7}, as the pod"));
        return Ok(Update::default());
    }
    if git(clone, &["cat-file", "-e", commit]).is_err() {
        git(clone, &["fetch", "--quiet"]).ok();
    }
    let is_newer = git(clone, &["merge-base", "--is-ancestor", "HEAD", commit]).is_ok();
    if is_newer && git(clone, &[&["diff", "--quiet", "HEAD", commit, "--"], &REQUIREMENTS[..]].concat()).is_ok() {
        sheet.row("code", format!("the clone gets commit {commit:.7}, as the pod"));
        return Ok(Update { forward: Some((clone.into(), commit.into())), kept: Vec::new() });
    }
    let (place, verb) = (clone.display(), if is_newer { "merge --ff-only" } else { "checkout" });
    let question = format!(
        "the pod runs another commit, whose packages may differ: run `git {verb} {commit}` in `{place}`, and install its requirements"
    );
    sheet.check(Check::Code, &question, "To start the commit that the clone has");
    let changed = git(clone, &["diff", "-z", "--name-only", "--no-renames", "HEAD", commit])
        .or_else(|_| git(clone, &["ls-files", "-z"]))?;
    Ok(Update { forward: None, kept: changed.split_terminator('\0').map(Into::into).collect() })
}

fn check_images(containers: &[compose::Stopped], pod: &Value, sheet: &mut Sheet) -> Result<()> {
    let lists = ["containers", "initContainers"].map(|list| pod["spec"][list].as_array());
    for (old, moved) in containers.iter().filter_map(|old| Some((old, old.moved.as_ref()?))) {
        let own = lists.into_iter().flatten().flatten().find(|one| one["name"] == moved.container);
        let image = own.and_then(|own| own["image"].as_str()).unwrap_or(&moved.image);
        let digest = |image: &str| image.rsplit('@').next().unwrap_or_default().to_owned();
        let container = compose::inspect("container", &old.name)?;
        let present = compose::inspect("image", container["Image"].as_str().unwrap_or_default())?;
        let is_first = digest(image) == digest(&moved.image) && container["Id"] == old.id;
        if !is_first && !present["RepoDigests"].to_string().contains(&digest(image)) {
            let tag = &container["Config"]["Image"].as_str().unwrap_or_default().to_owned();
            let commands =
                [shell(["docker", "pull", image]), shell(["docker", "tag", image, tag]), compose::recreate(container)];
            let question = format!(
                "the pod runs another image for `{}`, so run:\n{}\n\
                 That command needs the variables with which the project was started",
                old.service,
                commands.join(" && ")
            );
            sheet.check(Check::Code, &question, "To start the image that the container has");
        }
    }
    Ok(())
}

/// If that fails, the pod starts again.
pub(super) fn return_files(kubectl: &Kubectl, record: &mut Move) -> Result<()> {
    worker::stop_pod(kubectl, record)?;
    let Err(error) = transfer_all(kubectl, record) else { return Ok(()) };
    worker::suspend(kubectl, record, false)?;
    record.enter(Stage::Moved)?;
    Err(error.context(
        "the files have not returned, so the pod starts again. To go back without them, pass --skip-check=files",
    ))
}

fn transfer_all(kubectl: &Kubectl, record: &Move) -> Result<()> {
    let target = Target::find(kubectl, &record.node)?;
    let aside = record.path(&format!("replaced-{}", Timestamp::now().strftime("%Y%m%d-%H%M%S")))?;
    let copied_at = record.copied_at.context("the move has copied nothing")?;
    for (number, transfer) in (1..).zip(&record.transfers) {
        let in_container = in_container(record, transfer)?;
        // A new container lacks the files that the old one had outside its volumes.
        let is_new = |name: &str, id: &str| compose::inspect("container", name).is_ok_and(|now| now["Id"] != id);
        let since = match (&transfer.from, &in_container) {
            (DataOrigin::Container { .. }, Some((old, _))) if is_new(&old.name, &old.id) => 0,
            _ => copied_at,
        };
        let archive = tempfile::NamedTempFile::new_in(record::directory(record.name())?)?;
        let prefix = written::fetch(&target, &record.pod, (transfer, since), archive.reopen()?, &MOUNT)?;
        let mut excluded: Vec<PathBuf> = transfer.excluded.iter().map(Into::into).collect();
        if transfer.to == WORK_TREE {
            excluded.extend(record.code.iter().cloned());
        }
        let returned = Returned { archive: archive.path(), prefix, excluded };
        let aside = aside.join(number.to_string());
        let count = match (&in_container, &transfer.from) {
            (Some((old, path)), _) => container::put(&returned, &old.name, path, &aside)?,
            (None, DataOrigin::Machine(root)) => machine::put(&returned, root, &aside)?,
            (None, DataOrigin::Container { .. }) => 0,
        };
        let kept = if fs::exists(&aside)? {
            format!(". Those that they replace are in {}", aside.display())
        } else {
            String::new()
        };
        say(&format!("{} has returned (files: {count}){kept}", transfer.to));
    }
    rustix::fs::sync();
    Ok(())
}

/// The files of a service belong to its user, so Docker writes them. It cannot replace a file that is mounted by itself.
fn in_container<'a>(record: &'a Move, transfer: &'a Transfer) -> Result<Option<(&'a compose::Stopped, &'a str)>> {
    let Old::Compose(containers) = &record.old else { return Ok(None) };
    Ok(match &transfer.from {
        DataOrigin::Container { service, path } => Some((compose::container_of(containers, service)?, path)),
        DataOrigin::Machine(path) if path.is_file() => None,
        DataOrigin::Machine(_) => transfer.to.split_once(':').and_then(|(name, path)| {
            Some((containers.iter().find(|old| old.moved.as_ref().is_some_and(|moved| moved.container == name))?, path))
        }),
    })
}

//! The part of a move during which no program may run. It has a session of its own, so it outlives the terminal.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::Proof;
use crds::v1alpha1::conditions::SERVING;
use crds::v1alpha1::problems::Health;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;

use super::app::Old;
use super::plan::find;
use super::record::{self, INTERRUPTED, Move, Stage};
use super::{back, compose};
use crate::actions::first_start;
use crate::actions::target::{Target, fault};
use crate::import::{DataOrigin, Transfer};
use crate::kubectl::Kubectl;
use crate::output::{self, shell};
use crate::wait::{Progress, Timeout};

/// Most programs that cannot start end within this time.
const RUNS_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// All is downloaded and installed, so a pod in which nothing runs after this time will not start.
const START: Duration = Duration::from_mins(10);
/// Five epochs of the public chain.
const WORK: Timeout = Timeout::new(Duration::from_hours(6));
/// The old program stays stopped while the pod may still run.
const STOP: Timeout = Timeout::new(Duration::from_hours(6));
/// An operator that runs acts on a suspension within this time.
const OPERATOR_DELAY: Duration = Duration::from_secs(30);

pub(super) fn run(kubectl: &Kubectl, name: &str) -> Result<ExitCode> {
    rustix::process::setsid()?;
    let _lock = record::wait_for_lock(name)?;
    let record = &mut Move::find(name)?.context("the move has no record")?;
    let mut failure = None;
    loop {
        let result = match record.stage {
            Stage::Switching => switch(kubectl, record),
            Stage::Starting => start(kubectl, record),
            Stage::Started => match wait_for_work(kubectl, record)? {
                Outcome::Works => {
                    if let Err(error) = Target::find(kubectl, &record.node).and_then(|now| first_start::finish(&now)) {
                        say(&format!("warning: the spec still has the instructions for the first start: {error:#}"));
                    }
                    advance(record, Stage::Moved);
                    Ok(())
                }
                Outcome::Fails(error) => Err(error),
                Outcome::Interrupted => {
                    say("The wait was interrupted.");
                    return Ok(ExitCode::FAILURE);
                }
            },
            Stage::Undoing => {
                stop_pod(kubectl, record)?;
                advance(record, Stage::Restarting);
                Ok(())
            }
            Stage::Returning => {
                back::return_files(kubectl, record)?;
                advance(record, Stage::Restarting);
                Ok(())
            }
            Stage::Restarting => {
                record
                    .old
                    .start()
                    .context("cannot start the old program: correct the cause, and repeat the command")?;
                record.enter(Stage::Returned)?;
                say(&format!(
                    "{} runs on this machine again. {} is suspended, and keeps its volumes.",
                    record.name(),
                    record.node
                ));
                return failure.map_or(Ok(ExitCode::SUCCESS), Err);
            }
            Stage::Moved => {
                let back = shell(["kubectl", "mycelium", "adopt", record.name(), "--back"]);
                say(&format!("{} has moved, and {} works. To go back: {back}", record.name(), record.node));
                return Ok(ExitCode::SUCCESS);
            }
            Stage::Preparing | Stage::Returned => return Ok(ExitCode::SUCCESS),
        };
        if let Err(error) = result {
            say(&format!("going back: {error:#}"));
            failure = Some(error.context("the move was undone"));
            advance(record, Stage::Undoing);
        }
    }
}

/// A full disk must neither keep the old program stopped, nor undo a move that has worked.
fn advance(record: &mut Move, stage: Stage) {
    if let Err(error) = record.enter(stage) {
        say(&format!("warning: {error:#}"));
    }
}

pub(super) fn say(text: &str) {
    output::note(&output::line(text));
}

fn check_interrupt(record: &Move) -> Result<()> {
    ensure!(!record.path(INTERRUPTED)?.exists(), "you have interrupted it");
    Ok(())
}

/// Another command of this plugin.
pub(super) fn plugin(kubectl: &Kubectl, args: &[&str]) -> Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.args(kubectl.flags()).args(args);
    Ok(command)
}

/// Runs a command until it ends, or the user interrupts the move.
fn step(record: &Move, name: &str, mut command: Command) -> Result<()> {
    let is_worker = record.stage != Stage::Preparing;
    if is_worker {
        command.process_group(0);
    }
    let mut child = command.spawn()?;
    // It has the end of a pipe, whose writer would otherwise wait for ever.
    drop(command);
    loop {
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "`{name}` has failed");
            return Ok(());
        }
        if is_worker && let Err(error) = check_interrupt(record) {
            kill_process_group(Pid::from_child(&child), Signal::KILL)?;
            child.wait()?;
            return Err(error);
        }
        thread::sleep(Duration::from_millis(100));
    }
}

pub(super) fn is_cache(transfer: &Transfer) -> bool {
    matches!(&transfer.from, DataOrigin::Machine(_)) && transfer.to.ends_with("/.cache")
}

pub(super) fn copy(kubectl: &Kubectl, record: &Move, transfer: &Transfer) -> Result<()> {
    // Other subnets keep writing into the directories of the home.
    let mut command = plugin(kubectl, &["copy", "--in-use"])?;
    command.args(transfer.excluded.iter().map(|path| format!("--exclude={path}")));
    command.args(record.not_a_key.iter().map(|path| format!("--not-a-key={path}")));
    if transfer.is_optional {
        command.arg("--optional");
    }
    if let Some(time) = record.cached_at.filter(|_| is_cache(transfer)) {
        command.arg(format!("--since={time}"));
    }
    command.args(["--", &record.node]);
    match (&transfer.from, &record.old) {
        (DataOrigin::Machine(path), _) => {
            command.arg(path).arg(&transfer.to);
            step(record, "copy", command)
        }
        (DataOrigin::Container { service, path }, Old::Compose(containers)) => {
            let container = compose::container_of(containers, service)?;
            let copied = compose::read_directory(&container.name, path, |archive| {
                command.args(["-", &transfer.to]).stdin(Stdio::from(archive));
                step(record, "copy", command)
            })?;
            ensure!(copied.is_some() || transfer.is_optional, "`{}` has no directory `{path}`", container.name);
            Ok(())
        }
        (DataOrigin::Container { .. }, Old::Pm2(_)) => bail!("an app of pm2 has no container"),
    }
}

fn switch(kubectl: &Kubectl, record: &mut Move) -> Result<()> {
    say(&format!("stopping {}", record.old.names().join(", ")));
    record.old.stop()?;
    record.old.check_unchanged()?;
    for transfer in &record.transfers {
        check_interrupt(record)?;
        copy(kubectl, record, transfer)?;
    }
    record.copied_at = Some(Timestamp::now().as_second());
    record.enter(Stage::Starting)
}

fn start(kubectl: &Kubectl, record: &mut Move) -> Result<()> {
    let mut command = plugin(kubectl, &["start", &record.node, "--wait=false"])?;
    if record.transfers.is_empty() {
        command.arg("--force");
    }
    step(record, "start", command)?;
    let (begun, target) = (Instant::now(), Target::find(kubectl, &record.node)?);
    target.until(&WORK, |now| {
        check_interrupt(record)?;
        let pod = live(&now);
        let state = pod.map(fault).transpose()?.flatten().unwrap_or("the program starts".into());
        let running: Vec<_> = pod.into_iter().flat_map(running).collect();
        // A database can take long before the program starts.
        ensure!(
            begun.elapsed() < START || running.iter().any(|(name, _)| *name != "sidecar"),
            "the pod does not start: {state}"
        );
        let program = &now.node.spec["template"]["spec"]["containers"][0]["name"];
        let runs = running
            .iter()
            .any(|(name, since)| program == name && Timestamp::now().duration_since(*since) >= RUNS_AFTER);
        Ok(if runs { Progress::Done(()) } else { Progress::Pending(state) })
    })?;
    check_interrupt(record)?;
    record.enter(Stage::Started)?;
    say("The program runs. Ctrl-C now ends only this wait.");
    Ok(())
}

fn live(target: &Target) -> Option<&Pod> {
    target.pod.as_ref().filter(|pod| pod.metadata.deletion_timestamp.is_none())
}

/// The containers that run, each with its start.
fn running(pod: &Pod) -> impl Iterator<Item = (&str, Timestamp)> {
    let all = pod.status.iter().flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    let start = |container: &ContainerStatus| Some(container.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0);
    all.flatten().flatten().filter_map(move |container| Some((container.name.as_str(), start(container)?)))
}

enum Outcome {
    Works,
    Fails(anyhow::Error),
    Interrupted,
}

/// Silence is no failure, because a program can take hours for its first weights.
fn wait_for_work(kubectl: &Kubectl, record: &Move) -> Result<Outcome> {
    let why = format!("`kubectl mycelium why {} --namespace {}` shows what it does", record.node, record.namespace);
    let outcome = Target::find(kubectl, &record.node)?.until(&WORK, |now| {
        if check_interrupt(record).is_err() {
            return Ok(Progress::Done(Outcome::Interrupted));
        }
        let proof = now.node.status.watchdog.as_ref().and_then(|watchdog| watchdog.proof);
        let (works, awaited) = if now.node.is_validator() {
            (proof == Some(Proof::Weights), "the first weights")
        } else if record.serves {
            (
                proof.is_some() && now.current(SERVING).is_some_and(|serving| serving.status == "True"),
                "the miner to serve",
            )
        } else {
            (proof.is_some(), "the miner to keep running")
        };
        Ok(match live(&now).map(fault) {
            _ if works => Progress::Done(Outcome::Works),
            Some(Err(error)) => Progress::Done(Outcome::Fails(error)),
            _ => Progress::Pending(match now.node.status.problems.iter().find(|one| one.health == Health::Failing) {
                Some(problem) => format!("for {awaited}, but the node has the problem {}. {why}", problem.reason),
                None => format!("for {awaited}. {why}"),
            }),
        })
    });
    outcome.context("the pod keeps running. Repeat the command to wait again, or go back with --back")
}

/// Returns when no program of the pod can run.
pub(super) fn stop_pod(kubectl: &Kubectl, record: &Move) -> Result<()> {
    let pod = format!("pod/{}", record.pod_name());
    if record.copied_at.is_none() {
        // Its gate is still closed, so the old program need not wait for an API server that is down.
        suspend(&kubectl.until(Instant::now() + Duration::from_secs(10)), record, true).ok();
        return Ok(());
    }
    if record.stage == Stage::Undoing {
        let log = kubectl.until(Instant::now() + Duration::from_secs(10)).run(&["logs", &pod, "--tail=15"]);
        output::note(&log.map(|log| format!("The last lines of the program:\n{}", log.trim_end())).unwrap_or_default());
    }
    let mut last_seen = Instant::now();
    let mut is_stopped = || -> Result<bool> {
        let node = find(kubectl, &record.node)?;
        if !node.is_null() && node["spec"]["suspend"] != true {
            suspend(kubectl, record, true)?;
            return Ok(false);
        }
        if !find(kubectl, &pod)?.is_null() {
            last_seen = Instant::now();
            // The operator may be down.
            kubectl.run(&["delete", &pod, "--wait=false", "--ignore-not-found"])?;
            return Ok(false);
        }
        Ok(node["status"]["observedGeneration"] == node["metadata"]["generation"]
            || last_seen.elapsed() > OPERATOR_DELAY)
    };
    STOP.until(|| {
        Ok(match is_stopped() {
            Ok(true) => Progress::Done(()),
            Ok(false) => Progress::Pending("the pod stops".into()),
            Err(error) => Progress::Pending(format!("the pod may still run: {error:#}")),
        })
    })
}

pub(super) fn suspend(kubectl: &Kubectl, record: &Move, is_on: bool) -> Result<()> {
    let patch = format!("--patch={}", json!({ "spec": { "suspend": is_on } }));
    kubectl.run(&["patch", &record.node, "--type=merge", "--field-manager=mycelium-plugin", &patch]).map(drop)
}

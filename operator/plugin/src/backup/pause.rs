//! `--stop`: suspends a workload while its data is copied, and resumes it no matter how the copy ends.
//!
//! After Ctrl-C, a signal handler resumes the workload. After SIGKILL, a guard process resumes it. After a power
//! failure, an annotation tells the next backup to resume it. `kubectl mycelium stop` removes that annotation, and the
//! workload then stays suspended.

use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{process, thread};

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::conditions::READY;
use jiff::Timestamp;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::kubectl::FIELD_MANAGER;
use crate::cluster::suspension::{PAUSED, STOPPED, Suspension};
use crate::cluster::target::Target;
use crate::cluster::wait::{Progress, Timeout};
use crate::migrate::prepare;
use crate::output;
use crate::output::own_errors;

/// How long to keep trying to resume a workload while the API server is down.
const RESUME_TIMEOUT: Timeout = Timeout::new(Duration::from_mins(30));
const EXIT_INTERRUPTED: i32 = 130;

/// Locks the record of the currently suspended workload. The signal handler holds the lock until the process exits, so
/// that no other workload can be suspended in the meantime.
fn paused() -> MutexGuard<'static, Option<Target>> {
    static WORKLOAD: Mutex<Option<Target>> = Mutex::new(None);
    WORKLOAD.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Installs the signal handlers. Must be called before the first [`while_stopped`].
pub(super) fn handle_signals() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listen = |kind| runtime.block_on(async { signal(kind) });
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    // Ignore SIGHUP, so that the backup continues if its terminal is closed.
    drop(listen(SignalKind::hangup())?);
    thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        let paused = paused();
        if let Some(target) = &*paused {
            match resume(target) {
                Ok(_) => drop(prepare::remove_pod(target)),
                Err(error) => output::note(&format!("error: {error:#}")),
            }
        }
        process::exit(EXIT_INTERRUPTED);
    });
    Ok(())
}

/// Runs `copy` while the workload is suspended. Returns the result of `copy` and the result of resuming the workload.
pub(super) fn while_stopped<T>(
    target: &Target,
    timeout: &Timeout,
    copy: impl FnOnce() -> Result<T>,
) -> (Result<T>, Result<()>) {
    let mut guard = None;
    let stop_and_copy = || {
        guard = Some(start_guard(target)?);
        let mut paused = paused();
        *paused = Some(target.clone());
        output::note(&format!("stopping {} for its copy", target.workload.reference()));
        let current = target.now()?;
        ensure!(!current.workload.is_suspended(), "it was stopped during the backup: try again");
        // Unlike a merge patch, this fails if the user stops the workload at the same moment.
        current.rewrite(|spec, annotations| {
            spec["suspend"] = json!(true);
            annotations.insert(PAUSED.into(), Timestamp::now().to_string());
            annotations.remove(STOPPED);
        })?;
        drop(paused);
        target.until_stopped(timeout)?;
        let generation = target.now()?.workload.metadata.generation;
        let copied = copy()?;
        ensure!(
            target.now()?.workload.metadata.generation == generation,
            "its spec was changed during the copy, so it may have run: pause your GitOps tool, and try again"
        );
        Ok(copied)
    };
    let copied = stop_and_copy();
    let mut paused = paused();
    let resumed = resume(target);
    if let Some(mut guard) = guard {
        guard.kill().and_then(|()| guard.wait()).ok();
    }
    *paused = None;
    drop(paused);
    let restarted = match resumed {
        Ok(Resumed::Yes) => target.until_ready(timeout, READY, |_, _| Ok(true)).map(drop),
        Ok(Resumed::NotOurs) => Ok(()),
        Err(error) => Err(error),
    };
    (copied, restarted)
}

/// Starts a shell that resumes the workload when its standard input closes, which happens however this process exits.
fn start_guard(target: &Target) -> Result<Child> {
    let (resume, mut shell) = (resume_command(target), Command::new("/bin/sh"));
    // Sleep first, because the request that suspends the workload may still be in flight.
    shell.args(["-c", r#"read -r line; sleep 2; exec "$@""#, "-"]).arg(resume.get_program()).args(resume.get_args());
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    shell.process_group(0).spawn().context("cannot run /bin/sh")
}

/// Builds the command that resumes the workload. It fails without a change if the backup's annotation is gone.
fn resume_command(target: &Target) -> Command {
    let patch = json!([
        { "op": "remove", "path": format!("/metadata/annotations/{}", PAUSED.replace('/', "~1")) },
        // Removing a field fails if it is missing, as it is after a GitOps tool has reset it.
        { "op": "add", "path": "/spec/suspend", "value": false },
        { "op": "remove", "path": "/spec/suspend" },
    ]);
    let patch = format!("--patch={patch}");
    target.kubectl.command(&["patch", &target.resource(), "--type=json", "--field-manager", FIELD_MANAGER, &patch])
}

enum Resumed {
    Yes,
    /// The workload was left as it is, because the user has stopped or started it in the meantime.
    NotOurs,
}

/// Resumes a workload that an earlier backup has left suspended, for example because of a power failure. If somebody
/// else has suspended the workload since, only removes the backup's annotation.
pub(super) fn resume_after_crash(target: &Target) -> Result<()> {
    if Suspension::read(target)? == Some(Suspension::Backup) {
        return resume(target).map(drop);
    }
    target.patch_workload(&json!({ "metadata": { "annotations": { PAUSED: null } } }))
}

/// Resumes a workload that a backup has suspended.
fn resume(target: &Target) -> Result<Resumed> {
    let name = target.workload.reference();
    let resumed = RESUME_TIMEOUT.until(|| {
        // In its own process group, kubectl survives a second Ctrl-C.
        let output = resume_command(target).process_group(0).output()?;
        if output.status.success() {
            output::note(&format!("starting {name} again"));
            return Ok(Progress::Done(Resumed::Yes));
        }
        let error = own_errors(&output.stderr);
        ensure!(!error.contains("(NotFound)") && !error.contains("(Forbidden)"), error);
        if let Ok(now) = target.now()
            && now.workload.annotation(PAUSED).is_none()
        {
            if now.workload.is_suspended() {
                output::note(&format!("{name} stays suspended, because it was stopped during the backup"));
            }
            return Ok(Progress::Done(Resumed::NotOurs));
        }
        Ok(Progress::Pending(error))
    });
    resumed.with_context(|| format!("{name} may still be suspended: run `kubectl mycelium start {name} --force`"))
}

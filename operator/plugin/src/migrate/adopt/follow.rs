//! Starts the worker if it is not already running, and shows its log until it exits.

use std::fs;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::Result;
use tokio::signal::unix::{SignalKind, signal};

use super::record::{self, INTERRUPTED, LOG, Migration, PROGRESS, Stage, TAKEN_OVER};
use crate::cluster::kubectl::Kubectl;
use crate::output;
use crate::progress::relay::Follower;

const POLL: Duration = Duration::from_millis(200);

/// Follows the worker, the background process of a migration, and returns success if the migration reaches `goal`:
///
/// 1. Starts the worker, unless another process holds the migration's lock.
/// 2. Prints the worker's log and progress until it exits.
/// 3. On Ctrl-C in the stages `Switching` and `Starting`, asks the worker to revert the migration. In any other stage,
///    returns a failure and leaves the worker running.
pub(super) fn run(kubectl: &Kubectl, record: &Migration, goal: Stage) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _context = runtime.enter();
    let mut interrupts = signal(SignalKind::interrupt())?;
    let name = record.name();
    let mut log = record::open(name, LOG)?;
    log.seek(SeekFrom::End(0))?;

    let mut child = None;
    if record::lock(name)?.is_some() {
        child = Some(spawn_worker(kubectl, record)?);
    }

    let mut follower = Follower::default();
    let mut unread = Vec::new();
    loop {
        let has_ended = match &mut child {
            Some(child) => child.try_wait()?.is_some(),
            None => record::lock(name)?.is_some(),
        };
        log.read_to_end(&mut unread)?;
        print_complete_lines(&mut unread);
        follower.update(&record.path(PROGRESS)?);
        if has_ended {
            let now = record.reload()?;
            let is_reached = if goal == Stage::Migrated { now.has_succeeded() } else { now.stage == goal };
            return Ok(if is_reached { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }

        let is_interrupted = runtime.block_on(tokio::time::timeout(POLL, interrupts.recv())).is_ok();
        if !is_interrupted {
            continue;
        }
        if !matches!(record.reload()?.stage, Stage::Switching | Stage::Starting) {
            output::note("The migration continues in the background. Repeat the command to see its progress.");
            return Ok(ExitCode::FAILURE);
        }
        record::open(name, INTERRUPTED)?;
    }
}

/// Removes the signal and progress files of an earlier worker, and starts a new worker that appends to the log.
fn spawn_worker(kubectl: &Kubectl, record: &Migration) -> Result<Child> {
    fs::remove_file(record.path(INTERRUPTED)?).ok();
    fs::remove_file(record.path(TAKEN_OVER)?).ok();
    fs::remove_file(record.path(PROGRESS)?).ok();

    let name = record.name();
    // Use `/proc/self/exe`, because an upgrade may have replaced the plugin's binary during the preparation.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("kubectl-mycelium");
    command.args(record.kubectl(kubectl).flags()).args(["adopt", "--worker", "--", name]);
    let log = record::open(name, LOG)?;
    Ok(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?)
}

/// Prints the complete lines of `unread`, and removes them. The worker may still be writing the last line.
fn print_complete_lines(unread: &mut Vec<u8>) {
    let end = unread.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
    Follower::print_log(&String::from_utf8_lossy(unread.drain(..end).as_slice()));
}

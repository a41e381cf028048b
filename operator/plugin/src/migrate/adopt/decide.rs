//! Chooses the next step of a migration, without performing any I/O.
//!
//! The rules serve three goals, in this order: no data is lost, the old validator and the pod never run together, and
//! one of them runs in the end, unless the user has stopped the workload. After a crash, a stage starts again from its
//! first action, so every action must be safe to repeat.
//!
//! ```text
//! Preparing ─> Switching ─> Starting ─> Started ─> Migrated <─ Resuming
//!                  │           │          │          │ --back    ^   ^
//!                  └───────────┼──────────┘          v           │   │ the old validator
//!                      failure v                 Returning ──────┘   │ does not start
//!                           Undoing                  v     failure   │
//!                              └───────────────> Restarting ─────────┴─> Reverted
//! ```

use super::record::Stage;

/// An operation on the host or the cluster that the worker, the background process of a migration, performs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    StopOld,
    Copy,
    StartPod,
    /// Compares the pod's weights with the old validator's and with the consensus, and records the verdict.
    Verify,
    /// Asks Kubernetes to stop the pod, without waiting. A later observation shows when the pod is gone.
    StopPod,
    ReturnFiles,
    /// Ends the revert's hold. If the migration was already verified, also waits until the pod's container runs.
    ResumePod,
    /// Starts the old validator. Succeeds once it has run for a minute, or has exited with code 0.
    StartOld,
}

/// The result of this worker process's last step in the current stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Last {
    Nothing,
    Done(Action),
    Failed(Action),
    /// The migration's record could not be written to disk, so the next stage was not entered.
    NotSaved,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PodState {
    /// The API server does not answer.
    Unknown,
    Starting,
    Running,
    /// The chain has applied the validator's weights, or the miner is working.
    Working,
    Failing,
    /// A revert has held the workload, but the pod may still be running.
    Stopping,
    /// A revert has held the workload or the user has deleted it, and the pod is gone.
    Stopped,
    /// The user has suspended the workload. The pod may still be running.
    StoppedByUser,
}

/// The state of the old validator under pm2 or Docker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OldState {
    Running,
    Stopped,
    /// The container was removed or replaced, so it may have lost files.
    Removed,
}

/// A request from a foreground `adopt` command to interrupt the worker, the background process of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signal {
    CtrlC,
    /// Another command, such as `--back`, is waiting for the migration's lock.
    TakeOver,
}

/// The state of the pod and the old validator, which the migration's background process reads before each step.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
pub(super) struct Observation {
    pub(super) pod: PodState,
    pub(super) old: OldState,
    pub(super) signal: Option<Signal>,
    /// Whether the deadline for the first weights has passed, and there is no reason to keep waiting.
    pub(super) is_overdue: bool,
    /// Whether the data has been copied to the pod after the old validator stopped. The pod cannot start before then.
    pub(super) is_copied: bool,
    /// Whether the pod has ever set weights or served requests.
    pub(super) has_worked: bool,
    /// Whether the pod's weights have been compared with the old validator's and with the consensus, whatever the
    /// result.
    pub(super) is_verified: bool,
    /// Whether the old validator is missing a file that it needs in order to start, such as its hotkey file.
    pub(super) is_old_broken: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RevertCause {
    Interrupted,
    StepFailed,
    PodFails,
    PodStopped,
    /// The pod has not set weights or served requests by its deadline.
    Silence,
    /// Something has started the old validator again.
    OldRuns,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Do(Action),
    /// Enters a stage only if the record, the migration's state on disk, can be saved.
    Commit(Stage),
    /// Enters a stage even if the record cannot be saved, for example on a full disk. Only used where it is safe to
    /// resume from the earlier stage.
    Enter(Stage),
    /// Like `Enter`, but also reports why the migration has failed.
    Revert(Stage, RevertCause),
    /// Like `Enter`, but also ends the worker.
    Finish(Stage),
    Wait,
    /// Waits, and starts the stage again.
    Repeat,
    End,
}

/// Returns the next step. Until the migration has finished or is being reverted, the rules apply in this order:
///
/// 1. Once the final copy is done, the worker ends if another command wants to take over.
/// 2. If the user has stopped the workload, the worker ends, and does not start the old validator either.
/// 3. If there is a reason to revert (see [`revert_cause`]), the revert begins. The exception is a failing or overdue
///    pod whose old validator cannot start: the worker then ends, and leaves the pod as it is.
/// 4. Otherwise, the migration continues (see [`migrate`]).
///
/// Each stage of a revert has its own rules.
pub(super) fn next(stage: Stage, last: Last, seen: Observation) -> Step {
    match stage {
        Stage::Starting | Stage::Started if seen.signal == Some(Signal::TakeOver) => Step::End,
        Stage::Switching | Stage::Starting | Stage::Started => match revert_cause(stage, last, seen) {
            Some(RevertCause::StepFailed | RevertCause::Silence) | None if seen.pod == PodState::StoppedByUser => {
                Step::End
            }
            // Keep the pod: it may still recover, whereas the old validator cannot start.
            Some(RevertCause::PodFails | RevertCause::Silence) if seen.is_old_broken => Step::End,
            // The container was removed, so only the pod still has its files. Copy them back.
            Some(cause) if seen.old == OldState::Removed && seen.is_copied => Step::Revert(Stage::Returning, cause),
            Some(cause) => Step::Revert(Stage::Undoing, cause),
            None => migrate(stage, last, seen.pod),
        },
        Stage::Undoing => undo(last, seen),
        Stage::Returning => return_files(last, seen),
        Stage::Restarting => restart(last, seen),
        Stage::Resuming => resume(last, seen),
        Stage::Preparing | Stage::Migrated | Stage::Reverted => Step::End,
    }
}

/// Returns the stage that `--back` enters, or `None` if there is nothing to revert or a revert is already in progress.
pub(super) fn back(stage: Stage, with_files: bool) -> Option<Stage> {
    match stage {
        Stage::Preparing | Stage::Undoing | Stage::Returning | Stage::Restarting | Stage::Reverted => None,
        Stage::Starting | Stage::Started | Stage::Migrated | Stage::Resuming if with_files => Some(Stage::Returning),
        _ => Some(Stage::Undoing),
    }
}

/// Returns why a migration in progress must be reverted, or `None` if it can continue.
fn revert_cause(stage: Stage, last: Last, seen: Observation) -> Option<RevertCause> {
    if seen.signal.is_some() {
        return Some(RevertCause::Interrupted);
    }
    if stage != Stage::Switching && seen.old == OldState::Running {
        return Some(RevertCause::OldRuns);
    }
    match (last, seen.pod) {
        (Last::Done(Action::Verify) | Last::Failed(Action::Verify), _) => None,
        (Last::Failed(_) | Last::NotSaved, _) => Some(RevertCause::StepFailed),
        (_, PodState::Failing) => Some(RevertCause::PodFails),
        (_, PodState::Stopping | PodState::Stopped) => Some(RevertCause::PodStopped),
        (_, pod) if seen.is_overdue && pod != PodState::Working => Some(RevertCause::Silence),
        _ => None,
    }
}

/// Moves a migration forward: stops the old validator, copies its data, starts the pod, and compares its weights.
fn migrate(stage: Stage, last: Last, pod: PodState) -> Step {
    match (stage, last, pod) {
        (Stage::Switching, Last::Nothing, _) => Step::Do(Action::StopOld),
        (Stage::Switching, Last::Done(Action::StopOld), _) => Step::Do(Action::Copy),
        (Stage::Switching, ..) => Step::Commit(Stage::Starting),
        (Stage::Starting, Last::Nothing, PodState::Starting) => Step::Do(Action::StartPod),
        (Stage::Starting, _, PodState::Running | PodState::Working) => Step::Enter(Stage::Started),
        (Stage::Started, Last::Nothing, PodState::Working) => Step::Do(Action::Verify),
        (Stage::Started, Last::Done(_) | Last::Failed(_), _) => Step::Finish(Stage::Migrated),
        _ => Step::Wait,
    }
}

/// Stops the pod for a revert that copies no files back. A pod that never received the final copy cannot have started,
/// so there is no need to wait for it.
fn undo(last: Last, seen: Observation) -> Step {
    if last == Last::Nothing {
        return Step::Do(Action::StopPod);
    }
    if seen.pod == PodState::Stopped || !seen.is_copied {
        return Step::Enter(Stage::Restarting);
    }
    Step::Repeat
}

/// Stops both the old validator and the pod, and then copies the pod's files back. If that fails, the pod is resumed.
fn return_files(last: Last, seen: Observation) -> Step {
    match last {
        Last::Nothing if seen.old == OldState::Running => Step::Do(Action::StopOld),
        Last::Failed(Action::StopOld) => Step::End,
        Last::Nothing | Last::Done(Action::StopOld) => Step::Do(Action::StopPod),
        Last::Done(Action::ReturnFiles) => Step::Commit(Stage::Restarting),
        Last::Failed(Action::ReturnFiles) | Last::NotSaved => Step::Enter(Stage::Resuming),
        _ if seen.pod == PodState::Stopped => Step::Do(Action::ReturnFiles),
        _ => Step::Repeat,
    }
}

/// Starts the old validator. If it does not start, goes back to the pod, provided that the pod has ever worked.
fn restart(last: Last, seen: Observation) -> Step {
    // The pod was gone when this stage began, so there is no need to wait for an unreachable API server.
    let is_pod_back = seen.is_copied && !matches!(seen.pod, PodState::Stopped | PodState::Unknown);
    match last {
        Last::Nothing if is_pod_back => Step::Enter(Stage::Undoing),
        Last::Nothing => Step::Do(Action::StartOld),
        Last::Done(Action::StartOld) => Step::Finish(Stage::Reverted),
        // Stop the old validator before resuming the pod, because it may be crash-looping or partly started.
        Last::Failed(Action::StartOld) if seen.has_worked => Step::Do(Action::StopOld),
        Last::Done(_) => Step::Commit(Stage::Resuming),
        Last::Failed(_) | Last::NotSaved => Step::End,
    }
}

/// Starts the pod again after a failed revert.
fn resume(last: Last, seen: Observation) -> Step {
    match last {
        Last::Nothing => Step::Do(Action::ResumePod),
        Last::Done(_) if seen.is_verified => Step::Finish(Stage::Migrated),
        // The pod may never have started, so it must still meet its deadline.
        Last::Done(_) => Step::Enter(Stage::Starting),
        Last::Failed(_) | Last::NotSaved => Step::End,
    }
}

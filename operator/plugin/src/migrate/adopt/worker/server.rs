//! Performs the worker's actions on the real host and cluster.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Error, Result, anyhow, bail, ensure};
use jiff::Timestamp;

use super::pod::Pod;
use super::{Host, say};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::Target;
use crate::cluster::wait::{Pacer, Timeout};
use crate::cluster::workload::Workload;
use crate::migrate::adopt::deadline::{Deadline, Watch};
use crate::migrate::adopt::decide::{Action, Observation, OldState, PodState, RevertCause, Signal};
use crate::migrate::adopt::record::{INTERRUPTED, Migration, Stage, TAKEN_OVER};
use crate::migrate::adopt::{back, restart, transfer, verify};
use crate::migrate::first_start;

/// How long the state reported by pm2 or Docker is cached. Each `pm2` command has to start Node.js.
const OLD_STATE_AGE: Duration = Duration::from_secs(30);
/// How long to retry starting the old validator or resuming the pod, because giving up leaves neither running.
const RETRIES: Timeout = Timeout::new(Duration::from_mins(5));

/// The [`Host`] of a real migration: this machine with pm2 or Docker, and the cluster.
pub(super) struct Server {
    kubectl: Kubectl,
    record: Migration,
    pod: Pod,
    deadline: Watch,
    /// The old validator's cached state, with the time at which it was read.
    old: Option<(OldState, Instant)>,
    pacer: Pacer,
    /// Whether the pod was resumed after a failed revert, and its weights have not been compared since.
    has_resumed: bool,
    has_worked: bool,
    /// Whether a start has failed, so that neither the old validator nor the pod is running.
    is_down: bool,
    /// The files that the old validator is missing. Only checked when the pod is failing or overdue.
    missing: Vec<String>,
    /// The error from the last failed step.
    error: Option<Error>,
}

impl Server {
    pub(super) fn new(kubectl: &Kubectl, record: Migration) -> Self {
        let pod = Pod::new(kubectl, &record);
        Self {
            kubectl: kubectl.clone(),
            record,
            pod,
            deadline: Watch::default(),
            old: None,
            pacer: Pacer::default(),
            has_resumed: false,
            has_worked: false,
            is_down: false,
            missing: Vec::new(),
            error: None,
        }
    }

    /// Returns what another process has asked of the worker, by creating files in the migration's directory.
    fn signal(&self) -> Option<Signal> {
        let exists = |file| self.record.path(file).is_ok_and(|path| path.exists());
        // A takeover creates `TAKEN_OVER` first and `INTERRUPTED` last, so it cannot be mistaken for Ctrl-C.
        if !exists(INTERRUPTED) {
            return None;
        }
        Some(if exists(TAKEN_OVER) { Signal::TakeOver } else { Signal::CtrlC })
    }

    fn old_state(&mut self) -> OldState {
        if let Some((state, read_at)) = self.old
            && read_at.elapsed() <= OLD_STATE_AGE
        {
            return state;
        }
        // If pm2 or Docker is down, assume that the old validator is stopped.
        let state = self.record.old.state(self.record.name()).unwrap_or(OldState::Stopped);
        self.old = Some((state, Instant::now()));
        state
    }

    /// Runs the final copy. It can hang in kubectl, so it runs in a thread that can be abandoned. This is safe because
    /// the copy only writes to a pod that cannot start yet.
    fn copy(&mut self) -> Result<()> {
        let kubectl = self.kubectl.clone();
        let record = self.record.clone();
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || sender.send(transfer::copy_all(&kubectl, &record)));

        loop {
            match receiver.recv_timeout(Duration::from_millis(100)) {
                Err(RecvTimeoutError::Timeout) => {
                    ensure!(self.signal().is_none(), "you interrupted it");
                    let is_late = self.record.deadline().is_some_and(Deadline::has_passed);
                    ensure!(!is_late, "the copy did not finish by the deadline: pass a longer --revert-after");
                }
                copied => break copied??,
            }
        }
        self.record.copied_at = Some(Timestamp::now().as_second());
        Ok(())
    }

    /// Stops the pm2 updaters and then the old validator, and checks that nothing has started it again.
    fn stop_old(&mut self) -> Result<()> {
        say(&format!("stopping {}", self.record.stopped_names()));
        self.old = Some((OldState::Stopped, Instant::now()));
        if let Some(updaters) = &self.record.pm2_updaters {
            updaters.stop()?;
        }
        self.record.old.stop()?;
        let name = self.record.name();
        ensure!(self.record.old.state(name)? != OldState::Running, "something has started {name} again: stop it");
        Ok(())
    }

    /// Starts the old validator and then its pm2 updaters, and waits to see whether the validator keeps running.
    fn start_old(&mut self) -> Result<()> {
        let mut started = Timestamp::now();
        RETRIES.retry(|| {
            started = Timestamp::now();
            self.record.old.start()
        })?;

        // Only warn, because the validator can run without its updater.
        if let Some(updaters) = &self.record.pm2_updaters
            && let Err(error) = updaters.start()
        {
            say(&format!("warning: an updater was not started: {error:#}"));
        }

        let result = restart::confirm(&self.record, started);
        self.is_down = result.is_err();
        result
    }

    /// Reports why the revert has failed, and starts the pod again.
    fn resume_pod(&mut self) -> Result<()> {
        if let Some(error) = self.error.take() {
            say(&format!("error: {error:#}"));
        }
        say(&format!("The revert failed, so {} is being restarted.", self.record.node));
        self.record.failure = None;

        self.is_down = true;
        let is_resumed = RETRIES.retry(|| self.pod.resume())?;
        // A pod that was never verified goes through the checks for a first start instead.
        if !is_resumed {
            say(&format!("{} stays stopped, because you have stopped it.", self.record.node));
        } else if self.record.verdict.is_some() {
            self.pod.until_running().inspect_err(|_| self.pod.show_log())?;
            say(&format!("{} runs again, and {} is stopped.", self.record.node, self.record.name()));
        }
        self.is_down = false;
        self.has_resumed = true;
        Ok(())
    }

    /// Compares the pod's weights and stores the verdict. Then removes the settings for the first start from the spec,
    /// whatever the verdict is.
    fn verify(&mut self) {
        self.has_resumed = false;
        self.record.verdict = Some(verify::run(&self.kubectl, &self.record));

        let finished = Target::find(&self.kubectl, &self.record.node).and_then(|target| first_start::finish(&target));
        if let Err(error) = finished {
            say(&format!("warning: the spec still contains the first-start settings: {error:#}"));
        }
    }

    fn run(&mut self, action: Action) -> Result<()> {
        match action {
            Action::StopOld => self.stop_old()?,
            Action::Copy => {
                self.record.old.check_unchanged()?;
                self.copy()?;
            }
            Action::StartPod => self.pod.start(!self.record.transfers.is_empty())?,
            Action::Verify => self.verify(),
            Action::StopPod => self.pod.stop(self.record.copied_at.is_some())?,
            Action::ReturnFiles => {
                self.record.returned_generation = back::return_files(&self.kubectl, &self.record).map_err(|error| {
                    anyhow!(
                        "cannot copy the files back: {error:#}. To revert without them, pass --back --skip-check=files"
                    )
                })?;
            }
            Action::ResumePod => self.resume_pod()?,
            Action::StartOld => self.start_old()?,
        }
        Ok(())
    }

    /// Prints the final message, or returns it as an error.
    pub(super) fn conclude(self, stage: Stage) -> Result<()> {
        let name = self.record.name();
        let workload = &self.record.node;
        let is_suspended = self.pod.workload.as_ref().is_some_and(Workload::is_suspended);
        match (stage, self.error) {
            (Stage::Reverted, _) => {
                say(&format!("{name} runs on this machine again. {workload} is suspended, and keeps its volumes."));
                if let Some(failure) = &self.record.failure {
                    bail!("the migration was reverted: {failure}");
                }
                Ok(())
            }
            (Stage::Migrated, _) if self.has_resumed => Ok(()),
            (Stage::Migrated, _) => verify::conclude(&self.record),
            (Stage::Switching | Stage::Starting | Stage::Started, _) if is_suspended => bail!(
                "{workload} was stopped during its migration, and {name} is not started again. \
                 To continue, run `kubectl mycelium start {workload} -n {}`, and repeat this command. \
                 To return to {name}, repeat it with --back",
                self.record.namespace
            ),
            (Stage::Starting | Stage::Started, _) if !self.missing.is_empty() => bail!(
                "{workload} does not work, but the migration is not reverted, because {name} cannot start: {}. \
                 Put it back, and repeat the command",
                self.missing.join(", and ")
            ),
            (_, Some(error)) if self.is_down => {
                bail!("NEITHER {name} NOR {workload} IS RUNNING: {error:#}. Correct the cause, and repeat the command")
            }
            (_, Some(error)) => {
                bail!("{name} MAY NOT BE RUNNING: {error:#}. Correct the cause, and repeat the command")
            }
            (_, None) => Ok(()),
        }
    }
}

impl Host for Server {
    /// Collects what the next decision depends on:
    ///
    /// 1. Observes the pod.
    /// 2. Checks the deadline, if the migration is waiting for the pod to work.
    /// 3. If the pod is failing or overdue, checks afresh whether the old validator could take over.
    /// 4. Adds the old validator's state, and any request to interrupt the worker.
    fn observe(&mut self, stage: Stage) -> Observation {
        let pod = self.pod.observe(stage);

        let mut is_overdue = false;
        if matches!(stage, Stage::Starting | Stage::Started) && pod != PodState::Working {
            is_overdue = self.deadline.is_overdue(&self.kubectl, &mut self.record, self.pod.workload.as_ref());
        }

        self.missing.clear();
        if is_overdue || pod == PodState::Failing {
            self.old = None;
            self.missing = restart::missing(&self.record);
        }

        let is_verified = self.record.verdict.is_some();
        self.has_worked |= is_verified || self.pod.has_set_weights();
        Observation {
            pod,
            old: self.old_state(),
            signal: self.signal(),
            is_overdue,
            is_copied: self.record.copied_at.is_some(),
            has_worked: self.has_worked,
            is_verified,
            is_old_broken: stage != Stage::Switching && !self.missing.is_empty(),
        }
    }

    fn perform(&mut self, action: Action) -> bool {
        // Any previous wait is over, so reset the pacer.
        self.pacer = Pacer::default();
        let Err(error) = self.run(action) else { return true };
        self.error = Some(error);
        false
    }

    fn save(&mut self, stage: Stage) -> bool {
        if self.record.stage == Stage::Starting && stage == Stage::Started {
            say("The pod is running. From now on, Ctrl-C only stops waiting, and does not revert the migration.");
        }

        let Err(error) = self.record.enter(stage) else { return true };
        say(&format!("warning: {error:#}"));
        if !matches!(stage, Stage::Started | Stage::Migrated) {
            self.error.get_or_insert(error);
        }
        false
    }

    fn explain(&mut self, cause: RevertCause) {
        let error = self.error.take().map(|error| format!("{error:#}"));
        let failure = match cause {
            RevertCause::Interrupted => "you interrupted it".into(),
            RevertCause::StepFailed => error.unwrap_or_default(),
            RevertCause::PodFails => self.pod.state.clone(),
            RevertCause::PodStopped => format!("{} was deleted", self.record.node),
            RevertCause::OldRuns => {
                format!("something restarted {}: if that was an updater, pass it to --stop", self.record.name())
            }
            RevertCause::Silence => format!(
                "the deadline passed while waiting {}. If it only needs more time, pass --revert-after",
                self.pod.awaited()
            ),
        };

        say(&format!("reverting: {failure}"));
        if self.record.copied_at.is_some() {
            self.pod.show_log();
        }
        self.record.failure = Some(failure);
    }

    fn wait(&mut self) {
        thread::sleep(self.pacer.pause_for(self.pod.state.clone()));
    }
}

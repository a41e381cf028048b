//! The background process that runs a migration, starting with stopping the old validator. It has its own session, so
//! it outlives the terminal.

#[cfg(test)]
mod concurrency;
mod crashes;
mod pod;
mod revert;
mod server;
#[cfg(test)]
mod simulation;

use std::process::ExitCode;

use anyhow::{Context as _, Result};

use self::server::Server;
use super::decide::{self, Action, Last, Observation, RevertCause, Step};
use super::record::{self, Migration, Stage};
use crate::cluster::kubectl::Kubectl;
use crate::output;
use crate::progress::relay;

/// Everything that the worker reads and changes. Each method reports its own errors.
trait Host {
    fn observe(&mut self, stage: Stage) -> Observation;
    /// Performs an action, and returns whether it succeeded.
    fn perform(&mut self, action: Action) -> bool;
    /// Saves the migration's state with the new stage, and returns whether it was written to disk.
    fn save(&mut self, stage: Stage) -> bool;
    /// Tells the user why the migration is being reverted, and remembers the reason.
    fn explain(&mut self, cause: RevertCause);
    fn wait(&mut self);
}

/// The worker's in-memory state, which is lost in a crash.
struct Worker {
    stage: Stage,
    last: Last,
}

impl Worker {
    fn at(stage: Stage) -> Self {
        Self { stage, last: Last::Nothing }
    }

    /// Takes one step, and returns whether there is more to do.
    fn step(&mut self, host: &mut impl Host) -> bool {
        let step = decide::next(self.stage, self.last, host.observe(self.stage));
        match step {
            Step::Do(action) => {
                let has_succeeded = host.perform(action);
                self.last = if has_succeeded { Last::Done(action) } else { Last::Failed(action) };
            }
            Step::Commit(stage) => {
                let is_saved = host.save(stage);
                if is_saved {
                    *self = Self::at(stage);
                } else {
                    self.last = Last::NotSaved;
                }
            }
            Step::Enter(stage) | Step::Finish(stage) => {
                host.save(stage);
                *self = Self::at(stage);
            }
            Step::Revert(stage, cause) => {
                host.explain(cause);
                host.save(stage);
                *self = Self::at(stage);
            }
            Step::Wait => host.wait(),
            Step::Repeat => {
                host.wait();
                self.last = Last::Nothing;
            }
            Step::End => {}
        }
        !matches!(step, Step::End | Step::Finish(_))
    }
}

/// Runs the worker for the migration `name`:
///
/// 1. Detaches from the terminal, and waits for the migration's lock.
/// 2. Loads the migration's saved state.
/// 3. Takes the steps that [`decide::next`] chooses, until there are no more.
/// 4. Prints the result.
pub(super) fn run(kubectl: &Kubectl, name: &str) -> Result<ExitCode> {
    rustix::process::setsid()?;
    let _lock = record::wait_for_lock(name)?;
    let record = Migration::find(name)?.context("the migration has no record")?;
    relay::publish(record.path(record::PROGRESS)?);

    let mut worker = Worker::at(record.stage);
    let mut server = Server::new(kubectl, record);
    while worker.step(&mut server) {}
    server.conclude(worker.stage)?;
    Ok(ExitCode::SUCCESS)
}

/// Prints one line for the user. In the worker, it goes to the migration's log.
pub(super) fn say(text: &str) {
    output::note(&output::line(text));
}

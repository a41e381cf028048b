//! Backs up and restores the whole fleet, one workload's files, or a store.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`index`], [`directory`] | Define the backup format, and update a backup without damaging the previous one |
//! | [`objects`], [`hotkeys`], [`chart`] | Select the Kubernetes objects to save, and the Secret entries to omit |
//! | [`fleet`], [`save`] | Back up the fleet and each workload |
//! | [`host_paths`] | Report data that remains on the server |
//! | [`patterns`], [`loss`], [`contents`] | Decide which files to exclude, and when to keep a volume's earlier archive |
//! | [`plan`], [`rebuild`], [`start`], [`stages`] | Plan a restore, create held workloads with their data, and start them |
//! | [`obstacles`], [`placement`] | Check what a restored workload still needs before it can start |
//! | [`state`], [`restore_state`], [`store`] | Back up and restore a single volume or store |
//!
//! A restore records its progress in holds and annotations, so it can be repeated from any host. A Validator is created
//! only after its volumes are filled.

mod chart;
mod contents;
mod directory;
pub(crate) mod flags;
mod fleet;
mod host_paths;
mod hotkeys;
mod index;
mod loss;
mod objects;
mod obstacles;
mod patterns;
mod placement;
mod plan;
mod rebuild;
pub(crate) mod restore_state;
mod save;
pub(crate) mod stages;
mod start;
pub(crate) mod state;
pub(crate) mod store;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use self::directory::Directory;
pub(crate) use self::fleet::back_up;
use self::plan::{Plan, Step};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::operator;
use crate::cluster::wait::Timeout;
use crate::help::heading;
use crate::{host, output};

/// Annotation on a workload, PVC or Network that identifies the backup from which its data or store was restored.
const RESTORED_FROM: &str = "mycelium.network/restored-from";
/// The value of `RESTORED_FROM` while a restore is writing to a PVC or a store. It lets a repeated command overwrite
/// the partly restored data.
const IN_PROGRESS: &str = "in-progress";

#[derive(clap::Args, Default, PartialEq)]
#[command(next_help_heading = heading::FOR_ALL)]
pub(crate) struct BackupFlags {
    /// Stop a validator during its backup if its data cannot be copied while in use, as with Postgres. The validator is
    /// restarted afterwards, within about a minute if the backup is interrupted or killed.
    #[arg(long)]
    stop: bool,
    /// Delete the backups of validators, miners and stores that are no longer in the cluster.
    #[arg(long)]
    prune: bool,
    /// Do not fail if a validator has a writable hostPath volume. These volumes are never backed up, so copy them
    /// yourself.
    #[arg(long)]
    skip_host_paths: bool,
}

#[derive(clap::Args)]
#[command(next_help_heading = heading::FOR_ALL)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct RestoreFlags {
    /// Confirm that the old server is off, and start the restored validators and miners. Make sure that the old ones
    /// cannot run: a validator stops setting weights if a second copy is running. Not needed on the cluster that was
    /// backed up.
    #[arg(long)]
    old_server_is_off: bool,
    /// Directory to search for hotkeys. Default: ~/.bittensor/wallets.
    #[arg(long, value_name = "DIRECTORY")]
    wallets: Option<PathBuf>,
    /// Start with the newest git commit or image, instead of the version that wrote the data.
    #[arg(long)]
    newest: bool,
    /// Restore each validator's latest backup even if it is incomplete, instead of the last complete backup.
    #[arg(long)]
    incomplete: bool,
    /// Verify the backup and show the plan without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

impl RestoreFlags {
    /// Returns the name of the first of these flags that the user has passed.
    pub(crate) fn first_given(&self) -> Option<&'static str> {
        let Self { old_server_is_off, wallets, newest, incomplete, dry_run, yes } = self;
        let flags = [
            ("--old-server-is-off", *old_server_is_off),
            ("--wallets", wallets.is_some()),
            ("--newest", *newest),
            ("--incomplete", *incomplete),
            ("--dry-run", *dry_run),
            ("--yes", *yes),
        ];
        flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
    }
}

/// The arguments of `restore all`.
pub(crate) struct Request<'a> {
    pub(crate) names: Vec<String>,
    pub(crate) replace: bool,
    pub(crate) flags: &'a RestoreFlags,
    pub(crate) timeout: &'a Timeout,
}

/// The names of the workloads, stores and other parts whose backup or restore has failed so far. Each failure is
/// printed immediately, and work on other workloads continues.
#[derive(Default)]
struct Failures(Vec<String>);

impl Failures {
    fn check<T>(&mut self, subject: &str, result: Result<T>) -> Option<T> {
        if let Err(error) = &result {
            output::note(&format!("error: {subject}: {error:#}"));
            if !self.0.iter().any(|known| known == subject) {
                self.0.push(subject.into());
            }
        }
        result.ok()
    }

    fn finish(self, what: &str) -> Result<()> {
        ensure!(
            self.0.is_empty(),
            "the {what} is incomplete for {}: see the errors above, and repeat the command",
            self.0.join(", ")
        );
        Ok(())
    }
}

/// Prints a line of the summary. Errors are ignored, so that a closed terminal or pipe does not abort the work.
fn say(text: &str) {
    output::print(&(output::line(text) + "\n")).ok();
}

pub(crate) fn restore(kubectl: &Kubectl, path: &Path, request: &Request<'_>) -> Result<()> {
    let directory = Directory::open(path)?;
    operator::check_knows_holds(kubectl)?;
    let plan = Plan::make(kubectl, &directory, request)?;
    plan.show(request);
    plan.check()?;
    if request.flags.dry_run {
        return Ok(());
    }
    host::confirm(request.flags.yes)?;

    let (mut failures, mut restored) = (Failures::default(), Vec::new());
    failures.check(chart::SUBJECT, chart::restore(kubectl, &directory, request.flags.old_server_is_off));
    let mut filled = Vec::new();
    for workload in &plan.workloads {
        if failures.check(&workload.name, rebuild::run(&directory, workload, request, &mut filled)).is_none() {
            continue;
        }
        match workload.step {
            Step::Keep => {}
            Step::Recreate => say(&format!("{}: recreated, with the volumes that it had left", workload.name)),
            Step::Create | Step::Replace if workload.is_confirmed => say(&format!("{}: restored", workload.name)),
            Step::Create | Step::Replace => say(&format!("{}: restored, and suspended", workload.name)),
        }
        failures.check(&workload.name, hotkeys::check_present(&workload.keys));
        if workload.is_held {
            failures.check(&workload.name, obstacles::check(&directory, workload, request));
        }
        if workload.is_held && !failures.0.contains(&workload.name) {
            restored.push(workload);
        }
    }
    let (confirmed, unconfirmed): (Vec<_>, Vec<_>) = restored.into_iter().partition(|workload| workload.is_confirmed);
    start::run(&directory, &confirmed, request, &mut failures);
    if unconfirmed.iter().any(|workload| workload.should_run()) {
        let which = if confirmed.is_empty() { "Nothing was started" } else { "The others were not started" };
        say(&format!("{which}. Once no other server runs them, repeat this command with --old-server-is-off."));
    }
    failures.finish("restore")
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::RestoreFlags;

    fn first_given(line: &str) -> Option<&'static str> {
        let command = RestoreFlags::augment_args(Command::new("restore").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        RestoreFlags::from_arg_matches(&matches).unwrap().first_given()
    }

    #[test]
    fn each_flag_of_restore_all_is_named() {
        assert_eq!(first_given(""), None);
        assert_eq!(first_given("--wallets keys"), Some("--wallets"));
        for flag in ["--old-server-is-off", "--newest", "--incomplete", "--dry-run", "--yes"] {
            assert_eq!(first_given(flag), Some(flag));
        }
    }
}

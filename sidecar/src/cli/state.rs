//! `state`: copies the validator's data directory to and from the store. [`crate::checkpoint`] describes the design.

mod restore;
mod save;
mod sets;
mod switch;
mod transfer;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use sidecar_client::{Address, Client};
use sidecar_data::volume::directory::Directory;
use sidecar_data::{Exclusions, Settings};
use sidecar_util::escape;

use crate::args::DEFAULTS;
use crate::telemetry::{self, LogFormat};

/// Timeout for each request to the sidecar. It is longer than the sidecar's own timeout for the Raft group.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Exit code of an `import` or `restore-set` that has failed without changing the validator's files, so that the
/// validator may run again.
const UNCHANGED: i32 = 3;

/// Commands for the data directory. Only the operator and the plugin call the hidden ones.
#[derive(Debug, Subcommand)]
pub(crate) enum StateCommand {
    /// Restore the latest checkpoint, unless the directory is already up to date
    ///
    /// Run this command before each start of the validator or miner.
    Restore(StateArgs),
    /// Save a checkpoint whenever the directory changes, and a final one on SIGTERM
    ///
    /// Run this command alongside the validator or miner. The store replicates the checkpoints to the other replicas.
    Save(save::SaveArgs),
    /// Write the data and the git checkout to standard output as a .tar.gz archive
    ///
    /// The validator or miner can keep running, unless you pass --path.
    #[command(hide = true)]
    Export(transfer::ExportArgs),
    /// Replace or merge directories with those in a .tar.gz archive read from standard input
    ///
    /// Stop the validator or miner first.
    #[command(hide = true)]
    Import(transfer::ImportArgs),
    /// Save the files before an update, or restore them for a rollback
    ///
    /// Stop the validator or miner first.
    #[command(hide = true)]
    Switch(switch::SwitchArgs),
    /// List the file sets saved by updates, rollbacks and restores, as JSON
    #[command(hide = true)]
    Sets(VolumeArgs),
    /// Restore a saved file set, after saving the current files as another set
    ///
    /// Stop the validator or miner first.
    #[command(hide = true)]
    RestoreSet(sets::RestoreSetArgs),
}

/// The volume that a command works on.
#[derive(Debug, Args)]
pub(crate) struct VolumeArgs {
    /// Data directory of the validator or miner
    #[arg(long)]
    dir: PathBuf,
    /// Settings as JSON. The `exclude` field lists gitignore patterns for files to skip
    #[arg(long, env = Settings::VARIABLE, value_name = "JSON", default_value = "{}", value_parser = parse_settings)]
    settings: Settings,
}

fn parse_settings(text: &str) -> anyhow::Result<Settings> {
    let settings: Settings = serde_json::from_str(text)?;
    Exclusions::new(&settings.exclude)?;
    Ok(settings)
}

impl VolumeArgs {
    fn open(&self) -> anyhow::Result<Directory> {
        anyhow::ensure!(self.dir.is_dir(), "--dir: `{}` is not a directory: create or mount it", self.dir.display());
        Ok(Directory { root: self.dir.clone() })
    }
}

/// A failure that has left the validator's files complete and unchanged.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Unchanged(anyhow::Error);

/// Runs the steps of a command that come before it changes the validator's files, and marks their failure as
/// [`Unchanged`]. An interrupted exchange is completed first, unless this is a dry run.
fn prepare<T>(directory: &Directory, is_dry_run: bool, steps: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let was_complete = !directory.is_unfinished();
    let finished = if is_dry_run { Ok(()) } else { directory.finish().with_context(|| directory.unwritable()) };
    finished.and_then(|()| steps()).map_err(|error| if was_complete { Unchanged(error).into() } else { error })
}

/// Flags of `restore` and `save`.
#[derive(Debug, Args)]
pub(crate) struct StateArgs {
    #[command(flatten)]
    volume: VolumeArgs,
    /// Path to the sidecar's Unix socket
    #[arg(long, env = "MYCELIUM_SOCKET", default_value = DEFAULTS.socket)]
    socket: PathBuf,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    log_format: LogFormat,
}

impl StateArgs {
    /// Starts logging, and returns the data directory and a client for the sidecar.
    fn open(&self) -> anyhow::Result<(Directory, Client)> {
        telemetry::start(self.log_format, DEFAULTS.log, None)?;
        Ok((self.volume.open()?, Client::new(Address::Socket(self.socket.clone()), TIMEOUT)))
    }
}

pub(super) async fn run(command: StateCommand) -> anyhow::Result<()> {
    let result = match command {
        StateCommand::Restore(args) => restore::run(&args).await,
        StateCommand::Save(args) => save::run(&args).await,
        StateCommand::Export(args) => transfer::export(&args),
        StateCommand::Import(args) => transfer::import(&args),
        StateCommand::Switch(args) => switch::run(&args),
        StateCommand::Sets(args) => sets::list(&args),
        StateCommand::RestoreSet(args) => sets::restore(&args),
    };
    let Err(error) = result else { return Ok(()) };
    // Escape the error, because it can quote file names that the validator or an archive's author has chosen.
    let message = escape::line(&format!("{error:#}"));
    if error.is::<Unchanged>() {
        eprintln!("error: {message}");
        std::process::exit(UNCHANGED);
    }
    anyhow::bail!(message)
}

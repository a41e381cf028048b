//! `state`: copies the program's directory to the store and back. [`crate::checkpoint`] has the design.

mod pack;
mod restore;
mod save;
mod sets;
mod switch;
mod transfer;
mod unpack;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use sidecar_client::{Address, Client};
use sidecar_data::{Exclusions, Settings};

use crate::args::DEFAULTS;
use crate::checkpoint::directory::Directory;
use crate::telemetry::{self, LogFormat};

/// Time for one response: longer than the sidecar waits for the group.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Commands for the program's directory.
#[derive(Debug, Subcommand)]
pub(crate) enum StateCommand {
    /// Put the newest checkpoint into the directory, unless the directory is as new. Run this before each start of the program
    Restore(StateArgs),
    /// Save a checkpoint whenever the directory has changed, and a last one on SIGTERM. Run this beside the program
    Save(save::SaveArgs),
    /// Write the data and the git checkout to the standard output, as .tar.gz. The program may run
    Export(transfer::ExportArgs),
    /// Replace the directories that a .tar.gz from the standard input covers. The program must not run
    Import(transfer::ImportArgs),
    /// Add the files of a .tar.gz of any size from the standard input to the directory. The program must not run
    Unpack(unpack::UnpackArgs),
    /// Write the files that have changed since a time to the standard output, as .tar.gz of any size. The program must not run
    Pack(pack::PackArgs),
    /// Copy the files before newer code starts, or give the copy back to the old code. The program must not run
    Switch(switch::SwitchArgs),
    /// List the sets of files that updates, rollbacks and restores have saved, as JSON
    Sets(VolumeArgs),
    /// Save the current files as a set, and restore another set. The program must not run
    RestoreSet(sets::RestoreSetArgs),
}

/// The volume that a command works on.
#[derive(Debug, Args)]
pub(crate) struct VolumeArgs {
    /// Directory of the program
    #[arg(long)]
    dir: PathBuf,
    /// Settings as JSON. Its field `exclude` is a list of gitignore patterns for files to leave out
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

/// Flags of `restore` and `save`.
#[derive(Debug, Args)]
pub(crate) struct StateArgs {
    #[command(flatten)]
    volume: VolumeArgs,
    /// Unix socket of the sidecar
    #[arg(long, env = "MYCELIUM_SOCKET", default_value = DEFAULTS.socket)]
    socket: PathBuf,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    log_format: LogFormat,
}

impl StateArgs {
    /// Starts the log.
    fn open(&self) -> anyhow::Result<(Directory, Client)> {
        telemetry::start(self.log_format, DEFAULTS.log, None)?;
        Ok((self.volume.open()?, Client::new(Address::Socket(self.socket.clone()), TIMEOUT)))
    }
}

pub(super) async fn run(command: StateCommand) -> anyhow::Result<()> {
    match command {
        StateCommand::Restore(args) => restore::run(&args).await,
        StateCommand::Save(args) => save::run(&args).await,
        StateCommand::Export(args) => transfer::export(&args),
        StateCommand::Import(args) => transfer::import(&args),
        StateCommand::Unpack(args) => unpack::run(&args),
        StateCommand::Pack(args) => pack::run(&args),
        StateCommand::Switch(args) => switch::run(&args),
        StateCommand::Sets(args) => sets::list(&args),
        StateCommand::RestoreSet(args) => sets::restore(&args),
    }
}

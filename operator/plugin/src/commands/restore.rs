//! `restore`: streams a local file into a workload's state volume or into the store.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};

use crate::backup::flags::Transfer;
use crate::backup::restore_state::{self, Origin, has_files, open};
use crate::backup::{self, store};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::Target;
use crate::help::heading;
use crate::volume::transfer::Data;

/// Restore the whole fleet, one validator's or miner's data, or a store.
///
/// If the backup is corrupt, the command fails without changing anything.
///
/// `restore all` verifies the backup, shows a plan, and recreates all validators and miners, or only those that you
/// name. Each starts with the git commit or image that wrote its data. If the backup comes from another cluster, they
/// remain suspended until you run the command again with --old-server-is-off. If only the resource was deleted, it is
/// recreated and its volumes are not changed, unless you pass --replace.
///
/// `restore state` stops the validator or miner, replaces the directories contained in the archive, and starts it
/// again. FILE can be any .tar.gz archive of a directory. If an imported validator or miner is still waiting for its
/// data, the restore triggers the first start, and the archive must not contain a wallet key. After an
/// interruption, the validator or miner stays stopped until you repeat the command.
///
/// `restore store` restores a snapshot while all validators keep running.
///
/// The command needs the same permissions as `backup`. Run `restore all` as a cluster administrator.
#[derive(clap::Args)]
#[command(override_usage = "kubectl mycelium restore all [OPTIONS] <DIRECTORY> [NAME]...
       kubectl mycelium restore state|store [OPTIONS] <NAME> <FILE>
       kubectl mycelium restore state [OPTIONS] <NAME> --from <SET>")]
#[command(after_help = "Examples:
  # On a new server, recreate all validators and miners without starting them
  kubectl mycelium restore all ~/mycelium-backup

  # Start them once the old server is off
  kubectl mycelium restore all ~/mycelium-backup --old-server-is-off

  # Replace one validator's files from an archive
  kubectl mycelium restore state val-1 scores.tar.gz --replace

  # Restore the files that a rollback moved aside
  kubectl mycelium restore state val-1 --from aside

  # Restore a snapshot into an empty store
  kubectl mycelium restore store val-1 store.db")]
pub(crate) struct Args {
    #[command(flatten)]
    transfer: Transfer,
    /// With `state` or `store`, the local file to restore from. With `all`, the validators and miners to restore
    /// (default: all of them).
    #[arg(value_name = "FILE|NAME")]
    operands: Vec<PathBuf>,
    /// Restore this saved file set instead of an archive. The current files are saved first. `history --files` lists
    /// the sets.
    #[arg(long, value_name = "SET", help_heading = heading::FOR_STATE)]
    from: Option<String>,
    /// Overwrite existing files or store keys. Without this flag, the destination must be empty.
    #[arg(long)]
    replace: bool,
    /// Restore a file or directory that was wrongly detected as a wallet key.
    #[arg(long, value_name = "PATH", value_delimiter = ',', help_heading = heading::FOR_STATE)]
    not_a_key: Vec<String>,
    #[command(flatten)]
    fleet: backup::RestoreFlags,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let transfer = &args.transfer;
    ensure!(args.from.is_none() || transfer.data == Data::State, "--from only works with `restore state`: remove it");
    if transfer.data == Data::All {
        let names: Vec<_> = args.operands.iter().map(|name| name.to_string_lossy().into_owned()).collect();
        let request = backup::Request { names, replace: args.replace, flags: &args.fleet, timeout: &transfer.timeout };
        return backup::restore(kubectl, Path::new(&transfer.name), &request);
    }
    if let Some(flag) = args.fleet.first_given() {
        bail!("{flag} only works with `restore all`: remove it");
    }
    let state = |origin| restore_state::run(kubectl, transfer, origin, args.replace, &args.not_a_key);
    let file = match (&args.operands[..], &args.from) {
        ([file], None) => file,
        ([], Some(set)) => {
            return state(Origin::Set(set))?.say(&format!(
                "restored from the set `{set}`, and its previous files are saved in the set `before-restore`"
            ));
        }
        _ => bail!("name one local file to restore, or pass --from with a saved set"),
    };
    let name = file.display();
    ensure!(file.is_file(), "`{name}` is not a file: enter the name of a backup, or pass --from for a saved set");
    ensure!(
        transfer.data.is_whole(&open(file)?)?,
        "`{name}` is damaged, incomplete, or not a backup of this kind: `state` takes a .tar.gz, \
         and `store` a snapshot"
    );
    if transfer.data == Data::State {
        ensure!(
            has_files(open(file)?)?,
            "`{name}` has no files, so it would only empty the volume: name another archive"
        );
        return state(Origin::Archive(file))?.say(&format!("restored from {name}"));
    }
    let target = Target::find(kubectl, &transfer.name)?;
    store::restore(&target, open(file)?, args.replace)?;
    target.say(&format!("restored from {name}"))
}

//! `backup`: streams a workload's files or a store snapshot to a local file.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::backup::flags::Transfer;
use crate::backup::{self, state, store};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::space::Space;
use crate::cluster::storage;
use crate::cluster::target::Target;
use crate::host::local_file::LocalFile;
use crate::output;
use crate::volume::pod::{Purpose, VolumePod};
use crate::volume::transfer::{Data, Download};

/// Back up the whole fleet, one validator's or miner's data, or a store.
///
/// Validators and miners keep running during a backup, unless you pass --stop.
///
/// `backup all` saves data, resources, revisions, Secrets, stores and chart values, but not hotkeys. It covers all
/// namespaces unless you select one with -n. To update a backup, run the command again with the same directory. If any
/// part is incomplete, the command keeps the last complete copy and exits with code 1.
///
/// `backup state` and `backup store` write a single file with mode 0600. The file only appears under its final name
/// once it is complete. If `backup state` cannot copy all data, it fails and leaves an existing file unchanged.
///
/// The command needs permission to exec in pods. For files, it also needs permission to create, list and delete pods,
/// get PVCs, and get, create and patch ConfigMaps. Run `backup all` as a cluster administrator.
#[derive(clap::Args)]
#[command(override_usage = "kubectl mycelium backup all [OPTIONS] <DIRECTORY>
       kubectl mycelium backup state|store [OPTIONS] <NAME> <FILE>")]
#[command(after_help = "Examples:
  # Back up everything except hotkeys, stopping validators where necessary
  kubectl mycelium backup all ~/mycelium-backup --stop

  # Back up one validator's files
  kubectl mycelium backup state val-1 scores.tar.gz

  # Save a store snapshot, overwriting the previous file
  kubectl mycelium backup store val-1 store.db --force")]
pub(crate) struct Args {
    #[command(flatten)]
    transfer: Transfer,
    /// With `state` or `store`, the local file to write.
    file: Option<PathBuf>,
    /// Overwrite an existing file. With `all`, accept the losses of data that an earlier backup has reported, and
    /// discard the archives that were kept for them.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    space: Space,
    #[command(flatten)]
    fleet: backup::BackupFlags,
}

pub(super) fn run(kubectl: &Kubectl, Args { transfer, file, force, space, fleet }: &Args) -> Result<()> {
    if transfer.data == Data::All {
        ensure!(file.is_none(), "`backup all` takes only a directory: to select a namespace, pass -n");
        return backup::back_up(kubectl, Path::new(&transfer.name), fleet, *force, *space, &transfer.timeout);
    }
    ensure!(
        *fleet == backup::BackupFlags::default(),
        "--stop, --prune and --skip-host-paths only work with `backup all`: remove them"
    );
    let file =
        file.as_ref().context("the name of the local file is missing: add it after the name of the validator")?;
    let target = Target::find(kubectl, &transfer.name)?;
    if transfer.data == Data::State {
        storage::check_scores_are_on_volume(&target)?;
    }
    // Only check that the file can be created, so that Ctrl-C while waiting for the pod does not leave a partial file.
    drop(LocalFile::create(file, *force)?);
    let volume =
        (transfer.data == Data::State).then(|| VolumePod::of_state(&target, Purpose::Archive, &transfer.timeout));
    let (volume, backup) = (volume.transpose()?, LocalFile::create(file, *force)?);
    let reserve = space.reserve_at(kubectl, file, [&target.workload])?;
    let activity = &format!("{}: saving to {}", target.workload.reference(), file.display());
    let download = Download { file: backup.file(), reserve, activity };
    let omissions = match volume {
        Some(volume) => state::save(&target, &volume, transfer, download, file)?,
        None => store::save(&target, download).map(|()| Vec::new())?,
    };
    let bytes = backup.finish()?;
    for omission in &omissions {
        output::note(&output::line(&format!("warning: {omission}")));
    }
    target.say(&format!("saved to {} ({bytes} bytes)", file.display()))
}

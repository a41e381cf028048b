//! `restore`: streams a local file into a workload's state volume or into the store.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::conditions::UP_TO_DATE;
use crds::v1alpha1::files::DATA_VOLUME;
use flate2::read::MultiGzDecoder;
use serde_json::json;
use sidecar_data::{INTERNAL, SOURCE, for_each_tar_entry};

use crate::backup::flags::Transfer;
use crate::backup::{self, store};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::pod_spec::{spec, state_volume};
use crate::cluster::suspension::{PAUSED, STOPPED};
use crate::cluster::target::Target;
use crate::cluster::{first_start, state_gate, storage};
use crate::help::heading;
use crate::output;
use crate::volume::pod::VolumePod;
use crate::volume::transfer::{Data, upload};

/// Restore the whole fleet, one validator's or miner's data, or a store.
///
/// If the backup is corrupt, the command fails without changing anything.
///
/// `restore all` verifies the backup, shows a plan, and recreates all validators and miners, or only those that you
/// name. They remain suspended until you run the command again with --old-server-is-off. Each then starts with the git
/// commit or image that wrote its data.
///
/// `restore state` stops the validator or miner, replaces the directories contained in the archive, and starts it
/// again. FILE can be any .tar.gz archive of a directory. If an imported validator or miner is still waiting for its
/// data, the restore triggers the first start, and the archive must not contain a wallet key.
///
/// `restore store` restores a snapshot while all validators keep running.
#[derive(clap::Args)]
#[command(override_usage = "kubectl mycelium restore all [OPTIONS] <DIRECTORY> [NAME]...
       kubectl mycelium restore state|store [OPTIONS] <NAME> <FILE>
       kubectl mycelium restore state [OPTIONS] <NAME> --from <SET>")]
#[command(after_help = "Examples:
  # Recreate all validators and miners without starting them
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

/// The source of the files for `restore state`.
#[derive(Clone, Copy)]
enum Origin<'a> {
    Archive(&'a Path),
    Set(&'a str),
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
    let file = match (&args.operands[..], &args.from) {
        ([file], None) => file,
        ([], Some(set)) => {
            let target = Target::find(kubectl, &transfer.name)?;
            state(&target, Origin::Set(set), args)?;
            return target.say(&format!(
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
    let target = Target::find(kubectl, &transfer.name)?;
    if transfer.data == Data::State {
        ensure!(
            has_files(open(file)?)?,
            "`{name}` has no files, so it would only empty the volume: name another archive"
        );
        state(&target, Origin::Archive(file), args)?;
    } else {
        store::restore(&target, open(file)?, args.replace)?;
    }
    target.say(&format!("restored from {name}"))
}

fn state(target: &Target, origin: Origin<'_>, args: &Args) -> Result<()> {
    let timeout = &args.transfer.timeout;
    let is_first = state_gate::is_closed(&target.kubectl, &target.workload)?;
    let mut target = target.clone();
    if is_first && let Origin::Archive(file) = origin {
        first_start::refuse_keys(open(file)?, &args.not_a_key)?;
        // A suspended workload would never get a pod.
        if !target.workload.is_suspended() {
            target = first_start::until_scheduled(&target, timeout)?;
        }
    }
    if is_first || !target.workload.is_suspended() {
        target.check_managed()?;
        target.check_hotkey_is_settled()?;
    }
    let volume = VolumePod::start(&target, timeout)?;
    let limit = args.transfer.limit();
    let import = |flags: &[&str]| match origin {
        Origin::Archive(file) => {
            let command = with_replace(&[&["import", limit.as_str()], flags].concat(), args.replace);
            let verb = if flags.is_empty() { "restoring" } else { "checking" };
            let activity = format!("{}: {verb} {}", target.workload.reference(), file.display());
            upload(open(file)?, &activity, |input| volume.state(&command, Some(input), Stdio::null()))
        }
        Origin::Set(set) => volume.state(&[&["restore-set", "--set", set], flags].concat(), None, Stdio::null()),
    };
    import(&["--dry-run"])?;
    let claim = storage::data_claims(&target)?.remove(DATA_VOLUME);
    let replace = || -> Result<()> {
        target.until_stopped(timeout)?;
        import(&[])?;
        // Only mark the PVC for an archive. A saved set comes from the same volume, so it cannot contain an earlier
        // PVC's data.
        if let (Origin::Archive(_), Some(claim)) = (origin, &claim) {
            storage::mark_filled(&target, claim);
        }
        Ok(())
    };

    let name = target.workload.reference();
    if target.workload.is_suspended() {
        output::note(&format!("{name} stays suspended: `kubectl mycelium start {name}` resumes it"));
        return replace();
    }
    output::note(&format!(
        "suspending {name}. If you interrupt this command, run `kubectl mycelium start {name} --force`"
    ));
    let annotations = json!({ STOPPED: null, PAUSED: null });
    target.patch_workload(&json!({ "metadata": { "annotations": annotations }, "spec": { "suspend": true } }))?;
    let mut imported = replace();
    if is_first && imported.is_ok() {
        imported = first_start::allow(&target);
    }
    let resumed = target.patch_workload(&json!({ "spec": { "suspend": null } }));
    drop(volume);
    resumed.with_context(|| format!("{name} is still suspended: run `kubectl mycelium start {name} --force`"))?;
    imported?;
    output::note("the files are restored");
    let pod = target.until_ready(timeout, UP_TO_DATE, |_, pod| Ok(target.is_other(pod)))?;
    ensure!(
        target.pod.is_none() || state_volume(spec(&pod)?) == state_volume(spec(target.pod()?)?),
        "a failover switched the pod to another volume during the restore: run the command again"
    );
    Ok(())
}

/// Returns whether an archive contains a file that a restore would write.
fn has_files(archive: File) -> Result<bool> {
    let mut found = false;
    for_each_tar_entry(MultiGzDecoder::new(archive), |entry| {
        let name = entry.path()?;
        let path = name.strip_prefix(".").unwrap_or(&name);
        found |= !entry.header().entry_type().is_dir() && (!path.starts_with(INTERNAL) || path.starts_with(SOURCE));
        anyhow::Ok(())
    })?;
    Ok(found)
}

fn open(file: &Path) -> Result<File> {
    File::open(file).with_context(|| format!("cannot read `{}`", file.display()))
}

fn with_replace<'a>(words: &[&'a str], replace: bool) -> Vec<&'a str> {
    words.iter().copied().chain(replace.then_some("--replace")).collect()
}

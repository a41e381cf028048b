//! `restore state`: replaces the files on one workload's state volume.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::conditions::UP_TO_DATE;
use flate2::read::MultiGzDecoder;
use sidecar_data::{INTERNAL, SOURCE, for_each_tar_entry};

use super::flags::Transfer;
use crate::cluster::control::{Control as _, Seen};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::pod_spec::{spec, state_volume};
use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::migrate::first_start;
use crate::output;
use crate::volume::pod::{Purpose, VolumePod};
use crate::volume::transfer::upload;
use crate::volume::{self, Afterwards};

/// The source of the files for `restore state`.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    Archive(&'a Path),
    Set(&'a str),
}

/// Checks the files while the workload still runs, replaces them under a hold, and waits until it runs again.
pub(crate) fn run(
    kubectl: &Kubectl,
    transfer: &Transfer,
    origin: Origin<'_>,
    replace: bool,
    not_a_key: &[String],
) -> Result<Target> {
    let timeout = &transfer.timeout;
    let mut target = Target::find_for_hold(kubectl, &transfer.name, timeout)?;
    let holds = target.read_holds()?.holds;
    let is_suspended = target.workload.is_suspended();
    if Seen::of(&target).is_waiting(&holds)
        && let Origin::Archive(file) = origin
    {
        first_start::refuse_keys(open(file)?, not_a_key)?;
        // The pod decides on which Kubernetes node the volume is created.
        if !is_suspended && holds.holds.iter().all(|hold| hold.reason.has_placeholder()) {
            target = first_start::until_scheduled(&target, timeout)?;
        }
    }
    if !is_suspended {
        target.check_managed()?;
        target.check_hotkey_is_settled()?;
    }

    let pod = VolumePod::of_state(&target, Purpose::Write, timeout)?;
    let (name, limit) = (target.workload.reference(), transfer.limit());
    let import = |flags: &[&str]| match origin {
        Origin::Archive(file) => {
            let mut command = [&["import", limit.as_str()], flags].concat();
            if replace {
                command.push("--replace");
            }
            let verb = if flags.is_empty() { "restoring" } else { "checking" };
            let activity = format!("{name}: {verb} {}", file.display());
            upload(open(file)?, &activity, |input| pod.state(&command, Some(input), Stdio::null()))
        }
        Origin::Set(set) => pod.state(&[&["restore-set", "--set", set], flags].concat(), None, Stdio::null()),
    };
    import(&["--dry-run"])?;
    output::note(&format!(
        "stopping {name}. If you interrupt this command, it stays stopped until you repeat the command"
    ));
    volume::replace(&target, &pod.name, timeout, Afterwards::Nothing, || import(&[]))?;
    output::note("the files are restored");

    if let Some(new) = target.until_released(timeout, UP_TO_DATE)?
        && let Some(old) = &target.pod
    {
        let old = state_volume(spec(old)?);
        ensure!(
            old.is_none() || old == state_volume(spec(&new)?),
            "a failover switched the pod to another volume during the restore: run the command again"
        );
    }
    Ok(target)
}

/// Completes the exchange of files in which a restore was interrupted, if there is one. The state volume then has
/// either all of the old files or all of the new ones.
pub(crate) fn settle(target: &Target, timeout: &Timeout) -> Result<()> {
    if !target.workload.has_state() {
        return Ok(());
    }
    let pod = VolumePod::of_state(target, Purpose::Write, timeout)?;
    pod.state(&["switch"], None, Stdio::null()).context("cannot complete the interrupted restore")
}

/// Returns whether an archive contains a file that a restore would write.
pub(crate) fn has_files(archive: File) -> Result<bool> {
    let mut found = false;
    for_each_tar_entry(MultiGzDecoder::new(archive), |entry| {
        let name = entry.path()?;
        let path = name.strip_prefix(".").unwrap_or(&name);
        found |= !entry.header().entry_type().is_dir() && (!path.starts_with(INTERNAL) || path.starts_with(SOURCE));
        anyhow::Ok(())
    })?;
    Ok(found)
}

pub(crate) fn open(file: &Path) -> Result<File> {
    File::open(file).with_context(|| format!("cannot read `{}`", file.display()))
}

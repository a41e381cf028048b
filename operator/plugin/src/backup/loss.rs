//! Detects volumes that have lost their data, so that their last good archive is not replaced.
//!
//! A validator that starts on an empty volume writes fresh scores within minutes, so checking for an empty volume is
//! not enough. A volume also counts as lost if it has a different PVC that no restore, copy or checkpoint has filled,
//! or if a checkpoint has filled it with less than the archive contains. It remains lost until the user restores it, or
//! passes `--force` after a backup has reported the loss.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use sidecar_data::{Area, ExportReport, Reason, Takeover};

use super::directory::Directory;
use super::index::{Backups, Cause, Loss, Saved, Volume};
use super::{RESTORED_FROM, contents, patterns};
use crate::cluster::storage::{FILLED_AT, FOUND_EMPTY_AT};
use crate::cluster::workload::Workload;
use crate::output;

/// The state in which a backup found a volume.
#[derive(Clone, Default)]
pub(super) struct Found {
    pub(super) claim_uid: Option<String>,
    pub(super) filled_at: Option<String>,
    created: Timestamp,
    has_data: bool,
    takeovers: Vec<Takeover>,
}

impl Found {
    pub(super) fn new(claim: &ObjectMeta, report: &ExportReport) -> Self {
        Self {
            claim_uid: claim.uid.clone(),
            filled_at: claim.annotations.as_ref().and_then(|all| all.get(FILLED_AT)).cloned(),
            created: claim.creation_timestamp.as_ref().map(|time| time.0).unwrap_or_default(),
            has_data: !report.data_files.is_empty() || report.skipped.iter().any(|one| one.reason != Reason::Key),
            takeovers: report.takeovers.clone(),
        }
    }

    fn takeovers_since(&self, time: Timestamp) -> Vec<Takeover> {
        let time_ms = u64::try_from(time.as_millisecond()).unwrap_or_default();
        self.takeovers.iter().filter(|takeover| takeover.time_ms > time_ms).cloned().collect()
    }
}

/// Carries the earlier archive of each lost volume over into the new backup. `found` is keyed by volume name.
///
/// With `force`, the losses that an earlier backup has reported are accepted instead. Returns their descriptions.
pub(super) fn keep_archives(
    directory: &Directory,
    earlier: &Backups,
    workload: &Workload,
    found: &BTreeMap<String, Found>,
    new: &mut Saved,
    force: bool,
) -> Vec<String> {
    let mut accepted = Vec::new();
    // The incomplete backup is newer and comes last, so its archives take precedence.
    let mut latest = BTreeMap::new();
    for saved in earlier.all() {
        latest.extend(saved.volumes.iter().map(|(name, volume)| (name, (volume, saved.time))));
    }
    for (name, (volume, saved_at)) in latest {
        let archive_time = volume.loss.as_ref().map_or(saved_at, |loss| loss.archive_time);
        let is_restored = workload.annotation(RESTORED_FROM) == Some(&saved_at.to_string());
        // The user may have renamed the volume in the template.
        let same_claim = || found.values().find(|now| now.claim_uid == volume.claim_uid);
        let now = found.get(name).or_else(same_claim);
        let exclude = patterns::of_volume(workload, name);
        let versions = || earlier.all().filter_map(|saved| saved.volumes.get(name));
        // An unreadable archive is assumed to have more than the volume.
        let has_more = |takeovers: &[Takeover]| {
            let lost = |version: &Volume| contents::lost_file(directory.read(&version.archive)?, takeovers, &exclude);
            versions().any(|version| !matches!(lost(version), Ok(None)))
        };
        let Some(cause) = cause(volume, archive_time, is_restored, now, has_more) else { continue };
        if !versions().any(|version| has_wanted_files(directory, version, &exclude)) {
            continue;
        }
        if force && volume.loss.as_ref().is_some_and(|reported| reported.cause == cause) {
            let time = output::time(archive_time);
            accepted.push(format!("{}. Its archive from {time} is no longer kept", cause.describe(name)));
            continue;
        }

        let complete = earlier.complete.as_ref().and_then(|saved| saved.volumes.get(name));
        if complete.is_none_or(|complete| complete.archive.sha256 != volume.archive.sha256) {
            new.problems.push(format!("the archive that is kept for the volume `{name}` is from an incomplete backup"));
        } else if cause == Cause::Missing {
            new.problems.push(format!("the volume `{name}` is missing"));
        }
        // Record the current `filled_at`, so that only a later restore clears the loss.
        let filled_at = now.map_or(&volume.filled_at, |now| &now.filled_at).clone();
        new.volumes
            .insert(name.clone(), Volume { filled_at, loss: Some(Loss { cause, archive_time }), ..volume.clone() });
    }
    accepted
}

/// Fails if `file` is an archive of `backup state` from before the volume lost its data. Such an archive records
/// neither its PVC nor its time, so the file's modification time is used.
pub(crate) fn check_replacement(
    file: &Path,
    claim: &ObjectMeta,
    report: &ExportReport,
    exclude: &[String],
) -> Result<()> {
    const FIX: &str = "restore it, or rename or delete it to accept the loss";
    let Ok(archive) = File::open(file) else { return Ok(()) };
    let (archive_time, name) = (Timestamp::try_from(archive.metadata()?.modified()?)?, file.display());
    let found_empty = claim.annotations.as_ref().and_then(|all| all.get(FOUND_EMPTY_AT)?.parse::<Timestamp>().ok());
    if found_empty.is_some_and(|time| time > archive_time) {
        bail!("the volume was found empty after `{name}` was saved, so that archive is kept: {FIX}");
    }
    let now = Found::new(claim, report);
    let takeovers = now.takeovers_since(archive_time);
    if takeovers.is_empty() {
        if now.created > archive_time && now.filled_at.is_none() {
            bail!("the volume's PVC was replaced after `{name}` was saved, so that archive is kept: {FIX}");
        }
        return Ok(());
    }
    let lost = contents::lost_file(archive, &takeovers, exclude);
    if let Some(path) = lost.with_context(|| format!("cannot compare `{name}` with the volume: rename or delete it"))? {
        let path = output::line(&path.to_string_lossy());
        bail!(
            "the validator started from a checkpoint that lacked `{path}` as `{name}` has it, so that archive is kept: {FIX}"
        );
    }
    Ok(())
}

/// Returns why a volume counts as lost, or `None` if it is intact. `is_restored` says whether `restore all` restored
/// the workload from the earlier backup, and `has_more` whether the archive has data that some takeovers have lost.
fn cause(
    earlier: &Volume,
    archive_time: Timestamp,
    is_restored: bool,
    now: Option<&Found>,
    has_more: impl Fn(&[Takeover]) -> bool,
) -> Option<Cause> {
    let Some(now) = now else { return Some(Cause::Missing) };
    let is_same_claim = match &earlier.claim_uid {
        Some(_) => now.claim_uid == earlier.claim_uid,
        // Version 1 backups did not record the PVC, and version 1 restores did not annotate it.
        None => now.created <= archive_time || is_restored,
    };
    let is_filled = now.filled_at.is_some() && now.filled_at != earlier.filled_at;
    let known = earlier.loss.as_ref().map(|loss| loss.cause);
    if !now.has_data {
        return Some(if is_same_claim { Cause::Emptied } else { Cause::Replaced });
    }
    // A restore clears the list of takeovers, so these came after it.
    let takeovers = now.takeovers_since(archive_time);
    if takeovers.is_empty() && is_filled {
        return None;
    }
    if known == Some(Cause::Emptied) && !is_filled {
        return known;
    }
    if takeovers.is_empty() {
        return if is_same_claim { None } else { Some(Cause::Replaced) };
    }
    // A takeover does not clear an earlier loss, because its checkpoint only contains the scores written since.
    if matches!(known, Some(Cause::Replaced | Cause::Missing)) && !is_filled {
        return Some(Cause::Replaced);
    }
    has_more(&takeovers).then_some(Cause::Takeover)
}

/// Returns whether an archive contains data that the current patterns do not exclude. An unreadable archive is assumed
/// to contain such data.
fn has_wanted_files(directory: &Directory, volume: &Volume, exclude: &[String]) -> bool {
    // Ignore `Area::Replaced`, because the installer empties that directory after a rollback.
    let areas = volume.data_files.iter().filter(|(area, _)| **area != Area::Replaced);
    let files: u64 = areas.map(|(_, count)| count).sum();
    if files == 0 || exclude.is_empty() {
        return files > 0;
    }
    let excluded = directory.read(&volume.archive).and_then(|archive| contents::count_excluded(archive, exclude));
    !excluded.is_ok_and(|excluded| excluded >= files)
}

impl Cause {
    fn describe(self, volume: &str) -> String {
        let event = match self {
            Self::Emptied => "has disappeared",
            Self::Replaced => "has disappeared, because its PVC was replaced",
            Self::Missing => "has disappeared, because the volume is missing",
            Self::Takeover => "comes from a checkpoint that was incomplete or outdated",
        };
        format!("the data on the volume `{volume}` {event}")
    }
}

impl Loss {
    /// Describes the loss, and says which archive is kept.
    pub(super) fn describe(&self, volume: &str) -> String {
        format!("{}. Its archive from {} is kept", self.cause.describe(volume), output::time(self.archive_time))
    }

    pub(super) fn fix(&self) -> &'static str {
        match self.cause {
            Cause::Emptied => {
                "restore it, or repeat the command with --force to discard it. If the volume is often empty, add its files to spec.state.exclude"
            }
            Cause::Takeover => {
                "restore it, or repeat the command with --force to discard it. If the checkpoint only lacked files that \
                 the validator downloads again, add them to spec.state.exclude"
            }
            Cause::Replaced | Cause::Missing => "restore it, or repeat the command with --force to discard it",
        }
    }
}

#[cfg(test)]
mod tests;

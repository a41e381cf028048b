//! Detects volumes that have lost their data, so that their last good archive is not replaced.
//!
//! A validator that starts on an empty volume writes fresh scores within minutes, so checking for an empty volume is
//! not enough. Unless a restore or migration has filled it, a volume also counts as lost if its [`Origin`] names other
//! data than the archive, if it has a different PVC that no checkpoint has filled, or if a checkpoint has filled it
//! with less than the archive contains. It remains lost until the user restores it, or passes `--force` after a backup
//! has reported the loss.

mod legacy;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use sidecar_data::volume::origin::{Origin, Source};
use sidecar_data::{Area, ExportReport, Takeover};

use super::directory::Directory;
use super::index::{Backups, Cause, Loss, Saved, StoredFile, Volume};
use super::{RESTORED_FROM, contents, patterns};
use crate::cluster::workload::Workload;
use crate::output;

/// The state in which a backup found a volume.
#[derive(Clone, Default)]
pub(super) struct Found {
    claim_uid: Option<String>,
    created: Timestamp,
    /// When a restore or migration last filled the volume.
    filled_at: Option<Timestamp>,
    has_data: bool,
    origin: Option<Origin>,
}

impl Found {
    pub(super) fn new(claim: &ObjectMeta, report: &ExportReport) -> Self {
        Self {
            claim_uid: claim.uid.clone(),
            created: claim.creation_timestamp.as_ref().map_or_default(|time| time.0),
            filled_at: legacy::filled_at(claim).max(report.origin.as_ref().and_then(filled_at)),
            has_data: report.has_data(),
            origin: report.origin.clone(),
        }
    }

    /// Returns the index entry for a new archive of the volume.
    pub(super) fn to_volume(&self, archive: StoredFile, report: &ExportReport) -> Volume {
        Volume {
            archive,
            data_files: report.data_files.clone(),
            data_bytes: report.data_bytes,
            claim_uid: self.claim_uid.clone(),
            origin_id: self.origin_id().map(String::from),
            filled_at: self.filled_at.map(|time| time.to_string()),
            loss: None,
        }
    }

    fn origin_id(&self) -> Option<&str> {
        self.origin.as_ref()?.id.as_deref()
    }

    /// Returns when the volume was last found empty.
    fn empty_at(&self) -> Option<Timestamp> {
        self.origin.as_ref().filter(|origin| origin.source == Source::FreshStart).map(|origin| time(origin.time_ms))
    }

    /// Returns whether a restore or migration after `earlier` has provided the present data.
    fn is_filled_after(&self, earlier: Option<Timestamp>) -> bool {
        self.filled_at > earlier && self.filled_at > self.empty_at()
    }

    /// Returns whether the volume's data is known not to continue that of an archive. `origin_id` is `None` for an
    /// archive from before volumes had a record.
    fn has_other_data(&self, origin_id: Option<&str>, archive_time: Timestamp) -> bool {
        let Some(origin) = &self.origin else { return false };
        match origin_id {
            Some(_) => origin.source != Source::Checkpoint && self.origin_id() != origin_id,
            None => self.empty_at() > Some(archive_time),
        }
    }

    fn takeovers_since(&self, since: Timestamp) -> Vec<Takeover> {
        let all = self.origin.iter().flat_map(|origin| &origin.takeovers);
        all.filter(|takeover| time(takeover.time_ms) > since).cloned().collect()
    }
}

fn time(milliseconds: u64) -> Timestamp {
    i64::try_from(milliseconds).ok().and_then(|it| Timestamp::from_millisecond(it).ok()).unwrap_or(Timestamp::MAX)
}

fn filled_at(origin: &Origin) -> Option<Timestamp> {
    matches!(origin.source, Source::Archive | Source::Migration).then(|| time(origin.time_ms))
}

impl Volume {
    fn filled_time(&self) -> Option<Timestamp> {
        self.filled_at.as_ref()?.parse().ok()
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
        let filled_at = now.and_then(|now| now.filled_at).max(volume.filled_time()).map(|time| time.to_string());
        new.volumes
            .insert(name.clone(), Volume { filled_at, loss: Some(Loss { cause, archive_time }), ..volume.clone() });
    }
    accepted
}

/// Fails if `file` is an archive of `backup state` from before the volume lost its data. The archive's origin record
/// identifies its data. If it has none, the file's modification time is compared with the volume's history.
pub(crate) fn check_replacement(
    file: &Path,
    claim: &ObjectMeta,
    report: &ExportReport,
    exclude: &[String],
) -> Result<()> {
    const FIX: &str = "restore it, or rename or delete it to accept the loss";
    let Ok(archive) = File::open(file) else { return Ok(()) };
    let (archive_time, name) = (Timestamp::try_from(archive.metadata()?.modified()?)?, file.display());
    let (archived, now) = (contents::origin(archive), Found::new(claim, report));
    let origin_id = archived.as_ref().and_then(|origin| origin.id.as_deref());
    let is_filled = now.is_filled_after(Some(archived.as_ref().map_or(archive_time, |origin| time(origin.time_ms))));
    if now.has_other_data(origin_id, archive_time) && !is_filled {
        let event = if now.empty_at().is_some() { "was found empty" } else { "was wiped or replaced" };
        bail!("the volume {event} after `{name}` was saved, so that archive is kept: {FIX}");
    }
    let is_same_data = origin_id.is_some() && now.origin_id() == origin_id;
    let takeovers = match (&archived, &now.origin) {
        (Some(archived), Some(origin)) if is_same_data => {
            origin.takeovers.iter().filter(|takeover| !archived.takeovers.contains(takeover)).cloned().collect()
        }
        _ => now.takeovers_since(archive_time),
    };
    if takeovers.is_empty() {
        if now.created > archive_time && now.filled_at.is_none() && !is_same_data {
            bail!("the volume's PVC was replaced after `{name}` was saved, so that archive is kept: {FIX}");
        }
        return Ok(());
    }
    let lost = contents::lost_file(File::open(file)?, &takeovers, exclude);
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
    // A volume that cannot store a record only shows its restore through the workload.
    let is_restored_without_record = is_restored && !is_same_claim && now.origin_id().is_none();
    let is_filled = now.is_filled_after(earlier.filled_time()) || is_restored_without_record;
    let known = earlier.loss.as_ref().map(|loss| loss.cause);
    if !now.has_data || (!is_filled && now.has_other_data(earlier.origin_id.as_deref(), archive_time)) {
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

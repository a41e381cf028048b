//! Detects volumes that have lost their data, so that their last good archive is not replaced.
//!
//! A validator that starts on an empty volume writes fresh scores within minutes, so checking for an empty volume is
//! not enough. A volume also counts as lost if it has a different PVC that no restore, copy or checkpoint has filled.
//! It remains lost until the user restores it or passes `--force`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Result;
use flate2::read::MultiGzDecoder;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use sidecar_data::{Area, Exclusions, ExportReport, Reason, SOURCE, for_each_tar_entry};

use super::directory::Directory;
use super::index::{Backups, Cause, Loss, Saved, Volume};
use super::{RESTORED_FROM, patterns};
use crate::cluster::storage::FILLED_AT;
use crate::cluster::workload::Workload;
use crate::output;

/// The state in which a backup found a volume.
#[derive(Clone, Default)]
pub(super) struct Found {
    pub(super) claim_uid: Option<String>,
    pub(super) filled_at: Option<String>,
    created: Timestamp,
    has_data: bool,
    is_from_checkpoint: bool,
}

impl Found {
    pub(super) fn new(claim: &ObjectMeta, report: &ExportReport) -> Self {
        Self {
            claim_uid: claim.uid.clone(),
            filled_at: claim.annotations.as_ref().and_then(|all| all.get(FILLED_AT)).cloned(),
            created: claim.creation_timestamp.as_ref().map(|time| time.0).unwrap_or_default(),
            has_data: !report.data_files.is_empty() || report.skipped.iter().any(|one| one.reason != Reason::Key),
            is_from_checkpoint: report.is_from_checkpoint,
        }
    }
}

/// Carries the earlier archive of each lost volume over into the new backup. `found` is keyed by volume name.
pub(super) fn keep_archives(
    directory: &Directory,
    earlier: &Backups,
    workload: &Workload,
    found: &BTreeMap<String, Found>,
    new: &mut Saved,
) {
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
        let Some(cause) = cause(volume, archive_time, is_restored, now) else { continue };
        let exclude = patterns::of_volume(workload, name);
        let mut versions = earlier.all().filter_map(|saved| saved.volumes.get(name));
        if !versions.any(|version| has_wanted_files(directory, version, &exclude)) {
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
}

/// Returns why a volume counts as lost, or `None` if it is intact. `is_restored` says whether `restore all` restored
/// the workload from the earlier backup.
fn cause(earlier: &Volume, archive_time: Timestamp, is_restored: bool, now: Option<&Found>) -> Option<Cause> {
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
    if is_filled {
        return None;
    }
    if known == Some(Cause::Emptied) {
        return known;
    }
    // A standby that took over from a checkpoint has the data on a different PVC. That does not clear an earlier loss,
    // because the checkpoint then only contains the scores written since the loss.
    let is_takeover = now.is_from_checkpoint && known.is_none();
    if is_same_claim || is_takeover { None } else { Some(Cause::Replaced) }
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
    !count_excluded(directory, volume, exclude).is_ok_and(|excluded| excluded >= files)
}

fn count_excluded(directory: &Directory, volume: &Volume, exclude: &[String]) -> Result<u64> {
    let (exclusions, mut excluded) = (Exclusions::new(exclude)?, BTreeSet::<PathBuf>::new());
    for_each_tar_entry(MultiGzDecoder::new(directory.read(&volume.archive)?), |entry| {
        let name = entry.path()?;
        let path = match name.strip_prefix(SOURCE) {
            Ok(in_code) => Area::BesideCheckout.path().join(in_code),
            Err(_) if name.starts_with(Path::new(sidecar_data::INTERNAL)) => return Ok(()),
            Err(_) => name.into_owned(),
        };
        let is_in_repository = path.starts_with(Area::Checkout.path().join(".git"));
        if !entry.header().entry_type().is_dir() && !is_in_repository && exclusions.matches(&path, false) {
            excluded.insert(path);
        }
        anyhow::Ok(())
    })?;
    Ok(excluded.len() as u64)
}

impl Loss {
    /// Describes the loss, and says which archive is kept.
    pub(super) fn describe(&self, volume: &str) -> String {
        let event = match self.cause {
            Cause::Emptied => "has disappeared",
            Cause::Replaced => "has disappeared, because its PVC was replaced",
            Cause::Missing => "has disappeared, because the volume is missing",
        };
        format!(
            "the data on the volume `{volume}` {event}. Its archive from {} is kept",
            output::time(self.archive_time)
        )
    }

    pub(super) fn fix(&self) -> &'static str {
        match self.cause {
            Cause::Emptied => {
                "restore it, or pass --force to discard it. If the volume is often empty, add its files to spec.state.exclude"
            }
            Cause::Replaced | Cause::Missing => "restore it, or pass --force to discard it",
        }
    }
}

#[cfg(test)]
mod tests;

//! Answers questions about the files in an earlier archive of a volume.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Result;
use flate2::read::MultiGzDecoder;
use sidecar_data::volume::origin::{self, Origin};
use sidecar_data::{Area, Class, DamagedArchive, Exclusions, INTERNAL, SOURCE, Takeover, for_each_tar_entry};

/// Returns the origin record of the archived data, or `None` if the archive has no readable record. Only reads the
/// start of the archive.
pub(super) fn origin(archive: File) -> Option<Origin> {
    struct Stop(Option<Origin>);

    impl From<DamagedArchive> for Stop {
        fn from(_: DamagedArchive) -> Self {
            Self(None)
        }
    }

    let search = for_each_tar_entry(MultiGzDecoder::new(archive), |entry| {
        let name = entry.path().unwrap_or_default().into_owned();
        if name == Path::new(origin::PATH) {
            return Err(Stop(Origin::parse(entry).ok().flatten()));
        }
        // Only the manifest comes before the record.
        if name.parent() == Some(Path::new(INTERNAL)) { Ok(()) } else { Err(Stop(None)) }
    });
    search.err()?.0
}

/// Returns how many of an archive's files the patterns exclude.
pub(super) fn count_excluded(archive: File, exclude: &[String]) -> Result<u64> {
    let (exclusions, mut excluded) = (Exclusions::new(exclude)?, BTreeSet::new());
    for_each_file(archive, |path, _| {
        if exclusions.matches(&path, false) {
            excluded.insert(path);
        }
    })?;
    Ok(excluded.len() as u64)
}

/// Returns a data file of the archive that one of the takeovers has lost, or has replaced with an older version.
///
/// A checkpoint is only saved when the files change, so its age alone says nothing. It was outdated if the archive has
/// a file that was written after it.
pub(super) fn lost_file(archive: File, takeovers: &[Takeover], exclude: &[String]) -> Result<Option<PathBuf>> {
    let (exclusions, mut lost) = (Exclusions::new(exclude)?, None);
    for_each_file(archive, |path, header| {
        let is_data = header.entry_type().is_file() && Class::of_path(&path, false) != Class::Environment;
        if lost.is_some() || !is_data || exclusions.matches(&path, false) {
            return;
        }
        let modified_ms = header.mtime().unwrap_or_default().saturating_mul(1000);
        if takeovers.iter().any(|takeover| has_lost(takeover, &path, modified_ms)) {
            lost = Some(path);
        }
    })?;
    Ok(lost)
}

fn has_lost(takeover: &Takeover, path: &Path, modified_ms: u64) -> bool {
    // A time after the takeover cannot be when the file was written.
    let is_newer = takeover.files_time_ms < modified_ms && modified_ms <= takeover.time_ms;
    is_newer || takeover.missing.iter().any(|one| one.area() == Area::of(path) && path.starts_with(&one.path))
}

/// Visits everything in an archive except directories and the git repository, with the path that users know.
fn for_each_file(archive: File, mut visit: impl FnMut(PathBuf, &tar::Header)) -> Result<()> {
    for_each_tar_entry(MultiGzDecoder::new(archive), |entry| {
        let name = entry.path()?;
        let path = match name.strip_prefix(SOURCE) {
            Ok(in_code) => Area::BesideCheckout.path().join(in_code),
            Err(_) if name.starts_with(INTERNAL) => return Ok(()),
            Err(_) => name.into_owned(),
        };
        if !entry.header().entry_type().is_dir() && !path.starts_with(Area::Checkout.path().join(".git")) {
            visit(path, entry.header());
        }
        anyhow::Ok(())
    })
    .map(drop)
}

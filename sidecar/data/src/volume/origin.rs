//! The origin record, which says where the data on a volume came from, when it arrived, and what was missing.
//!
//! A backup compares the record's ID with the ID in its last archive. Restarts, rollbacks and takeovers keep the ID,
//! because checkpoints carry the record. Restores and migrations start a new ID, and say so. A wipe either loses the
//! record, or is noticed when the validator starts without its files.
//!
//! The record is the file `origin.json` in `.mycelium-state`. That directory is never created for the record alone,
//! because a database server may refuse to start beside it. A volume without the directory stores the record in an
//! extended attribute of its top directory, if its file system supports them.

mod legacy;

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use anyhow::Context as _;
use rustix::fs::{AtFlags, XattrFlags, fgetxattr, fremovexattr, fsetxattr, unlinkat};
use serde::{Deserialize, Serialize};
use sidecar_util::check_version;

use super::description::NEVER_COPIED;
use super::files::{RECORD_BYTES_MAX, is_directory, read_record, write_record_in};
use super::live::QUIET;
use super::now_ms;
use crate::{Area, INTERNAL, Scope, Selection, Skipped, Takeover, Tree, open};

/// Path of the record on a volume and in an archive.
pub const PATH: &str = ".mycelium-state/origin.json";
const FILE: &str = "origin.json";
const ATTRIBUTE: &str = "user.mycelium.origin";
const VERSION: u32 = 1;
/// Maximum size of the extended attribute. On ext4, all attributes of a directory share one block of 4 KiB.
const ATTRIBUTE_BYTES_MAX: usize = 3000;
/// Maximum number of takeovers on record. Only those since the last backup matter.
const TAKEOVERS_MAX: usize = 20;
/// Files that programs delete when they stop.
const SHORT_LIVED: [&str; 2] = ["*.lock", "*.pid"];

/// Where the data on a volume came from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    version: u32,
    /// A random name for this data and all its later versions. `None` if the volume cannot store a record.
    pub id: Option<String>,
    /// How the data began.
    pub source: Source,
    /// When the data began or was first seen, in milliseconds since 1970.
    pub time_ms: u64,
    /// One file of data that the volume had at the last start or backup, relative to its top directory. The file is in
    /// `state.path` if that had any data.
    data_file: Option<String>,
    /// The data that the restored archive lacked.
    pub missing: Vec<Skipped>,
    /// The checkpoints that the data has passed through since, the oldest first. All are listed, so that a second
    /// takeover does not hide what the first one lost.
    pub takeovers: Vec<Takeover>,
}

/// How the data on a volume began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// The volume was empty.
    FreshStart,
    /// An archive was restored.
    Archive,
    /// A migration copied files to the volume.
    Migration,
    /// A checkpoint without a record was restored. It may continue any earlier data.
    Checkpoint,
    /// The data was found without a record, because an earlier release wrote it or the volume was wiped.
    #[serde(other)]
    Unknown,
}

impl Origin {
    /// Describes data that begins now.
    pub fn new(source: Source) -> Self {
        let id = Some(format!("{:032x}", sidecar_util::random::value::<u128>()));
        let (missing, takeovers) = (Vec::new(), Vec::new());
        Self { version: VERSION, id, source, time_ms: now_ms(), data_file: None, missing, takeovers }
    }

    /// Parses a record from a volume or an archive. Returns `None` if it is damaged, and fails if a newer release has
    /// written it.
    pub fn parse(input: impl io::Read) -> anyhow::Result<Option<Self>> {
        let mut json = Vec::new();
        input.take(RECORD_BYTES_MAX).read_to_end(&mut json)?;
        check_version(Path::new(PATH), &json, "version", VERSION)?;
        Ok(serde_json::from_slice(&json).ok())
    }

    /// Adds a takeover, and forgets the oldest ones if there are too many.
    pub fn add_takeover(&mut self, takeover: Takeover) {
        self.takeovers.push(takeover);
        self.takeovers.drain(..self.takeovers.len().saturating_sub(TAKEOVERS_MAX));
    }

    /// Replaces the record of the volume at `root`, unless a newer release has written it. The validator may be
    /// running.
    pub fn write(&self, root: &Path) -> anyhow::Result<()> {
        read(root)?;
        let (top, record) = (File::open(root)?, Self { version: VERSION, ..self.clone() });
        let mut json = serde_json::to_vec(&record)?;
        if !is_directory(&root.join(INTERNAL)) {
            if json.len() > ATTRIBUTE_BYTES_MAX {
                json = serde_json::to_vec(&Self { missing: Vec::new(), ..record })?;
            }
            fsetxattr(&top, ATTRIBUTE, &json, XattrFlags::empty())?;
            return Ok(top.sync_all()?);
        }
        let own = open(&top, INTERNAL)?.ok_or(io::Error::from(ErrorKind::NotFound))?;
        write_record_in(&own, FILE, &json)?;
        // An attribute would outlive a wipe of the file, and bring back an earlier record. Usually, neither exists.
        let _ = fremovexattr(&top, ATTRIBUTE);
        let _ = unlinkat(&own, legacy::MARKER, AtFlags::empty());
        Ok(())
    }
}

/// Returns the stored record of the volume at `root`. Fails if it is unreadable, or from a newer release.
pub fn read(root: &Path) -> anyhow::Result<Option<Origin>> {
    if let Some(json) = read_record(root, PATH).with_context(|| format!("cannot read `{PATH}`"))? {
        return Origin::parse(&*json);
    }
    let mut json = [0; ATTRIBUTE_BYTES_MAX];
    match fgetxattr(File::open(root)?, ATTRIBUTE, &mut json[..]) {
        Ok(bytes) => Origin::parse(&json[..bytes]),
        // The attribute does not exist, or the file system has no attributes.
        Err(_) => Ok(None),
    }
}

/// Returns the record of the volume at `root`, and creates it if there is none. Returns `None` if the record cannot be
/// read, so that nothing is known.
pub fn identify(root: &Path) -> Option<Origin> {
    let (stored, takeover) = (read(root).ok()?, legacy::takeover(root));
    let needs_file = is_directory(&root.join(INTERNAL)) && !root.join(PATH).exists();
    if stored.is_some() && takeover.is_none() && !needs_file {
        return stored;
    }
    let source = if takeover.is_some() { Source::Checkpoint } else { Source::Unknown };
    let mut origin = stored.clone().unwrap_or_else(|| Origin::new(source));
    if let Some(takeover) = takeover {
        origin.add_takeover(takeover);
    }
    if origin.write(root).is_err() && stored.is_none() {
        origin.id = None;
    }
    Some(origin)
}

/// Like [`identify`], but starts a new record if the volume has lost its data. The validator soon writes fresh scores,
/// which a backup could not otherwise tell from the lost ones.
pub fn notice_wipe(root: &Path, exclude: &[String]) -> Option<Origin> {
    let stored = identify(root)?;
    if is_wiped(root, &stored, exclude) {
        // A running validator may have deleted its only file to write it again.
        std::thread::sleep(QUIET);
        let fresh = Origin::new(Source::FreshStart);
        if is_wiped(root, &stored, exclude) && fresh.write(root).is_ok() {
            return Some(fresh);
        }
    }
    remember_data(root, exclude)
}

/// Like [`identify`], but also records a current data file, which [`notice_wipe`] looks for later.
pub fn remember_data(root: &Path, exclude: &[String]) -> Option<Origin> {
    let stored = identify(root)?;
    let data_file = match find_data(root, &[Area::State], exclude) {
        Ok(None) => find_data(root, &Area::ALL, exclude),
        in_state => in_state,
    };
    let Ok(data_file) = data_file else { return Some(stored) };
    let origin = Origin { data_file, ..stored.clone() };
    if origin != stored && stored.id.is_some() && origin.write(root).is_ok() { Some(origin) } else { Some(stored) }
}

/// Returns whether the recorded file is gone, and no other data has taken its place.
fn is_wiped(root: &Path, stored: &Origin, exclude: &[String]) -> bool {
    let Some(file) = &stored.data_file else { return false };
    // A file that the user has only excluded is not lost.
    if root.join(file).exists() {
        return false;
    }
    let areas: &[Area] = if Path::new(file).starts_with(INTERNAL) { &Area::ALL } else { &[Area::State] };
    matches!(find_data(root, areas, exclude), Ok(None))
}

/// Returns a file that could hold scores, relative to `root`.
fn find_data(root: &Path, areas: &[Area], exclude: &[String]) -> anyhow::Result<Option<String>> {
    let exclude = [exclude, &SHORT_LIVED.map(String::from)].concat();
    let selection = Selection::new(&Tree::volume(root), Scope::new(areas.into(), &NEVER_COPIED, &exclude))?;
    let Some(file) = selection.first_data_file()? else { return Ok(None) };
    Ok(Some(file.strip_prefix(root)?.to_string_lossy().into_owned()))
}

/// Records that a migration has added files to the volume at `root`. The takeovers stay on record, because the copy
/// need not replace what they have lost.
pub fn record_migration(root: &Path, exclude: &[String]) -> anyhow::Result<()> {
    let takeovers = identify(root).map_or_default(|origin| origin.takeovers);
    Origin { takeovers, ..Origin::new(Source::Migration) }.write(root)?;
    remember_data(root, exclude);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn volume() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join(INTERNAL)).unwrap();
        root
    }

    #[test]
    fn version_1_opens_and_a_newer_record_is_left_untouched() {
        let root = volume();
        let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../e2e/compatibility/unreleased/origin.v1.json");
        fs::copy(sample, root.path().join(PATH)).unwrap();
        let origin = identify(root.path()).unwrap();
        assert_eq!((origin.id.as_deref(), origin.source), (Some("5f0c1d6e8a7b4c39921e0d3f6a5b7c48"), Source::Archive));
        assert_eq!((&*origin.missing[0].path, &*origin.takeovers[0].missing[0].path), ("postgres", "/code/home/db"));

        fs::write(root.path().join(PATH), r#"{"version":2}"#).unwrap();
        assert_eq!(identify(root.path()), None);
        assert!(origin.write(root.path()).unwrap_err().to_string().contains("has version 2"));
        assert_eq!(fs::read_to_string(root.path().join(PATH)).unwrap(), r#"{"version":2}"#);
    }

    #[test]
    fn marker_of_187c083b_becomes_one_takeover_of_unknown_age() {
        let root = volume();
        fs::write(root.path().join(INTERNAL).join("from-checkpoint"), "").unwrap();
        let origin = identify(root.path()).unwrap();
        assert_eq!(origin.source, Source::Checkpoint);
        let [takeover] = &origin.takeovers[..] else { panic!("{origin:?}") };
        assert!(takeover.files_time_ms == 0 && takeover.time_ms.abs_diff(now_ms()) < 60_000);
        assert_eq!(identify(root.path()), Some(origin));
    }

    #[test]
    fn record_adds_no_entry_to_a_volume_and_moves_into_a_directory_that_appears() {
        let root = tempfile::tempdir().unwrap();
        let first = identify(root.path()).unwrap();
        assert!(first.id.is_some(), "the temporary directory needs a file system with extended attributes");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
        fs::create_dir(root.path().join(INTERNAL)).unwrap();
        assert_eq!(identify(root.path()).unwrap(), first);
        fs::remove_dir_all(root.path().join(INTERNAL)).unwrap();
        assert_ne!(identify(root.path()).unwrap().id, first.id);
    }

    #[test]
    fn wipe_that_spares_the_record_starts_a_new_one_and_an_exclusion_does_not() {
        let root = volume();
        let scores = root.path().join("scores");
        let home = root.path().join(INTERNAL).join("source/home/.bittensor");
        fs::create_dir_all(&home).unwrap();
        fs::write(home.join("other"), "kept").unwrap();
        let id = |exclude: &[String]| notice_wipe(root.path(), exclude).unwrap().id;
        let first = id(&[]);
        assert_eq!(id(&[]), first, "a directory that never had data has lost none");
        fs::write(&scores, "old").unwrap();
        assert_eq!((id(&[]), id(&["scores".into()]), id(&[])), (first.clone(), first.clone(), first.clone()));

        fs::remove_file(&scores).unwrap();
        let second = id(&[]);
        assert_ne!(second, first);
        fs::write(&scores, "fresh").unwrap();
        assert_eq!((id(&[]), identify(root.path()).unwrap().source), (second, Source::FreshStart));
    }

    #[test]
    fn only_the_loss_of_all_data_is_a_wipe() {
        let home = ".mycelium-state/source/home/.bittensor/scores";
        // The files that stay, the file that is deleted, and whether that is a wipe.
        for (kept, deleted, is_wipe) in [
            (&[".gitkeep", "run.lock", "models/large", ".cache/pip/wheel"][..], "scores", true),
            (&[], home, true),
            (&[home], "validator.pid", false),
            (&["z"], "a", false),
            (&["a"], "z", false),
        ] {
            let root = volume();
            for name in kept.iter().chain([&deleted]) {
                let path = root.path().join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, if *name == ".gitkeep" { "" } else { "data" }).unwrap();
            }
            let id = || notice_wipe(root.path(), &["models/".into()]).unwrap().id;
            let first = id();
            fs::remove_file(root.path().join(deleted)).unwrap();
            assert_eq!(id() != first, is_wipe, "{deleted} beside {kept:?}");
        }
    }

    #[test]
    fn wipe_straight_after_a_migration_is_noticed() {
        let root = volume();
        fs::write(root.path().join("scores"), "copied").unwrap();
        record_migration(root.path(), &[]).unwrap();
        fs::remove_file(root.path().join("scores")).unwrap();
        assert_eq!(notice_wipe(root.path(), &[]).unwrap().source, Source::FreshStart);
    }

    #[test]
    fn link_in_place_of_the_own_directory_is_not_followed() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(outside.path(), root.path().join(INTERNAL)).unwrap();
        identify(root.path()).unwrap();
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}

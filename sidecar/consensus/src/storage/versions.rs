//! Refuses a folder that a newer release has written. The check runs before anything is opened, because opening the
//! folder repairs and deletes files.
//!
//! | file | where its format number is stored |
//! |---|---|
//! | `member` | two bytes after `MYCM` |
//! | `log/*.log`, with the entries and the vote | two bytes after `MYCL` |
//! | `snapshot` | one byte after `MYCR`. The state and the keys in it have their own format numbers |
//! | `log/synced`, `lock`, unfinished files, and the layout of the folder | in `member` |
//!
//! A future format must keep the magic bytes and the format number at the start. Everything after them may change, so
//! this module does not check sizes or checksums.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use sidecar_store::SnapshotError;

use crate::storage::{disk, segment, snapshot};
use crate::types::error::ConsensusError;

/// Checks the formats of all files in the folder of a member, and changes nothing. Missing and damaged files pass. Blocks.
pub(crate) fn check(folder: &Path) -> Result<(), ConsensusError> {
    check_file(&folder.join("member"), *disk::MAGIC, &disk::FORMAT.to_be_bytes())?;

    let log = folder.join("log");
    for path in if_exists(&log, segment::paths(&log))?.unwrap_or_default() {
        check_file(&path, *segment::MAGIC, &segment::FORMAT.to_be_bytes())?;
    }

    let path = snapshot::path(folder);
    check_file(&path, *snapshot::MAGIC, &[snapshot::FORMAT])?;
    match snapshot::check_state(folder) {
        Err(SnapshotError::TooNew { found, known }) => Err(ConsensusError::DiskFormat { path, found, known }),
        _ => Ok(()),
    }
}

/// Fails if a file's format version is newer than `known`, the version of this release. The file starts with `magic`,
/// followed by the version. Both versions are big-endian.
fn check_file(path: &Path, magic: [u8; 4], known: &[u8]) -> Result<(), ConsensusError> {
    let mut head = Vec::new();
    if_exists(path, File::open(path).and_then(|file| file.take(8).read_to_end(&mut head)))?;
    let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| (number << 8) | u16::from(*byte));
    match head.strip_prefix(&magic).and_then(|rest| rest.get(..known.len())) {
        Some(found) if found > known => {
            Err(ConsensusError::DiskFormat { path: path.to_owned(), found: number(found), known: number(known) })
        }
        _ => Ok(()),
    }
}

fn if_exists<T>(path: &Path, read: io::Result<T>) -> Result<Option<T>, ConsensusError> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|source| ConsensusError::Disk { path: path.to_owned(), source }),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::os::unix::fs::FileExt as _;
    use std::path::PathBuf;

    use sidecar_store::ReplicatedState;
    use sidecar_util::config::{GroupConfig, TimingProfile};

    use super::*;
    use crate::ConsensusConfig;
    use crate::storage::folder;
    use crate::storage::segment::Segment;
    use crate::storage::state_machine::StateMachine;
    use crate::types::type_config::SnapshotMeta;

    fn open(volume: &Path) -> Result<(), ConsensusError> {
        let hotkey = [1; 32].into();
        let group = GroupConfig {
            cluster_id: "test".into(),
            shared: <_>::default(),
            bootstrap_member: hotkey,
            bootstrapped: false,
            previous: Vec::new(),
            voters: 3,
            timing: TimingProfile::Test,
            members: Vec::new(),
        };
        folder::open(&ConsensusConfig::new(volume.join("group"), hotkey), &group).map(drop)
    }

    /// A volume with all kinds of files, and with everything that a start repairs or deletes after a crash.
    fn crashed_volume() -> tempfile::TempDir {
        let volume = tempfile::tempdir().unwrap();
        let folder = volume.path().join("group");
        open(volume.path()).unwrap();
        StateMachine::write(&folder, &SnapshotMeta::default(), &ReplicatedState::default()).unwrap();
        Segment::create(&folder.join("log"), 2).unwrap();
        let first = File::options().write(true).open(segment::path(&folder.join("log"), 1)).unwrap();
        first.write_all_at(b"an incomplete record", 4096).unwrap();
        std::fs::write(folder.join("log/synced"), "incomplete").unwrap();
        std::fs::write(folder.join("snapshot-unfinished"), "MYCR").unwrap();
        volume
    }

    /// The checksum of each file below a folder.
    fn checksums(folder: &Path) -> BTreeMap<PathBuf, u32> {
        let mut all = BTreeMap::new();
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                all.extend(checksums(&path));
            } else {
                all.insert(path.clone(), crc32fast::hash(&std::fs::read(path).unwrap()));
            }
        }
        all
    }

    /// Raises the format that ends `start`, and expects a refusal that changes nothing.
    fn assert_refused(volume: &Path, file: &str, start: &[u8]) {
        let path = volume.join(file);
        let mut bytes = std::fs::read(&path).unwrap();
        let at = bytes.windows(start.len()).position(|found| found == start).unwrap();
        let known = if start.starts_with(b"MYCS") { sidecar_store::VERSION } else { 1 };
        bytes[at + start.len() - 1] = u8::try_from(known + 1).unwrap();
        // A newer format can also have another size.
        bytes.push(1);
        std::fs::write(&path, bytes).unwrap();

        let before = checksums(volume);
        let error = open(volume).unwrap_err().to_string();
        let expected = format!(
            "`{}` has format {}, and this version reads formats up to {known}: upgrade",
            path.display(),
            known + 1
        );
        assert!(error.starts_with(&expected), "{error}");
        assert_eq!(checksums(volume), before);
    }

    #[test]
    fn known_formats_are_opened_and_repaired() {
        let volume = crashed_volume();
        let before = checksums(volume.path());
        open(volume.path()).unwrap();
        assert_ne!(checksums(volume.path()), before);
    }

    #[test]
    fn newer_identity_is_refused() {
        assert_refused(crashed_volume().path(), "group/member", b"MYCM\0\x01");
    }

    #[test]
    fn newer_segment_is_refused_also_after_the_end_of_the_log() {
        for file in ["group/log/0000000000000001.log", "group/log/0000000000000002.log"] {
            assert_refused(crashed_volume().path(), file, b"MYCL\0\x01");
        }
    }

    #[test]
    fn newer_snapshot_state_and_keys_are_refused() {
        for start in [&b"MYCR\x01"[..], b"MYCS\0\x01", b"MYCK\0\x01"] {
            assert_refused(crashed_volume().path(), "group/snapshot", start);
        }
    }

    #[test]
    fn newer_folder_of_an_interrupted_restore_stays_in_its_place() {
        let volume = crashed_volume();
        std::fs::rename(volume.path().join("group"), volume.path().join("group.new")).unwrap();
        assert_refused(volume.path(), "group.new/member", b"MYCM\0\x01");
    }
}

//! A member's data folder: a small identity file, and the log.
//!
//! A member with a new disk gets a new Raft node id.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sidecar_util::{Hotkey, write_durably};

use crate::storage::log::Log;
use crate::storage::{segment, snapshot};
use crate::types::error::ConsensusError;

pub(super) const MAGIC: &[u8; 4] = b"MYCM";
/// Format version of the file `member`. It also covers all files in the folder that have no version of their own.
pub(super) const FORMAT: u16 = 1;

/// Identity of the member that owns this disk. Written at the first start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) cluster_id: String,
    pub(crate) hotkey: Hotkey,
    /// The member's Raft node id. It is random, so that a wiped disk gets a new id. With the previous id, openraft
    /// would trust the empty log, and the group could split.
    pub(crate) node_id: u64,
    /// Incarnation of the group (a random id from its bootstrap), or 0 until this member joins. Two incarnations of one
    /// group id are different groups, and their members must reject each other.
    pub(crate) incarnation: u64,
    /// Whether this member bootstrapped the group. Only that member may repeat the bootstrap, if it crashed before
    /// writing the first log entry.
    pub(crate) bootstrapped_here: bool,
}

/// Handle to the folder of a member.
pub(crate) struct Disk {
    pub(crate) log: Log,
    identity: Mutex<Identity>,
    /// The file with the identity. Locked while it is replaced.
    path: Mutex<PathBuf>,
    /// The lock file, which keeps other processes out of the folder until this value is dropped.
    _lock: File,
}

impl Disk {
    /// Opens the folder, with blocking IO, and checks that it belongs to `hotkey`. A new folder is assigned to the
    /// group `cluster_id`.
    pub(crate) fn open(folder: &Path, cluster_id: &str, hotkey: Hotkey) -> Result<Self, ConsensusError> {
        let failed = |source: io::Error| ConsensusError::Disk { path: folder.to_owned(), source };
        std::fs::create_dir_all(folder).map_err(failed)?;
        let lock = File::create(folder.join("lock")).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => ConsensusError::DiskInUse { path: folder.to_owned() },
            TryLockError::Error(error) => failed(error),
        })?;
        let (path, log) = (folder.join("member"), folder.join("log"));
        let known = read(&path)?;
        match &known {
            Some(identity) if identity.hotkey != hotkey => {
                let (folder, found) = (folder.to_owned(), identity.hotkey);
                return Err(ConsensusError::ForeignHotkey { folder, found, expected: hotkey });
            }
            // The log is created before the identity file, so a missing log means that data was lost.
            Some(_) if !log.exists() => return Err(ConsensusError::Missing { file: log }),
            Some(_) if segment::paths(&log).map_err(failed)?.is_empty() => {
                return Err(ConsensusError::Missing { file: log.join("*.log") });
            }
            None if snapshot::path(folder).exists() => return Err(ConsensusError::Missing { file: path }),
            _ => {}
        }
        let log = Log::open(&log)?;
        let is_new = known.is_none();
        if is_new && (log.last().map_err(failed)?.is_some() || log.vote().map_err(failed)?.is_some()) {
            return Err(ConsensusError::Missing { file: path });
        }
        let identity = known.unwrap_or_else(|| Identity {
            cluster_id: cluster_id.to_owned(),
            hotkey,
            node_id: random_id(),
            incarnation: 0,
            bootstrapped_here: false,
        });
        let disk = Self { log, identity: Mutex::new(identity), path: Mutex::new(path), _lock: lock };
        if is_new {
            disk.update(|_| {}).map_err(failed)?;
        }
        Ok(disk)
    }

    pub(crate) fn identity(&self) -> Identity {
        self.identity.lock().clone()
    }

    /// Replaces the identity. Blocks.
    pub(crate) fn replace_identity(&self, identity: Identity) -> io::Result<()> {
        self.update(|current| *current = identity)
    }

    /// Binds the disk to one incarnation (bootstrap) of the group, unless it is already bound. Returns whether the disk
    /// now belongs to `incarnation`.
    pub(crate) async fn bind(self: &Arc<Self>, incarnation: u64, bootstrapped_here: bool) -> io::Result<bool> {
        let known = self.identity().incarnation;
        if known != 0 {
            return Ok(known == incarnation);
        }
        let disk = self.clone();
        let bind = move || {
            disk.update(|identity| {
                if identity.incarnation == 0 {
                    (identity.incarnation, identity.bootstrapped_here) = (incarnation, bootstrapped_here);
                }
            })
        };
        tokio::task::spawn_blocking(bind).await.map_err(io::Error::other)??;
        Ok(self.identity().incarnation == incarnation)
    }

    /// Changes the identity. Blocks until it is on disk.
    fn update(&self, change: impl FnOnce(&mut Identity)) -> io::Result<()> {
        let path = self.path.lock();
        let mut changed = self.identity();
        change(&mut changed);
        let content = encode(&changed);
        let checksum = crc32fast::hash(&content).to_be_bytes();
        write_durably(&path, &[MAGIC, &FORMAT.to_be_bytes(), &checksum, &content])?;
        *self.identity.lock() = changed;
        Ok(())
    }
}

/// Reads the file `member`, if it exists.
fn read(path: &Path) -> Result<Option<Identity>, ConsensusError> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(ConsensusError::Disk { path: path.to_owned(), source }),
    };
    let damaged = || ConsensusError::Damaged { file: path.to_owned(), offset: 0 };
    let rest =
        bytes.strip_prefix(MAGIC).and_then(|rest| rest.strip_prefix(&FORMAT.to_be_bytes())).ok_or_else(damaged)?;
    let (checksum, content) = rest.split_first_chunk::<4>().ok_or_else(damaged)?;
    if crc32fast::hash(content).to_be_bytes() != *checksum {
        return Err(damaged());
    }
    postcard::from_bytes(content).map(Some).map_err(|_| damaged())
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("postcard supports all types on disk, and a Vec can grow")
}

/// A random id. Never 0, because 0 means "none" in messages.
pub(crate) fn random_id() -> u64 {
    rand::random_range(1..=u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::type_config::Vote;

    fn hotkey(seed: u8) -> Hotkey {
        Hotkey::from([seed; 32])
    }

    #[test]
    fn identity_survives_a_restart_and_changes_if_the_disk_is_wiped() {
        let dir = tempfile::tempdir().unwrap();
        let first = Disk::open(dir.path(), "a", hotkey(1)).unwrap().identity();
        assert_eq!(Disk::open(dir.path(), "a", hotkey(1)).unwrap().identity(), first);
        let wiped = tempfile::tempdir().unwrap();
        assert_ne!(Disk::open(wiped.path(), "a", hotkey(1)).unwrap().identity().node_id, first.node_id);
    }

    #[test]
    fn disk_of_another_member_is_refused_with_a_fix() {
        let dir = tempfile::tempdir().unwrap();
        drop(Disk::open(dir.path(), "ours", hotkey(1)).unwrap());
        let error = Disk::open(dir.path(), "ours", hotkey(2)).err().unwrap().to_string();
        assert!(error.contains(&hotkey(1).to_string()) && error.contains("its own volume"), "{error}");
    }

    #[test]
    fn only_one_process_can_open_a_disk() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path(), "a", hotkey(1)).unwrap();
        let second = Disk::open(dir.path(), "a", hotkey(1)).err().unwrap();
        assert!(matches!(second, ConsensusError::DiskInUse { .. }), "{second}");
        drop(disk);
        Disk::open(dir.path(), "a", hotkey(1)).unwrap();
    }

    #[tokio::test]
    async fn incarnation_of_a_disk_never_changes() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(Disk::open(dir.path(), "a", hotkey(1)).unwrap());
        assert!(disk.bind(7, false).await.unwrap());
        assert!(disk.bind(7, false).await.unwrap());
        assert!(!disk.bind(8, true).await.unwrap());
        drop(disk);
        assert_eq!(Disk::open(dir.path(), "a", hotkey(1)).unwrap().identity().incarnation, 7);
    }

    #[test]
    fn format_of_the_identity_is_stable() {
        let identity = Identity {
            cluster_id: "a".into(),
            hotkey: hotkey(1),
            node_id: 300,
            incarnation: 2,
            bootstrapped_here: true,
        };
        let hotkey = "01".repeat(32);
        assert_eq!(hex::encode(encode(&identity)), format!("0161{hotkey}ac020201"));
    }

    #[test]
    fn damaged_or_missing_file_is_an_error_with_a_fix() {
        let dir = tempfile::tempdir().unwrap();
        drop(Disk::open(dir.path(), "a", hotkey(1)).unwrap());
        let path = dir.path().join("member");
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            std::fs::write(&path, damaged).unwrap();
            assert!(Disk::open(dir.path(), "a", hotkey(1)).is_err(), "byte {at}");
        }
        std::fs::write(&path, whole).unwrap();
        let disk = Disk::open(dir.path(), "a", hotkey(1)).unwrap();
        futures::executor::block_on(disk.log.save_vote(Vote::new(1, 1))).unwrap();
        drop(disk);
        let whole = std::fs::read(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        let error = Disk::open(dir.path(), "a", hotkey(1)).err().unwrap().to_string();
        assert!(error.contains("/member` is missing"), "a new identity must not get an old log: {error}");
        std::fs::write(&path, whole).unwrap();
        std::fs::remove_dir_all(dir.path().join("log")).unwrap();
        let error = Disk::open(dir.path(), "a", hotkey(1)).err().unwrap().to_string();
        assert!(error.contains("/log` is missing") && error.contains("delete the folder `group`"), "{error}");
    }
}

//! A lease for use without Kubernetes: a file lock, which the kernel releases when its holder exits.
//!
//! A paused holder keeps the lock, so nobody can take over without its knowledge. The guard still tracks time, which is
//! harmless. The kernel does not notice if the file is replaced, and a new file has a new lock, so the holder checks
//! before each write that the path still leads to its file. The file contains what must outlive a process: the lease
//! epoch and the last extrinsics. Open requests are stored in a second file, because they can be much larger than
//! the lease file's fixed size.
//!
//! The user specifies one file for all subnets, and each subnet's lease is `FILE.NETUID`.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sidecar_metagraph::extrinsics::AttemptRecord;
use sidecar_util::{BlockHash, NetUid, check_version, write_durably};

use super::{LeaseRecord, LeaseStore, StoreError};
use crate::guard::RELEASED;

/// Permissions of the file. Its content is not secret, but anyone who can open the file can lock it.
const MODE: u32 = 0o600;

/// Size to which the lease file is padded, so that a single write overwrites all of the previous content.
const BYTES: usize = 8 * 1024;

/// Version of the lease file's format. It is stored in the `format` field, because `version` counts the writes.
const FORMAT: u32 = 1;

/// Maximum number of bytes read from a lease file. Newer formats may be longer than [`BYTES`].
const READ_BYTES_MAX: usize = 64 * 1024;

/// A callback that returns the sidecar's current netuid and genesis hash. Both can change when the network file is
/// reloaded.
type Subnet = Box<dyn Fn() -> (NetUid, Option<BlockHash>) + Send + Sync>;

/// A lease in a file.
pub(crate) struct FileStore {
    /// The path that the user specified, shared by all subnets. Each subnet's lease file adds `.NETUID` to this path.
    shared_path: PathBuf,
    subnet: Subnet,
    /// The lease file, while this process has a lock on it.
    locked: Arc<Mutex<Option<File>>>,
}

/// The content of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Content {
    format: u32,
    holder: Option<String>,
    epoch: u64,
    attempts: Vec<AttemptRecord>,
    /// The genesis hash of the blockchain for which the extrinsics in `attempts` were signed.
    #[serde(default)]
    chain: Option<BlockHash>,
    version: u64,
}

impl FileStore {
    pub(crate) fn new(path: PathBuf, subnet: impl Fn() -> (NetUid, Option<BlockHash>) + Send + Sync + 'static) -> Self {
        Self { shared_path: path, subnet: Box::new(subnet), locked: Arc::default() }
    }

    /// Fails if the subnet's lease file does not exist and cannot be created. A full disk is not an error here, because
    /// it may be temporary.
    pub(crate) fn check_directory(shared_path: &Path, netuid: NetUid) -> anyhow::Result<()> {
        let path = shared_path.with_added_extension(netuid.to_string());
        if path.exists() {
            return Ok(());
        }
        // Test with a separate file, because an empty lease file would count as a released lease.
        let probe = path.with_added_extension("probe");
        match path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| File::create(&probe)) {
            Ok(_) => drop(std::fs::remove_file(probe)),
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {}
            Err(error) => return Err(failed(&path, "cannot be created", &error).into()),
        }
        Ok(())
    }

    /// Runs `work` on a blocking thread. File operations block, possibly for a long time on a network file system.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path, &mut Option<File>, Option<BlockHash>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (netuid, chain) = (self.subnet)();
        let mut path = self.shared_path.clone();
        path.as_mut_os_string().push(format!(".{netuid}"));
        let locked = self.locked.clone();
        let done = tokio::task::spawn_blocking(move || work(&path, &mut locked.lock(), chain)).await;
        done.unwrap_or_else(|error| Err(StoreError::Failed(error.to_string())))
    }
}

#[async_trait]
impl LeaseStore for FileStore {
    async fn read(&self) -> Result<Option<LeaseRecord>, StoreError> {
        self.blocking(read).await
    }

    async fn write(&self, record: &LeaseRecord, over: Option<&str>) -> Result<LeaseRecord, StoreError> {
        let (record, over) = (record.clone(), over.map(str::to_owned));
        self.blocking(move |path, locked, chain| write(path, locked, (record, chain), over.as_deref())).await
    }
}

fn failed(path: &Path, what: &str, error: &io::Error) -> StoreError {
    let path = path.display();
    StoreError::Failed(format!(
        "lease file `{path}` {what} ({error}): check its directory, or set another file with --lease-file"
    ))
}

fn read(path: &Path, locked: &mut Option<File>, chain: Option<BlockHash>) -> Result<Option<LeaseRecord>, StoreError> {
    if let Some(file) = locked {
        if is_at(file, path) {
            let content = content(path, file)?;
            return Ok(Some(record(content, false, chain)));
        }
        // The file was replaced, so the lock on the old file no longer protects anything.
        *locked = None;
    }
    let file = match OpenOptions::new().read(true).write(true).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(path, "cannot be opened", &error)),
    };
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            // This read does not hold the lock, so the content may be incomplete. It is only certain that the file is
            // locked.
            let content = content(path, &file).unwrap_or_default();
            let holder = Some(content.holder.clone().unwrap_or_else(|| "another process".to_owned()));
            return Ok(Some(LeaseRecord { alive: true, ..record(Content { holder, ..content }, false, chain) }));
        }
        Err(TryLockError::Error(error)) => return Err(failed(path, "cannot be locked", &error)),
    }
    let content = content(path, &file)?;
    *locked = Some(file);
    // The recorded holder no longer has the lock, so it has exited.
    let handover = std::fs::read_to_string(handover_path(path)).ok();
    Ok(Some(LeaseRecord { handover, ..record(content, true, chain) }))
}

fn handover_path(path: &Path) -> PathBuf {
    path.with_added_extension("handover")
}

fn write_handover(path: &Path, requests: Option<&str>) -> io::Result<()> {
    match requests {
        Some(requests) => write_durably(&handover_path(path), &[requests.as_bytes()]),
        None if handover_path(path).exists() => std::fs::remove_file(handover_path(path)),
        None => Ok(()),
    }
}

fn write(
    path: &Path,
    locked: &mut Option<File>,
    (record, chain): (LeaseRecord, Option<BlockHash>),
    over: Option<&str>,
) -> Result<LeaseRecord, StoreError> {
    let version = match over {
        None => {
            *locked = Some(create(path)?);
            1
        }
        Some(over) => {
            let file = locked.as_ref().filter(|file| is_at(file, path)).ok_or(StoreError::Conflict)?;
            let found = content(path, file)?;
            if found.version.to_string() != over {
                return Err(StoreError::Conflict);
            }
            // The file lock keeps the lease valid, so a renewal that changes nothing can skip the disk write.
            if (&found.holder, found.epoch, &found.attempts) == (&record.holder, record.epoch, &record.attempts) {
                return Ok(LeaseRecord { version: over.to_owned(), ..record });
            }
            found.version + 1
        }
    };
    let (holder, epoch, attempts) = (record.holder.clone(), record.epoch, record.attempts.clone());
    let content = Content { format: FORMAT, holder, epoch, attempts, chain, version };
    let mut bytes = serde_json::to_vec(&content).map_err(|error| StoreError::Failed(error.to_string()))?;
    bytes.resize(BYTES.max(bytes.len()), b' ');
    let file = locked.as_ref().ok_or(StoreError::Conflict)?;
    let done = write_handover(path, record.handover.as_deref());
    let done = done.and_then(|()| file.write_all_at(&bytes, 0)).and_then(|()| file.sync_data());
    done.map_err(|error| failed(path, "cannot be written", &error))?;
    if record.holder.is_none() {
        // The lease is released. Closing the file releases the lock.
        *locked = None;
    }
    Ok(LeaseRecord { version: version.to_string(), ..record })
}

fn create(path: &Path) -> Result<File, StoreError> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).map_err(|error| failed(path, "has no directory", &error))?;
    }
    let opened = OpenOptions::new().read(true).write(true).create_new(true).mode(MODE).open(path);
    let file = opened.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => StoreError::Conflict,
        _ => failed(path, "cannot be created", &error),
    })?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(StoreError::Conflict),
        Err(TryLockError::Error(error)) => Err(failed(path, "cannot be locked", &error)),
    }
}

fn is_at(file: &File, path: &Path) -> bool {
    let (Ok(held), Ok(found)) = (file.metadata(), std::fs::metadata(path)) else { return false };
    (held.dev(), held.ino()) == (found.dev(), found.ino())
}

fn content(path: &Path, file: &File) -> Result<Content, StoreError> {
    let mut bytes = vec![0; READ_BYTES_MAX];
    let length = file.read_at(&mut bytes, 0).map_err(|error| failed(path, "cannot be read", &error))?;
    let text = bytes[..length].trim_ascii();
    // The process that created the file exited before writing to it.
    if text.is_empty() {
        return Ok(Content::default());
    }
    check_version(path, text, "format", FORMAT).map_err(|error| StoreError::Failed(error.to_string()))?;
    serde_json::from_slice(text).map_err(|error| {
        let path = path.display();
        StoreError::Failed(format!(
            "lease file `{path}` is damaged ({error}): ensure that no other sidecar uses this hotkey, then delete it"
        ))
    })
}

fn record(content: Content, ended: bool, own_chain: Option<BlockHash>) -> LeaseRecord {
    let Content { holder, epoch, attempts, chain, version, .. } = content;
    // Ignore extrinsics that were recorded for another chain, such as a development chain before its restart.
    let is_other_chain = own_chain.zip(chain).is_some_and(|(own, found)| own != found);
    let attempts = if is_other_chain { Vec::new() } else { attempts };
    let holder = holder.filter(|_| !ended);
    let duration = if holder.is_none() { RELEASED } else { Duration::ZERO };
    LeaseRecord {
        holder,
        duration,
        epoch,
        attempts,
        handover: None,
        predecessor: None,
        has_signed_hashes: false,
        version: version.to_string(),
        alive: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guard::ATTEMPTS_MAX;
    use crate::lease::tests::attempt;

    fn store(path: &Path, netuid: u16) -> FileStore {
        FileStore::new(path.to_owned(), move || (NetUid(netuid), None))
    }

    fn mine(holder: &str) -> LeaseRecord {
        let (holder, version) = (Some(holder.to_owned()), String::new());
        LeaseRecord {
            holder,
            duration: Duration::ZERO,
            epoch: 1,
            attempts: vec![attempt(7)],
            handover: None,
            predecessor: None,
            has_signed_hashes: false,
            version,
            alive: false,
        }
    }

    #[tokio::test]
    async fn who_has_the_lock_is_alive_for_the_others_and_its_end_frees_the_lease() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("deep/signer.lease");
        let (first, second) = (store(&path, 1), store(&path, 1));
        assert_eq!(first.read().await, Ok(None));
        let written = first.write(&mine("first"), None).await.unwrap();
        assert_eq!(second.write(&mine("second"), None).await, Err(StoreError::Conflict));
        let seen = second.read().await.unwrap().unwrap();
        assert_eq!(seen, LeaseRecord { alive: true, ..written.clone() });
        assert_eq!(second.write(&mine("second"), Some(&seen.version)).await, Err(StoreError::Conflict));
        assert_eq!(store(&path, 2).read().await, Ok(None), "another subnet has another lease");

        let renewed = first.write(&mine("first"), Some(&written.version)).await.unwrap();
        assert_eq!(renewed.version, written.version, "nothing new to write");
        let full = LeaseRecord { attempts: vec![attempt(8); ATTEMPTS_MAX], ..mine("first") };
        let changed = first.write(&full, Some(&renewed.version)).await.unwrap();
        assert_eq!(first.write(&mine("first"), Some(&renewed.version)).await, Err(StoreError::Conflict));
        first.write(&mine("first"), Some(&changed.version)).await.unwrap();

        // As a killed process ends: nothing is written any more.
        drop(first);
        let seen = second.read().await.unwrap().unwrap();
        assert_eq!((seen.holder, seen.alive, seen.duration, seen.attempts), (None, false, RELEASED, vec![attempt(7)]));
        second.write(&mine("second"), Some(&seen.version)).await.unwrap();
    }

    #[tokio::test]
    async fn a_file_that_is_replaced_takes_the_lease_from_its_holder() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("signer.lease");
        let (first, second) = (store(&path, 1), store(&path, 1));
        let written = first.write(&mine("first"), None).await.unwrap();
        std::fs::remove_file(directory.path().join("signer.lease.1")).unwrap();
        second.write(&mine("second"), None).await.unwrap();
        assert_eq!(first.write(&mine("first"), Some(&written.version)).await, Err(StoreError::Conflict));
        assert!(first.read().await.unwrap().unwrap().alive);
    }

    #[tokio::test]
    async fn what_cannot_be_used_says_why_and_stays() {
        let directory = tempfile::tempdir().unwrap();
        let (path, file) = (directory.path().join("signer.lease"), directory.path().join("signer.lease.1"));
        for (content, part) in [("{not json", "then delete it"), (r#"{"format":2}"#, "has version 2")] {
            std::fs::write(&file, content).unwrap();
            let error = store(&path, 1).read().await.unwrap_err().to_string();
            assert!(error.contains(&file.display().to_string()) && error.contains(part), "{error}");
            assert_eq!(store(&path, 1).write(&mine("first"), None).await, Err(StoreError::Conflict));
            assert_eq!(std::fs::read_to_string(&file).unwrap(), content);
        }
        let error =
            store("/proc/x/signer.lease".as_ref(), 1).write(&mine("first"), None).await.unwrap_err().to_string();
        assert!(error.contains("--lease-file"), "{error}");
    }

    #[tokio::test]
    async fn a_new_chain_inherits_no_extrinsics() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("signer.lease");
        let store = |chain| FileStore::new(path.clone(), move || (NetUid(1), Some(BlockHash([chain; 32]))));
        store(1).write(&mine("first"), None).await.unwrap();
        assert_eq!(store(1).read().await.unwrap().unwrap().attempts, [attempt(7)]);
        assert_eq!(store(2).read().await.unwrap().unwrap().attempts, []);
    }
}

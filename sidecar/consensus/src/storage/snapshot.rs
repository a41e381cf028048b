//! A member's snapshot file.
//!
//! The file contains `MYCR`, the format (1 byte), the length and the CRC-32 of the [`SnapshotMeta`] (4 bytes each), the
//! [`SnapshotMeta`] itself, and the encoded state, which has its own checksums.
//!
//! A snapshot can be as large as the store, so it is streamed: written in parts, sent in parts from the file, and
//! received into a new file. The new file is renamed over the old one, so a crash leaves one or the other.
//!
//! A running member reads the file only to send it. If the file turns out to be damaged, the member writes a new one
//! from the state in memory.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::type_config::alias::SnapshotOf;
use parking_lot::Mutex;
use sidecar_store::{ReplicatedState, SnapshotError};
use tempfile::{NamedTempFile, TempPath};

use crate::types::format;
use crate::types::type_config::{LogId, SnapshotMeta, TypeConfig};

pub(super) const MAGIC: &[u8; 4] = b"MYCR";
/// Version of the file format. The encoded state in the file has its own version.
pub(super) const FORMAT: u8 = 1;
/// Size of everything before the [`SnapshotMeta`].
const HEAD_BYTES: usize = 13;
/// Number of bytes after which a new snapshot file is flushed, repeatedly while it is written. The log's next flush
/// would otherwise wait for the whole snapshot.
const FLUSH_BYTES: u64 = 1024 * 1024;
/// Name prefix of the temporary files that new snapshots are written to.
const NEW: &str = "snapshot-";

/// A snapshot with its metadata, as openraft passes it.
pub(crate) type Snapshot = SnapshotOf<TypeConfig, StoredSnapshot>;

/// A complete snapshot. It can be read until this value is dropped, also after a newer one has replaced it.
#[derive(Debug)]
pub(crate) struct StoredSnapshot {
    file: File,
    /// File offset of the encoded state, whose length in bytes is `size`.
    start: u64,
    pub(crate) size: u64,
    /// Temporary path of a new snapshot, until the file replaces the member's current snapshot.
    new: Option<TempPath>,
    /// The state, if it was decoded.
    state: Option<ReplicatedState>,
}

impl StoredSnapshot {
    /// Reads up to `size` bytes of the encoded state from `offset`. Returns fewer at the end of the snapshot.
    pub(crate) fn read(&self, offset: u64, size: usize) -> io::Result<Vec<u8>> {
        let rest = usize::try_from(self.size.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; size.min(rest)];
        self.file.read_exact_at(&mut bytes, self.start + offset)?;
        Ok(bytes)
    }

    /// Decodes the state, and keeps it for [`Self::take_state`].
    pub(crate) fn check(&mut self) -> io::Result<()> {
        self.state = Some(self.take_state()?);
        Ok(())
    }

    pub(crate) fn take_state(&mut self) -> io::Result<ReplicatedState> {
        if let Some(state) = self.state.take() {
            return Ok(state);
        }
        self.file.seek(SeekFrom::Start(self.start))?;
        ReplicatedState::decode(BufReader::new(&self.file))
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// A snapshot that is not complete.
#[derive(Debug)]
pub(crate) struct NewSnapshot {
    file: NamedTempFile,
    start: u64,
    pub(crate) size: u64,
}

impl NewSnapshot {
    pub(crate) fn create(folder: &Path, meta: &SnapshotMeta) -> io::Result<Self> {
        let mut file = tempfile::Builder::new().prefix(NEW).tempfile_in(folder)?;
        let meta = format::append(meta, Vec::new());
        let length = u32::try_from(meta.len()).map_err(io::Error::other)?.to_be_bytes();
        let head = [&MAGIC[..], &[FORMAT], &length, &crc32fast::hash(&meta).to_be_bytes(), &meta].concat();
        file.write_all(&head)?;
        Ok(Self { file, start: wide(head.len()), size: 0 })
    }

    /// Adds the next part of the encoded state.
    pub(crate) fn write(&mut self, part: &[u8]) -> io::Result<()> {
        self.file.write_all(part)?;
        let before = self.size;
        self.size += wide(part.len());
        if self.size / FLUSH_BYTES > before / FLUSH_BYTES {
            self.file.as_file().sync_data()?;
        }
        Ok(())
    }

    /// Flushes the file to disk, and returns the complete snapshot.
    pub(crate) fn finish(self) -> io::Result<StoredSnapshot> {
        let (file, path) = self.file.into_parts();
        file.sync_all()?;
        Ok(StoredSnapshot { file, start: self.start, size: self.size, new: Some(path), state: None })
    }
}

/// A handle to the file that contains the member's latest snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    pub(crate) folder: PathBuf,
    /// `None` before the first snapshot. Locked while the file is replaced or verified.
    expected: Mutex<Option<Expected>>,
    /// Whether [`Self::verify`] has failed since the file was last replaced.
    has_failed_verification: AtomicBool,
}

/// What a snapshot file contained when it was opened or written.
#[derive(Debug, Clone, Copy)]
struct Expected {
    last: Option<LogId>,
    /// CRC-32 of the whole file. The state's own checksums could only be verified by decoding a second copy of it.
    checksum: u32,
}

impl SnapshotFile {
    /// Opens the snapshot file in a folder, and removes any temporary snapshots that a crash has left.
    pub(crate) fn of(folder: &Path) -> io::Result<Self> {
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(NEW.as_bytes()) {
                std::fs::remove_file(entry.path())?;
            }
        }
        let expected = match open(folder)? {
            Some((meta, _)) => Some(Expected { last: meta.last_log_id, checksum: checksum(&path(folder))? }),
            None => None,
        };
        Ok(Self { folder: folder.to_owned(), expected: Mutex::new(expected), has_failed_verification: false.into() })
    }

    fn path(&self) -> PathBuf {
        path(&self.folder)
    }

    /// Replaces the snapshot. Does nothing if the new one is older: the leader may have sent a newer snapshot while this member
    /// has built one.
    pub(crate) fn replace(&self, meta: &SnapshotMeta, snapshot: &mut StoredSnapshot) -> io::Result<()> {
        let mut expected = self.expected.lock();
        if expected.is_some_and(|expected| meta.last_log_id < expected.last) {
            return Ok(());
        }
        let new = if let Some(new) = snapshot.new.take() {
            new
        } else {
            // The snapshot belongs to another folder, so copy it.
            let mut copy = NewSnapshot::create(&self.folder, meta)?;
            snapshot.file.seek(SeekFrom::Start(snapshot.start))?;
            io::copy(&mut snapshot.file, &mut copy.file)?;
            copy.file.as_file().sync_all()?;
            copy.file.into_temp_path()
        };
        let checksum = checksum(&new)?;
        new.persist(self.path())?;
        File::open(&self.folder)?.sync_all()?;
        *expected = Some(Expected { last: meta.last_log_id, checksum });
        self.has_failed_verification.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Reads the whole file with blocking IO, and returns whether it is intact.
    pub(crate) fn verify(&self) -> bool {
        let expected = self.expected.lock();
        let is_intact = expected.is_none_or(|expected| checksum(&self.path()).ok() == Some(expected.checksum));
        self.has_failed_verification.store(!is_intact, Ordering::Relaxed);
        is_intact
    }

    /// Returns whether the file is known to be damaged or missing. Reads only its header.
    pub(crate) fn is_damaged(&self) -> bool {
        match self.open() {
            Ok(Some(_)) => self.has_failed_verification.load(Ordering::Relaxed),
            Ok(None) => self.expected.lock().is_some(),
            Err(_) => true,
        }
    }

    /// The latest snapshot.
    pub(crate) fn open(&self) -> io::Result<Option<(SnapshotMeta, StoredSnapshot)>> {
        open(&self.folder)
    }
}

/// Opens the snapshot in a folder, if there is one, and checks its header.
pub(super) fn open(folder: &Path) -> io::Result<Option<(SnapshotMeta, StoredSnapshot)>> {
    let mut file = match File::open(path(folder)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut head = [0; HEAD_BYTES];
    file.read_exact(&mut head).map_err(|_| damaged(folder))?;
    let number = |at: usize| head[at..at + 4].iter().fold(0_u32, |number, byte| (number << 8) | u32::from(*byte));
    let (length, checksum, mut meta) = (number(5), number(9), Vec::new());
    (&file).take(length.into()).read_to_end(&mut meta)?;
    if !head.starts_with(MAGIC) || head[4] != FORMAT || crc32fast::hash(&meta) != checksum {
        return Err(damaged(folder));
    }
    let start = wide(HEAD_BYTES + meta.len());
    let size = file.metadata()?.len() - start;
    Ok(Some((format::take(&meta)?.0, StoredSnapshot { file, start, size, new: None, state: None })))
}

pub(super) fn damaged(folder: &Path) -> io::Error {
    let (path, folder) = (path(folder), folder.display());
    let text =
        format!("snapshot `{}` is damaged: delete the folder `{folder}` to join the group again", path.display());
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Returns the CRC-32 of a file.
fn checksum(path: &Path) -> io::Result<u32> {
    let (mut file, mut hasher) = (BufReader::new(File::open(path)?), crc32fast::Hasher::new());
    loop {
        let part = file.fill_buf()?;
        if part.is_empty() {
            return Ok(hasher.finalize());
        }
        hasher.update(part);
        let length = part.len();
        file.consume(length);
    }
}

/// Returns the path of the snapshot file in a member's folder.
pub(super) fn path(folder: &Path) -> PathBuf {
    folder.join("snapshot")
}

fn wide(length: usize) -> u64 {
    u64::try_from(length).expect("no supported machine has lengths above 64 bits")
}

/// Checks the formats of the encoded state in a snapshot file. Other problems appear when the snapshot is opened.
pub(super) fn check_state(folder: &Path) -> Result<(), SnapshotError> {
    // After the metadata, the file is at the start of the state.
    let Ok(Some((_, snapshot))) = open(folder) else { return Ok(()) };
    ReplicatedState::check_format(BufReader::new(snapshot.file))
}

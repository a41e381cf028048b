//! Decides whether a file that changes all the time can still be copied.
//!
//! The file is observed through an open handle, and not by its name. If the validator replaces it by a rename, the open
//! file keeps its content and becomes quiet. If it is text and only grows, it is usable up to its last complete line. A
//! binary file that grows may be half written, so it is never accepted.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::time::{Duration, UNIX_EPOCH};

use flate2::Crc;

use super::live::QUIET;

const BLOCK_BYTES: u64 = 64 << 10;

/// A fingerprint of a file's metadata, which changes whenever the file's content changes.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Stamp {
    inode: u64,
    pub(super) bytes: u64,
    changed: Duration,
}

impl Stamp {
    pub(super) fn of(metadata: &Metadata) -> Self {
        if metadata.is_dir() {
            return Self::default();
        }
        let (seconds, nanoseconds) = (metadata.ctime().try_into(), metadata.ctime_nsec().try_into());
        let changed = Duration::new(seconds.unwrap_or_default(), nanoseconds.unwrap_or_default());
        Self { inode: metadata.ino(), bytes: metadata.len(), changed }
    }

    /// Returns whether the file changed so recently that the validator may still be writing it.
    pub(super) fn is_fresh(self) -> bool {
        UNIX_EPOCH.elapsed().is_ok_and(|now| now.abs_diff(self.changed) < QUIET)
    }
}

/// An open file whose changes are being observed.
pub(super) struct BusyFile {
    pub(super) file: File,
    last: Stamp,
    /// The final bytes of the file when `last` was taken. They stay the same if the validator only appends.
    tail: Vec<u8>,
    has_only_grown: bool,
}

impl BusyFile {
    pub(super) fn new(file: File) -> io::Result<Self> {
        let last = Stamp::of(&file.metadata()?);
        Ok(Self { tail: read_tail(&file, last)?, file, last, has_only_grown: true })
    }

    /// Looks at the file again, and returns whether it has stopped changing.
    pub(super) fn has_paused(&mut self) -> io::Result<bool> {
        let now = Stamp::of(&self.file.metadata()?);
        if now != self.last {
            self.has_only_grown &= now.bytes > self.last.bytes && read_tail(&self.file, self.last)? == self.tail;
            self.tail = read_tail(&self.file, now)?;
            self.last = now;
        }
        Ok(!now.is_fresh())
    }

    /// Returns the size of the file up to its last newline, or `None` unless it is a text file that has only been
    /// appended to since it was opened.
    pub(super) fn appended_lines(&self) -> io::Result<Option<u64>> {
        if !self.has_only_grown || self.tail.contains(&0) {
            return Ok(None);
        }
        // An indented JSON document also grows line by line, but is useless without its end.
        let start = read_block(&self.file, 0, 2)?;
        if start == b"{\n" || start == b"[\n" {
            return Ok(None);
        }
        let mut end = self.last.bytes;
        while end > 0 {
            let start = end.saturating_sub(BLOCK_BYTES);
            if let Some(newline) = read_block(&self.file, start, end)?.iter().rposition(|byte| *byte == b'\n') {
                return Ok(Some(start + newline as u64 + 1));
            }
            end = start;
        }
        Ok(None)
    }
}

/// Returns the CRC-32 of a file's first `bytes` bytes, or `None` if the file is shorter or those bytes contain a null
/// byte, which indicates a binary file.
pub(super) fn text_checksum(file: &File, bytes: u64) -> io::Result<Option<u32>> {
    let (mut checksum, mut start) = (Crc::new(), 0);
    while start < bytes {
        let block = read_block(file, start, bytes.min(start + BLOCK_BYTES))?;
        if block.is_empty() || block.contains(&0) {
            return Ok(None);
        }
        checksum.update(&block);
        start += block.len() as u64;
    }
    Ok(Some(checksum.sum()))
}

fn read_tail(file: &File, stamp: Stamp) -> io::Result<Vec<u8>> {
    read_block(file, stamp.bytes.saturating_sub(BLOCK_BYTES), stamp.bytes)
}

/// Reads the bytes from `start` to `end`. Returns fewer bytes if the file ends earlier.
fn read_block(file: &File, start: u64, end: u64) -> io::Result<Vec<u8>> {
    let mut block = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
    let count = file.read_at(&mut block, start)?;
    block.truncate(count);
    Ok(block)
}

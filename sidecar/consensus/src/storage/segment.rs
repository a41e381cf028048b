//! One file of the log: a header, followed by records, followed by zeros. All numbers are big-endian.
//!
//! The header is 24 bytes long: `MYCL`, the format (2 bytes), two zeros, the file number (8 bytes), a random tag (4
//! bytes), and a CRC-32 of the preceding bytes.
//!
//! A record consists of the tag, the body length and a CRC-32 of the record's offset and body (4 bytes each), followed
//! by the body. It is padded with zeros to a multiple of eight bytes. The body starts with its [`Kind`]. The tag
//! prevents a value that a client has stored from being mistaken for a record.
//!
//! The file is created at its full size. Otherwise each flush would also have to write the new size, which is slower.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use sidecar_util::rename_durably;

use crate::types::error::ConsensusError;
use crate::types::format::{self, Format};
use crate::types::type_config::{LogId, Vote};

/// Size of a segment file, in bytes. The largest record fits, because each entry must also fit into a message.
pub(crate) const SEGMENT_BYTES: usize = 8 * 1024 * 1024;

pub(super) const MAGIC: &[u8; 4] = b"MYCL";
/// Format version of segment files. Adding a [`Kind`] requires a new version, because an unknown record looks like an
/// incomplete one.
pub(super) const FORMAT: u16 = 1;
/// Size of each write that fills a new file with zeros, in bytes. The kernel caches the file in pieces of this size,
/// and writing a record into a larger piece takes longer.
const PIECE_BYTES: usize = 4096;
/// Offset of the first record.
pub(crate) const HEAD_BYTES: usize = 24;
/// Size of the prefix of a record (tag, length and checksum), in bytes.
pub(crate) const PREFIX_BYTES: usize = 12;
const ALIGNMENT: usize = 8;

/// The first byte of a record's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// A [`Mark`], which stores the vote and the positions of the log.
    Mark = 0,
    /// An entry of the log. It replaces all entries from its index on.
    Entry = 1,
    /// The log continues in the next file.
    End = 2,
}

/// The state of the log before the next entries are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    /// Index of the next entry. The log has no entries from there on.
    pub(crate) next: u64,
    /// The last committed entry.
    pub(crate) committed: Option<LogId>,
    /// Id of the last entry that has been purged from the log.
    pub(crate) purged: Option<LogId>,
    pub(crate) vote: Option<Vote>,
}

impl Format for Mark {
    type Encoded = (
        u64,
        <Option<LogId> as Format>::Encoded,
        <Option<LogId> as Format>::Encoded,
        <Option<Vote> as Format>::Encoded,
    );

    fn to_encoded(&self) -> Self::Encoded {
        (self.next, self.committed.to_encoded(), self.purged.to_encoded(), self.vote.to_encoded())
    }

    fn from_encoded((next, committed, purged, vote): Self::Encoded) -> Result<Self, format::Invalid> {
        let (committed, purged) = (Format::from_encoded(committed)?, Format::from_encoded(purged)?);
        Ok(Self { next, committed, purged, vote: Format::from_encoded(vote)? })
    }
}

/// Position and length of a record in its file, excluding the padding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: usize,
    pub(crate) length: usize,
}

/// A record that was read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(crate) kind: Kind,
    pub(crate) content: &'a [u8],
    pub(crate) span: Span,
    /// Offset of the next record.
    pub(crate) next: usize,
}

/// A file of the log.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) number: u64,
    pub(crate) path: PathBuf,
    file: File,
    tag: u32,
}

impl Segment {
    /// Creates a segment file without records. The file is renamed to its final name only after it is complete on disk.
    pub(crate) fn create(folder: &Path, number: u64) -> io::Result<Self> {
        let tag = rand::random_range(1..=u32::MAX);
        let mut piece = [0; PIECE_BYTES];
        piece[..HEAD_BYTES].copy_from_slice(&head(number, tag));
        let path = path(folder, number);
        let new = path.with_extension("new");
        let file = options().create(true).truncate(true).mode(0o600).open(&new)?;
        for offset in (0..SEGMENT_BYTES).step_by(PIECE_BYTES) {
            file.write_all_at(&piece, wide(offset))?;
            piece[..HEAD_BYTES].fill(0);
        }
        file.sync_all()?;
        rename_durably(&new, &path)?;
        Ok(Self { number, path, file, tag })
    }

    /// Opens a file, and returns its content.
    pub(crate) fn open(path: PathBuf) -> Result<(Self, Vec<u8>), ConsensusError> {
        let failed = |source| ConsensusError::Disk { path: path.clone(), source };
        let bytes = std::fs::read(&path).map_err(failed)?;
        let is_whole = |head: &&[u8]| {
            bytes.len() == SEGMENT_BYTES
                && head.starts_with(MAGIC)
                && head[4..6] == FORMAT.to_be_bytes()
                && number(&head[20..]) == crc32fast::hash(&head[..20])
        };
        let head = bytes
            .get(..HEAD_BYTES)
            .filter(is_whole)
            .ok_or_else(|| ConsensusError::Damaged { file: path.clone(), offset: 0 })?;
        let (number, tag) =
            ((u64::from(number(&head[8..12])) << 32) | u64::from(number(&head[12..16])), number(&head[16..20]));
        let file = options().open(&path).map_err(failed)?;
        Ok((Self { number, path, file, tag }, bytes))
    }

    /// The record at an offset of the file's content.
    pub(crate) fn record<'a>(&self, bytes: &'a [u8], offset: usize) -> Option<Record<'a>> {
        let (prefix, rest) = bytes.get(offset..)?.split_first_chunk::<PREFIX_BYTES>()?;
        if prefix[..4] != self.tag.to_be_bytes() {
            return None;
        }
        let body = rest.get(..usize::try_from(number(&prefix[4..8])).ok()?)?;
        if number(&prefix[8..]) != checksum(offset, body) {
            return None;
        }
        let (kind, content) = body.split_first()?;
        let kind = [Kind::Mark, Kind::Entry, Kind::End].into_iter().find(|known| *known as u8 == *kind)?;
        let span = Span { start: offset, length: PREFIX_BYTES + body.len() };
        Some(Record { kind, content, span, next: (offset + span.length).next_multiple_of(ALIGNMENT) })
    }

    /// Appends a record to `buffer`, and returns its position. `start` is the file offset of the buffer's first byte.
    pub(crate) fn encode(&self, buffer: &mut Vec<u8>, start: usize, kind: Kind, content: &impl Format) -> Span {
        let begin = buffer.len();
        buffer.extend_from_slice(&[0; PREFIX_BYTES]);
        buffer.push(kind as u8);
        *buffer = format::append(content, std::mem::take(buffer));
        self.finish(buffer, start, begin)
    }

    /// Completes the record that starts at `begin` in `buffer`, by filling in its prefix and adding the padding.
    pub(crate) fn finish(&self, buffer: &mut Vec<u8>, start: usize, begin: usize) -> Span {
        let body = &buffer[begin + PREFIX_BYTES..];
        let length = u32::try_from(body.len()).expect("a record is smaller than a file");
        let checksum = checksum(start + begin, body);
        for (place, value) in [self.tag, length, checksum].into_iter().enumerate() {
            buffer[begin + place * 4..][..4].copy_from_slice(&value.to_be_bytes());
        }
        let span = Span { start: start + begin, length: buffer.len() - begin };
        buffer.resize(buffer.len().next_multiple_of(ALIGNMENT), 0);
        span
    }

    /// Reads the content of a record from the file, and verifies its checksum.
    pub(crate) fn read(&self, span: Span) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; span.length];
        self.file.read_exact_at(&mut bytes, wide(span.start))?;
        let body = &bytes[PREFIX_BYTES..];
        if number(&bytes[8..PREFIX_BYTES]) != checksum(span.start, body) {
            let text = format!("`{}` is damaged at byte {}", self.path.display(), span.start);
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(bytes.split_off(PREFIX_BYTES + 1))
    }

    /// Writes records. A crash of the machine can lose them until the next [`Self::sync`].
    pub(crate) fn write(&self, bytes: &[u8], offset: usize) -> io::Result<()> {
        self.file.write_all_at(bytes, wide(offset))
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// Returns the path of a segment file. The number is padded with zeros, so that the names sort in numeric order.
pub(crate) fn path(folder: &Path, number: u64) -> PathBuf {
    folder.join(format!("{number:016}.log"))
}

fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    options
}

fn head(number: u64, tag: u32) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[..4].copy_from_slice(MAGIC);
    head[4..6].copy_from_slice(&FORMAT.to_be_bytes());
    head[8..16].copy_from_slice(&number.to_be_bytes());
    head[16..20].copy_from_slice(&tag.to_be_bytes());
    let checksum = crc32fast::hash(&head[..20]);
    head[20..].copy_from_slice(&checksum.to_be_bytes());
    head
}

/// Returns the checksum of a record. It includes the offset, so a record is valid only where it was written.
fn checksum(offset: usize, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&wide(offset).to_be_bytes());
    hasher.update(body);
    hasher.finalize()
}

/// Decodes a number of four bytes.
fn number(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |number, byte| (number << 8) | u32::from(*byte))
}

fn wide(offset: usize) -> u64 {
    u64::try_from(offset).expect("no supported machine has lengths above 64 bits")
}

/// The files of the log, in their order.
pub(crate) fn paths(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::types::type_config::{Entry, LeaderId};

    #[test]
    fn format_of_the_file_is_stable() {
        assert_eq!(hex::encode(head(2, 0x0102_0304)), "4d59434c00010000000000000000000201020304c0637b37");
        let dir = tempfile::tempdir().unwrap();
        let segment = Segment { tag: 0x0102_0304, ..Segment::create(dir.path(), 1).unwrap() };
        let log_id = LogId { leader_id: LeaderId { term: 5, node_id: 300 }, index: 9 };
        let mark = Mark { next: 9, committed: Some(log_id), purged: None, vote: Some(Vote::new_committed(5, 300)) };
        let mut bytes = Vec::new();
        segment.encode(&mut bytes, HEAD_BYTES, Kind::Mark, &mark);
        segment.encode(&mut bytes, HEAD_BYTES, Kind::Entry, &Entry { log_id, payload: EntryPayload::Blank });
        segment.encode(&mut bytes, HEAD_BYTES, Kind::End, &());
        let records = [
            "010203040000000de421d50000090105ac0209000105ac020100000000000000",
            "01020304000000069c7007bd0105ac020900000000000000",
            "0102030400000001b2bc28d602000000",
        ];
        assert_eq!(hex::encode(&bytes), records.concat());
    }
}

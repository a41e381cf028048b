//! Appends to the archive, and keeps it within its limits.
//!
//! A rotation stores the compressed segment, creates the next one, and only then deletes the uncompressed one. After a
//! crash or an error at any point, [`Archive::open`] finds a complete archive and its [`Position`].

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::{SignedDuration, Timestamp};

use super::record::{Kind, Position, Record, records};
use super::segment::{self, Closed};

/// The size at which a segment is compressed. A query decompresses at most this much that it does not need.
const SEGMENT_BYTES: u64 = 1 << 20;
/// The age at which a smaller segment is compressed, so that the lines of a quiet validator expire too.
const SEGMENT_AGE: SignedDuration = SignedDuration::from_hours(24);
/// The space for the open segment with its last batch of records, and for its compressed copy.
const OPEN_BYTES: u64 = 3 * SEGMENT_BYTES;
/// How long a segment is kept after its newest record. No line is then older than 30 days.
const RETENTION: SignedDuration = SignedDuration::from_hours(29 * 24);
/// The file that a rotation writes before it renames it.
const PARTIAL: &str = "partial";

/// The writer of an archive. After an error, drop it and open the archive again.
#[derive(Debug)]
pub struct Archive {
    directory: PathBuf,
    limit_bytes: u64,
    /// The compressed segments with their sizes, oldest first.
    closed: VecDeque<(Closed, u64)>,
    number: u64,
    file: File,
    file_bytes: u64,
    /// The times of the open segment's first and newest output or note.
    times: Option<(Timestamp, Timestamp)>,
    position: Position,
    pending: Vec<u8>,
}

impl Archive {
    /// Opens or creates an archive that never takes more than `limit_bytes`, or more than its volume has left.
    pub fn open(directory: &Path, limit_bytes: u64) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let (mut segments, mut open) = segment::list(directory)?;
        let after_closed = segments.last().map_or(segment::FIRST, |last| last.number + 1);
        let number = open.pop().unwrap_or(after_closed);
        for leftover in open {
            fs::remove_file(segment::open_path(directory, leftover))?;
        }
        if let Some(early_copy) = segments.pop_if(|last| last.number == number) {
            fs::remove_file(early_copy.path(directory))?;
        }
        let mut closed = VecDeque::new();
        for segment in segments {
            closed.push_back((segment, fs::metadata(segment.path(directory))?.len()));
        }

        let path = segment::open_path(directory, number);
        let file = File::options().create(true).append(true).open(&path)?;
        let text = fs::read(&path)?;
        let file_bytes = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last as u64 + 1);
        file.set_len(file_bytes)?;
        let mut archive = Self {
            directory: directory.to_owned(),
            limit_bytes,
            closed,
            number,
            file,
            file_bytes,
            times: None,
            position: Position::default(),
            pending: Vec::new(),
        };
        records(&text).for_each(|record| archive.track(&record));
        Ok(archive)
    }

    /// Returns where the archive ends, including the records that are not flushed yet.
    pub fn position(&self) -> &Position {
        &self.position
    }

    /// Adds a record, which the next [`Self::flush`] writes. Flush at least once for each MiB.
    pub fn push(&mut self, time: Timestamp, kind: Kind, text: &[u8]) {
        let record = Record { time, kind, text };
        record.write(&mut self.pending);
        self.track(&record);
    }

    /// Attributes the following output to another pod.
    pub fn begin_pod(&mut self, uid: &str) {
        self.position = Position { pod: uid.into(), ..Position::default() };
        self.position.write(&mut self.pending);
    }

    fn track(&mut self, record: &Record<'_>) {
        self.position.apply(record);
        if matches!(record.kind, Kind::Output | Kind::Note) {
            let (first, newest) = self.times.unwrap_or((record.time, record.time));
            self.times = Some((first, newest.max(record.time)));
        }
    }

    /// Deletes what is too old or does not fit, writes the new records, and rotates a full segment.
    pub fn flush(&mut self, now: Timestamp) -> io::Result<()> {
        let volume = rustix::fs::fstatvfs(&self.file)?;
        self.make_room(volume.f_bavail.saturating_mul(volume.f_frsize), now)?;
        self.file.write_all(&self.pending)?;
        self.file_bytes += self.pending.len() as u64;
        self.pending.clear();
        if let Some((first, newest)) = self.times
            && (self.file_bytes >= SEGMENT_BYTES || now.duration_since(first) >= SEGMENT_AGE)
        {
            self.rotate(newest)?;
        }
        Ok(())
    }

    /// Deletes the oldest segments until the archive is within its limit, and no larger than the free space that it
    /// leaves to the signer and the store.
    pub(super) fn make_room(&mut self, free_bytes: u64, now: Timestamp) -> io::Result<()> {
        let mut closed_bytes: u64 = self.closed.iter().map(|(_, bytes)| bytes).sum();
        let allowed = self.limit_bytes.min(free_bytes.saturating_add(closed_bytes + self.file_bytes) / 2);
        let expired = (now - RETENTION).as_second();
        while let Some((oldest, bytes)) =
            self.closed.pop_front_if(|(oldest, _)| oldest.newest < expired || closed_bytes + OPEN_BYTES > allowed)
        {
            fs::remove_file(oldest.path(&self.directory))?;
            closed_bytes -= bytes;
        }
        if allowed < OPEN_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn rotate(&mut self, newest: Timestamp) -> io::Result<()> {
        let old = segment::open_path(&self.directory, self.number);
        let closed = Closed { number: self.number, newest: newest.as_second() };
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        io::copy(&mut File::open(&old)?, &mut encoder)?;
        let compressed = encoder.finish()?;
        self.create(&closed.path(&self.directory), &compressed)?;
        self.closed.push_back((closed, compressed.len() as u64));

        let mut header = Vec::new();
        self.position.write(&mut header);
        self.number += 1;
        self.file = self.create(&segment::open_path(&self.directory, self.number), &header)?;
        self.file_bytes = header.len() as u64;
        self.times = None;
        fs::remove_file(old)
    }

    /// Creates a file that has its whole content or does not exist, even after a power failure.
    fn create(&self, path: &Path, content: &[u8]) -> io::Result<File> {
        let partial = self.directory.join(PARTIAL);
        let mut file = File::create(&partial)?;
        file.write_all(content)?;
        file.sync_data()?;
        fs::rename(partial, path)?;
        Ok(file)
    }
}

//! Reads a part of the archive while the sidecar may be writing it. Only one closed segment is in memory at a time.

use std::borrow::Cow;
use std::fs;
use std::io::{self, Write};
use std::path::Path;

use jiff::Timestamp;

use super::record::{Kind, Position, Record, records};
use super::segment::{self, Closed};

/// How often to look for the open segment, which a rotation replaces.
const ATTEMPTS_MAX: u32 = 5;

/// Selects records of an archive.
#[derive(Debug, Clone, Copy, Default)]
pub struct Query {
    /// The time of the oldest record to return.
    pub since: Option<Timestamp>,
    /// The time of the newest record to return.
    pub until: Option<Timestamp>,
    /// Return only this many of the newest lines of output, with the notes between them.
    pub tail: Option<usize>,
}

/// The archive at one moment.
struct Snapshot<'a> {
    directory: &'a Path,
    closed: Vec<Closed>,
    number: u64,
    open: Vec<u8>,
}

impl Query {
    /// Writes the selected output and notes, followed by the archive's [`Position`]. Writes nothing if there is no
    /// archive.
    pub fn run(&self, directory: &Path, output: &mut impl Write) -> io::Result<()> {
        let Some(snapshot) = Snapshot::take(directory)? else { return Ok(()) };
        let closed = &snapshot.closed;
        // The index after the last closed segment stands for the open one.
        let is_needed = |segment: &Closed| self.since.is_none_or(|since| segment.newest >= since.as_second());
        let is_last = |segment: &Closed| self.until.is_some_and(|until| segment.newest > until.as_second());
        let mut first = closed.iter().position(is_needed).unwrap_or(closed.len());
        let last = closed.iter().position(is_last).unwrap_or(closed.len());

        let mut skipped = 0;
        if let Some(tail) = self.tail {
            let mut found = 0;
            for index in (first..=last).rev() {
                let is_counted = |record: &Record<'_>| record.kind == Kind::Output && self.contains(record);
                found += records(&snapshot.text(index)).filter(is_counted).count();
                if found > tail {
                    first = index;
                    skipped = found - tail;
                    break;
                }
            }
        }

        let oldest_number = closed.first().map_or(snapshot.number, |oldest| oldest.number);
        let mut follows_deleted = first == 0 && skipped == 0 && oldest_number > segment::FIRST;
        let mut buffer = Vec::new();
        for index in first..=last {
            for record in records(&snapshot.text(index)).filter(|one| matches!(one.kind, Kind::Output | Kind::Note)) {
                let is_oldest = std::mem::take(&mut follows_deleted);
                if !self.contains(&record) {
                    continue;
                }
                if is_oldest {
                    let text = b"the archive starts here, because older lines have expired or did not fit";
                    Record { kind: Kind::Note, text, ..record }.write(&mut buffer);
                }
                if skipped == 0 {
                    record.write(&mut buffer);
                } else if record.kind == Kind::Output {
                    skipped -= 1;
                }
            }
            output.write_all(&buffer)?;
            buffer.clear();
        }

        let mut position = Position::default();
        records(&snapshot.open).for_each(|record| position.apply(&record));
        position.write(&mut buffer);
        output.write_all(&buffer)
    }

    fn contains(&self, record: &Record<'_>) -> bool {
        Some(record.time) >= self.since && self.until.is_none_or(|until| record.time <= until)
    }
}

impl<'a> Snapshot<'a> {
    fn take(directory: &'a Path) -> io::Result<Option<Self>> {
        if !directory.try_exists()? {
            return Ok(None);
        }
        for _ in 0..ATTEMPTS_MAX {
            let Some(number) = segment::list(directory)?.1.pop() else { continue };
            let open = match fs::read(segment::open_path(directory, number)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                open => open?,
            };
            // List again, because a listing can miss a file that is created in the meantime.
            let (mut closed, _) = segment::list(directory)?;
            closed.retain(|segment| segment.number < number);
            return Ok(Some(Self { directory, closed, number, open }));
        }
        Ok(None)
    }

    /// Returns a segment's records. A segment that is damaged, or has just been deleted, becomes a note.
    fn text(&self, index: usize) -> Cow<'_, [u8]> {
        let Some(segment) = self.closed.get(index) else { return Cow::Borrowed(&self.open) };
        Cow::Owned(segment.read(self.directory).unwrap_or_else(|error| {
            let time = Timestamp::from_second(segment.newest).unwrap_or_default();
            let text = format!("gap: a part of the archive cannot be read: {error}");
            let mut note = Vec::new();
            Record { time, kind: Kind::Note, text: text.as_bytes() }.write(&mut note);
            note
        }))
    }
}

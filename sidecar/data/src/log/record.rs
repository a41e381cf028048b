//! The lines of the archive. Each has the form `TIME SIGN TEXT`, so `zgrep` can read the files too.

use std::io::Write as _;

use jiff::Timestamp;

use super::stream::Cursor;

/// What a record says. The values are the signs in the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A line that the container has printed.
    Output = b'|',
    /// A remark for the reader, such as a new pod or a gap.
    Note = b'#',
    /// `UID COUNT`: the following output belongs to this pod, and follows `COUNT` lines with the record's time.
    Position = b'@',
    /// The sidecar has stopped after saving all output.
    Complete = b'.',
}

/// One line of the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// When it happened.
    pub time: Timestamp,
    /// What `text` means.
    pub kind: Kind,
    /// Any bytes except a line break.
    pub text: &'a [u8],
}

impl<'a> Record<'a> {
    /// Parses a line without its line break. Returns `None` for a line that a power failure has damaged.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let space = line.iter().position(|byte| *byte == b' ')?;
        let [_, sign, b' ', text @ ..] = &line[space..] else { return None };
        let kinds = [Kind::Output, Kind::Note, Kind::Position, Kind::Complete];
        let kind = kinds.into_iter().find(|kind| *kind as u8 == *sign)?;
        Some(Self { time: str::from_utf8(&line[..space]).ok()?.parse().ok()?, kind, text })
    }

    /// Appends the record and a line break to `buffer`.
    pub(super) fn write(&self, buffer: &mut Vec<u8>) {
        write!(buffer, "{:.9} {} ", self.time, char::from(self.kind as u8)).expect("a vector takes any bytes");
        buffer.extend_from_slice(self.text);
        buffer.push(b'\n');
    }
}

/// Returns the records of a segment, without a last line that is still being written.
pub(super) fn records(segment: &[u8]) -> impl Iterator<Item = Record<'_>> {
    segment.split_inclusive(|byte| *byte == b'\n').filter_map(|line| Record::parse(line.strip_suffix(b"\n")?))
}

/// Where the archive ends.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Position {
    /// The UID of the newest pod. Empty in a new archive.
    pub pod: String,
    /// How far that pod's log is archived.
    pub cursor: Cursor,
    /// Whether the sidecar has stopped after saving all output.
    pub is_complete: bool,
}

impl Position {
    /// Moves past a record.
    pub fn apply(&mut self, record: &Record<'_>) {
        self.is_complete = record.kind == Kind::Complete;
        match record.kind {
            Kind::Output => self.cursor.advance(record.time),
            Kind::Position => {
                let text = String::from_utf8_lossy(record.text);
                let Some((pod, count)) = text.split_once(' ') else { return };
                let count = count.parse().unwrap_or(0);
                self.pod = pod.into();
                self.cursor = if count == 0 { Cursor::default() } else { Cursor { time: Some(record.time), count } };
            }
            Kind::Note | Kind::Complete => {}
        }
    }

    /// Returns the cursor for a pod's log, which is at its start unless the archive ends with that pod.
    pub fn cursor_of(&self, pod: &str) -> Cursor {
        if self.pod == pod { self.cursor } else { Cursor::default() }
    }

    /// Appends the records that restore this position to `buffer`.
    pub(super) fn write(&self, buffer: &mut Vec<u8>) {
        let time = self.cursor.time.unwrap_or_default();
        let text = format!("{} {}", self.pod, self.cursor.count);
        Record { time, kind: Kind::Position, text: text.as_bytes() }.write(buffer);
        if self.is_complete {
            Record { time, kind: Kind::Complete, text: b"" }.write(buffer);
        }
    }
}

//! Reads the responses of Kubernetes' log API, in which each line starts with its time.
//!
//! The API can only resume at a full second, and container runtimes give several lines the same time. A reader
//! therefore remembers the time of its newest line, and how many lines had that time.

use jiff::{SignedDuration, Timestamp};

/// The maximum length of a line. Longer lines are split, because a progress bar may never end its line.
const LINE_BYTES_MAX: usize = 64 << 10;
/// How far a line can be older than the one before it, because standard output and standard error get their times
/// separately. A larger step means that the clock was set back.
const DISORDER_MAX: SignedDuration = SignedDuration::from_secs(1);

/// A line of a container's output, without its line break.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// When the container runtime received the line.
    pub time: Timestamp,
    /// The output, which need not be UTF-8.
    pub text: Vec<u8>,
}

/// Splits one response into lines. Text without a time is an error message of the kubelet, and is dropped.
#[derive(Debug, Default)]
pub struct Splitter {
    buffer: Vec<u8>,
    place: Place,
}

#[derive(Debug, Default, Clone, Copy)]
enum Place {
    #[default]
    StartOfLine,
    /// After the first part of a long line with this time.
    InLine(Option<Timestamp>),
}

impl Splitter {
    /// Returns the lines that `chunk` completes.
    pub fn push(&mut self, mut chunk: &[u8]) -> Vec<Line> {
        let mut lines = Vec::new();
        while !chunk.is_empty() {
            let room = &chunk[..chunk.len().min(LINE_BYTES_MAX - self.buffer.len())];
            let end = room.iter().position(|byte| *byte == b'\n');
            self.buffer.extend_from_slice(&room[..end.unwrap_or(room.len())]);
            chunk = &chunk[end.map_or(room.len(), |end| end + 1)..];
            if end.is_some() {
                lines.extend(self.take());
                self.place = Place::StartOfLine;
            } else if self.buffer.len() == LINE_BYTES_MAX {
                let part = self.take();
                self.place = Place::InLine(part.as_ref().map(|part| part.time));
                lines.extend(part);
            }
        }
        lines
    }

    /// Returns the last line of a complete response, if the container has exited without ending it.
    pub fn finish(&mut self) -> Option<Line> {
        self.take().filter(|line| !line.text.is_empty())
    }

    fn take(&mut self) -> Option<Line> {
        let mut text = std::mem::take(&mut self.buffer);
        if let Place::InLine(time) = self.place {
            return Some(Line { time: time?, text });
        }
        let space = text.iter().position(|byte| *byte == b' ')?;
        let time = str::from_utf8(&text[..space]).ok()?.parse().ok()?;
        text.drain(..=space);
        Some(Line { time, text })
    }
}

/// How far a pod's log has been read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The time of the newest line, or `None` before the first.
    pub time: Option<Timestamp>,
    /// The number of lines with that time.
    pub(super) count: u32,
}

impl Cursor {
    /// Moves past a line.
    pub fn advance(&mut self, time: Timestamp) {
        match self.time {
            Some(newest) if time == newest => self.count = self.count.saturating_add(1),
            Some(newest) if time < newest && newest.duration_since(time) <= DISORDER_MAX => {}
            _ => *self = Self { time: Some(time), count: 1 },
        }
    }

    /// Returns the filter for a response that starts at or before the cursor.
    pub fn resume(self) -> Resume {
        Resume { from: self, matches: 0, is_past: self.time.is_none() }
    }
}

/// Tells the new lines of a response from those before a [`Cursor`].
#[derive(Debug)]
pub struct Resume {
    from: Cursor,
    matches: u32,
    is_past: bool,
}

impl Resume {
    /// Returns whether the response's next line, which has this time, comes after the cursor.
    pub fn is_new(&mut self, time: Timestamp) -> bool {
        if self.is_past {
            return true;
        }
        if Some(time) == self.from.time {
            self.matches += 1;
        }
        self.is_past = Some(time) > self.from.time || self.matches > self.from.count;
        self.is_past
    }

    /// Returns whether the response has repeated the line at the cursor, which proves that none was missed.
    pub fn has_met_cursor(&self) -> bool {
        self.matches > 0
    }
}

//! Reads the log at startup, and removes records that a crash has left incomplete.
//!
//! No crash looks like a missing file, because of the order in which the writer works:
//! - A file exists before the previous file gets its end record, and has no records until that end record is on disk.
//! - Every file starts with a [`Mark`], which says at which index the log continues.
//! - A file is deleted only after a later file records that its entries were purged.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::writer::{Synced, Writer};
use super::{Place, Slot, State};
use crate::storage::segment::{self, HEAD_BYTES, Kind, Mark, Segment};
use crate::types::error::ConsensusError;
use crate::types::format;
use crate::types::type_config::LogId;

/// Reads all segment files. Returns the state of the log, and a writer that appends after the last valid record.
pub(super) fn open(folder: &Path) -> Result<(State, Writer), ConsensusError> {
    let failed = |source| ConsensusError::Disk { path: folder.to_owned(), source };
    let missing = |number| ConsensusError::Missing { file: segment::path(folder, number) };
    std::fs::create_dir_all(folder).map_err(failed)?;
    let mut paths = VecDeque::from(segment::paths(folder).map_err(failed)?);
    if paths.is_empty() {
        paths.push_back(Segment::create(folder, 1).map_err(failed)?.path);
    }
    let (file, synced) = Synced::open(folder).map_err(failed)?;
    let (mut state, mut old) = (State::default(), VecDeque::<Arc<Segment>>::new());
    loop {
        let expected = old.back().map(|segment| segment.number + 1);
        let Some(path) = paths.pop_front() else {
            return Err(missing(expected.unwrap_or_default()));
        };
        let (segment, bytes) = Segment::open(path)?;
        let segment = Arc::new(segment);
        let damaged = |offset| ConsensusError::Damaged { file: segment.path.clone(), offset };
        if let Some(expected) = expected
            && expected != segment.number
        {
            return Err(missing(expected));
        }
        let (end, is_full) = state.replay(&segment, &bytes).map_err(failed)?;
        if is_full {
            old.push_back(segment);
            continue;
        }
        // This file has no end record, so the log ends here. If that is before the flushed position, data was lost.
        if (segment.number, end) < synced || paths.iter().cloned().any(has_records) {
            return Err(damaged(end));
        }
        let oldest = old.front().map_or(segment.number, |oldest| oldest.number);
        let is_empty = old.is_empty() && end == HEAD_BYTES;
        if oldest > 1 && (is_empty || state.has_gap()) {
            return Err(missing(oldest - 1));
        }
        if state.has_gap() {
            return Err(damaged(0));
        }
        for unused in paths {
            std::fs::remove_file(unused).map_err(failed)?;
        }
        if bytes[end..].iter().any(|byte| *byte != 0) {
            tracing::warn!(file = %segment.path.display(), end, "removing records that a crash has left incomplete");
            segment.write(&vec![0; bytes.len() - end], end).and_then(|()| segment.sync()).map_err(failed)?;
        }
        state.unwritten = state.next();
        state.appended_bytes = state.entries.values().map(|slot| slot.bytes).sum();
        // The crash may have removed the entry that was recorded as committed.
        state.committed = state.committed.filter(|committed| state.log_id(committed.index) == Some(*committed));
        file.write(segment.number, end).and_then(|()| file.0.sync_data()).map_err(failed)?;
        let (folder, shared) = (folder.to_owned(), Arc::default());
        return Ok((state, Writer { shared, folder, old, segment, end, synced: file, next: None }));
    }
}

/// Returns whether a segment file starts with a readable record.
fn has_records(path: PathBuf) -> bool {
    Segment::open(path).is_ok_and(|(segment, bytes)| segment.record(&bytes, HEAD_BYTES).is_some())
}

impl State {
    /// Returns whether the replayed files lack an entry that was neither purged nor truncated.
    fn has_gap(&self) -> bool {
        let first = self.purged.map_or(0, |purged| purged.index + 1);
        let is_consecutive = self.entries.keys().copied().eq((first..).take(self.entries.len()));
        !is_consecutive || self.next() < self.unwritten
    }

    /// Applies the records of a segment file to the state. Returns the offset after the last record, and whether the
    /// log continues in the next file.
    pub(super) fn replay(&mut self, segment: &Arc<Segment>, bytes: &[u8]) -> io::Result<(usize, bool)> {
        let mut offset = HEAD_BYTES;
        while let Some(record) = segment.record(bytes, offset) {
            match record.kind {
                Kind::Mark => {
                    let (mark, _): (Mark, _) = format::take(record.content)?;
                    self.truncate(mark.next);
                    self.unwritten = mark.next;
                    if let Some(purged) = mark.purged {
                        self.purge(purged);
                    }
                    (self.committed, self.vote) = (mark.committed, mark.vote);
                }
                Kind::Entry => {
                    // The id is at the start of the entry.
                    let (log_id, _): (LogId, _) = format::take(record.content)?;
                    let place = Some(Place { segment: segment.clone(), span: record.span });
                    self.put(Slot { log_id, bytes: record.span.length, entry: None, place });
                }
                Kind::End => return Ok((record.next, true)),
            }
            offset = record.next;
        }
        Ok((offset, false))
    }
}

#[cfg(test)]
mod tests;

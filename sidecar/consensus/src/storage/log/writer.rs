//! The thread that writes the log. Each `fdatasync` covers everything that arrived during the previous call.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io;
use std::mem::take;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use openraft::entry::RaftEntry as _;

use super::{Place, Shared, State, Work};
use crate::storage::segment::{HEAD_BYTES, Kind, Mark, SEGMENT_BYTES, Segment};
use crate::storage::space::{FULL_PAUSE, is_full};
use crate::types::error::ConsensusError;
use crate::types::performance::Flushes;
use crate::types::type_config::Entry;

/// Size of a [`Kind::End`] record, in bytes.
const END_BYTES: usize = 16;
/// Maximum size of a [`Kind::Mark`] record, in bytes.
const MARK_BYTES_MAX: usize = 128;

/// The writer thread.
pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) folder: PathBuf,
    /// Earlier files that still have entries.
    pub(super) old: VecDeque<Arc<Segment>>,
    pub(super) segment: Arc<Segment>,
    /// Offset of the next record.
    pub(super) end: usize,
    pub(super) synced: Synced,
    /// The thread that creates the next segment file in advance, while the current file still has space.
    pub(super) next: Option<JoinHandle<io::Result<Segment>>>,
}

impl Writer {
    pub(super) fn run(mut self) {
        while let Some((work, mark, entries)) = self.next_work() {
            let written = self.write(&work, mark, &entries);
            if let Err(error) = &written {
                tracing::error!(%error, "writing to disk failed: this member stops");
                self.shared.state.lock().error.get_or_insert(error.to_string());
            }
            for callback in work.callbacks {
                // `io::Error` cannot be cloned.
                callback.io_completed(written.as_ref().copied().map_err(|e| io::Error::new(e.kind(), e.to_string())));
            }
            // Check the free space after the callbacks, so that the check delays no caller.
            self.shared.check_space(&self.folder);
            self.shared.state.lock().is_writing = false;
        }
        if let Some(next) = self.next.take() {
            // Wait for the thread, because a reopened log must not create the same file at the same time.
            let _ = next.join();
        }
        // Flush both files, because a power failure could otherwise lose the last `Mark` and the position in `synced`.
        if let Err(error) = self.sync().and_then(|()| self.synced.0.sync_data()) {
            tracing::warn!(%error, "closing the log failed");
        }
    }

    /// Waits for work. Returns the state of the log before the new entries, and the new entries. `None` if the log is closed.
    fn next_work(&self) -> Option<(Work, Mark, Vec<Entry>)> {
        let mut state = self.shared.state.lock();
        while !state.work.is_urgent() {
            if state.is_closed {
                if state.work.marks {
                    break;
                }
                return None;
            }
            self.shared.wake.wait(&mut state);
        }
        state.is_writing = true;
        let mut work = take(&mut state.work);
        let first = state.entries.first_key_value().and_then(|(_, slot)| slot.place.as_ref());
        work.first_file = first.map(|place| place.segment.number);
        let State { unwritten: next, committed, purged, vote, .. } = *state;
        let mark = Mark { next, committed, purged, vote };
        let entries = state.entries.range(mark.next..).filter_map(|(_, slot)| slot.entry.clone()).collect();
        state.unwritten = state.next();
        Some((work, mark, entries))
    }

    fn write(&mut self, work: &Work, mark: Mark, entries: &[Entry]) -> io::Result<()> {
        self.shared.state.lock().check()?;
        let first_file = work.first_file.unwrap_or(self.segment.number);
        let mut batch = Batch { start: self.end, bytes: Vec::new() };
        if batch.end() + MARK_BYTES_MAX + END_BYTES > SEGMENT_BYTES {
            self.start_next(&mut batch, mark)?;
        } else {
            self.segment.encode(&mut batch.bytes, batch.start, Kind::Mark, &mark);
        }
        let mut places = Vec::with_capacity(entries.len());
        for entry in entries {
            let before = batch.bytes.len();
            let mut span = self.segment.encode(&mut batch.bytes, batch.start, Kind::Entry, entry);
            if batch.end() + END_BYTES > SEGMENT_BYTES {
                batch.bytes.truncate(before);
                self.start_next(&mut batch, Mark { next: entry.index(), ..mark })?;
                span = self.segment.encode(&mut batch.bytes, batch.start, Kind::Entry, entry);
            }
            places.push((entry.log_id(), Place { segment: self.segment.clone(), span }));
        }
        self.flush(&mut batch)?;
        if work.callbacks.is_empty() && !work.purges {
            return Ok(());
        }
        self.sync()?;
        self.check_files()?;
        {
            let mut state = self.shared.state.lock();
            for (log_id, place) in places {
                state.written(log_id, place);
            }
        }
        if work.purges {
            self.delete_before(first_file)?;
        }
        if self.next.is_none() && self.end > SEGMENT_BYTES / 2 {
            let (folder, number) = (self.folder.clone(), self.segment.number + 1);
            let create = move || Segment::create(&folder, number);
            self.next = std::thread::Builder::new().name("raft-log-next".into()).spawn(create).ok();
        }
        Ok(())
    }

    /// Fails if a file of the log was deleted or emptied. Writing to such a file still succeeds, but a restart loses its
    /// records.
    fn check_files(&self) -> io::Result<()> {
        for segment in self.old.iter().chain([&self.segment]) {
            let file = || segment.path.clone();
            let loss = match segment.path.metadata() {
                Ok(metadata) if metadata.len() == SEGMENT_BYTES as u64 => continue,
                Ok(_) => ConsensusError::Damaged { file: file(), offset: 0 },
                Err(error) if error.kind() == io::ErrorKind::NotFound => ConsensusError::Missing { file: file() },
                Err(error) => return Err(error),
            };
            return Err(io::Error::other(loss));
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let start = Instant::now();
        self.shared.flushes.lock().1 = Some(start);
        #[cfg(test)]
        while self.shared.hangs.load(std::sync::atomic::Ordering::Relaxed) {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        self.segment.sync()?;
        let time = self.shared.simulated.flush().unwrap_or_else(|| start.elapsed());
        let mut flushes = self.shared.flushes.lock();
        let ended = flushes.0.with_time(time);
        *flushes = (Flushes { count: ended.count + 1, ..ended }, None);
        drop(flushes);
        self.synced.write(self.segment.number, self.end)
    }

    fn flush(&mut self, batch: &mut Batch) -> io::Result<()> {
        self.segment.write(&batch.bytes, batch.start)?;
        self.end = batch.end();
        Ok(())
    }

    /// Writes the batch, and continues it in the next file.
    fn start_next(&mut self, batch: &mut Batch, mark: Mark) -> io::Result<()> {
        let prepared = self.next.take().and_then(|next| next.join().ok()?.ok());
        let next = match prepared {
            // Somebody may have deleted the file, which has no records yet.
            Some(prepared) if prepared.path.exists() => prepared,
            _ => self.create_next()?,
        };
        self.segment.encode(&mut batch.bytes, batch.start, Kind::End, &());
        self.flush(batch)?;
        self.segment.sync()?;
        self.old.push_back(std::mem::replace(&mut self.segment, Arc::new(next)));
        self.end = HEAD_BYTES;
        *batch = Batch { start: self.end, bytes: Vec::new() };
        self.segment.encode(&mut batch.bytes, batch.start, Kind::Mark, &mark);
        Ok(())
    }

    /// Creates the next segment file. Waits while the volume is full, during which this member acknowledges no entries
    /// but can still serve reads.
    fn create_next(&self) -> io::Result<Segment> {
        loop {
            match Segment::create(&self.folder, self.segment.number + 1) {
                Err(error) if is_full(&error) && !self.shared.state.lock().is_closed => {
                    tracing::warn!(folder = %self.folder.display(), "the volume is full: the log waits for space");
                    self.shared.state.lock().waits_for_space = true;
                    std::thread::sleep(FULL_PAUSE);
                }
                created => {
                    self.shared.state.lock().waits_for_space = false;
                    return created;
                }
            }
        }
    }

    /// Deletes the segment files whose numbers are below `number`.
    fn delete_before(&mut self, number: u64) -> io::Result<()> {
        while let Some(segment) = self.old.pop_front_if(|segment| segment.number < number) {
            std::fs::remove_file(&segment.path)?;
        }
        Ok(())
    }
}

/// The file that records how far the log has been flushed: a segment number, an offset, and a CRC-32 of both.
///
/// The kernel writes this file to disk later. If the machine crashes before then, damage to the last records can be
/// mistaken for a write that the crash interrupted.
pub(super) struct Synced(pub(super) File);

impl Synced {
    /// Opens the file, and returns the position that it records. If the content is invalid, returns the start of the
    /// log, so that recovery accepts whatever records it can read.
    pub(super) fn open(folder: &Path) -> io::Result<(Self, (u64, usize))> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(folder.join("synced"))?;
        let mut bytes = [0; 20];
        let read = file.read_exact_at(&mut bytes, 0);
        let [number, offset] =
            [0, 8].map(|start| bytes[start..start + 8].iter().fold(0, |n, b| (n << 8) | u64::from(*b)));
        let is_valid = read.is_ok() && bytes[16..] == crc32fast::hash(&bytes[..16]).to_be_bytes();
        let end = (number, usize::try_from(offset).unwrap_or(usize::MAX));
        Ok((Self(file), if is_valid { end } else { (0, 0) }))
    }

    pub(super) fn write(&self, number: u64, offset: usize) -> io::Result<()> {
        let offset = u64::try_from(offset).map_err(io::Error::other)?;
        let mut bytes = [number.to_be_bytes(), offset.to_be_bytes()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        self.0.write_all_at(&bytes, 0)
    }
}

/// Records that are written together.
struct Batch {
    /// File offset of the first record in the batch.
    start: usize,
    bytes: Vec<u8>,
}

impl Batch {
    fn end(&self) -> usize {
        self.start + self.bytes.len()
    }
}

//! The log of a member. [`crate::storage::segment`] has the format of its files.
//!
//! New entries are in memory at once, so openraft never waits for the disk before it sends a heartbeat. One thread writes entries
//! and votes, and calls `fdatasync` once for everything that arrived during the previous call. openraft requires that a vote is on disk
//! after all earlier entries, and before all later ones.
//!
//! After a failed write the state of the disk is unknown, and a second `fdatasync` can report success although data is
//! lost. The first error therefore ends the log: all later writes fail, openraft stops, and the member starts again with the
//! data that is on disk.
//!
//! # After a crash
//! The last records may be incomplete. Nobody has received a confirmation for them, so [`Log::open`] removes them. It must not
//! remove records that were on disk. The file `synced` has their end. It is written after each `fdatasync`, before anybody
//! receives a confirmation. If a record before this end cannot be read, the disk has damaged it, and the member must not take
//! part with this log.
//!
//! # Why not an existing crate
//! `raft-log` removes all records behind a damaged length without an error, and waits a millisecond before each flush.
//! `hiqlite-wal` needs an old version of openraft. `raft-engine` is made for thousands of groups, and brings protobuf and its
//! own metrics. `okaywal` and `commitlog` are not maintained.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, OpenOptions};
use std::io;
use std::mem::take;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt as _;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, watch};

use crate::storage::segment::{self, HEAD_BYTES, Kind, Mark, SEGMENT_BYTES, Segment, Span};
use crate::storage::space::{FULL_PAUSE, free_space, is_full};
use crate::types::error::ConsensusError;
use crate::types::format;
use crate::types::type_config::{Entry, LogId, TypeConfig, Vote};

/// Size of new entries after which a snapshot replaces the log, in bytes. The volume also has the journal of the signer.
const LOG_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Size of the latest entries that stay in memory. The largest entry fits, and followers that keep up need no others.
const CACHE_BYTES: usize = 2 * 1024 * 1024;
/// Size of a record of the kind [`Kind::End`], and maximum size of one of the kind [`Kind::Mark`].
const END_BYTES: usize = 16;
const MARK_BYTES_MAX: usize = 128;
/// Memory of an entry in addition to its command, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// The log of a member.
pub(crate) struct Log {
    folder: PathBuf,
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when the writer has something to do.
    wake: Condvar,
    /// Notified after [`LOG_BYTES_MAX`].
    is_long: Notify,
    /// Whether the volume has less free space than `reserve_bytes`.
    is_full: watch::Sender<bool>,
    reserve_bytes: AtomicU64,
    /// Number of flushes, and their time in microseconds.
    flushes: AtomicU64,
    flush_us: AtomicU64,
    #[cfg(test)]
    hangs: std::sync::atomic::AtomicBool,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<u64, Slot>,
    /// Indexes and sizes of the entries that are on disk and in memory. Some may be gone.
    cached: VecDeque<(u64, usize)>,
    cached_bytes: usize,
    purged: Option<LogId>,
    committed: Option<LogId>,
    vote: Option<Vote>,
    /// Size of the new entries since `is_long`.
    appended_bytes: usize,
    /// Index from which on the files differ from `entries`.
    unwritten: u64,
    /// What the writer has not taken yet.
    work: Work,
    is_closed: bool,
    /// The first write error.
    error: Option<String>,
}

/// An entry of the log: in memory, in a file, or both.
struct Slot {
    log_id: LogId,
    bytes: usize,
    entry: Option<Entry>,
    place: Option<Place>,
}

#[derive(Clone)]
struct Place {
    segment: Arc<Segment>,
    span: Span,
}

/// What the writer does in one step.
#[derive(Default)]
struct Work {
    callbacks: Vec<IOFlushed<TypeConfig>>,
    /// Whether files can be deleted.
    purges: bool,
    /// Number of the first file that still has entries. `None` if all entries are new.
    first_file: Option<u64>,
    /// Whether the last mark is out of date.
    marks: bool,
}

impl Work {
    /// Whether somebody waits for the writer.
    fn is_urgent(&self) -> bool {
        !self.callbacks.is_empty() || self.purges
    }
}

impl Log {
    /// Opens the log, or creates an empty one in a new folder. Blocks.
    ///
    /// # Errors
    /// Entries are missing that were on disk.
    pub(crate) fn open(folder: &Path) -> Result<Self, ConsensusError> {
        let (state, writer) = open(folder)?;
        let shared = Arc::new(Shared { state: Mutex::new(state), ..Shared::default() });
        let writer = Writer { shared: shared.clone(), ..writer };
        let failed = |source| ConsensusError::Disk { path: folder.to_owned(), source };
        let run = move || writer.run();
        let writer = std::thread::Builder::new().name("raft-log".into()).spawn(run).map_err(failed)?;
        Ok(Self { folder: folder.to_owned(), shared, writer: Some(writer) })
    }

    /// Adds entries in place of all entries from the first index on. `flushed` is called when they are on disk.
    pub(crate) fn append(&self, entries: Vec<Entry>, flushed: IOFlushed<TypeConfig>) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        state.check()?;
        for entry in entries {
            let slot = Slot::in_memory(entry);
            state.appended_bytes += slot.bytes;
            state.put(slot);
        }
        self.shared.shorten(&mut state, LOG_BYTES_MAX);
        state.work.callbacks.push(flushed);
        self.shared.wake.notify_one();
        Ok(())
    }

    /// Sets the free space of the volume below which it counts as full.
    pub(crate) fn keep_free(&self, reserve_bytes: u64) {
        self.shared.reserve_bytes.store(reserve_bytes, Ordering::Relaxed);
        self.check_space();
    }

    /// Whether the volume is full. The log checks this after each flush.
    pub(crate) fn full(&self) -> watch::Receiver<bool> {
        self.shared.is_full.subscribe()
    }

    pub(crate) fn check_space(&self) {
        self.shared.check_space(&self.folder);
    }

    /// Number of flushes since the start, and the time that they took together.
    pub(crate) fn flushes(&self) -> (u64, Duration) {
        let [count, time_us] =
            [&self.shared.flushes, &self.shared.flush_us].map(|counter| counter.load(Ordering::Relaxed));
        (count, Duration::from_micros(time_us))
    }

    /// Waits until a snapshot should replace the log.
    pub(crate) async fn until_long(&self) {
        self.shared.is_long.notified().await;
    }

    /// Removes all entries from an index on. After a crash they may return, as if it had happened before this call.
    pub(crate) fn truncate(&self, start: u64) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        state.check()?;
        state.truncate(start);
        state.work.marks = true;
        Ok(())
    }

    /// Removes all entries up to this one.
    pub(crate) fn purge(&self, log_id: LogId) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        state.check()?;
        state.purge(log_id);
        state.work.purges = true;
        self.shared.wake.notify_one();
        Ok(())
    }

    /// Remembers the last committed entry. It goes to disk with the next entries, or when the log is closed. After a crash, an earlier one
    /// may return.
    pub(crate) fn commit(&self, committed: Option<LogId>) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        state.check()?;
        state.committed = committed;
        state.work.marks = true;
        Ok(())
    }

    /// Replaces the vote, and returns when it is on disk.
    pub(crate) async fn save_vote(&self, vote: Vote) -> io::Result<()> {
        let (done, flushed) = TypeConfig::oneshot();
        {
            let mut state = self.shared.state.lock();
            state.check()?;
            state.vote = Some(vote);
            state.work.callbacks.push(IOFlushed::signal(done));
            self.shared.wake.notify_one();
        }
        flushed.await.map_err(io::Error::other)?
    }

    pub(crate) fn vote(&self) -> io::Result<Option<Vote>> {
        let state = self.shared.state.lock();
        state.check()?;
        Ok(state.vote)
    }

    pub(crate) fn committed(&self) -> io::Result<Option<LogId>> {
        let state = self.shared.state.lock();
        state.check()?;
        Ok(state.committed)
    }

    pub(crate) fn purged(&self) -> io::Result<Option<LogId>> {
        let state = self.shared.state.lock();
        state.check()?;
        Ok(state.purged)
    }

    /// The last entry, also if it was purged.
    pub(crate) fn last(&self) -> io::Result<Option<LogId>> {
        let state = self.shared.state.lock();
        state.check()?;
        Ok(state.entries.last_key_value().map(|(_, slot)| slot.log_id).or(state.purged))
    }

    /// Whether these entries are the ones that this member knows to be committed. Later entries and purged ones count as equal.
    pub(crate) fn agrees(&self, entries: impl IntoIterator<Item = LogId>) -> bool {
        let state = self.shared.state.lock();
        let is_committed = |log_id: &LogId| state.committed.is_some_and(|committed| committed.index >= log_id.index);
        let agrees = |log_id: LogId| state.log_id(log_id.index).is_none_or(|known| known == log_id);
        entries.into_iter().take_while(is_committed).all(agrees)
    }

    /// Entries from `start` up to but excluding `end`. Stops before an entry that would exceed `bytes_max`, but returns at least
    /// one entry.
    pub(crate) fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut total = 0;
        let found: Vec<Result<Entry, Place>> = {
            let state = self.shared.state.lock();
            state.check()?;
            let slots = state.entries.range(start..end.max(start)).map(|(_, slot)| slot);
            let fits = |slot: &&Slot| {
                let is_first = total == 0;
                total += slot.bytes;
                is_first || total <= bytes_max
            };
            slots.take_while(fits).filter_map(Slot::get).collect()
        };
        found.into_iter().map(|found| found.or_else(|place| place.read())).collect()
    }

    /// Simulates a disk that does not finish a flush.
    #[cfg(test)]
    pub(crate) fn hang_for_test(&self, hangs: bool) {
        self.shared.hangs.store(hangs, Ordering::Relaxed);
    }

    /// Simulates a failed write.
    #[cfg(test)]
    pub(crate) fn break_for_test(&self, cause: &str) {
        self.shared.state.lock().error = Some(cause.to_owned());
    }
}

impl Drop for Log {
    /// Waits until everything is on disk. The log can be opened again afterwards.
    fn drop(&mut self) {
        self.shared.state.lock().is_closed = true;
        self.shared.wake.notify_one();
        if let Some(writer) = self.writer.take() {
            // If the writer panicked, openraft has received an error.
            let _ = writer.join();
        }
    }
}

impl Shared {
    fn check_space(&self, folder: &Path) {
        // Without an answer, the state stays.
        let Ok(free) = free_space(folder) else { return };
        let is_full = free < self.reserve_bytes.load(Ordering::Relaxed);
        self.is_full.send_if_modified(|known| std::mem::replace(known, is_full) != is_full);
        // Otherwise, the log itself could keep a small volume full.
        if is_full {
            self.shorten(&mut self.state.lock(), SEGMENT_BYTES);
        }
    }

    /// Requests a snapshot if there are more new entries than this.
    fn shorten(&self, state: &mut State, bytes_max: usize) {
        if state.appended_bytes >= bytes_max {
            state.appended_bytes = 0;
            self.is_long.notify_one();
        }
    }
}

impl Slot {
    fn in_memory(entry: Entry) -> Self {
        Self { log_id: entry.log_id(), bytes: size(&entry), entry: Some(entry), place: None }
    }

    /// The entry, or its place in a file.
    fn get(&self) -> Option<Result<Entry, Place>> {
        self.entry.clone().map(Ok).or_else(|| self.place.clone().map(Err))
    }
}

impl Place {
    fn read(&self) -> io::Result<Entry> {
        Ok(format::take(&self.segment.read(self.span)?)?.0)
    }
}

impl State {
    fn check(&self) -> io::Result<()> {
        match &self.error {
            None => Ok(()),
            Some(cause) => {
                Err(io::Error::other(format!("an earlier write to the disk of this member failed: {cause}")))
            }
        }
    }

    fn log_id(&self, index: u64) -> Option<LogId> {
        self.entries.get(&index).map(|slot| slot.log_id).or(self.purged.filter(|purged| purged.index == index))
    }

    /// Index of the next entry.
    fn next(&self) -> u64 {
        let last = self.entries.last_key_value().map(|(last, _)| *last);
        last.max(self.purged.map(|purged| purged.index)).map_or(0, |last| last.saturating_add(1))
    }

    /// Adds an entry in place of all entries from its index on.
    fn put(&mut self, slot: Slot) {
        self.truncate(slot.log_id.index);
        self.entries.insert(slot.log_id.index, slot);
    }

    fn truncate(&mut self, start: u64) {
        if self.entries.last_key_value().is_some_and(|(last, _)| *last >= start) {
            self.entries.split_off(&start);
        }
        self.unwritten = self.unwritten.min(start);
    }

    fn purge(&mut self, log_id: LogId) {
        self.purged = self.purged.max(Some(log_id));
        let next = log_id.index.saturating_add(1);
        self.entries = self.entries.split_off(&next);
        self.unwritten = self.unwritten.max(next);
    }

    /// The entry is in a file now, unless another one has replaced it.
    fn written(&mut self, log_id: LogId, place: Place) {
        let Some(slot) = self.entries.get_mut(&log_id.index).filter(|slot| slot.log_id == log_id) else { return };
        slot.place = Some(place);
        self.cached.push_back((log_id.index, slot.bytes));
        self.cached_bytes += slot.bytes;
        while self.cached_bytes > CACHE_BYTES {
            let Some((index, bytes)) = self.cached.pop_front() else { return };
            self.cached_bytes -= bytes;
            if let Some(slot) = self.entries.get_mut(&index).filter(|slot| slot.place.is_some()) {
                slot.entry = None;
            }
        }
    }
}

/// Approximate memory of an entry.
fn size(entry: &Entry) -> usize {
    ENTRY_OVERHEAD_BYTES
        + match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.size(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        }
}

/// The writer thread.
struct Writer {
    shared: Arc<Shared>,
    folder: PathBuf,
    /// Earlier files that still have entries.
    old: VecDeque<Arc<Segment>>,
    segment: Arc<Segment>,
    /// Offset of the next record.
    end: usize,
    synced: Synced,
    /// The next file, which another thread creates while this one has space.
    next: Option<JoinHandle<io::Result<Segment>>>,
}

impl Writer {
    fn run(mut self) {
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
            // Nobody waits for this.
            self.shared.check_space(&self.folder);
        }
        if let Some(next) = self.next.take() {
            // The next start must not create the same file at the same time.
            let _ = next.join();
        }
        // A power failure would otherwise lose the last mark, and the end of what is on disk.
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

    fn sync(&self) -> io::Result<()> {
        #[cfg(test)]
        while self.shared.hangs.load(Ordering::Relaxed) {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        let start = Instant::now();
        self.segment.sync()?;
        let time_us = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.shared.flushes.fetch_add(1, Ordering::Relaxed);
        self.shared.flush_us.fetch_add(time_us, Ordering::Relaxed);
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
        let next = prepared.map_or_else(|| self.create_next(), Ok)?;
        self.segment.encode(&mut batch.bytes, batch.start, Kind::End, &());
        self.flush(batch)?;
        self.segment.sync()?;
        self.old.push_back(std::mem::replace(&mut self.segment, Arc::new(next)));
        self.end = HEAD_BYTES;
        *batch = Batch { start: self.end, bytes: Vec::new() };
        self.segment.encode(&mut batch.bytes, batch.start, Kind::Mark, &mark);
        Ok(())
    }

    /// Creates the next file. Waits while the volume is full: this member then confirms no entries, and can still be read.
    fn create_next(&self) -> io::Result<Segment> {
        loop {
            match Segment::create(&self.folder, self.segment.number + 1) {
                Err(error) if is_full(&error) && !self.shared.state.lock().is_closed => {
                    tracing::warn!(folder = %self.folder.display(), "the volume is full: the log waits for space");
                    std::thread::sleep(FULL_PAUSE);
                }
                created => return created,
            }
        }
    }

    /// Deletes the files before this one.
    fn delete_before(&mut self, number: u64) -> io::Result<()> {
        while let Some(segment) = self.old.pop_front_if(|segment| segment.number < number) {
            std::fs::remove_file(&segment.path)?;
        }
        Ok(())
    }
}

/// The file with the end of what is on disk: the number of a segment, an offset, and a CRC-32 of both.
///
/// The kernel writes it to disk later. If the machine crashes before, damage of the last records can look like the crash.
struct Synced(File);

impl Synced {
    /// Opens the file, and returns its content. Without a valid one, everything that can be read counts.
    fn open(folder: &Path) -> io::Result<(Self, (u64, usize))> {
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

    fn write(&self, number: u64, offset: usize) -> io::Result<()> {
        let offset = u64::try_from(offset).map_err(io::Error::other)?;
        let mut bytes = [number.to_be_bytes(), offset.to_be_bytes()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        self.0.write_all_at(&bytes, 0)
    }
}

/// Records that are written together.
struct Batch {
    /// Offset of the first one.
    start: usize,
    bytes: Vec<u8>,
}

impl Batch {
    fn end(&self) -> usize {
        self.start + self.bytes.len()
    }
}

/// Reads all files. Returns the state of the log, and the writer for its end.
fn open(folder: &Path) -> Result<(State, Writer), ConsensusError> {
    let failed = |source| ConsensusError::Disk { path: folder.to_owned(), source };
    std::fs::create_dir_all(folder).map_err(failed)?;
    let mut paths = VecDeque::from(paths(folder).map_err(failed)?);
    if paths.is_empty() {
        paths.push_back(Segment::create(folder, 1).map_err(failed)?.path);
    }
    let (file, synced) = Synced::open(folder).map_err(failed)?;
    let (mut state, mut old) = (State::default(), VecDeque::<Arc<Segment>>::new());
    loop {
        let expected = old.back().map(|segment| segment.number + 1);
        let Some(path) = paths.pop_front() else {
            let missing = segment::path(folder, expected.unwrap_or_default());
            return Err(ConsensusError::Damaged { file: missing, offset: 0 });
        };
        let (segment, bytes) = Segment::open(path)?;
        let segment = Arc::new(segment);
        let damaged = |offset| ConsensusError::Damaged { file: segment.path.clone(), offset };
        if expected.is_some_and(|expected| expected != segment.number) {
            return Err(damaged(0));
        }
        let (end, is_full) = state.replay(&segment, &bytes).map_err(failed)?;
        if is_full {
            old.push_back(segment);
            continue;
        }
        // Only a file that is full has a successor with records.
        if (segment.number, end) < synced {
            return Err(damaged(end));
        }
        for unused in paths {
            std::fs::remove_file(unused).map_err(failed)?;
        }
        let first = state.purged.map_or(0, |purged| purged.index + 1);
        if !state.entries.keys().copied().eq((first..).take(state.entries.len())) {
            return Err(damaged(0));
        }
        if bytes[end..].iter().any(|byte| *byte != 0) {
            tracing::warn!(file = %segment.path.display(), end, "removing records that a crash has left incomplete");
            segment.write(&vec![0; bytes.len() - end], end).and_then(|()| segment.sync()).map_err(failed)?;
        }
        state.unwritten = state.next();
        state.appended_bytes = state.entries.values().map(|slot| slot.bytes).sum();
        // The crash may have removed this entry.
        state.committed = state.committed.filter(|committed| state.log_id(committed.index) == Some(*committed));
        file.write(segment.number, end).and_then(|()| file.0.sync_data()).map_err(failed)?;
        let (folder, shared) = (folder.to_owned(), Arc::default());
        return Ok((state, Writer { shared, folder, old, segment, end, synced: file, next: None }));
    }
}

impl State {
    /// Adds the records of a file. Returns their end, and whether the log continues in the next file.
    fn replay(&mut self, segment: &Arc<Segment>, bytes: &[u8]) -> io::Result<(usize, bool)> {
        let mut offset = HEAD_BYTES;
        while let Some(record) = segment.record(bytes, offset) {
            match record.kind {
                Kind::Mark => {
                    let (mark, _): (Mark, _) = format::take(record.content)?;
                    self.truncate(mark.next);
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

/// The files of the log, in their order.
fn paths(folder: &Path) -> io::Result<Vec<PathBuf>> {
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
    use std::sync::LazyLock;

    use e2e_fuzz::Fuzz;
    use sidecar_store::Command;
    use tempfile::TempDir;

    use super::*;
    use crate::storage::segment::PREFIX_BYTES;

    fn log_id(term: u64, index: u64) -> LogId {
        LogId { leader_id: crate::types::type_config::LeaderId { term, node_id: 1 }, index }
    }

    fn put(term: u64, index: u64, bytes: usize) -> Entry {
        let command = Command::Keys(crate::fake::put("k", vec![7; bytes]));
        Entry { log_id: log_id(term, index), payload: EntryPayload::Normal((&command).into()) }
    }

    /// Returns when the entries are on disk.
    fn append(log: &Log, entries: impl IntoIterator<Item = Entry>) {
        let (done, flushed) = TypeConfig::oneshot();
        log.append(entries.into_iter().collect(), IOFlushed::signal(done)).unwrap();
        futures::executor::block_on(flushed).unwrap().unwrap();
    }

    fn all(log: &Log) -> Vec<Entry> {
        log.read(0, u64::MAX, usize::MAX).unwrap()
    }

    /// End of the records that were on disk in the first file.
    fn end(dir: &TempDir) -> usize {
        Synced::open(dir.path()).unwrap().1.1
    }

    fn files(dir: &TempDir) -> Vec<PathBuf> {
        paths(dir.path()).unwrap()
    }

    #[test]
    fn damage_of_any_byte_never_loses_a_confirmed_entry() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        append(&log, [put(1, 0, 1), put(1, 1, 1)]);
        log.commit(Some(log_id(1, 1))).unwrap();
        append(&log, [put(1, 2, 1)]);
        let expected = all(&log);
        drop(log);
        let (mut refused, mut opened) = (0, 0);
        for (path, length) in [(files(&dir).remove(0), end(&dir) + 16), (dir.path().join("synced"), 20)] {
            let whole = std::fs::read(&path).unwrap();
            for at in 0..length {
                let mut damaged = whole.clone();
                damaged[at] ^= 0x10;
                std::fs::write(&path, damaged).unwrap();
                match Log::open(dir.path()) {
                    Ok(log) => {
                        assert_eq!(all(&log), expected, "byte {at} of {}", path.display());
                        opened += 1;
                    }
                    Err(error) => {
                        assert!(matches!(error, ConsensusError::Damaged { .. } | ConsensusError::DiskFormat { .. }));
                        refused += 1;
                    }
                }
                std::fs::write(&path, &whole).unwrap();
            }
        }
        assert!(refused > 100 && opened > 20, "{refused} {opened}");
    }

    #[test]
    fn damaged_page_truncated_file_and_missing_file_are_errors() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        for index in 0..17 {
            append(&log, [put(1, index, 1024 * 1024)]);
        }
        drop(log);
        let files = files(&dir);
        assert_eq!(files.len(), 3);
        for path in &files {
            let whole = std::fs::read(path).unwrap();
            let mut page = whole.clone();
            page[4096..8192].fill(0);
            for damaged in [Some(&page[..]), Some(&whole[..4096]), Some(&[]), None] {
                match damaged {
                    Some(damaged) => std::fs::write(path, damaged).unwrap(),
                    None => std::fs::remove_file(path).unwrap(),
                }
                let error = Log::open(dir.path()).err().unwrap();
                assert!(matches!(error, ConsensusError::Damaged { .. }), "{error}");
            }
            std::fs::write(path, whole).unwrap();
        }
        assert_eq!(all(&Log::open(dir.path()).unwrap()).len(), 17);
    }

    #[test]
    fn incomplete_records_of_a_crash_are_removed_and_never_return() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        append(&log, [put(1, 0, 1)]);
        let synced = std::fs::read(dir.path().join("synced")).unwrap();
        let (path, before) = (files(&dir).remove(0), end(&dir));
        append(&log, [put(1, 1, 1), put(1, 2, 1)]);
        drop(log);
        let (whole, after) = (std::fs::read(&path).unwrap(), end(&dir));
        // The machine stopped before the flush, so `synced` is old, and any part of the new records may be missing.
        for at in before..after {
            std::fs::write(dir.path().join("synced"), &synced).unwrap();
            let mut torn = whole.clone();
            torn[at] ^= 1;
            std::fs::write(&path, torn).unwrap();
            let log = Log::open(dir.path()).unwrap();
            let kept = all(&log);
            assert!(kept == [put(1, 0, 1), put(1, 1, 1), put(1, 2, 1)][..kept.len()] && !kept.is_empty());
            log.truncate(1).unwrap();
            append(&log, [put(2, 1, 1)]);
            drop(log);
            assert_eq!(all(&Log::open(dir.path()).unwrap()), [put(1, 0, 1), put(2, 1, 1)], "byte {at}");
        }
    }

    #[test]
    fn replaced_truncated_and_purged_entries_do_not_return() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        append(&log, (0..6).map(|index| put(1, index, 1)));
        append(&log, [put(2, 4, 1)]);
        assert_eq!(log.last().unwrap(), Some(log_id(2, 4)));
        log.truncate(3).unwrap();
        log.purge(log_id(1, 0)).unwrap();
        drop(log);
        let log = Log::open(dir.path()).unwrap();
        assert_eq!(all(&log), [put(1, 1, 1), put(1, 2, 1)]);
        // A snapshot can be newer than the log.
        log.purge(log_id(3, 9)).unwrap();
        drop(log);
        let log = Log::open(dir.path()).unwrap();
        assert_eq!((log.purged().unwrap(), log.last().unwrap()), (Some(log_id(3, 9)), Some(log_id(3, 9))));
        append(&log, [put(3, 10, 1)]);
        drop(log);
        assert_eq!(all(&Log::open(dir.path()).unwrap()), [put(3, 10, 1)]);
    }

    #[test]
    fn purge_deletes_files_and_old_entries_are_read_from_disk() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        for index in 0..30 {
            append(&log, [put(1, index, 1024 * 1024)]);
        }
        assert_eq!(files(&dir).len(), 5);
        assert_eq!(log.read(0, 1, 0).unwrap(), [put(1, 0, 1024 * 1024)], "this entry is not in memory any more");
        log.purge(log_id(1, 28)).unwrap();
        append(&log, [put(1, 30, 1)]);
        assert_eq!(files(&dir).len(), 1);
        drop(log);
        let log = Log::open(dir.path()).unwrap();
        assert_eq!(all(&log), [put(1, 29, 1024 * 1024), put(1, 30, 1)]);
    }

    #[test]
    fn committed_entry_that_a_crash_removed_is_not_committed() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        append(&log, [put(1, 0, 1), put(1, 1, 1)]);
        log.commit(Some(log_id(1, 1))).unwrap();
        drop(log);
        let log = Log::open(dir.path()).unwrap();
        assert_eq!(log.committed().unwrap(), Some(log_id(1, 1)));
        log.commit(Some(log_id(1, 2))).unwrap();
        drop(log);
        assert_eq!(Log::open(dir.path()).unwrap().committed().unwrap(), None);
    }

    /// Reads records with any content, such as a defect or another version could write.
    fn read_records(bodies: &[u8]) -> io::Result<Vec<Entry>> {
        static SEGMENT: LazyLock<Arc<Segment>> =
            LazyLock::new(|| Arc::new(Segment::create(tempfile::tempdir().unwrap().path(), 1).unwrap()));
        let (mut file, mut rest) = (vec![0; HEAD_BYTES], bodies);
        while let Some((length, body)) = rest.split_first() {
            let (body, next) = body.split_at(body.len().min(usize::from(*length)));
            let begin = file.len();
            file.extend([&[0; PREFIX_BYTES], body].concat());
            SEGMENT.finish(&mut file, 0, begin);
            rest = next;
        }
        let mut state = State::default();
        state.replay(&SEGMENT, &file)?;
        let places = state.entries.into_values().filter_map(|slot| slot.place);
        places.map(|place| Ok(format::take(SEGMENT.record(&file, place.span.start).unwrap().content)?.0)).collect()
    }

    #[test]
    fn records_with_any_content_are_read_or_refused() {
        let fuzz = Fuzz { manifest_dir: env!("CARGO_MANIFEST_DIR"), seconds: 2, max_input: 1024, max_shrinks: 4096 };
        assert_eq!(read_records(&fuzz.corpus("records")[0]).unwrap().len(), 2);
        fuzz.run("records", |input| drop(read_records(input)));
    }

    #[test]
    fn log_with_an_error_returns_this_error() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        log.break_for_test("no space left");
        let error = log.append(vec![put(1, 0, 1)], IOFlushed::noop()).unwrap_err();
        assert!(error.to_string().contains("no space left"), "{error}");
        assert!(log.last().is_err() && log.read(0, 1, 1).is_err());
    }
}

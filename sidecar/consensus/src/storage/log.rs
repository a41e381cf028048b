//! A member's write-ahead log. [`crate::storage::segment`] describes the file format.
//!
//! An entry is committed once a majority has flushed it with `fdatasync`. Only messages that confirm something wait for
//! the disk.
//!
//! New entries are available in memory immediately, so openraft never waits for the disk before it sends a heartbeat.
//! One thread writes both entries and votes, and calls `fdatasync` once for everything that arrived during the previous
//! call. openraft requires a vote to reach the disk after all earlier entries, and before all later ones.
//!
//! After a failed write, the state of the disk is unknown, and a second `fdatasync` can report success although data
//! was lost. The first error is therefore fatal: all later writes fail, openraft stops, and the member restarts from
//! the data on disk.
//!
//! # After a crash
//! The last records may be incomplete. They were never confirmed, so [`Log::open`] removes them. It must not remove
//! records that had been flushed, so the file `synced` stores where those records end. That file is written after each
//! `fdatasync`, before any confirmation is sent. If a record before that position is unreadable, the disk has corrupted
//! it, and the member must not take part in the group with this log. The same applies if a file is missing.
//!
//! # Why not an existing crate
//! `raft-log` silently removes all records after a corrupt length, and waits a millisecond before each flush.
//! `hiqlite-wal` needs an old version of openraft. `raft-engine` is designed for thousands of groups, and pulls in
//! protobuf and its own metrics. `okaywal` and `commitlog` are unmaintained.

mod recovery;
mod simulated;
mod writer;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt as _;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, watch};

pub(crate) use self::simulated::SimulatedDisk;
use crate::storage::segment::{SEGMENT_BYTES, Segment, Span};
use crate::storage::space::free_space;
use crate::types::error::ConsensusError;
use crate::types::format;
use crate::types::performance::Flushes;
use crate::types::type_config::{Entry, LogId, TypeConfig, Vote};

/// Total size of new entries at which a snapshot is requested to replace the log, in bytes. The log must leave room on
/// the volume for the signer's journal of extrinsics.
const LOG_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum total size of the latest written entries that stay in memory, in bytes. The largest possible entry fits, and
/// followers that keep up need no older entries.
const CACHE_BYTES: usize = 2 * 1024 * 1024;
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
    /// Notified to request a snapshot: when the log has grown by [`LOG_BYTES_MAX`], or earlier on a full volume.
    is_long: Notify,
    /// Whether the volume has less free space than `reserve_bytes`.
    is_full: watch::Sender<bool>,
    reserve_bytes: AtomicU64,
    /// The totals of the completed flushes, and the start time of the flush in progress.
    flushes: Mutex<(Flushes, Option<std::time::Instant>)>,
    simulated: Arc<SimulatedDisk>,
    #[cfg(test)]
    hangs: std::sync::atomic::AtomicBool,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<u64, Slot>,
    /// Indexes and sizes of the entries that are both on disk and in memory, oldest first. Some of these entries may
    /// have been removed from the log since.
    cached: VecDeque<(u64, usize)>,
    cached_bytes: usize,
    purged: Option<LogId>,
    committed: Option<LogId>,
    vote: Option<Vote>,
    /// Total size of the entries appended since `is_long` was last notified, in bytes.
    appended_bytes: usize,
    /// First index at which the files differ from `entries`.
    unwritten: u64,
    /// Work that the writer thread has not started yet.
    work: Work,
    is_closed: bool,
    /// Whether the writer has taken work and not finished it.
    is_writing: bool,
    /// Whether the writer cannot continue, because the volume has no space for the next file.
    waits_for_space: bool,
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

/// The work that the writer thread does in one step.
#[derive(Default)]
struct Work {
    callbacks: Vec<IOFlushed<TypeConfig>>,
    /// Whether entries were purged, so that old segment files may be deleted.
    purges: bool,
    /// Number of the first segment file that still has entries. `None` if no entry of the log is on disk yet.
    first_file: Option<u64>,
    /// Whether the last `Mark` on disk is out of date, because the log was truncated or its committed entry has
    /// changed.
    marks: bool,
}

impl Work {
    /// Returns whether the writer thread must run now, because a caller waits for a flush or entries were purged.
    fn is_urgent(&self) -> bool {
        !self.callbacks.is_empty() || self.purges
    }
}

impl Log {
    /// Opens the log, or creates an empty one in a new folder, with blocking IO.
    ///
    /// # Errors
    /// Fails if the files cannot be accessed, or if entries that had been flushed to disk are missing.
    pub(crate) fn open(folder: &Path) -> Result<Self, ConsensusError> {
        let (state, writer) = recovery::open(folder)?;
        let shared = Arc::new(Shared { state: Mutex::new(state), ..Shared::default() });
        let writer = writer::Writer { shared: shared.clone(), ..writer };
        let failed = |source| ConsensusError::Disk { path: folder.to_owned(), source };
        let run = move || writer.run();
        let writer = std::thread::Builder::new().name("raft-log".into()).spawn(run).map_err(failed)?;
        Ok(Self { folder: folder.to_owned(), shared, writer: Some(writer) })
    }

    /// Appends entries, replacing any existing entries from the first new index on. `flushed` is called when they are
    /// on disk.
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

    /// Returns a receiver for whether the volume is full. The log updates the value after each flush.
    pub(crate) fn full(&self) -> watch::Receiver<bool> {
        self.shared.is_full.subscribe()
    }

    /// Returns whether the log cannot be written until the volume has more space.
    pub(crate) fn waits_for_space(&self) -> bool {
        self.shared.state.lock().waits_for_space
    }

    pub(crate) fn check_space(&self) {
        self.shared.check_space(&self.folder);
    }

    /// Returns the number of flushes since the log was opened, and their total duration.
    pub(crate) fn flushes(&self) -> Flushes {
        let (ended, started) = *self.shared.flushes.lock();
        ended.with_time(started.map_or_default(|start| start.elapsed()))
    }

    pub(crate) fn simulated_disk(&self) -> Arc<SimulatedDisk> {
        self.shared.simulated.clone()
    }

    /// Waits until the log has grown so large that a snapshot should replace it.
    pub(crate) async fn until_long(&self) {
        self.shared.is_long.notified().await;
    }

    /// Removes all entries from an index on. They may reappear after a crash, as if the crash had happened before this
    /// call.
    pub(crate) fn truncate(&self, start: u64) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        state.check()?;
        state.truncate(start);
        state.work.marks = true;
        Ok(())
    }

    /// Removes all entries up to and including `log_id`.
    pub(crate) fn purge(&self, log_id: LogId) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        state.check()?;
        state.purge(log_id);
        state.work.purges = true;
        self.shared.wake.notify_one();
        Ok(())
    }

    /// Records the last committed entry. It is written to disk with the next entries, or when the log is closed, so an
    /// earlier value may reappear after a crash.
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

    /// Returns the id of the last entry, even if that entry was purged.
    pub(crate) fn last(&self) -> io::Result<Option<LogId>> {
        let state = self.shared.state.lock();
        state.check()?;
        Ok(state.entries.last_key_value().map(|(_, slot)| slot.log_id).or(state.purged))
    }

    /// Returns `false` if one of the ids conflicts with an entry that this member knows to be committed. Uncommitted
    /// and purged entries count as matching.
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

    /// Returns whether the writer thread has work in progress or due. A flush that a test holds up does not count.
    pub(crate) fn is_flushing(&self) -> bool {
        #[cfg(test)]
        if self.shared.hangs.load(Ordering::Relaxed) {
            return false;
        }
        let state = self.shared.state.lock();
        (state.is_writing || state.work.is_urgent()) && !self.shared.simulated.waits_for_clock()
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
        self.shared.simulated.set_flush_time(Duration::ZERO);
        self.shared.wake.notify_one();
        if let Some(writer) = self.writer.take() {
            // If the writer panicked, openraft has received an error.
            let _ = writer.join();
        }
    }
}

impl Shared {
    fn check_space(&self, folder: &Path) {
        // If the free space cannot be read, keep the previous state.
        let Ok(free) = free_space(folder) else { return };
        let is_full = free < self.reserve_bytes.load(Ordering::Relaxed);
        self.is_full.send_if_modified(|known| std::mem::replace(known, is_full) != is_full);
        // Request a snapshot early, because the log itself could otherwise keep a small volume full.
        if is_full {
            self.shorten(&mut self.state.lock(), SEGMENT_BYTES);
        }
    }

    /// Requests a snapshot if the entries appended since the last request add up to at least `bytes_max`.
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

    /// Returns the entry as `Ok` if it is in memory, and otherwise its position on disk as `Err`.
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

    /// Adds an entry, replacing all entries from its index on.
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

    /// Records where an entry was written, unless another entry has replaced it in the meantime.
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

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use e2e_fuzz::Fuzz;
    use sidecar_store::Command;
    use tempfile::TempDir;

    use super::*;
    use crate::storage::segment::HEAD_BYTES;
    use crate::storage::segment::PREFIX_BYTES;

    pub(super) fn log_id(term: u64, index: u64) -> LogId {
        LogId { leader_id: crate::types::type_config::LeaderId { term, node_id: 1 }, index }
    }

    pub(super) fn put(term: u64, index: u64, bytes: usize) -> Entry {
        let command = Command::Keys(crate::fake::put("k", vec![7; bytes]));
        Entry { log_id: log_id(term, index), payload: EntryPayload::Normal((&command).into()) }
    }

    /// Returns when the entries are on disk.
    pub(super) fn append(log: &Log, entries: impl IntoIterator<Item = Entry>) {
        let (done, flushed) = TypeConfig::oneshot();
        log.append(entries.into_iter().collect(), IOFlushed::signal(done)).unwrap();
        futures::executor::block_on(flushed).unwrap().unwrap();
    }

    pub(super) fn all(log: &Log) -> Vec<Entry> {
        log.read(0, u64::MAX, usize::MAX).unwrap()
    }

    /// End of the records that were on disk in the first file.
    fn end(dir: &TempDir) -> usize {
        writer::Synced::open(dir.path()).unwrap().1.1
    }

    fn files(dir: &TempDir) -> Vec<PathBuf> {
        crate::storage::segment::paths(dir.path()).unwrap()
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
                        assert!(matches!(error, ConsensusError::Damaged { .. }));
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
                let kind = if damaged.is_some() { "damaged" } else { "missing" };
                assert!(error.to_string().starts_with(&format!("`{}` is {kind}", path.display())), "{error}");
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
        let fuzz = Fuzz { manifest_dir: env!("CARGO_MANIFEST_DIR"), cases: 2000, max_input: 1024, max_shrinks: 4096 };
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

//! Copies the validator's files while the validator is running. Checkpoints and backups both use this algorithm.
//!
//! Passes over the directory copy the files that have changed, with a pause between two passes, until a pass finds no
//! changes. The result is then a point-in-time copy. SQLite databases are copied separately, under their locks. There
//! is no way to tell whether the validator has finished writing a file. If it stops in the middle of a file for longer
//! than the pause, the copy contains what a crash would have left.
//!
//! The [`Destination`] decides when to give up on files that keep changing, and how much a repeated copy costs:
//!
//! | | a stream | memory |
//! |---|---|---|
//! | A file that is being written | Waits for a later pass, and is copied a few times at most | Is copied in every pass |
//! | SQLite databases | Are copied once, after the last pass | Are copied between every two passes |
//! | A file that disappears | Is listed in [`Outcome::removed`] | Is removed at once |

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use flate2::CrcReader;
use tempfile::SpooledTempFile;

use super::busy::{BusyFile, Stamp, text_checksum};
use super::sqlite;
use super::staging::{Attributes, Item};
use crate::{Area, Class, Entry, ReadError, Reason, SQLITE_SUFFIXES, Selection, Skipped, Tree, database_file};

/// How long the files must remain unchanged for a copy to count as consistent. This delays a pod's final checkpoint,
/// and therefore every planned move to another replica.
pub const QUIET: Duration = Duration::from_millis(200);
/// Maximum time to wait for the validator to pause its writes, so that a consistent copy can be taken.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// Maximum number of copies of a changing file that the passes append to a stream.
const COPIES_MAX: u32 = 4;
/// Size above which a file counts as large. A large database is buffered on disk instead of in memory, and any other
/// large file is only copied again if its earlier copy may be damaged.
const SMALL_BYTES: u32 = 16 << 20;
/// Minimum disk space that must remain free after buffering a database, because the kubelet evicts pods when its disk
/// runs low.
const FREE_BYTES_MIN: u64 = 4 << 30;
/// Maximum number of constantly changing files that are kept open at once, while waiting for their writes to pause.
const OPEN_FILES_MAX: usize = 256;

/// Receives the files of a [`LiveCopy`].
pub trait Destination {
    /// Why the copy failed.
    type Error: From<ReadError>;

    /// Describes the failure to copy `path`.
    fn failure(path: &Path, cause: io::Error) -> Self::Error;

    /// Returns the size limit of a destination in memory, or `None` for a stream, which cannot take anything back.
    fn memory_bytes_max(&self) -> Option<u64> {
        None
    }

    /// Is called before each pass.
    fn begin_pass(&mut self) {}

    /// Returns whether to copy an entry. Each pass asks about each of its entries.
    fn admits(&mut self, _entry: &Entry) -> Result<bool, Self::Error> {
        Ok(true)
    }

    /// Returns whether the last copy of an entry is still valid. A stream can only go by the entry's metadata.
    fn is_current(&mut self, _entry: &Entry, has_same_metadata: bool) -> io::Result<bool> {
        Ok(has_same_metadata)
    }

    /// Stores an entry. It takes precedence over any earlier copy of `path`.
    fn add(&mut self, path: &Path, attributes: Attributes, bytes: u64, item: Item<impl Read>) -> io::Result<()>;

    /// Removes the copy of `path` from memory, if there is one.
    fn remove(&mut self, _path: &Path) {}

    /// Returns whether to stop, after a repeated pass has found `changes`.
    fn is_done(&mut self, changes: &[Change]) -> Result<bool, Self::Error>;
}

/// A path that a pass has found to be new, changed or gone.
#[derive(Debug, Clone)]
pub struct Change {
    /// The path as users know it.
    pub path: PathBuf,
    /// Whether the path had no copy before the pass.
    pub is_new: bool,
}

/// What a finished copy to a stream contains.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The number of data files in each area that has any.
    pub data_files: BTreeMap<Area, u64>,
    /// Total size of the data files, in bytes.
    pub data_bytes: u64,
    /// The paths that were copied, but have been deleted since.
    pub removed: Vec<PathBuf>,
    /// The files that kept changing, so that their copy may be damaged.
    pub busy: Vec<Skipped>,
}

/// What is known about the most recent copy of a path.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
struct Copied {
    stamp: Stamp,
    /// Whether the copy is known to be complete, because the copied bytes did not change for [`QUIET`] around the time
    /// of the copy.
    is_whole: bool,
    /// Whether the file belongs to a database, and so is only usable if the database's other files were copied at the
    /// same moment.
    is_in_database: bool,
    is_data: bool,
    /// Whether the path already existed during the first pass. A file that was created later and is still being written
    /// can wait for the next backup.
    is_from_start: bool,
    copies: u32,
    /// The number of the last pass that found the path.
    pass: u32,
}

/// One copy of a directory that may be changing.
pub struct LiveCopy<'a, D> {
    selection: &'a mut Selection,
    destination: &'a mut D,
    is_stream: bool,
    pass: u32,
    copied: BTreeMap<PathBuf, Copied>,
    /// The SQLite databases, which the passes skip because they are copied under a lock.
    databases: BTreeSet<PathBuf>,
    /// The SQLite databases that could not be copied under a lock. They are copied like ordinary files.
    unlocked: BTreeSet<PathBuf>,
    outcome: Outcome,
}

impl<'a, D: Destination> LiveCopy<'a, D> {
    /// Prepares to copy `selection`.
    pub fn new(selection: &'a mut Selection, destination: &'a mut D) -> Self {
        Self {
            selection,
            is_stream: destination.memory_bytes_max().is_none(),
            destination,
            pass: 0,
            copied: BTreeMap::new(),
            databases: BTreeSet::new(),
            unlocked: BTreeSet::new(),
            outcome: Outcome::default(),
        }
    }

    /// Copies files that no process is writing, in a single pass.
    pub fn once(mut self) -> Result<(), D::Error> {
        self.pass(true)?;
        self.add_databases()
    }

    /// Copies changed files repeatedly, until the destination is done. Returns the changes that the last pass found.
    /// Blocks for at least [`QUIET`].
    pub fn settle(&mut self) -> Result<Vec<Change>, D::Error> {
        self.pass(true)?;
        loop {
            // The next pass proves that the other files were the same before and after the databases were read.
            if !self.is_stream {
                self.add_databases()?;
            }
            std::thread::sleep(QUIET);
            self.selection.read_git_index();
            let changes = self.pass(false)?;
            if self.destination.is_done(&changes)? {
                return Ok(changes);
            }
        }
    }

    /// Makes a whole copy to a stream. Files that never stop changing come last, and are reported unless there is a
    /// safe way to copy them.
    pub fn stream(mut self) -> Result<Outcome, D::Error> {
        let mut changes = self.settle()?;
        self.add_databases()?;
        if !self.unlocked.is_empty() {
            changes = self.settle()?;
        }
        for Change { path, .. } in changes {
            if let Some(copied) = self.copied.get(&path).filter(|copied| copied.is_in_database) {
                self.outcome.busy.push(Skipped::new(&path, copied.stamp.bytes, Reason::Busy));
            }
        }
        let busy = self.add_busy_files()?;
        self.outcome.busy.extend(busy);
        for (path, copied) in std::mem::take(&mut self.copied).into_iter().filter(|(_, copied)| copied.copies > 0) {
            if self.is_removed(&copied) {
                self.outcome.removed.push(path);
            } else if copied.is_data {
                self.count(&path, copied.stamp.bytes);
            }
        }
        Ok(self.outcome)
    }

    /// Walks the selected files once, and copies those that need it.
    fn pass(&mut self, is_first: bool) -> Result<Vec<Change>, D::Error> {
        self.pass += 1;
        self.destination.begin_pass();
        let mut changes = Vec::new();
        let Self { selection, destination, is_stream, pass, copied: all, databases, unlocked, .. } = self;
        let mut visitor =
            Pass { destination: &mut **destination, databases, unlocked, is_stream: *is_stream, is_first };
        selection.walk(|entry| -> Result<(), D::Error> {
            let is_admitted = visitor.destination.admits(entry)?;
            if !is_admitted || (entry.metadata.is_file() && visitor.databases.contains(database_file(&entry.path))) {
                return Ok(());
            }
            let mut copied = all.remove(&entry.path).unwrap_or_default();
            copied.is_from_start |= *pass == 1;
            let is_new = copied.copies == 0;
            match visitor.update(entry, &mut copied) {
                Ok(false) => {}
                Err(cause) if cause.kind() != ErrorKind::NotFound => return Err(D::failure(&entry.path, cause)),
                _ => changes.push(Change { path: entry.path.clone(), is_new }),
            }
            all.insert(entry.path.clone(), Copied { pass: *pass, ..copied });
            Ok(())
        })?;
        for (path, copied) in all.iter_mut().filter(|(_, copied)| copied.pass + 1 == *pass && copied.copies > 0) {
            changes.push(Change { path: path.clone(), is_new: false });
            if !*is_stream {
                destination.remove(path);
                copied.copies = 0;
            }
        }
        Ok(changes)
    }

    /// Tries again to copy the files that changed too often for any pass to get a usable copy. Returns the files whose
    /// copy may still be damaged.
    fn add_busy_files(&mut self) -> Result<Vec<Skipped>, D::Error> {
        let mut paths = Vec::new();
        for (path, copied) in &self.copied {
            let is_in_database = copied.is_in_database || self.databases.contains(database_file(path));
            if !copied.is_whole && !is_in_database && !self.is_removed(copied) {
                paths.push(path.clone());
            }
        }
        for batch in paths.chunks(OPEN_FILES_MAX) {
            self.add_open_files(batch)?;
        }
        paths.retain(|path| self.copied[path].copies > 0 && !self.copied[path].is_whole);
        Ok(paths.iter().map(|path| Skipped::new(path, self.copied[path].stamp.bytes, Reason::Busy)).collect())
    }

    /// Opens the files at `paths`, and copies each file as soon as its writes pause, or otherwise after [`PATIENCE`].
    fn add_open_files(&mut self, paths: &[PathBuf]) -> Result<(), D::Error> {
        let mut waiting = Vec::new();
        for path in paths {
            match open_busy(self.selection.tree(), path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                opened => waiting.push((path, opened.map_err(|cause| D::failure(path, cause))?)),
            }
        }
        let deadline = Instant::now() + PATIENCE;
        while !waiting.is_empty() {
            std::thread::sleep(QUIET);
            let is_last_try = Instant::now() >= deadline;
            for (path, mut busy) in std::mem::take(&mut waiting) {
                let has_paused = busy.has_paused().map_err(|cause| D::failure(path, cause))?;
                if has_paused || is_last_try {
                    self.add_open_file(path, &busy, has_paused).map_err(|cause| D::failure(path, cause))?;
                } else {
                    waiting.push((path, busy));
                }
            }
        }
        Ok(())
    }

    fn add_open_file(&mut self, path: &Path, busy: &BusyFile, has_paused: bool) -> io::Result<()> {
        let mut copied = self.copied.remove(path).unwrap_or_default();
        let lines = if has_paused { None } else { busy.appended_lines()? };
        // Even a doubtful copy is better than none for a user who restores an incomplete backup.
        if has_paused || lines.is_some() || (copied.is_from_start && copied.copies == 0) {
            add_file(self.destination, path, &busy.file, lines, &mut copied)?;
        }
        self.copied.insert(path.into(), copied);
        Ok(())
    }

    /// Returns whether a file was deleted during the copy. It must be missing from the last two passes, because a
    /// file that is missing only once may just have been rewritten.
    fn is_removed(&self, copied: &Copied) -> bool {
        copied.pass + 1 < self.pass
    }

    /// Copies each SQLite database under its lock. A database whose lock is not available is left to the passes.
    fn add_databases(&mut self) -> Result<(), D::Error> {
        let was_unlocked = self.unlocked.clone();
        for path in &self.databases | &was_unlocked {
            self.add_database(&path).map_err(|cause| D::failure(&path, cause))?;
        }
        // In memory, every database needs a copy that the next pass can confirm.
        if !self.is_stream && !self.unlocked.is_subset(&was_unlocked) {
            self.pass(true)?;
        }
        Ok(())
    }

    fn add_database(&mut self, path: &Path) -> io::Result<()> {
        let Some(entry) = Entry::in_tree(self.selection.tree(), path)? else {
            self.remove_database(path);
            self.databases.remove(path);
            return Ok(());
        };
        let directory = entry.parent.as_ref().ok_or(ErrorKind::NotFound)?;
        let bytes_max = self.destination.memory_bytes_max();
        let load = |file: &File, deadline| match bytes_max {
            Some(bytes_max) => buffer_in_memory(file, bytes_max),
            None => buffer(file, deadline),
        };
        let Ok(Some(files)) = sqlite::copy(directory, entry.name(), load) else {
            // A writer in exclusive locking mode never releases its lock.
            if self.databases.remove(path) {
                self.remove_database(path);
            }
            self.unlocked.insert(path.into());
            return Ok(());
        };
        self.remove_database(path);
        self.unlocked.remove(path);
        self.databases.insert(path.into());
        for (name, metadata, mut content) in files {
            let (path, bytes) = (path.with_file_name(name), content.stream_position()?);
            content.rewind()?;
            self.destination.add(&path, Attributes::of(&metadata), bytes, Item::File(content))?;
            self.copied.remove(&path);
            self.count(&path, bytes);
        }
        Ok(())
    }

    /// Removes the earlier copy of a database from memory, because its journal does not fit a later copy.
    fn remove_database(&mut self, path: &Path) {
        if self.is_stream {
            return;
        }
        for ending in [""].into_iter().chain(SQLITE_SUFFIXES) {
            let file = PathBuf::from(sqlite::with_ending(path.as_os_str(), ending));
            self.destination.remove(&file);
            self.copied.remove(&file);
        }
    }

    fn count(&mut self, path: &Path, bytes: u64) {
        *self.outcome.data_files.entry(Area::of(path)).or_default() += 1;
        self.outcome.data_bytes += bytes;
    }
}

/// The parts of a [`LiveCopy`] that a pass needs for each entry.
struct Pass<'a, D> {
    destination: &'a mut D,
    databases: &'a mut BTreeSet<PathBuf>,
    unlocked: &'a BTreeSet<PathBuf>,
    is_stream: bool,
    is_first: bool,
}

impl<D: Destination> Pass<'_, D> {
    /// Copies an entry if that improves the copy. Returns whether the entry differed from its last copy.
    fn update(&mut self, entry: &Entry, copied: &mut Copied) -> io::Result<bool> {
        let stamp = Stamp::of(&entry.metadata);
        copied.is_data = entry.class != Class::Code && !entry.metadata.is_dir();
        copied.is_in_database = entry.database.is_some() || self.unlocked.contains(database_file(&entry.path));
        if copied.copies > 0 && self.destination.is_current(entry, copied.stamp == stamp)? {
            copied.is_whole = true;
            return Ok(false);
        }
        if self.is_stream && !self.is_worth_streaming(stamp, copied) {
            return Ok(true);
        }
        if entry.metadata.is_file() {
            let file = entry.open()?;
            if !self.unlocked.contains(&entry.path) && sqlite::is_database(&file)? {
                self.databases.insert(entry.path.clone());
                // Only a stream copies the databases after its last pass.
                return Ok(!self.is_stream);
            }
            if self.is_stream && stamp.is_fresh() && !copied.is_in_database {
                return Ok(true);
            }
            add_file(self.destination, &entry.path, &file, None, copied)?;
        } else if let Some(item) = Item::of(entry)? {
            self.destination.add(&entry.path, Attributes::of(&entry.metadata), 0, item)?;
            copied.stamp = stamp;
            copied.is_whole = true;
            copied.copies += 1;
        }
        Ok(true)
    }

    /// Returns whether another copy of a changed entry is worth the room that it takes in a stream.
    fn is_worth_streaming(&self, stamp: Stamp, copied: &Copied) -> bool {
        if copied.is_in_database && stamp.is_fresh() && (!self.is_first || copied.copies > 0) {
            return false;
        }
        let is_good_enough = copied.is_whole && !copied.is_in_database && stamp.bytes > SMALL_BYTES.into();
        copied.copies < COPIES_MAX && !is_good_enough
    }
}

/// Copies a file, or only its first `lines` bytes if those are the complete lines of a file that keeps growing.
fn add_file(
    destination: &mut impl Destination,
    path: &Path,
    mut file: &File,
    lines: Option<u64>,
    copied: &mut Copied,
) -> io::Result<()> {
    let metadata = file.metadata()?;
    let mut stamp = Stamp::of(&metadata);
    let may_grow = lines.is_some() || !(stamp.is_fresh() || copied.is_in_database);
    stamp.bytes = lines.unwrap_or(stamp.bytes);
    file.rewind()?;
    let mut content = CrcReader::new(file);
    destination.add(path, Attributes::of(&metadata), stamp.bytes, Item::File(&mut content))?;
    let after = file.metadata()?;
    // A file that was replaced by a rename keeps its content.
    let is_unchanged = (after.len(), after.modified()?) == (metadata.len(), metadata.modified()?);
    copied.is_whole = is_unchanged && !stamp.is_fresh();
    if may_grow && !copied.is_whole {
        copied.is_whole = text_checksum(file, stamp.bytes)? == Some(content.crc().sum());
    }
    copied.stamp = stamp;
    copied.copies += 1;
    Ok(())
}

fn open_busy(volume: &Tree, path: &Path) -> io::Result<BusyFile> {
    let entry = Entry::in_tree(volume, path)?.filter(|entry| entry.metadata.is_file());
    BusyFile::new(entry.ok_or(ErrorKind::NotFound)?.open()?)
}

/// Copies a locked database file to a temporary buffer, so that the validator only waits for the disk and never for a
/// slow connection.
fn buffer(mut file: &File, deadline: Option<Instant>) -> io::Result<SpooledTempFile> {
    let bytes = file.metadata()?.len();
    if bytes > SMALL_BYTES.into() {
        let disk = rustix::fs::statvfs(std::env::temp_dir())?;
        if disk.f_bavail * disk.f_frsize < bytes + FREE_BYTES_MIN {
            return Err(ErrorKind::StorageFull.into());
        }
    }
    let mut buffer = SpooledTempFile::new(SMALL_BYTES as usize);
    file.rewind()?;
    while io::copy(&mut file.take(SMALL_BYTES.into()), &mut buffer)? == u64::from(SMALL_BYTES) {
        if deadline.is_some_and(|deadline| Instant::now() > deadline) {
            return Err(ErrorKind::TimedOut.into());
        }
    }
    Ok(buffer)
}

/// Copies a locked database file into memory. A file above the limit is left to the passes, which report its size.
fn buffer_in_memory(mut file: &File, bytes_max: u64) -> io::Result<SpooledTempFile> {
    let mut buffer = SpooledTempFile::new(usize::MAX);
    file.rewind()?;
    if file.metadata()?.len() > bytes_max || io::copy(&mut file.take(bytes_max + 1), &mut buffer)? > bytes_max {
        return Err(ErrorKind::FileTooLarge.into());
    }
    Ok(buffer)
}

//! Streams the validator's files into an archive while the validator is running. No file has to fit into memory.
//!
//! Streamed data cannot be taken back, but in a tar archive the last entry with a given name wins. Further passes
//! therefore append the files that have changed, until a pass finds no changes. The archive is then a consistent
//! point-in-time copy. SQLite databases follow, and are copied under their locks. Files that never stop changing come
//! last, and are reported unless [`super::busy`] finds a safe way to copy them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Seek as _, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use flate2::CrcReader;
use tempfile::SpooledTempFile;

use super::busy::{BusyFile, Stamp, text_checksum};
use super::description::NEVER_COPIED;
use super::directory::Directory;
use super::staging::{Attributes, Item};
use super::tarball::Writer;
use super::{PATIENCE, QUIET};
use super::{packages, sqlite, takeovers};
use crate::{
    Area, Class, Database, Entry, ExportReport, Need, PACKAGES, Reason, Scope, Selection, Size, Skipped, Tree,
    database_file, format_size,
};

/// Minimum number of repeated passes while files keep changing. One pass over many files can outlast [`PATIENCE`].
const PASSES_MIN: u32 = 4;
/// Maximum number of copies of a changing file that the passes append to the archive.
const COPIES_MAX: u32 = 4;
/// Size above which a file counts as large. A large database is buffered on disk instead of in memory, and any other
/// large file is only copied again if its earlier copy may be damaged.
const SMALL_BYTES: u32 = 16 << 20;
/// Minimum disk space that must remain free after buffering a database, because the kubelet evicts pods when its disk
/// runs low.
const FREE_BYTES_MIN: u64 = 4 << 30;
/// Maximum number of constantly changing files that are kept open at once, while waiting for their writes to pause.
const OPEN_FILES_MAX: usize = 256;

/// Selects how much of the validator's data an archive contains.
#[derive(Debug, Clone, Copy)]
pub enum Extent {
    /// All of `state.path` except logs, and as much other data as fits into this many bytes.
    Limited(u64),
    /// All data except wallets. The files of a database server are only included if `is_stopped` is true.
    All {
        /// Whether no process is using the directory.
        is_stopped: bool,
    },
}

impl Extent {
    fn need(self, entry: &Entry) -> Need {
        let is_stopped = matches!(self, Self::All { is_stopped: true });
        match entry.class {
            _ if matches!(self, Self::Limited(_)) && Area::of(&entry.path) == Area::State => Need::Required,
            // Include the code, so that the data can be restored even if the owner has deleted the git repository.
            Class::Code => Need::Uncounted,
            Class::Key => Need::Impossible(Reason::Key),
            _ if entry.database == Some(Database::Server) && !is_stopped => Need::Impossible(Reason::InUse),
            _ => Need::Optional,
        }
    }
}

/// Writes an archive of the directory to `output`.
pub fn export(
    directory: &Directory,
    exclude: &[String],
    extent: Extent,
    output: impl Write,
) -> anyhow::Result<ExportReport> {
    ensure!(!directory.is_unfinished(), "a restore or rollback has not finished: try again when the validator runs");
    let volume = Tree::volume(&directory.root);
    let (mut scope, mut limit) = (Scope::new(volume.areas(), &NEVER_COPIED, exclude), Size::UNLIMITED);
    if let Extent::Limited(bytes) = extent {
        scope.has_whole_state = true;
        limit.bytes = bytes;
    }
    let mut selection = Selection::new(&volume, scope)?;
    let size = selection.fit(&Area::ALL, limit, &|entry| extent.need(entry))?;
    ensure!(
        size.fits(limit),
        "state.path contains {}, which exceeds the limit of {}: raise --max-mib, or add patterns to state.exclude",
        format_size(size.bytes),
        format_size(limit.bytes)
    );

    let mut export = Export {
        archive: Writer::new(output, selection.scope())?,
        pass: 0,
        copied: BTreeMap::new(),
        databases: BTreeSet::new(),
        unlocked: BTreeSet::new(),
        report: ExportReport {
            skipped: selection.scope().skipped.clone(),
            takeovers: takeovers::read(&directory.root),
            ..ExportReport::default()
        },
    };
    let mut busy = export.settle(&selection)?;
    for path in export.databases.clone() {
        export.add_database(&volume, &path).with_context(|| format!("cannot copy `{}`", path.display()))?;
    }
    if !export.unlocked.is_empty() {
        busy = export.settle(&selection)?;
    }
    busy.extend(export.add_busy_files(&volume)?);
    if let Some((attributes, list)) = packages::list(&volume) {
        export.archive.add(Path::new(PACKAGES), attributes, list.len() as u64, Item::File(&*list))?;
    }
    export.finish(busy)
}

/// What is known about the most recent copy of a path in the archive.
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

struct Export<W: Write> {
    archive: Writer<W>,
    pass: u32,
    copied: BTreeMap<PathBuf, Copied>,
    /// The SQLite databases, which the passes skip because they are copied afterwards under a lock.
    databases: BTreeSet<PathBuf>,
    /// The SQLite databases that could not be copied under a lock. They are copied like ordinary files.
    unlocked: BTreeSet<PathBuf>,
    report: ExportReport,
}

impl<W: Write> Export<W> {
    /// Copies changed files repeatedly until a pass finds no changes. If the files do not settle in time, returns the
    /// database files that were still changing.
    fn settle(&mut self, selection: &Selection) -> anyhow::Result<Vec<Skipped>> {
        let mut changed = self.pass(selection, true)?;
        let (deadline, last_pass) = (Instant::now() + PATIENCE, self.pass + PASSES_MIN);
        while !changed.is_empty() && (self.pass < last_pass || Instant::now() < deadline) {
            std::thread::sleep(QUIET);
            changed = self.pass(selection, false)?;
        }
        changed.retain(|path| self.copied[path].is_in_database);
        Ok(changed.iter().map(|path| Skipped::new(path, self.copied[path].stamp.bytes, Reason::Busy)).collect())
    }

    /// Walks the selected files once, and copies those that need it. Returns the paths that are new, changed or gone.
    fn pass(&mut self, selection: &Selection, is_first: bool) -> anyhow::Result<Vec<PathBuf>> {
        self.pass += 1;
        let mut changed = Vec::new();
        selection.walk(|entry| {
            if entry.metadata.is_file() && self.databases.contains(database_file(&entry.path)) {
                return anyhow::Ok(());
            }
            let mut copied = self.copied.remove(&entry.path).unwrap_or_default();
            copied.is_from_start |= self.pass == 1;
            match self.update(entry, &mut copied, is_first) {
                Ok(false) => {}
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(error).context(format!("cannot copy `{}`", entry.path.display()));
                }
                _ => changed.push(entry.path.clone()),
            }
            self.copied.insert(entry.path.clone(), Copied { pass: self.pass, ..copied });
            Ok(())
        })?;
        let gone = self.copied.iter().filter(|(_, copied)| copied.pass + 1 == self.pass && copied.copies > 0);
        changed.extend(gone.map(|(path, _)| path.clone()));
        Ok(changed)
    }

    /// Copies an entry if that improves the archive. Returns whether the entry differed from its last copy.
    fn update(&mut self, entry: &Entry, copied: &mut Copied, is_first: bool) -> io::Result<bool> {
        let stamp = Stamp::of(&entry.metadata);
        copied.is_data = entry.class != Class::Code && !entry.metadata.is_dir();
        copied.is_in_database = entry.database.is_some() || self.unlocked.contains(database_file(&entry.path));
        if copied.copies > 0 && copied.stamp == stamp {
            copied.is_whole = true;
            return Ok(false);
        }
        if copied.is_in_database && stamp.is_fresh() && (!is_first || copied.copies > 0) {
            return Ok(true);
        }
        let is_good_enough = copied.is_whole && !copied.is_in_database && stamp.bytes > SMALL_BYTES.into();
        if copied.copies >= COPIES_MAX || is_good_enough {
            return Ok(true);
        }
        if entry.metadata.is_file() {
            let file = entry.open()?;
            if !self.unlocked.contains(&entry.path) && sqlite::is_database(&file)? {
                self.databases.insert(entry.path.clone());
                return Ok(false);
            }
            if stamp.is_fresh() && !copied.is_in_database {
                return Ok(true);
            }
            self.add_file(&entry.path, &file, None, copied)?;
        } else {
            let item = if entry.metadata.is_dir() { Item::<File>::Directory } else { Item::Link(entry.link()?) };
            self.archive.add(&entry.path, Attributes::of(&entry.metadata), 0, item)?;
            copied.stamp = stamp;
            copied.is_whole = true;
            copied.copies += 1;
        }
        Ok(true)
    }

    /// Copies a file, or only its first `lines` bytes if those are the complete lines of a file that keeps growing.
    fn add_file(&mut self, path: &Path, mut file: &File, lines: Option<u64>, copied: &mut Copied) -> io::Result<()> {
        let metadata = file.metadata()?;
        let mut stamp = Stamp::of(&metadata);
        let may_grow = lines.is_some() || !(stamp.is_fresh() || copied.is_in_database);
        stamp.bytes = lines.unwrap_or(stamp.bytes);
        file.rewind()?;
        let mut content = CrcReader::new(file);
        self.archive.add(path, Attributes::of(&metadata), stamp.bytes, Item::File(&mut content))?;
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

    /// Tries again to copy the files that changed too often for any pass to get a usable copy. Returns the files whose
    /// copy may still be damaged.
    fn add_busy_files(&mut self, volume: &Tree) -> anyhow::Result<Vec<Skipped>> {
        let mut paths = Vec::new();
        for (path, copied) in &self.copied {
            let is_in_database = copied.is_in_database || self.databases.contains(database_file(path));
            if !copied.is_whole && !is_in_database && !self.is_removed(copied) {
                paths.push(path.clone());
            }
        }
        for batch in paths.chunks(OPEN_FILES_MAX) {
            self.add_open_files(volume, batch)?;
        }
        paths.retain(|path| self.copied[path].copies > 0 && !self.copied[path].is_whole);
        Ok(paths.iter().map(|path| Skipped::new(path, self.copied[path].stamp.bytes, Reason::Busy)).collect())
    }

    /// Opens the files at `paths`, and copies each file as soon as its writes pause, or otherwise after [`PATIENCE`].
    fn add_open_files(&mut self, volume: &Tree, paths: &[PathBuf]) -> anyhow::Result<()> {
        let failed = |path: &Path| format!("cannot copy `{}`", path.display());
        let mut waiting = Vec::new();
        for path in paths {
            match open_busy(volume, path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                opened => waiting.push((path, opened.with_context(|| failed(path))?)),
            }
        }
        let deadline = Instant::now() + PATIENCE;
        while !waiting.is_empty() {
            std::thread::sleep(QUIET);
            let is_last_try = Instant::now() >= deadline;
            for (path, mut busy) in std::mem::take(&mut waiting) {
                let has_paused = busy.has_paused().with_context(|| failed(path))?;
                if has_paused || is_last_try {
                    self.add_open_file(path, &busy, has_paused).with_context(|| failed(path))?;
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
            self.add_file(path, &busy.file, lines, &mut copied)?;
        }
        self.copied.insert(path.into(), copied);
        Ok(())
    }

    /// Returns whether a file was deleted during the export. It must be missing from the last two passes, because a
    /// file that is missing only once may just have been rewritten.
    fn is_removed(&self, copied: &Copied) -> bool {
        copied.pass + 1 < self.pass
    }

    fn add_database(&mut self, volume: &Tree, path: &Path) -> io::Result<()> {
        let Some(entry) = Entry::in_tree(volume, path)? else { return Ok(()) };
        let directory = entry.parent.as_ref().ok_or(ErrorKind::NotFound)?;
        let Ok(Some(files)) = sqlite::copy(directory, entry.name(), buffer) else {
            self.databases.remove(path);
            self.unlocked.insert(path.into());
            return Ok(());
        };
        for (name, metadata, mut content) in files {
            let (path, bytes) = (path.with_file_name(name), content.stream_position()?);
            content.rewind()?;
            self.archive.add(&path, Attributes::of(&metadata), bytes, Item::File(content))?;
            self.copied.remove(&path);
            self.count(&path, bytes);
        }
        Ok(())
    }

    fn count(&mut self, path: &Path, bytes: u64) {
        *self.report.data_files.entry(Area::of(path)).or_default() += 1;
        self.report.data_bytes += bytes;
    }

    fn finish(mut self, busy: Vec<Skipped>) -> anyhow::Result<ExportReport> {
        let mut removed = Vec::new();
        for (path, copied) in std::mem::take(&mut self.copied).into_iter().filter(|(_, copied)| copied.copies > 0) {
            if self.is_removed(&copied) {
                removed.push(path);
            } else if copied.is_data {
                self.count(&path, copied.stamp.bytes);
            }
        }
        self.archive.finish(&removed).context("cannot write the archive")?;
        self.report.skipped.extend(busy);
        Ok(self.report)
    }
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

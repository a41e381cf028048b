//! Takes a point-in-time copy of the data directory while the validator is running.
//!
//! Two scans, separated by a pause, must find the same files. Databases are read at the end of the first scan, so the
//! other files are known to be the same before and after that read. There is no way to tell whether the validator has
//! finished writing a file. If it stops in the middle of a file for longer than the pause, the copy contains what a
//! crash would have left.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use sidecar_data::volume::files::{leads_down, read};
use sidecar_data::volume::{PATIENCE, QUIET, sqlite};
use sidecar_data::{
    Area, Class, PatternError, ReadError, Reason, SQLITE_SUFFIXES, Selection, Skipped, database_file, format_size, open,
};

use super::archive::{Content, Entry, Files};

/// The shorter wait that applies once `state.path` has stopped changing. Other data that still changes is then skipped.
const SHORT_PATIENCE: Duration = Duration::from_secs(2);

/// Maximum number of files and directories in a checkpoint.
pub(super) const NAMES_MAX: u64 = 10_000;

/// Why the data directory could not be copied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScanError {
    #[error(
        "the directory has {}, which exceeds the limit of {}. The largest file is `{}`: raise `spec.state.checkpoint.maxMiB` \
         (--max-mib), or add files that the validator can create again to `spec.state.exclude`",
        format_size(*bytes), format_size(*bytes_max), largest.display()
    )]
    TooLarge { bytes: u64, bytes_max: u64, largest: PathBuf },
    #[error(
        "the directory has more than {NAMES_MAX} files, at `{}`: add files that the validator can create again to \
         `spec.state.exclude`", .0.display()
    )]
    TooManyFiles(PathBuf),
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error(
        "`{}` did not stay the same for {} ms within {} s: write it less often, or add it to `spec.state.exclude` \
         if it needs no copy", .0.display(), QUIET.as_millis(), PATIENCE.as_secs()
    )]
    KeepsChanging(PathBuf),
}

impl ScanError {
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::TooLarge { .. } | Self::TooManyFiles(_) => "TooLarge",
            Self::Unreadable(_) | Self::Pattern(_) => "Unreadable",
            Self::KeepsChanging(_) => "KeepsChanging",
        }
    }
}

/// Returns whether the file is in JSON Lines format, and so is usable up to its last complete line while it grows.
fn has_lines(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "jsonl" || ending == "ndjson")
}

/// Reads a consistent copy of the selected files. Also returns a message if `state.path` has files that a checkpoint
/// cannot contain, such as sockets. Blocks for at least [`QUIET`].
///
/// # Errors
/// No complete and consistent copy of `state.path` could be taken.
pub(super) fn capture(selection: &mut Selection, bytes_max: u64) -> Result<(Files, Option<String>), ScanError> {
    let begun = Instant::now();
    let mut first = Scan::of(selection, bytes_max)?;
    // The last scan in which only data outside `state.path` has changed.
    let mut usable = None;
    loop {
        std::thread::sleep(QUIET);
        selection.read_git_index();
        let second = Scan::of(selection, bytes_max)?;
        let changed = first.confirm(&second);
        match changed.iter().find(|path| Area::of(path) == Area::State) {
            None => usable = Some((first, changed)),
            Some(path) if usable.is_none() && begun.elapsed() >= PATIENCE => {
                return Err(ScanError::KeepsChanging(path.clone()));
            }
            Some(_) => {}
        }
        if let Some((mut scan, changed)) =
            usable.take_if(|(_, changed)| changed.is_empty() || begun.elapsed() >= SHORT_PATIENCE)
        {
            for path in changed {
                scan.skip_busy(&path, selection);
            }
            let unsupported = scan.describe_unsupported();
            return Ok((scan.into_files(selection), unsupported));
        }
        first = second;
    }
}

/// Reads the selected files in a single pass. No process may be writing to them.
pub(super) fn read_unused(selection: &Selection, bytes_max: u64) -> Result<Files, ScanError> {
    Ok(Scan::of(selection, bytes_max)?.into_files(selection))
}

/// One pass through the directory.
#[derive(Default)]
struct Scan {
    bytes_max: u64,
    /// The entries found so far. Sorting by path puts each directory before its content.
    entries: BTreeMap<PathBuf, Entry>,
    /// The SQLite databases that were read under a lock, and so are consistent even if they keep changing.
    locked: BTreeSet<PathBuf>,
    /// The SQLite databases that are not read yet.
    databases: BTreeMap<PathBuf, sidecar_data::Entry>,
    /// The directories of databases other than SQLite, outside `state.path`.
    database_directories: Vec<PathBuf>,
    /// Directories that belong to the git commit. They are only kept in the copy if they contain data.
    code_directories: Vec<PathBuf>,
    unsupported: Vec<(PathBuf, &'static str)>,
    names: u64,
    bytes: u64,
    largest: (u64, PathBuf),
}

impl Scan {
    fn of(selection: &Selection, bytes_max: u64) -> Result<Self, ScanError> {
        let mut scan = Self { bytes_max, ..Self::default() };
        selection.walk(|found| {
            scan.names += u64::from(found.class != Class::Code && !Area::is_root(&found.path));
            if scan.names > NAMES_MAX {
                return Err(ScanError::TooManyFiles(found.path.clone()));
            }
            match scan.add(found) {
                Err(cause) if cause.kind() != ErrorKind::NotFound => Err(found.error(cause).into()),
                _ => Ok(()),
            }
        })?;
        for database in std::mem::take(&mut scan.databases).into_values() {
            scan.add_database(&database).map_err(|cause| database.error(cause))?;
        }
        if scan.bytes > bytes_max {
            return Err(ScanError::TooLarge { bytes: scan.bytes, bytes_max, largest: scan.largest.1 });
        }
        Ok(scan)
    }

    /// Returns how many bytes may still be read, plus one, so that a truncated file always exceeds the limit. Beyond
    /// the limit, only the file sizes are useful.
    fn room(&self) -> u64 {
        (self.bytes_max + 1).saturating_sub(self.bytes)
    }

    fn add(&mut self, found: &sidecar_data::Entry) -> io::Result<()> {
        let (path, kind) = (found.path.clone(), found.metadata.file_type());
        let is_state = Area::of(&path) == Area::State;
        if kind.is_dir() {
            if found.database.is_some() && !is_state {
                self.database_directories.push(path.clone());
            }
            if found.class == Class::Code {
                self.code_directories.push(path.clone());
            }
            if path != Area::State.path() {
                self.entries.insert(path, Entry::new(&found.path, &found.metadata, Content::Directory));
            }
        } else if kind.is_symlink() {
            let target = found.link()?;
            // A restore refuses a checkpoint if a link in `state.path` is absolute or contains `..`.
            if is_state && !leads_down(&target) {
                self.unsupported.push((path, "a link whose target starts with `/` or contains `..`"));
            } else {
                self.entries.insert(path, Entry::link(&found.path, target.into_os_string().into_encoded_bytes()));
            }
        } else if !kind.is_file() {
            if is_state {
                self.unsupported.push((path, if kind.is_socket() { "a socket" } else { "a pipe or a device" }));
            }
        } else if !self.databases.contains_key(database_file(&path)) {
            let file = found.open()?;
            if sqlite::is_database(&file)? {
                self.databases.insert(path, found.clone());
            } else {
                self.add_file(&path, read(&file, self.room())?);
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: &Path, (metadata, bytes): (Metadata, Vec<u8>)) {
        let size = bytes.len() as u64;
        let size = if size >= self.room() { size.max(metadata.len()) } else { size };
        self.bytes = self.bytes.saturating_add(size);
        if size > self.largest.0 {
            self.largest = (size, path.to_owned());
        }
        self.entries.insert(path.to_owned(), Entry::new(path, &metadata, Content::File(bytes)));
    }

    fn add_database(&mut self, database: &sidecar_data::Entry) -> io::Result<()> {
        let (path, directory) = (&database.path, database.parent.as_ref().ok_or(ErrorKind::NotFound)?);
        if let Some(files) = sqlite::copy(directory, database.name(), |file, _| Ok(read(file, self.room())?.1))? {
            self.locked.insert(path.clone());
            for (name, metadata, bytes) in files {
                self.add_file(&path.with_file_name(name), (metadata, bytes));
            }
            return Ok(());
        }
        // A writer in exclusive locking mode never releases its lock, so read the database like ordinary files.
        for name in [""].into_iter().chain(SQLITE_SUFFIXES).map(|ending| sqlite::with_ending(database.name(), ending)) {
            if let Some(file) = open(directory, &name)? {
                self.add_file(&path.with_file_name(name), read(&file, self.room())?);
            }
        }
        Ok(())
    }

    /// Compares this scan with a later scan, and returns the paths that changed. A JSON Lines file that has only grown
    /// counts as unchanged, and its copy is truncated to the last complete line.
    fn confirm(&mut self, later: &Self) -> Vec<PathBuf> {
        let mut changed: Vec<_> =
            later.entries.keys().filter(|path| !self.entries.contains_key(*path)).cloned().collect();
        for (path, entry) in &mut self.entries {
            let later = later.entries.get(path);
            if Some(&*entry) == later {
                continue;
            }
            match (&mut entry.content, later.map(|later| &later.content)) {
                // Ignore a directory's metadata, because logs and journals change its modification time.
                (Content::Directory, Some(Content::Directory)) => {}
                (Content::File(bytes), Some(Content::File(grown)))
                    if has_lines(path) && grown.len() > bytes.len() && grown.starts_with(bytes) =>
                {
                    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
                }
                _ => changed.push(path.clone()),
            }
        }
        changed.retain(|path| !self.locked.contains(database_file(path)));
        changed
    }

    /// Removes a changing file from the copy, together with the rest of its database, and records it as skipped. A file
    /// that was created after this scan is not recorded, because it can wait for the next checkpoint.
    fn skip_busy(&mut self, path: &Path, selection: &mut Selection) {
        let database = self.database_directories.iter().find(|directory| path.starts_with(directory));
        let unit = database.map_or(database_file(path), |directory| directory);
        let dropped: Vec<_> = self.entries.extract_if(.., |_, entry| entry.belongs_to(unit)).collect();
        if !dropped.is_empty() {
            selection.skip(Skipped::new(unit, dropped.iter().map(|(_, entry)| entry.bytes()).sum(), Reason::Busy));
        }
    }

    fn describe_unsupported(&self) -> Option<String> {
        let (path, kind) = self.unsupported.first()?;
        let others = match self.unsupported.len() - 1 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "the checkpoint has all files but `{}` ({kind}){others}: move such files out of the directory, or replace a link \
             by its target",
            path.display()
        ))
    }

    fn into_files(mut self, selection: &Selection) -> Files {
        let scope = selection.scope().clone();
        for directory in self.code_directories.into_iter().rev() {
            let next = self.entries.range(directory.clone()..).nth(1).map(|(path, _)| &**path);
            let mut inside = next.into_iter().chain(scope.skipped.iter().map(|one| Path::new(&one.path)));
            if !inside.any(|path| path.starts_with(&directory)) {
                self.entries.remove(&directory);
            }
        }
        Files { scope, entries: self.entries.into_values().collect() }
    }
}

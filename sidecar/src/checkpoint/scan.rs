//! Reads the program's directory as it was at one moment, while the program runs.
//!
//! Two scans with a pause between them must find the same files. Databases are read at the end of the first scan, so the other
//! files were the same before and after that. Nothing shows whether a program has finished a file: one that pauses for longer in the
//! middle of a file has the same copy as after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, Dir, FileType, readlinkat, statat};
use rustix::io::Errno;

use super::archive::{Content, Entry, as_path, leads_down};
use super::files::{is_log, is_reserved, open, read};
use super::{mebibytes, sqlite};

/// Time for which the files must stay the same. It delays the last checkpoint, and so a planned move.
const QUIET: Duration = Duration::from_millis(200);

/// Time to find such a pause.
const PATIENCE: Duration = Duration::from_secs(5);

/// Maximum number of names in the directory, and maximum depth. Each level keeps a directory open.
const NAMES_MAX: usize = 10_000;
const DEPTH_MAX: usize = 64;

/// Reason why there is no copy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScanError {
    #[error(
        "the directory has {}, and the limit is {}. The largest file is `{}`: raise `spec.state.checkpoint.maxMiB` (--max-mib), or \
         move files that the program can create again out of the directory",
        mebibytes(*bytes), mebibytes(*bytes_max), largest.display()
    )]
    TooLarge { bytes: u64, bytes_max: u64, largest: PathBuf },
    #[error(
        "the directory has more than {NAMES_MAX} files or {DEPTH_MAX} levels, at `{}`: move files that the program can create \
         again out of the directory", .0.display()
    )]
    TooManyFiles(PathBuf),
    #[error("cannot read `{}` ({cause}): let the user of the program read it, or remove it", path.display())]
    Unreadable { path: PathBuf, cause: io::Error },
    #[error(
        "`{}` did not stay the same for {} ms within {} s: write it less often or outside of the directory, or end its name \
         with `.log` if it needs no copy", .0.display(), QUIET.as_millis(), PATIENCE.as_secs()
    )]
    KeepsChanging(PathBuf),
}

impl ScanError {
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::TooLarge { .. } | Self::TooManyFiles(_) => "TooLarge",
            Self::Unreadable { .. } => "Unreadable",
            Self::KeepsChanging(_) => "KeepsChanging",
        }
    }
}

/// The content of the directory.
pub(crate) struct Capture {
    /// Each directory comes before its content.
    pub(crate) entries: Vec<Entry>,
    /// Size of the files.
    pub(crate) bytes: u64,
    /// What was left out, and the fix.
    pub(crate) skipped: Option<String>,
}

impl Capture {
    pub(crate) fn has_files(&self) -> bool {
        self.entries.iter().any(|entry| entry.content != Content::Directory)
    }
}

/// Reads a directory. Blocks for at least [`QUIET`].
///
/// # Errors
/// There is no whole and consistent copy.
pub(crate) fn capture(root: &Path, bytes_max: u64) -> Result<Capture, ScanError> {
    let deadline = Instant::now() + PATIENCE;
    let mut first = Scan::of(root, bytes_max)?;
    loop {
        std::thread::sleep(QUIET);
        let second = Scan::of(root, bytes_max)?;
        match first.confirm(&second) {
            Ok(()) => return Ok(first.into_capture()),
            Err(path) if Instant::now() >= deadline => return Err(ScanError::KeepsChanging(path)),
            Err(_) => first = second,
        }
    }
}

/// One pass through the directory.
#[derive(Default)]
struct Scan {
    bytes_max: u64,
    /// In this order, a directory comes before its content.
    entries: BTreeMap<PathBuf, Entry>,
    /// The files of databases that were read with a lock, and so need no pause.
    locked: BTreeSet<PathBuf>,
    /// Directory and path of the databases that are not read yet.
    databases: Vec<(Rc<File>, PathBuf)>,
    skipped: Vec<(PathBuf, &'static str)>,
    names: usize,
    bytes: u64,
    largest: (u64, PathBuf),
}

fn unreadable<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> ScanError {
    move |cause| ScanError::Unreadable { path: path.to_owned(), cause: cause.into() }
}

impl Scan {
    fn of(root: &Path, bytes_max: u64) -> Result<Self, ScanError> {
        let mut scan = Self { bytes_max, ..Self::default() };
        let directory = Rc::new(File::open(root).map_err(unreadable(root))?);
        scan.add_directory(&directory, Path::new(""))?;
        for (directory, path) in std::mem::take(&mut scan.databases) {
            scan.add_database(&directory, &path).map_err(unreadable(&path))?;
        }
        if scan.bytes > bytes_max {
            return Err(ScanError::TooLarge { bytes: scan.bytes, bytes_max, largest: scan.largest.1 });
        }
        Ok(scan)
    }

    /// One byte more than fits, so that a file that was cut off always exceeds the limit. Then only the sizes are of use.
    fn room(&self) -> u64 {
        (self.bytes_max + 1).saturating_sub(self.bytes)
    }

    fn add_directory(&mut self, directory: &Rc<File>, path: &Path) -> Result<(), ScanError> {
        let mut names = BTreeSet::<OsString>::new();
        for found in Dir::read_from(&**directory).map_err(unreadable(path))? {
            let name = OsStr::from_bytes(found.map_err(unreadable(path))?.file_name().to_bytes()).to_owned();
            if name == "." || name == ".." || is_reserved(&path.join(&name)) {
                continue;
            }
            self.names += 1;
            if self.names > NAMES_MAX || path.components().count() >= DEPTH_MAX {
                return Err(ScanError::TooManyFiles(path.join(name)));
            }
            names.insert(name);
        }
        while let Some(name) = names.pop_first() {
            let path = path.join(&name);
            let kind = match statat(&**directory, &name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                found => FileType::from_raw_mode(found.map_err(unreadable(&path))?.st_mode),
            };
            match kind {
                FileType::RegularFile | FileType::Symlink if is_log(&name) => {}
                FileType::RegularFile | FileType::Directory => {
                    let Some(file) = open(directory, &name).map_err(unreadable(&path))? else { continue };
                    let metadata = file.metadata().map_err(unreadable(&path))?;
                    if metadata.is_dir() {
                        self.entries.insert(path.clone(), Entry::new(&path, &metadata, Content::Directory));
                        self.add_directory(&Rc::new(file), &path)?;
                    } else if sqlite::is_database(&file).map_err(unreadable(&path))? {
                        for ending in sqlite::ENDINGS {
                            names.remove(&sqlite::with_ending(&name, ending));
                        }
                        self.databases.push((directory.clone(), path));
                    } else {
                        self.add_file(&path, read(&file, self.room()).map_err(unreadable(&path))?);
                    }
                }
                FileType::Symlink => match readlinkat(&**directory, &name, Vec::new()) {
                    Err(Errno::NOENT) => {}
                    target => self.add_link(path.clone(), target.map_err(unreadable(&path))?.into_bytes()),
                },
                FileType::Socket => self.skipped.push((path, "a socket")),
                _ => self.skipped.push((path, "a pipe or a device")),
            }
        }
        Ok(())
    }

    fn add_link(&mut self, path: PathBuf, target: Vec<u8>) {
        if leads_down(as_path(&target)) {
            self.entries.insert(path.clone(), Entry::link(&path, target));
        } else {
            self.skipped.push((path, "a link whose target starts with `/` or contains `..`"));
        }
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

    fn add_database(&mut self, directory: &File, path: &Path) -> io::Result<()> {
        let name = path.file_name().unwrap_or_default();
        let names = [""].into_iter().chain(sqlite::ENDINGS).map(|ending| sqlite::with_ending(name, ending));
        if let Some(files) = sqlite::copy(directory, name, self.room())? {
            self.locked.extend(names.map(|name| path.with_file_name(name)));
            for (name, metadata, bytes) in files {
                self.add_file(&path.with_file_name(name), (metadata, bytes));
            }
            return Ok(());
        }
        // In its exclusive mode, a writer never unlocks. Its files are then like all others.
        for name in names {
            if let Some(file) = open(directory, &name)? {
                self.add_file(&path.with_file_name(name), read(&file, self.room())?);
            }
        }
        Ok(())
    }

    /// Checks this scan against a later one, and cuts files of lines that have grown to whole lines. The error is a changed path.
    fn confirm(&mut self, later: &Self) -> Result<(), PathBuf> {
        if let Some(new) =
            later.entries.keys().find(|path| !self.entries.contains_key(*path) && !self.locked.contains(*path))
        {
            return Err(new.clone());
        }
        for (path, entry) in self.entries.iter_mut().filter(|(path, _)| !self.locked.contains(*path)) {
            let later = later.entries.get(path).ok_or_else(|| path.clone())?;
            if entry == later {
                continue;
            }
            let has_lines = path.extension().is_some_and(|ending| ending == "jsonl" || ending == "ndjson");
            match (&mut entry.content, &later.content) {
                // Logs and journals change the time of their directory.
                (Content::Directory, Content::Directory) => {}
                (Content::File(bytes), Content::File(grown))
                    if has_lines && grown.len() > bytes.len() && grown.starts_with(bytes) =>
                {
                    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
                }
                _ => return Err(path.clone()),
            }
        }
        Ok(())
    }

    fn into_capture(self) -> Capture {
        let skipped = self.skipped.first().map(|(path, kind)| {
            let others = match self.skipped.len() - 1 {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            format!(
                "the checkpoint has all files but `{}` ({kind}){others}: move such files out of the directory, or replace a link \
                 by its target",
                path.display()
            )
        });
        Capture { entries: self.entries.into_values().collect(), bytes: self.bytes, skipped }
    }
}

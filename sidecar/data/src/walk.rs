//! Lists and classifies the content of a directory.
//!
//! A validator can replace any file with a symlink while root copies its volume. So each name is opened relative to its
//! open parent directory, which `walkdir` and `ignore` cannot do.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use rustix::fs::{Dir, Mode, OFlags, openat, readlinkat};

use crate::area::Tree;
use crate::class::{Class, Database};
use crate::exclusions::Exclusions;
use crate::git::Tracked;

/// Maximum directory depth of a walk. Each level keeps one directory open.
const DEPTH_MAX: usize = 128;

/// A file or directory that could not be read.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot read `{}` ({cause}): make it readable for the validator's user, or remove it",
    sidecar_util::escape::line(&path.to_string_lossy())
)]
pub struct ReadError {
    /// The path of the entry.
    pub path: PathBuf,
    /// The error of the operating system.
    pub cause: io::Error,
}

/// Opens a file or directory for reading, unless it is a symlink. Returns `None` if it does not exist.
pub fn open(directory: &File, name: impl AsRef<OsStr>) -> io::Result<Option<File>> {
    // A named pipe would block.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    match openat(directory, name.as_ref(), flags, Mode::empty()).map_err(io::Error::from) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => Ok(Some(opened?.into())),
    }
}

/// A file, a directory or a symlink.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The path as users know it, by which the entry is classified and reported.
    pub path: PathBuf,
    /// The path at which this process can access the entry.
    pub local: PathBuf,
    /// The entry's metadata at the time when it was listed.
    pub metadata: Metadata,
    /// The kind of content, such as data, code or cache.
    pub class: Class,
    /// The kind of database, if the entry is a database directory or is inside one.
    pub database: Option<Database>,
    /// Open handle of the parent directory. `None` for the entry at which a walk starts.
    pub parent: Option<Rc<File>>,
}

impl Entry {
    /// Creates the entry at which a walk starts. `local` is its path for this process, and `path` is its path in the
    /// pod.
    pub fn root(local: &Path, path: &Path) -> io::Result<Self> {
        let (metadata, database) = (fs::symlink_metadata(local)?, Database::of(local));
        Ok(Self { path: path.into(), local: local.into(), metadata, class: Class::Data, database, parent: None })
    }

    /// Finds a path in a tree. Returns `None` if it does not exist, or is below a symlink.
    pub fn in_tree(tree: &Tree, path: &Path) -> io::Result<Option<Self>> {
        // The final slash resolves a root that is a symlink.
        let mut entry = Self::root(&tree.root.join(""), path)?;
        for part in tree.layout.locate(path).components() {
            if !entry.metadata.is_dir() || !matches!(part, Component::Normal(_)) {
                return Ok(None);
            }
            entry = match Self::root(&entry.local.join(part), path) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                child => Self { parent: Some(Rc::new(entry.open()?)), ..child? },
            };
        }
        Ok(Some(entry))
    }

    /// Returns the entry's file name.
    pub fn name(&self) -> &OsStr {
        self.local.file_name().unwrap_or_default()
    }

    /// The size of a regular file, or 0.
    pub fn bytes(&self) -> u64 {
        if self.metadata.is_file() { self.metadata.len() } else { 0 }
    }

    /// Returns the modification time, as seconds since 1970 and nanoseconds.
    pub fn modified(&self) -> (i64, i64) {
        (self.metadata.mtime(), self.metadata.mtime_nsec())
    }

    /// Opens the file or directory for reading.
    pub fn open(&self) -> io::Result<File> {
        match &self.parent {
            Some(parent) => Ok(open(parent, self.name())?.ok_or(ErrorKind::NotFound)?),
            None => File::open(&self.local),
        }
    }

    /// The target of a symlink.
    pub fn link(&self) -> io::Result<PathBuf> {
        match &self.parent {
            Some(parent) => Ok(OsStr::from_bytes(readlinkat(&**parent, self.name(), Vec::new())?.as_bytes()).into()),
            None => fs::read_link(&self.local),
        }
    }

    /// Wraps an IO error together with this entry's path.
    pub fn error(&self, cause: io::Error) -> ReadError {
        ReadError { path: self.path.clone(), cause }
    }
}

/// Classifies entries by their names, the user's patterns and git.
#[derive(Debug, Default)]
pub struct Walker {
    /// The patterns in `state.exclude`.
    pub exclusions: Exclusions,
    /// The tracked files of the checkout.
    pub tracked: Tracked,
}

impl Walker {
    /// Visits an entry, and then its content if `visit` returns true.
    pub fn walk<E: From<ReadError>>(
        &self,
        entry: &Entry,
        visit: &mut impl FnMut(&Entry) -> Result<bool, E>,
    ) -> Result<(), E> {
        if visit(entry)? && entry.metadata.is_dir() {
            for child in self.children(entry)? {
                self.walk(&child?, visit)?;
            }
        }
        Ok(())
    }

    /// The content of a directory, sorted by name. Entries that disappear in the meantime are left out.
    pub fn children(&self, directory: &Entry) -> Result<impl Iterator<Item = Result<Entry, ReadError>>, ReadError> {
        let list = || {
            if directory.path.components().count() > DEPTH_MAX {
                return Err(io::Error::other(format!("it is more than {DEPTH_MAX} directories deep")));
            }
            let (opened, mut names) = (directory.open()?, Vec::new());
            for found in Dir::read_from(&opened)? {
                names.push(OsStr::from_bytes(found?.file_name().to_bytes()).to_owned());
            }
            names.retain(|name| name != "." && name != "..");
            names.sort_unstable();
            Ok((Some(Rc::new(opened)), names))
        };
        let (parent, names) = match list() {
            Err(error) if error.kind() == ErrorKind::NotFound => (None, Vec::new()),
            listed => listed.map_err(|cause| directory.error(cause))?,
        };
        Ok(names.into_iter().filter_map(move |name| {
            let (path, local) = (directory.path.join(&name), directory.local.join(&name));
            let metadata = match fs::symlink_metadata(&local) {
                Ok(metadata) => metadata,
                Err(error) if error.kind() == ErrorKind::NotFound => return None,
                Err(cause) => return Some(Err(ReadError { path, cause })),
            };
            let mut database = directory.database;
            if database.is_none() && metadata.is_dir() {
                database = Database::of(&local);
            }
            let entry = Entry { path, local, metadata, class: Class::Data, database, parent: parent.clone() };
            Some(Ok(Entry { class: self.classify(&entry, directory), ..entry }))
        }))
    }

    fn classify(&self, entry: &Entry, directory: &Entry) -> Class {
        let is_directory = entry.metadata.is_dir();
        if !(is_directory || entry.metadata.is_file() || entry.metadata.is_symlink()) {
            return Class::Special;
        }
        let (tracked, by_name) = (self.tracked.class(entry), Class::of_name(&entry.path, is_directory));
        let is_in_repository = directory.class == Class::Code && directory.path.iter().any(|part| part == ".git");
        match by_name {
            Class::Internal | Class::Code => by_name,
            _ if is_in_repository || tracked == Some(Class::Code) => Class::Code,
            _ if self.exclusions.matches(&entry.path, is_directory) => Class::Excluded,
            Class::Log if tracked.is_some() || entry.database == Some(Database::Server) => Class::Data,
            Class::Data if is_directory => Class::of_content(&entry.local).inside(directory.class),
            _ => by_name.inside(directory.class),
        }
    }
}

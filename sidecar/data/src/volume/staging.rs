//! Writes the files of a checkpoint, an archive or a saved set into a new directory.
//!
//! File names are untrusted and this process may run as root, so nothing is written outside the directory or through a
//! symlink.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read};
use std::ops::Bound;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Timespec, Timestamps, futimens};

use super::files::{remove, sync};
use crate::{Entry, Layout};

/// The metadata that a copy preserves.
#[derive(Debug, Clone, Copy)]
pub struct Attributes {
    /// The permission bits.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// Modification time, as seconds since 1970 and nanoseconds.
    pub modified: (i64, i64),
}

impl Attributes {
    /// Returns the attributes of an existing file.
    pub fn of(metadata: &Metadata) -> Self {
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        Self { mode: metadata.mode() & 0o7777, uid: metadata.uid(), gid: metadata.gid(), modified }
    }

    pub(super) fn apply(self, file: &File) -> io::Result<()> {
        let time = Timespec { tv_sec: self.modified.0, tv_nsec: self.modified.1 };
        futimens(file, &Timestamps { last_access: time, last_modification: time })?;
        file.set_permissions(Permissions::from_mode(self.mode))?;
        // Only root may change a file's owner. Other users can still set the group to one of their own.
        let _ = fchown(file, Some(self.uid), Some(self.gid)).or_else(|_| fchown(file, None, Some(self.gid)));
        Ok(())
    }
}

/// What to create at a path.
pub enum Item<R> {
    /// A directory.
    Directory,
    /// A regular file, with its content.
    File(R),
    /// A symlink, with its target path.
    Link(PathBuf),
}

/// Writes entries into a new directory. The `Default` value is a dry run, which validates the paths and writes nothing.
#[derive(Default)]
pub struct Staging {
    root: Option<PathBuf>,
    /// The directories added so far. Their attributes are applied last, because creating a file changes its directory's
    /// modification time.
    directories: BTreeMap<PathBuf, Option<Attributes>>,
    links: BTreeSet<PathBuf>,
}

impl Staging {
    pub(super) fn create(root: &Path) -> io::Result<Self> {
        fs::create_dir(root)?;
        Ok(Self { root: Some(root.into()), ..Self::default() })
    }

    /// Adds an entry at a relative path. As with tar, it replaces an earlier entry with that path.
    pub fn add(&mut self, path: &Path, attributes: Attributes, item: Item<impl Read>) -> io::Result<()> {
        let Some(parent) = path.parent() else { return self.check(path) };
        if matches!(item, Item::Directory) && self.directories.contains_key(path) {
            self.directories.insert(path.into(), Some(attributes));
            return Ok(());
        }
        self.remove(path)?;
        match item {
            Item::Directory => drop(self.directories.insert(path.into(), Some(attributes))),
            Item::Link(_) => drop(self.links.insert(path.into())),
            Item::File(_) => {}
        }
        let Some(root) = &self.root else { return Ok(()) };
        if !self.directories.contains_key(parent) {
            fs::create_dir_all(root.join(parent))?;
            for above in parent.ancestors() {
                self.directories.entry(above.into()).or_default();
            }
        }
        let local = root.join(path);
        match item {
            Item::Directory => fs::create_dir(local),
            Item::Link(target) => {
                symlink(target, &local)?;
                let _ = lchown(local, Some(attributes.uid), Some(attributes.gid));
                Ok(())
            }
            Item::File(mut content) => {
                let mut file = File::create_new(local)?;
                io::copy(&mut content, &mut file)?;
                // Drop the setuid, setgid and sticky bits, so that no file can run as its owner.
                Attributes { mode: attributes.mode & 0o777, ..attributes }.apply(&file)
            }
        }
    }

    /// Copies an entry from another directory.
    pub fn copy(&mut self, entry: &Entry, layout: Layout) -> io::Result<()> {
        let item = match entry.metadata.file_type() {
            kind if kind.is_dir() => Item::Directory,
            kind if kind.is_symlink() => Item::Link(entry.link()?),
            kind if kind.is_file() => Item::File(entry.open()?),
            _ => return Ok(()),
        };
        self.add(&layout.locate(&entry.path), Attributes::of(&entry.metadata), item)
    }

    /// Removes an entry that was added before, if there is one.
    pub fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.check(path)?;
        self.links.remove(path);
        if self.directories.contains_key(path) {
            // Paths are sorted by their components, so everything in a directory directly follows it.
            let is_inside = |other: &&PathBuf| other.starts_with(path);
            let from_here = (Bound::Included(path), Bound::Unbounded);
            let directories = self.directories.range::<Path, _>(from_here).map(|(directory, _)| directory);
            for directory in directories.take_while(is_inside).cloned().collect::<Vec<_>>() {
                self.directories.remove(&directory);
            }
            for link in self.links.range::<Path, _>(from_here).take_while(is_inside).cloned().collect::<Vec<_>>() {
                self.links.remove(&link);
            }
        }
        match self.root.as_ref().map(|root| remove(&root.join(path))) {
            Some(Err(error)) if error.kind() != ErrorKind::NotADirectory => Err(error),
            _ => Ok(()),
        }
    }

    fn check(&self, path: &Path) -> io::Result<()> {
        let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
        if is_plain && !path.ancestors().skip(1).any(|above| self.links.contains(above)) {
            return Ok(());
        }
        Err(io::Error::new(ErrorKind::InvalidData, "the path leads outside the directory, or through a symlink"))
    }

    /// Applies the attributes of all directories, and flushes everything to disk.
    pub(super) fn finish(self) -> io::Result<()> {
        let Some(root) = self.root else { return Ok(()) };
        for (path, attributes) in self.directories.into_iter().rev() {
            if let Some(attributes) = attributes {
                attributes.apply(&File::open(root.join(path))?)?;
            }
        }
        sync(&root)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_a_directory_forgets_only_its_own_content() {
        let mut staging = Staging::default();
        let attributes = Attributes { mode: 0o755, uid: 0, gid: 0, modified: (0, 0) };
        for directory in ["a", "a-b", "a.b", "a/b", "a/b/c", "ab"].map(Path::new) {
            staging.add(directory, attributes, Item::<File>::Directory).unwrap();
            staging.add(&directory.join("link"), attributes, Item::<File>::Link("target".into())).unwrap();
        }
        staging.remove(Path::new("a")).unwrap();
        assert!(staging.directories.keys().eq(["a-b", "a.b", "ab"].map(Path::new)));
        assert!(staging.links.iter().eq(["a-b/link", "a.b/link", "ab/link"].map(Path::new)));
    }
}

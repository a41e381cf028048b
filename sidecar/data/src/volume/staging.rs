//! Writes the files of a checkpoint, an archive or a saved set into a new directory, or adds them to an existing one.
//!
//! File names are untrusted and this process may run as root, so nothing is written outside the directory or through a
//! symlink that was added.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read};
use std::ops::Bound;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Timespec, Timestamps, futimens};

use super::files::{exists, is_directory, remove, sync};
use crate::{Entry, Layout};

/// The metadata that a copy preserves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
        self.apply_time_and_mode(file)?;
        // Only root may change a file's owner. Other users can still set the group to one of their own.
        let _ = fchown(file, Some(self.uid), Some(self.gid)).or_else(|_| fchown(file, None, Some(self.gid)));
        Ok(())
    }

    fn apply_time_and_mode(self, file: &File) -> io::Result<()> {
        let time = Timespec { tv_sec: self.modified.0, tv_nsec: self.modified.1 };
        futimens(file, &Timestamps { last_access: time, last_modification: time })?;
        file.set_permissions(Permissions::from_mode(self.mode))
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

impl Item<File> {
    /// Opens an existing entry. Returns `None` for a socket, a pipe or a device.
    pub(super) fn of(entry: &Entry) -> io::Result<Option<Self>> {
        Ok(Some(match entry.metadata.file_type() {
            kind if kind.is_dir() => Self::Directory,
            kind if kind.is_symlink() => Self::Link(entry.link()?),
            kind if kind.is_file() => Self::File(entry.open()?),
            _ => return Ok(None),
        }))
    }
}

/// Writes entries into a directory. The `Default` value is a dry run, which validates the paths and writes nothing.
#[derive(Default)]
pub struct Staging {
    root: Option<PathBuf>,
    /// The directories added so far. Their attributes are applied last, because creating a file changes its directory's
    /// modification time.
    directories: BTreeMap<PathBuf, Option<Attributes>>,
    links: BTreeSet<PathBuf>,
    /// Set if the directory already has content.
    merge: Option<Merge>,
}

/// The rules for adding files to a directory that already has content, and may span several mounts.
#[derive(Clone, Copy)]
struct Merge {
    /// Whether files get the owner that the archive names. Otherwise, they inherit the group of their volume.
    sets_owners: bool,
    /// The user that receives the files which belong to root.
    root_uid: u32,
}

impl Staging {
    pub(super) fn create(root: &Path) -> io::Result<Self> {
        fs::create_dir(root)?;
        Ok(Self { root: Some(root.into()), ..Self::default() })
    }

    /// Adds entries to the existing directory `root`, which keeps all other files. A failure leaves a partial result.
    pub fn merge(root: &Path) -> io::Result<Self> {
        // Files from a pm2 app arrive owned by root. If the image runs as another user, give them to that user, who
        // owns the git checkout.
        let root_uid = root.join("code/subnet/.git").symlink_metadata().map_or(0, |checkout| checkout.uid());
        let merge = Merge { sets_owners: rustix::process::geteuid().is_root(), root_uid };
        Ok(Self { root: Some(root.canonicalize()?), merge: Some(merge), ..Self::default() })
    }

    /// Adds an entry at a relative path. As with tar, it replaces an earlier entry with that path.
    pub fn add(&mut self, path: &Path, attributes: Attributes, item: Item<impl Read>) -> io::Result<()> {
        let Some(parent) = path.parent() else { return self.check(path) };
        match item {
            // A merge never replaces anything with a directory.
            Item::Directory if self.merge.is_some() && !self.links.contains(path) => self.check(path)?,
            Item::Directory if self.directories.contains_key(path) => {
                self.directories.insert(path.into(), Some(attributes));
                return Ok(());
            }
            _ => self.remove(path)?,
        }
        match item {
            Item::Directory => drop(self.directories.insert(path.into(), Some(attributes))),
            Item::Link(_) => drop(self.links.insert(path.into())),
            Item::File(_) => {}
        }
        let Some(root) = &self.root else { return Ok(()) };
        let local = root.join(path);
        self.create_parent(parent)?;
        match item {
            Item::Directory if self.merge.is_none() => fs::create_dir(local),
            Item::Directory => {
                if !local.is_dir() {
                    fs::create_dir(&local)?;
                }
                // The setgid bit must be in place before the content. Only root can change the mode of a mount point.
                if is_directory(&local) {
                    let _ = File::open(local).and_then(|directory| self.apply(attributes, &directory));
                }
                Ok(())
            }
            Item::Link(target) => {
                symlink(target, &local)?;
                if let Some((uid, gid)) = self.owner(attributes) {
                    let _ = lchown(local, Some(uid), Some(gid));
                }
                Ok(())
            }
            Item::File(mut content) => {
                let mut file = File::create_new(local)?;
                io::copy(&mut content, &mut file)?;
                // Drop the setuid, setgid and sticky bits, so that no file can run as its owner.
                self.apply(Attributes { mode: attributes.mode & 0o777, ..attributes }, &file)
            }
        }
    }

    /// Returns whether the entries are added to existing files. Such a copy preserves links of every kind.
    pub(super) fn is_merge(&self) -> bool {
        self.merge.is_some()
    }

    /// Adds another name for the file `target`.
    pub(super) fn add_hard_link(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        self.check(target)?;
        self.remove(path)?;
        self.create_parent(path.parent().ok_or(ErrorKind::InvalidData)?)?;
        if self.links.contains(target) {
            self.links.insert(path.into());
        }
        let Some(root) = &self.root else { return Ok(()) };
        fs::hard_link(root.join(target), root.join(path))
    }

    fn create_parent(&mut self, parent: &Path) -> io::Result<()> {
        let Some(root) = &self.root else { return Ok(()) };
        if !self.directories.contains_key(parent) {
            fs::create_dir_all(root.join(parent))?;
            for above in parent.ancestors() {
                self.directories.entry(above.into()).or_default();
            }
        }
        Ok(())
    }

    fn owner(&self, Attributes { uid, gid, .. }: Attributes) -> Option<(u32, u32)> {
        match self.merge {
            Some(Merge { sets_owners: false, .. }) => None,
            Some(Merge { root_uid, .. }) if uid == 0 => Some((root_uid, gid)),
            _ => Some((uid, gid)),
        }
    }

    fn apply(&self, attributes: Attributes, file: &File) -> io::Result<()> {
        if self.merge.is_none() {
            return attributes.apply(file);
        }
        attributes.apply_time_and_mode(file)?;
        // A migration must not leave files that the validator cannot write.
        self.owner(attributes).map_or(Ok(()), |(uid, gid)| fchown(file, Some(uid), Some(gid)))
    }

    /// Copies an entry from another directory.
    pub fn copy(&mut self, entry: &Entry, layout: Layout) -> io::Result<()> {
        let Some(item) = Item::of(entry)? else { return Ok(()) };
        self.add(&layout.locate(&entry.path), Attributes::of(&entry.metadata), item)
    }

    /// Removes an entry that was added before, if there is one.
    pub fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.check(path)?;
        if self.merge.is_some() && self.root.as_ref().is_some_and(|root| is_directory(&root.join(path))) {
            return Err(ErrorKind::IsADirectory.into());
        }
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
        if is_plain && !path.ancestors().skip(1).any(|above| self.links.contains(above)) && self.stays_inside(path) {
            return Ok(());
        }
        Err(io::Error::new(ErrorKind::InvalidData, "the path leads outside the directory, or through a symlink"))
    }

    /// Returns whether the symlinks that the directory already had keep the parent of `path` inside it.
    fn stays_inside(&self, path: &Path) -> bool {
        let (Some(root), Some(_)) = (&self.root, self.merge) else { return true };
        let existing = path.ancestors().skip(1).map(|above| root.join(above)).find(|above| exists(above));
        existing.is_none_or(|above| above.canonicalize().is_ok_and(|real| real.starts_with(root)))
    }

    /// Applies the attributes of all directories, and flushes everything to disk.
    pub fn finish(self) -> io::Result<()> {
        if self.merge.is_some() {
            // Flush all file systems, because the directory can contain several mounts.
            rustix::fs::sync();
            return Ok(());
        }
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

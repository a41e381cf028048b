//! Decides what `--back` does with each file, without performing any I/O. It compares three versions: the file as it
//! was copied, as the pod left it, and as it is on the host.
//!
//! Only the pod's changes are applied, so the same rules work for a directory that other apps keep writing to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use sidecar_data::{Class, Inventory, Item, SQLITE_SUFFIXES, database_file};

use super::archive::Listing;
use crate::host::keys;

const CONFLICT: &str = "this machine has a newer version";

/// What exists at a path in the old validator's directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Nothing,
    File {
        bytes: u64,
        modified: u64,
    },
    Directory,
    /// A symlink, a device or a socket.
    Link,
}

/// The contents of one directory at two times: when it was copied to the pod, and when the pod stopped. All paths are
/// relative to that directory.
pub(super) struct Comparison {
    pub(super) copied: Inventory,
    pub(super) pod: Listing,
    pub(super) excluded: Vec<PathBuf>,
    /// Whether the destination no longer has the original files, as in a recreated container. If so, the files that the
    /// pod has not changed are copied back too.
    pub(super) is_new: bool,
}

/// What `--back` does in one directory. All paths are relative to that directory.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) write: BTreeSet<PathBuf>,
    /// The paths to remove. A directory is only removed if it is empty.
    pub(super) remove: BTreeSet<PathBuf>,
    /// SQLite journals to truncate because the pod does not have them. SQLite would otherwise apply them to the
    /// database that is copied back.
    pub(super) empty: BTreeSet<PathBuf>,
    /// The pod's files that are saved in the migration's directory instead of being copied back, each with the reason.
    pub(super) divert: BTreeMap<PathBuf, &'static str>,
}

impl Changes {
    /// Returns whether `path` is written, removed or truncated.
    pub(super) fn affect(&self, path: &Path) -> bool {
        self.write.contains(path) || self.remove.contains(path) || self.empty.contains(path)
    }
}

/// Reports what exists at a relative path in the old validator's directory.
type Lookup<'a> = &'a dyn Fn(&Path) -> Existing;

impl Comparison {
    /// Decides which changes to make in the old validator's directory `root`.
    ///
    /// 1. Finds the paths to remove, because the pod has deleted or replaced them.
    /// 2. Finds the pod's entries to write. An entry that must not be written is diverted, which means that it is saved
    ///    in the migration's directory instead.
    /// 3. Finds the SQLite journals that only the host has for the files to write.
    pub(super) fn changes(&self, root: &Path, existing: Lookup) -> Changes {
        let remove = self.removals(root, existing);
        let is_replaced = |path: &Path| remove.contains(path) && existing(path) != Existing::Directory;
        let after_removals =
            |path: &Path| if path.ancestors().any(is_replaced) { Existing::Nothing } else { existing(path) };

        let mut changes = Changes::default();
        for (path, item) in &self.pod {
            let Some(item) = item else { continue };
            if !self.is_needed(path, item, after_removals(path)) {
                continue;
            }
            match self.refusal(root, path, item, &after_removals) {
                None => {
                    changes.write.insert(path.clone());
                }
                // A directory has no content of its own to save.
                Some(_) if *item == Item::Directory => {}
                Some(reason) => {
                    changes.divert.insert(path.clone(), reason);
                }
            }
        }

        for journal in changes.write.iter().flat_map(|file| journals(file)) {
            if !self.pod.contains_key(&journal) && matches!(existing(&journal), Existing::File { .. }) {
                changes.empty.insert(journal);
            }
        }
        Changes { remove, ..changes }
    }

    /// Returns the copied paths that must be removed from the host.
    fn removals(&self, root: &Path, existing: Lookup) -> BTreeSet<PathBuf> {
        // If the pod's directory has no files at all, a lost volume is more likely than a clean-up.
        if self.pod.values().all(|item| *item == Some(Item::Directory)) {
            return BTreeSet::new();
        }

        let mut removals = BTreeSet::new();
        for (path, item) in &self.copied {
            if !self.is_obsolete(path, item, existing) {
                continue;
            }
            // Only propagate deletions of data. A pod also loses its caches and logs in a failover, and other apps may
            // use the same models.
            let is_deleted = !self.pod.contains_key(path);
            if is_deleted && Class::of_path(&root.join(path), *item == Item::Directory) != Class::Data {
                continue;
            }
            if self.protection(root, path, existing).is_none() {
                removals.insert(path.clone());
            }
        }
        removals
    }

    /// Returns whether the entry at `path` must be removed from the host, because the pod has deleted it or replaced it
    /// with something that cannot be written over it. `copied` is the entry as it was copied to the pod. A file that
    /// has since changed on the host is never obsolete.
    fn is_obsolete(&self, path: &Path, copied: &Item, existing: Lookup) -> bool {
        let in_pod = self.pod.get(path);
        match (copied, existing(path)) {
            (Item::File { .. }, Existing::File { .. }) => {
                let is_gone = matches!(in_pod, None | Some(Some(Item::Directory | Item::Link(_))));
                is_gone && database_files(path).all(|file| self.changed_on_host(&file, existing).is_none())
            }
            (Item::Link(_), Existing::Link) => match in_pod {
                Some(Some(item)) => item != copied,
                Some(None) | None => true,
            },
            (Item::Directory, Existing::Directory) => in_pod.is_none(),
            _ => false,
        }
    }

    /// Returns whether an entry must be written: the pod has changed it or the destination is new, and no earlier
    /// attempt has copied it back.
    fn is_needed(&self, path: &Path, item: &Item, on_host: Existing) -> bool {
        let copied = self.copied.get(path);
        let is_same = match (item, copied) {
            (Item::File { sha256, .. }, Some(Item::File { sha256: before, .. })) => sha256 == before,
            _ => copied == Some(item),
        };
        if is_same && !self.is_new {
            return false;
        }

        match on_host {
            // If the host's file has the size and time of the pod's file, it was already copied back. The exception is
            // if the pod changed only the content, so that the original has the same size and time too.
            Existing::File { bytes, modified } if item.has_stamp(bytes, modified) => {
                !is_same && copied.is_some_and(|copied| copied.has_stamp(bytes, modified))
            }
            Existing::Directory => *item != Item::Directory,
            Existing::Link => !is_same,
            _ => true,
        }
    }

    /// Returns a file's modification time if it has changed on the host since the copy, other than by an earlier
    /// revert.
    fn changed_on_host(&self, path: &Path, existing: Lookup) -> Option<u64> {
        let Existing::File { bytes, modified } = existing(path) else { return None };

        let is_emptied_journal = bytes == 0 && database_file(path) != path;
        let is_as_copied = self.copied.get(path).is_some_and(|item| item.has_stamp(bytes, modified));
        let is_as_in_pod = matches!(self.pod.get(path), Some(Some(item)) if item.has_stamp(bytes, modified));
        if is_emptied_journal || is_as_copied || is_as_in_pod {
            return None;
        }
        Some(modified)
    }

    /// Returns the reason why the pod's `item` must not be written to `path`, or `None` if it may be written.
    fn refusal(&self, root: &Path, path: &Path, item: &Item, existing: Lookup) -> Option<&'static str> {
        if let Some(reason) = self.protection(root, path, existing) {
            return Some(reason);
        }

        match (item, existing(path)) {
            (Item::File { .. }, Existing::File { .. } | Existing::Nothing) => {
                if self.is_newer_on_host(path, existing) {
                    return Some(CONFLICT);
                }
                None
            }
            (Item::Link(target), Existing::Nothing) => {
                if let Some(target) = resolve(path, target)
                    && existing(&target) != Existing::Link
                    && self.protection(root, &target, existing).is_none()
                {
                    return None;
                }
                Some("it is a symlink that points outside the copied files")
            }
            (Item::Directory, Existing::Nothing) => None,
            _ => Some("this machine has a different type of file at that path"),
        }
    }

    /// Returns whether a file has changed on the host more recently than in the pod. A database and its journals are
    /// compared as a whole, because they must all come from the same side, either the host or the pod.
    fn is_newer_on_host(&self, path: &Path, existing: Lookup) -> bool {
        let time_in_pod = |file: PathBuf| match self.pod.get(&file) {
            Some(Some(Item::File { modified, .. })) => Some(*modified),
            _ => None,
        };
        let last_on_host = database_files(path).filter_map(|file| self.changed_on_host(&file, existing)).max();
        let last_in_pod = database_files(path).filter_map(time_in_pod).max();
        match (last_on_host, last_in_pod) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(on_host), Some(in_pod)) => on_host > in_pod,
        }
    }

    /// Returns the reason why a path is protected from the pod's writes and deletions, if it is.
    fn protection(&self, root: &Path, path: &Path, existing: Lookup) -> Option<&'static str> {
        if self.excluded.iter().any(|excluded| path.starts_with(excluded)) {
            return Some("its path was not copied");
        }
        if is_in_wallet(root, path, existing) {
            return Some("it is in a wallet");
        }
        if self.is_below_link_or_file(path, existing) {
            return Some("it is below a symlink or a file");
        }

        let is_git_or_environment = |directory: &Path| {
            directory.ends_with(".git") || contains_any(directory, ["pyvenv.cfg", "conda-meta"], existing)
        };
        if path.ancestors().any(is_git_or_environment) {
            return Some("it belongs to git or to a virtual environment");
        }
        None
    }

    /// Returns whether any parent of `path` is a symlink or a file on the host. If the pod has `path`, its parents in
    /// the pod are checked too.
    fn is_below_link_or_file(&self, path: &Path, existing: Lookup) -> bool {
        let is_in_pod = self.pod.contains_key(path);
        for parent in path.ancestors().skip(1) {
            if matches!(existing(parent), Existing::Link | Existing::File { .. }) {
                return true;
            }
            if is_in_pod
                && let Some(item) = self.pod.get(parent)
                && *item != Some(Item::Directory)
            {
                return true;
            }
        }
        false
    }
}

/// Returns whether `path` belongs to a wallet, judging by its name and by the key files in the directories above it.
fn is_in_wallet(root: &Path, path: &Path, existing: Lookup) -> bool {
    let full_path = root.join(path);
    let has_wallet_name = full_path.ancestors().any(|part| part.ends_with(".bittensor/wallets"))
        || full_path.ancestors().skip(1).any(|part| part.ends_with("hotkeys"));
    if has_wallet_name || keys::at_path(&full_path).is_some() {
        return true;
    }

    // Only a directory named `hotkeys` indicates a wallet. Validators also save the subnet's hotkeys beside their
    // scores, in a file with that name.
    path.ancestors().any(|directory| {
        existing(&directory.join("hotkeys")) == Existing::Directory
            || contains_any(directory, ["coldkey", "coldkeypub.txt"], existing)
    })
}

/// Returns whether `directory` on the host has an entry with one of these names.
fn contains_any(directory: &Path, names: [&str; 2], existing: Lookup) -> bool {
    names.iter().any(|name| existing(&directory.join(name)) != Existing::Nothing)
}

/// Returns the paths that the journals of `file` would have if it were an SQLite database.
fn journals(file: &Path) -> [PathBuf; 3] {
    SQLITE_SUFFIXES.map(|suffix| {
        let mut name = file.as_os_str().to_owned();
        name.push(suffix);
        name.into()
    })
}

/// Returns the paths of the database and all its journals, treating `path` as an SQLite database or journal.
fn database_files(path: &Path) -> impl Iterator<Item = PathBuf> {
    journals(database_file(path)).into_iter().chain([database_file(path).into()])
}

/// Resolves a symlink's target without accessing the disk, or returns `None` for the top directory or anything outside
/// it. Also rejects `..` after a name, because that name could be another symlink.
fn resolve(link: &Path, target: &Path) -> Option<PathBuf> {
    let mut path = link.parent()?.to_owned();
    let mut has_name = false;
    for part in target.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if !has_name => path = path.parent()?.into(),
            Component::Normal(name) => {
                path.push(name);
                has_name = true;
            }
            _ => return None,
        }
    }
    if has_name { Some(path) } else { None }
}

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

/// The copied and pod versions of one directory. All paths are relative to that directory.
pub(super) struct Comparison {
    pub(super) copied: Inventory,
    pub(super) pod: Listing,
    pub(super) excluded: Vec<PathBuf>,
    /// Whether the destination is new, such as a recreated container, and so also needs the unchanged files.
    pub(super) is_new: bool,
}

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
    pub(super) fn affect(&self, path: &Path) -> bool {
        self.write.contains(path) || self.remove.contains(path) || self.empty.contains(path)
    }
}

type Lookup<'a> = &'a dyn Fn(&Path) -> Existing;

impl Comparison {
    pub(super) fn changes(&self, root: &Path, existing: Lookup) -> Changes {
        let remove = self.removals(root, existing);
        let is_replaced = |path: &Path| remove.contains(path) && existing(path) != Existing::Directory;
        let remaining =
            |path: &Path| if path.ancestors().any(is_replaced) { Existing::Nothing } else { existing(path) };
        let mut changes = Changes::default();
        for (path, item) in &self.pod {
            let Some(item) = item.as_ref().filter(|item| self.is_needed(path, item, remaining(path))) else { continue };
            match self.refusal(root, path, item, &remaining) {
                None => drop(changes.write.insert(path.clone())),
                Some(_) if *item == Item::Directory => {}
                Some(reason) => drop(changes.divert.insert(path.clone(), reason)),
            }
        }
        for journal in changes.write.iter().flat_map(|file| journals(file)) {
            if !self.pod.contains_key(&journal) && matches!(existing(&journal), Existing::File { .. }) {
                changes.empty.insert(journal);
            }
        }
        Changes { remove, ..changes }
    }

    fn removals(&self, root: &Path, existing: Lookup) -> BTreeSet<PathBuf> {
        // If the pod's directory has no files at all, a lost volume is more likely than a clean-up.
        if self.pod.values().all(|item| *item == Some(Item::Directory)) {
            return BTreeSet::new();
        }
        let is_removed = |path: &Path, item: &Item| {
            let is_gone = match (item, self.pod.get(path), existing(path)) {
                (Item::File { .. }, None | Some(Some(Item::Directory | Item::Link(_))), Existing::File { .. }) => {
                    database(path).all(|file| self.changed_here(&file, existing).is_none())
                }
                (Item::Link(_), now, Existing::Link) => now.and_then(Option::as_ref) != Some(item),
                (Item::Directory, None, Existing::Directory) => true,
                _ => false,
            };
            // Only propagate deletions of data. A pod also loses its caches and logs in a failover, and other apps may
            // use the same models.
            let is_data = || Class::of_path(&root.join(path), *item == Item::Directory) == Class::Data;
            is_gone && (self.pod.contains_key(path) || is_data()) && self.guard(root, path, existing).is_none()
        };
        self.copied.iter().filter(|(path, item)| is_removed(path, item)).map(|(path, _)| path.clone()).collect()
    }

    /// Returns whether an entry must be written: the pod has changed it or the destination is new, and no earlier
    /// attempt has copied it back.
    fn is_needed(&self, path: &Path, item: &Item, here: Existing) -> bool {
        let copied = self.copied.get(path);
        let is_same = match (item, copied) {
            (Item::File { sha256, .. }, Some(Item::File { sha256: before, .. })) => sha256 == before,
            _ => copied == Some(item),
        };
        match here {
            _ if is_same && !self.is_new => false,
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
    fn changed_here(&self, path: &Path, existing: Lookup) -> Option<u64> {
        let Existing::File { bytes, modified } = existing(path) else { return None };
        let mut known = self.copied.get(path).into_iter().chain(self.pod.get(path).into_iter().flatten());
        let is_emptied = bytes == 0 && database_file(path) != path;
        (!is_emptied && !known.any(|item| item.has_stamp(bytes, modified))).then_some(modified)
    }

    fn refusal(&self, root: &Path, path: &Path, item: &Item, existing: Lookup) -> Option<&'static str> {
        if let Some(reason) = self.guard(root, path, existing) {
            return Some(reason);
        }
        let time_in_pod = |file: PathBuf| match self.pod.get(&file) {
            Some(Some(Item::File { modified, .. })) => Some(*modified),
            _ => None,
        };
        match (item, existing(path)) {
            // A database and its journals must all come from the same side, either the host or the pod.
            (Item::File { .. }, Existing::File { .. } | Existing::Nothing) => {
                let here = database(path).filter_map(|file| self.changed_here(&file, existing)).max();
                (here > database(path).filter_map(time_in_pod).max()).then_some(CONFLICT)
            }
            (Item::Link(target), Existing::Nothing) => {
                let is_safe = |target: PathBuf| {
                    existing(&target) != Existing::Link && self.guard(root, &target, existing).is_none()
                };
                (!resolve(path, target).is_some_and(is_safe))
                    .then_some("it is a symlink that points outside the copied files")
            }
            (Item::Directory, Existing::Nothing) => None,
            _ => Some("this machine has a different type of file at that path"),
        }
    }

    /// Returns the reason why a path is protected from the pod's writes and deletions, if it is.
    fn guard(&self, root: &Path, path: &Path, existing: Lookup) -> Option<&'static str> {
        let has = |directory: &Path, names: [&str; 2]| {
            names.iter().any(|name| existing(&directory.join(name)) != Existing::Nothing)
        };
        let whole = root.join(path);
        let is_wallet = whole.ancestors().any(|part| part.ends_with(".bittensor/wallets"))
            || whole.ancestors().skip(1).any(|part| part.ends_with("hotkeys"));
        // Only a directory named `hotkeys` indicates a wallet. Validators also save the subnet's hotkeys beside their
        // scores, in a file with that name.
        let has_keys = |directory: &Path| {
            existing(&directory.join("hotkeys")) == Existing::Directory || has(directory, ["coldkey", "coldkeypub.txt"])
        };
        let is_no_directory = |part: &Path| {
            matches!(existing(part), Existing::Link | Existing::File { .. })
                || (self.pod.contains_key(path)
                    && self.pod.get(part).is_some_and(|item| *item != Some(Item::Directory)))
        };
        if self.excluded.iter().any(|excluded| path.starts_with(excluded)) {
            Some("its path was not copied")
        } else if is_wallet || keys::at_path(&whole).is_some() || path.ancestors().any(has_keys) {
            Some("it is in a wallet")
        } else if path.ancestors().skip(1).any(is_no_directory) {
            Some("it is below a symlink or a file")
        } else if path.ancestors().any(|part| part.ends_with(".git") || has(part, ["pyvenv.cfg", "conda-meta"])) {
            Some("it belongs to git or to a virtual environment")
        } else {
            None
        }
    }
}

fn journals(file: &Path) -> [PathBuf; 3] {
    SQLITE_SUFFIXES.map(|suffix| {
        let mut name = file.as_os_str().to_owned();
        name.push(suffix);
        name.into()
    })
}

/// Returns the paths of the database and all its journals, treating `path` as an SQLite database or journal.
fn database(path: &Path) -> impl Iterator<Item = PathBuf> {
    journals(database_file(path)).into_iter().chain([database_file(path).into()])
}

/// Resolves a symlink's target without accessing the disk, or returns `None` for the top directory or anything outside
/// it. Also rejects `..` after a name, because that name could be another symlink.
fn resolve(link: &Path, target: &Path) -> Option<PathBuf> {
    let (mut path, mut has_name) = (link.parent()?.to_owned(), false);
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
    has_name.then_some(path)
}

//! Swaps the validator's files for a copy. It only renames, so it also works on a full disk.
//!
//! Whatever is outside the copy's scope stays on the volume: other areas, virtual environments, caches, excluded paths
//! and skipped data. Each step can be repeated after a crash.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::files::{exists, is_directory, is_foreign, rename, sync};
use super::staging::Attributes;
use crate::{Area, Class, Entry, INTERNAL, Scope, Selection, Tree};

pub(super) struct Exchange {
    pub(super) volume: Tree,
    /// The directory that the validator's current files are moved to.
    pub(super) outgoing: Tree,
    /// The scope of the incoming copy.
    pub(super) scope: Scope,
}

impl Exchange {
    /// Moves the validator's current files to `outgoing`. This is the first step of the swap.
    pub(super) fn move_out(&self, incoming: &Tree) -> anyhow::Result<()> {
        let replaced = Selection::replaced_by(&self.volume, self.scope.clone())?;
        for area in &self.scope.areas {
            let Some(root) = replaced.root(*area)? else { continue };
            let target = provide(&self.outgoing, area.path(), &self.volume)?;
            for entry in replaced.children(&root)? {
                let entry = entry?;
                let leaves = replaced.takes(&entry) || exists(&incoming.locate(&entry.path));
                if leaves && entry.class != Class::Internal && !is_foreign(&entry.local) {
                    rename(&entry.local, &target.join(entry.name()))?;
                }
            }
        }
        Ok(sync(&self.volume.root)?)
    }

    /// Moves the incoming copy onto the volume, which is the second step of the swap. Then moves back the files that
    /// the copy does not replace, and that were only moved out along with their directory.
    pub(super) fn move_in(&self, incoming: &Tree) -> anyhow::Result<()> {
        for area in &self.scope.areas {
            let is_real = |tree: &Tree| tree.directory(area.path()).is_some();
            if is_real(incoming) && is_real(&self.volume) && exists(&incoming.locate(area.path())) {
                self.merge(incoming, area.path())?;
            }
        }
        let left = Selection::replaced_by(&self.outgoing, self.scope.clone())?;
        for root in self.scope.areas.iter().filter_map(|area| left.root(*area).ok()?) {
            self.take_back(&left, &root);
        }
        Ok(sync(&self.volume.root)?)
    }

    fn merge(&self, incoming: &Tree, directory: &Path) -> io::Result<()> {
        for found in fs::read_dir(incoming.locate(directory))?.collect::<io::Result<Vec<_>>>()? {
            let path = directory.join(found.file_name());
            if Area::is_root(&path) || path == Path::new(INTERNAL) {
                continue;
            }
            let target = provide(&self.volume, directory, incoming)?.join(found.file_name());
            // The target can still be a directory, because mount points cannot be moved out.
            if !is_directory(&target) {
                rename(&found.path(), &target)?;
            } else if is_directory(&found.path()) && !is_foreign(&target) {
                self.merge(incoming, &path)?;
            }
        }
        Ok(())
    }

    /// Moves back the entries that the copy does not replace. An entry that cannot be moved stays with the outgoing
    /// files, so no data is lost.
    fn take_back(&self, left: &Selection, directory: &Entry) {
        for entry in left.children(directory).into_iter().flatten().flatten() {
            let target = self.volume.locate(&entry.path);
            if entry.class == Class::Internal {
                continue;
            }
            if left.takes(&entry) || exists(&target) {
                if entry.metadata.is_dir() {
                    self.take_back(left, &entry);
                }
                continue;
            }
            // Bytecode and logs must not bring back a directory that the restored code does not know.
            let needs_directory = !matches!(entry.class, Class::Environment | Class::Log | Class::Special);
            if (needs_directory || exists(&self.volume.locate(&directory.path)))
                && provide(&self.volume, &directory.path, &self.outgoing).is_ok()
            {
                let _ = rename(&entry.local, &target);
            }
        }
    }
}

/// Creates the directory `path` in `tree`, including any missing parents. New directories take their owner and mode
/// from the same path in `model`.
pub(super) fn provide(tree: &Tree, path: &Path, model: &Tree) -> io::Result<PathBuf> {
    let directory = tree.directory(path).ok_or(ErrorKind::NotADirectory)?;
    if !exists(&directory) {
        if let Some(parent) = path.parent().filter(|parent| *parent != Path::new("/")) {
            provide(tree, parent, model)?;
        }
        fs::create_dir_all(&directory)?;
        if let Some(metadata) = model.directory(path).and_then(|model| fs::metadata(model).ok()) {
            let attributes = Attributes::of(&metadata);
            Attributes { mode: attributes.mode | 0o700, ..attributes }.apply(&File::open(&directory)?)?;
        }
    }
    Ok(directory)
}

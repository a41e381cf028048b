//! Selects the files in a directory tree that belong to a scope.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::area::{Area, Tree};
use crate::class::{Class, database_file};
use crate::exclusions::{Exclusions, PatternError};
use crate::git::Tracked;
use crate::report::Skipped;
use crate::scope::Scope;
use crate::walk::{Entry, ReadError, Walker};

/// The files in a directory tree that a copy includes, according to its scope.
#[derive(Debug)]
pub struct Selection {
    tree: Tree,
    scope: Scope,
    /// The paths in `scope.skipped`.
    skipped: BTreeSet<String>,
    walker: Walker,
}

impl Selection {
    /// Selects the files for a new copy.
    pub fn new(tree: &Tree, scope: Scope) -> Result<Self, PatternError> {
        let mut selection = Self::replaced_by(tree, scope)?;
        selection.read_git_index();
        Ok(selection)
    }

    /// Selects the files that a restore replaces. These include files tracked by git, which may belong to another
    /// commit.
    pub fn replaced_by(tree: &Tree, scope: Scope) -> Result<Self, PatternError> {
        let walker = Walker { exclusions: Exclusions::new(&scope.exclude)?, tracked: Tracked::default() };
        let skipped = scope.skipped.iter().map(|one| one.path.clone()).collect();
        Ok(Self { tree: tree.clone(), scope, skipped, walker })
    }

    /// Finds the tracked files again, because the checkout may have moved to another commit.
    pub fn read_git_index(&mut self) {
        if self.scope.areas.contains(&Area::Checkout) {
            self.walker.tracked = Tracked::read(&self.tree);
        }
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.tree
    }

    /// The scope, with everything that was skipped so far.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Leaves a path out from now on.
    pub fn skip(&mut self, skipped: Skipped) {
        self.scope.areas.retain(|area| area.path().as_os_str() != &*skipped.path);
        if self.skipped.insert(skipped.path.clone()) {
            self.scope.skipped.push(skipped);
        }
    }

    /// Returns whether the copy includes `entry`, assuming that it includes the entry's parent directory.
    pub fn takes(&self, entry: &Entry) -> bool {
        // A directory with tracked files can contain data too.
        let may_contain_data = entry.class == Class::Code && entry.metadata.is_dir() && entry.name() != ".git";
        (may_contain_data || self.scope.takes(Area::of(&entry.path), entry.class)) && !self.has_skipped(entry)
    }

    fn has_skipped(&self, entry: &Entry) -> bool {
        self.skipped.contains(&*entry.path.to_string_lossy())
            || (!entry.metadata.is_dir() && self.skipped.contains(&*database_file(&entry.path).to_string_lossy()))
    }

    /// The top directory of an area, if it exists.
    pub fn root(&self, area: Area) -> Result<Option<Entry>, ReadError> {
        let root = Entry::in_tree(&self.tree, area.path());
        Ok(root.map_err(|cause| ReadError { path: area.path().into(), cause })?.filter(|root| root.metadata.is_dir()))
    }

    /// Returns the entries of a directory, whether or not the copy includes them. Subdirectories that are areas of
    /// their own are left out.
    pub fn children(&self, directory: &Entry) -> Result<impl Iterator<Item = Result<Entry, ReadError>>, ReadError> {
        Ok(self.walker.children(directory)?.filter(|child| !child.as_ref().is_ok_and(|it| Area::is_root(&it.path))))
    }

    /// Visits everything that the copy takes. Each directory comes before its content.
    pub fn walk<E: From<ReadError>>(&self, mut visit: impl FnMut(&Entry) -> Result<(), E>) -> Result<(), E> {
        for area in &self.scope.areas {
            let Some(root) = self.root(*area)? else { continue };
            self.walker.walk(&root, &mut |entry| {
                if Area::of(&entry.path) != *area || !self.takes(entry) {
                    return Ok(false);
                }
                visit(entry).map(|()| true)
            })?;
        }
        Ok(())
    }

    /// Returns whether the copy would contain anything other than directories and code. Also returns `true` if a
    /// directory cannot be read.
    pub fn has_data(&self) -> bool {
        let stop_at_data = |entry: &Entry| -> Result<(), Option<ReadError>> {
            if entry.metadata.is_dir() || entry.class == Class::Code { Ok(()) } else { Err(None) }
        };
        self.walk(stop_at_data).is_err()
    }

    /// Returns the local path of the first file of data that is not empty.
    pub fn first_data_file(&self) -> Result<Option<PathBuf>, ReadError> {
        let mut first = None;
        let walked = self.walk(|entry: &Entry| -> Result<(), Option<ReadError>> {
            if entry.metadata.is_file() && entry.metadata.len() > 0 && entry.class != Class::Code {
                first = Some(entry.local.clone());
                return Err(None);
            }
            Ok(())
        });
        match walked {
            Err(Some(error)) => Err(error),
            _ => Ok(first),
        }
    }
}

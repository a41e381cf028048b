//! Saved sets of the validator's files, stored in `.mycelium-state/files-v1`.
//!
//! | name | content |
//! |---|---|
//! | `copy` | The files from before the last update |
//! | `aside` | The newer files that the last rollback replaced or copied |
//! | `before-restore` | The files that were replaced when a set was last restored |
//! | `NAME-TIME` | An earlier set with one of these names. `retention` decides how many are kept |
//!
//! A set contains a directory for each area, a [`Description`], and an `id` file, which prevents a rollback from
//! restoring the copy of an earlier update. `skipped` watches the data that was too large for it. The names show how to
//! resume an exchange after a crash:
//!
//! | name | meaning | next step |
//! |---|---|---|
//! | `partial`, `trash*`, or `NAME.new` alone | A set is being written or deleted | Delete it |
//! | `whole` | This set is to be restored | Move the validator's files to `NAME.new`, or back if that fails |
//! | `moving` | The validator's files are gone | Move the set in, take back what it omits, and rename `NAME.new` |

mod retention;
mod skipped;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use sidecar_util::rename_durably;

use super::description::Description;
use super::exchange::{Exchange, provide};
use super::files::{discard, exists, is_directory, read_record, remove, sync, write_record};
use super::staging::Staging;
use crate::{Area, Exclusions, Layout, Reason, SOURCE, Selection, Skipped, Tree, format_size};

/// Name of the set with the files from before the last update.
pub const COPY: &str = "copy";
/// Name of the set with the newer files that the last rollback replaced or copied.
pub const ASIDE: &str = "aside";
const BEFORE_RESTORE: &str = "before-restore";
const PARTIAL: &str = "partial";
const ID: &str = "id";
/// Name of an empty file set that is prepared inside `copy`. A rollback moves the newer files into it, and so needs no
/// free space.
const SPARE: &str = "spare";
/// Name of the file that holds the ID of an update whose code started before the files could be copied. A later copy
/// would be useless for a rollback, because the new code may have converted the files.
const NO_COPY: &str = "no-copy";
const SETS: &str = ".mycelium-state/files-v1";
/// Path of the file that holds the name of the directory that `--clean` last created. The directory itself cannot serve
/// as the record, because the user may delete it.
const CLEANED: &str = ".mycelium-state/cleaned";

/// The saved file sets on a validator's or miner's volume.
#[derive(Debug)]
pub struct Sets {
    /// The mount point of the volume.
    pub root: PathBuf,
}

impl Sets {
    fn own(&self, name: &str) -> PathBuf {
        self.root.join(SETS).join(name)
    }

    /// Returns the directory of a set.
    pub fn tree(&self, set: &str) -> Tree {
        Tree::set(self.own(set))
    }

    fn contains(&self, record: impl AsRef<Path>, text: &str) -> bool {
        read_record(&self.root, record).is_ok_and(|found| found.as_deref() == Some(text.as_bytes()))
    }

    /// Creates the directory that contains the saved file sets.
    pub fn create(&self) -> io::Result<()> {
        let directory = self.root.join(SETS);
        if !is_directory(&directory) {
            remove(&directory)?;
        }
        fs::create_dir_all(directory)
    }

    /// Returns whether `set` exists and belongs to the update `id`.
    pub fn has(&self, set: &str, id: &str) -> bool {
        self.contains(Path::new(SETS).join(set).join(ID), id)
    }

    /// Keeps a set for manual recovery, but removes its id so that it is never restored automatically.
    pub fn retire(&self, set: &str) -> io::Result<()> {
        if is_directory(&self.own(set)) { remove(&self.own(set).join(ID)) } else { Ok(()) }
    }

    /// Returns whether the code of the update `id` has already run without a copy of the earlier files being saved.
    pub fn has_missed_copy(&self, id: &str) -> bool {
        self.contains(Path::new(SETS).join(NO_COPY), id)
    }

    /// Records that the code of the update `id` runs without a copy of the earlier files.
    pub fn record_missed_copy(&self, id: &str) -> io::Result<()> {
        write_record(&self.own(NO_COPY), id.as_bytes())
    }

    /// Saves a copy of the validator's files as the set named `set`. Returns the copy's size, and the data that was
    /// skipped.
    pub fn copy(
        &self,
        set: &str,
        id: &str,
        revision: Option<&str>,
        exclude: &[String],
    ) -> anyhow::Result<(u64, Vec<Skipped>)> {
        self.shelve(set)?;
        let (selection, bytes) = self.make_room(exclude)?;
        let description = Description::new(revision, selection.scope().clone());
        self.save(set, id, &description, |staging| {
            copy_all(&selection, staging)?;
            skipped::record(&Tree::volume(&self.root), selection.scope(), &self.tree(PARTIAL))
        })?;
        Ok((bytes, description.scope.skipped))
    }

    /// Returns the data that was too large for `set`, and has changed since. Restoring the set would mix it with older
    /// files.
    pub fn changed_beside(&self, set: &str) -> anyhow::Result<Vec<Skipped>> {
        skipped::changed(&Tree::volume(&self.root), &self.tree(set))
    }

    /// Saves the files that `fill` provides as a set.
    pub fn save(
        &self,
        set: &str,
        id: &str,
        description: &Description,
        fill: impl FnOnce(&mut Staging) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.stage(id, description, fill)?;
        self.shelve(set)?;
        Ok(rename_durably(&self.own(PARTIAL), &self.own(set))?)
    }

    fn stage(
        &self,
        id: &str,
        description: &Description,
        fill: impl FnOnce(&mut Staging) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let partial = self.tree(PARTIAL);
        let write = || {
            let mut staging = Staging::create(&partial.root)?;
            fill(&mut staging)?;
            description.write(&partial)?;
            write_record(&partial.root.join(ID), id.as_bytes())?;
            anyhow::Ok(staging.finish()?)
        };
        write().inspect_err(|_| drop(discard(&partial.root)))
    }

    /// Prepares to restore the set `from` by creating the empty set that will receive the current files. `revision` is
    /// the revision that writes the current files.
    pub fn prepare_exchange(&self, from: &str, id: &str, revision: Option<&str>) -> anyhow::Result<()> {
        let (scope, spare) = (Description::read(&self.tree(from))?.scope, Tree::set(self.own(from).join(SPARE)));
        Exclusions::new(&scope.exclude)?;
        if !is_directory(&spare.root) {
            remove(&spare.root)?;
        }
        for area in &scope.areas {
            provide(&spare, area.path(), &Tree::volume(&self.root))?;
        }
        Description::new(revision, scope).write(&spare)?;
        skipped::pass_on(&self.tree(from), &spare)?;
        write_record(&spare.root.join(ID), id.as_bytes())?;
        Ok(sync(&spare.root)?)
    }

    /// Commits to a swap in which the validator receives the set `from`, and its current files become the set `to`.
    /// [`Self::finish`] moves the files.
    pub fn begin_exchange(&self, from: &str, to: &str, id: &str, revision: Option<&str>) -> anyhow::Result<()> {
        Exclusions::new(&Description::read(&self.tree(from))?.scope.exclude)?;
        let (spare, leaving) = (format!("{from}/{SPARE}"), self.own(&format!("{to}.new")));
        if !self.has(&spare, id) {
            self.prepare_exchange(from, id, revision)?;
        }
        self.shelve(to)?;
        rename_durably(&self.own(&spare), &leaving)?;
        // A set's timestamp is the modification time of its `set.json`.
        if let Ok(Some(file)) = crate::open(&File::open(&leaving)?, Description::path(Layout::Set)) {
            let _ = file.set_modified(SystemTime::now());
        }
        Ok(rename_durably(&self.own(from), &self.own("whole"))?)
    }

    /// Returns whether a pending swap with a saved set has left the validator's files incomplete. [`Self::finish`]
    /// completes them.
    pub(super) fn is_unfinished(&self) -> bool {
        ["whole", "moving"].iter().any(|name| is_directory(&self.own(name)))
    }

    /// Completes a pending swap with a saved set, and removes incomplete sets. If the validator's files cannot be moved
    /// out, leaves them in place and returns the cause.
    pub fn finish(&self) -> anyhow::Result<Option<anyhow::Error>> {
        if !is_directory(&self.root.join(SETS)) {
            return Ok(None);
        }
        let [whole, moving] = ["whole", "moving"].map(|name| self.tree(name));
        discard(&self.own(PARTIAL))?;
        for (to, from) in [(COPY, ASIDE), (ASIDE, COPY), (BEFORE_RESTORE, PARTIAL)] {
            let leaving = self.tree(&format!("{to}.new"));
            let exchange = |incoming: &Tree| {
                let scope = Description::read(incoming)?.scope;
                anyhow::Ok(Exchange { volume: Tree::volume(&self.root), outgoing: leaving.clone(), scope })
            };
            if is_directory(&leaving.root) && is_directory(&whole.root) {
                let exchange = exchange(&whole)?;
                if let Err(error) = exchange.move_out(&whole) {
                    exchange.move_in(&leaving)?;
                    rename_durably(&whole.root, &self.own(from))?;
                    return Ok(Some(error));
                }
                rename_durably(&whole.root, &moving.root)?;
            }
            if is_directory(&leaving.root) && is_directory(&moving.root) {
                exchange(&moving)?.move_in(&moving)?;
                rename_durably(&leaving.root, &self.own(to))?;
            }
            discard(&leaving.root)?;
        }
        discard(&moving.root)?;
        Ok(None)
    }

    /// Returns the files of the saved set `name`. Fails if the set does not exist, or if the volume has no room to
    /// restore it.
    pub fn select(&self, name: &str) -> anyhow::Result<Selection> {
        let mut saved = self.all();
        let set = saved.remove(name).with_context(|| {
            let names = saved.into_keys().collect::<Vec<_>>().join(", ");
            format!("there is no saved set named `{name}`: choose from [{names}]")
        })?;
        let (bytes, (free, _)) = (retention::size(&set), self.space()?);
        ensure!(
            bytes <= free / 2,
            "the set `{name}` needs {}, which is more than half of the free {}: free some space, or raise state.size",
            format_size(bytes),
            format_size(free)
        );
        Ok(Selection::new(&set, Description::read(&set)?.scope)?)
    }

    /// Prepares to restore a saved set by copying it, because the rollback of an ongoing update may still need the
    /// original. The validator's files stay unchanged.
    pub fn stage_restore(&self, set: &Selection) -> anyhow::Result<()> {
        self.create()?;
        self.stage("", &Description::new(None, set.scope().clone()), |staging| copy_all(set, staging))
    }

    /// Restores the copy that [`Self::stage_restore`] has made. The validator's current files become the set
    /// `before-restore`.
    pub fn commit_restore(&self, revision: Option<&str>) -> anyhow::Result<()> {
        self.begin_exchange(PARTIAL, BEFORE_RESTORE, "", revision)?;
        self.finish()?.map_or(Ok(()), Err)?;
        self.trim();
        Ok(())
    }

    /// Moves all files of `spec.source` to the directory `name`, beside the saved sets. Repeating the call with the
    /// same name does nothing.
    pub fn put_source_aside(&self, name: &str) -> io::Result<()> {
        if self.contains(CLEANED, name) {
            return Ok(());
        }
        let (source, target) = (self.root.join(SOURCE), self.own(name));
        match exists(&source) {
            _ if exists(&target) => {}
            true => rename_durably(&source, &target)?,
            false => fs::create_dir(target)?,
        }
        remove(&self.root.join(CLEANED))?;
        write_record(&self.root.join(CLEANED), name.as_bytes())
    }
}

fn copy_all(selection: &Selection, staging: &mut Staging) -> anyhow::Result<()> {
    let is_inaccessible = |one: &Skipped| Path::new(&one.path) == Area::State.path() && one.reason != Reason::TooLarge;
    ensure!(!selection.scope().skipped.iter().any(is_inaccessible), "state.path is not accessible");
    selection.walk(|entry| {
        staging.copy(entry, Layout::Set).with_context(|| format!("`{}` cannot be copied", entry.path.display()))
    })
}

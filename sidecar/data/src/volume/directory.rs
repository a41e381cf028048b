//! Replaces the content of the validator's data directory, and records which run wrote it.
//!
//! The directory is a mount point, so it cannot be replaced with a single rename. Instead, the new files pass through
//! three names in `.mycelium-state`. The name shows how to resume after a crash, even without the store:
//!
//! | name | meaning | next step |
//! |---|---|---|
//! | `partial` | The new files are being written | Delete them |
//! | `whole` | The new files are on disk | Move the old content to `previous` |
//! | `moving` | The old content is gone | Move the new files into place |

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use anyhow::Context as _;
use rustix::fs::{Mode, mkdirat};
use rustix::io::Errno;
use serde_json::{Value, json};
use sidecar_util::{check_version, rename_durably};

use super::description::{Description, NEVER_COPIED};
use super::exchange::Exchange;
use super::files::{discard, is_directory, read, remove, write_record_in};
use super::sets::Sets;
use super::staging::Staging;
use super::{now_ms, origin};
use crate::{Area, INTERNAL as OWN, Scope, Selection, Tree, open};

/// Name of the directory that keeps the old files after the data directory's content has been replaced.
pub(super) const PREVIOUS: &str = "previous";

/// Name of the file that records which run (start of the validator) wrote the data directory.
const RUN_FILE: &str = "run.json";
/// Format version of `run.json`.
const RUN_VERSION: u32 = 1;
const RUN_BYTES_MAX: u64 = 4096;

/// The data directory of the validator or miner.
#[derive(Debug, Clone)]
pub struct Directory {
    /// The mount point of the volume.
    pub root: PathBuf,
}

impl Directory {
    fn own(&self, name: &str) -> PathBuf {
        self.root.join(OWN).join(name)
    }

    /// Returns the number of the run (start of the validator) that wrote the directory, or `None` if no run is
    /// recorded.
    ///
    /// # Errors
    /// The directory cannot be read, or a newer release has written the file.
    pub fn run(&self) -> anyhow::Result<Option<u64>> {
        let path = self.own(RUN_FILE);
        let content = || {
            let Some(own) = open(&File::open(&self.root)?, OWN)? else { return Ok(None) };
            open(&own, RUN_FILE)?.map(|file| read(&file, RUN_BYTES_MAX)).transpose()
        };
        let fix = || format!("cannot read `{}`: check --dir, and the owner of the file", path.display());
        let Some((_, json)) = content().with_context(fix)? else { return Ok(None) };
        check_version(&path, &json, "version", RUN_VERSION)?;
        Ok(serde_json::from_slice::<Value>(&json).unwrap_or_default()["run"].as_u64())
    }

    /// Records which run (start of the validator) writes the directory. Does not follow symlinks.
    pub fn set_run(&self, run: u64) -> io::Result<()> {
        let root = File::open(&self.root)?;
        match mkdirat(&root, OWN, Mode::from_raw_mode(0o777)) {
            Err(Errno::EXIST) => {}
            created => created?,
        }
        let own = open(&root, OWN)?.ok_or(ErrorKind::NotFound)?;
        write_record_in(&own, RUN_FILE, json!({"version": RUN_VERSION, "run": run}).to_string().as_bytes())?;
        root.sync_all()
    }

    /// Returns the run number for restored files. With a lower number, `state restore` would prefer the last checkpoint
    /// to those files.
    pub fn next_run(&self) -> anyhow::Result<u64> {
        Ok(now_ms().max(self.run()?.unwrap_or_default().saturating_add(1)))
    }

    /// Returns the error message for a failed write.
    pub fn unwritable(&self) -> String {
        format!("cannot write to `{}`: check its owner and its free space", self.root.display())
    }

    /// Returns whether one of `areas` contains data that no pattern in `exclude` matches.
    pub fn has_data(&self, areas: &[Area], exclude: &[String]) -> bool {
        let scope = Scope { has_whole_state: true, ..Scope::new(areas.into(), &NEVER_COPIED, exclude) };
        Selection::new(&Tree::volume(&self.root), scope).is_ok_and(|selection| selection.has_data())
    }

    pub(super) fn previous(&self) -> Tree {
        Tree::volume(self.own(PREVIOUS))
    }

    /// Replaces the validator's files with those that `fill` writes, within the scope that `fill` returns. The
    /// validator must not be running. `revision` is the revision that wrote the current files.
    pub fn replace(
        &self,
        revision: Option<&str>,
        fill: impl FnOnce(&mut Staging) -> anyhow::Result<Scope>,
    ) -> anyhow::Result<()> {
        self.commit(&self.stage(revision, fill)?)
    }

    /// Writes the new files beside the validator's files, which stay unchanged. This is the first half of
    /// [`Self::replace`].
    pub fn stage(
        &self,
        revision: Option<&str>,
        fill: impl FnOnce(&mut Staging) -> anyhow::Result<Scope>,
    ) -> anyhow::Result<Description> {
        let partial = Tree::volume(self.own("partial"));
        let stage = || {
            let created = fs::create_dir_all(self.root.join(OWN)).and_then(|()| Staging::create(&partial.root));
            let mut staging = created.with_context(|| self.unwritable())?;
            let description = Description::new(revision, fill(&mut staging)?);
            description.write(&partial).and_then(|()| staging.finish()).with_context(|| self.unwritable())?;
            Ok(description)
        };
        stage().inspect_err(|_| drop(remove(&partial.root)))
    }

    /// Exchanges the validator's files for those that [`Self::stage`] has written.
    pub fn commit(&self, staged: &Description) -> anyhow::Result<()> {
        let partial = self.own("partial");
        let commit = || {
            // Reset the run, so that after a crash any checkpoint may replace these files.
            self.set_run(0)?;
            discard(&self.own(PREVIOUS))?;
            staged.write(&self.previous())?;
            rename_durably(&partial, &self.own("whole"))
        };
        commit().inspect_err(|_| drop(remove(&partial))).with_context(|| self.unwritable())?;
        self.finish().with_context(|| self.unwritable())
    }

    /// Returns whether an interrupted restore or rollback has left the validator's files incomplete. [`Self::finish`]
    /// completes them.
    pub fn is_unfinished(&self) -> bool {
        let sets = Sets { root: self.root.clone() };
        sets.is_unfinished() || ["whole", "moving"].iter().any(|name| is_directory(&self.own(name)))
    }

    /// Completes or discards an interrupted replacement of the directory's content, or an interrupted swap with a saved
    /// file set.
    pub fn finish(&self) -> anyhow::Result<()> {
        if !is_directory(&self.root.join(OWN)) {
            return Ok(remove(&self.root.join(OWN))?);
        }
        remove(&self.own("partial"))?;
        let [whole, moving] = ["whole", "moving"].map(|name| Tree::volume(self.own(name)));
        let exchange = |incoming: &Tree| {
            let scope = Description::read(incoming)?.scope;
            anyhow::Ok(Exchange { volume: Tree::volume(&self.root), outgoing: self.previous(), scope })
        };
        if is_directory(&whole.root) {
            exchange(&whole)?.move_out(&whole)?;
            rename_durably(&whole.root, &moving.root)?;
        }
        if is_directory(&moving.root) {
            exchange(&moving)?.move_in(&moving)?;
            discard(&moving.root)?;
            // Drop `previous` if it has no data, because it would only clutter the list of saved sets.
            if !self.has_previous_files() {
                discard(&self.own(PREVIOUS))?;
            }
        }
        Sets { root: self.root.clone() }.finish().map(drop)
    }

    fn has_previous_files(&self) -> bool {
        Selection::replaced_by(&self.previous(), Scope::new(Area::ALL.into(), &[], &[])).is_ok_and(|all| all.has_data())
    }

    /// Removes `.mycelium-state`, unless it contains files of the user. A database server may refuse to start if its
    /// directory contains unknown entries.
    pub fn remove_records(&self) {
        let _ = remove(&self.own(RUN_FILE));
        let mut entries = fs::read_dir(self.root.join(OWN)).into_iter().flatten().flatten();
        let record = self.root.join(origin::PATH);
        if is_directory(&self.root.join(OWN)) && entries.all(|entry| entry.path() == record) {
            let origin = origin::read(&self.root);
            let _ = remove(&self.root.join(OWN));
            // Without the directory, the record becomes an extended attribute.
            if let Ok(Some(origin)) = origin {
                let _ = origin.write(&self.root);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// Names of the program's files after the recovery from a crash that has left these files.
    fn recovered(left: &[&str]) -> Vec<String> {
        let root = tempfile::tempdir().unwrap();
        for path in left {
            let path = root.path().join(path.replace('~', OWN));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        Directory { root: root.path().to_owned() }.finish().unwrap();
        let names = fs::read_dir(root.path()).unwrap().map(|found| found.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.filter(|name| name != OWN).collect();
        names.sort();
        names
    }

    #[test]
    fn crash_at_any_step_leaves_the_old_or_the_new_files() {
        assert_eq!(recovered(&["old1", "old2", "~/partial/new1"]), ["old1", "old2"]);
        let later: [&[&str]; 4] = [
            &["old1", "old2", "~/whole/new1", "~/whole/new2"],
            &["~/previous/old1", "old2", "~/whole/new1", "~/whole/new2"],
            &["~/previous/old1", "~/previous/old2", "~/moving/new1", "~/moving/new2"],
            &["~/previous/old1", "~/previous/old2", "new1", "~/moving/new2"],
        ];
        for left in later {
            assert_eq!(recovered(left), ["new1", "new2"], "{left:?}");
        }
    }

    #[test]
    fn run_of_version_1_opens_and_a_newer_one_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory { root: root.path().to_owned() };
        assert_eq!(directory.run().unwrap(), None);
        directory.set_run(7).unwrap();
        assert_eq!(directory.run().unwrap(), Some(7));
        fs::write(directory.own(RUN_FILE), r#"{"version":1,"run":9}"#).unwrap();
        assert_eq!(directory.run().unwrap(), Some(9));
        fs::write(directory.own(RUN_FILE), r#"{"version":2}"#).unwrap();
        assert!(directory.run().unwrap_err().to_string().contains("has version 2"));
    }

    #[test]
    fn link_in_place_of_the_own_directory_is_not_followed() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(outside.path().join("partial")).unwrap();
        symlink(outside.path(), root.path().join(OWN)).unwrap();
        let directory = Directory { root: root.path().to_owned() };
        assert!(directory.set_run(7).is_err());
        directory.finish().unwrap();
        directory.set_run(7).unwrap();
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);
    }
}

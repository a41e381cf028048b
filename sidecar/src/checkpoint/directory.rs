//! Replaces the content of the program's directory, and remembers its run.
//!
//! The directory is a mount point, so no single rename can replace it. The new files pass through three names in
//! `.mycelium-state`, and the name shows how to continue after a crash, also without the store:
//!
//! | name | meaning | next step |
//! |---|---|---|
//! | `partial` | The files are being written | Delete them |
//! | `whole` | They are on the disk | Move the old content to `previous` |
//! | `moving` | The old content is gone | Move the files to their place |

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{PermissionsExt as _, fchown, symlink};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustix::fs::{Mode, OFlags, Timespec, Timestamps, futimens, mkdirat, openat, renameat};
use rustix::io::Errno;
use serde_json::{Value, json};
use sidecar_util::{check_version, rename_durably};

use super::archive::{Content, Entry, as_path};
use super::files::{OWN, is_log, is_reserved, open, read};

/// File with the run of the content, and the version of that file.
const RUN_FILE: &str = "run.json";
const RUN_VERSION: u32 = 1;
const RUN_BYTES_MAX: u64 = 4096;

/// The program's directory.
#[derive(Debug, Clone)]
pub(crate) struct Directory {
    pub(crate) root: PathBuf,
}

impl Directory {
    fn own(&self, name: &str) -> PathBuf {
        self.root.join(OWN).join(name)
    }

    /// The run that has written the content. `None` if the directory never had one.
    ///
    /// # Errors
    /// The directory cannot be read, or a newer release has written the file.
    pub(crate) fn run(&self) -> anyhow::Result<Option<u64>> {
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

    /// Records the run, without following a link.
    pub(crate) fn set_run(&self, run: u64) -> io::Result<()> {
        let root = File::open(&self.root)?;
        match mkdirat(&root, OWN, Mode::from_raw_mode(0o777)) {
            Err(Errno::EXIST) => {}
            created => created?,
        }
        let own = open(&root, OWN)?.ok_or(ErrorKind::NotFound)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let mut file = File::from(openat(&own, "run.new", flags, Mode::from_raw_mode(0o644))?);
        file.write_all(json!({"version": RUN_VERSION, "run": run}).to_string().as_bytes())?;
        file.sync_all()?;
        renameat(&own, "run.new", &own, RUN_FILE)?;
        own.sync_all()?;
        root.sync_all()
    }

    /// Whether the directory has anything but logs and empty directories. What cannot be read counts.
    pub(crate) fn has_files(&self) -> bool {
        fn has_files(root: &Path, path: &Path) -> io::Result<bool> {
            for found in fs::read_dir(root.join(path))? {
                let found = found?;
                let path = path.join(found.file_name());
                let counts = match found.file_type()?.is_dir() {
                    _ if is_reserved(&path) => false,
                    true => has_files(root, &path)?,
                    false => !is_log(&found.file_name()),
                };
                if counts {
                    return Ok(true);
                }
            }
            Ok(false)
        }
        has_files(&self.root, Path::new("")).unwrap_or(true)
    }

    /// Replaces the content. The program must not run, and the entries must have passed [`super::archive::check`].
    pub(crate) fn replace(&self, entries: &[Entry]) -> io::Result<()> {
        // After a crash, any checkpoint is as good as these files.
        self.set_run(0)?;
        remove(&self.own("previous"))?;
        let partial = self.own("partial");
        fs::create_dir(&partial)?;
        write(&partial, entries)?;
        rename_durably(&partial, &self.own("whole"))?;
        self.finish()
    }

    /// Completes or discards a replacement that was interrupted.
    pub(crate) fn finish(&self) -> io::Result<()> {
        if !is_directory(&self.root.join(OWN)) {
            return remove(&self.root.join(OWN));
        }
        remove(&self.own("partial"))?;
        let [whole, moving, previous] = ["whole", "moving", "previous"].map(|name| self.own(name));
        if is_directory(&whole) {
            if !is_directory(&previous) {
                fs::create_dir(&previous)?;
            }
            move_content(&self.root, &previous, |_| false)?;
            rename_durably(&whole, &moving)?;
        }
        if is_directory(&moving) {
            move_content(&moving, &self.root, |_| false)?;
            fs::remove_dir(&moving)?;
        }
        Ok(())
    }
}

/// A link to a directory is none.
pub(super) fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

/// Removes a file, a link or a directory, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => {
            unlock_all(path)?;
            fs::remove_dir_all(path)
        }
        _ => fs::remove_file(path),
    }
}

/// Lets the owner change a directory. Without this right, only root can move or empty it.
fn unlock(directory: &Path) -> io::Result<()> {
    let mode = fs::symlink_metadata(directory)?.permissions().mode();
    if mode & 0o700 == 0o700 { Ok(()) } else { fs::set_permissions(directory, Permissions::from_mode(mode | 0o700)) }
}

fn unlock_all(directory: &Path) -> io::Result<()> {
    unlock(directory)?;
    for found in fs::read_dir(directory)? {
        let found = found?;
        if found.file_type()?.is_dir() {
            unlock_all(&found.path())?;
        }
    }
    Ok(())
}

pub(super) fn move_content(from: &Path, to: &Path, stays: fn(&Path) -> bool) -> io::Result<()> {
    for found in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        if is_reserved(found.file_name().as_ref()) || stays(&found.path()) {
            continue;
        }
        if found.file_type()?.is_dir() {
            unlock(&found.path())?;
        }
        fs::rename(found.path(), to.join(found.file_name()))?;
    }
    File::open(to)?.sync_all()?;
    File::open(from)?.sync_all()
}

/// Writes entries into an empty directory, and waits for the disk.
fn write(root: &Path, entries: &[Entry]) -> io::Result<()> {
    for entry in entries {
        let path = root.join(entry.path());
        match &entry.content {
            Content::Directory => fs::create_dir(path)?,
            Content::Link(target) => symlink(as_path(target), path)?,
            Content::File(bytes) => {
                let mut file = File::create_new(path)?;
                file.write_all(bytes)?;
                // No file gets the right to run as its owner.
                set_attributes(&file, entry, entry.mode & 0o777)?;
            }
        }
    }
    // A new file changes the time of its directory.
    for entry in entries.iter().rev().filter(|entry| entry.content == Content::Directory) {
        set_attributes(&File::open(root.join(entry.path()))?, entry, entry.mode | 0o700)?;
    }
    File::open(root)?.sync_all()
}

fn set_attributes(file: &File, entry: &Entry, mode: u32) -> io::Result<()> {
    let time = Timespec { tv_sec: entry.modified.0, tv_nsec: entry.modified.1 };
    futimens(file, &Timestamps { last_access: time, last_modification: time })?;
    file.set_permissions(Permissions::from_mode(mode))?;
    // Only root may give a file away, and other users can choose among their groups.
    let _ = fchown(file, Some(entry.uid), Some(entry.gid)).or_else(|_| fchown(file, None, Some(entry.gid)));
    file.sync_all()
}

#[cfg(test)]
mod tests {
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

//! The copy of the program's files for a rollback, and the files that a rollback has put aside.
//!
//! A *set* has the content of [`PARTS`], without what [`is_left_out`] names. The program uses one set, and `.mycelium-state/files-v1`
//! has at most two others: `copy` and `aside`. Each has a file `id`, so that no rollback gets the copy of an earlier update.
//!
//! A set is only copied while the program's own stays as it is. An exchange renames, so it needs no room, and the names show how to
//! continue after a crash:
//!
//! | name | meaning | next step |
//! |---|---|---|
//! | `partial`, `trash`, or `NAME.new` alone | A set is being written or deleted | Delete it |
//! | `whole` | The program is to get this set | Move its files to `NAME.new`. If that fails, move them back |
//! | `moving` | Its files are gone | Move these in, take back what is left out, and rename `NAME.new` |

use std::fs::{self, File, FileTimes, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use rustix::fs::{Access, access};
use sidecar_util::rename_durably;

use super::directory::{is_directory, move_content, remove};
use super::files::{is_log, is_reserved};
use super::{mebibytes, now_ms};

pub(crate) const COPY: &str = "copy";
pub(crate) const ASIDE: &str = "aside";
const ID: &str = "id";
const SETS: &str = ".mycelium-state/files-v1";
/// The files of `spec.source`.
const SOURCE: &str = ".mycelium-state/source";
/// The name of each part in a set, and its place on the volume. With `.git`, the installer finds the tree as it has left it.
const PARTS: [(&str, &str); 4] = [
    ("state", ""),
    ("subnet", ".mycelium-state/source/subnet"),
    ("replaced", ".mycelium-state/source/replaced"),
    ("bittensor", ".mycelium-state/source/home/.bittensor"),
];
/// The program is down while its files are copied.
const BYTES_MAX: u64 = 2 << 30;
const FILES_MAX: usize = 100_000;
/// A copy may also take this share of the free space of a fuller volume. Local volumes share the disk of their machine.
const SMALL_SHARE: u64 = 20;

/// The program's volume.
pub(crate) struct Sets {
    pub(crate) root: PathBuf,
}

impl Sets {
    fn own(&self, name: &str) -> PathBuf {
        self.root.join(SETS).join(name)
    }

    /// `None` if the program has put a link in the way.
    fn real(&self, path: &str) -> Option<PathBuf> {
        let is_link = |part: &Path| fs::symlink_metadata(self.root.join(part)).is_ok_and(|found| !found.is_dir());
        (!Path::new(path).ancestors().any(is_link)).then(|| self.root.join(path))
    }

    fn parts(&self) -> impl Iterator<Item = (&'static str, PathBuf)> {
        PARTS.into_iter().filter_map(|(name, path)| Some((name, self.real(path)?)))
    }

    /// Creates the directory of the sets.
    pub(crate) fn create(&self) -> io::Result<()> {
        let directory = self.root.join(SETS);
        if !is_directory(&directory) {
            remove(&directory)?;
        }
        fs::create_dir_all(directory)
    }

    pub(crate) fn has(&self, set: &str, id: &str) -> bool {
        let path = self.own(set).join(ID);
        let is_small_file = fs::symlink_metadata(&path).is_ok_and(|found| found.is_file() && found.len() < 1024);
        is_directory(&self.own(set)) && is_small_file && fs::read(path).is_ok_and(|found| found == id.as_bytes())
    }

    /// Keeps a set for people, but gives it to no program any more.
    pub(crate) fn retire(&self, set: &str) -> io::Result<()> {
        if is_directory(&self.own(set)) { remove(&self.own(set).join(ID)) } else { Ok(()) }
    }

    /// A set can have directories that only root can empty. They must not block the next step.
    fn discard(&self, name: &str) -> io::Result<()> {
        let trash = self.own("trash");
        if fs::symlink_metadata(self.own(name)).is_ok() {
            if !is_directory(&trash) {
                remove(&trash)?;
                fs::create_dir(&trash)?;
            }
            rename_durably(&self.own(name), &trash.join(format!("{name}-{}", now_ms())))?;
        }
        remove_most(&trash);
        Ok(())
    }

    /// Replaces a set by a copy of the program's files, and returns their size.
    pub(crate) fn copy(&self, set: &str, id: &str) -> anyhow::Result<u64> {
        self.discard(set)?;
        let mut files = Vec::new();
        for (name, part) in self.parts().filter(|(_, part)| part.exists()) {
            files.push((part.clone(), PathBuf::from(name), fs::metadata(&part)?));
            list(&part, Path::new(name), &mut files)?;
        }
        let bytes = files.iter().filter(|(.., found)| found.is_file()).map(|(.., found)| found.len()).sum();
        let volume = rustix::fs::statvfs(&self.root)?;
        check_room(bytes, volume.f_bavail * volume.f_frsize, volume.f_blocks * volume.f_frsize)?;

        let partial = self.own("partial");
        if let Err(error) = write(&partial, &files).and_then(|()| fs::write(partial.join(ID), id)) {
            self.discard("partial")?;
            return Err(error.into());
        }
        sync(&partial)?;
        rename_durably(&partial, &self.own(set))?;
        Ok(bytes)
    }

    /// Decides that the program gets the set `from`, and that its files become the set `to`. [`Self::finish`] does that.
    pub(crate) fn begin_exchange(&self, from: &str, to: &str, id: &str) -> io::Result<()> {
        self.discard(to)?;
        let leaving = self.own(&format!("{to}.new"));
        for (name, _) in PARTS {
            fs::create_dir_all(leaving.join(name))?;
        }
        fs::write(leaving.join(ID), id)?;
        sync(&leaving)?;
        rename_durably(&self.own(from), &self.own("whole"))
    }

    /// Completes an exchange, and removes what was not complete. If the program's files cannot leave, they stay, and the result is the cause.
    pub(crate) fn finish(&self) -> io::Result<Option<io::Error>> {
        let [whole, moving] = ["whole", "moving"].map(|name| self.own(name));
        self.discard("partial")?;
        for (to, from) in [(COPY, ASIDE), (ASIDE, COPY)] {
            let name = format!("{to}.new");
            let leaving = self.own(&name);
            if is_directory(&leaving) && is_directory(&whole) {
                let mut parts = self.parts().filter(|(_, part)| part.exists());
                if let Err(error) = parts.try_for_each(|(name, part)| move_movable(&part, &leaving.join(name))) {
                    self.move_in(&leaving)?;
                    rename_durably(&whole, &self.own(from))?;
                    return Ok(Some(error));
                }
                rename_durably(&whole, &moving)?;
            }
            if is_directory(&leaving) && is_directory(&moving) {
                self.move_in(&moving)?;
                self.parts().for_each(|(name, part)| take_back(&leaving.join(name), &part));
                sync(&self.root)?;
                rename_durably(&leaving, &self.own(to))?;
            }
            self.discard(&name)?;
        }
        remove(&moving).map(|()| None)
    }

    fn move_in(&self, set: &Path) -> io::Result<()> {
        for (name, part) in self.parts() {
            if is_directory(&set.join(name)) && fs::read_dir(set.join(name))?.next().is_some() {
                fs::create_dir_all(&part)?;
                move_movable(&set.join(name), &part)?;
            }
        }
        Ok(())
    }

    /// Moves all files of `spec.source` to a directory beside the sets, unless that exists.
    pub(crate) fn put_source_aside(&self, name: &str) -> io::Result<()> {
        let (source, target) = (self.root.join(SOURCE), self.own(name));
        match fs::symlink_metadata(&source) {
            _ if target.exists() => Ok(()),
            Ok(_) => rename_durably(&source, &target),
            Err(_) => fs::create_dir(target),
        }
    }
}

fn check_room(bytes: u64, free: u64, total: u64) -> anyhow::Result<()> {
    ensure!(bytes <= BYTES_MAX, "they have {}, and the limit is 2 GiB", mebibytes(bytes));
    let has_room = free.saturating_sub(bytes) >= total / 2 || bytes <= free / SMALL_SHARE;
    ensure!(
        has_room,
        "they have {}, and less than half of the volume would stay free: raise state.size",
        mebibytes(bytes)
    );
    Ok(())
}

/// Whether a directory is another user's, and closed to this one. The container runtime creates such directories for mounts.
fn is_foreign(path: &Path) -> bool {
    let is_own = |found: &Metadata| found.uid() == rustix::process::geteuid().as_raw();
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir() && !is_own(&found))
        && access(path, Access::WRITE_OK).is_err()
}

/// Removes all that this user can.
fn remove_most(path: &Path) {
    if remove(path).is_err() && is_directory(path) {
        fs::read_dir(path).into_iter().flatten().flatten().for_each(|entry| remove_most(&entry.path()));
    }
}

fn move_movable(from: &Path, to: &Path) -> io::Result<()> {
    move_content(from, to, is_foreign)
}

/// Environments, caches, logs and other mounts belong to no set, and stay where they are.
fn is_left_out(path: &Path, found: &Metadata) -> bool {
    let name = path.file_name().unwrap_or_default();
    if !found.is_dir() {
        return is_log(name) || !(found.is_file() || found.is_symlink());
    }
    let has = |file: &str| fs::symlink_metadata(path.join(file)).is_ok();
    [".venv", ".cache", "__pycache__", "node_modules"].iter().any(|known| name == *known)
        || is_foreign(path)
        || has("pyvenv.cfg")
        || has("CACHEDIR.TAG")
        || (name == "wandb" && has("latest-run"))
}

/// A file, its path in a set, and its attributes.
type Listed = (PathBuf, PathBuf, Metadata);

/// Adds the content of a directory, each directory before its own content.
fn list(directory: &Path, in_set: &Path, files: &mut Vec<Listed>) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()? {
        let (path, name, found) = (entry.path(), in_set.join(entry.file_name()), entry.metadata()?);
        if is_reserved(entry.file_name().as_ref()) || is_left_out(&path, &found) {
            continue;
        }
        ensure!(files.len() < FILES_MAX, "there are more than {FILES_MAX} of them");
        files.push((path.clone(), name.clone(), found.clone()));
        if found.is_dir() {
            list(&path, &name, files)?;
        }
    }
    Ok(())
}

fn write(set: &Path, files: &[Listed]) -> io::Result<()> {
    fs::create_dir(set)?;
    for (path, name, found) in files {
        let target = set.join(name);
        if found.is_dir() {
            fs::create_dir(target)?;
        } else if found.is_symlink() {
            symlink(fs::read_link(path)?, target)?;
        } else {
            fs::copy(path, target)?;
        }
    }
    // A new file changes the time of its directory.
    for (_, name, found) in files.iter().rev() {
        let target = set.join(name);
        // Only root may give a file away.
        let _ = lchown(&target, Some(found.uid()), Some(found.gid()));
        if !found.is_symlink() {
            File::open(&target)?.set_times(FileTimes::new().set_modified(found.modified()?))?;
            fs::set_permissions(target, found.permissions())?;
        }
    }
    Ok(())
}

/// Returns what is left out to its place, if that still exists. What fails stays aside, which costs no data.
fn take_back(from: &Path, to: &Path) {
    if !is_directory(to) {
        return;
    }
    for entry in fs::read_dir(from).into_iter().flatten().flatten().collect::<Vec<_>>() {
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        match entry.metadata() {
            Ok(found) if is_left_out(&path, &found) && fs::symlink_metadata(&target).is_err() => {
                let _ = fs::rename(path, target);
            }
            Ok(found) if found.is_dir() => take_back(&path, &target),
            _ => {}
        }
    }
}

/// Waits until the volume has all files on its disk.
#[cfg(target_os = "linux")]
fn sync(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(path)?)?)
}

#[cfg(not(target_os = "linux"))]
fn sync(path: &Path) -> io::Result<()> {
    rustix::fs::sync();
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_leaves_half_of_the_volume_free_unless_it_is_small() {
        let fits = |(bytes, free): (u64, u64)| check_room(bytes << 20, free << 20, 30_000 << 20).is_ok();
        assert_eq!(
            [(2048, 20_000), (2049, 29_000), (1000, 16_000), (1000, 15_999), (50, 1000)].map(fits),
            [true, false, true, false, true]
        );
    }
}

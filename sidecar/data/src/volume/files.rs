//! File operations for a volume that the validator can write. None of them follows a symlink.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Component, Path};

use rustix::fs::{Access, AtFlags, Mode, OFlags, access, openat, renameat, unlinkat};
use sidecar_util::rename_durably;

use crate::{Entry, Tree};

/// Maximum size of Mycelium's own metadata files, such as the description of a copy.
pub(super) const RECORD_BYTES_MAX: u64 = 8 << 20;

/// Returns a file's metadata and up to `bytes_max` bytes from its start. The metadata is read first.
pub fn read(mut file: &File, bytes_max: u64) -> io::Result<(Metadata, Vec<u8>)> {
    let metadata = file.metadata()?;
    let mut bytes = Vec::with_capacity(usize::try_from(metadata.len().min(bytes_max)).unwrap_or_default());
    file.rewind()?;
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok((metadata, bytes))
}

/// Reads a small file below `root`. Returns `None` if there is none.
pub(super) fn read_record(root: &Path, path: impl AsRef<Path>) -> io::Result<Option<Vec<u8>>> {
    let found = Entry::in_tree(&Tree::volume(root), path.as_ref())?.filter(|entry| entry.metadata.is_file());
    found.map(|entry| Ok(read(&entry.open()?, RECORD_BYTES_MAX)?.1)).transpose()
}

/// Replaces a small file atomically. The validator must not be running.
pub(super) fn write_record(path: &Path, content: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("draft");
    remove(&draft)?;
    let mut file = File::create_new(&draft)?;
    file.write_all(content)?;
    file.sync_all()?;
    rename_durably(&draft, path)
}

/// Replaces a small file in an open directory atomically. The validator may be running.
pub(super) fn write_record_in(directory: &File, name: &str, content: &[u8]) -> io::Result<()> {
    // Another container can be writing the same record.
    let draft = format!("{name}.{:x}", sidecar_util::random::value::<u64>());
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut file = File::from(openat(directory, &draft, flags, Mode::from_raw_mode(0o644))?);
    let mut write = || {
        file.write_all(content)?;
        file.sync_all()?;
        io::Result::Ok(renameat(directory, &draft, directory, name)?)
    };
    write().inspect_err(|_| {
        let _ = unlinkat(directory, &draft, AtFlags::empty());
    })?;
    directory.sync_all()
}

/// Returns whether a path is relative and contains no `..`, so that it stays below its starting directory.
pub fn leads_down(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

pub(super) fn exists(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}

/// Returns whether `path` is a directory, without following a symlink.
pub(super) fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

/// Returns whether a directory belongs to another user and is not writable by this one. The container runtime creates
/// such directories for mounts.
pub(super) fn is_foreign(path: &Path) -> bool {
    let is_own = |found: &Metadata| found.uid() == rustix::process::geteuid().as_raw();
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir() && !is_own(&found))
        && access(path, Access::WRITE_OK).is_err()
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

/// Removes as much of a directory as this user can. The directory is renamed first, so that files that only root can
/// delete do not block later steps.
pub(super) fn discard(path: &Path) -> io::Result<()> {
    fn remove_most(path: &Path) {
        if remove(path).is_err() && is_directory(path) {
            fs::read_dir(path).into_iter().flatten().flatten().for_each(|entry| remove_most(&entry.path()));
        }
    }
    if exists(path) {
        rename_durably(path, &path.with_file_name(format!("trash-{}", jiff::Timestamp::now().as_nanosecond())))?;
    }
    for entry in fs::read_dir(path.with_file_name("")).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with("trash") {
            remove_most(&entry.path());
        }
    }
    Ok(())
}

/// Gives the owner full permissions on a directory. Without them, only root can move or empty it.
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

/// Moves a file, or a directory even if it is read-only.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(from)?;
    if !metadata.is_dir() || metadata.mode() & 0o700 == 0o700 {
        return fs::rename(from, to);
    }
    unlock(from)?;
    fs::rename(from, to)?;
    fs::set_permissions(to, metadata.permissions())
}

/// Flushes the whole file system that contains `path` to disk.
#[cfg(target_os = "linux")]
pub(super) fn sync(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(path)?)?)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn sync(path: &Path) -> io::Result<()> {
    rustix::fs::sync();
    File::open(path)?.sync_all()
}

//! An output file that only its owner can read, and that appears under its final name only when it is complete.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use tempfile::NamedTempFile;

pub(crate) struct LocalFile {
    partial: NamedTempFile,
    path: PathBuf,
    force: bool,
}

impl LocalFile {
    /// Starts writing a temporary file next to `path`. An existing file may only be replaced with `force`.
    pub(crate) fn create(path: &Path, force: bool) -> Result<Self> {
        let name = path.display();
        ensure!(path != Path::new("-"), "the result must be a file, so that it can be checked: enter its name");
        if let Ok(found) = path.symlink_metadata() {
            // A rename would also replace a device such as /dev/null.
            ensure!(found.is_file(), "`{name}` is not a regular file: enter the name of a file");
            ensure!(force, "`{name}` exists: enter another name, or add --force to replace it");
        }
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let partial = tempfile::Builder::new().prefix(".mycelium-partial-").tempfile_in(directory);
        let partial = partial.with_context(|| format!("cannot create `{name}`"))?;
        Ok(Self { partial, path: path.into(), force })
    }

    pub(crate) fn file(&self) -> &File {
        self.partial.as_file()
    }

    /// Renames the file to its final name, and returns its size.
    pub(crate) fn finish(self) -> Result<u64> {
        let Self { partial, path, force } = self;
        let unwritable = || format!("cannot write `{}`", path.display());
        partial.as_file().sync_all().with_context(unwritable)?;
        let file = if force { partial.persist(&path) } else { partial.persist_noclobber(&path) };
        Ok(file.with_context(unwritable)?.metadata()?.len())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn only_a_finished_file_replaces_another_and_only_with_force() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let started = |force| LocalFile::create(&path, force).inspect(|new| new.file().write_all(b"new").unwrap());
        let late = started(false).unwrap();
        fs::write(&path, "old").unwrap();
        assert!(late.finish().is_err() && started(false).is_err());
        drop(started(true));
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        started(true).unwrap().finish().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}

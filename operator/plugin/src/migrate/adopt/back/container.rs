//! Applies the pod's changes to a directory in a stopped container, preserving file ownership.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek as _};
use std::path::{Component, Path, PathBuf};
use std::process::{ChildStdout, Command, Output};

use anyhow::{Result, ensure};

use super::archive::{self, Archive};
use super::changes::{Changes, Comparison, Existing};
use crate::host;
use crate::migrate::adopt::compose;
use crate::migrate::adopt::worker::say;
use crate::output::own_errors;

/// The maximum number of paths passed to one command.
const PATHS_MAX: usize = 500;
/// Alternative commands that remove files and empty directories. A minimal image may have only a shell or only Python.
const REMOVERS: [[&str; 3]; 2] = [
    ["sh", "-c", r#"command -v rm && for path; do rm -f "$path" || rmdir "$path" || true; done"#],
    [
        "python3",
        "-ISc",
        "import contextlib, os, sys
for path in sys.argv[2:]:
    for remove in os.unlink, os.rmdir:
        with contextlib.suppress(OSError): remove(path)",
    ],
];

/// The entries of a directory in a container. The tar header holds an entry's owner and mode.
type Listing = BTreeMap<PathBuf, (Existing, tar::Header)>;

/// A directory in a container.
pub(super) struct Directory<'a> {
    pub(super) container: &'a str,
    pub(super) root: &'a str,
}

impl Directory<'_> {
    /// Applies the changes. Before changing anything, saves every file that it replaces or removes in `aside`.
    ///
    /// 1. Lists the directory, and decides which changes to make.
    /// 2. Saves the affected files.
    /// 3. Removes paths from the container's volumes, and then any remaining files from its writable layer.
    /// 4. Warns about files that could not be removed, and leaves them out of the returned removals.
    /// 5. Writes the pod's files.
    pub(super) fn put(&self, archive: &Archive, comparison: &Comparison, aside: &Path) -> Result<Changes> {
        let mut listing = self.list()?;
        let existing = |path: &Path| listing.get(path).map_or(Existing::Nothing, |(existing, _)| *existing);
        let mut changes = comparison.changes(Path::new(self.root), &existing);

        if listing.keys().any(|path| changes.affect(path)) {
            self.visit(|path, entry| {
                if changes.affect(&path) {
                    archive::save(entry, &aside.join(path))?;
                }
                Ok(())
            })?;
        }

        if !changes.remove.is_empty() {
            self.remove_from_volumes(&changes)?;
            listing = self.list()?;
        }
        let in_layer: Vec<_> = changes.remove.iter().filter(|path| has_file(&listing, path)).collect();
        if !in_layer.is_empty() {
            for path in in_layer {
                self.remove_from_layer(path)?;
            }
            listing = self.list()?;
        }

        let not_removed: Vec<_> = changes.remove.extract_if(.., |path| listing.contains_key(path)).collect();
        for path in &not_removed {
            let is_overwritten = changes.write.contains(path) || changes.empty.contains(path);
            if has_file(&listing, path) && !is_overwritten {
                let file = Path::new(self.root).join(path);
                let name = self.container;
                say(&format!(
                    "warning: the pod has deleted `{}`, but Docker cannot remove it from `{name}`",
                    file.display()
                ));
            }
        }

        if !changes.write.is_empty() {
            self.write(archive, &changes, &listing)?;
        }
        Ok(changes)
    }

    /// Calls `visit` for each entry in the directory, with its relative path.
    fn visit(&self, mut visit: impl FnMut(PathBuf, &mut tar::Entry<ChildStdout>) -> Result<()>) -> Result<()> {
        let read = |input| {
            let mut archive = tar::Archive::new(input);
            for entry in archive.entries()? {
                let mut entry = entry?;
                let path = entry.path()?.components().filter(|part| matches!(part, Component::Normal(_))).collect();
                visit(path, &mut entry)?;
            }
            Ok(io::copy(&mut archive.into_inner(), &mut io::sink())?)
        };
        compose::read_directory(self.container, self.root, read).map(drop)
    }

    /// Lists the directory recursively. The listing is empty if the directory does not exist.
    fn list(&self) -> Result<Listing> {
        let mut listing = Listing::new();
        self.visit(|path, entry| {
            let header = entry.header().clone();
            let existing = match header.entry_type() {
                tar::EntryType::Regular | tar::EntryType::Link => {
                    Existing::File { bytes: entry.size(), modified: header.mtime()? }
                }
                tar::EntryType::Directory => Existing::Directory,
                _ => Existing::Link,
            };
            listing.insert(path, (existing, header));
            Ok(())
        })?;
        Ok(listing)
    }

    /// Deletes a file from the container's writable layer. The caller must check the result.
    ///
    /// Docker has no command that deletes a file in a stopped container. However, `docker cp` removes a file before
    /// replacing it, and then fails if the replacement is a hard link to itself.
    fn remove_from_layer(&self, path: &Path) -> Result<()> {
        let mut archive = tar::Builder::new(tempfile::tempfile()?);
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Link);
        header.set_size(0);
        archive.append_link(&mut header, path, path)?;
        self.extract(archive, self.root).map(drop)
    }

    /// Deletes files and empty directories by running a second container with the same volumes. The caller must check
    /// the result.
    fn remove_from_volumes(&self, changes: &Changes) -> Result<()> {
        let image = compose::image_of(self.container)?;
        let paths: Vec<_> = changes.remove.iter().rev().map(|path| Path::new(self.root).join(path)).collect();
        for paths in paths.chunks(PATHS_MAX) {
            for [program, flags, script] in REMOVERS {
                let mut command = Command::new("docker");
                command.args([
                    "run",
                    "--rm",
                    "--network=none",
                    "--user=0",
                    "--no-healthcheck",
                    "--entrypoint",
                    program,
                ]);
                command.args(["--volumes-from", self.container, &image, flags, script, "-"]).args(paths);
                if host::run(&mut command).is_ok() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Truncates the journals and writes the pod's files from `returned`, with a single `docker cp`. A file that
    /// already exists keeps its owner and mode.
    fn write(&self, returned: &Archive, changes: &Changes, listing: &Listing) -> Result<()> {
        let Self { container, root } = *self;
        // `docker cp` creates the directories in an archive, but not the destination directory.
        let is_missing = listing.is_empty();
        let destination = if is_missing { "/" } else { root };
        let prefix = if is_missing { root.trim_start_matches('/') } else { "" };

        let mut archive = tar::Builder::new(tempfile::tempfile_in(returned.file.with_file_name(""))?);
        for journal in &changes.empty {
            let Some((_, header)) = listing.get(journal) else { continue };
            let mut header = header.clone();
            header.set_size(0);
            archive.append_data(&mut header, journal, io::empty())?;
        }

        returned.visit(|path, entry| {
            if !changes.write.contains(path) {
                return Ok(());
            }
            let name = Path::new(prefix).join(path);
            let mut header = entry.header().clone();
            header.set_mode(header.mode()? & 0o777);
            if let Some((_, old)) = listing.get(path) {
                header.set_mode(old.mode()?);
                header.set_uid(old.uid()?);
                header.set_gid(old.gid()?);
            }
            match entry.link_name()?.map(PathBuf::from) {
                Some(target) => archive.append_link(&mut header, name, target)?,
                None => archive.append_data(&mut header, name, entry)?,
            }
            Ok(())
        })?;

        let output = self.extract(archive, destination)?;
        ensure!(output.status.success(), "cannot write `{root}` of `{container}`: {}", own_errors(&output.stderr));
        Ok(())
    }

    /// Unpacks `archive` in the container with `docker cp`. The caller must check the exit status.
    fn extract(&self, archive: tar::Builder<File>, destination: &str) -> Result<Output> {
        let mut input = archive.into_inner()?;
        input.rewind()?;
        let destination = format!("{}:{destination}", self.container);
        Ok(Command::new("docker").args(["cp", "--", "-", &destination]).stdin(input).output()?)
    }
}

/// Returns whether the listing has anything other than a directory at `path`.
fn has_file(listing: &Listing, path: &Path) -> bool {
    listing.get(path).is_some_and(|(kind, _)| *kind != Existing::Directory)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn both_removers_keep_a_directory_with_other_files() {
        for [program, flags, script] in REMOVERS {
            let root = tempfile::tempdir().unwrap();
            for file in ["a $(b)/old", "shared/old", "shared/other"].map(|name| root.path().join(name)) {
                fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(file, "")).unwrap();
            }
            let paths = ["shared/old", "shared", "a $(b)/old", "a $(b)"].map(|name| root.path().join(name));
            host::run(Command::new(program).args([flags, script, "-"]).args(&paths)).unwrap();
            assert_eq!(paths.map(|path| path.exists()), [false, true, false, false], "{program}");
        }
    }
}

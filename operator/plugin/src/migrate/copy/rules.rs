//! Rules that select the files to copy by their paths and metadata.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use indicatif::ProgressBar;
use sidecar_data::{Class, Entry, Inventory, Tracked, Walker};

use crate::cluster::space::FreeSpace;

/// The minimum size at which a file outside a known cache counts as a download, such as a model. The file must also not
/// be a database, and must not have changed for `DOWNLOAD_AGE`.
const DOWNLOAD_BYTES: u64 = 16 << 20;
const DOWNLOAD_AGE: Duration = Duration::from_mins(10);

/// Selects the files for one pass. Copying in two passes lets the validator keep running while its models are copied.
#[derive(Clone, Default)]
pub(crate) enum Pass {
    #[default]
    Everything,
    /// Only downloaded files, such as models and caches. Other files, such as database journals, may be deleted before
    /// the second pass and would then remain in the pod.
    Downloads,
    /// Files that were changed at or after this Unix time.
    Since(i64),
    /// Files that an earlier pass did not copy, or that have changed since.
    Rest(Rc<Inventory>),
}

/// The settings that decide which files are copied. Paths are relative to the copied directory.
pub(super) struct Rules {
    pub(super) excluded: BTreeSet<PathBuf>,
    pub(super) walker: Rc<Walker>,
    not_a_key: Vec<PathBuf>,
    /// Whether the old process ran directly on the host. If so, its user and absolute paths do not apply in the pod.
    pub(super) is_of_host: bool,
    /// Whether symlinks refer to paths on the host rather than in a container.
    pub(super) has_local_links: bool,
    pub(super) free_space: Option<FreeSpace>,
    /// Counts the bytes of the copied files.
    pub(super) progress: ProgressBar,
    /// Whether a file may change or disappear during the copy.
    pub(super) is_in_use: bool,
    pub(super) pass: Pass,
    /// The archive path of each volume's root directory, with the pod's `fsGroup`.
    pub(super) volume_roots: Vec<(PathBuf, u64)>,
}

impl Rules {
    pub(super) fn new(excluded: &[PathBuf], not_a_key: &[PathBuf], is_of_host: bool) -> Self {
        Self {
            excluded: excluded.iter().map(plain).collect(),
            not_a_key: not_a_key.into(),
            walker: Rc::default(),
            is_of_host,
            has_local_links: is_of_host,
            free_space: None,
            progress: ProgressBar::hidden(),
            is_in_use: false,
            pass: Pass::Everything,
            volume_roots: Vec::new(),
        }
    }

    /// Returns the number of bytes that a copy would write. Read errors are ignored, because the copy itself fails on
    /// them.
    pub(super) fn size_of(&self, from: &Path, to: &Path) -> u64 {
        let mut bytes = 0;
        let _ = walk(&self.walker, from, to, |entry, path| {
            let is_taken = !self.is_excluded(path) && is_portable(entry.class, path, entry.metadata.is_dir());
            if is_taken && self.is_in_pass(entry, path) {
                bytes += entry.bytes();
            }
            Ok(is_taken && entry.metadata.is_dir() && entry.open().is_ok())
        });
        bytes
    }

    pub(super) fn is_in_pass(&self, file: &Entry, path: &Path) -> bool {
        let metadata = &file.metadata;
        match &self.pass {
            Pass::Everything => true,
            Pass::Downloads => {
                let age = metadata.modified().ok().and_then(|time| time.elapsed().ok()).unwrap_or_default();
                let is_model = file.database.is_none() && file.bytes() >= DOWNLOAD_BYTES && age >= DOWNLOAD_AGE;
                file.class == Class::Cache || is_model
            }
            // Renaming a file only changes its ctime.
            Pass::Since(time) => metadata.mtime().max(metadata.ctime()) >= *time,
            Pass::Rest(copied) => {
                !copied.get(path).is_some_and(|item| item.has_stamp(file.bytes(), metadata.mtime().unsigned_abs()))
            }
        }
    }

    /// Excludes the unmodified files that git tracks, because the pod has its own checkout, which may be newer. Returns
    /// the modified files, which are still copied.
    pub(super) fn leave_commit(&mut self, clone: &Path) -> Result<BTreeSet<PathBuf>> {
        let list = |args: &[&str]| -> Result<BTreeSet<PathBuf>> {
            let output =
                Command::new("git").args(args).current_dir(clone).output().context("cannot run git: install it")?;
            ensure!(
                output.status.success(),
                "git cannot read the clone: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            );
            Ok(String::from_utf8_lossy(&output.stdout).split_terminator('\0').map(PathBuf::from).collect())
        };
        let edited = list(&["diff", "-z", "--name-only", "--ignore-submodules", "--diff-filter=d", "HEAD", "--"])?;
        let tracked =
            Tracked::unedited(list(&["ls-files", "-z", "--recurse-submodules"])?.difference(&edited).cloned());
        self.walker = Rc::new(Walker { tracked, ..Walker::default() });
        Ok(edited)
    }

    pub(super) fn is_excluded(&self, path: &Path) -> bool {
        path.ancestors().any(|part| self.excluded.contains(part)) || (self.is_of_host && is_package_metadata(path))
    }

    /// Returns whether `--not-a-key` covers a path. The flag accepts both full paths and paths relative to `from`.
    pub(super) fn is_overruled(&self, from: &Path, path: &Path) -> bool {
        self.not_a_key.iter().any(|allowed| path.starts_with(plain(allowed)) || from.join(path).starts_with(allowed))
    }
}

/// Returns whether a path is part of an `.egg-info` directory. The host and the pod each keep their own, because Python
/// would otherwise report the version of the other installation.
pub(crate) fn is_package_metadata(path: &Path) -> bool {
    path.ancestors().any(|part| part.extension().is_some_and(|end| end == "egg-info"))
}

/// Visits the entries below `from` with their relative paths. Each entry is classified by its future path in the pod.
pub(super) fn walk(
    walker: &Walker,
    from: &Path,
    to: &Path,
    mut visit: impl FnMut(&Entry, &Path) -> Result<bool>,
) -> Result<()> {
    let root = Entry::root(from, &Path::new("/").join(to))?;
    walker.walk(&root, &mut |entry| visit(entry, entry.local.strip_prefix(from)?))
}

/// Returns whether a file or directory is copied to the pod. Data, caches and logs are copied. Code is not, because the
/// pod installs it again.
pub(super) fn is_portable(class: Class, path: &Path, is_directory: bool) -> bool {
    match class {
        Class::Data | Class::Cache | Class::Log => true,
        Class::Code => is_directory && !path.ends_with(".git"),
        Class::Environment | Class::Key | Class::Excluded | Class::Special | Class::Internal => false,
    }
}

/// Returns the path without its root and without `.` and `..` components.
pub(super) fn plain(path: impl AsRef<Path>) -> PathBuf {
    path.as_ref().components().filter(|part| matches!(part, Component::Normal(_))).collect()
}

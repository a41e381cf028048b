//! Which files a copy takes, as far as their paths and attributes decide that.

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

/// An unknown file counts as a download if it has this size, and has not changed for this time.
const DOWNLOAD_BYTES: u64 = 16 << 20;
const DOWNLOAD_AGE: Duration = Duration::from_mins(10);

/// A directory can be copied in two passes, so that the validator is not stopped while its models are copied.
#[derive(Clone, Default)]
pub(crate) enum Pass {
    #[default]
    Everything,
    /// Only downloads. Another file, such as a journal, may be deleted before the second pass, and would remain in the pod.
    Downloads,
    /// What was written at this Unix time or later.
    Since(i64),
    /// What differs from an earlier pass.
    Rest(Rc<Inventory>),
}

/// Paths are relative to the copied directory.
pub(super) struct Rules {
    pub(super) excluded: BTreeSet<PathBuf>,
    pub(super) walker: Rc<Walker>,
    not_a_key: Vec<PathBuf>,
    /// Whether the old program ran on the machine itself. Its user and its absolute paths then mean nothing in the pod.
    pub(super) is_of_host: bool,
    /// Whether symlinks were resolved on the machine, and not in a container.
    pub(super) has_local_links: bool,
    pub(super) free_space: Option<FreeSpace>,
    /// Counts the bytes of the copied files.
    pub(super) progress: ProgressBar,
    /// Whether a file may change or disappear during the copy.
    pub(super) is_in_use: bool,
    pub(super) pass: Pass,
    /// The top directories of the pod's volumes, as names in the archive, and the pod's `fsGroup`.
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

    /// The bytes that a copy would write. What cannot be read fails the copy itself.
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
            // A rename changes only the second time.
            Pass::Since(time) => metadata.mtime().max(metadata.ctime()) >= *time,
            Pass::Rest(copied) => {
                !copied.get(path).is_some_and(|item| item.has_stamp(file.bytes(), metadata.mtime().unsigned_abs()))
            }
        }
    }

    /// The pod has a commit of its own, which can be newer. Returns the edited files, which are copied.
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

    /// `--not-a-key` takes a path in the directory `from`, or a whole path.
    pub(super) fn is_overruled(&self, from: &Path, path: &Path) -> bool {
        self.not_a_key.iter().any(|allowed| path.starts_with(plain(allowed)) || from.join(path).starts_with(allowed))
    }
}

/// Each side keeps its own, because Python would read the version of the other installation from there.
pub(crate) fn is_package_metadata(path: &Path) -> bool {
    path.ancestors().any(|part| part.extension().is_some_and(|end| end == "egg-info"))
}

/// Visits the entries of `from` with their relative paths. They are classified by the paths that they will have in the pod.
pub(super) fn walk(
    walker: &Walker,
    from: &Path,
    to: &Path,
    mut visit: impl FnMut(&Entry, &Path) -> Result<bool>,
) -> Result<()> {
    let root = Entry::root(from, &Path::new("/").join(to))?;
    walker.walk(&root, &mut |entry| visit(entry, entry.local.strip_prefix(from)?))
}

/// Whether a migration takes this class. Caches and logs move too, and the pod installs its own code.
pub(super) fn is_portable(class: Class, path: &Path, is_directory: bool) -> bool {
    match class {
        Class::Data | Class::Cache | Class::Log => true,
        Class::Code => is_directory && !path.ends_with(".git"),
        Class::Environment | Class::Key | Class::Excluded | Class::Special | Class::Internal => false,
    }
}

/// The path without `/`, `.` and `..`.
pub(super) fn plain(path: impl AsRef<Path>) -> PathBuf {
    path.as_ref().components().filter(|part| matches!(part, Component::Normal(_))).collect()
}

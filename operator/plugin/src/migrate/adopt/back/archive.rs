//! Reads the output of `state export`. Code in the pod chose the file names in the archive, so they are untrusted.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result};
use flate2::read::GzDecoder;
use sidecar_data::Item;
use tar::EntryType;
use tempfile::TempPath;

use crate::host::checksum::sha256;

pub(super) type Entry<'a> = tar::Entry<'a, GzDecoder<File>>;
/// The entries in the pod's directory. `None` marks an unchanged file, whose content is not in the archive.
pub(super) type Listing = BTreeMap<PathBuf, Option<Item>>;

/// A compressed tar archive of one directory in the pod, downloaded to a temporary file.
pub(super) struct Archive {
    pub(super) file: TempPath,
    /// The common prefix of the entry names.
    pub(super) prefix: PathBuf,
}

impl Archive {
    /// Calls `visit` for each entry below the prefix, with its path relative to the prefix. Skips paths that contain
    /// `..`, and fails if the archive is damaged.
    pub(super) fn visit(&self, mut visit: impl FnMut(&Path, &mut Entry) -> Result<()>) -> Result<()> {
        let mut archive = tar::Archive::new(GzDecoder::new(File::open(&self.file)?));
        for entry in archive.entries()? {
            let mut entry = entry?;
            let name = entry.path()?.into_owned();
            if let Ok(path) = name.strip_prefix(&self.prefix)
                && path.components().all(|part| matches!(part, Component::Normal(_)))
            {
                visit(path, &mut entry)?;
            }
        }

        // Read to the end, where gzip verifies its checksum.
        io::copy(&mut archive.into_inner(), &mut io::sink())?;
        Ok(())
    }

    /// Lists the entries, with the checksum of each file. Fails if a path appears twice.
    pub(super) fn list(&self) -> Result<Listing> {
        let mut listing = Listing::new();
        self.visit(|path, entry| {
            let item = match entry.header().entry_type() {
                EntryType::Directory => Some(Item::Directory),
                EntryType::Symlink => Some(Item::Link(entry.link_name()?.unwrap_or_default().into())),
                EntryType::Regular => {
                    Some(Item::File { bytes: entry.size(), modified: entry.header().mtime()?, sha256: sha256(entry)? })
                }
                _ => None,
            };
            let previous = listing.insert(path.into(), item);
            anyhow::ensure!(previous.is_none(), "the archive contains `{}` twice", path.display());
            Ok(())
        })?;
        Ok(listing)
    }
}

/// Joins `path` to `root`. An empty `path` yields `root` without a trailing slash, because `root` can be a file.
pub(super) fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path).components().collect()
}

/// Saves an entry in the migration's own directory. A symlink becomes a text file that names its target, so that
/// nothing can be written through it.
pub(super) fn save(entry: &mut tar::Entry<impl Read>, file: &Path) -> Result<()> {
    if entry.header().entry_type().is_dir() {
        return Ok(());
    }
    fs::create_dir_all(file.parent().context("it has no directory")?)?;
    if let Some(target) = entry.link_name()? {
        return Ok(fs::write(file, format!("link to {}\n", target.display()))?);
    }
    io::copy(entry, &mut File::create(file)?)?;
    Ok(())
}

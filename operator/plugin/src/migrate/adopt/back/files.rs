//! Copies a stopped pod's files back to the host. All directories are downloaded before any is changed.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use crds::v1alpha1::source::WORK_TREE;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize as _;
use sidecar_data::{Inventory, PackRequest};
use tempfile::NamedTempFile;

use super::archive::{self, Archive, below};
use super::changes::{Changes, Comparison, Existing};
use super::{container, host_files};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::Target;
use crate::migrate::adopt::app::StoppedApps;
use crate::migrate::adopt::compose;
use crate::migrate::adopt::record::{self, Migration};
use crate::migrate::adopt::transfer::MOUNT;
use crate::migrate::adopt::worker::say;
use crate::migrate::copy::{is_package_metadata, split_container, written};
use crate::migrate::import::{DataOrigin, Transfer};

/// The maximum number of files that are listed as not copied back, for each directory.
const LISTED_MAX: usize = 20;

/// Where a directory from the pod is copied back to.
enum Destination<'a> {
    Host(&'a Path),
    Container(container::Directory<'a>),
    /// The directory was not copied to the pod, so its files have no place on the host.
    Nowhere,
}

/// A directory that has been downloaded from the pod, but not yet applied to its destination.
struct Download<'a> {
    /// `[CONTAINER:]PATH` in the pod.
    path: &'a str,
    destination: Destination<'a>,
    archive: Archive,
    comparison: Comparison,
}

/// Copies the files back, and returns the value for [`Migration::returned_generation`]. That value is `None` if the
/// migration has no inventories (lists of the files that it copied), because data may then be left behind.
///
/// 1. Recreates any removed containers, so that files can be written to them.
/// 2. Downloads each directory that was copied to the pod.
/// 3. Downloads the data in the pod's other persistent directories.
/// 4. Applies each download. Replaced files, and pod files that cannot be copied back, are saved in the migration's
///    directory.
/// 5. Flushes everything to disk.
pub(in crate::migrate::adopt) fn return_files(kubectl: &Kubectl, record: &Migration) -> Result<Option<i64>> {
    record.old.recreate()?;
    let target = Target::find(kubectl, &record.node)?;

    let mut downloads = Vec::new();
    let mut is_complete = true;
    for (index, transfer) in record.transfers.iter().enumerate() {
        let inventory = record.inventory(index)?;
        if inventory.is_none() {
            is_complete = false;
        }
        let mut download = download(&target, record, &transfer.to, destination(record, transfer)?, inventory)?;
        download.comparison.excluded.extend(transfer.excluded.iter().map(PathBuf::from));
        if transfer.to == WORK_TREE {
            download.comparison.excluded.extend(record.code.iter().cloned());
            download.comparison.pod.retain(|path, _| !is_package_metadata(path));
        }
        downloads.push(download);
    }

    for path in &record.not_copied {
        let mut download = download(&target, record, path, (Destination::Nowhere, false), Some(Inventory::new()))?;
        // The empty path excludes every file, so all of them are saved instead of being copied back.
        download.comparison.excluded.push(PathBuf::new());
        downloads.push(download);
    }

    let time = Timestamp::now().strftime("%Y%m%d-%H%M%S");
    for (number, download) in (1..).zip(&downloads) {
        let name = Path::new(download.path).file_name().unwrap_or_default();
        let saved_in = |kind: &str| record.path(&format!("{kind}-{time}/{number}")).map(|path| path.join(name));
        let changes = download.apply(&saved_in("replaced")?)?;
        download.divert(&changes, &saved_in("new")?)?;
    }

    rustix::fs::sync();
    Ok(if is_complete { target.workload.metadata.generation } else { None })
}

/// Returns where a transfer's files are copied back to. The flag is true if that destination has been recreated or
/// deleted since the migration, and so needs all files rather than only the changed ones.
///
/// A service's files belong to the container's user, so they are written through Docker. The exception is a file that
/// is mounted on its own, which Docker cannot replace.
fn destination<'a>(record: &'a Migration, transfer: &'a Transfer) -> Result<(Destination<'a>, bool)> {
    let containers = if let StoppedApps::Compose(containers) = &record.old { &containers[..] } else { &[] };
    let in_container =
        |old: &'a compose::Stopped, root| Destination::Container(container::Directory { container: &old.name, root });
    match &transfer.from {
        DataOrigin::Container { service, path } => {
            let old = compose::container_of(containers, service)?;
            Ok((in_container(old, path), old.is_replaced()?))
        }
        DataOrigin::Host(path) => {
            let (name, root) = split_container(&transfer.to).unwrap_or_default();
            let is_source = |old: &&compose::Stopped| old.moved.as_ref().is_some_and(|moved| moved.container == name);
            if let Some(old) = containers.iter().find(is_source)
                && !path.is_file()
            {
                return Ok((in_container(old, root), false));
            }
            // The user may have deleted the directory since the migration.
            Ok((Destination::Host(path), !path.exists()))
        }
    }
}

/// Downloads the pod's changes to `path` into a temporary archive, or all its files if the destination is new.
/// `inventory` lists the files as they were copied to the pod.
fn download<'a>(
    target: &Target,
    record: &Migration,
    path: &'a str,
    (destination, is_new): (Destination<'a>, bool),
    inventory: Option<Inventory>,
) -> Result<Download<'a>> {
    let pod = Pod::deserialize(&record.pod)?;
    let skipped = written::nested(&pod, path, record.transfers.iter().map(|transfer| &*transfer.to))?;
    let only_data = matches!(destination, Destination::Nowhere);
    let compare = inventory.as_ref().map(|copied| PackRequest {
        copied: if is_new { Inventory::new() } else { copied.clone() },
        skipped: skipped.clone(),
        only_data,
    });
    let request = written::Request {
        path,
        is_file: matches!(destination, Destination::Host(path) if path.is_file()),
        since: if is_new { 0 } else { record.copied_at.context("the migration has copied nothing")? },
        compare: compare.as_ref(),
    };

    let (output, file) = NamedTempFile::new_in(record::directory(record.name())?)?.into_parts();
    let archive = Archive { file, prefix: written::fetch(target, &pod, &request, &output, &MOUNT)? };
    let comparison =
        Comparison { copied: inventory.unwrap_or_default(), pod: archive.list()?, excluded: skipped, is_new };
    Ok(Download { path, destination, archive, comparison })
}

impl Download<'_> {
    /// Applies the pod's changes to the destination, and reports the result. Replaced files are saved in `aside`.
    fn apply(&self, aside: &Path) -> Result<Changes> {
        let changes = match &self.destination {
            Destination::Host(root) => host_files::put(&self.archive, &self.comparison, root, aside)?,
            Destination::Container(directory) => directory.put(&self.archive, &self.comparison, aside)?,
            Destination::Nowhere => return Ok(self.comparison.changes(Path::new(self.path), &|_| Existing::Nothing)),
        };
        let saved =
            if aside.exists() { format!(". The previous files are in {}", aside.display()) } else { String::new() };
        say(&format!(
            "{} was copied back (written: {}, removed: {}){saved}",
            self.path,
            changes.write.len(),
            changes.remove.len()
        ));
        Ok(changes)
    }

    /// Saves the pod's files that were not copied back in `directory`, and lists them with the reasons.
    fn divert(&self, changes: &Changes, directory: &Path) -> Result<()> {
        if changes.divert.is_empty() {
            return Ok(());
        }
        self.archive.visit(|path, entry| {
            if changes.divert.contains_key(path) {
                archive::save(entry, &below(directory, path))?;
            }
            Ok(())
        })?;

        say(&format!("These files from the pod were not copied back, and are saved in {}:", directory.display()));
        for (path, reason) in changes.divert.iter().take(LISTED_MAX) {
            say(&format!("  {}: {reason}", below(Path::new(self.path), path).display()));
        }
        if changes.divert.len() > LISTED_MAX {
            say(&format!("  and {} more", changes.divert.len() - LISTED_MAX));
        }
        Ok(())
    }
}

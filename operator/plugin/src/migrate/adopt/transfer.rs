//! Scans and copies a migration's directories, and records which files were copied.

use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};

use super::app::StoppedApps;
use super::record::Migration;
use super::worker::say;
use super::{compose, data};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::migrate::copy::{self, CopyError, Pass, Report, Request};
use crate::migrate::import::{DataOrigin, Transfer};

/// Time limit for starting a temporary pod that mounts the volumes.
pub(super) const MOUNT: Timeout = Timeout::new(Duration::from_mins(10));

/// Reports what a copy would include and leave out. Returns `None` if an optional directory does not exist.
pub(super) fn scan(record: &Migration, transfer: &Transfer) -> Result<Option<Report>> {
    let request = request(record, transfer, Pass::Everything);
    let scanned = with_input(record, transfer, |input| {
        let exists_on_host = request.from.as_deref().is_some_and(Path::exists);
        if !exists_on_host && input.fill_buf()?.is_empty() {
            ensure!(transfer.is_optional, "there is nothing to copy to {}: create the directory", transfer.to);
            return Ok(None);
        }
        copy::scan(&request, record.old.checkout().is_some(), input).map(Some)
    });
    Ok(scanned?.flatten())
}

/// Copies the models in `~/.cache` while the old validator still runs.
pub(super) fn copy_downloads(kubectl: &Kubectl, record: &Migration) -> Result<()> {
    for (index, transfer) in record.transfers.iter().enumerate() {
        let is_cache =
            matches!(&transfer.from, DataOrigin::Host(path) if path.exists() && transfer.to.contains("/.cache"));
        let report = if is_cache { send(kubectl, record, transfer, Pass::Downloads)? } else { Report::default() };
        record.save_inventory(index, &report.copied)?;
    }
    Ok(())
}

/// Runs the final copy. Fails if any data is left out, because the plan did not show that loss to the user.
///
/// For each directory:
///
/// 1. Copies what [`copy_downloads`] has not already copied.
/// 2. Fails if data was left out, and prints a note for each log or cache that was.
/// 3. Adds the copied files to the directory's inventory, the saved list of files that the pod received.
pub(super) fn copy_all(kubectl: &Kubectl, record: &Migration) -> Result<()> {
    for (index, transfer) in record.transfers.iter().enumerate() {
        let earlier = record.inventory(index)?;
        let rest = Pass::Rest(earlier.clone().unwrap_or_default().into());
        let mut report = send(kubectl, record, transfer, rest)?;

        if let Some(check) = data::failed_checks(transfer, &report).first() {
            bail!("the copy skipped data that the plan did not list as skipped. {}", check.replace('\n', " "));
        }
        for omission in report.omitted.iter().filter(|omission| !omission.cause.is_harmless()) {
            say(&format!("note: the log or cache `{}` is left out: {}", omission.path.display(), omission.cause));
        }

        if let Some(mut inventory) = earlier {
            inventory.append(&mut report.copied);
            record.save_inventory(index, &inventory)?;
        }
    }
    Ok(())
}

/// Copies one directory to the volumes of the workload, which must still be waiting for its data.
fn send(kubectl: &Kubectl, record: &Migration, transfer: &Transfer, pass: Pass) -> Result<Report> {
    let target = Target::find_for_hold(kubectl, &record.node, &MOUNT)?;
    let request = request(record, transfer, pass);
    let copied = with_input(record, transfer, |input| copy::copy(&target, &request, input, &MOUNT).map_err(with_fix));
    Ok(copied?.unwrap_or_default())
}

fn with_fix(error: CopyError) -> anyhow::Error {
    match error {
        CopyError::DiskFull(_) => anyhow!("{error}, or skip large files with --leave-out"),
        CopyError::UsedVolume(_) => anyhow!("{error}: choose another name with --name"),
        CopyError::Transfer(error) => error,
    }
}

fn request(record: &Migration, transfer: &Transfer, pass: Pass) -> Request {
    Request {
        from: transfer.local().map(Into::into),
        to: transfer.to.clone(),
        excluded: transfer.excluded.iter().map(Into::into).collect(),
        not_a_key: record.not_a_key.iter().map(Into::into).collect(),
        pass,
        is_optional: transfer.is_optional,
        // Apps for other subnets keep writing to the home directory.
        is_in_use: true,
        is_prepared: true,
        is_of_pm2: matches!(record.old, StoppedApps::Pm2(_)),
        ..Request::default()
    }
}

/// Calls `read` with the archive of a container's directory, or with empty input for a host directory. Returns `None`
/// if the container lacks an optional directory.
fn with_input<T>(
    record: &Migration,
    transfer: &Transfer,
    read: impl FnOnce(&mut dyn BufRead) -> Result<T>,
) -> Result<Option<T>> {
    if let DataOrigin::Container { service, path } = &transfer.from
        && let StoppedApps::Compose(containers) = &record.old
    {
        let container = &compose::container_of(containers, service)?.name;
        let result = compose::read_directory(container, path, |archive| read(&mut BufReader::new(archive)))?;
        ensure!(result.is_some() || transfer.is_optional, "`{container}` has no directory `{path}`");
        return Ok(result);
    }
    read(&mut io::empty()).map(Some)
}

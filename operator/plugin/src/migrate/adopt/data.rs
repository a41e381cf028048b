//! Plans which data to copy: applies `--copy` and `--leave-out`, and reports everything that a copy would skip.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use sidecar_data::format_size;

use super::app::App;
use super::plan::PlanSummary;
use super::record::{self, Migration};
use super::{Args, transfer};
use crate::host;
use crate::migrate::copy::{Cause, Omission, Report};
use crate::migrate::import::{DataOrigin, Transfer, normalised};
use crate::output::shell;

/// The maximum number of failed checks shown for one directory.
const CHECKS_MAX: usize = 10;
/// The maximum number of scan attempts. Docker's archive of a running container can be cut short when a file changes.
const SCANS_MAX: usize = 3;

/// Fails if `--copy` is used for a Compose service, or names a path that cannot be read.
pub(super) fn check_copy_flags(app: &App, args: &Args) -> Result<()> {
    for path in &args.copy {
        ensure!(
            matches!(app, App::Pm2(_)),
            "--copy only applies to pm2: for a directory in a container, pass --keep-path"
        );
        fs::metadata(path).with_context(|| format!("--copy {}: cannot read it", path.display()))?;
    }
    Ok(())
}

/// Applies `--copy` and `--leave-out`. Returns the pod paths of the directories that are left out entirely.
pub(super) fn apply_flags(transfers: &mut Vec<Transfer>, app: &App, args: &Args) -> Result<Vec<String>> {
    for transfer in &mut *transfers {
        if let DataOrigin::Host(path) = &mut transfer.from {
            *path = fs::canonicalize(&path).unwrap_or(path.clone());
        }
    }

    for path in &args.copy {
        add_copy(transfers, path).with_context(|| format!("--copy {}", path.display()))?;
    }

    let is_pm2 = matches!(app, App::Pm2(_));
    for path in &args.leave_out {
        let is_excluded = exclude(transfers, path).is_some();
        // `--leave-out` can also dismiss a directory that the plan only suggests copying for a pm2 app.
        ensure!(
            is_excluded || (is_pm2 && path.exists()),
            "--leave-out has no effect on `{}`, which does not exist or is not copied: remove the flag",
            path.display()
        );
    }

    // An empty excluded path stands for the copied directory itself.
    let dropped = transfers.extract_if(.., |transfer| transfer.excluded.iter().any(String::is_empty));
    Ok(dropped.map(|transfer| transfer.to).collect())
}

/// Adds a transfer for a `--copy` path, unless one already covers it. A symlink in a copied directory is replaced by a
/// directory with its target's contents.
fn add_copy(transfers: &mut Vec<Transfer>, path: &Path) -> Result<()> {
    let from = fs::canonicalize(path).context("cannot read it")?;
    let absolute = normalised(path);
    let has_own_volume =
        |transfer: &Transfer| transfer.to.split_once(':').is_some_and(|(_, to)| Path::new(to) == absolute);
    if transfers.iter().any(has_own_volume) {
        return Ok(());
    }

    let in_copy = if path.is_symlink() { exclude_at(transfers, &without_symlinks_above(path)?) } else { None };
    let in_home = absolute.strip_prefix(host::home()?).ok().map(|below| Path::new("~").join(below));
    // Any other path is inside a directory that is already copied.
    let Some(to) = in_copy.or(in_home) else { return Ok(()) };
    let to = to.display().to_string();
    transfers.push(Transfer { from: DataOrigin::Host(from), to, excluded: Vec::new(), is_optional: false });
    Ok(())
}

/// Resolves the symlinks in the directories above `path`, but not `path` itself. Fails if `path` does not exist.
fn without_symlinks_above(path: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(path)?;
    absolute.symlink_metadata()?;
    let directory = absolute.parent().context("it has no name")?;
    let name = absolute.file_name().context("it has no name")?;
    Ok(fs::canonicalize(directory)?.join(name))
}

/// Excludes `path`, which is either a host path or `SERVICE:PATH`, and returns its path in the pod.
fn exclude(transfers: &mut [Transfer], path: &Path) -> Option<PathBuf> {
    let mut spellings = Vec::new();
    if let Ok(unresolved) = without_symlinks_above(path) {
        spellings.push(unresolved);
    }
    if let Ok(resolved) = fs::canonicalize(path) {
        spellings.push(resolved);
    }
    // `SERVICE:PATH` looks like a relative path.
    if path.is_relative() {
        spellings.push(path.to_owned());
    }

    for spelling in spellings {
        if let Some(in_pod) = exclude_at(transfers, &spelling) {
            return Some(in_pod);
        }
    }
    None
}

/// Excludes a path from the innermost copied directory that contains it, and returns its path in the pod.
fn exclude_at(transfers: &mut [Transfer], path: &Path) -> Option<PathBuf> {
    let containing = transfers.iter_mut().filter_map(|transfer| {
        let below = path.strip_prefix(origin(transfer)).ok()?;
        Some((below, transfer))
    });
    let (below, transfer) = containing.min_by_key(|(below, _)| below.iter().count())?;
    transfer.excluded.push(below.display().to_string());
    Some(Path::new(&transfer.to).join(below))
}

/// Returns a transfer's source as the user would write it: a host path, or `SERVICE:PATH`.
fn origin(transfer: &Transfer) -> PathBuf {
    match &transfer.from {
        DataOrigin::Host(path) => path.clone(),
        DataOrigin::Container { service, path } => format!("{service}:{path}").into(),
    }
}

/// Scans each directory with the same rules as the copy, and adds the results to the plan:
///
/// 1. Adds a failed check if the directory contains the migration's saved state, which includes secrets.
/// 2. Lists the directory with its size, and adds a failed check for any data that the copy would lose.
/// 3. After the last directory, lists what is skipped because it is harmless or named by `--leave-out`.
pub(super) fn plan(record: &Migration, summary: &mut PlanSummary) -> Result<()> {
    let records = record::root()?;
    let mut skipped = Vec::new();
    for transfer in &record.transfers {
        let name = origin(transfer).display().to_string();
        if records.starts_with(&name) {
            summary.ask(format!(
                "`{name}` would contain the record of this migration, with its secrets: set XDG_STATE_HOME to another directory"
            ));
        }

        match scan_with_retries(record, transfer) {
            Ok(None) => {}
            Ok(Some(report)) => {
                let files = if report.files == 1 { "file" } else { "files" };
                summary.row("copies", format!("{name} ({} {files}, {})", report.files, format_size(report.bytes)));
                for check in failed_checks(transfer, &report) {
                    summary.ask(check);
                }
                let harmless = report.omitted.iter().filter(|omission| omission.cause.is_harmless());
                for omission in harmless.take(CHECKS_MAX) {
                    skipped.push(format!("{}: {}", omission.path.display(), omission.cause));
                }
            }
            Err(error) if transfer.local().is_some() => {
                summary.ask(format!("{error:#}.\nIf it is not needed, pass it to --leave-out"));
            }
            Err(_) => summary.row(
                "copies",
                format!("{name} (Docker cannot read it while it runs, so it is checked after the stop)"),
            ),
        }
    }

    skipped.extend(summary.args.leave_out.iter().map(|path| format!("{}: --leave-out", path.display())));
    for text in skipped {
        summary.row("skips", text);
    }
    Ok(())
}

/// Scans a directory up to [`SCANS_MAX`] times, and returns the first success or the last error.
fn scan_with_retries(record: &Migration, transfer: &Transfer) -> Result<Option<Report>> {
    for _ in 1..SCANS_MAX {
        if let Ok(report) = transfer::scan(record, transfer) {
            return Ok(report);
        }
    }
    transfer::scan(record, transfer)
}

/// Returns a failed check for each piece of data that a copy would leave out, with the flags that resolve it.
pub(super) fn failed_checks(transfer: &Transfer, report: &Report) -> Vec<String> {
    let lost: Vec<&Omission> = report.omitted.iter().filter(|omission| omission.may_lose_data()).collect();
    let mut checks: Vec<_> = lost.iter().take(CHECKS_MAX).map(|omission| describe(transfer, omission)).collect();
    if lost.len() > CHECKS_MAX {
        let count = lost.len() - CHECKS_MAX;
        let name = origin(transfer);
        checks.push(format!(
            "{count} more files in `{}` would be left out. Each flag also takes a directory",
            name.display()
        ));
    }
    checks
}

fn describe(transfer: &Transfer, Omission { path, cause, .. }: &Omission) -> String {
    let path = path.display().to_string();
    let name = match &transfer.from {
        DataOrigin::Host(_) => path.clone(),
        DataOrigin::Container { service, .. } => format!("{service}:{path}"),
    };
    let leave_out = shell(["--leave-out", &name]);
    let fix = match cause {
        Cause::Symlink(_) => {
            format!("To copy its content, pass `{}`. If it is not needed, pass `{leave_out}`", shell(["--copy", &path]))
        }
        _ if cause.is_guess() => {
            format!("If it is a key, pass `{leave_out}`. If it is data, pass `{}`", shell(["--not-a-key", &path]))
        }
        _ => format!("To continue without it, pass `{leave_out}`"),
    };
    format!("`{name}` would be left out: {cause}.\n{fix}")
}

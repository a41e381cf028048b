//! Plans which data to copy: applies `--copy` and `--leave-out`, and reports everything that a copy would skip.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use sidecar_data::format_size;

use super::app::App;
use super::plan::PlanSummary;
use super::record::{self, Migration};
use super::{Args, transfer};
use crate::commands::copy::{Cause, Omission, Report};
use crate::commands::import::{DataOrigin, Transfer, normalised};
use crate::host;
use crate::output::shell;

/// The maximum number of failed checks shown for one directory.
const CHECKS_MAX: usize = 10;
/// The maximum number of scan attempts. Docker's archive of a running container can be cut short when a file changes.
const SCANS_MAX: usize = 3;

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
    let is_pm2 = matches!(app, App::Pm2(_));
    for path in &args.copy {
        add(transfers, path).with_context(|| format!("--copy {}", path.display()))?;
    }
    for path in &args.leave_out {
        // `--leave-out` can also dismiss a directory that the plan only suggests copying for a pm2 app.
        ensure!(
            exclude(transfers, path).is_some() || (is_pm2 && path.exists()),
            "--leave-out has no effect on `{}`, which does not exist or is not copied: remove the flag",
            path.display()
        );
    }
    let dropped = transfers.extract_if(.., |transfer| transfer.excluded.iter().any(String::is_empty));
    Ok(dropped.map(|transfer| transfer.to).collect())
}

/// Adds a transfer for a `--copy` path, unless one already covers it. A symlink in a copied directory is replaced by a
/// directory with its target's contents.
fn add(transfers: &mut Vec<Transfer>, path: &Path) -> Result<()> {
    let (from, whole) = (fs::canonicalize(path).context("cannot read it")?, normalised(path));
    let has_own_volume =
        |transfer: &Transfer| transfer.to.split_once(':').is_some_and(|(_, to)| Path::new(to) == whole);
    if transfers.iter().any(has_own_volume) {
        return Ok(());
    }
    let in_copy = if path.is_symlink() { exclude_at(transfers, &without_symlinks_above(path)?) } else { None };
    let in_home = whole.strip_prefix(host::home()?).ok().map(|below| Path::new("~").join(below));
    // Any other path is inside a directory that is already copied.
    let Some(to) = in_copy.or(in_home) else { return Ok(()) };
    let to = to.display().to_string();
    transfers.push(Transfer { from: DataOrigin::Host(from), to, excluded: Vec::new(), is_optional: false });
    Ok(())
}

fn without_symlinks_above(path: &Path) -> Result<PathBuf> {
    let whole = std::path::absolute(path)?;
    whole.symlink_metadata()?;
    let (directory, name) = whole.parent().zip(whole.file_name()).context("it has no name")?;
    Ok(fs::canonicalize(directory)?.join(name))
}

/// Excludes `path`, which is either a host path or `SERVICE:PATH`, and returns its path in the pod.
fn exclude(transfers: &mut [Transfer], path: &Path) -> Option<PathBuf> {
    let in_container = path.is_relative().then(|| path.to_owned());
    let forms = [without_symlinks_above(path).ok(), fs::canonicalize(path).ok(), in_container];
    forms.into_iter().flatten().find_map(|form| exclude_at(transfers, &form))
}

/// Excludes a path from the innermost copied directory that contains it, and returns its path in the pod.
fn exclude_at(transfers: &mut [Transfer], path: &Path) -> Option<PathBuf> {
    let containing = transfers.iter_mut().filter_map(|one| Some((path.strip_prefix(origin(one)).ok()?, one)));
    let (below, transfer) = containing.min_by_key(|(below, _)| below.iter().count())?;
    transfer.excluded.push(below.display().to_string());
    Some(Path::new(&transfer.to).join(below))
}

fn origin(transfer: &Transfer) -> PathBuf {
    match &transfer.from {
        DataOrigin::Host(path) => path.clone(),
        DataOrigin::Container { service, path } => format!("{service}:{path}").into(),
    }
}

/// Scans each directory with the same rules as the copy, and adds the results to the plan.
pub(super) fn plan(record: &Migration, summary: &mut PlanSummary) -> Result<()> {
    let (records, mut skipped) = (record::root()?, Vec::new());
    for transfer in &record.transfers {
        let name = origin(transfer).display().to_string();
        if records.starts_with(&name) {
            summary.ask(format!(
                "`{name}` would contain the record of this migration, with its secrets: set XDG_STATE_HOME to another directory"
            ));
        }
        let mut scanned = transfer::scan(record, transfer);
        for _ in 1..SCANS_MAX {
            scanned = scanned.or_else(|_| transfer::scan(record, transfer));
        }
        match scanned {
            Ok(None) => {}
            Ok(Some(report)) => {
                let files = if report.files == 1 { "file" } else { "files" };
                summary.row("copies", format!("{name} ({} {files}, {})", report.files, format_size(report.bytes)));
                for check in failed_checks(transfer, &report) {
                    summary.ask(check);
                }
                let harmless = report.omitted.iter().filter(|one| one.cause.is_harmless()).take(CHECKS_MAX);
                skipped.extend(harmless.map(|one| format!("{}: {}", one.path.display(), one.cause)));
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

/// Returns a failed check for each piece of data that a copy would leave out, with the flags that resolve it.
pub(super) fn failed_checks(transfer: &Transfer, report: &Report) -> Vec<String> {
    let lost: Vec<&Omission> = report.omitted.iter().filter(|one| one.may_lose_data()).collect();
    let mut checks: Vec<_> = lost.iter().take(CHECKS_MAX).map(|omission| describe(transfer, omission)).collect();
    if lost.len() > CHECKS_MAX {
        let (count, name) = (lost.len() - CHECKS_MAX, origin(transfer));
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

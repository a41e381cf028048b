//! `state export` and `state import`: stream the validator's files as a `.tar.gz` archive. Neither needs a running
//! sidecar.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::{Args, value_parser};
use sidecar_data::volume::directory::Directory;
use sidecar_data::volume::export::{self, Extent};
use sidecar_data::volume::origin::{self, Origin, Source};
use sidecar_data::volume::staging::Staging;
use sidecar_data::volume::{changes, tarball};
use sidecar_data::{Area, DamagedArchive, Reason, Settings, describe};
use sidecar_util::escape;

use super::{VolumeArgs, prepare};
use crate::checkpoint::scan::ScanError;

/// Flags of both commands.
#[derive(Debug, Args)]
struct TransferArgs {
    #[command(flatten)]
    volume: VolumeArgs,
    /// Maximum data size in MiB, from 1 to 4096. The git checkout does not count towards it
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(1..=4096))]
    max_mib: u32,
    /// Transfer all data without a size limit, as the plugin's `backup` and `restore` do
    #[arg(long, conflicts_with = "max_mib")]
    all: bool,
}

impl TransferArgs {
    fn bytes_max(&self) -> Option<u64> {
        (!self.all).then_some(u64::from(self.max_mib) << 20)
    }
}

/// Flags of `state export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    transfer: TransferArgs,
    /// Confirm that no process is using the directory, and include the files of database servers such as Postgres
    #[arg(long, requires = "all")]
    stopped: bool,
    /// Write a JSON report to standard error instead of warnings
    #[arg(long)]
    report: bool,
    /// Export only the changes in this file or directory, relative to --dir, without a size limit. A missing path is
    /// not an error. Stop the validator or miner first
    #[arg(long, requires = "newer_than", conflicts_with_all = ["all", "max_mib", "stopped", "report"])]
    path: Option<PathBuf>,
    /// Skip files last modified at or before this Unix time
    #[arg(long, value_name = "SECONDS", requires = "path")]
    newer_than: Option<i64>,
    /// Compare against a JSON list of previously copied files on standard input. Unchanged files are written as empty
    /// FIFO entries. All other entries, including symlinks, are exported
    #[arg(long, requires = "path")]
    compare: bool,
}

/// Flags of `state import`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    transfer: TransferArgs,
    /// Replace existing files, moving them to `.mycelium-state/previous` inside the directory
    #[arg(long)]
    replace: bool,
    /// Check the archive and the directory without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Treat the directory as a PVC from the pod template, and do not leave `.mycelium-state` in it unless files were
    /// replaced
    #[arg(long)]
    template_volume: bool,
    /// Add the files to the directory as they arrive, without a size limit. The directory can span several mounts, and
    /// a failure leaves a partial result
    #[arg(long, conflicts_with_all = ["all", "max_mib", "replace", "dry_run", "template_volume"])]
    merge: bool,
}

pub(super) fn export(args: &ExportArgs) -> anyhow::Result<()> {
    let volume = &args.transfer.volume;
    let extent = args.transfer.bytes_max().map_or(Extent::All { is_stopped: args.stopped }, Extent::Limited);
    // Bypass `Stdout`, whose line buffering would search the whole archive for newlines.
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    if let (Some(path), Some(time)) = (&args.path, args.newer_than) {
        return export_changes(&volume.dir, path, time, args.compare, output);
    }
    let report = export::export(&volume.open()?, &volume.settings.exclude, extent, output)?;
    let busy = report.skipped.iter().find(|one| one.reason == Reason::Busy && one.area() == Area::State);
    if let (Some(busy), Extent::Limited(_)) = (busy, extent) {
        bail!(ScanError::KeepsChanging(busy.path.clone().into()));
    }
    if args.report {
        return Ok(writeln!(io::stderr(), "{}", escape::document(&serde_json::to_string(&report)?))?);
    }
    for skipped in &report.skipped {
        writeln!(io::stderr(), "warning: the archive has no usable copy of {skipped}")?;
    }
    Ok(())
}

fn export_changes(root: &Path, path: &Path, time: i64, compares: bool, output: File) -> anyhow::Result<()> {
    if compares {
        let request =
            serde_json::from_reader(io::stdin().lock()).context("--compare: cannot read the standard input")?;
        return changes::compare(root, path, time, &request, output);
    }
    let skipped = changes::newer_than(root, path, time, output)?;
    if !skipped.is_empty() {
        writeln!(io::stderr(), "warning: not copied back: {}", describe(&skipped))?;
    }
    Ok(())
}

pub(super) fn import(args: &ImportArgs) -> anyhow::Result<()> {
    let volume = &args.transfer.volume;
    let directory = volume.open()?;
    if args.merge {
        return merge(&directory, &volume.settings);
    }
    let read = |staging: &mut Staging| {
        // Refuse a volume whose record is from a newer release.
        origin::read(&directory.root)?;
        let scope = tarball::read(io::stdin().lock(), args.transfer.bytes_max(), staging)
            .context("cannot use the archive, and nothing has changed")?;
        ensure!(
            args.replace || !directory.has_data(&scope.areas, &[]),
            "the directory has files: add --replace to replace them"
        );
        Ok(scope)
    };
    if args.dry_run {
        return prepare(&directory, true, || read(&mut Staging::default()).map(drop));
    }
    let replace = || {
        let (run, staged) = prepare(&directory, false, || {
            Ok((directory.next_run()?, directory.stage(volume.settings.new_revision.as_deref(), read)?))
        })?;
        directory.commit(&staged)?;
        directory.set_run(run).with_context(|| directory.unwritable())?;
        let mut origin = Origin::new(Source::Archive);
        origin.missing = staged.scope.skipped;
        origin.write(&directory.root).with_context(|| directory.unwritable())?;
        origin::remember_data(&directory.root, &volume.settings.exclude);
        Ok(())
    };
    let replaced = replace();
    if args.template_volume {
        directory.remove_records();
    }
    replaced
}

fn merge(directory: &Directory, settings: &Settings) -> anyhow::Result<()> {
    let mut staging = Staging::merge(&directory.root).with_context(|| directory.unwritable())?;
    if let Err(error) = tarball::read(io::stdin().lock(), None, &mut staging) {
        let is_cut_off = error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == ErrorKind::UnexpectedEof);
        if is_cut_off || error.is::<DamagedArchive>() {
            return Err(error.context("the archive is incomplete: repeat the copy"));
        }
        return Err(error.context("cannot write the files (check the volume's size, and repeat the copy)"));
    }
    staging.finish()?;
    for volume in &settings.merged_volumes {
        // The data is in place. Without the record, a backup can only be too careful.
        if let Err(error) = origin::record_migration(volume, &settings.exclude) {
            let problem = escape::line(&format!("`{}`: {error:#}", volume.display()));
            writeln!(io::stderr(), "warning: cannot record the origin of the data in {problem}")?;
        }
    }
    Ok(())
}

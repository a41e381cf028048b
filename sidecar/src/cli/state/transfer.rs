//! `state export` and `state import`: stream the validator's files as a `.tar.gz` archive. Neither needs a running
//! sidecar.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;

use anyhow::{Context as _, bail, ensure};
use clap::{Args, value_parser};
use sidecar_data::volume::export::{self, Extent};
use sidecar_data::volume::staging::Staging;
use sidecar_data::volume::{takeovers, tarball};
use sidecar_data::{Area, Reason};
use sidecar_util::escape;

use super::VolumeArgs;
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
}

/// Flags of `state import`.
#[derive(Debug, Args)]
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
}

pub(super) fn export(args: &ExportArgs) -> anyhow::Result<()> {
    let volume = &args.transfer.volume;
    let extent = args.transfer.bytes_max().map_or(Extent::All { is_stopped: args.stopped }, Extent::Limited);
    // Bypass `Stdout`, whose line buffering would search the whole archive for newlines.
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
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

pub(super) fn import(args: &ImportArgs) -> anyhow::Result<()> {
    let volume = &args.transfer.volume;
    let directory = volume.open()?;
    let read = |staging: &mut Staging| {
        let scope = tarball::read(io::stdin().lock(), args.transfer.bytes_max(), staging)
            .context("cannot use the archive, and nothing has changed")?;
        ensure!(
            args.replace || !directory.has_data(&scope.areas),
            "the directory has files: add --replace to replace them"
        );
        Ok(scope)
    };
    if args.dry_run {
        return read(&mut Staging::default()).map(drop);
    }
    directory.finish().with_context(|| directory.unwritable())?;
    let run = directory.next_run()?;
    let replaced = directory.replace(volume.settings.new_revision.as_deref(), read);
    if args.template_volume {
        directory.remove_records();
        return replaced;
    }
    replaced?;
    directory.set_run(run).and_then(|()| takeovers::forget(&directory.root)).with_context(|| directory.unwritable())
}

//! `state sets` and `state restore-set`: the files that updates, rollbacks and restores have saved on the volume.

use anyhow::Context as _;
use clap::Args;
use sidecar_data::volume::origin;
use sidecar_data::volume::sets::Sets;
use sidecar_util::escape;

use super::{VolumeArgs, prepare};
use crate::cli::client::show;

/// Flags of `state restore-set`.
#[derive(Debug, Args)]
pub(crate) struct RestoreSetArgs {
    #[command(flatten)]
    volume: VolumeArgs,
    /// Name of the file set to restore, such as `copy` or `aside`
    #[arg(long)]
    set: String,
    /// Check the file set and the free disk space without changing anything
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn list(args: &VolumeArgs) -> anyhow::Result<()> {
    let json = serde_json::to_string(&Sets { root: args.open()?.root }.list())?;
    show(&(escape::document(&json) + "\n"))
}

pub(super) fn restore(args: &RestoreSetArgs) -> anyhow::Result<()> {
    let directory = args.volume.open()?;
    let sets = Sets { root: directory.root.clone() };
    if args.dry_run {
        return prepare(&directory, true, || sets.select(&args.set).map(drop));
    }
    let run = prepare(&directory, false, || {
        let (set, run) = (sets.select(&args.set)?, directory.next_run()?);
        sets.stage_restore(&set).with_context(|| directory.unwritable())?;
        Ok(run)
    })?;
    sets.commit_restore(args.volume.settings.new_revision.as_deref()).with_context(|| directory.unwritable())?;
    origin::remember_data(&directory.root, &args.volume.settings.exclude);
    directory.set_run(run).with_context(|| directory.unwritable())
}

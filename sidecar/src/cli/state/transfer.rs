//! `state export` and `state import`: the directory as a `.tar.gz` file on a standard stream. They need no sidecar.

use std::io::{self, Write as _};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::{Args, value_parser};

use crate::checkpoint::directory::Directory;
use crate::checkpoint::scan::capture;
use crate::checkpoint::{now_ms, tarball};

/// Flags of both commands.
#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// Directory of the program
    #[arg(long)]
    dir: PathBuf,
    /// Maximum size of the files in MiB, from 1 to 4096. They are in memory up to three times
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(1..=4096))]
    max_mib: u32,
}

/// Flags of `state import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    transfer: TransferArgs,
    /// Replace the files that the directory has. They move to `.mycelium-state/previous` in it
    #[arg(long)]
    replace: bool,
    /// Check the archive and the directory, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl TransferArgs {
    fn open(&self) -> anyhow::Result<(Directory, u64)> {
        ensure!(self.dir.is_dir(), "--dir: `{}` is not a directory: create or mount it", self.dir.display());
        Ok((Directory { root: self.dir.clone() }, u64::from(self.max_mib) << 20))
    }
}

pub(super) fn export(args: &TransferArgs) -> anyhow::Result<()> {
    let (directory, bytes_max) = args.open()?;
    let captured = capture(&directory.root, bytes_max)?;
    if let Some(skipped) = &captured.skipped {
        writeln!(io::stderr(), "warning: {skipped}")?;
    }
    tarball::write(&captured.entries, io::stdout().lock()).context("cannot write the archive")
}

pub(super) fn import(args: &ImportArgs) -> anyhow::Result<()> {
    let (directory, bytes_max) = args.transfer.open()?;
    let entries =
        tarball::read(io::stdin().lock(), bytes_max).context("cannot use the archive, and nothing has changed")?;
    ensure!(args.replace || !directory.has_files(), "the directory has files: add --replace to replace them");
    if args.dry_run {
        return Ok(());
    }
    let unwritable = || format!("cannot write to `{}`: check its owner and its free space", directory.root.display());
    directory.finish().with_context(unwritable)?;
    // With an earlier run, `state restore` would prefer the last checkpoint to these files.
    let run = now_ms().max(directory.run()?.unwrap_or_default().saturating_add(1));
    directory.replace(&entries).and_then(|()| directory.set_run(run)).with_context(unwritable)
}

//! `logs`: prints records of the log archive, which `kubectl mycelium logs` formats.

use std::path::PathBuf;

use anyhow::Context as _;
use jiff::Timestamp;
use sidecar_data::log::{DIRECTORY, Query};

use crate::args::DEFAULTS;

#[derive(Debug, clap::Args)]
pub(crate) struct LogsArgs {
    /// The sidecar's data directory
    #[arg(long, default_value = DEFAULTS.data_dir)]
    data_dir: PathBuf,
    /// Time of the oldest line to print
    #[arg(long)]
    since: Option<Timestamp>,
    /// Time of the newest line to print
    #[arg(long)]
    until: Option<Timestamp>,
    /// Number of lines to print, counted from the end
    #[arg(long)]
    tail: Option<usize>,
}

pub(super) fn run(args: &LogsArgs) -> anyhow::Result<()> {
    let directory = args.data_dir.join(DIRECTORY);
    let query = Query { since: args.since, until: args.until, tail: args.tail };
    query.run(&directory, &mut std::io::stdout().lock()).with_context(|| format!("cannot read {}", directory.display()))
}

//! `state save`: saves checkpoints of the directory until it is stopped.

use std::time::Duration;

use clap::{Args, value_parser};

use super::StateArgs;
use crate::checkpoint::saver;
use crate::signals::stop_token;

/// Flags of `state save`.
#[derive(Debug, Args)]
pub(crate) struct SaveArgs {
    #[command(flatten)]
    state: StateArgs,
    /// Interval between checks for changes, in seconds
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u32).range(1..))]
    interval_s: u32,
    /// Maximum total file size in MiB, excluding logs, from 1 to 1024. The status reports any data that does not fit
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u32).range(1..=1024))]
    max_mib: u32,
}

pub(super) async fn run(args: &SaveArgs) -> anyhow::Result<()> {
    let stop = stop_token()?;
    let (directory, client) = args.state.open()?;
    let interval = Duration::from_secs(args.interval_s.into());
    saver::run(directory, client, interval, u64::from(args.max_mib) << 20, args.state.volume.settings.clone(), &stop)
        .await
}

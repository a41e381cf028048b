//! `prepare`: downloads and installs what an imported validator or miner needs, without starting it.

use anyhow::Result;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::space::{DiskFull, Space};
use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::migrate::prepare::{load_check, prepare};

/// Pull the images and install the code of an imported validator or miner.
///
/// Run this after `import`, while the old process is still running, to shorten the downtime. The command
/// does not start the validator or miner, use the hotkey or open any port. It fails if the libraries that the subnet's
/// code imports cannot be loaded.
///
/// The command needs the same permissions as `copy`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium prepare val-1 --timeout=2h")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    #[command(flatten)]
    check: load_check::Flags,
    #[command(flatten)]
    space: Space,
    #[command(flatten)]
    timeout: Timeout,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find_for_hold(kubectl, &args.name, &args.timeout)?;
    prepare(&target, &args.check, args.space, &args.timeout).map_err(|error| match error.downcast::<DiskFull>() {
        Ok(full) => full.with_flag(),
        Err(error) => error,
    })?;
    target.say("is prepared: stop the old process, and copy its data")
}

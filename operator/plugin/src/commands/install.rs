//! `install`: installs or upgrades Mycelium.

use std::process::ExitCode;

use anyhow::Result;

use crate::cluster::kubectl::Kubectl;
use crate::install;

/// Install or upgrade Mycelium.
///
/// The command runs preflight checks, shows a plan, and asks for confirmation. If there is no cluster, it first
/// installs k3s on this machine. If kubectl is not installed yet, run the command as `kubectl-mycelium install`.
///
/// An upgrade preserves your chart values, and does not restart your validators or miners. To change a setting later,
/// run the command again with `--endpoint`, `--set` or `--values`. This reuses the installed images, so you do not need
/// to build anything.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Run the preflight checks only
  kubectl mycelium install --check

  # Install with your own subtensor node, without a confirmation prompt
  kubectl mycelium install --endpoint wss://my-node.example --yes")]
pub(crate) struct Args {
    #[command(flatten)]
    installation: install::Args,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    install::run(kubectl, &args.installation)
}

//! `adopt`: migrates a validator or miner from pm2 or Compose on this host, and reverts migrations.

use std::process::ExitCode;

use anyhow::Result;
use clap::Arg;

use crate::cluster::kubectl::Kubectl;
use crate::migrate::adopt;

/// The flags that `adopt -h` shows. `adopt --help` also shows the others.
const COMMON_FLAGS: &[&str] =
    &["dry-run", "yes", "back", "stop", "copy", "keep-path", "leave-out", "hotkey-file", "wallet", "netuid"];

const EXAMPLES: &str = "Examples:
  # List the pm2 apps and Compose services that can be migrated
  kubectl mycelium adopt

  # Review the plan for the app sn7
  kubectl mycelium adopt sn7 --dry-run

  # Migrate it
  kubectl mycelium adopt sn7

  # Revert the migration
  kubectl mycelium adopt sn7 --back";

/// Migrate a running validator or miner from pm2 or Docker Compose.
///
/// Run this command on the machine where the validator or miner runs. It shows a plan, asks for confirmation, and
/// migrates the process into the cluster together with its scores. The first pod runs the same code with the same
/// packages.
///
/// If the pod keeps crashing or misses the --revert-after deadline, the migration is reverted automatically. The
/// command also fails if the pod's first weights match neither the old validator's weights nor the consensus. To resume
/// an interrupted migration, run the same command again.
///
/// The command needs `mycelium-sidecar`, the same permissions as `copy`, and permission to create Secrets and a Network
/// and to port-forward to the gateway.
#[derive(clap::Args)]
#[group(skip)]
#[command(
    mut_arg("input", |arg| arg.required(false).value_name("NAME").help("pm2 app, or Compose service as SERVICE or PROJECT/SERVICE. Omit NAME to list the candidates")),
    mut_arg("profile", |arg| arg.hide(true)),
    mut_arg("project_name", |arg| arg.hide(true)),
    mut_arg("git", |arg| arg.hide(true)),
    mut_arg("with_data", |arg| arg.hide(true)),
    mut_arg("output", |arg| arg.hide(true)),
    mut_args(hide_if_uncommon),
    after_help = format!("{EXAMPLES}\n\nThese are the common options. Use --help to see all of them."),
    after_long_help = EXAMPLES
)]
pub(crate) struct Args {
    #[command(flatten)]
    migration: adopt::Args,
}

/// Hides a flag from `-h` unless it is one of [`COMMON_FLAGS`].
fn hide_if_uncommon(arg: Arg) -> Arg {
    let is_uncommon = arg.get_long().is_some_and(|flag| !COMMON_FLAGS.contains(&flag));
    arg.hide_short_help(is_uncommon)
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    adopt::run(kubectl, &args.migration)
}

//! `stop`: suspends a workload, and records that `start` may resume it.

use anyhow::Result;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::suspension::{self, Suspension};
use crate::cluster::target::Target;
use crate::cluster::wait::Wait;

/// Stop a validator or miner until you start it again.
///
/// The operator deletes the pod, and keeps its volumes. A stopped validator does not set weights, does not update, and
/// does not raise alerts. The command sets spec.suspend, so leave that field out of git if you use Argo CD or Flux.
///
/// Only `start` undoes this command, even if a backup, a restore or `adopt` is running.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium stop val-1
  kubectl mycelium start val-1")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find(kubectl, &args.name)?;
    target.check_not_paused()?;
    let result = match suspension::stop(&target)? {
        None => "stopped",
        Some(Suspension::Stop | Suspension::StopAfterOther) => "was already stopped",
        Some(Suspension::RevertedMigration | Suspension::Restore | Suspension::Other) => {
            "was already suspended, and now stays stopped until `start`"
        }
    };
    if !args.wait.is_on {
        return target.say("stop requested");
    }
    target.until_stopped(&args.wait.timeout)?;
    target.say(result)
}

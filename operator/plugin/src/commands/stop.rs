//! `stop`: suspends a workload, and records that `start` may resume it.

use anyhow::Result;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::selection::Selection;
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
  kubectl mycelium stop val-1 val-2
  kubectl mycelium stop --all")]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    args.selection.run(kubectl, "stop", |_| None, |name| stop(kubectl, name, args))
}

fn stop(kubectl: &Kubectl, name: &str, args: &Args) -> Result<()> {
    let target = Target::find(kubectl, name)?;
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

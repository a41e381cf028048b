//! `stop`: suspends a workload, and records that `start` may resume it.

use anyhow::Result;
use jiff::Timestamp;
use serde_json::json;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::suspension::{PAUSED, STOPPED, Suspension};
use crate::cluster::target::Target;
use crate::cluster::wait::Wait;

/// Stop a validator or miner until you start it again.
///
/// The operator deletes the pod, and keeps its volumes. A stopped validator does not set weights, does not update, and
/// does not raise alerts. The command sets spec.suspend, so leave that field out of git if you use Argo CD or Flux.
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
    let result = match Suspension::read(&target)? {
        // Without its annotation, a running backup does not resume the workload.
        None | Some(Suspension::Backup) => {
            let annotations = json!({ STOPPED: Timestamp::now(), PAUSED: null });
            target
                .patch_workload(&json!({ "metadata": { "annotations": annotations }, "spec": { "suspend": true } }))?;
            "stopped"
        }
        // Keep the original reason, so that `start` still warns about another copy.
        Some(Suspension::Stop | Suspension::RevertedMigration | Suspension::Restore | Suspension::Other) => {
            "was already stopped"
        }
    };
    if !args.wait.is_on {
        return target.say("stop requested");
    }
    target.until_stopped(&args.wait.timeout)?;
    target.say(result)
}

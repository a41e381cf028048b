//! `stop`: suspends a workload, and records that `start` may resume it.

use anyhow::Result;
use crds::v1alpha1::annotations::FIRST_START;
use jiff::Timestamp;
use serde_json::json;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::suspension::{self, STOPPED, Suspension};
use crate::cluster::target::Target;
use crate::cluster::wait::Wait;
use crate::output;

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
            let mut annotations = suspension::without_reasons();
            annotations[STOPPED] = json!(Timestamp::now());
            target
                .patch_workload(&json!({ "metadata": { "annotations": annotations }, "spec": { "suspend": true } }))?;
            warn_of_migration(&target);
            "stopped"
        }
        Some(Suspension::Stop) => "was already stopped",
        // Keep the original reason, so that `start` still warns about another copy.
        Some(Suspension::RevertedMigration | Suspension::Restore | Suspension::Other) => {
            "was already suspended by something else, which can also resume it"
        }
    };
    if !args.wait.is_on {
        return target.say("stop requested");
    }
    target.until_stopped(&args.wait.timeout)?;
    target.say(result)
}

/// Warns that `adopt` counts a stopped pod as one that does not work, unless the migration has finished.
fn warn_of_migration(target: &Target) {
    if target.workload.annotation(FIRST_START).is_some() {
        output::note("warning: if `adopt` is still waiting for this pod, it restarts the old process at its deadline");
    }
}

//! `start`: resumes a stopped workload, or lets an imported one that is waiting for its data run for the first time.

use anyhow::{Result, anyhow, ensure};
use crds::v1alpha1::conditions::READY;
use serde_json::json;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::state_gate;
use crate::cluster::suspension::{self, Suspension};
use crate::cluster::target::Target;
use crate::cluster::wait::Wait;
use crate::migrate::first_start::{check, open_gate};
use crate::output;

/// Start a stopped validator or miner, or an imported one for the first time.
///
/// The command resumes a validator or miner that you stopped with `stop`. If it was suspended in any other way, such as
/// by `adopt --back` or `restore all`, another copy may be running with the same hotkey. Stop that copy, and then pass
/// --force.
///
/// Before the first start after `import`, stop the old process and transfer its data with `copy`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium start val-1")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// Start even if `stop` did not suspend it. For a first start, start even if no data was copied, a copy is
    /// incomplete, or another process is listening on one of the pod's ports.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find(kubectl, &args.name)?;
    if let Some(suspension) = Suspension::read(&target)? {
        return resume(&target, suspension, args);
    }
    target.check_managed()?;
    if !state_gate::is_closed(kubectl, &target.workload)? {
        return target.say("is not waiting for this command");
    }
    if !args.force {
        check(&target, true).map_err(|refusal| anyhow!("{refusal}, or pass --force"))?;
    }
    open_gate(&target)?;
    if args.wait.is_on {
        target.until_ready(&args.wait.timeout, READY, |_, pod| Ok(target.is_other(pod)))?;
    }
    target.say("started")
}

fn resume(target: &Target, suspension: Suspension, args: &Args) -> Result<()> {
    target.check_not_paused()?;
    let name = target.workload.reference();
    if let Some((risk, advice)) = risk_of_resuming(suspension) {
        ensure!(args.force, "{name} {risk}: {advice}, or pass --force to start it anyway");
        output::note(&format!("warning: {name} {risk}"));
    }
    let annotations = suspension::without_reasons();
    target.patch_workload(&json!({ "metadata": { "annotations": annotations }, "spec": { "suspend": null } }))?;

    // The checks before a first start need a pod, so that start takes another command.
    if state_gate::is_closed(&target.kubectl, &target.workload)? {
        return target.say("resumed, and is waiting for its data: run `copy`, and then `start` again");
    }
    if args.wait.is_on {
        target.until_ready(&args.wait.timeout, READY, |_, _| Ok(true))?;
    }
    target.say("started")
}

/// Returns what could go wrong if the workload is resumed and what to do instead, or `None` if resuming is safe.
fn risk_of_resuming(suspension: Suspension) -> Option<(&'static str, &'static str)> {
    match suspension {
        Suspension::Stop => None,
        Suspension::Backup => {
            Some(("was suspended by a backup, which may still be copying its data", "wait for the backup"))
        }
        Suspension::RevertedMigration => Some((
            "was suspended when its migration was reverted, so the old process may be running with the same hotkey",
            "run `kubectl mycelium adopt` to migrate it again with its newest data",
        )),
        Suspension::Restore => Some((
            "was restored from a backup, so the old server may be running with the same hotkey, \
             and the store is not restored yet",
            "turn that server off, and repeat `restore all` with --old-server-is-off",
        )),
        Suspension::Other => Some((
            "was not suspended by `stop`, so another copy may be running with the same hotkey",
            "find out why spec.suspend is set",
        )),
    }
}

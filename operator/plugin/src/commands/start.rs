//! `start`: resumes a stopped workload, or lets an imported one that is waiting for its data run for the first time.

use anyhow::Result;
use crds::v1alpha1::conditions::READY;
use crds::v1alpha1::hold::HoldReason;

use crate::backup::restore_state;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::selection::Selection;
use crate::cluster::start::{self, Started};
use crate::cluster::suspension;
use crate::cluster::target::Target;
use crate::cluster::wait::Wait;
use crate::cluster::workload::Workload;
use crate::migrate::first_start::refuse_taken_ports;
use crate::output;

/// Start a stopped validator or miner, or an imported one for the first time.
///
/// The command resumes a validator or miner that you stopped with `stop`. If it was suspended in any other way, such as
/// by `adopt --back` or `restore all`, another copy may be running with the same hotkey. Stop that copy, and then pass
/// --force.
///
/// Before the first start after `import`, stop the old process and transfer its data with `copy`.
///
/// The command needs permission to patch the resource and get ConfigMaps. Ending a hold also needs permission to create
/// and patch ConfigMaps, and to list and delete pods.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium start val-1
  kubectl mycelium start --all")]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    /// Start even if `stop` did not suspend it, or a restore is unfinished. For a first start, start even if no data
    /// was copied, a copy is incomplete, or another process is listening on one of the pod's ports.
    #[arg(long, conflicts_with = "all")]
    force: bool,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    args.selection.run(kubectl, "start", skip, |target| start(target, args))
}

/// Limits `--all` to undoing `stop`. Any other start confirms that no second copy is running, which takes a name.
fn skip(workload: &Workload) -> Option<&'static str> {
    if suspension::is_only_stopped(workload) { None } else { Some("it was not stopped with `stop`") }
}

fn start(mut target: Target, args: &Args) -> Result<()> {
    // `stop` works with every operator, so undoing it must work too.
    if !suspension::is_only_stopped(&target.workload) {
        target = target.until_holds_are_known(&args.wait.timeout)?;
    }
    target.check_not_paused()?;
    if !target.workload.is_suspended() {
        target.check_managed()?;
    }
    let settle_files = || restore_state::settle(&target, &args.wait.timeout);
    let (started, risks) = start::start(&target, args.force, || refuse_taken_ports(&target), settle_files)?;
    for risk in risks {
        output::note(&format!("warning: {risk}"));
    }
    match started {
        Started::Already if target.workload.status.holds.iter().any(|hold| hold.reason == HoldReason::BackingUp) => {
            target.say("is stopped for a backup, and starts when that ends")
        }
        Started::Already if target.workload.status.holds.iter().any(|hold| hold.reason == HoldReason::ShellOpen) => {
            target.say("has an open shell, and starts when that exits")
        }
        Started::Already => target.say("is not waiting for this command"),
        Started::AwaitsData => target
            .say("resumed, and is waiting for its data: repeat `adopt`, or run `start` again once `copy` has finished"),
        Started::Now if args.wait.is_on && target.until_released(&args.wait.timeout, READY)?.is_none() => {
            target.say("resumed, but does not run yet")
        }
        Started::Now => target.say("started"),
    }
}

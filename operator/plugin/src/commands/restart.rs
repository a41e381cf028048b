//! `restart`: asks the operator to replace the pod at a safe time.

use anyhow::Result;
use crds::v1alpha1::annotations::{CLEAN, RESTART};
use crds::v1alpha1::conditions::UP_TO_DATE;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::selection::{Selection, why_not_running};
use crate::cluster::target::Target;
use crate::cluster::wait::Wait;
use crate::view::files;

/// Restart a validator or miner as soon as it is safe.
///
/// The operator replaces the pod. The validators of one Network take turns, and so do its miners.
///
/// The command needs permission to patch pods or, with --now, to delete them.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium restart val-1
  kubectl mycelium restart miner/gpu-3 --now
  kubectl mycelium restart --all")]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    /// Delete the pod immediately, without waiting for other validators or miners.
    #[arg(long)]
    now: bool,
    /// Reinstall the current git commit from scratch. Only state.path stays in place. All other files are moved aside,
    /// not deleted.
    #[arg(long, conflicts_with = "now")]
    clean: bool,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    args.selection.run(kubectl, "restart", why_not_running, |target| restart(&target.managed()?, args))
}

fn restart(target: &Target, args: &Args) -> Result<()> {
    files::check_clean(target, args.clean)?;
    if args.now {
        target.pod()?;
        target.kubectl.run(&["delete", "pod", &target.object_name(), "--wait=false"])?;
    } else {
        target.request(if args.clean { CLEAN } else { RESTART })?;
    }
    if !args.wait.is_on {
        return target.say("restart requested");
    }
    let pod = target.until_ready(&args.wait.timeout, UP_TO_DATE, |_, pod| Ok(target.is_other(pod)))?;
    target.say("restarted")?;
    if args.clean { files::report(target, &pod, true) } else { Ok(()) }
}

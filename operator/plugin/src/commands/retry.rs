//! `retry`: puts a change that was rolled back on trial again.

use anyhow::{Result, ensure};
use crds::v1alpha1::annotations::RETRY;
use crds::v1alpha1::conditions::{IMAGE_CURRENT, UP_TO_DATE, reason};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::{Target, fingerprint, images};
use crate::cluster::wait::{UPDATE_TIMEOUT, Wait};

/// Retry an update or edit that was rolled back.
///
/// The change can be a spec edit, an image tag that points to a new image, or an auto-update. The new pod goes on trial
/// again, and is rolled back if it fails. An auto-update still waits for its delay, its download and the update window.
///
/// The command needs permission to patch pods.
#[derive(clap::Args)]
#[command(mut_arg("timeout", |arg| arg.default_value(UPDATE_TIMEOUT)), after_help = "Examples:
  kubectl mycelium retry val-1")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find_managed(kubectl, &args.name)?.until_settled(&args.wait.timeout)?;
    let is_update = !target.has_reason(UP_TO_DATE, reason::ROLLED_BACK);
    ensure!(
        !is_update || target.has_reason(IMAGE_CURRENT, reason::UPDATE_FAILED),
        "{} has no rolled-back change, so there is nothing to retry",
        target.workload.reference()
    );
    target.request(RETRY)?;
    if !args.wait.is_on {
        return target.say("retry requested");
    }

    let before = fingerprint(target.pod()?);
    let cause = if is_update { IMAGE_CURRENT } else { UP_TO_DATE };
    let pod = target.until_ready(&args.wait.timeout, cause, |_, pod| Ok(fingerprint(pod) != before))?;
    target.say(&format!("is retrying the change, with {}", images(&pod)))
}

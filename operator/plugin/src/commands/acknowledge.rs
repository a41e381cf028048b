//! `acknowledge`: lets a sidecar resume signing after it has detected a second signer.

use anyhow::{Context as _, Result, bail};
use crds::v1alpha1::conditions::SIGNING;
use crds::v1alpha1::conditions::reason::{FOREIGN_SIGNER_SEEN, PREVIOUS_POD_ACTIVE};
use sidecar_util::http::{SignerState, SignerStatus};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::Target;
use crate::cluster::wait::{Progress, Wait};
use crate::output;

/// Resume signing after a second signer was detected.
///
/// When another process uses the same hotkey on the same subnet, the sidecar pauses whatever they compete for, and
/// warns for a day. This command ends both at once. Stop that process first, or its next signature will pause the
/// sidecar again.
///
/// The command needs permission to exec in pods.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium acknowledge val-1")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find(kubectl, &args.name)?;
    target.pod()?;
    let before = signer(&target)?;
    if before.state != SignerState::ForeignSigner
        && ![FOREIGN_SIGNER_SEEN, PREVIOUS_POD_ACTIVE].contains(&&*before.reason)
    {
        return target.say("has not detected a second signer, so nothing was changed");
    }
    output::note(&format!("acknowledging: {}", before.detail.unwrap_or_default()));
    target.kubectl.sidecar(&target.object_name(), &["signer", "acknowledge"])?;
    if !args.wait.is_on {
        return target.say("acknowledged");
    }
    target.poll(&args.wait.timeout, |now| {
        let signer = signer(&now)?;
        if signer.state == SignerState::ForeignSigner || signer.reason == FOREIGN_SIGNER_SEEN {
            bail!("the other process is still signing: {}", signer.detail.unwrap_or_default());
        }
        let signing = now.workload.condition(SIGNING);
        let is_shown = signing.is_some_and(|signing| signing.status == "True" && signing.reason != FOREIGN_SIGNER_SEEN);
        Ok(match signer.state {
            SignerState::Held if is_shown => Progress::Done(()),
            SignerState::Held => {
                Progress::Pending("the sidecar is signing, but the status does not show it yet".into())
            }
            _ => Progress::Pending(signer.detail.unwrap_or(signer.reason)),
        })
    })?;
    target.say("is signing again")
}

fn signer(target: &Target) -> Result<SignerStatus> {
    let status = target.kubectl.sidecar(&target.object_name(), &["status", "--output=json"])?;
    let mut status: serde_json::Value = serde_json::from_str(&status)?;
    serde_json::from_value(status["signer"].take()).context("the sidecar is starting: try again in a moment")
}

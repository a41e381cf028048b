//! `retry`: takes a failure off the operator's records.

use anyhow::{Result, ensure};
use crds::v1alpha1::conditions::{IMAGE_CURRENT, UP_TO_DATE, reason};
use serde_json::json;

use super::target::{Target, fingerprint, images, revision};
use super::wait::{Progress, Wait};
use super::{approve, restart};
use crate::kubectl::Kubectl;

/// Try a change again that was rolled back: an edit, a moved tag, or an image of spec.updates.
///
/// The new pod is on trial again. An update first waits for its delay, its window and the next weights.
#[derive(clap::Args)]
#[command(mut_arg("timeout", |arg| arg.default_value(approve::TIMEOUT)), after_help = "Examples:
  kubectl mycelium retry val-1")]
pub(crate) struct Args {
    /// NAME, validator/NAME or miner/NAME.
    name: String,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find_managed(kubectl, &args.name)?.until(&args.wait.timeout, |now| {
        if now.current(UP_TO_DATE).is_none_or(|condition| condition.reason == reason::REPLACING) || now.pod.is_none() {
            return Ok(now.explain(UP_TO_DATE));
        }
        ensure!(
            now.has_reason(UP_TO_DATE, reason::ROLLED_BACK) || now.has_reason(IMAGE_CURRENT, reason::UPDATE_FAILED),
            "no change of {} is rolled back, so there is nothing to try again",
            now.node.reference()
        );
        // While the failed pod runs, the operator would record its failure again.
        let is_back = now.node.status.watchdog.as_ref().is_some_and(|watchdog| watchdog.proof.is_some());
        Ok(if is_back { Progress::Done(now) } else { Progress::Pending("the rollback has not ended yet".into()) })
    })?;

    let record = format!("configmap/{}-last-good", target.object_name());
    let failed = target.kubectl.run(&["get", &record, "--output=jsonpath={.data.failed}"])?;
    target.patch(&record, &json!({ "data": { "failed": null } }))?;
    let is_update = !target.has_reason(UP_TO_DATE, reason::ROLLED_BACK);
    if is_update {
        target.kubectl.run(&["delete", "configmap", &format!("{}-updates", target.object_name())])?;
    } else if failed == revision(target.pod()?) {
        // Only the image behind a tag has failed, and the operator replaces no pod for that.
        restart::request(&target)?;
    }
    if !args.wait.is_on {
        return target.say("retry requested");
    }

    let before = fingerprint(target.pod()?);
    let cause = if is_update { IMAGE_CURRENT } else { UP_TO_DATE };
    let pod = target.until_ready(&args.wait.timeout, cause, |_, pod| Ok(fingerprint(pod) != before))?;
    target.say(&format!("tries the change again, with {}", images(&pod)))
}

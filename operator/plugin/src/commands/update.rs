//! `update`: installs the latest release without waiting for the delay or the update window.

use anyhow::{Result, bail, ensure};
use crds::v1alpha1::annotations::UPDATE_NOW;
use crds::v1alpha1::conditions::{IMAGE_CURRENT, reason};

use crate::cluster::changes::Lasting;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::selection::{Selection, why_not_running};
use crate::cluster::target::{Target, annotation, fingerprint, images};
use crate::cluster::wait::{Progress, UPDATE_TIMEOUT, Wait};
use crate::cluster::workload::Workload;

/// Install the latest release immediately.
///
/// The operator checks for the latest release that spec.updates follows, downloads it, and replaces the pod. It ignores
/// the delay and the update window, and installs the release even if it was rolled back before.
///
/// spec.updates.requireApproval still applies. The new pod goes on trial, and is rolled back if it fails.
///
/// The command needs permission to patch pods.
#[derive(clap::Args)]
#[command(mut_arg("timeout", |arg| arg.default_value(UPDATE_TIMEOUT)), after_help = "Examples:
  kubectl mycelium update val-1
  kubectl mycelium update --all")]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    args.selection.run(kubectl, "update", skip, |target| update(&target.managed()?, args))
}

fn skip(workload: &Workload) -> Option<&'static str> {
    if !workload.spec["updates"].is_object() {
        return Some("auto-updates are not enabled");
    }
    if workload.condition(IMAGE_CURRENT).is_some_and(|condition| condition.reason == reason::PINNED) {
        return Some("source.ref pins a git commit");
    }
    why_not_running(workload)
}

fn update(target: &Target, args: &Args) -> Result<()> {
    let name = target.workload.reference();
    ensure!(
        target.workload.spec["updates"].is_object(),
        "{name} does not have auto-updates enabled: add `updates: {{}}` to its spec"
    );
    let target = target.until_settled(&args.wait.timeout)?;
    target.request(UPDATE_NOW)?;
    if !args.wait.is_on {
        return target.say("update requested");
    }

    let mut answered = Lasting::default();
    let is_replaced = target.until(&args.wait.timeout, |now| {
        let Some(pod) = now.pod.as_ref().filter(|pod| !target.is_other(pod)) else { return Ok(Progress::Done(true)) };
        let Some(condition) = now.current(IMAGE_CURRENT) else { return Ok(now.explain(IMAGE_CURRENT)) };
        // The operator removes the `UPDATE_NOW` annotation before it writes the status, so only trust the status a
        // moment later.
        let is_answered = answered.confirms(annotation(pod, UPDATE_NOW).is_none());
        match condition.reason.as_str() {
            _ if !is_answered => Ok(now.explain(IMAGE_CURRENT)),
            reason::AS_EXPECTED | reason::UPDATING => Ok(Progress::Done(false)),
            reason::PINNED => bail!("{name} is pinned: {}", condition.message),
            _ => bail!("nothing has changed: {}", condition.message),
        }
    })?;
    if !is_replaced {
        return target.say(&format!("already runs the newest release: {}", images(target.pod()?)));
    }
    let before = fingerprint(target.pod()?);
    let pod = target.until_ready(&args.wait.timeout, IMAGE_CURRENT, |_, pod| Ok(fingerprint(pod) != before))?;
    target.say(&format!("runs {}", images(&pod)))
}

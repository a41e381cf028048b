//! `approve`: approves a pending auto-update.

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::annotations::SOURCE;
use crds::v1alpha1::conditions::{IMAGE_CURRENT, reason};
use serde_json::json;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::{Target, annotation};
use crate::cluster::wait::{Progress, UPDATE_TIMEOUT, Wait};
use crate::output;

/// Approve a pending auto-update.
///
/// With spec.updates.requireApproval, each new release waits for your approval. This command approves the pending
/// release by setting spec.updates.approvedDigest. The update is installed once its delay has passed, its download has
/// finished and the update window is open.
///
/// The command needs permission to patch the resource.
#[derive(clap::Args)]
#[command(mut_arg("timeout", |arg| arg.default_value(UPDATE_TIMEOUT)), after_help = "Examples:
  kubectl mycelium approve val-1 --dry-run
  kubectl mycelium approve val-1 --digest sha256:3f1c… --wait=false")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// Digest of the release that you reviewed. The command fails if a different release is pending.
    #[arg(long)]
    digest: Option<String>,
    /// Show the pending release without approving it.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find_managed(kubectl, &args.name)?;
    let name = target.workload.reference();
    ensure!(
        target.workload.spec["updates"]["requireApproval"] == true,
        "{name} does not need approval: spec.updates.requireApproval is not set"
    );
    let Release { images, digest } = target.until(&args.wait.timeout, |now| {
        let Some(condition) = now.current(IMAGE_CURRENT) else { return Ok(now.explain(IMAGE_CURRENT)) };
        waiting(&now)
            .map(Progress::Done)
            .with_context(|| format!("no image is waiting for approval: {}", condition.message))
    })?;
    let image = match &images[..] {
        [one] if one.ends_with(&digest) => one.clone(),
        all => format!("{} (together {digest})", all.join(", ")),
    };
    if let Some(checked) = &args.digest {
        ensure!(
            *checked == digest,
            "--digest: the pending image is {image}, not {checked}: check that image, and pass its digest"
        );
    }
    if args.dry_run {
        return target.say(&format!("is waiting for approval of {image}"));
    }

    target.patch_workload(&json!({ "spec": { "updates": { "approvedDigest": digest } } }))?;
    if !args.wait.is_on {
        return target.say(&format!("may update to {image}"));
    }
    output::note(&format!("approved {image}"));
    target.until_ready(&args.wait.timeout, IMAGE_CURRENT, |now, pod| {
        let spec = pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        let running = spec.filter_map(|container| container.image.as_deref()).chain(annotation(pod, SOURCE));
        let running: Vec<_> = running.filter_map(|image| image.rsplit('@').next()).collect();
        let has_image = images.iter().all(|image| running.iter().any(|digest| image.ends_with(digest)));
        if let Some(newer) = waiting(now).filter(|newer| !has_image && newer.digest != digest) {
            bail!("a newer image has appeared, and is waiting for approval: {}", newer.images.join(", "));
        }
        Ok(has_image)
    })?;
    target.say(&format!("runs {image}"))
}

/// The images of an update that is waiting for approval, and the value of `spec.updates.approvedDigest` that approves
/// it.
struct Release {
    images: Vec<String>,
    digest: String,
}

fn waiting(target: &Target) -> Option<Release> {
    if !target.has_reason(IMAGE_CURRENT, reason::AWAITING_APPROVAL) {
        return None;
    }
    let updates = target.workload.status.updates.clone()?;
    let images = [vec![updates.available?], updates.also_available].concat();
    Some(Release { images, digest: updates.available_digest? })
}

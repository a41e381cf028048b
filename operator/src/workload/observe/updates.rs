//! Collects the latest results from the image registries and git repositories that a workload follows.

use std::time::Duration;

use kube::ResourceExt as _;

use super::Observed;
use crate::context::Context;
use crate::model::feed::{Feed, Followed, HEAD, Protocol, Release, Selector, Tag};
use crate::model::workload::Workload;
use crate::model::{images, labels};
use crate::probes::registries::{Checked, Checks, Follower, PullSecrets};
use crate::resources;

/// Default of `updates.intervalSeconds`.
const INTERVAL: Duration = Duration::from_mins(5);
/// Initial retry delay if the first git commit of `spec.source` cannot be resolved. It is short because the pod is
/// waiting for that commit, and doubles with each failure.
const UNRESOLVED_INTERVAL: Duration = Duration::from_secs(5);
/// Check interval for an image index. It is long because the content behind a digest never changes.
const INDEX_INTERVAL: Duration = Duration::from_hours(24);

/// Adds the latest results for the images and the git repository that a workload follows to `observed`.
///
/// 1. Chooses how often to check, or returns if the workload needs no checks.
/// 2. Collects the last result for each image and repository. A check that is due starts in the background.
/// 3. Records when the earliest of the next checks is due.
pub(super) fn complete(ctx: &Context, workload: &Workload, mut observed: Observed) -> Observed {
    if workload.spec.suspend || workload.spec.paused || resources::source::problem(&workload.spec).is_some() {
        return observed;
    }
    let source = workload.spec.source.as_ref();
    let is_unresolved = source.is_some_and(|source| observed.history.commit_of(source).is_none());
    let interval = match &workload.spec.updates {
        Some(spec) => spec.interval_seconds.map_or(INTERVAL, |seconds| Duration::from_secs(seconds.into())),
        None if is_unresolved => INTERVAL,
        None => return observed,
    };

    let request = observed.pod.as_ref().and_then(|pod| pod.annotations().get(labels::UPDATE_NOW));
    let follower = Follower { key: &workload.key, network: &workload.spec.network, interval, request };
    let mut checks = Checks { version_key: ctx.registries.version_key(&workload.spec.network), ..Checks::default() };
    for Followed { container, feed, template } in Followed::of(&workload.spec).unwrap_or_default() {
        let Ok(mut feed) = feed else { continue };
        if let Selector::Versions(versions) = &mut feed.selector {
            let update = observed.history.updates.iter().find(|update| update.template == template);
            let running = Tag::of_image(update.map_or(&template, |update| &update.image));
            versions.running = running.map(|tag| tag.numbering);
            versions.is_strict = reads_tags_strictly(workload, &observed);
        }
        let checked = if feed.protocol != Protocol::Git {
            let secrets = pull_secrets(ctx, workload, &observed);
            let known = known_image(&observed, &container, &template);
            newest_image(ctx, &feed, secrets.as_ref(), &follower, known)
        } else if let Some(digest) = source.and_then(|source| observed.history.pinned_commit(source)) {
            Checked { answer: Some(Ok(Release { tag: HEAD.into(), digest, skipped: None })), next_in: None }
        } else {
            let interval = if is_unresolved { UNRESOLVED_INTERVAL } else { interval };
            ctx.registries.newest(&feed, git_secret(workload), &Follower { interval, ..follower })
        };

        if let Some(next_in) = checked.next_in
            && checks.next_in.is_none_or(|earliest| next_in < earliest)
        {
            checks.next_in = Some(next_in);
        }
        if let Some(answer) = checked.answer {
            checks.answers.insert(container, answer);
        }
    }
    observed.registry = checks;
    observed
}

/// Returns whether the pod only gets exact semantic versions, because it lacks the annotation. Upgrading the operator
/// must not replace such a pod because of a tag like `v1.10`, unless the user asks for or approves that update.
fn reads_tags_strictly(workload: &Workload, observed: &Observed) -> bool {
    let Some(pod) = &observed.pod else { return false };
    let needs_approval = workload.spec.updates.as_ref().is_some_and(|updates| updates.require_approval);
    let annotations = pod.annotations();
    !annotations.contains_key(labels::LENIENT_TAGS) && !annotations.contains_key(labels::UPDATE_NOW) && !needs_approval
}

/// Returns the last result for an image repository. `known` is the result of [`known_image`].
///
/// The digest of a multi-platform image also changes if only another CPU architecture was rebuilt. That is not a new
/// release for this pod, so the known digest is returned instead.
fn newest_image(
    ctx: &Context,
    feed: &Feed,
    secrets: Option<&PullSecrets>,
    follower: &Follower<'_>,
    known: Option<(&str, &str)>,
) -> Checked {
    let mut checked = ctx.registries.newest(feed, secrets.cloned(), follower);
    let Some(Ok(newest)) = &mut checked.answer else { return checked };
    let Some((known_digest, architecture)) = known else { return checked };
    if known_digest == newest.digest {
        return checked;
    }

    let image_for_architecture = |index: &str| {
        let selector = Selector::Platform { index: index.into(), architecture: architecture.into() };
        let follower = Follower { interval: INDEX_INTERVAL, request: None, ..*follower };
        ctx.registries.newest(&Feed { selector, ..feed.clone() }, secrets.cloned(), &follower).answer
    };
    match (image_for_architecture(known_digest), image_for_architecture(&newest.digest)) {
        (Some(Ok(old)), Some(Ok(new))) if old == new => newest.digest = known_digest.into(),
        // The images differ or cannot be compared, for example because the registry has deleted the old one.
        (Some(_), Some(_)) => {}
        // Report nothing until both checks have finished.
        _ => checked.answer = None,
    }
    checked
}

/// Returns the digest of the newest recorded image for a container, and the CPU architecture of the pod's Kubernetes
/// node.
fn known_image<'a>(observed: &'a Observed, container: &str, template: &str) -> Option<(&'a str, &'a str)> {
    let history = &observed.history;
    let image = match history.updates.iter().find(|update| update.template == template) {
        Some(update) => &update.image,
        None => history.working.as_ref()?.images.get(container)?,
    };
    let kube_node = observed.placement.kube_node_of(observed.pod.as_ref()?)?;
    Some((images::digest(image)?, kube_node.labels.get("kubernetes.io/arch")?))
}

fn git_secret(workload: &Workload) -> Option<PullSecrets> {
    let name = workload.spec.source.as_ref()?.secret_ref.as_ref()?.name.clone();
    Some(PullSecrets { namespace: workload.key.namespace.clone(), names: vec![name], account: None })
}

/// Returns where to find the pod's image pull secrets. Returns `None` if there are none, so that workloads in all
/// namespaces can share one registry check.
fn pull_secrets(ctx: &Context, workload: &Workload, observed: &Observed) -> Option<PullSecrets> {
    let template = workload.spec.template.spec.read();
    let mut names: Vec<String> = template.image_pull_secrets.into_iter().flatten().map(|secret| secret.name).collect();
    names.extend(ctx.default_image.pull_secrets.iter().cloned());
    if let Some(network) = &observed.network {
        names.extend(network.spec.sidecar.image_pull_secrets.iter().map(|secret| secret.name.clone()));
    }

    let account = template.service_account_name;
    if names.is_empty() && account.is_none() {
        return None;
    }
    Some(PullSecrets { namespace: workload.key.namespace.clone(), names, account })
}

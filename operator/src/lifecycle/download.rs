//! Downloads the next revision before the current pod is stopped. The program keeps running until the next images are
//! on its Kubernetes node and the next git commit is on its volume.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod, PodStatus};
use kube::ResourceExt as _;
use oci_client::Reference;

use super::facts::Facts;
use crate::model::{kube_node, labels, pod_health};
use crate::resources::download::{self, Pull, Pulls};
use crate::resources::pod::program_containers;
use crate::resources::{claim, preparation};

/// Time after which an unfinished download is reported as a problem, although it continues. This is enough for 50 GB at
/// 60 Mbit/s.
const SLOW_AFTER: Duration = Duration::from_hours(2);
/// Minimum time between download attempts on a Kubernetes node that evicts the download pod.
const EVICTED_PAUSE: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    Done,
    Running,
    /// The git commit does not change any file in `updates.paths`, so it need not be installed.
    Unchanged,
    /// The download is failing, with a message that gives the cause and the fix. The kubelet keeps trying.
    Failed(String),
}

#[derive(Debug)]
pub(crate) enum DownloadStep {
    Start(Box<Pod>),
    Remove,
}

/// Returns the images that the `next` pod would have to pull. With `is_new`, which says that its code has not run
/// before, this includes its git commit if that can be prepared in advance.
pub(super) fn needed(live: &Pod, next: &Pod, is_new: bool) -> Pulls {
    let selector = |pod: &Pod| match &pod.spec {
        Some(spec) => spec.node_selector.clone().unwrap_or_default(),
        None => BTreeMap::new(),
    };
    let current = selector(live);
    // With a different node selector, the next pod may run on a Kubernetes node with another architecture.
    if selector(next).iter().any(|(label, value)| current.get(label) != Some(value)) {
        return Pulls::new();
    }
    let mut images = Pulls::new();
    for container in program_containers(next) {
        let Some(image) = &container.image else { continue };
        let is_there = program_containers(live).any(|running| running.image == container.image);
        let policy = pull_policy(container, image);
        if policy == "Always" || (policy != "Never" && !is_there) {
            images.insert(image.clone(), Pull::Image(policy.into()));
        }
    }
    let is_running =
        live.annotations().get(labels::SOURCE) == next.annotations().get(labels::SOURCE) && images.is_empty();
    if is_new && !is_running && preparation::is_possible(live, next) {
        images.insert(next.annotations()[labels::SOURCE].clone(), Pull::Commit(Vec::new()));
    }
    images
}

/// Returns the container's image pull policy, or the Kubernetes default if it has none.
fn pull_policy<'a>(container: &'a Container, image: &str) -> &'a str {
    let is_latest = image.parse::<Reference>().is_ok_and(|image| image.tag() == Some("latest"));
    container.image_pull_policy.as_deref().unwrap_or(if is_latest { "Always" } else { "IfNotPresent" })
}

/// Returns the Kubernetes node to download to. `None` if there is no running pod to protect, there is nothing to
/// download, or the API server has rejected the download pod.
fn kube_node<'a>(facts: &Facts<'a>, images: &Pulls) -> Option<&'a str> {
    let live = facts.live()?;
    let refused = download::listed(live, labels::DOWNLOAD_REFUSED);
    if facts.is_lost || !pod_health::has_started(live) || images.keys().all(|image| refused.contains(image)) {
        return None;
    }
    kube_node::name_of(live)
}

/// Returns how far the download of `images` has come.
///
/// 1. Skip the download if it is not needed, or if the Kubernetes node has no room for the download pod.
/// 2. Check each image and the git commit. A failure, or a commit without relevant changes, decides the result.
/// 3. Report a download that is taking too long.
pub(super) fn progress(facts: &Facts<'_>, images: &Pulls) -> Progress {
    let Some(kube_node) = kube_node(facts, images) else { return Progress::Done };
    let Some(pod) = facts.download else { return Progress::Running };
    if kube_node::name_of(pod) != Some(kube_node) {
        return Progress::Running;
    }
    let status = pod.status.clone().unwrap_or_default();
    match status.reason.as_deref() {
        Some("Evicted") => {
            let cause = status.message.unwrap_or_default();
            return Progress::Failed(format!(
                "`{kube_node}` evicted the download pod: {}: free space there",
                cause.trim()
            ));
        }
        // The kubelet has no room for another pod. Skip the download, so that it does not block every change.
        Some(_) if pod_health::has_ended(pod) => return Progress::Done,
        _ => {}
    }

    let listed = download::listed(pod, labels::DOWNLOAD);
    let mut progress = Progress::Done;
    for (image, pull) in images {
        let name = listed.iter().position(|one| one == image).map(download::container_name);
        let of_one = match (pull, name) {
            (_, None) => Progress::Running,
            (Pull::Commit(paths), Some(name)) => of_commit(facts, pod, &name, paths),
            (Pull::Image(_), Some(name)) => of_image(&status, &name, image, kube_node),
        };
        match of_one {
            Progress::Done => {}
            Progress::Running => progress = Progress::Running,
            Progress::Unchanged | Progress::Failed(_) => return of_one,
        }
    }
    if progress == Progress::Running && is_older(facts, pod, SLOW_AFTER) {
        let name = pod.name_any();
        return Progress::Failed(format!(
            "the download has been running for two hours: see `kubectl describe pod {name}`"
        ));
    }
    progress
}

/// Returns the progress of one image, which the download pod's container `name` pulls.
fn of_image(status: &PodStatus, name: &str, image: &str, kube_node: &str) -> Progress {
    let Some(container) = status.container_statuses.iter().flatten().find(|one| one.name == name) else {
        return Progress::Running;
    };
    let Some(state) = &container.state else { return Progress::Running };
    // A container that is running, or has run before, has its image.
    let Some(waiting) = &state.waiting else { return Progress::Done };
    if pod_health::last_end(container).is_some() {
        return Progress::Done;
    }
    match waiting.reason.as_deref() {
        // These errors only occur after a successful pull.
        Some("CreateContainerConfigError" | "CreateContainerError" | "RunContainerError") => Progress::Done,
        None | Some("ContainerCreating" | "PodInitializing") => Progress::Running,
        Some(reason) => {
            let detail = waiting.message.as_deref().unwrap_or_default();
            Progress::Failed(format!(
                "`{kube_node}` cannot pull {image}: {reason}: {detail}: check the image, the pull secrets and the free disk space"
            ))
        }
    }
}

/// Returns the progress of a git commit, which the download pod fetches and then installs in its container `name`.
fn of_commit(facts: &Facts<'_>, pod: &Pod, name: &str, paths: &[String]) -> Progress {
    if let Some(container) = pod_health::all_containers(pod).find(|one| one.name == name)
        && let Some(end) = pod_health::last_end(container)
        && end.exit_code == 0
    {
        if end.message.as_deref() != Some(preparation::UNCHANGED) {
            return Progress::Done;
        }
        // Without `paths`, the commit is needed after all, and a new download pod will install it.
        return if paths.is_empty() { Progress::Running } else { Progress::Unchanged };
    }

    // The fault may affect only the download pod, for example because of a network policy. So after a while, give up
    // and let the next pod fetch the commit itself.
    let is_server_down = matches!(facts.registry.answers.get(labels::FETCH), Some(Err(_)));
    if is_older(facts, pod, SLOW_AFTER) && !is_server_down {
        return Progress::Done;
    }
    let mut steps = pod_health::all_containers(pod).filter(|one| one.name == labels::FETCH || one.name == name);
    match steps.find_map(pod_health::last_failure) {
        Some(cause) => Progress::Failed(cause),
        None => Progress::Running,
    }
}

fn is_older(facts: &Facts<'_>, pod: &Pod, age: Duration) -> bool {
    pod_health::created(pod).is_some_and(|created| facts.now >= created + age)
}

/// Decides whether to start or remove the download pod. While that pod exists, the kubelet does not garbage-collect its
/// images.
pub(super) fn step(facts: &Facts<'_>, next: Option<&Pod>, images: &Pulls) -> Option<DownloadStep> {
    let live = match facts.live() {
        Some(live) if pod_health::has_started(live) => live,
        _ => {
            // Release the volume, because the next pod may need it on another Kubernetes node.
            let has_volume = claim::mounted_by_program(facts.download?).is_some();
            return if has_volume { Some(DownloadStep::Remove) } else { None };
        }
    };
    let wanted = match (kube_node(facts, images), next) {
        (Some(kube_node), Some(next)) => Some(download::pod(facts.workload, live, next, kube_node, images)),
        _ => None,
    };
    let Some(existing) = facts.download else { return wanted.map(|pod| DownloadStep::Start(Box::new(pod))) };
    let Some(wanted) = wanted else { return Some(DownloadStep::Remove) };

    let listed = download::listed(existing, labels::DOWNLOAD);
    let fits = existing.annotations().get(labels::SPEC_HASH) == wanted.annotations().get(labels::SPEC_HASH)
        && images.keys().all(|image| listed.contains(image));
    let is_evicted = existing.status.as_ref().is_some_and(|status| status.reason.as_deref() == Some("Evicted"));
    if !fits || (is_evicted && is_older(facts, existing, EVICTED_PAUSE)) {
        return Some(DownloadStep::Remove);
    }
    None
}

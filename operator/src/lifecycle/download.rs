//! Downloads the next revision before the current pod is stopped. The program keeps running until the next images are
//! on its Kubernetes node and the next git commit is on its volume.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod};
use kube::ResourceExt as _;
use oci_client::Reference;

use super::facts::Facts;
use crate::model::{kube_node, labels, pod_health};
use crate::resources::download::{self, Pull, Pulls};
use crate::resources::pod::program_containers;
use crate::resources::{claim, preparation};

/// A download that takes longer than this is reported, but continues. This is enough for 50 GB at 60 Mbit/s.
const SLOW_AFTER: Duration = Duration::from_hours(2);
/// Minimum time between download attempts on a Kubernetes node that evicts the download pod.
const EVICTED_PAUSE: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    Done,
    Running,
    /// The commit does not change any file in `updates.paths`.
    Unchanged,
    /// The download is failing, with a message that gives the cause and the fix. The kubelet keeps trying.
    Failed(String),
}

#[derive(Debug)]
pub(crate) enum DownloadStep {
    Start(Box<Pod>),
    Remove,
}

/// Returns the images that the next pod would have to pull, and its git commit if the code is new.
pub(super) fn needed(live: &Pod, next: &Pod, is_new: bool) -> Pulls {
    let selector = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.node_selector.clone()).unwrap_or_default();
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

pub(super) fn progress(facts: &Facts<'_>, images: &Pulls) -> Progress {
    let Some(kube_node) = kube_node(facts, images) else { return Progress::Done };
    let Some(pod) = facts.download.filter(|pod| kube_node::name_of(pod) == Some(kube_node)) else {
        return Progress::Running;
    };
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

    let (listed, mut progress) = (download::listed(pod, labels::DOWNLOAD), Progress::Done);
    for (image, pull) in images {
        let name = listed.iter().position(|one| one == image).map(download::container_name);
        if let (Pull::Commit(paths), Some(name)) = (pull, &name) {
            match of_commit(facts, pod, name, paths) {
                Progress::Done => {}
                Progress::Running => progress = Progress::Running,
                other => return other,
            }
            continue;
        }
        let container = status.container_statuses.iter().flatten().find(|one| Some(&one.name) == name.as_ref());
        let Some(state) = container.and_then(|container| container.state.as_ref()) else {
            progress = Progress::Running;
            continue;
        };
        let Some(waiting) = state.waiting.as_ref().filter(|_| container.and_then(pod_health::last_end).is_none())
        else {
            continue;
        };
        match waiting.reason.as_deref() {
            // These errors only occur after a successful pull.
            Some("CreateContainerConfigError" | "CreateContainerError" | "RunContainerError") => {}
            None | Some("ContainerCreating" | "PodInitializing") => progress = Progress::Running,
            Some(reason) => {
                let detail = waiting.message.as_deref().unwrap_or_default();
                return Progress::Failed(format!(
                    "`{kube_node}` cannot pull {image}: {reason}: {detail}: check the image, the pull secrets and the free disk space"
                ));
            }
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

fn of_commit(facts: &Facts<'_>, pod: &Pod, name: &str, paths: &[String]) -> Progress {
    let steps = || pod_health::all_containers(pod).filter(|one| one.name == labels::FETCH || one.name == name);
    let end = steps().find(|one| one.name == name).and_then(pod_health::last_end).filter(|end| end.exit_code == 0);
    let is_unchanged = end.is_some_and(|end| end.message.as_deref() == Some(preparation::UNCHANGED));
    // The fault may affect only the download pod, for example because of a network policy. So after a while, give up
    // and let the next pod fetch the commit itself.
    let gives_up =
        is_older(facts, pod, SLOW_AFTER) && !matches!(facts.registry.answers.get(labels::FETCH), Some(Err(_)));
    match steps().find_map(pod_health::last_failure) {
        _ if is_unchanged && paths.is_empty() => Progress::Running,
        _ if is_unchanged => Progress::Unchanged,
        _ if end.is_some() || gives_up => Progress::Done,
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
    let Some(live) = facts.live().filter(|live| pod_health::has_started(live)) else {
        // Release the volume, because the next pod may need it on another Kubernetes node.
        let has_volume = facts.download.and_then(claim::mounted_by_program).is_some();
        return has_volume.then_some(DownloadStep::Remove);
    };
    let wanted = kube_node(facts, images)
        .zip(next)
        .map(|(kube_node, next)| download::pod(facts.workload, live, next, kube_node, images));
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

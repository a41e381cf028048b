//! Whether a pod does its job, and what keeps the pod from doing it. Pure.

use crds::redact::{REASONS_WITHOUT_OUTPUT, container_fault};
use crds::v1alpha1::conditions::reason;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::model::labels;

/// A container that has run for this long since its last restart has left its crash loop.
const RECOVERED_AFTER: SignedDuration = SignedDuration::from_mins(1);
/// The installer's exit code after a fault of a server: `EX_TEMPFAIL`.
const SERVER_FAULT: i32 = 75;

fn condition<'a>(pod: &'a Pod, type_: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == type_)
}

/// Whether all containers of the pod are ready, and the pod is there to stay.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
}

/// Whether the pod's machine has mounted its volumes. Only then does the pod get an address.
pub(crate) fn has_started(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some())
}

/// Whether the kubelet will start no container of the pod again.
pub(crate) fn has_ended(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Failed" | "Succeeded"))
}

/// Whether the sidecar ran at the last report of the kubelet.
pub(crate) fn sidecar_runs(pod: &Pod) -> bool {
    let mut containers = pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    containers.any(|container| container.name == labels::SIDECAR && container.started == Some(true))
}

fn main_containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten())
}

pub(crate) fn all_containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten()).chain(main_containers(pod))
}

/// The init containers of `spec.source`.
fn source_steps(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    all_containers(pod).filter(|one| [labels::FETCH, labels::INSTALL].contains(&&*one.name))
}

/// Whether a container of the program runs, whatever its probes say.
pub(crate) fn program_runs(pod: &Pod) -> bool {
    is_ready(pod)
        || main_containers(pod).any(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()))
}

/// Whether a container of the program has started in this pod, also if it has ended since.
pub(crate) fn program_has_run(pod: &Pod) -> bool {
    program_runs(pod) || program_has_ended(pod)
}

/// Whether a container of the program has ended at least once.
pub(crate) fn program_has_ended(pod: &Pod) -> bool {
    main_containers(pod).any(|container| last_end(container).is_some())
}

/// The end of the last run of a container that is over.
pub(crate) fn last_end(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    container.state.iter().chain(&container.last_state).find_map(|state| state.terminated.as_ref())
}

/// The reason of a container whose process could not be created.
const START_ERROR: &str = "StartError";

/// The runtime's message, if the container's last start failed before any of its code ran.
pub(crate) fn start_error(container: &ContainerStatus) -> Option<&str> {
    if container.state.as_ref()?.running.is_some() {
        return None;
    }
    last_end(container).filter(|end| end.reason.as_deref() == Some(START_ERROR))?.message.as_deref()
}

/// Whether the git server or a package index keeps the pod from installing its commit.
pub(crate) fn has_server_fault(pod: &Pod) -> bool {
    source_steps(pod).any(|step| last_end(step).is_some_and(|end| end.exit_code == SERVER_FAULT))
}

/// Why the last run of a container has failed, or why it cannot start.
pub(crate) fn last_failure(container: &ContainerStatus) -> Option<String> {
    match last_end(container) {
        Some(end) if end.exit_code == 0 => None,
        Some(end) => Some(failed_end(container, end)),
        None => failure(container),
    }
}

/// How long a run has lasted.
fn duration(end: &ContainerStateTerminated) -> Option<SignedDuration> {
    Some(end.finished_at.as_ref()?.0.duration_since(end.started_at.as_ref()?.0))
}

/// Whether a container cannot start, or keeps crashing. Such a container runs for moments.
pub(crate) fn is_in_crash_loop(pod: &Pod, now: Timestamp) -> bool {
    let has_just_restarted = |container: &ContainerStatus| {
        let started = container.state.as_ref().and_then(|state| state.running.as_ref()?.started_at.as_ref());
        let last = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
        last.is_some_and(|end| end.exit_code != 0 && duration(end).is_some_and(|lasted| lasted < RECOVERED_AFTER))
            && started.is_none_or(|started| now.duration_since(started.0) < RECOVERED_AFTER)
    };
    fault(pod).is_some_and(|(cause, _)| cause == reason::POD_FAILING) || main_containers(pod).any(has_just_restarted)
}

/// The pod as it would be if some of its containers did not fail. `None` if none of them does.
pub(crate) fn without_faults_of(pod: &Pod, is_meant: impl Fn(&ContainerStatus) -> bool) -> Option<Pod> {
    let is_excused = |one: &ContainerStatus| (!one.ready || one.restart_count > 0) && is_meant(one);
    if !all_containers(pod).any(is_excused) {
        return None;
    }
    let mut excused = pod.clone();
    let status = excused.status.as_mut()?;
    for container in
        [&mut status.init_container_statuses, &mut status.container_statuses].into_iter().flatten().flatten()
    {
        if is_excused(container) {
            *container =
                ContainerStatus { ready: true, state: None, last_state: None, restart_count: 0, ..container.clone() };
        }
    }
    if all_containers(&excused).all(|container| container.ready) {
        // The condition has changed with each start of those containers.
        let since = program_started(&excused).map(Time);
        let conditions = excused.status.as_mut()?.conditions.as_mut()?;
        let ready = conditions.iter_mut().find(|condition| condition.type_ == "Ready")?;
        ready.status = "True".into();
        ready.last_transition_time = since.or(ready.last_transition_time.take());
    }
    Some(excused)
}

/// Whether the kubelet fails to pull an image of the pod.
pub(crate) fn cannot_pull(pod: &Pod) -> bool {
    all_containers(pod).any(lacks_image)
}

pub(crate) fn lacks_image(container: &ContainerStatus) -> bool {
    let reason = container.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref());
    matches!(reason, Some("ErrImagePull" | "ImagePullBackOff"))
}

/// Start of the youngest container of the program that runs.
pub(crate) fn program_started(pod: &Pod) -> Option<Timestamp> {
    main_containers(pod)
        .filter_map(|container| Some(container.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0))
        .max()
}

/// Start of the last run that has ended, of the program or of its installation.
pub(crate) fn last_failed_start(pod: &Pod) -> Option<Timestamp> {
    let containers = source_steps(pod).chain(main_containers(pod));
    let ends = containers.filter_map(|container| container.last_state.as_ref()?.terminated.as_ref());
    ends.filter_map(|end| Some(end.started_at.as_ref()?.0)).max()
}

/// End of the installation of `spec.source`.
pub(crate) fn installed(pod: &Pod) -> Option<Timestamp> {
    let end = end_of(pod, labels::INSTALL).filter(|end| end.exit_code == 0)?;
    Some(end.finished_at.as_ref()?.0)
}

/// How an init container has ended, unless it runs or waits again.
pub(crate) fn end_of<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStateTerminated> {
    let container = pod.status.as_ref()?.init_container_statuses.iter().flatten().find(|one| one.name == name)?;
    container.state.as_ref()?.terminated.as_ref()
}

pub(crate) fn created(pod: &Pod) -> Option<Timestamp> {
    pod.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

/// Time since which the pod has been ready, or has not been ready.
pub(crate) fn since(pod: &Pod) -> Option<Timestamp> {
    let turned = condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
    turned.or(pod.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

/// Reason and message for a pod that is not ready; `None` if the pod is ready.
pub(crate) fn fault(pod: &Pod) -> Option<(&'static str, String)> {
    if condition(pod, "Ready").is_some_and(|ready| ready.status == "True") {
        return None;
    }
    if let Some(scheduled) = condition(pod, "PodScheduled").filter(|scheduled| scheduled.status == "False") {
        let message = scheduled.message.clone().unwrap_or_else(|| "no Kubernetes node can run the pod".into());
        return Some((reason::POD_UNSCHEDULABLE, message));
    }
    if let Some(message) = main_containers(pod).find_map(bad_command) {
        return Some((reason::POD_FAILING, message));
    }
    let containers: Vec<&ContainerStatus> = all_containers(pod).collect();
    if let Some(message) = containers.iter().find_map(|container| failure(container)) {
        return Some((reason::POD_FAILING, message));
    }
    if let Some(fault) = containers.iter().find_map(|container| installation(pod, container)) {
        return Some(fault);
    }
    let waiting = containers.iter().filter(|container| !container.ready);
    let waiting: Vec<String> = waiting.map(|container| format!("`{}`", container.name)).collect();
    let message = if waiting.is_empty() {
        "the pod is not ready yet".to_owned()
    } else {
        format!("containers that are not ready yet: {}", waiting.join(", "))
    };
    Some((reason::POD_STARTING, message))
}

/// The state of an init container of `spec.source` that runs, or has failed again. The kubelet shows its backoff only for moments.
fn installation(pod: &Pod, container: &ContainerStatus) -> Option<(&'static str, String)> {
    let (name, state) = (&container.name, container.state.as_ref()?);
    if name != labels::FETCH && name != labels::INSTALL {
        return None;
    }
    let failed = state.terminated.as_ref().filter(|end| end.exit_code != 0);
    if let Some(end) = failed.filter(|_| container.restart_count > 0) {
        return Some((reason::POD_FAILING, failed_end(container, end)));
    }
    if state.running.is_none() && failed.is_none() {
        return None;
    }
    let pod = pod.metadata.name.as_deref().unwrap_or_default();
    Some((
        reason::INSTALLING,
        format!("the pod is installing its git commit: `kubectl logs {pod} -c {name}` shows the progress"),
    ))
}

fn failed_end(container: &ContainerStatus, end: &ContainerStateTerminated) -> String {
    let output = last_line(end.message.as_deref().unwrap_or_default());
    container_fault(&container.name, end.reason.as_deref().unwrap_or_default(), output)
}

/// The kubelet may give the end of the log, of which the last line says what happened.
fn last_line(message: &str) -> &str {
    message.trim_end().lines().next_back().unwrap_or_default()
}

/// Message for a container whose command does not exist, such as flags without a program, or a whole command in one string.
fn bad_command(container: &ContainerStatus) -> Option<String> {
    let error = start_error(container).filter(|error| error.contains("exec: "))?;
    // The fix comes first, because notifications cut off everything after the container's output begins.
    Some(format!(
        "the container's command cannot be run: set `command` to the whole command as a list of words, \
         such as [python, validator.py, --netuid, \"1\"]; {}",
        container_fault(&container.name, START_ERROR, last_line(error))
    ))
}

/// Message for a container that fails to start, with the end of its output.
fn failure(container: &ContainerStatus) -> Option<String> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    let why = waiting.reason.as_deref()?;
    // These two are steps of every start.
    if matches!(why, "ContainerCreating" | "PodInitializing") {
        return None;
    }
    let last_end = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    // Some validators exit after each round. The kubelet delays their next start too, but they have not failed.
    let is_round = |end: &ContainerStateTerminated| end.exit_code == 0 && duration(end) >= Some(RECOVERED_AFTER);
    if why == "CrashLoopBackOff" && last_end.is_some_and(is_round) {
        return None;
    }
    let detail = match last_end.and_then(|end| end.message.as_deref()) {
        Some(output) if !REASONS_WITHOUT_OUTPUT.contains(&why) => output,
        _ => waiting.message.as_deref().unwrap_or_default(),
    };
    Some(container_fault(&container.name, why, last_line(detail)))
}

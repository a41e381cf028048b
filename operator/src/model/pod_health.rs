//! Reads a pod's status to find out whether the pod is healthy, and if not, why. This module has no I/O.

pub(crate) mod crashes;

use crds::redact::{REASONS_WITHOUT_OUTPUT, container_fault};
use crds::v1alpha1::conditions::reason;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::model::labels;

/// A container that has run for this long since its last restart has left its crash loop.
const RECOVERED_AFTER: SignedDuration = SignedDuration::from_mins(1);
/// The installer's exit code when a git server or package index fails: `EX_TEMPFAIL`.
const SERVER_FAULT: i32 = 75;

fn condition<'a>(pod: &'a Pod, type_: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == type_)
}

/// Returns whether the pod is ready and is not being deleted.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
}

/// Returns whether the pod's volumes have been mounted. A pod only receives its IP address after that.
pub(crate) fn has_started(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some())
}

/// Returns whether the pod has terminated, so that the kubelet will not restart any of its containers.
pub(crate) fn has_ended(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Failed" | "Succeeded"))
}

/// Returns whether the sidecar was running when the kubelet last reported.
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

/// Returns the statuses of the init containers that fetch and install `spec.source`.
fn source_steps(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    all_containers(pod).filter(|one| [labels::FETCH, labels::INSTALL].contains(&&*one.name))
}

/// Returns whether any of the program's containers is running, regardless of its probes.
pub(crate) fn program_runs(pod: &Pod) -> bool {
    is_ready(pod)
        || main_containers(pod).any(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()))
}

/// Returns whether any of the program's containers has started in this pod, even if it has since terminated.
pub(crate) fn program_has_run(pod: &Pod) -> bool {
    program_runs(pod) || program_has_ended(pod)
}

/// Returns whether any of the program's containers has terminated at least once.
pub(crate) fn program_has_ended(pod: &Pod) -> bool {
    main_containers(pod).any(|container| last_end(container).is_some())
}

/// Returns the container's most recent termination.
pub(crate) fn last_end(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    container.state.iter().chain(&container.last_state).find_map(|state| state.terminated.as_ref())
}

/// The termination reason of a container whose process could not be created.
const START_ERROR: &str = "StartError";

/// Returns the container runtime's message if the container's last start failed before any of its code ran.
pub(crate) fn start_error(container: &ContainerStatus) -> Option<&str> {
    if container.state.as_ref()?.running.is_some() {
        return None;
    }
    last_end(container).filter(|end| end.reason.as_deref() == Some(START_ERROR))?.message.as_deref()
}

/// Returns whether a fault of the git server or a package index prevents the pod from installing its commit.
pub(crate) fn has_server_fault(pod: &Pod) -> bool {
    source_steps(pod).any(|step| last_end(step).is_some_and(|end| end.exit_code == SERVER_FAULT))
}

/// Returns why a container's last run failed, or why the container cannot start.
pub(crate) fn last_failure(container: &ContainerStatus) -> Option<String> {
    match last_end(container) {
        Some(end) if end.exit_code == 0 => None,
        Some(end) => Some(failed_end(container, end)),
        None => failure(container),
    }
}

/// Returns how long a terminated container ran.
fn duration(end: &ContainerStateTerminated) -> Option<SignedDuration> {
    Some(end.finished_at.as_ref()?.0.duration_since(end.started_at.as_ref()?.0))
}

/// Returns whether a run was a round of work. Some validators exit after each round. The kubelet delays their next
/// start too, but they have not failed.
fn is_round(end: &ContainerStateTerminated) -> bool {
    end.exit_code == 0 && duration(end) >= Some(RECOVERED_AFTER)
}

fn running_since(container: &ContainerStatus) -> Option<Timestamp> {
    Some(container.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0)
}

/// Returns whether a container cannot start or keeps crashing. This stays true while the container briefly runs between
/// two crashes.
pub(crate) fn is_in_crash_loop(pod: &Pod, now: Timestamp) -> bool {
    let has_just_restarted = |container: &ContainerStatus| {
        let started = container.state.as_ref().and_then(|state| state.running.as_ref()?.started_at.as_ref());
        let last = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
        last.is_some_and(|end| end.exit_code != 0 && duration(end).is_some_and(|lasted| lasted < RECOVERED_AFTER))
            && started.is_none_or(|started| now.duration_since(started.0) < RECOVERED_AFTER)
    };
    is_failing(pod) || main_containers(pod).any(has_just_restarted)
}

/// Returns a copy of the pod in which the containers selected by `is_meant` appear healthy. `None` if all of them are
/// already ready and have never restarted.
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
        // The time of the `Ready` condition changed with every restart of those containers, so use the program's start
        // instead.
        let since = program_started(&excused).map(Time);
        let conditions = excused.status.as_mut()?.conditions.as_mut()?;
        let ready = conditions.iter_mut().find(|condition| condition.type_ == "Ready")?;
        ready.status = "True".into();
        ready.last_transition_time = since.or(ready.last_transition_time.take());
    }
    Some(excused)
}

/// Returns whether the kubelet is failing to pull any of the pod's images.
pub(crate) fn cannot_pull(pod: &Pod) -> bool {
    all_containers(pod).any(lacks_image)
}

pub(crate) fn lacks_image(container: &ContainerStatus) -> bool {
    let reason = container.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref());
    matches!(reason, Some("ErrImagePull" | "ImagePullBackOff"))
}

/// Returns the latest start time among the program's running containers.
pub(crate) fn program_started(pod: &Pod) -> Option<Timestamp> {
    main_containers(pod).filter_map(running_since).max()
}

/// Returns the start time of the most recent terminated run of the program or its installation.
pub(crate) fn last_failed_start(pod: &Pod) -> Option<Timestamp> {
    let containers = source_steps(pod).chain(main_containers(pod));
    let ends = containers.filter_map(|container| container.last_state.as_ref()?.terminated.as_ref());
    ends.filter_map(|end| Some(end.started_at.as_ref()?.0)).max()
}

/// Returns when the installation of `spec.source` completed successfully.
pub(crate) fn installed(pod: &Pod) -> Option<Timestamp> {
    let end = end_of(pod, labels::INSTALL).filter(|end| end.exit_code == 0)?;
    Some(end.finished_at.as_ref()?.0)
}

/// Returns how an init container terminated, or `None` if it is currently running or waiting.
pub(crate) fn end_of<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStateTerminated> {
    let container = pod.status.as_ref()?.init_container_statuses.iter().flatten().find(|one| one.name == name)?;
    container.state.as_ref()?.terminated.as_ref()
}

pub(crate) fn created(pod: &Pod) -> Option<Timestamp> {
    pod.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

/// Returns when the pod's readiness last changed, or else when the pod was created.
pub(crate) fn since(pod: &Pod) -> Option<Timestamp> {
    let turned = condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
    turned.or(pod.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

/// Returns the reason and message that explain why a pod is not ready, or `None` if it is ready.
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
    if let Some(crashed) = crashes::waiting(pod) {
        return Some((reason::POD_FAILING, crashed.message));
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

/// Returns the reason and message for an init container of `spec.source` that is running or has failed. A repeated
/// failure is detected here because the kubelet reports the backoff only briefly.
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

/// Returns the last line of a message. The kubelet may report the tail of the log, whose last line usually explains the
/// failure.
fn last_line(message: &str) -> &str {
    message.trim_end().lines().next_back().unwrap_or_default()
}

/// Returns the message for a container whose command does not exist, for example because it has flags without a
/// program, or a whole command line in one string.
fn bad_command(container: &ContainerStatus) -> Option<String> {
    let error = start_error(container).filter(|error| error.contains("exec: "))?;
    // The fix comes first, because notifications cut off everything after the container's output begins.
    Some(format!(
        "the container's command cannot be run: set `command` to the whole command as a list of words, \
         such as [python, validator.py, --netuid, \"1\"]; {}",
        container_fault(&container.name, START_ERROR, last_line(error))
    ))
}

/// Returns the message for a container that fails to start, including the last line of its output.
fn failure(container: &ContainerStatus) -> Option<String> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    let why = waiting.reason.as_deref()?;
    // These two reasons are normal steps of every start.
    if matches!(why, "ContainerCreating" | "PodInitializing") {
        return None;
    }
    let last_end = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    if why == "CrashLoopBackOff" && last_end.is_some_and(is_round) {
        return None;
    }
    let detail = match last_end.and_then(|end| end.message.as_deref()) {
        Some(output) if !REASONS_WITHOUT_OUTPUT.contains(&why) => output,
        _ => waiting.message.as_deref().unwrap_or_default(),
    };
    Some(container_fault(&container.name, why, last_line(detail)))
}

/// Returns whether a container of the pod crashes or cannot start.
pub(crate) fn is_failing(pod: &Pod) -> bool {
    matches!(fault(pod), Some((reason::POD_FAILING, _)))
}

/// Returns the message for a container that has failed again, and whose back-off the kubelet does not report yet. The
/// status uses this, while a trial waits for the back-off.
pub(crate) fn repeated_failure(pod: &Pod) -> Option<String> {
    main_containers(pod).filter(|container| container.restart_count >= 2).find_map(|container| {
        let end = container.state.as_ref()?.terminated.as_ref().filter(|end| end.exit_code != 0)?;
        let is_short = duration(end).is_some_and(|lasted| lasted < RECOVERED_AFTER);
        (is_short && pod.metadata.deletion_timestamp.is_none()).then(|| failed_end(container, end))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn third_quick_crash_is_a_failure_before_its_back_off_shows() {
        for (restarts, started, expected) in [(2, 59, true), (1, 59, false), (9, 0, false)] {
            let time = |minute| format!("2027-01-08T10:{minute:02}:00Z");
            let end = json!({ "exitCode": 1, "startedAt": time(started), "finishedAt": time(59) });
            let container = json!({ "name": "main", "restartCount": restarts, "state": { "terminated": end } });
            let pod = serde_json::from_value(json!({ "status": { "containerStatuses": [container] } })).unwrap();
            assert_eq!(repeated_failure(&pod).is_some(), expected, "{restarts} restarts");
        }
    }
}

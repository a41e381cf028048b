//! Recognises a crash loop, however short the kubelet's restart delay is.
//!
//! With the default delay, a pod in a crash loop is soon not ready for minutes at a time. With a short delay, it is ready
//! again every few seconds, and its restart count includes crashes from long ago. The operator therefore records in an
//! annotation of the pod when each container's series of crashes began.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{RECOVERED_AFTER, all_containers, duration, failed_end, is_round, last_end, running_since};
use crate::model::labels;

/// A run of this length ends a series of crashes. The kubelet resets its backoff after the same time.
const SERIES_ENDS_AFTER: SignedDuration = SignedDuration::from_mins(10);
/// The number of restarts that make a series a crash loop. This is twice as many as a release gets with the default
/// delay, so that a program with long runs has no less time to recover.
const LOOP_RESTARTS: i32 = 8;

/// The first crash of a series.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct First {
    time: Timestamp,
    restarts: i32,
}

/// A container's crash loop.
pub(crate) struct CrashLoop {
    pub(crate) since: Timestamp,
    /// Describes the last crash.
    pub(crate) message: String,
}

fn recorded(pod: &Pod) -> BTreeMap<String, First> {
    let text = pod.annotations().get(labels::CRASHES);
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Returns the container's last run, if that run begins or continues a series of crashes.
fn last_crash(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let end = last_end(container)?;
    let is_completed_init_container = container.ready && running_since(container).is_none();
    if is_completed_init_container || is_round(end) || duration(end)? >= SERIES_ENDS_AFTER {
        return None;
    }
    Some(end)
}

/// Returns the patch that brings the pod's annotation up to date, or `None` if it is up to date.
pub(crate) fn patch(pod: &Pod, now: Timestamp) -> Option<Value> {
    let before = recorded(pod);
    let mut series = BTreeMap::new();
    for container in all_containers(pod) {
        let Some(crashed) = last_crash(container).and_then(|end| end.finished_at.as_ref()) else { continue };
        if running_since(container).is_some_and(|start| now.duration_since(start) >= SERIES_ENDS_AFTER) {
            continue;
        }
        let new = First { time: crashed.0, restarts: container.restart_count };
        series.insert(container.name.clone(), before.get(&container.name).copied().unwrap_or(new));
    }
    if series == before {
        return None;
    }
    let text = if series.is_empty() { None } else { Some(json!(series).to_string()) };
    Some(json!({ "metadata": { "annotations": { labels::CRASHES: text } } }))
}

/// Returns the oldest crash loop among the containers that `is_meant` selects.
fn find(pod: &Pod, is_meant: impl Fn(&ContainerStatus) -> bool) -> Option<CrashLoop> {
    let series = recorded(pod);
    let crash_loop = |container: &ContainerStatus| {
        let first = series.get(&container.name)?;
        let end = last_crash(container)?;
        if container.restart_count.saturating_sub(first.restarts) < LOOP_RESTARTS || !is_meant(container) {
            return None;
        }
        Some(CrashLoop { since: first.time, message: failed_end(container, end) })
    };
    all_containers(pod).filter_map(crash_loop).min_by_key(|found| found.since)
}

/// Returns the crash loop of a container that is waiting for its next start.
pub(crate) fn waiting(pod: &Pod) -> Option<CrashLoop> {
    find(pod, |container| running_since(container).is_none())
}

/// Returns the crash loop of a container that keeps ending with an error, even while it briefly runs.
pub(crate) fn ongoing(pod: &Pod, now: Timestamp) -> Option<CrashLoop> {
    find(pod, |container| {
        let has_recovered = running_since(container).is_some_and(|start| now.duration_since(start) >= RECOVERED_AFTER);
        !has_recovered && last_end(container).is_some_and(|end| end.exit_code != 0)
    })
}

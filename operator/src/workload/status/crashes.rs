//! Computes `status.crashes`. A pod only remembers each container's last exit, and is replaced by every update. Pure.

use crds::v1alpha1::CrashStatus;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, ContainerStateTerminated, Pod};

use crate::model::pod_health;

const CRASHES_MAX: usize = 10;
/// How long a crash is listed. The log archive keeps its last lines for the same time.
const RETENTION: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The longest pause within a series, so that a crash loop does not push out earlier crashes. It is twice the kubelet's
/// longest restart delay.
const SERIES_PAUSE_MAX: SignedDuration = SignedDuration::from_mins(10);

/// Returns the crashes in `before` together with the new ones of `pod`, oldest first.
pub(super) fn status(
    before: &[CrashStatus],
    pod: Option<&Pod>,
    revision: Option<u32>,
    now: Timestamp,
) -> Vec<CrashStatus> {
    let mut crashes = before.to_vec();
    for crash in pod.map_or_default(|pod| of_pod(pod, revision)) {
        match crashes.iter_mut().rfind(|known| known.container == crash.container) {
            Some(last) if last.time >= crash.time => {}
            Some(last) if continues(last, &crash) => {
                *last = CrashStatus { count: last.count.saturating_add(1), ..crash };
            }
            _ => crashes.push(crash),
        }
    }
    crashes.retain(|crash| now.duration_since(crash.time.0) < RETENTION);
    crashes.sort_by_key(|crash| crash.time.0);
    crashes.split_off(crashes.len().saturating_sub(CRASHES_MAX))
}

fn continues(series: &CrashStatus, crash: &CrashStatus) -> bool {
    // A new pod has no revision number until the history has recorded it.
    series.cause == crash.cause
        && series.revision.is_none_or(|revision| Some(revision) == crash.revision)
        && crash.time.0.duration_since(series.time.0) <= SERIES_PAUSE_MAX
}

/// Returns the crashes that the pod's status shows, for each container in the order of their times.
fn of_pod(pod: &Pod, revision: Option<u32>) -> Vec<CrashStatus> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let sidecars = spec.init_containers.iter().flatten().filter(|one| one.restart_policy.is_some());
    // Most programs exit with an error when they are asked to stop.
    let is_stopping = pod.metadata.deletion_timestamp.is_some() || pod_health::has_ended(pod);
    let mut crashes = Vec::new();
    for container in spec.containers.iter().chain(sidecars) {
        let Some(status) = pod_health::all_containers(pod).find(|one| one.name == container.name) else { continue };
        let current = if is_stopping { None } else { status.state.as_ref() };
        for end in status.last_state.iter().chain(current).filter_map(|state| state.terminated.as_ref()) {
            if let Some(cause) = cause(container, end)
                && let Some(time) = end.finished_at.clone()
            {
                let container = container.name.clone();
                crashes.push(CrashStatus { time, container, count: 1, exit_code: end.exit_code, cause, revision });
            }
        }
    }
    crashes
}

/// Describes why a container has crashed, or returns `None` if it has not.
fn cause(container: &Container, end: &ContainerStateTerminated) -> Option<String> {
    match end.reason.as_deref() {
        Some("OOMKilled") => {
            let limit = container.resources.as_ref().and_then(|resources| resources.limits.as_ref()?.get("memory"));
            Some(match limit {
                Some(limit) => format!("out of memory, with a limit of {}", limit.0),
                None => "out of memory on the server, without a limit of its own".into(),
            })
        }
        // The container ended with a reboot, or together with its pod.
        Some("Unknown" | "ContainerStatusUnknown") => None,
        _ if end.exit_code == 0 => None,
        _ => Some(format!("exit code {}", end.exit_code)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn minute(number: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + 60 * number).unwrap()
    }

    fn pod(state: &str, (code, reason): (i32, &str), at: i64, metadata: &Value) -> Pod {
        let end = json!({ "exitCode": code, "reason": reason, "finishedAt": minute(at) });
        let container = json!({ "name": "main", "resources": { "limits": { "memory": "2Gi" } } });
        let status = json!({ "containerStatuses": [{ "name": "main", state: { "terminated": end } }] });
        serde_json::from_value(json!({ "metadata": metadata, "spec": { "containers": [container] }, "status": status }))
            .unwrap()
    }

    #[test]
    fn only_an_unrequested_failure_is_a_crash() {
        let (live, stopping) = (json!({}), json!({ "deletionTimestamp": minute(0) }));
        for (state, end, metadata, expected) in [
            ("state", (3, "Error"), &live, Some("exit code 3")),
            ("lastState", (137, "OOMKilled"), &stopping, Some("out of memory, with a limit of 2Gi")),
            ("state", (143, "Error"), &stopping, None),
            ("lastState", (0, "Completed"), &live, None),
            ("lastState", (255, "Unknown"), &live, None),
        ] {
            let crashes = status(&[], Some(&pod(state, end, 0, metadata)), None, minute(0));
            assert_eq!(crashes.first().map(|crash| crash.cause.as_str()), expected, "{end:?}");
        }
    }

    #[test]
    fn crash_outlives_its_pod_and_a_crash_loop_but_not_a_month() {
        let mut crashes = status(&[], Some(&pod("state", (137, "OOMKilled"), 0, &json!({}))), Some(1), minute(0));
        for at in 100..10_100 {
            for state in ["state", "lastState"] {
                crashes = status(&crashes, Some(&pod(state, (1, "Error"), at, &json!({}))), Some(2), minute(at));
            }
        }
        crashes = status(&crashes, None, None, minute(20_000));
        let summary: Vec<_> = crashes.iter().map(|crash| (crash.time.0, crash.count, crash.revision)).collect();
        assert_eq!(summary, [(minute(0), 1, Some(1)), (minute(10_099), 10_000, Some(2))]);
        assert_eq!(status(&crashes, None, None, minute(31 * 24 * 60)).len(), 1);

        for hour in 400..500 {
            let latest = pod("state", (1, "Error"), 60 * hour, &json!({}));
            crashes = status(&crashes, Some(&latest), Some(2), minute(60 * hour));
        }
        assert_eq!((crashes.len(), crashes[0].time.0), (CRASHES_MAX, minute(60 * 490)));
    }
}

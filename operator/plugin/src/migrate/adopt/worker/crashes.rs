//! Distinguishes a crash loop from occasional exits, after which pm2 and Docker also restarted the process.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus};

/// How long a container must run for its exit not to count as a crash, whatever the exit code.
const STABLE_AFTER: SignedDuration = SignedDuration::from_mins(1);
/// How long a container may keep crashing before it counts as being in a crash loop. The subnet owner's API may refuse
/// a new session until the old one has expired.
const CRASH_LOOP_MAX: SignedDuration = SignedDuration::from_mins(5);

/// The time of the first crash in each container's current series of crashes.
#[derive(Default)]
pub(super) struct Crashes(BTreeMap<String, Timestamp>);

impl Crashes {
    /// Returns whether a run has crashed that began at least five minutes after the first crash. The container therefore
    /// always gets one more attempt after that time, however long or short the kubelet's backoff is.
    pub(super) fn is_looping(&mut self, container: &ContainerStatus, now: Timestamp) -> bool {
        let Some(crashed) = last_crash(container, now) else {
            self.0.remove(&container.name);
            return false;
        };
        let first = *self.0.entry(container.name.clone()).or_insert(crashed);
        let began = last_end(container).and_then(started).unwrap_or(crashed);
        began.duration_since(first) >= CRASH_LOOP_MAX
    }
}

/// Returns when the container's last run crashed. Returns `None` if that run did not crash or has no end time, or if
/// the container has since been running for [`STABLE_AFTER`].
fn last_crash(container: &ContainerStatus, now: Timestamp) -> Option<Timestamp> {
    let is_stable = running_since(container).is_some_and(|start| now.duration_since(start) >= STABLE_AFTER);
    let end = last_end(container)?;
    if is_stable || !is_crash(end) {
        return None;
    }
    Some(end.finished_at.as_ref()?.0)
}

pub(super) fn running_since(container: &ContainerStatus) -> Option<Timestamp> {
    Some(container.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0)
}

/// Returns whether the container's last run ended without a crash, as after a round of work.
pub(super) fn has_ended_normally(container: &ContainerStatus) -> bool {
    last_end(container).is_some_and(|end| !is_crash(end))
}

/// Returns how the container's most recent finished run ended.
pub(super) fn last_end(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    container.state.iter().chain(&container.last_state).find_map(|state| state.terminated.as_ref())
}

/// Returns whether a run ended with an error, and is not known to have lasted for [`STABLE_AFTER`].
fn is_crash(end: &ContainerStateTerminated) -> bool {
    if end.exit_code == 0 {
        return false;
    }
    let Some(started) = started(end) else { return true };
    let Some(finished) = &end.finished_at else { return true };
    finished.0.duration_since(started) < STABLE_AFTER
}

/// Returns when a run began. If its process could not be created, the kubelet reports the Unix epoch, which is ignored.
fn started(end: &ContainerStateTerminated) -> Option<Timestamp> {
    Some(end.started_at.as_ref()?.0).filter(|time| *time > Timestamp::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Simulates an hour with the kubelet's backoff, and returns the second at which the migration is reverted. `run`
    /// maps a run's start time to its duration and exit code.
    fn reverted_at(run: impl Fn(i64) -> (i64, i32)) -> Option<i64> {
        with_backoff(300, run)
    }

    fn with_backoff(backoff_max: i64, run: impl Fn(i64) -> (i64, i32)) -> Option<i64> {
        let time = |second: i64| Timestamp::from_second(1_000_000 + second).unwrap();
        let (mut crashes, mut last, mut start, mut backoff) = (Crashes::default(), json!(null), 0, 0);
        while start < 3600 {
            let (seconds, code) = run(start);
            for now in start..start + seconds + backoff.max(1) {
                let mut state = json!({ "running": { "startedAt": time(start) } });
                if now >= start + seconds {
                    state = json!({ "waiting": {} });
                    last = json!({ "exitCode": code, "startedAt": time(start), "finishedAt": time(start + seconds) });
                }
                let container = json!({ "name": "main", "state": state, "lastState": { "terminated": last } });
                if crashes.is_looping(&serde_json::from_value(container).unwrap(), time(now)) {
                    return Some(now);
                }
            }
            start += seconds + backoff.max(1);
            backoff = (backoff * 2).clamp(10, backoff_max);
        }
        None
    }

    #[test]
    fn only_five_minutes_of_crashes_cause_a_revert() {
        assert_eq!(reverted_at(|_| (70, 0)), None, "exits after each round");
        assert_eq!(reverted_at(|_| (5, 0)), None, "has short rounds");
        assert_eq!(reverted_at(|_| (90, 137)), None, "keeps reaching its memory limit");
        assert_eq!(reverted_at(|start| if start < 290 { (2, 1) } else { (3600, 0) }), None, "is refused at first");
        assert!(matches!(reverted_at(|_| (2, 1)), Some(300..360)));
        assert!(matches!(reverted_at(|start| if start == 0 { (1000, 0) } else { (2, 1) }), Some(1300..1700)));
    }

    #[test]
    fn short_restart_delay_leaves_the_whole_five_minutes() {
        assert_eq!(with_backoff(10, |start| if start < 340 { (40, 1) } else { (3600, 0) }), None);
        assert!(matches!(with_backoff(10, |_| (2, 1)), Some(300..320)));
    }
}

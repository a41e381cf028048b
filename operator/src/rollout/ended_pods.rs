//! Backoff for replacing pods that terminate repeatedly.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::model::workload::WorkloadKey;

/// Minimum lifetime of a healthy pod. A pod that terminates sooner increases the delay before it is replaced.
const LIFE_MIN: Duration = Duration::from_mins(10);
/// Delay before a terminated pod is replaced, the second time in a row that a workload's pod terminates. It doubles
/// with each further short-lived pod, like the kubelet's backoff for containers.
const REPLACE_FIRST: Duration = Duration::from_secs(10);
/// Maximum delay before a terminated pod is replaced. The kubelet has the same limit for containers.
const REPLACE_LAST: Duration = Duration::from_mins(5);

/// The most recently terminated pod of each workload.
#[derive(Default)]
pub(crate) struct EndedPods(Mutex<HashMap<WorkloadKey, Ended>>);

struct Ended {
    uid: Option<String>,
    failures: u32,
    replace_at: Instant,
}

impl EndedPods {
    /// Returns how long to wait before replacing a pod that terminated after running for `life`. There is no wait for a
    /// workload's first terminated pod, or for a pod that ran for at least `LIFE_MIN`.
    pub(crate) fn wait(&self, workload: &WorkloadKey, uid: Option<String>, life: Duration, now: Instant) -> Duration {
        let mut workloads = self.0.lock();
        let previous = workloads.get(workload);
        if let Some(previous) = previous
            && previous.uid == uid
        {
            return previous.replace_at.saturating_duration_since(now);
        }

        let failures = match previous {
            Some(previous) if life < LIFE_MIN => previous.failures + 1,
            _ => 0,
        };
        let wait = match failures {
            0 => Duration::ZERO,
            count => REPLACE_FIRST.saturating_mul(1 << (count - 1).min(10)).min(REPLACE_LAST),
        };
        workloads.insert(workload.clone(), Ended { uid, failures, replace_at: now + wait });
        wait
    }

    /// Forgets the terminated pod of a deleted workload.
    pub(crate) fn forget(&self, workload: &WorkloadKey) {
        self.0.lock().remove(workload);
    }
}

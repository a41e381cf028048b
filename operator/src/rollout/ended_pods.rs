//! Backoff for the replacement of pods that end again and again.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::model::workload::WorkloadKey;

/// A pod that ended after a shorter life than this counts as a failure of the node's containers.
const LIFE_MIN: Duration = Duration::from_mins(10);
/// First and longest wait before such a pod is replaced, after the second failure. The kubelet restarts containers like this, too.
const REPLACE_FIRST: Duration = Duration::from_secs(10);
const REPLACE_LAST: Duration = Duration::from_mins(5);

/// The pods that ended last, by node.
#[derive(Default)]
pub(crate) struct EndedPods(Mutex<HashMap<WorkloadKey, Ended>>);

struct Ended {
    uid: Option<String>,
    failures: u32,
    replace_at: Instant,
}

impl EndedPods {
    /// How long to wait before a pod is replaced that has ended after `life`. The first one is replaced at once.
    pub(crate) fn wait(&self, workload: &WorkloadKey, uid: Option<String>, life: Duration, now: Instant) -> Duration {
        let mut workloads = self.0.lock();
        let known = workloads.get(workload);
        if let Some(known) = known.filter(|known| known.uid == uid) {
            return known.replace_at.saturating_duration_since(now);
        }
        let failures = known.map_or(0, |before| before.failures + 1);
        let failures = if life < LIFE_MIN { failures } else { 0 };
        let wait = match failures {
            0 => Duration::ZERO,
            count => REPLACE_FIRST.saturating_mul(1 << (count - 1).min(10)).min(REPLACE_LAST),
        };
        workloads.insert(workload.clone(), Ended { uid, failures, replace_at: now + wait });
        wait
    }

    /// The node is gone.
    pub(crate) fn forget(&self, workload: &WorkloadKey) {
        self.0.lock().remove(workload);
    }
}

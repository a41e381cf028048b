//! The replication progress of a member, which only the leader observes.

use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft::metrics::RaftMetrics;
use serde::{Deserialize, Serialize};

use crate::types::type_config::{NodeId, TypeConfig};

/// Maximum number of log entries that a member may lack and still count as caught up, as a new voter must be. The
/// leader can send that many in one round trip.
pub(crate) const LAG_MAX: u64 = 64;

/// What the leader observes of another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// Time since the last reply, in milliseconds.
    pub(crate) silence_ms: Option<u64>,
    /// Number of log entries that the member lacks. `None` if that is unknown, or if it has stopped writing them.
    pub(crate) missing: Option<u64>,
}

impl Progress {
    pub(crate) fn of(id: NodeId, metrics: &RaftMetrics<TypeConfig>) -> Self {
        let acked = metrics.heartbeat.as_ref().and_then(|all| all.get(&id).copied().flatten());
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&id).copied().flatten());
        let last = metrics.last_log_index.unwrap_or(0);
        Self {
            silence_ms: acked.map(|acked| u64::try_from(acked.elapsed().as_millis()).unwrap_or(u64::MAX)),
            missing: matched.map(|matched| last.saturating_sub(matched.index())),
        }
    }

    /// Whether the last reply is at most `time` old.
    pub(crate) fn is_heard_within(&self, time: Duration) -> bool {
        self.silence_ms.is_some_and(|silence_ms| Duration::from_millis(silence_ms) <= time)
    }

    pub(crate) fn is_caught_up(&self) -> bool {
        self.missing.is_some_and(|missing| missing <= LAG_MAX)
    }
}

//! The performance data that members exchange. [`crate::election::performance`] evaluates it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::types::type_config::NodeId;

/// A member's performance problems. A member with a greater value ranks lower, and all releases must agree on this
/// order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Faults {
    pub(crate) has_slow_disk: bool,
    /// True if the weights that this validator sets do not count on the chain.
    pub(crate) is_inactive: bool,
}

impl Faults {
    /// Describes the faults for users, or returns `None` if there are none.
    pub(crate) fn describe(self) -> Option<&'static str> {
        match (self.has_slow_disk, self.is_inactive) {
            (true, true) => Some("its disk is slow, and its weights do not count on the chain"),
            (true, false) => Some("its disk is slow"),
            (false, true) => Some("its weights do not count on the chain"),
            (false, false) => None,
        }
    }
}

/// The members that have a fault.
pub(crate) type FaultTable = BTreeMap<NodeId, Faults>;

/// The number and total duration of a member's log flushes since it started. The duration includes any flush that is
/// still in progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Flushes {
    pub(crate) count: u64,
    pub(crate) time_us: u64,
}

impl Flushes {
    pub(crate) fn with_time(self, more: Duration) -> Self {
        Self { time_us: self.time_us.saturating_add(more.as_micros().try_into().unwrap_or(u64::MAX)), ..self }
    }

    /// Returns the mean duration of the flushes since `earlier`. If none has completed, returns how long the current
    /// flush has taken so far. Returns `None` if there was no flush, or if the member has restarted.
    pub(crate) fn mean_since(self, earlier: Self) -> Option<Duration> {
        let time_us = self.time_us.checked_sub(earlier.time_us)?;
        let count = self.count.checked_sub(earlier.count)?;
        (count > 0 || time_us > 0).then(|| Duration::from_micros(time_us / count.max(1)))
    }
}

/// The performance data that this member has received through heartbeats.
#[derive(Debug, Default)]
pub(crate) struct Performance {
    /// The members that perform badly, according to the most recent leader.
    pub(crate) faults: Mutex<FaultTable>,
    /// The flush counters from each member's last heartbeat reply, collected while this member leads.
    pub(crate) flushes: Mutex<BTreeMap<NodeId, Flushes>>,
}

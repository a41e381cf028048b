//! An unfinished request that a stopping submitter hands over to its successor, which may have a different journal.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::journal::{Entry, now_s};

/// Maximum age of an inherited request that a submitter still signs. It is long enough for a pod to be rescheduled, and
/// shorter than an epoch.
const AGE_MAX: Duration = Duration::from_mins(15);

/// A request without a final result, together with the extrinsics that were signed for it. It has the same JSON format
/// as a journal file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OpenRequest(pub(crate) Entry);

impl Entry {
    /// Returns whether the request is recent enough for a successor to sign it although no client is waiting for it.
    pub(crate) fn is_recent(&self) -> bool {
        now_s() < self.made_at_s.saturating_add(AGE_MAX.as_secs())
    }
}

//! Determines the holds that are in effect for a workload. Pure.
//!
//! [`crds::v1alpha1::hold`] describes the record that the plugin writes. Besides the holds in that record, a workload
//! waits for its data if its manifest asks for that, until the data has arrived.
//!
//! | Holds | Pod |
//! |---|---|
//! | None | Runs |
//! | Only holds with a placeholder | A [placeholder](crate::resources::placeholder) |
//! | Any other hold | None, as for a suspended workload |
//! | The record cannot be read | Keeps running, but is neither replaced nor created |

mod arrival;
mod legacy;
mod renewals;

use std::time::Duration;

use crds::v1alpha1::hold::{Hold, HoldReason, Holds};
use jiff::Timestamp;

pub(crate) use self::arrival::{is_requested, refers_to_gate};
pub(crate) use self::renewals::Renewals;
use crate::model::workload::Workload;
use crate::workload::observe::Observed;

/// The owner of the hold that only the manifest asks for.
const MANIFEST: &str = "its manifest";

/// The holds of a workload at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct HoldState {
    /// The holds that are in effect, sorted by their reason.
    pub(crate) holds: Vec<Hold>,
    /// The record to store, if the operator has something to add to it.
    pub(crate) next_record: Option<Holds>,
    /// The replica that was active last, unless it is the first.
    pub(crate) active_replica: Option<u8>,
    /// Why the record cannot be read, and how to fix that.
    pub(crate) unreadable: Option<String>,
    /// How long each hold that expires lasts without another renewal. Zero once it has expired.
    pub(crate) expires_in: Vec<(HoldReason, Duration)>,
}

impl HoldState {
    /// Computes the holds that are in effect. `has_gate` says that the ConfigMap exists for which an imported manifest
    /// waits.
    ///
    /// 1. Without a record, convert what an earlier release has left on the workload.
    /// 2. Record that the data has arrived, if there is evidence of that, and which replica is active.
    /// 3. Add the wait for data that only the manifest asks for.
    pub(crate) fn of(
        workload: &Workload,
        observed: &Observed,
        stored: Option<&Holds>,
        has_gate: bool,
        now: Timestamp,
    ) -> Self {
        let is_requested = is_requested(workload);
        let has_evidence = is_requested && (has_gate || arrival::has_run(workload, observed));
        let mut record = match stored {
            Some(stored) => stored.clone(),
            None => legacy::convert(workload, has_gate, is_requested && !has_evidence, now),
        };

        // A stored wait holds whatever the evidence, which may be left over from an earlier migration.
        let has_stored_wait = record.get(HoldReason::WaitingForData).is_some();
        if has_evidence && !has_stored_wait {
            record.has_arrived = true;
        }
        if let Some(number) = workload.active_replica {
            record.active_replica = if number > 0 { Some(number) } else { None };
        }
        let has_changed = record != stored.cloned().unwrap_or_default();
        let next_record = if has_changed { Some(record.clone()) } else { None };

        if is_requested && !record.has_arrived && !has_stored_wait {
            record.insert(Hold::new(HoldReason::WaitingForData, String::new(), MANIFEST.into(), workload.created));
        }
        record.holds.sort_by_key(|hold| hold.reason);
        Self { holds: record.holds, next_record, active_replica: record.active_replica, ..Self::default() }
    }

    pub(crate) fn get(&self, reason: HoldReason) -> Option<&Hold> {
        self.holds.iter().find(|hold| hold.reason == reason)
    }

    /// Returns whether the workload must have no pod at all.
    pub(crate) fn forbid_pod(&self) -> bool {
        self.holds.iter().any(|hold| !hold.reason.has_placeholder())
    }

    /// Returns the placeholder that the workload must have instead of its pod. The first is the strictest.
    pub(crate) fn placeholder(&self) -> Option<HoldReason> {
        if self.forbid_pod() {
            return None;
        }
        self.holds.first().map(|hold| hold.reason)
    }
}

//! Measures how long a backup or a shell has not renewed its hold.
//!
//! The command runs on another machine, whose clock cannot be trusted. The operator therefore notes when it saw each
//! renewal. After a restart of the operator, every hold lasts for the full time again.

use std::collections::HashMap;
use std::time::Duration;

use crds::v1alpha1::hold::{EXPIRY, Hold, HoldReason};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::model::workload::WorkloadKey;

/// The last renewal of each hold that expires.
#[derive(Default)]
pub(crate) struct Renewals(Mutex<HashMap<WorkloadKey, Vec<Renewal>>>);

struct Renewal {
    id: String,
    count: u64,
    seen: Instant,
}

impl Renewals {
    /// Returns how long each of a workload's holds that expire lasts without another renewal.
    pub(crate) fn expires_in(
        &self,
        workload: &WorkloadKey,
        holds: &[Hold],
        now: Instant,
    ) -> Vec<(HoldReason, Duration)> {
        let mut renewals = self.0.lock();
        let before = renewals.remove(workload).unwrap_or_default();
        let mut times = Vec::new();
        for hold in holds.iter().filter(|hold| hold.reason.expires()) {
            let last = before.iter().find(|last| last.id == hold.id && last.count == hold.renewals);
            let seen = last.map_or(now, |last| last.seen);
            let renewal = Renewal { id: hold.id.clone(), count: hold.renewals, seen };
            renewals.entry(workload.clone()).or_default().push(renewal);
            times.push((hold.reason, (seen + EXPIRY).saturating_duration_since(now)));
        }
        times
    }

    /// Forgets the holds of a deleted workload.
    pub(crate) fn forget(&self, workload: &WorkloadKey) {
        self.0.lock().remove(workload);
    }
}

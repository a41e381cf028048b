//! Measures how long a backup has not renewed its hold.
//!
//! The backup runs on another machine, whose clock cannot be trusted. The operator therefore notes when it saw each
//! renewal. After a restart of the operator, every hold lasts for the full time again.

use std::collections::HashMap;
use std::time::Duration;

use crds::v1alpha1::hold::{BACKUP_EXPIRY, Hold};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::model::workload::WorkloadKey;

/// The last renewal of each backup's hold.
#[derive(Default)]
pub(crate) struct Renewals(Mutex<HashMap<WorkloadKey, Renewal>>);

struct Renewal {
    id: String,
    count: u64,
    seen: Instant,
}

impl Renewals {
    /// Returns how long the hold of a workload's backup lasts without another renewal, or `None` without such a hold.
    pub(crate) fn expires_in(&self, workload: &WorkloadKey, hold: Option<&Hold>, now: Instant) -> Option<Duration> {
        let mut renewals = self.0.lock();
        let last = renewals.remove(workload);
        let hold = hold?;
        let seen = match last {
            Some(last) if last.id == hold.id && last.count == hold.renewals => last.seen,
            _ => now,
        };
        renewals.insert(workload.clone(), Renewal { id: hold.id.clone(), count: hold.renewals, seen });
        Some((seen + BACKUP_EXPIRY).saturating_duration_since(now))
    }

    /// Forgets the hold of a deleted workload.
    pub(crate) fn forget(&self, workload: &WorkloadKey) {
        self.0.lock().remove(workload);
    }
}

//! Detects whether a signing Lease has expired, without relying only on its holder's clock.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::model::replicas::LeaseState;
use crate::model::workload::WorkloadKey;

/// A healthy sidecar renews its Lease at least this often.
const RENEWED_WITHIN: Duration = Duration::from_secs(20);
/// Maximum time between two reads of a Lease that counts towards its expiry. A longer gap may be an API server outage,
/// during which nobody could renew.
const GAP_MAX: Duration = Duration::from_secs(5);

/// Tracks how long the signing Lease has gone unrenewed, for each pod whose Kubernetes node may have failed.
#[derive(Default)]
pub(crate) struct Leases(Mutex<HashMap<WorkloadKey, Sighting>>);

struct Sighting {
    version: Option<String>,
    last_read: Instant,
    unchanged_for: Duration,
    /// Whether the operator itself wrote this version, when it released the Lease on behalf of the holder.
    is_released: bool,
}

impl Leases {
    /// Records a read of a workload's Lease, and returns the Lease's state.
    pub(crate) fn observe(&self, workload: &WorkloadKey, lease: Option<&Lease>, now: Timestamp) -> LeaseState {
        let version = lease.and_then(kube::ResourceExt::resource_version);
        let mut sightings = self.0.lock();
        let before = sightings.remove(workload).filter(|before| before.version == version);
        let is_released = before.as_ref().is_some_and(|before| before.is_released);
        let unchanged_for =
            before.map_or(Duration::ZERO, |before| before.unchanged_for + before.last_read.elapsed().min(GAP_MAX));
        sightings.insert(
            workload.clone(),
            Sighting { version: version.clone(), last_read: Instant::now(), unchanged_for, is_released },
        );

        let spec = lease.and_then(|lease| lease.spec.clone()).unwrap_or_default();
        let duration = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let age = spec.renew_time.and_then(|time| Duration::try_from(now.duration_since(time.0)).ok());
        let age = age.unwrap_or_default().max(unchanged_for);
        LeaseState {
            object: lease.map(Lease::name_any).zip(version),
            has_holder: spec.holder_identity.is_some_and(|holder| !holder.is_empty()),
            is_released,
            is_expired: unchanged_for >= RENEWED_WITHIN && age.as_secs() >= duration.unwrap_or_default(),
        }
    }

    /// Records the resource version that the operator wrote when it released the Lease. That write is not a renewal, so
    /// the wait does not restart if the next step of the failover fails.
    pub(crate) fn note_release(&self, workload: &WorkloadKey, version: String) {
        if let Some(sighting) = self.0.lock().get_mut(workload) {
            sighting.version = Some(version);
            sighting.is_released = true;
        }
    }

    /// Stops tracking a workload's Lease, when its pod is no longer suspected to be lost.
    pub(crate) fn forget(&self, workload: &WorkloadKey) {
        self.0.lock().remove(workload);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::key;

    /// Returns the second at which a Lease counts as expired, if it is read at the given intervals.
    async fn expires_after(
        renewed_at: i64,
        gaps: impl IntoIterator<Item = u64>,
        version: fn(u64) -> u64,
    ) -> Option<u64> {
        let (leases, mut second) = (Leases::default(), 0);
        let at = |second: i64| Timestamp::from_second(1000 + second).unwrap();
        for gap in gaps {
            let renewed = format!("{:.6}", at(renewed_at));
            let spec = json!({ "holderIdentity": "a", "leaseDurationSeconds": 30, "renewTime": renewed });
            let lease =
                json!({ "metadata": { "name": "l", "resourceVersion": version(second).to_string() }, "spec": spec });
            let lease = serde_json::from_value(lease).unwrap();
            if leases.observe(&key(), Some(&lease), at(second.cast_signed())).is_expired {
                return Some(second);
            }
            tokio::time::advance(Duration::from_secs(gap)).await;
            second += gap;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn lease_expires_whatever_the_clock_of_its_holder_says() {
        assert_eq!(expires_after(-6, [2; 50], |_| 1).await, Some(24));
        assert_eq!(expires_after(-900, [2; 50], |_| 1).await, Some(20), "its clock is behind");
        assert_eq!(expires_after(900, [2; 50], |_| 1).await, Some(30), "its clock is ahead");
        assert_eq!(expires_after(-900, [2; 50], |second| second / 18).await, None, "it renews");
    }

    #[tokio::test(start_paused = true)]
    async fn outage_of_the_api_server_does_not_count() {
        assert_eq!(expires_after(0, [2, 600, 2, 2, 2], |_| 1).await, None);
    }
}

//! Rate-limits an action per Network.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Minimum time between two reconciles of a Network. A burst of workload changes causes two reconciles: one
/// immediately, and one after this interval.
pub(crate) const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);

/// Limits how often an action runs for each Network, by recording when the action last started.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<HashMap<String, Instant>>);

impl Throttle {
    /// Records that the action starts now. If less than `interval` has passed since the last start, returns the
    /// remaining wait as the error instead.
    pub(crate) fn begin(&self, network: &str, interval: Duration, now: Instant) -> Result<(), Duration> {
        let mut begun = self.0.lock();
        let since = begun.get(network).map_or(interval, |last| now.saturating_duration_since(*last));
        if since < interval {
            return Err(interval.saturating_sub(since));
        }
        begun.insert(network.to_owned(), now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constant_changes_do_not_starve_a_network() {
        let (reconcile_throttle, start) = (Throttle::default(), Instant::now());
        let changes = (0..40_u32).map(|count| start + Duration::from_millis(50) * count);
        let reconciles = changes.filter(|now| reconcile_throttle.begin("a", RECONCILE_INTERVAL, *now).is_ok()).count();
        assert_eq!(reconciles, 4, "two a second");
    }
}

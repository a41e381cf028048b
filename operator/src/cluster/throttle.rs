//! Limits how often something is done for each Network.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Shortest time between two reconciles of a Network. A burst of changes of its nodes causes two: one at once, and one
/// later.
pub(crate) const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);

/// When something was last done for each Network.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<HashMap<String, Instant>>);

impl Throttle {
    /// Begins, or returns when it may begin.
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

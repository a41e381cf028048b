//! Limits each caller's request rate.
//!
//! `sidecar_peer::limits::Buckets` uses the same algorithm, but with one rate for all keys and no debt beyond the
//! burst. Here each caller has its own rate, which can change with the chain, and a large request is charged
//! afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Burst allowance: after a pause, a caller can send this much time's worth of requests at once.
const BURST: Duration = Duration::from_secs(1);

/// Number of tracked callers at which the callers without debt are dropped.
const CALLERS_MAX: usize = 1024;

/// A rate limiter. For each caller, it stores the time by which the permitted rate covers all requests so far.
#[derive(Debug, Default)]
pub(crate) struct Rates(Mutex<BTreeMap<Arc<str>, Instant>>);

impl Rates {
    /// Counts a request against a caller's rate limit. Returns `false`, and counts nothing, if the caller is over the
    /// limit.
    pub(crate) fn count(&self, caller: &Arc<str>, per_second: u32) -> bool {
        self.add(caller, 1, per_second, |due, now| due <= now + BURST)
    }

    /// Waits until the caller is within its rate limit, and then counts a request.
    pub(crate) async fn wait(&self, caller: &Arc<str>, per_second: u32) {
        while !self.count(caller, per_second) {
            sleep(Duration::from_secs(1) / per_second.max(1)).await;
        }
    }

    /// Charges `steps` extra requests for a request that was already admitted. This delays the caller's next requests.
    pub(crate) fn count_steps(&self, caller: &Arc<str>, steps: u32, per_second: u32) {
        self.add(caller, steps, per_second, |_, _| true);
    }

    fn add(&self, caller: &Arc<str>, steps: u32, per_second: u32, may: fn(Instant, Instant) -> bool) -> bool {
        let (now, mut all) = (Instant::now(), self.0.lock());
        let cost = Duration::from_secs(1) * steps / per_second.max(1);
        let due = all.get(caller).map_or(now, |due| now.max(*due)) + cost;
        if !may(due, now) {
            return false;
        }
        if all.len() >= CALLERS_MAX && !all.contains_key(caller) {
            all.retain(|_, due| *due > now);
        }
        all.insert(caller.clone(), due);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn caller_has_a_burst_and_then_the_rate() {
        let (rates, caller, other) = (Rates::default(), "a".into(), "b".into());
        let count = |caller| (0..100).filter(|_| rates.count(caller, 10)).count();
        assert_eq!((count(&caller), count(&caller), count(&other)), (10, 0, 10));
        tokio::time::advance(Duration::from_millis(350)).await;
        assert_eq!(count(&caller), 3);
        tokio::time::advance(Duration::from_mins(1)).await;
        assert_eq!(count(&caller), 10);
        tokio::time::advance(Duration::from_mins(1)).await;
        rates.count_steps(&caller, 20, 10);
        assert_eq!(count(&caller), 0);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(count(&caller), 10);
        for name in 0..2 * CALLERS_MAX {
            tokio::time::advance(Duration::from_secs(1)).await;
            assert!(rates.count(&name.to_string().into(), 10));
        }
        assert!(rates.0.lock().len() <= CALLERS_MAX);
    }
}

//! Retries requests that exceed the caller's rate limit. etcd clients do not retry after "too many requests", not even
//! to release a lock.
//!
//! Only the member knows the limit and the cost of each request, so the forwarder simply resends a refused request.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use crate::protocol::calls::RATE_WAIT_MAX;
use crate::protocol::errors::is_above_rate;

/// Maximum number of rate-limited requests that are retried concurrently. Over a slow link, several are needed to reach
/// the permitted rate.
const REPEATED_MAX: usize = 8;

/// Initial pause between retries of a rate-limited request. All concurrent retries together then run somewhat faster
/// than a miner's default limit of 50 requests per second.
const PAUSE: Duration = Duration::from_millis(100);

/// Maximum pause between retries, up to which the pause doubles while the member admits no request. A large request can
/// use up the caller's rate for many seconds, and the member reads each retry in full.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Pause before an urgent request is retried: the interval between two requests at a miner's default rate.
const URGENT_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    /// The request is retried in its turn, for at most this long.
    Normal(Duration),
    /// The request is retried without waiting behind other requests.
    Urgent,
}

/// A first-in, first-out queue of the requests that a member has refused because of the caller's rate limit.
pub(super) struct RateQueue {
    places: Semaphore,
    /// Number of normal requests that have succeeded.
    admitted: AtomicU64,
}

impl Default for RateQueue {
    fn default() -> Self {
        Self { places: Semaphore::new(REPEATED_MAX), admitted: AtomicU64::new(0) }
    }
}

impl RateQueue {
    /// Sends a request until the member admits it. If that takes too long after `start`, returns the last refusal.
    pub(super) async fn send<T, F: Future<Output = Result<T, Status>>>(
        &self,
        start: Instant,
        priority: Priority,
        send: impl Fn() -> F,
    ) -> Result<T, Status> {
        let deadline = match priority {
            Priority::Normal(wait) => start + wait,
            Priority::Urgent => start + RATE_WAIT_MAX,
        };
        let mut place = None;
        let mut pause = PAUSE;
        loop {
            let refusal = match send().await {
                Err(error) if is_above_rate(&error) && Instant::now() < deadline => error,
                result => {
                    if result.is_ok() && priority != Priority::Urgent {
                        self.admitted.fetch_add(1, Ordering::Relaxed);
                    }
                    return result;
                }
            };
            let turn = async {
                match (priority, &place) {
                    (Priority::Urgent, _) => sleep(URGENT_PAUSE).await,
                    (Priority::Normal(_), Some(_)) => {
                        let admitted = self.admitted.load(Ordering::Relaxed);
                        sleep(pause).await;
                        // A request that backed off while others are admitted would be overtaken until it fails.
                        let is_in_debt = self.admitted.load(Ordering::Relaxed) == admitted;
                        pause = if is_in_debt { PAUSE_MAX.min(pause * 2) } else { PAUSE };
                    }
                    (Priority::Normal(_), None) => place = self.places.acquire().await.ok(),
                }
            };
            if timeout_at(deadline, turn).await.is_err() {
                return Err(refusal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use sidecar_consensus::RequestError;

    use super::*;
    use crate::protocol::errors::failure;

    #[tokio::test(start_paused = true)]
    async fn long_debt_costs_few_repetitions() {
        let (start, count) = (Instant::now(), Cell::new(0));
        let send = || async {
            count.set(count.get() + 1);
            if start.elapsed() < Duration::from_secs(15) { Err(failure(RequestError::TooManyRequests)) } else { Ok(()) }
        };
        RateQueue::default().send(start, Priority::Normal(RATE_WAIT_MAX), send).await.unwrap();
        assert!(count.get() < 15, "{}", count.get());
    }
}

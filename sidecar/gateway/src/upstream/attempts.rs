//! Decides whether and when a failed call is retried. This module does no I/O.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sidecar_transport::budget::{PAUSE_MAX, PAUSE_MIN};
use tokio::time::Instant;

use super::{CallError, QUEUE_TIMEOUT};
use crate::origin::Origin;

/// Maximum number of attempts that a rate limit may refuse, for a call with a deadline.
const REFUSED_SENDS_MAX: u32 = 5;

/// Maximum number of attempts for a call that is refused as too expensive and has a deadline. The endpoint's allowance
/// may refill, but some calls are never accepted.
const EXPENSIVE_SENDS_MAX: u32 = 4;
/// Maximum number of attempts for a call that is refused as too expensive and has no deadline. Twenty attempts take 15
/// minutes, three times as long as the SDKs wait.
const EXPENSIVE_SENDS_MAX_WITHOUT_LIMIT: u32 = 20;

/// Maximum backoff after a call is refused as too expensive, unless the endpoint asks for a longer pause.
const EXPENSIVE_PAUSE_MAX: Duration = Duration::from_mins(1);

/// Maximum number of lost connections, and of timeouts, for one read. They are limited because the read itself may be
/// the cause.
const LOSSES_MAX: u32 = 3;

/// Maximum number of times that the endpoint may close the connection with code 1008 during one read. An exhausted
/// rate-limit window causes several such closes in a row.
const CLOSES_MAX: u32 = 10;

/// Range of waiting times during which a sidecar's read may overtake other reads in the queue. A sidecar abandons a
/// read after 45 s, and stops using the gateway after 15 minutes without a metagraph. The initial wait tells the
/// sidecar that the rate limit is tight, so that it reads less often.
const OVERDUE: Range<Duration> = Duration::from_secs(25)..Duration::from_secs(45);

/// The retry state of one call.
#[derive(Default)]
pub(crate) struct Attempts {
    /// When the call stops waiting for the budget. Set only for callers that receive errors.
    pub(super) deadline: Option<Instant>,
    /// The period during which the call overtakes other reads.
    pub(super) overdue: Option<Range<Instant>>,
    refusals: u32,
    expensive: u32,
    closes: u32,
    losses: u32,
    timeouts: u32,
}

impl Attempts {
    pub(crate) fn new(origin: &Origin, now: Instant) -> Self {
        let overdue = origin.follows_finality.load(Ordering::Relaxed).then(|| now + OVERDUE.start..now + OVERDUE.end);
        Self { deadline: origin.gets_errors().then_some(now + QUEUE_TIMEOUT), overdue, ..Self::default() }
    }

    /// Returns whether the call has failed so often that it may itself be the cause. Such a call must not delay other
    /// calls.
    pub(crate) fn is_suspect(&self) -> bool {
        self.refusals + self.expensive + self.closes + self.losses + self.timeouts >= 2
    }

    /// Records a failure. Returns the delay before the next attempt, or `None` if the call must not be retried.
    pub(crate) fn pause_after(&mut self, error: &CallError, now: Instant) -> Option<Duration> {
        let has_limit = self.deadline.is_some();
        let (count, max) = match error {
            CallError::Node(_) => return None,
            CallError::NotExecuted(_) => (&mut self.refusals, if has_limit { REFUSED_SENDS_MAX } else { u32::MAX }),
            CallError::TooExpensive(..) if has_limit => (&mut self.expensive, EXPENSIVE_SENDS_MAX),
            CallError::TooExpensive(..) => (&mut self.expensive, EXPENSIVE_SENDS_MAX_WITHOUT_LIMIT),
            CallError::Closed(_) => (&mut self.closes, CLOSES_MAX),
            CallError::Lost(_) => (&mut self.losses, LOSSES_MAX),
            CallError::Timeout => (&mut self.timeouts, if has_limit { 1 } else { LOSSES_MAX }),
        };
        *count += 1;
        if *count >= max {
            return None;
        }
        // Only a call that is too expensive needs its own delay. Other refusals have already paused the whole budget.
        let mut pause = Duration::ZERO;
        if let CallError::TooExpensive(_, asked) = error {
            let backoff = (PAUSE_MIN * 2_u32.pow(*count - 1)).min(EXPENSIVE_PAUSE_MAX);
            pause = asked.unwrap_or_default().clamp(backoff, PAUSE_MAX);
        }
        self.deadline.is_none_or(|deadline| now + pause < deadline).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::error;

    /// Returns how many times a call is sent if it always fails with `error`, up to 100.
    fn sends(error: &CallError, gets_errors: bool) -> usize {
        let origin = Origin { hangup: (!gets_errors).then(Arc::default), ..Origin::with_errors([10, 0, 0, 1].into()) };
        let now = Instant::now();
        let mut attempts = Attempts::new(&origin, now);
        1 + std::iter::from_fn(|| attempts.pause_after(error, now)).take(99).count()
    }

    #[test]
    fn only_a_rate_limit_never_ends_a_read_on_a_websocket() {
        for (error, with_errors, on_websocket) in [
            (CallError::Node(error::busy("")), 1, 1),
            (CallError::NotExecuted(error::busy("")), 5, 100),
            (CallError::TooExpensive(error::busy(""), None), 4, 20),
            (CallError::TooExpensive(error::busy(""), Some(Duration::MAX)), 1, 20),
            (CallError::Closed(String::new()), 10, 10),
            (CallError::Lost(String::new()), 3, 3),
            (CallError::Timeout, 1, 3),
        ] {
            assert_eq!((sends(&error, true), sends(&error, false)), (with_errors, on_websocket), "{error:?}");
        }
    }
}

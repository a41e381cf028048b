//! Adapts the size of batched reads to what the endpoint accepts. This module does no I/O.
//!
//! Public endpoints have an unpublished limit on storage work, and a proxy may not support `state_queryStorageAt`.
//! Failures therefore shrink the batches step by step: first the forecast is disabled, and then the number of keys is
//! halved. Each minute without a failure reverses one step.

use std::time::Duration;

use jsonrpsee::types::error::METHOD_NOT_FOUND_CODE;
use tokio::time::Instant;

use super::read::KEYS_MAX;
use crate::upstream::CallError;

/// Time without a failed batch after which the batch size limit is raised by one step. If the larger batch fails, it
/// costs only one call.
const RECOVERY: Duration = Duration::from_mins(1);

pub(super) struct BatchLimit {
    /// Maximum number of keys in a batch.
    pub(super) keys: usize,
    /// Whether batches also prefetch storage keys that clients are predicted to read next.
    pub(super) has_forecast: bool,
    last_has_failed: bool,
    changed_at: Instant,
}

/// The size of a batch that was sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct BatchSize {
    pub(super) keys: usize,
    pub(super) has_forecast: bool,
}

impl BatchLimit {
    pub(super) fn new(now: Instant) -> Self {
        Self { keys: KEYS_MAX, has_forecast: true, last_has_failed: false, changed_at: now }
    }

    pub(super) fn recover(&mut self, now: Instant) {
        while !self.has_forecast && now >= self.changed_at + RECOVERY {
            self.has_forecast = self.keys == KEYS_MAX;
            self.keys = (2 * self.keys).min(KEYS_MAX);
            self.changed_at += RECOVERY;
        }
    }

    pub(super) fn record_success(&mut self) {
        self.last_has_failed = false;
    }

    /// Records a failed batch. `error` is `None` if the call succeeded but its result did not contain the values.
    pub(super) fn record_failure(&mut self, batch_size: BatchSize, error: Option<&CallError>, now: Instant) {
        let keys = match error {
            // The rate limit counts calls regardless of their size, so a smaller batch would not help.
            Some(CallError::NotExecuted(_)) => return,
            Some(CallError::Node(error)) if error.code() == METHOD_NOT_FOUND_CODE => 1,
            // Tolerate one failure, so that one client's bad key or block does not stop batching for everyone.
            _ if !self.last_has_failed && !matches!(error, Some(CallError::TooExpensive(..))) => {
                self.last_has_failed = true;
                return;
            }
            _ if batch_size.has_forecast => self.keys,
            _ => batch_size.keys / 2,
        };
        *self = Self { keys: keys.clamp(1, self.keys), has_forecast: false, last_has_failed: true, changed_at: now };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error;

    fn fail(limit: &mut BatchLimit, error: Option<&CallError>, now: Instant) -> (usize, bool) {
        limit.record_failure(BatchSize { keys: limit.keys.min(20), has_forecast: limit.has_forecast }, error, now);
        (limit.keys, limit.has_forecast)
    }

    #[test]
    fn refusals_lead_to_single_reads_and_quiet_minutes_lead_back() {
        let (start, refusal) = (Instant::now(), CallError::TooExpensive(error::busy(""), None));
        let mut limit = BatchLimit::new(start);
        let down = [(); 6].map(|()| fail(&mut limit, Some(&refusal), start));
        assert_eq!(down, [256, 10, 5, 2, 1, 1].map(|keys| (keys, false)));
        let up = [1, 2, 8, 9].map(|minutes| {
            limit.recover(start + minutes * RECOVERY);
            (limit.keys, limit.has_forecast)
        });
        assert_eq!(up, [(2, false), (4, false), (256, false), (256, true)]);
    }

    #[test]
    fn other_failures_count_from_the_second_one_in_a_row() {
        let now = Instant::now();
        let mut limit = BatchLimit::new(now);
        fail(&mut limit, None, now);
        limit.record_success();
        assert_eq!([(); 2].map(|()| fail(&mut limit, None, now)), [(256, true), (256, false)]);
    }
}

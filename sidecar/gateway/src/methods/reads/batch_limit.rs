//! How much the gateway joins. The code is pure.
//!
//! Public endpoints have a budget for storage work whose size is unknown, and a proxy may lack the method. So each failure
//! takes one step towards single reads: first the forecast goes, and then half of the keys. Each quiet minute takes a step back.

use std::time::Duration;

use jsonrpsee::types::error::METHOD_NOT_FOUND_CODE;
use tokio::time::Instant;

use super::read::KEYS_MAX;
use crate::upstream::CallError;

/// Time without a failure after which the next larger call is tried. A failure costs one call.
const RECOVERY: Duration = Duration::from_mins(1);

pub(super) struct BatchLimit {
    /// Maximum number of keys in a joined call.
    pub(super) keys: usize,
    /// Whether keys are added that nobody has asked for yet.
    pub(super) has_forecast: bool,
    last_has_failed: bool,
    changed_at: Instant,
}

/// The size of a joined call.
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

    /// `None` stands for a result without the values.
    pub(super) fn record_failure(&mut self, batch_size: BatchSize, error: Option<&CallError>, now: Instant) {
        let keys = match error {
            // The rate limit counts calls, whatever their size.
            Some(CallError::NotExecuted(_)) => return,
            Some(CallError::Node(error)) if error.code() == METHOD_NOT_FOUND_CODE => 1,
            // One bad key or block of a client must not end the joining for all.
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

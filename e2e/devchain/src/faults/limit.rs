//! Rate limits: each client's budget, and the ways in which real endpoints refuse requests.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use jsonrpsee::types::ErrorObjectOwned;
use serde_json::json;

use super::RateLimit;

/// Error code of public endpoints for too many requests.
pub(super) const TOO_MANY_REQUESTS: i32 = -32005;

/// Error code of public endpoints for too many storage reads.
pub(super) const TOO_MUCH_STORAGE_WORK: i32 = -32004;

/// Error code of some providers for too many requests.
pub(super) const PROVIDER_LIMIT: i32 = -32029;

/// Error code of a node with `--rpc-rate-limit`.
pub(super) const NODE_LIMIT: i32 = -32999;

/// WebSocket close code of an endpoint that hangs up instead of answering with an error.
pub(super) const POLICY_VIOLATION: i32 = 1008;

/// Default length of a rolling window.
const WINDOW_S: u32 = 60;

/// Work that a limit may count.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Work {
    /// An HTTP request, which may open a WebSocket. Only a proxy in front of a node counts it.
    Http,
    /// A JSON-RPC message with a number of calls.
    Message { calls: usize, is_websocket: bool },
    /// A number of storage keys.
    Keys(usize),
}

impl Work {
    /// Cost of the work for a limit with this error code.
    pub(super) fn cost(self, code: i32) -> u32 {
        let cost = match self {
            Self::Http => usize::from(code != NODE_LIMIT && code != POLICY_VIOLATION),
            Self::Message { calls, .. } if code == NODE_LIMIT => calls,
            Self::Message { is_websocket, .. } => usize::from(is_websocket),
            Self::Keys(keys) => keys,
        };
        u32::try_from(cost).unwrap_or(u32::MAX)
    }
}

/// The part of its limit that a client has used.
pub(super) struct Budget {
    /// Time of the last refill.
    since: Instant,
    used: f64,
    /// Time and cost of the work in the rolling window.
    window: VecDeque<(Instant, u32)>,
    /// End of the pause after the window was full.
    paused_until: Instant,
}

impl Budget {
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, used: 0.0, window: VecDeque::new(), paused_until: now }
    }

    /// Whether the client has used nothing for a minute.
    pub(super) fn is_idle(&self, now: Instant) -> bool {
        now.duration_since(self.since) >= Duration::from_mins(1)
    }

    /// Pays for work if enough is left. Refused work costs nothing.
    pub(super) fn spend(&mut self, limit: &RateLimit, cost: u32, now: Instant) -> bool {
        if let Some(allowed) = limit.per_window {
            return cost == 0 || self.spend_in_window(limit, allowed, cost, now);
        }
        let passed = now.duration_since(self.since).as_secs_f64();
        if limit.burst.is_some() {
            self.since = now;
            self.used = (self.used - passed * f64::from(limit.per_second)).max(0.0);
        } else if passed >= 1.0 {
            *self = Self::new(now);
        }
        let used = self.used + f64::from(cost);
        let fits = used <= f64::from(limit.burst.unwrap_or(limit.per_second));
        if fits {
            self.used = used;
        }
        fits
    }

    fn spend_in_window(&mut self, limit: &RateLimit, allowed: u32, cost: u32, now: Instant) -> bool {
        self.since = now;
        if now < self.paused_until {
            return false;
        }
        let length = Duration::from_secs(limit.window_s.unwrap_or(WINDOW_S).into());
        self.window.retain(|(at, _)| now.duration_since(*at) < length);
        let used = self.window.iter().map(|(_, cost)| *cost).fold(cost, u32::saturating_add);
        if used > allowed {
            self.paused_until = now + Duration::from_secs(limit.retry_after.unwrap_or(0).into());
            return false;
        }
        self.window.push_back((now, cost));
        true
    }
}

/// A request that exceeds a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(super) code: i32,
    pub(super) per_second: u32,
    pub(super) per_window: Option<u32>,
    pub(super) retry_after: Option<u32>,
}

impl Refusal {
    /// The pause for the header `Retry-After`.
    pub(crate) fn pause_seconds(self) -> u32 {
        self.retry_after.unwrap_or(1)
    }

    /// Whether a WebSocket is closed, and gets no error.
    pub(crate) fn closes(self) -> bool {
        self.code == POLICY_VIOLATION
    }

    /// The text of the error. Clients recognise those of the codes -32004 and -32999.
    pub(crate) fn message(self) -> String {
        match self.code {
            TOO_MUCH_STORAGE_WORK => "Storage work rate limit exceeded".into(),
            NODE_LIMIT => "RPC rate limit exceeded".into(),
            _ => match self.per_window {
                Some(allowed) => format!("Too many requests: the limit is {allowed} per window"),
                None => format!("Too many requests: the limit is {} per second", self.per_second),
            },
        }
    }

    /// The refusal as a JSON-RPC error.
    pub(crate) fn error(self) -> ErrorObjectOwned {
        let names_pause = self.retry_after.is_some() || self.code == TOO_MUCH_STORAGE_WORK;
        let data = names_pause.then(|| json!({ "retry_after": self.pause_seconds() }));
        ErrorObjectOwned::owned(self.code, self.message(), data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Number of requests that pass at each of the times, in milliseconds.
    fn passed<const N: usize>(limit: &RateLimit, times: [u64; N]) -> [usize; N] {
        let start = Instant::now();
        let mut budget = Budget::new(start);
        times.map(|ms| (0..100).filter(|_| budget.spend(limit, 1, start + Duration::from_millis(ms))).count())
    }

    #[test]
    fn each_second_has_its_own_count() {
        let limit = RateLimit { per_second: 3, ..RateLimit::default() };
        assert_eq!(passed(&limit, [0, 999, 1000, 9000]), [3, 0, 3, 3]);
    }

    #[test]
    fn burst_is_refilled_at_the_rate() {
        let limit = RateLimit { per_second: 48, burst: Some(20), ..RateLimit::default() };
        assert_eq!(passed(&limit, [0, 250, 500, 9000]), [20, 12, 12, 20]);
    }

    #[test]
    fn window_rolls_and_its_pause_refuses_all() {
        let mut limit = RateLimit { per_window: Some(7), window_s: Some(2), ..RateLimit::default() };
        assert_eq!(passed(&limit, [0, 1999, 2000, 3000]), [7, 0, 7, 0]);
        limit.retry_after = Some(5);
        assert_eq!(passed(&limit, [0, 2000, 4999, 5000]), [7, 0, 0, 7]);
    }
}

//! Estimates the rate at which an endpoint accepts calls. This module does no I/O, and takes the time as an argument.
//!
//! Endpoints do not publish their exact limits, and they also refuse calls when they are overloaded or when other
//! processes share the IP address. A single refusal therefore only causes a pause. If refusals repeat under load, the
//! budget becomes a token bucket. Its rate drops with each such refusal, holds for a while, grows again in case the
//! limit was raised, and eventually expires.
//!
//! How the rate is estimated depends on what a refusal costs:
//!
//! - An error response costs only a second, so the budget searches for the limit in steps, like TCP's congestion
//!   window.
//! - A long pause or a closed connection delays weights. Such limits count calls per time window, so the budget counts
//!   them too, stays below that number, and only rarely tries a higher rate.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// A rate just below the documented limit of public endpoints, in calls per second.
const PUBLIC_RATE: f64 = 1.0 / 1.05;

/// Parameters for how far the call rate drops after a rate-limit error, and how fast it recovers.
#[derive(Debug, Clone, Copy)]
struct Tuning {
    /// Minimum rate, in calls per second. Between pauses, even an endpoint that refuses every call is tried at this
    /// rate.
    rate_min: f64,
    /// Maximum rate immediately after a rate-limit error, in calls per second.
    restart_max: f64,
    /// How long the lowered rate stays constant after the first rate-limit error, before it grows again.
    first_hold: Duration,
    /// Minimum time for which the lowered rate stays constant after each later error.
    hold: Duration,
    /// Maximum time for which the lowered rate stays constant.
    hold_max: Duration,
    /// Calls per second that each accepted call adds to the rate. Under full load, 0.02 raises any rate by 2 % per
    /// second.
    increase: f64,
    /// How long an estimated rate is kept after its hold time ends. The configured rate then applies again.
    forget_after: Duration,
    /// Whether a single refusal already lowers the rate for a short time.
    slows_at_once: bool,
}

/// Tuning for a gateway, which retries refused calls and needs the endpoint's full limit. Its first estimate only
/// reflects the burst size, so the rate grows straight away until the next error.
const GATEWAY: Tuning = Tuning {
    rate_min: 0.2,
    restart_max: f64::INFINITY,
    first_hold: Duration::ZERO,
    hold: Duration::from_mins(4),
    hold_max: Duration::from_mins(32),
    increase: 0.02,
    forget_after: Duration::from_mins(5),
    slows_at_once: false,
};

/// Tuning for a client, where one refusal fails a whole connection attempt or refresh. The client stays just below the
/// public limit for long enough to complete those. It never goes lower, because its submissions wait in the same queue
/// as its other calls.
const CLIENT: Tuning = Tuning {
    rate_min: PUBLIC_RATE,
    restart_max: PUBLIC_RATE,
    first_hold: Duration::from_secs(30),
    hold: Duration::from_secs(30),
    hold_max: Duration::from_secs(30),
    increase: 0.1,
    forget_after: Duration::from_secs(90),
    slows_at_once: true,
};

/// Factor by which the call rate is multiplied after a rate-limit error.
const DECREASE: f64 = 0.8;

/// Period over which the rate of accepted calls is measured when a rate-limit error arrives.
const RECENT: Duration = Duration::from_secs(10);

/// Assumed length of the time window in which an endpoint counts calls, if the endpoint does not specify one.
const USUAL_WINDOW: Duration = Duration::from_mins(1);

/// Fraction of the calls in an endpoint's rate-limit window that is available to all callers. The remainder covers the
/// reserve for submissions, and calls that bypass the budget.
const WINDOW_SHARE: f64 = 0.9;
/// Fraction of the calls in an endpoint's rate-limit window that is reserved for submissions.
const RESERVE_SHARE: f64 = 0.05;

/// Lower bound for the estimated limit after a rate-limit window fills up, as a fraction of the current rate. The bound
/// never exceeds `PUBLIC_RATE`. It exists because processes that bypass the budget may have filled the window.
const WINDOW_DECREASE_MAX: f64 = 0.6;

/// Initial time for which the call rate stays constant after a rate-limit window fills up.
const WINDOW_HOLD: Duration = Duration::from_mins(20);
/// Maximum time for which the call rate stays constant after a rate-limit window fills up.
const WINDOW_HOLD_MAX: Duration = Duration::from_mins(160);

/// Fraction of the allowed rate that must be in use before a window-based estimate grows, because an unused rate is
/// never tested.
const USED_UP: f64 = 0.8;

/// Minimum fraction of the allowed rate that must be in use for a refusal to count as evidence that the rate is too
/// high.
const LOADED_SHARE: f64 = 0.5;

/// Minimum rate of our own calls, per second, that could have filled an endpoint's rate-limit window. This is half the
/// documented limit of public endpoints.
const WINDOW_LOAD_MIN: f64 = 0.5;

/// Minimum pause after an endpoint refuses a call. The pause doubles with each consecutive refusal, unless the endpoint
/// specifies one.
pub const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Number of consecutive rate-limit errors after which the endpoint's rate-limit window is assumed to be full.
const REFUSALS_OF_WINDOW: u32 = 3;

/// After this many refusals in a row, the pause stops growing and the endpoint counts as blocked.
const REFUSALS_MAX: u32 = 5;

/// Longest pause that an endpoint can ask for.
pub const PAUSE_MAX: Duration = Duration::from_mins(10);

/// Threshold from which a wait for the rate limit counts as long. It delays a call by about one block.
pub const LONG_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
struct Pace {
    rate: f64,
    burst: f64,
    /// Number of extra calls that submissions may make when the token bucket is empty.
    reserve: f64,
}

/// The state of a rate limit that was inferred from refusals. It exists while it overrides the configured pace.
#[derive(Debug, Clone, Copy)]
struct Estimate {
    /// The time window in which the endpoint counts calls. Only set after a long pause or a closed connection.
    window: Option<Duration>,
    made_at: Instant,
    /// Time until which the rate is held constant. Afterwards, it grows again.
    hold_until: Instant,
    /// How long the rate is held constant. This doubles each time that a higher rate is refused.
    hold: Duration,
}

/// Tracks when an endpoint's rate limit allows the next call. The default is tuned for a client rather than a gateway.
#[derive(Debug)]
pub struct Budget {
    tuning: Tuning,
    /// The configured pace. Its rate is infinite if no rate is configured.
    configured: Pace,
    pace: Pace,
    estimate: Option<Estimate>,
    /// Tokens in the bucket at `counted_at`, one for each allowed call. Negative if calls were counted before their
    /// tokens were available.
    tokens: f64,
    counted_at: Instant,
    /// End of the last pause.
    resumes_at: Instant,
    was_refused: bool,
    refusals_in_a_row: u32,
    /// Number of accepted calls in each recent second, oldest first. This covers the longest possible rate-limit
    /// window.
    accepted: VecDeque<(Instant, u32)>,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(CLIENT, None, 1, Instant::now())
    }
}

impl Budget {
    /// Creates a budget for a gateway, which allows up to `burst` calls at once and otherwise at most `rate` calls per
    /// second.
    pub fn of_gateway(rate: Option<f64>, burst: u32, now: Instant) -> Self {
        Self::new(GATEWAY, rate, burst, now)
    }

    fn new(tuning: Tuning, rate: Option<f64>, burst: u32, now: Instant) -> Self {
        let pace = Pace { rate: rate.unwrap_or(f64::INFINITY), burst: burst.into(), reserve: 0.0 };
        Self {
            tuning,
            configured: pace,
            pace,
            estimate: None,
            tokens: pace.burst,
            counted_at: now,
            resumes_at: now,
            was_refused: false,
            refusals_in_a_row: 0,
            accepted: VecDeque::new(),
        }
    }

    /// Returns the allowed number of calls per second, or `None` if the rate is unlimited.
    pub fn rate(&self) -> Option<f64> {
        Some(self.pace.rate).filter(|rate| rate.is_finite())
    }

    /// Whether refusals have lowered the rate.
    pub fn is_throttled(&self) -> bool {
        self.estimate.is_some()
    }

    /// Whether the endpoint refuses all calls, or has asked for a pause that is longer than clients should wait.
    pub fn is_blocked(&self, now: Instant) -> bool {
        self.refusals_in_a_row >= REFUSALS_MAX || self.resumes_at > now + LONG_WAIT
    }

    /// Whether a refusal has caused a pause that ends after this time.
    pub fn is_paused_after(&self, time: Instant) -> bool {
        self.was_refused && self.resumes_at > time
    }

    /// The earliest time for the next call.
    pub fn ready_at(&mut self, now: Instant) -> Instant {
        self.time_of_tokens(1.0, now)
    }

    /// Returns the earliest time for a submission, or for a call that prepares one. These may use the calls reserved
    /// for submissions.
    pub fn reserve_ready_at(&mut self, now: Instant) -> Instant {
        self.time_of_tokens(1.0 - self.pace.reserve, now)
    }

    fn time_of_tokens(&mut self, needed: f64, now: Instant) -> Instant {
        if self.estimate.take_if(|estimate| now > estimate.hold_until + self.tuning.forget_after).is_some() {
            self.pace = self.configured;
        }
        let Some(rate) = self.rate() else { return if self.was_refused { now.max(self.resumes_at) } else { now } };
        let idle = now.saturating_duration_since(self.counted_at);
        self.tokens = (self.tokens + idle.as_secs_f64() * rate).min(self.pace.burst);
        self.counted_at += idle;
        self.counted_at + Duration::from_secs_f64((needed - self.tokens).max(0.0) / rate)
    }

    /// Counts a call, and returns the time at which it may be sent.
    pub fn spend(&mut self, now: Instant) -> Instant {
        let at = self.ready_at(now);
        // Unpaced calls do not take tokens, so they do not build up a debt to be paid after a refusal.
        if self.rate().is_some() {
            self.tokens -= 1.0;
        }
        at
    }

    /// Records that the endpoint answered a call without a rate-limit error.
    pub fn record_accepted(&mut self, now: Instant) {
        match self.accepted.back_mut() {
            Some((second, count)) if now < *second + Duration::from_secs(1) => *count += 1,
            _ => {
                self.accepted.retain(|(second, _)| now < *second + PAUSE_MAX);
                self.accepted.push_back((now, 1));
            }
        }
        self.refusals_in_a_row = 0;
        let Some(estimate) = self.estimate.filter(|estimate| now >= estimate.hold_until) else { return };
        if estimate.window.is_none_or(|window| self.accepted_rate(window, now) >= USED_UP * self.pace.rate) {
            self.pace.rate = (self.pace.rate + self.tuning.increase).min(self.configured.rate);
        }
    }

    /// Records a refusal that applies to all calls.
    pub fn record_refused(&mut self, now: Instant, retry_after: Option<Duration>) {
        let asked = retry_after.map(|asked| asked.clamp(PAUSE_MIN, PAUSE_MAX));
        self.record_refusal(now, asked, asked.filter(|asked| *asked >= LONG_WAIT));
    }

    /// Records that the rate limit has closed a connection.
    pub fn record_closed(&mut self, now: Instant) {
        self.record_refusal(now, None, Some(USUAL_WINDOW));
    }

    fn record_refusal(&mut self, now: Instant, asked: Option<Duration>, window: Option<Duration>) {
        let free_at = self.ready_at(now);
        // Refusals that arrive during a pause belong to calls that were sent together, and count once.
        let is_new = !self.was_refused || now >= self.resumes_at;
        let pause = if is_new { PAUSE_MIN * 2_u32.pow(self.refusals_in_a_row) } else { Duration::ZERO };
        let filled_window = window.filter(|window| self.has_filled(*window, now));
        let is_too_fast = self.tuning.slows_at_once || (window.is_none() && self.is_too_fast(now));
        self.resumes_at = self.resumes_at.max(now + asked.unwrap_or(pause));
        self.was_refused = true;
        match filled_window {
            Some(window) if is_new => self.estimate_window(window, now),
            None if is_new && is_too_fast => self.estimate_rate(now),
            _ => {}
        }
        self.pace.rate = self.pace.rate.max(self.tuning.rate_min).min(self.configured.rate);
        if is_new {
            self.refusals_in_a_row = (self.refusals_in_a_row + 1).min(REFUSALS_MAX);
        }
        self.counted_at = self.counted_at.max(self.resumes_at);
        if self.tokens < -0.5 {
            // Calls that already wait keep their times, so new calls come after them.
            self.counted_at = self.counted_at.max(free_at);
        }
        self.tokens = 1.0;
    }

    /// Returns whether our own calls were frequent enough to have filled the endpoint's rate-limit window.
    fn has_filled(&self, window: Duration, now: Instant) -> bool {
        // The requested pause may cover only the remainder of the endpoint's window, so assume at least the usual
        // length.
        let window = window.max(USUAL_WINDOW);
        let load = self.accepted_rate(window, now);
        // Refusals with no accepted call between them count as a single event.
        let has_resumed = self.accepted.back().is_some_and(|(second, _)| *second >= self.resumes_at);
        match self.estimate {
            _ if !has_resumed => false,
            Some(Estimate { window: Some(_), .. }) => load >= LOADED_SHARE * self.pace.rate,
            Some(_) => load >= WINDOW_LOAD_MIN,
            None => load >= WINDOW_LOAD_MIN && self.was_refused && now <= self.resumes_at + window,
        }
    }

    /// Returns whether a rate-limit error was probably caused by our own call rate.
    fn is_too_fast(&self, now: Instant) -> bool {
        let is_repeated = self.was_refused && now <= self.resumes_at + RECENT;
        match self.estimate {
            Some(_) => is_repeated || self.accepted_rate(RECENT, now) >= LOADED_SHARE * self.pace.rate,
            None => is_repeated && self.refusals_in_a_row == 0,
        }
    }

    /// Lowers the rate by one step after an error.
    fn estimate_rate(&mut self, now: Instant) {
        let (tuning, rate) = (self.tuning, self.pace.rate);
        let hold = match self.estimate {
            // No call was accepted since the previous refusal, so this error says little about the rate.
            Some(_) if self.refusals_in_a_row > 0 => {
                if self.refusals_in_a_row + 1 == REFUSALS_OF_WINDOW {
                    self.pace.rate = rate.min((WINDOW_SHARE * self.accepted_rate(USUAL_WINDOW, now)).max(PUBLIC_RATE));
                }
                return;
            }
            Some(before) => {
                self.pace.burst = 1.0;
                before.next_hold(now).clamp(tuning.hold, tuning.hold_max)
            }
            None => {
                self.pace.burst = (self.pace.burst / 2.0).max(1.0);
                tuning.first_hold
            }
        };
        let lower = (rate * DECREASE).min(self.accepted_rate(RECENT, now).max(PUBLIC_RATE)).min(tuning.restart_max);
        // The real limit is most likely the public rate, so never step past it from above.
        self.pace.rate = if rate > PUBLIC_RATE { lower.max(PUBLIC_RATE) } else { lower };
        self.pace.reserve = 0.0;
        let mut estimate = Estimate { window: None, made_at: now, hold_until: self.resumes_at + hold, hold };
        if let Some(before) = self.estimate.filter(|before| before.window.is_some()) {
            // One endpoint can have both kinds of limit.
            estimate = Estimate { hold_until: before.hold_until.max(estimate.hold_until), ..before };
        }
        self.estimate = Some(estimate);
    }

    /// Lowers the rate so that each window contains fewer calls than the endpoint accepted in the last one.
    fn estimate_window(&mut self, mut window: Duration, now: Instant) {
        let mut hold = WINDOW_HOLD;
        if let Some(before) = self.estimate.filter(|before| before.window.is_some()) {
            // Keep the estimate while the window still contains calls from before it was made.
            if now < before.made_at + window {
                return;
            }
            // The requested pause may have covered only the remainder of the endpoint's window.
            window = window.max(USUAL_WINDOW);
            hold = before.next_hold(now).clamp(WINDOW_HOLD, WINDOW_HOLD_MAX);
        }
        let accepted = self.accepted_rate(window, now);
        let least = PUBLIC_RATE.min(WINDOW_DECREASE_MAX * self.pace.rate);
        let rate = WINDOW_SHARE * accepted.max(least).min(self.pace.rate);
        self.pace = Pace { rate, burst: 1.0, reserve: (RESERVE_SHARE * accepted * window.as_secs_f64()).floor() };
        self.estimate = Some(Estimate { window: Some(window), made_at: now, hold_until: self.resumes_at + hold, hold });
    }

    /// Returns the average number of accepted calls per second during the period `time` before `now`.
    fn accepted_rate(&self, time: Duration, now: Instant) -> f64 {
        let recent = self.accepted.iter().rev().take_while(|(second, _)| now <= *second + time);
        recent.map(|(_, count)| f64::from(*count)).sum::<f64>() / time.as_secs_f64()
    }
}

impl Estimate {
    /// Returns how long to hold the rate constant after another refusal at `now`. The time doubles if the previous hold
    /// had already ended.
    fn next_hold(self, now: Instant) -> Duration {
        if now >= self.hold_until { 2 * self.hold } else { self.hold }
    }
}

#[cfg(test)]
mod tests;

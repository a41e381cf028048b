//! The rate at which an endpoint accepts calls. The code is pure and gets the time as an argument.
//!
//! Endpoints do not publish their limits. So the budget is unlimited until a call is refused. It then is a token bucket
//! whose rate falls with each refusal and grows with each accepted call, like the congestion window of TCP.

use std::time::Duration;

use tokio::time::Instant;

/// The documented limit of public endpoints, in calls a second.
const PUBLIC_RATE: f64 = 1.0;

/// How far the rate falls after a refusal, and how fast it recovers.
#[derive(Debug, Clone, Copy)]
struct Tuning {
    /// Even an endpoint that refuses everything is tried at this rate, apart from its pauses.
    rate_min: f64,
    /// Highest rate right after a refusal.
    restart_max: f64,
    /// Time after a pause in which the rate does not grow.
    hold: Duration,
    /// Growth of the rate with each accepted call. Under full load, 0.02 is 2 % a second at any rate.
    increase: f64,
    /// Time without a refusal after which the estimate is dropped.
    forget_after: Duration,
}

/// A gateway repeats refused calls and needs the whole limit, so it stays close to the limit.
const GATEWAY: Tuning = Tuning {
    rate_min: 0.2,
    restart_max: f64::INFINITY,
    hold: Duration::ZERO,
    increase: 0.02,
    forget_after: Duration::from_mins(5),
};

/// For a client, one refusal fails a whole connection or refresh. So it stays just below the public rate for long enough
/// to complete them. It never goes lower, because its submissions have no lane of their own.
const CLIENT: Tuning = Tuning {
    rate_min: PUBLIC_RATE / 1.05,
    restart_max: PUBLIC_RATE / 1.05,
    hold: Duration::from_secs(30),
    increase: 0.1,
    forget_after: Duration::from_mins(2),
};

/// Share of the rate that is left after a refusal.
const DECREASE: f64 = 0.8;

/// Seconds over which the rate of accepted calls is averaged.
const WINDOW_S: f64 = 10.0;

/// Pause after a refusal. It doubles with each refusal in a row, unless the endpoint names a pause.
pub const PAUSE_MIN: Duration = Duration::from_secs(1);

/// After this many refusals in a row, the pause stops growing and the endpoint counts as blocked.
const REFUSALS_MAX: u32 = 5;

/// Longest pause that an endpoint can ask for.
pub(crate) const PAUSE_MAX: Duration = Duration::from_mins(10);

/// Calls that wait this long for the budget are about a block late.
pub const LONG_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
struct Pace {
    rate: f64,
    burst: f64,
}

/// The calls that one endpoint allows. The default is the budget of a client.
#[derive(Debug)]
pub struct Budget {
    tuning: Tuning,
    /// From the settings. The rate is infinite if they have none.
    configured: Pace,
    pace: Pace,
    /// Calls that are allowed at `counted_at`. Negative after calls that could not wait.
    tokens: f64,
    counted_at: Instant,
    /// End of the last pause, while the pace is an estimate.
    resumes_at: Option<Instant>,
    refusals_in_a_row: u32,
    /// Number of accepted calls, which decays with `WINDOW_S`, and the time of the last one.
    accepted: (f64, Instant),
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(CLIENT, None, 1, Instant::now())
    }
}

impl Budget {
    /// The budget of a gateway, which never exceeds `rate` after the first `burst` calls.
    pub fn of_gateway(rate: Option<f64>, burst: u32, now: Instant) -> Self {
        Self::new(GATEWAY, rate, burst, now)
    }

    fn new(tuning: Tuning, rate: Option<f64>, burst: u32, now: Instant) -> Self {
        let pace = Pace { rate: rate.unwrap_or(f64::INFINITY), burst: burst.into() };
        let (tokens, accepted) = (pace.burst, (0.0, now));
        Self {
            tuning,
            configured: pace,
            pace,
            tokens,
            counted_at: now,
            resumes_at: None,
            refusals_in_a_row: 0,
            accepted,
        }
    }

    /// Calls a second, or `None` without pacing.
    pub fn rate(&self) -> Option<f64> {
        Some(self.pace.rate).filter(|rate| rate.is_finite())
    }

    /// Whether the endpoint refuses all calls, or has asked for a pause that is longer than clients should wait.
    pub fn is_blocked(&self, now: Instant) -> bool {
        self.refusals_in_a_row >= REFUSALS_MAX || self.resumes_at.is_some_and(|at| at > now + LONG_WAIT)
    }

    /// The earliest time for the next call.
    pub fn ready_at(&mut self, now: Instant) -> Instant {
        if self.resumes_at.take_if(|at| now > *at + self.tuning.forget_after).is_some() {
            self.pace = self.configured;
        }
        let Some(rate) = self.rate() else { return now };
        let idle = now.saturating_duration_since(self.counted_at);
        self.tokens = (self.tokens + idle.as_secs_f64() * rate).min(self.pace.burst);
        self.counted_at += idle;
        self.counted_at + Duration::from_secs_f64((1.0 - self.tokens).max(0.0) / rate)
    }

    /// Counts a call, and returns the time at which it may be sent.
    pub fn spend(&mut self, now: Instant) -> Instant {
        let at = self.ready_at(now);
        self.tokens -= 1.0;
        at
    }

    /// Records an answer that is no refusal.
    pub fn record_accepted(&mut self, now: Instant) {
        self.accepted = (self.recently_accepted(now) + 1.0, now);
        self.refusals_in_a_row = 0;
        if self.resumes_at.is_none_or(|at| now.saturating_duration_since(at) >= self.tuning.hold) {
            self.pace.rate = (self.pace.rate + self.tuning.increase).min(self.configured.rate);
        }
    }

    /// Records a refusal that applies to all calls.
    pub fn record_refused(&mut self, now: Instant, retry_after: Option<Duration>) {
        let free_at = self.ready_at(now);
        let mut pause = Duration::ZERO;
        // Refusals that arrive during a pause belong to calls that were sent together, and count once.
        if self.resumes_at.is_none_or(|at| now >= at) {
            let measured = (self.recently_accepted(now) / WINDOW_S).max(PUBLIC_RATE).min(self.tuning.restart_max);
            self.pace.rate =
                (self.pace.rate * DECREASE).min(measured).max(self.tuning.rate_min).min(self.configured.rate);
            self.pace.burst = (self.pace.burst / 2.0).max(1.0);
            pause = PAUSE_MIN * 2_u32.pow(self.refusals_in_a_row);
            self.refusals_in_a_row = (self.refusals_in_a_row + 1).min(REFUSALS_MAX);
        }
        let pause = retry_after.map_or(pause, |asked| asked.clamp(PAUSE_MIN, PAUSE_MAX));
        self.counted_at = self.counted_at.max(now + pause);
        self.resumes_at = self.resumes_at.max(Some(now + pause));
        if self.tokens < -0.5 {
            // Calls that already wait keep their times, so new calls come after them.
            self.counted_at = self.counted_at.max(free_at);
        }
        self.tokens = 1.0;
    }

    fn recently_accepted(&self, now: Instant) -> f64 {
        let (count, at) = self.accepted;
        count * (-now.saturating_duration_since(at).as_secs_f64() / WINDOW_S).exp()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_a_recent_refusal_causes_pacing() {
        let start = Instant::now();
        let mut budget = Budget::of_gateway(None, 20, start);
        assert!((0..1000).all(|_| budget.spend(start) == start));
        budget.record_refused(start, None);
        assert_eq!([budget.spend(start), budget.spend(start)], [start + SECOND, start + 2 * SECOND]);
        let later = start + GATEWAY.forget_after + 2 * SECOND;
        assert!((0..1000).all(|_| budget.spend(later) == later));
    }

    #[test]
    fn a_client_stays_at_the_public_rate_before_it_speeds_up() {
        let (mut budget, start) = (Budget::default(), Instant::now());
        (0..100).for_each(|_| budget.record_accepted(start));
        budget.record_refused(start, None);
        let mut now = budget.spend(start);
        let gaps = [(); 60].map(|()| {
            budget.record_accepted(now);
            let gap = budget.spend(now) - now;
            now += gap;
            gap
        });
        assert!(gaps[..28].iter().all(|gap| (1001..1100).contains(&gap.as_millis())), "{gaps:?}");
        assert!(gaps[59] < SECOND / 3, "{gaps:?}");
    }

    #[test]
    fn a_refusal_does_not_give_away_the_times_of_waiting_calls() {
        let (mut budget, now) = (Budget::default(), Instant::now());
        budget.record_refused(now, None);
        let [first, .., last] = [(); 5].map(|()| budget.spend(now));
        budget.record_refused(first, None);
        assert!(budget.spend(first) > last + SECOND);
    }

    #[test]
    fn a_configured_rate_applies_after_the_burst() {
        let now = Instant::now();
        let mut budget = Budget::of_gateway(Some(0.5), 2, now);
        budget.record_accepted(now);
        assert_eq!([(); 4].map(|()| (budget.spend(now) - now).as_secs()), [0, 0, 2, 4]);
    }

    #[test]
    fn pauses_double_and_parallel_refusals_count_once() {
        let mut now = Instant::now();
        let mut budget = Budget::of_gateway(None, 20, now);
        for seconds in [1, 2, 4, 8, 16, 32, 32] {
            (0..30).for_each(|_| budget.record_refused(now, None));
            assert_eq!(budget.ready_at(now), now + seconds * SECOND);
            now += seconds * SECOND;
        }
        assert!(budget.is_blocked(now));
        budget.record_refused(now, Some(Duration::MAX));
        assert_eq!(budget.ready_at(now), now + PAUSE_MAX);
    }

    #[test]
    fn a_busy_gateway_uses_most_of_an_unknown_limit() {
        for (rate, burst) in [(0.5, 1.0), (1.0, 1.0), (1.0, 20.0), (25.0, 25.0)] {
            let start = Instant::now();
            let mut budget = Budget::of_gateway(None, 20, start);
            let (mut now, mut tokens, mut accepted, mut refused) = (start, burst, 0.0, 0.0);
            while now < start + 3600 * SECOND {
                let at = budget.spend(now);
                tokens = f64::min(tokens + (at - now).as_secs_f64() * rate, burst);
                now = at;
                if tokens >= 1.0 {
                    tokens -= 1.0;
                    accepted += 1.0;
                    budget.record_accepted(now);
                } else {
                    refused += 1.0;
                    budget.record_refused(now, None);
                }
            }
            assert!(accepted > 0.7 * 3600.0 * rate && refused < 0.25 * accepted, "{rate}: {accepted}, {refused}");
        }
    }
}

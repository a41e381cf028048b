//! Tracks the health of chain endpoints and chooses between them, for the querier, the gateway and the Python package.
//!
//! Endpoints are listed in order of preference. Each is scored by its consecutive failures and its lag behind the
//! newest known block, and the endpoint with the highest score is used. After a failure, a preferred endpoint must pass
//! several probes in a row before it is used again, so that a flapping endpoint does not keep interrupting the
//! connection. An endpoint that serves a different chain is skipped for a while.
//!
//! Latency is reported but does not affect the choice. A gateway is slowest when its clients need it most, and they
//! would all leave it at once.
//!
//! This module does no I/O: the time is an argument, and the caller does the connecting and waiting.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use sidecar_util::Endpoint;
use tokio::time::Instant;

use crate::request_limiter::{RequestLimiter, RequestLimiters};

/// Weight of a new latency in the average. The last three calls make up half of the average.
const LATENCY_WEIGHT: f64 = 0.2;

/// Initial and maximum delay before a failed endpoint is retried. The delay doubles with each failure.
pub const BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

/// Pause before retrying an endpoint that serves another chain, denies access or is behind. These problems tend to
/// persist.
const LONG_PAUSE: Duration = Duration::from_secs(30);

/// How long an endpoint's last reported block number is used to compute lag. After that, the chain may have moved on.
const HEAD_FRESH: Duration = Duration::from_mins(1);

/// Maximum number of blocks by which an endpoint may trail the others without counting as lagging. Subtensor nodes
/// receive blocks at different times.
const LAG_TOLERATED: u64 = 3;

/// Number of successful probes in a row after which a preferred endpoint is used again.
const PROBES_TO_RETURN: u32 = 3;

/// Returns whether a subtensor node at block `own` trails a node at block `other` by more than the tolerated lag.
pub fn is_behind(own: u64, other: u64) -> bool {
    other.saturating_sub(own) > LAG_TOLERATED
}

/// State of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EndpointState {
    /// Not tried yet.
    Unknown,
    /// In use.
    InUse,
    /// Available.
    Healthy,
    /// Available, but its rate limit was exceeded.
    RateLimited,
    /// Available, but its best or finalised block is behind the other endpoints, or its newest block is too old.
    Lagging,
    /// The last attempt failed.
    Failing,
    /// Serves another chain.
    WrongChain,
}

impl EndpointState {
    /// All states, for metrics that show each state.
    pub const ALL: [Self; 7] =
        [Self::Unknown, Self::InUse, Self::Healthy, Self::RateLimited, Self::Lagging, Self::Failing, Self::WrongChain];

    /// Name of the state in `snake_case`, for labels of metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::InUse => "in_use",
            Self::Healthy => "healthy",
            Self::RateLimited => "rate_limited",
            Self::Lagging => "lagging",
            Self::Failing => "failing",
            Self::WrongChain => "wrong_chain",
        }
    }
}

/// Type of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FailureClass {
    /// The connection failed or was lost.
    Unreachable,
    /// The endpoint is a proxy, and none of its subtensor nodes can respond.
    NodeUnavailable,
    /// The API key is wrong, or the endpoint has blocked this address.
    AccessDenied,
    /// No response before the deadline.
    Timeout,
    /// The rate limit was exceeded.
    RateLimited,
    /// The node rejected a request.
    Refused,
    /// The response could not be decoded.
    Undecodable,
    /// The node has no new blocks.
    Stale,
    /// The node's best block is minutes old.
    Behind,
    /// New blocks do not become final.
    FinalityStalled,
    /// The genesis hash is wrong.
    WrongChain,
}

/// Health of an endpoint, for status and metrics.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct EndpointHealth {
    /// Address of the endpoint.
    pub endpoint: Endpoint,
    /// State at this moment.
    pub state: EndpointState,
    /// Average time of a call in milliseconds. Recent calls have more weight. `None` before the first call.
    pub latency_ms: Option<f64>,
    /// Score from 0 (unusable) to 1. The endpoint with the highest score is used.
    pub score: f64,
    /// Number of failures in a row.
    pub failures: u32,
    /// The most recent failure. The endpoint may have recovered since.
    pub last_failure: Option<FailureClass>,
    /// Number of blocks behind the newest block that any endpoint had in the last minute.
    pub lag_blocks: u64,
    /// Milliseconds until the next request, if the rate limit was exceeded.
    pub rate_limited_for_ms: Option<u64>,
}

#[derive(Debug)]
struct Entry {
    endpoint: Endpoint,
    limiter: Arc<RequestLimiter>,
    latency: Option<f64>,
    /// Whether a success has ever been recorded for this endpoint.
    worked: bool,
    failures: u32,
    last_failure: Option<FailureClass>,
    head: Option<(u64, Instant)>,
    final_head: Option<(u64, Instant)>,
    /// Time before which the endpoint is not tried.
    retry_at: Option<Instant>,
    wrong_chain: bool,
    /// Number of successful probes in a row.
    probes: u32,
}

impl Entry {
    fn new(endpoint: &Endpoint, limiters: &RequestLimiters) -> Self {
        Self {
            endpoint: endpoint.clone(),
            limiter: limiters.of(endpoint),
            latency: None,
            worked: false,
            failures: 0,
            last_failure: None,
            head: None,
            final_head: None,
            retry_at: None,
            wrong_chain: false,
            probes: 0,
        }
    }

    /// Returns the endpoint's health as a score from 0 to 1. Each consecutive failure halves the score, and so does a
    /// lag of ten blocks.
    fn score(&self, lag: u64) -> f64 {
        if self.wrong_chain {
            return 0.0;
        }
        let failures = 0.5_f64.powi(i32::try_from(self.failures.min(32)).unwrap_or(32));
        let lag = 10.0 / (10.0 + f64::from(u32::try_from(lag).unwrap_or(u32::MAX)));
        failures * lag
    }
}

/// The endpoints of one chain. Methods name an endpoint by its position in the list.
#[derive(Debug, Default)]
pub struct Endpoints {
    entries: Vec<Entry>,
    limiters: RequestLimiters,
    in_use: Option<usize>,
    /// Number of failures since the last success. If all endpoints have failed, the problem is reported.
    failures_since_success: usize,
}

impl Endpoints {
    /// Creates the list from `endpoints`, which are in order of preference. All start as untried.
    pub fn new(endpoints: &[Endpoint], limiters: RequestLimiters) -> Self {
        let entries = endpoints.iter().map(|endpoint| Entry::new(endpoint, &limiters)).collect();
        Self { entries, limiters, in_use: None, failures_since_success: 0 }
    }

    /// Replaces the list of endpoints. Known latencies stay, and all endpoints may be tried immediately.
    pub fn set(&mut self, endpoints: &[Endpoint]) {
        let mut old = std::mem::take(&mut self.entries);
        self.entries = endpoints
            .iter()
            .map(|endpoint| {
                let known =
                    old.iter().position(|entry| entry.endpoint == *endpoint).map(|index| old.swap_remove(index));
                let mut entry = known.unwrap_or_else(|| Entry::new(endpoint, &self.limiters));
                (entry.retry_at, entry.failures, entry.wrong_chain, entry.probes) = (None, 0, false, 0);
                entry
            })
            .collect();
        (self.in_use, self.failures_since_success) = (None, 0);
    }

    /// Number of endpoints.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The address of an endpoint.
    pub fn endpoint(&self, index: usize) -> &Endpoint {
        &self.entries[index].endpoint
    }

    /// The limiter of an endpoint.
    pub fn limiter(&self, index: usize) -> Arc<RequestLimiter> {
        self.entries[index].limiter.clone()
    }

    /// Returns `Ok` with the index of the best endpoint that may be tried now, or `Err` with the earliest time at which
    /// one may be tried. Returns `None` if the list is empty.
    pub fn choose(&self, now: Instant) -> Option<Result<usize, Instant>> {
        match self.best((0..self.len()).filter(|index| self.ready_at(*index, now) <= now), now) {
            Some(index) => Some(Ok(index)),
            None => (0..self.len()).map(|index| self.ready_at(index, now)).min().map(Err),
        }
    }

    /// Returns the best candidate, ignoring backoff. A lagging endpoint is only chosen if all candidates lag.
    pub fn choose_among(&self, candidates: &BTreeSet<usize>, now: Instant) -> Option<usize> {
        let current = candidates.iter().copied().filter(|index| !self.lags(*index, now));
        self.best(current, now).or_else(|| self.best(candidates.iter().copied(), now))
    }

    fn best(&self, candidates: impl Iterator<Item = usize>, now: Instant) -> Option<usize> {
        // A less preferred endpoint needs a score that is 20 % higher.
        candidates.reduce(|best, next| if self.score(next, now) > self.score(best, now) * 1.2 { next } else { best })
    }

    /// Returns the earliest time at which an endpoint may be tried. A rate-limit wait of up to one second is ignored.
    pub fn ready_at(&self, index: usize, now: Instant) -> Instant {
        let entry = &self.entries[index];
        let limited = entry.limiter.limited_until().filter(|until| *until > now + Duration::from_secs(1));
        entry.retry_at.max(limited).unwrap_or(now)
    }

    /// Records that no endpoint is in use any more, without counting a failure.
    pub fn release(&mut self) {
        self.in_use = None;
    }

    /// Records that calls now go to this endpoint.
    pub fn set_in_use(&mut self, index: usize) {
        self.in_use = Some(index);
        self.entries[index].probes = 0;
    }

    /// Updates an endpoint's average latency with the duration of a call, or of a handshake and its first calls.
    pub fn record_latency(&mut self, index: usize, took: Duration) {
        let entry = &mut self.entries[index];
        let seconds = took.as_secs_f64();
        entry.latency = Some(match entry.latency {
            Some(known) => known + LATENCY_WEIGHT * (seconds - known),
            None => seconds,
        });
    }

    /// Records that an endpoint was used successfully, and resets its failure count.
    pub fn record_success(&mut self, index: usize) {
        let entry = &mut self.entries[index];
        (entry.worked, entry.failures, entry.retry_at, entry.wrong_chain) = (true, 0, None, false);
        self.failures_since_success = 0;
    }

    /// Records the best block of an endpoint.
    pub fn record_head(&mut self, index: usize, block: u64, now: Instant) {
        self.entries[index].head = Some((block, now));
    }

    /// Records the final block of an endpoint.
    pub fn record_final_head(&mut self, index: usize, block: u64, now: Instant) {
        self.entries[index].final_head = Some((block, now));
    }

    /// Records the failure of an endpoint that was working. Reconnecting may be enough, so this does not count towards
    /// all endpoints having failed.
    pub fn record_disconnect(&mut self, index: usize, class: FailureClass, now: Instant) {
        self.record_failure(index, class, now);
        self.failures_since_success = 0;
    }

    /// Records a failure. Returns whether all endpoints have failed since the last success.
    pub fn record_failure(&mut self, index: usize, class: FailureClass, now: Instant) -> bool {
        let entry = &mut self.entries[index];
        let pause = if matches!(class, FailureClass::WrongChain | FailureClass::AccessDenied | FailureClass::Behind) {
            LONG_PAUSE
        } else {
            let (first, last) = BACKOFF;
            first.saturating_mul(2_u32.saturating_pow(entry.failures)).min(last)
        };
        entry.wrong_chain = class == FailureClass::WrongChain;
        entry.failures = entry.failures.saturating_add(1);
        entry.last_failure = Some(class);
        entry.probes = 0;
        entry.retry_at = Some(now + pause);
        if self.in_use == Some(index) {
            self.in_use = None;
        }
        self.failures_since_success = self.failures_since_success.saturating_add(1);
        self.failures_since_success >= self.entries.len()
    }

    /// Returns the first endpoint that is preferred over the endpoint in use and may be probed now.
    pub fn to_probe(&self, now: Instant) -> Option<usize> {
        let in_use = self.in_use?;
        (0..in_use).find(|index| self.ready_at(*index, now) <= now)
    }

    /// Records a successful probe of a preferred endpoint. Returns whether the endpoint can be used again.
    pub fn record_probe(&mut self, index: usize, best: u64, took: Duration, now: Instant) -> bool {
        self.record_latency(index, took);
        self.record_head(index, best, now);
        self.count_probe(index, now)
    }

    /// Like [`Self::record_probe`], for a caller that has already recorded the endpoint's latest blocks.
    pub fn count_probe(&mut self, index: usize, now: Instant) -> bool {
        let lag = self.lag(index, now);
        let entry = &mut self.entries[index];
        entry.probes = if lag <= LAG_TOLERATED { entry.probes.saturating_add(1) } else { 0 };
        let returns = entry.probes >= PROBES_TO_RETURN;
        if returns {
            (entry.failures, entry.retry_at, entry.wrong_chain) = (0, None, false);
        }
        returns
    }

    /// Records a failed probe of a preferred endpoint. The endpoint in use still works, so this is not reported as a
    /// problem.
    pub fn record_probe_failure(&mut self, index: usize, class: FailureClass, now: Instant) {
        let failed = self.failures_since_success;
        self.record_failure(index, class, now);
        self.failures_since_success = failed;
    }

    /// Returns whether this endpoint's best or finalised block trails another endpoint's by more than the tolerated
    /// lag.
    pub fn lags(&self, index: usize, now: Instant) -> bool {
        self.lag(index, now) > LAG_TOLERATED
    }

    fn lag(&self, index: usize, now: Instant) -> u64 {
        self.lag_of(index, now, |entry| entry.head).max(self.lag_of(index, now, |entry| entry.final_head))
    }

    fn lag_of(&self, index: usize, now: Instant, head: fn(&Entry) -> Option<(u64, Instant)>) -> u64 {
        let fresh = |entry: &Entry| head(entry).filter(|(_, at)| now.saturating_duration_since(*at) <= HEAD_FRESH);
        let best = self.entries.iter().filter_map(fresh).map(|(block, _)| block).max();
        match (best, fresh(&self.entries[index])) {
            (Some(best), Some((own, _))) => best.saturating_sub(own),
            _ => 0,
        }
    }

    fn score(&self, index: usize, now: Instant) -> f64 {
        let lag = self.lag(index, now);
        let lag = if lag <= LAG_TOLERATED { 0 } else { lag };
        self.entries[index].score(lag)
    }

    /// The health of all endpoints.
    pub fn health(&self, now: Instant) -> Vec<EndpointHealth> {
        let state = |index: usize, entry: &Entry| {
            let limited = entry.limiter.limited_until().is_some();
            match () {
                () if entry.wrong_chain => EndpointState::WrongChain,
                () if limited => EndpointState::RateLimited,
                () if self.in_use == Some(index) => EndpointState::InUse,
                () if entry.failures > 0 && entry.last_failure == Some(FailureClass::Behind) => EndpointState::Lagging,
                () if entry.failures > 0 => EndpointState::Failing,
                () if self.lags(index, now) => EndpointState::Lagging,
                () if entry.worked || entry.probes > 0 => EndpointState::Healthy,
                () => EndpointState::Unknown,
            }
        };
        let health = |(index, entry): (usize, &Entry)| EndpointHealth {
            endpoint: entry.endpoint.clone(),
            state: state(index, entry),
            latency_ms: entry.latency.map(|seconds| seconds * 1e3),
            score: self.score(index, now),
            failures: entry.failures,
            last_failure: entry.last_failure,
            lag_blocks: self.lag(index, now),
            rate_limited_for_ms: entry
                .limiter
                .limited_until()
                .map(|until| u64::try_from(until.saturating_duration_since(now).as_millis()).unwrap_or(u64::MAX)),
        };
        self.entries.iter().enumerate().map(health).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn endpoints(count: usize) -> Endpoints {
        let names: Vec<Endpoint> = (0..count).map(|index| format!("ws://{index}").into()).collect();
        Endpoints::new(&names, RequestLimiters::default())
    }

    fn chosen(endpoints: &Endpoints, now: Instant) -> usize {
        endpoints.choose(now).unwrap().unwrap()
    }

    #[test]
    fn the_first_endpoint_is_used_first() {
        let now = Instant::now();
        assert_eq!(endpoints(0).choose(now), None);
        assert_eq!(chosen(&endpoints(3), now), 0);
    }

    #[test]
    fn failures_select_the_next_endpoint_until_all_have_failed() {
        let (mut endpoints, now) = (endpoints(2), Instant::now());
        assert!(!endpoints.record_failure(0, FailureClass::Unreachable, now));
        assert_eq!(chosen(&endpoints, now), 1);
        assert!(endpoints.record_failure(1, FailureClass::Unreachable, now));
        assert_eq!(endpoints.choose(now), Some(Err(now + BACKOFF.0)));
        assert_eq!(chosen(&endpoints, now + BACKOFF.0), 0);
    }

    #[test]
    fn an_endpoint_on_another_genesis_is_excluded() {
        let (mut endpoints, now) = (endpoints(2), Instant::now());
        endpoints.record_failure(0, FailureClass::WrongChain, now);
        for second in 0..LONG_PAUSE.as_secs() {
            assert_eq!(chosen(&endpoints, now + Duration::from_secs(second)), 1);
        }
        // The endpoint also stays excluded after the pause, if there is another one.
        assert_eq!(chosen(&endpoints, now + LONG_PAUSE), 1);
        let health = &endpoints.health(now)[0];
        assert_eq!((health.state, health.score), (EndpointState::WrongChain, 0.0));
    }

    #[test]
    fn a_slow_endpoint_keeps_its_preference() {
        let (mut endpoints, now) = (endpoints(2), Instant::now());
        endpoints.record_latency(0, Duration::from_secs(30));
        endpoints.record_latency(1, Duration::from_millis(100));
        assert_eq!(chosen(&endpoints, now), 0);
    }

    #[test]
    fn a_lagging_endpoint_is_used_last() {
        let (mut endpoints, now) = (endpoints(2), Instant::now());
        endpoints.record_head(0, 1_000, now);
        endpoints.record_head(1, 1_002, now);
        assert_eq!(chosen(&endpoints, now), 0);
        endpoints.record_head(1, 1_100, now);
        assert_eq!(chosen(&endpoints, now), 1);
        assert_eq!(
            (endpoints.health(now)[0].state, endpoints.health(now)[0].lag_blocks),
            (EndpointState::Lagging, 100)
        );
        let later = now + HEAD_FRESH + Duration::from_secs(1);
        assert_eq!(chosen(&endpoints, later), 0, "old block numbers are ignored");
    }

    #[test]
    fn among_candidates_stalled_finality_is_worse_than_old_failures() {
        let (mut endpoints, now) = (endpoints(2), Instant::now());
        endpoints.record_failure(1, FailureClass::Timeout, now);
        endpoints.record_final_head(0, 10, now);
        for (block, expected) in [(13, 0), (14, 1)] {
            endpoints.record_final_head(1, block, now);
            assert_eq!(endpoints.choose_among(&[0, 1].into(), now), Some(expected));
        }
        assert_eq!(endpoints.choose_among(&[0].into(), now), Some(0));
    }

    #[test]
    fn a_preferred_endpoint_returns_after_three_successful_probes() {
        let (mut endpoints, mut now) = (endpoints(2), Instant::now());
        endpoints.record_failure(0, FailureClass::Timeout, now);
        endpoints.set_in_use(1);
        endpoints.record_success(1);
        assert_eq!(endpoints.to_probe(now), None, "the pause has not ended");
        now += BACKOFF.1;
        let ms = Duration::from_millis(5);
        assert_eq!(endpoints.to_probe(now), Some(0));
        assert!(!endpoints.record_probe(0, 7, ms, now) && !endpoints.record_probe(0, 8, ms, now));
        endpoints.record_failure(0, FailureClass::Timeout, now);
        assert!(!endpoints.record_probe(0, 9, ms, now) && !endpoints.record_probe(0, 10, ms, now));
        assert!(endpoints.record_probe(0, 11, ms, now));
        assert_eq!(chosen(&endpoints, now), 0);
        endpoints.set_in_use(0);
        assert_eq!(endpoints.to_probe(now), None, "no endpoint is preferred to the first one");
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_limited_endpoint_is_avoided() {
        let (endpoints, now) = (endpoints(2), Instant::now());
        endpoints.limiter(0).back_off(Some(Duration::from_secs(30)));
        assert_eq!(chosen(&endpoints, now), 1);
        let health = &endpoints.health(now)[0];
        assert_eq!((health.state, health.rate_limited_for_ms), (EndpointState::RateLimited, Some(30_000)));
    }

    #[test]
    fn a_new_list_keeps_known_latencies() {
        let (mut endpoints, now) = (endpoints(2), Instant::now());
        endpoints.record_latency(1, Duration::from_millis(40));
        endpoints.record_failure(1, FailureClass::Timeout, now);
        endpoints.set(&["ws://1".into(), "ws://9".into()]);
        let health = endpoints.health(now);
        assert_eq!((health[0].latency_ms, health[0].failures, health[1].latency_ms), (Some(40.0), 0, None));
        assert_eq!(chosen(&endpoints, now), 0);
    }

    #[derive(Debug, Clone)]
    enum Event {
        Failed(usize, u8),
        Succeeded(usize),
        Responded(usize, u16),
        Announced(usize, u16),
        Probed(usize, u16),
        TimePassed(u16),
    }

    fn event() -> impl Strategy<Value = Event> {
        let index = 0..4_usize;
        prop_oneof![
            (index.clone(), 0..11_u8).prop_map(|(index, class)| Event::Failed(index, class)),
            index.clone().prop_map(Event::Succeeded),
            (index.clone(), any::<u16>()).prop_map(|(index, ms)| Event::Responded(index, ms)),
            (index.clone(), any::<u16>()).prop_map(|(index, block)| Event::Announced(index, block)),
            (index, any::<u16>()).prop_map(|(index, block)| Event::Probed(index, block)),
            any::<u16>().prop_map(Event::TimePassed),
        ]
    }

    const CLASSES: [FailureClass; 11] = [
        FailureClass::Unreachable,
        FailureClass::NodeUnavailable,
        FailureClass::AccessDenied,
        FailureClass::Timeout,
        FailureClass::RateLimited,
        FailureClass::Refused,
        FailureClass::Undecodable,
        FailureClass::Stale,
        FailureClass::Behind,
        FailureClass::FinalityStalled,
        FailureClass::WrongChain,
    ];

    proptest! {
        /// After any events, all scores are between 0 and 1, and a chosen endpoint may be tried. If none may be tried,
        /// one becomes available after the longest pause at the latest.
        #[test]
        fn an_endpoint_is_always_available_in_time(events in proptest::collection::vec(event(), 0..100)) {
            let (mut endpoints, mut now) = (endpoints(4), Instant::now());
            for event in events {
                match event {
                    Event::Failed(index, class) => {
                        endpoints.record_failure(index, CLASSES[usize::from(class)], now);
                    }
                    Event::Succeeded(index) => endpoints.record_success(index),
                    Event::Responded(index, ms) => endpoints.record_latency(index, Duration::from_millis(ms.into())),
                    Event::Announced(index, block) => endpoints.record_head(index, block.into(), now),
                    Event::Probed(index, block) => {
                        endpoints.record_probe(index, block.into(), Duration::from_millis(1), now);
                    }
                    Event::TimePassed(ms) => now += Duration::from_millis(ms.into()),
                }
                match endpoints.choose(now).unwrap() {
                    Ok(index) => prop_assert!(endpoints.entries[index].retry_at.is_none_or(|at| at <= now)),
                    Err(at) => {
                        prop_assert!(at > now && at <= now + LONG_PAUSE);
                        prop_assert!(endpoints.choose(at).unwrap().is_ok());
                    }
                }
                for health in endpoints.health(now) {
                    prop_assert!((0.0..=1.0).contains(&health.score), "{}", health.score);
                }
            }
        }
    }
}

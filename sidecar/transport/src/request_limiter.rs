//! Delays calls until their endpoint's [`Budget`] allows them, and counts them.
//!
//! Public endpoints block clients that keep sending after a refusal, so a [`RequestLimiter`] is kept across
//! connections. Each process has a single [`RequestLimiters`], because its querier and its submitter call from the same
//! IP address.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use sidecar_util::Endpoint;
use tokio::time::Instant;

use crate::budget::{Budget, PAUSE_MAX, PAUSE_MIN};
use crate::refusal::{Refusal, Scope};

/// Number of consecutive refusals of one RPC method after which the endpoint may be blocking that method. An ordinary
/// rate limit would have accepted it again after a pause.
const METHOD_REFUSALS_MAX: u32 = 3;

tokio::task_local! {
    static PURPOSE: &'static str;
}

/// Runs `work`, and attributes its chain calls to `purpose` in the usage statistics. All other calls are attributed to
/// `metagraph`.
pub fn with_purpose<T>(purpose: &'static str, work: impl Future<Output = T>) -> impl Future<Output = T> {
    PURPOSE.scope(purpose, work)
}

fn purpose() -> &'static str {
    PURPOSE.try_with(|purpose| *purpose).unwrap_or("metagraph")
}

/// Number of calls to the chain, and the time that they waited because of rate limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "the names of the fields are clear")]
pub struct Usage {
    pub calls: u64,
    pub wait: Duration,
}

/// The refusals of a method since its last accepted call.
#[derive(Debug, Default)]
struct MethodRefusals {
    count: u32,
    others_accepted: bool,
}

/// The request limiter of one endpoint, shared by all connections to it.
#[derive(Debug, Default)]
pub struct RequestLimiter {
    budget: Mutex<Budget>,
    /// When each method may be called again after it was refused as too expensive. The key includes the call's purpose,
    /// so that a refused read does not delay submissions.
    paused: Mutex<BTreeMap<(&'static str, String), Instant>>,
    refused: Mutex<BTreeMap<String, MethodRefusals>>,
    /// Calls by purpose.
    usage: Mutex<BTreeMap<&'static str, Usage>>,
}

impl RequestLimiter {
    /// Locks and returns the endpoint's rate-limit budget, for callers that queue their calls themselves.
    pub fn budget(&self) -> MutexGuard<'_, Budget> {
        self.budget.lock()
    }

    /// Waits until a method may be called. If that takes longer than `max_wait`, this fails and returns the time to wait.
    pub async fn admit(&self, method: &str, max_wait: Duration) -> Result<(), Duration> {
        let started = Instant::now();
        let paused_until = self.paused.lock().get(&(purpose(), method.to_owned())).copied();
        let pause = paused_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(started));
        let wait = pause.max(self.wait());
        if wait > max_wait {
            return Err(wait);
        }
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let now = Instant::now();
        let slot = self.budget().spend(now);
        self.count(pause + (slot - now));
        if slot > now {
            tokio::time::sleep_until(slot).await;
        }
        Ok(())
    }

    fn count(&self, wait: Duration) {
        let mut usage = self.usage.lock();
        let usage = usage.entry(purpose()).or_default();
        usage.calls += 1;
        usage.wait += wait;
    }

    /// Records whether the endpoint accepted or refused a call. Returns the refusal, whose scope may have been narrowed
    /// from the whole endpoint to this method.
    pub fn record(&self, method: &str, refusal: Option<Refusal>) -> Option<Refusal> {
        let now = Instant::now();
        let refusal = self.narrow(method, refusal);
        match refusal {
            None => self.budget().record_accepted(now),
            Some(Refusal { scope: Scope::Endpoint, pause }) => self.back_off(pause),
            Some(Refusal { scope: Scope::Call, pause }) => {
                let mut paused = self.paused.lock();
                paused.retain(|_, until| *until > now);
                paused.insert(
                    (purpose(), method.to_owned()),
                    now + pause.unwrap_or_default().clamp(PAUSE_MIN, PAUSE_MAX),
                );
            }
        }
        refusal
    }

    /// Narrows a refusal to one method if the endpoint keeps refusing that method while it accepts others. Endpoints
    /// can use the same error for a blocked method as for their rate limit.
    fn narrow(&self, method: &str, refusal: Option<Refusal>) -> Option<Refusal> {
        let mut refused = self.refused.lock();
        match refusal {
            None => {
                refused.remove(method);
                refused.values_mut().for_each(|other| other.others_accepted = true);
            }
            // Never narrow a refusal that specifies a pause, because the endpoint may block clients that ignore the
            // pause.
            Some(Refusal { scope: Scope::Endpoint, pause: None }) => {
                let refusals = refused.entry(method.to_owned()).or_default();
                refusals.count = refusals.count.saturating_add(1);
                if refusals.count >= METHOD_REFUSALS_MAX && refusals.others_accepted {
                    return Some(Refusal { scope: Scope::Call, pause: None });
                }
            }
            Some(_) => {}
        }
        refusal
    }

    /// Records a refusal that applies to all calls.
    pub fn back_off(&self, retry_after: Option<Duration>) {
        self.budget().record_refused(Instant::now(), retry_after);
    }

    /// The time of the next allowed request, or `None` if the endpoint is not limited.
    pub fn limited_until(&self) -> Option<Instant> {
        let mut budget = self.budget();
        let now = Instant::now();
        let ready_at = budget.ready_at(now);
        (budget.rate().is_some() || budget.is_paused_after(now)).then_some(ready_at)
    }

    /// Time until the next allowed request.
    pub fn wait(&self) -> Duration {
        self.limited_until().map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()))
    }
}

/// The request limiters of a process, one for each endpoint that was ever configured. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct RequestLimiters {
    by_endpoint: Arc<Mutex<BTreeMap<Endpoint, Arc<RequestLimiter>>>>,
}

impl RequestLimiters {
    /// The limiter of one endpoint.
    pub fn of(&self, endpoint: impl Into<Endpoint>) -> Arc<RequestLimiter> {
        self.by_endpoint.lock().entry(endpoint.into()).or_default().clone()
    }

    /// Calls to all endpoints, by purpose.
    pub fn usage(&self) -> BTreeMap<&'static str, Usage> {
        let mut all: BTreeMap<&'static str, Usage> = BTreeMap::new();
        for limiter in self.by_endpoint.lock().values() {
            for (purpose, Usage { calls, wait }) in limiter.usage.lock().iter() {
                let sum = all.entry(purpose).or_default();
                sum.calls += calls;
                sum.wait += *wait;
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOREVER: Duration = Duration::from_hours(100);

    fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    #[tokio::test(start_paused = true)]
    async fn calls_and_their_waits_are_counted_by_purpose() {
        let limiters = RequestLimiters::default();
        limiters.of("a").admit("state_call", FOREVER).await.unwrap();
        limiters.of("b").back_off(Some(ms(3000)));
        with_purpose("read", async { limiters.of("b").admit("state_call", FOREVER).await }).await.unwrap();
        let usage = |wait| Usage { calls: 1, wait };
        assert_eq!(limiters.usage(), BTreeMap::from([("metagraph", usage(ms(0))), ("read", usage(ms(3000)))]));
    }

    #[tokio::test(start_paused = true)]
    async fn admission_waits_for_the_next_slot() {
        let limiter = RequestLimiter::default();
        limiter.back_off(Some(ms(3000)));
        let start = Instant::now();
        assert_eq!(limiter.admit("state_call", ms(100)).await, Err(ms(3000)));
        limiter.admit("state_call", ms(5000)).await.unwrap();
        assert_eq!(start.elapsed(), ms(3000));
    }

    /// Each letter is a call of one method. It is refused if it is in upper case. Returns the scope of the last refusal.
    fn last_scope(calls: &str, pause: Option<Duration>) -> Option<Scope> {
        let limiter = RequestLimiter::default();
        let mut last = None;
        for call in calls.chars() {
            let refusal = call.is_uppercase().then_some(Refusal { scope: Scope::Endpoint, pause });
            last = limiter.record(&call.to_lowercase().to_string(), refusal);
        }
        Some(last?.scope)
    }

    #[test]
    fn a_method_that_is_always_refused_is_no_rate_limit() {
        for calls in ["AbAA", "AAAAAbA"] {
            assert_eq!(last_scope(calls, None), Some(Scope::Call), "{calls}");
            assert_eq!(last_scope(calls, Some(ms(3000))), Some(Scope::Endpoint), "{calls}");
        }
        for calls in ["AbA", "bABABABA", "AbAAaA", "AbAAB"] {
            assert_eq!(last_scope(calls, None), Some(Scope::Endpoint), "{calls}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_expensive_call_pauses_only_its_method_and_purpose() {
        let limiter = RequestLimiter::default();
        limiter.record("state_call", Some(Refusal { scope: Scope::Call, pause: Some(ms(3000)) }));
        let start = Instant::now();
        limiter.admit("chain_getHeader", ms(0)).await.unwrap();
        with_purpose("submission", limiter.admit("state_call", ms(0))).await.unwrap();
        assert_eq!(limiter.admit("state_call", ms(0)).await, Err(ms(3000)));
        limiter.admit("state_call", FOREVER).await.unwrap();
        assert_eq!((start.elapsed(), limiter.limited_until()), (ms(3000), None));
    }
}

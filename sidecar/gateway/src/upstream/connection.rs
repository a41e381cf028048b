//! A connection to an endpoint. It reports every answer to the budget, and redacts the API key from all errors.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use jsonrpsee::core::client::{ClientT, Error, SubscriptionClientT};
use jsonrpsee::types::ErrorObjectOwned;
use jsonrpsee::ws_client::WsClientBuilder;
use parking_lot::Mutex;
use serde_json::Value;
use serde_json::value::RawValue;
use sidecar_transport::budget::Budget;
use sidecar_transport::endpoints::FailureClass;
use sidecar_transport::refusal::{Refusal, Scope};
use sidecar_transport::request_limiter::{RequestLimiter, RequestLimiters};
use sidecar_transport::websocket::{self, Failure, WsClient};
use sidecar_util::Endpoint;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{info, warn};

use crate::metrics::Metrics;
use crate::{Config, Json, error};

/// Maximum size of a message from the endpoint. A larger message closes the connection, so this is well above the
/// default limit of subtensor nodes, 15 MiB.
const MESSAGE_BYTES_MAX: u32 = 64 << 20;

/// Number of consecutive timeouts after which the connection counts as unusable. A single slow call may be the client's
/// fault.
const TIMEOUTS_MAX: u32 = 3;

/// A late answer is still used if it arrives within this multiple of the call timeout.
const LATE_FACTOR: u32 = 4;

/// An endpoint that rejects this many different methods as too expensive, without accepting a call in between, is
/// treated as refusing all calls.
const EXPENSIVE_METHODS_MAX: usize = 3;

/// Maximum length of a failure reason. Reasons are truncated because they can quote anything that the endpoint sent.
const REASON_CHARS_MAX: usize = 200;

pub(crate) type Subscription = jsonrpsee::core::client::Subscription<Box<RawValue>>;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CallError {
    /// The call was not executed: a rate limit refused it, or it never left the gateway.
    #[error("{}", .0.message())]
    NotExecuted(ErrorObjectOwned),
    /// The endpoint refused only this call, possibly with a delay before the next attempt.
    #[error("{}", .0.message())]
    TooExpensive(ErrorObjectOwned, Option<Duration>),
    /// An error from the subtensor node itself.
    #[error("{}", .0.message())]
    Node(ErrorObjectOwned),
    #[error("the endpoint did not answer in time")]
    Timeout,
    /// The rate limit closed the connection. The subtensor node may have executed the call.
    #[error("{0}")]
    Closed(String),
    #[error("{0}")]
    Lost(String),
}

impl CallError {
    /// Returns the message to log. The API key has already been redacted.
    pub(crate) fn reason(&self) -> String {
        printable(&self.to_string())
    }
}

impl From<CallError> for ErrorObjectOwned {
    fn from(error: CallError) -> Self {
        match error {
            CallError::NotExecuted(error) | CallError::TooExpensive(error, _) | CallError::Node(error) => error,
            CallError::Closed(reason) => error::busy(&reason),
            CallError::Timeout | CallError::Lost(_) => error::unavailable(error),
        }
    }
}

/// An endpoint and its budget. The budget is kept across connections.
pub(crate) struct Provider {
    pub(crate) endpoint: Endpoint,
    pub(crate) call_timeout: Duration,
    pub(crate) limiter: Arc<RequestLimiter>,
    pub(crate) metrics: Arc<Metrics>,
    /// Whether throttling was last logged as started rather than ended, so that each change is logged once.
    is_throttled: AtomicBool,
}

impl Provider {
    /// Creates a provider for each configured endpoint, in order of preference.
    pub(crate) fn all(config: &Config, limiters: &RequestLimiters, metrics: &Arc<Metrics>) -> Vec<Arc<Self>> {
        let provider = |endpoint: &Endpoint| {
            let limiter = limiters.of(endpoint);
            *limiter.budget() = Budget::of_gateway(config.rate, config.burst, Instant::now());
            Arc::new(Self {
                endpoint: endpoint.clone(),
                call_timeout: config.call_timeout,
                limiter,
                metrics: metrics.clone(),
                is_throttled: AtomicBool::new(false),
            })
        };
        config.endpoints.iter().map(provider).collect()
    }

    /// Waits until the budget allows one call, ahead of all queued client calls.
    pub(crate) async fn pace(&self) {
        let at = self.limiter.budget().spend(Instant::now());
        sleep_until(at).await;
    }

    fn log_throttling(&self) {
        let (budget, endpoint) = (self.limiter.budget(), &self.endpoint);
        match (self.is_throttled.swap(budget.is_throttled(), Ordering::Relaxed), budget.is_throttled()) {
            (false, true) => {
                warn!(%endpoint, calls_per_second = budget.rate(), "throttling started after repeated refusals");
            }
            (true, false) => info!(%endpoint, "throttling ended"),
            _ => {}
        }
    }

    /// Makes text from the endpoint safe for logs and clients: redacts the API key, removes control characters and
    /// truncates it.
    pub(crate) fn reason(&self, text: impl Display) -> String {
        printable(&self.endpoint.redact(&text.to_string()))
    }
}

fn printable(text: &str) -> String {
    text.chars().filter(|char| !char.is_control()).take(REASON_CHARS_MAX).collect()
}

pub(crate) struct Connection {
    pub(crate) provider: Arc<Provider>,
    client: WsClient,
    timeouts_in_a_row: AtomicU32,
    /// Whether the budget has already recorded that the rate limit closed this connection.
    is_close_counted: AtomicBool,
    /// The methods that were rejected as too expensive since the last accepted call.
    expensive: Mutex<BTreeSet<&'static str>>,
}

impl Connection {
    pub(crate) async fn open(provider: Arc<Provider>) -> Result<Self, (FailureClass, String)> {
        provider.pace().await;
        let limits = WsClientBuilder::new()
            .request_timeout(LATE_FACTOR * provider.call_timeout)
            .max_response_size(MESSAGE_BYTES_MAX);
        match websocket::open(&provider.endpoint, limits).await {
            Ok(client) => Ok(Self {
                provider,
                client,
                timeouts_in_a_row: AtomicU32::new(0),
                is_close_counted: AtomicBool::new(false),
                expensive: Mutex::default(),
            }),
            Err(Failure { status: Some(429), retry_after, .. }) => {
                provider.metrics.refusals.inc();
                provider.limiter.back_off(retry_after);
                Err((FailureClass::RateLimited, "its rate limit refused the connection (HTTP 429)".to_owned()))
            }
            Err(Failure { status: Some(401 | 403), cause, .. }) => {
                Err((FailureClass::AccessDenied, provider.reason(cause)))
            }
            Err(failure) => Err((FailureClass::Unreachable, provider.reason(failure.cause))),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.client.is_connected()
    }

    /// Waits until the connection closes, and returns the reason.
    pub(crate) async fn closed(&self) -> String {
        self.lost(self.client.on_disconnect().await).to_string()
    }

    fn lost(&self, error: Error) -> CallError {
        if let Some(reason) = websocket::policy_violation(&error) {
            if !self.is_close_counted.swap(true, Ordering::Relaxed) {
                self.provider.metrics.refusals.inc();
                self.provider.limiter.budget().record_closed(Instant::now());
            }
            let reason = self.provider.reason(reason);
            return CallError::Closed(format!("its rate limit closed the connection (code 1008): {reason}"));
        }
        match error {
            Error::RestartNeeded(error) => CallError::Lost(self.provider.reason(error)),
            error => CallError::Lost(self.provider.reason(error)),
        }
    }

    /// Returns whether the connection is unusable even though it is open, because calls keep timing out or being
    /// refused.
    pub(crate) fn is_impaired(&self) -> bool {
        self.timeouts_in_a_row.load(Ordering::Relaxed) >= TIMEOUTS_MAX
            || self.expensive.lock().len() >= EXPENSIVE_METHODS_MAX
            || self.provider.limiter.budget().is_blocked(Instant::now())
    }

    /// Sends a call immediately. The caller must already have waited for the budget.
    pub(crate) async fn call(&self, method: &'static str, params: &[Value]) -> Result<Json, CallError> {
        self.in_time(self.call_until_late(method, params)).await
    }

    /// Applies the call timeout to `call`, and counts the timeout if it expires.
    pub(crate) async fn in_time<T>(&self, call: impl Future<Output = Result<T, CallError>>) -> Result<T, CallError> {
        timeout(self.provider.call_timeout, call).await.unwrap_or_else(|_| {
            self.timeouts_in_a_row.fetch_add(1, Ordering::Relaxed);
            Err(CallError::Timeout)
        })
    }

    /// Like [`Self::call`], but also waits for a late answer.
    pub(crate) async fn call_until_late(&self, method: &'static str, params: &[Value]) -> Result<Json, CallError> {
        self.count(method);
        self.classify(method, self.client.request::<Box<RawValue>, _>(method, params).await).map(Json::from)
    }

    /// Starts a subscription, like [`Self::call`]. Dropping the subscription sends `unsubscribe`.
    pub(crate) async fn subscribe(
        &self,
        method: &'static str,
        params: &[Value],
        unsubscribe: &'static str,
    ) -> Result<Subscription, CallError> {
        self.count(method);
        self.in_time(async { self.classify(method, self.client.subscribe(method, params, unsubscribe).await) }).await
    }

    fn count(&self, method: &'static str) {
        self.provider.metrics.upstream_calls.get_or_create(&[("method", method)]).inc();
    }

    fn classify<T>(&self, method: &'static str, answer: Result<T, Error>) -> Result<T, CallError> {
        let answer = match answer {
            Ok(result) => Ok(result),
            Err(Error::Call(error)) => Err(redact(&self.provider.endpoint, &error)),
            Err(Error::RequestTimeout) => return Err(CallError::Timeout),
            Err(error) => return Err(self.lost(error)),
        };
        self.timeouts_in_a_row.store(0, Ordering::Relaxed);
        let parse =
            |error: &ErrorObjectOwned| Refusal::parse(error.code(), error.message(), error.data().map(RawValue::get));
        let refusal = self.provider.limiter.record(method, answer.as_ref().err().and_then(parse));
        self.provider.log_throttling();
        if let (Err(error), Some(Refusal { scope, pause })) = (&answer, refusal) {
            self.provider.metrics.refusals.inc();
            return Err(match scope {
                Scope::Endpoint => CallError::NotExecuted(error.clone()),
                Scope::Call => {
                    self.expensive.lock().insert(method);
                    CallError::TooExpensive(error.clone(), pause)
                }
            });
        }
        self.expensive.lock().clear();
        answer.map_err(CallError::Node)
    }
}

fn redact(endpoint: &Endpoint, error: &ErrorObjectOwned) -> ErrorObjectOwned {
    let data = error.data().and_then(|data| RawValue::from_string(endpoint.redact(data.get())).ok());
    ErrorObjectOwned::owned(error.code(), endpoint.redact(error.message()), data)
}

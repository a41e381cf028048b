//! Sends the calls of clients to the endpoint in use, within its budget and in a fair order.

mod connection;
mod queue;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use sidecar_transport::budget::{LONG_WAIT, PAUSE_MIN};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::warn;

pub(crate) use connection::{CallError, Connection, Provider, Subscription};
pub(crate) use queue::Lane;

use crate::Json;
use crate::error::{self, RpcResult};
use crate::metrics::Metrics;
use queue::Queue;

/// Longest wait for the budget. The SDKs give up after 60 s.
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_secs(40);

/// Time for which one long wait shows in the metrics. It spans several scrapes.
const SHORTAGE_SHOWN: Duration = Duration::from_mins(2);

/// Longest wait for a connection. It covers a change of the endpoint, and lets clients turn to their own fallback soon.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of unanswered calls. The other ones wait in the fair queue, and not in the node's.
const IN_FLIGHT_MAX: usize = 32;

/// Maximum number of sends of a call that a rate limit refuses.
const REFUSED_SENDS_MAX: u32 = 5;

/// Maximum number of sends of a call that is too expensive. Its budget may refill, but some calls are never accepted.
const EXPENSIVE_SENDS_MAX: u32 = 4;

/// Time between two log lines about refusals of one method.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Maximum number of connections on which a read is tried. The read itself can be what breaks them.
const CONNECTIONS_MAX: u32 = 3;

/// A call's place in the queue. A merged call has a place for each of its clients, and the first one counts.
#[derive(Default)]
pub(crate) struct Ticket(Mutex<Option<oneshot::Sender<Grant>>>);

/// The right to send one call.
type Grant = (Arc<Connection>, OwnedSemaphorePermit);

pub(crate) struct Upstream {
    /// The connection in use, or the reason why there is none.
    pub(crate) current: watch::Sender<Result<Arc<Connection>, String>>,
    queue: Mutex<Queue<Ticket>>,
    queued: Notify,
    long_wait_at: Mutex<Option<Instant>>,
    logged_at: Mutex<BTreeMap<&'static str, Instant>>,
    metrics: Arc<Metrics>,
    unanswered_reads: Arc<AtomicU64>,
}

impl Upstream {
    pub(crate) fn new(metrics: Arc<Metrics>, unanswered_reads: Arc<AtomicU64>) -> Self {
        let current = watch::Sender::new(Err("no endpoint has answered yet".to_owned()));
        Self {
            current,
            queue: Mutex::new(Queue::new()),
            queued: Notify::new(),
            long_wait_at: Mutex::default(),
            logged_at: Mutex::default(),
            metrics,
            unanswered_reads,
        }
    }

    /// Waits until an endpoint is in use.
    pub(crate) async fn available(&self) -> RpcResult<()> {
        let mut current = self.current.subscribe();
        let _ = timeout(CONNECTION_TIMEOUT, current.wait_for(Result::is_ok)).await;
        current.borrow().as_ref().map(drop).map_err(error::unavailable)
    }

    /// Makes a call that has no effect, and repeats it if the connection is lost.
    pub(crate) async fn read(
        &self,
        (lane, address): (Lane, IpAddr),
        ticket: &Arc<Ticket>,
        method: &'static str,
        params: &[Value],
    ) -> RpcResult<Json> {
        let call = |connection: Arc<Connection>| async move { connection.call(method, params).await };
        let mut connections = 1;
        loop {
            match self.send((lane, address), ticket, method, call).await {
                // The next send waits for a new connection.
                Err(CallError::Lost(_)) if connections < CONNECTIONS_MAX => connections += 1,
                answer @ (Ok(_) | Err(CallError::Node(_))) => return Ok(answer?),
                Err(error) => {
                    self.unanswered_reads.fetch_add(1, Ordering::Relaxed);
                    return Err(error.into());
                }
            }
        }
    }

    /// Makes a call that the node executes at most once. It is repeated only after a refusal by the rate limit.
    pub(crate) async fn send<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        (lane, address): (Lane, IpAddr),
        ticket: &Arc<Ticket>,
        method: &'static str,
        call: impl Fn(Arc<Connection>) -> F,
    ) -> Result<T, CallError> {
        let deadline = Instant::now() + QUEUE_TIMEOUT;
        let mut started = Instant::now();
        let mut sends = 0;
        loop {
            let granted = self.wait((lane, address), ticket, sends > 0, started..deadline).await;
            let (connection, in_flight) = granted.map_err(CallError::NotExecuted)?;
            sends += 1;
            let provider = connection.provider.clone();
            let answer = call(connection).await;
            drop(in_flight);
            let (error, pause, sends_max) = match &answer {
                // The refusal has paused the budget.
                Err(CallError::NotExecuted(error)) => (error, Duration::ZERO, REFUSED_SENDS_MAX),
                // Only this call waits.
                Err(CallError::TooExpensive(error, pause)) => {
                    (error, pause.unwrap_or_default().max(PAUSE_MIN * 2_u32.pow(sends - 1)), EXPENSIVE_SENDS_MAX)
                }
                _ => return answer,
            };
            if sends >= sends_max || pause >= deadline.saturating_duration_since(Instant::now()) {
                self.log_refusal(address, method, &provider.reason(error.message()));
                return answer;
            }
            sleep(pause).await;
            // This pause is no sign of a short budget.
            started += pause;
        }
    }

    fn log_refusal(&self, client: IpAddr, method: &'static str, reason: &str) {
        let mut logged_at = self.logged_at.lock();
        if logged_at.get(method).is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            logged_at.insert(method, Instant::now());
            warn!(%client, method, reason, "the endpoint refuses a call");
        }
    }

    /// Gives a read that waits in the queue a place of this address, too. It then does not wait behind the other calls
    /// of the client that asked first.
    pub(crate) fn join(&self, address: IpAddr, ticket: &Arc<Ticket>) {
        if ticket.0.lock().is_some() {
            self.queue.lock().push(Lane::Read, address, ticket, false);
        }
    }

    async fn wait(
        &self,
        (lane, address): (Lane, IpAddr),
        ticket: &Arc<Ticket>,
        is_retry: bool,
        time: Range<Instant>,
    ) -> RpcResult<Grant> {
        self.available().await?;
        let (grant, granted) = oneshot::channel();
        *ticket.0.lock() = Some(grant);
        if !self.queue.lock().push(lane, address, ticket, is_retry) {
            self.metrics.reject("calls");
            return Err(error::busy("too many calls of this address wait for the endpoint"));
        }
        self.queued.notify_one();
        let granted = timeout_at(time.end, granted).await;
        if time.start.elapsed() >= LONG_WAIT && self.rate().is_some() {
            *self.long_wait_at.lock() = Some(Instant::now());
        }
        if let Ok(Ok(grant)) = granted {
            self.metrics.clients.lock().record(address);
            return Ok(grant);
        }
        self.metrics.reject("budget");
        self.current.borrow().as_ref().map_err(error::unavailable)?;
        Err(error::busy("the endpoint accepts too few calls for all clients. Make fewer calls, or use your own node"))
    }

    /// Hands out the budget to the calls in the queue.
    pub(crate) async fn dispatch(&self) -> Infallible {
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        let mut current = self.current.subscribe();
        loop {
            let permit = in_flight.clone().acquire_owned().await.expect("the semaphore is never closed");
            while self.queue.lock().is_empty() {
                self.queued.notified().await;
            }
            let connection = current.borrow_and_update().clone().ok().filter(|connection| connection.is_open());
            let Some(connection) = connection else {
                let _ = current.changed().await;
                continue;
            };
            let now = Instant::now();
            let ready_at = connection.provider.limiter.budget().ready_at(now);
            if ready_at > now {
                // The next call is chosen after the wait, so that an urgent one can still overtake.
                let _ = timeout_at(ready_at, current.changed()).await;
                continue;
            }
            let next = self.queue.lock().pop(|ticket| ticket.0.lock().take().filter(|grant| !grant.is_closed()));
            if let Some(grant) = next {
                connection.provider.limiter.budget().spend(now);
                let _ = grant.send((connection, permit));
            }
        }
    }

    /// Sets the metrics that describe the present.
    pub(crate) fn measure(&self) {
        let is_short = self.long_wait_at.lock().is_some_and(|at| at.elapsed() < SHORTAGE_SHOWN);
        self.metrics.budget_short.set(is_short.into());
        self.metrics.rate.set(self.rate().unwrap_or(0.0));
        self.metrics.queued.set(self.queue.lock().len().try_into().unwrap_or(i64::MAX));
    }

    fn rate(&self) -> Option<f64> {
        self.current.borrow().as_ref().ok()?.provider.limiter.budget().rate()
    }
}

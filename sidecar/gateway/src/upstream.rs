//! Shares the current endpoint's budget fairly between the clients' calls.

mod attempts;
mod connection;
mod queue;
mod spares;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sidecar_transport::budget::LONG_WAIT;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::warn;

pub(crate) use attempts::Attempts;
pub(crate) use connection::{CallError, Connection, Provider, Subscription};
pub(crate) use queue::Lane;
pub(crate) use spares::Spares;

use crate::error::{self, RpcResult};
use crate::metrics::Metrics;
use crate::origin::Origin;
use queue::Queue;

/// Maximum time that a call waits in the queue for the endpoint's rate limit, if its caller receives errors (HTTP
/// requests and submissions). The SDKs give up after 60 s.
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_secs(40);

/// How long the `budget_short` metric stays set after a long wait. This spans several scrapes.
const SHORTAGE_SHOWN: Duration = Duration::from_mins(2);

/// Maximum wait for a connection: long enough for a failover to another endpoint, but short enough that clients soon
/// turn to their own fallback.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of unanswered calls. Further calls wait in the gateway's fair queue instead of the subtensor node's
/// queue.
const IN_FLIGHT_MAX: usize = 32;

/// How long reads are still batched after a rate-limit pause, so that the backlog does not cause another refusal.
const BACKLOG_TIME: Duration = Duration::from_secs(5);

/// Minimum interval between log lines about refusals of the same method.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// The state of the gateway's connection to an endpoint.
#[derive(Clone)]
pub(crate) enum Link {
    Connected(Arc<Connection>),
    /// A rate limit is refusing the connection. Clients keep waiting, because their own fallback would be refused too.
    Limited {
        reason: String,
    },
    Missing {
        reason: String,
        since: Instant,
    },
}

/// A call's place in the queue, and the clients that are waiting on it. A client that retries its call gets the same
/// ticket.
#[derive(Default)]
pub(crate) struct Ticket(Mutex<Vec<Waiter>>);

struct Waiter {
    grant: oneshot::Sender<Grant>,
    overdue: Option<Range<Instant>>,
}

impl Ticket {
    fn wait(&self, overdue: Option<Range<Instant>>) -> oneshot::Receiver<Grant> {
        let (grant, granted) = oneshot::channel();
        let mut clients = self.0.lock();
        clients.retain(|client| !client.grant.is_closed());
        clients.push(Waiter { grant, overdue });
        granted
    }
}

impl queue::Call for Ticket {
    fn is_waiting(&self) -> bool {
        self.0.lock().iter().any(|client| !client.grant.is_closed())
    }

    fn is_overdue(&self) -> bool {
        let now = Instant::now();
        let is_overdue = |client: &Waiter| client.overdue.as_ref().is_some_and(|time| time.contains(&now));
        self.0.lock().iter().any(|client| !client.grant.is_closed() && is_overdue(client))
    }
}

/// Permission to send one call. The next grant is issued only after this grant is spent or dropped, so that its call
/// can take on other queued reads before they receive grants of their own.
pub(crate) struct Grant {
    /// Whether the endpoint's rate limit is tight: calls had to wait for it, or the endpoint recently imposed a pause.
    pub(crate) is_short: bool,
    connection: Arc<Connection>,
    in_flight: OwnedSemaphorePermit,
    _held: oneshot::Sender<()>,
}

impl Grant {
    /// Counts the call against the endpoint's rate limit, and returns the connection to send it on. The caller must
    /// hold the returned permit until the answer arrives.
    pub(crate) fn spend(self) -> (Arc<Connection>, OwnedSemaphorePermit) {
        self.connection.provider.limiter.budget().spend(Instant::now());
        (self.connection, self.in_flight)
    }
}

pub(crate) struct Upstream {
    pub(crate) link: watch::Sender<Link>,
    queue: Mutex<Queue<Ticket>>,
    queued: Notify,
    long_wait_at: Mutex<Option<Instant>>,
    logged_at: Mutex<BTreeMap<&'static str, Instant>>,
    metrics: Arc<Metrics>,
}

impl Upstream {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        let link = Link::Missing { reason: "no endpoint has answered yet".to_owned(), since: Instant::now() };
        Self {
            link: watch::Sender::new(link),
            queue: Mutex::new(Queue::new()),
            queued: Notify::new(),
            long_wait_at: Mutex::default(),
            logged_at: Mutex::default(),
            metrics,
        }
    }

    /// Returns the reason for the outage if there has been no endpoint for longer than clients should wait.
    pub(crate) fn outage(&self) -> Option<String> {
        match &*self.link.borrow() {
            Link::Missing { reason, since } if since.elapsed() >= CONNECTION_TIMEOUT => Some(reason.clone()),
            _ => None,
        }
    }

    /// Waits for an [outage](Self::outage).
    pub(crate) async fn next_outage(&self) -> String {
        let mut link = self.link.subscribe();
        loop {
            let since = match &*link.borrow_and_update() {
                Link::Missing { since, .. } => Some(*since),
                _ => None,
            };
            if let Some(reason) = self.outage() {
                return reason;
            }
            tokio::select! {
                _ = link.changed() => {}
                () = sleep_until_some(since.map(|since| since + CONNECTION_TIMEOUT)) => {}
            }
        }
    }

    /// Waits until an endpoint is in use.
    pub(crate) async fn available(&self, origin: &Origin) -> RpcResult<()> {
        let mut link = self.link.subscribe();
        let connected = async { drop(link.wait_for(|link| matches!(link, Link::Connected(_))).await) };
        self.unless_failed(connected, Attempts::new(origin, Instant::now()).deadline).await
    }

    /// Queues a call and waits for permission to send it.
    pub(crate) async fn wait(
        &self,
        (lane, address): (Lane, IpAddr),
        ticket: &Arc<Ticket>,
        attempts: &Attempts,
    ) -> RpcResult<Grant> {
        let granted = ticket.wait(attempts.overdue.clone());
        if !self.queue.lock().push(lane, address, ticket, !attempts.is_suspect()) {
            self.metrics.reject("calls");
            return Err(error::busy("too many calls of this address wait for the endpoint"));
        }
        self.queued.notify_one();
        let grant = self.unless_failed(granted, attempts.deadline).await?;
        self.metrics.clients.lock().record(address);
        Ok(grant.expect("a ticket keeps its open senders, and the caller keeps the ticket"))
    }

    /// Waits for `ready`, which depends on the endpoint. Fails at the deadline or on an outage.
    async fn unless_failed<T>(&self, ready: impl Future<Output = T>, deadline: Option<Instant>) -> RpcResult<T> {
        let outage = async {
            // A caller with a deadline receives a final error, so wait the full connection timeout even if the outage
            // began earlier.
            if deadline.is_some() {
                sleep(CONNECTION_TIMEOUT).await;
            }
            self.next_outage().await
        };
        tokio::select! {
            biased;
            ready = ready => Ok(ready),
            reason = outage => Err(error::unavailable(reason)),
            never = self.record_long_wait() => match never {},
            () = sleep_until_some(deadline) => {
                self.metrics.reject("budget");
                Err(match &*self.link.borrow() {
                    Link::Connected(_) => error::busy(
                        "the endpoint accepts too few calls for all clients. Make fewer calls, or run your own subtensor node",
                    ),
                    Link::Limited { reason } => error::busy(reason),
                    Link::Missing { reason, .. } => error::unavailable(reason),
                })
            }
        }
    }

    async fn record_long_wait(&self) -> Infallible {
        loop {
            sleep(LONG_WAIT).await;
            let is_limited = matches!(*self.link.borrow(), Link::Limited { .. });
            if is_limited || self.rate().is_some() {
                *self.long_wait_at.lock() = Some(Instant::now());
            }
        }
    }

    /// Makes a call that the subtensor node must execute at most once, retrying only if the rate limit refuses it.
    /// Returns the answer and the endpoint to which the call was last sent.
    pub(crate) async fn submit<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        address: IpAddr,
        method: &'static str,
        call: impl Fn(Arc<Connection>) -> F,
    ) -> RpcResult<(Result<T, CallError>, Arc<Provider>)> {
        let ticket = Arc::default();
        let mut attempts = Attempts::new(&Origin::with_errors(address), Instant::now());
        loop {
            let (connection, in_flight) = self.wait((Lane::Urgent, address), &ticket, &attempts).await?.spend();
            let provider = connection.provider.clone();
            let answer = call(connection).await;
            drop(in_flight);
            let Err(error @ (CallError::NotExecuted(_) | CallError::TooExpensive(..))) = &answer else {
                return Ok((answer, provider));
            };
            let Some(pause) = attempts.pause_after(error, Instant::now()) else {
                self.log_refusal(address, method, &error.reason());
                return Ok((answer, provider));
            };
            self.pause(pause).await;
        }
    }

    /// Waits after a single call was refused. Returns early if the endpoint changes, because the pause does not apply
    /// to other endpoints.
    pub(crate) async fn pause(&self, pause: Duration) {
        if !pause.is_zero() {
            let _ = timeout(pause, self.link.subscribe().changed()).await;
        }
    }

    pub(crate) fn log_refusal(&self, client: IpAddr, method: &'static str, reason: &str) {
        let mut logged_at = self.logged_at.lock();
        if logged_at.get(method).is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            logged_at.insert(method, Instant::now());
            warn!(%client, method, reason, "the endpoint refuses a call");
        }
    }

    /// Gives queued calls permission to be sent, one at a time, as fast as the endpoint's rate limit allows.
    pub(crate) async fn dispatch(&self) -> Infallible {
        let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        loop {
            let in_flight = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
            // Pick the call only after the wait, so that an urgent call can still overtake.
            let (connection, is_short) = self.wait_for_budget().await;
            let Some(ticket) = self.queue.lock().next() else { continue };
            let client = std::iter::from_fn(|| ticket.0.lock().pop()).find(|client| !client.grant.is_closed());
            let (held, released) = oneshot::channel();
            if let Some(client) = client {
                drop(client.grant.send(Grant { is_short, connection, in_flight, _held: held }));
                let _ = released.await;
            }
        }
    }

    /// Waits until the next queued call may be sent. Returns the connection, and whether the rate limit delayed the
    /// call or recently imposed a pause.
    async fn wait_for_budget(&self) -> (Arc<Connection>, bool) {
        let mut link = self.link.subscribe();
        let mut is_short = false;
        loop {
            let lane = self.queue.lock().next_lane();
            let mut wake_at = None;
            if let (Some(lane), Link::Connected(connection)) = (lane, link.borrow_and_update().clone())
                && connection.is_open()
            {
                let now = Instant::now();
                let ready_at = match lane {
                    Lane::Urgent => connection.provider.limiter.budget().reserve_ready_at(now),
                    Lane::Read => connection.provider.limiter.budget().ready_at(now),
                };
                if ready_at <= now {
                    let had_pause = connection.provider.limiter.budget().is_paused_after(now - BACKLOG_TIME);
                    return (connection, is_short || had_pause);
                }
                wake_at = Some(ready_at);
            }
            is_short = wake_at.is_some();
            tokio::select! {
                () = self.queued.notified() => {}
                _ = link.changed() => {}
                () = sleep_until_some(wake_at) => {}
            }
        }
    }

    /// Updates the gauges for the budget and the queue.
    pub(crate) fn measure(&self) {
        let is_short = self.long_wait_at.lock().is_some_and(|at| at.elapsed() < SHORTAGE_SHOWN);
        self.metrics.budget_short.set(is_short.into());
        self.metrics.rate.set(self.rate().unwrap_or(0.0));
        self.metrics.queued.set(self.queue.lock().len().try_into().unwrap_or(i64::MAX));
    }

    fn rate(&self) -> Option<f64> {
        match &*self.link.borrow() {
            Link::Connected(connection) => connection.provider.limiter.budget().rate(),
            _ => None,
        }
    }
}

/// Sleeps until `time`, or forever if it is `None`.
async fn sleep_until_some(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

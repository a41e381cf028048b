//! Hands out the budget of the endpoint in use to the calls of clients, in a fair order.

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

/// Longest wait for the budget, for a caller that gets errors. The SDKs give up after 60 s.
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_secs(40);

/// Time for which one long wait shows in the metrics. It spans several scrapes.
const SHORTAGE_SHOWN: Duration = Duration::from_mins(2);

/// Longest wait for a connection. It covers a change of the endpoint, and lets clients turn to their own fallback soon.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of unanswered calls. The other ones wait in the fair queue, and not in the node's.
const IN_FLIGHT_MAX: usize = 32;

/// Time after a pause in which reads are still joined, so that the backlog does not cause the next refusal.
const BACKLOG_TIME: Duration = Duration::from_secs(5);

/// Time between two log lines about refusals of one method.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Whether the gateway has an endpoint.
#[derive(Clone)]
pub(crate) enum Link {
    Connected(Arc<Connection>),
    /// A rate limit refuses the connection. Clients wait, because a fallback of their own would get the same refusal.
    Limited {
        reason: String,
    },
    Missing {
        reason: String,
        since: Instant,
    },
}

/// A call's place in the queue, with the clients that wait there. A client that sends its call again gets the same ticket.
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

/// The right to send one call. The next grant follows when this one is spent or dropped, so that its call can serve other reads
/// of the queue before they get one.
pub(crate) struct Grant {
    /// Whether calls have waited for the budget.
    pub(crate) is_short: bool,
    connection: Arc<Connection>,
    in_flight: OwnedSemaphorePermit,
    _held: oneshot::Sender<()>,
}

impl Grant {
    /// Takes the call from the budget. The caller keeps the permit until it has the answer.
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

    /// The reason why there has been no endpoint for longer than clients should wait.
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

    /// Waits in the queue.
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

    /// Waits for something that needs the endpoint, until the deadline or an outage.
    async fn unless_failed<T>(&self, ready: impl Future<Output = T>, deadline: Option<Instant>) -> RpcResult<T> {
        let outage = async {
            // An error is final, so its caller gets the whole time for a connection.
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

    /// Makes a call that the node executes at most once. It is repeated only after a refusal by the rate limit. The second value
    /// is the endpoint of the last send.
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

    /// Waits after a refusal of one call. The pause does not apply to another endpoint.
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

    /// Hands out the budget to the calls in the queue.
    pub(crate) async fn dispatch(&self) -> Infallible {
        let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        loop {
            let in_flight = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
            // The call is chosen after the wait, so that an urgent one can still overtake.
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

    /// Waits until the next call of the queue may be sent. Returns the connection, and whether its budget has caused a wait.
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

    /// Sets the metrics that describe the present.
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

/// Without a time, this never returns.
async fn sleep_until_some(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

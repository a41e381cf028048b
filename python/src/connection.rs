//! A connection to a chain, over the first working endpoint in a list.
//!
//! `follower` follows new blocks, and `stall` detects an endpoint that has stopped delivering them.

mod follower;
mod stall;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sidecar_metagraph::{
    ChainConnection, ChainError, ChainSource as _, Connect as _, Head, Reads, RequestLimiter, RequestLimiters,
    SubxtConnect,
};
use sidecar_transport::endpoints::{Endpoints, FailureClass};
use sidecar_util::{BlockHash, Endpoint};
use tokio::sync::Mutex as AsyncMutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub(crate) use self::follower::follow;
use self::stall::Candidate;
use crate::runtime::log_warning;

/// Pause after the first round over all endpoints. Each further pause is twice as long, up to the maximum.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionFailure {
    /// The node has answered with an error.
    #[error("{}", .0.chain())]
    Answer(ChainError),
    /// No endpoint works. This is the last error.
    #[error("{}", .0.chain())]
    Lost(ChainError),
    #[error("no response within {} s: check the endpoint, or use a longer `timeout`", .0.as_secs_f64())]
    Timeout(Duration),
    #[error("`{endpoint}` does not respond like a subtensor node ({cause}): check the address")]
    NoNode { endpoint: Endpoint, cause: String },
    #[error("`{0}` belongs to another chain than the other endpoints: remove it")]
    OtherChain(Endpoint),
}

/// A connection that may be open.
#[derive(Default)]
struct Held {
    endpoints: Endpoints,
    /// The endpoints that are left in this round. A call has a deadline, so it tries each one before it repeats any.
    untried: BTreeSet<usize>,
    reads: Option<Arc<Reads>>,
    /// Number of the endpoint in use, or of the last one that was tried.
    endpoint: usize,
    genesis_hash: Option<BlockHash>,
    /// Start of the last check for a stall of this connection.
    checked: Option<Instant>,
    /// The final block at that check.
    finalized: Option<Head>,
}

impl Held {
    /// The endpoint to try. It counts as failed until it answers, because a timeout cancels the attempt.
    fn next_endpoint(&mut self) -> Endpoint {
        if self.untried.is_empty() {
            self.untried.extend(0..self.endpoints.len());
        }
        self.endpoint =
            self.endpoints.choose_among(&self.untried, Instant::now()).expect("a connection has an endpoint");
        self.record_failure(FailureClass::Unreachable);
        self.endpoints.endpoint(self.endpoint).clone()
    }

    fn record_failure(&mut self, class: FailureClass) {
        self.untried.remove(&self.endpoint);
        self.endpoints.record_failure(self.endpoint, class, Instant::now());
    }

    fn record_success(&mut self) {
        self.untried.extend(0..self.endpoints.len());
        self.endpoints.record_success(self.endpoint);
    }

    fn uses(&self, reads: &Arc<Reads>) -> bool {
        self.reads.as_ref().is_some_and(|open| Arc::ptr_eq(open, reads))
    }

    fn insert(&mut self, connection: ChainConnection) -> Arc<Reads> {
        self.genesis_hash = Some(connection.genesis_hash());
        self.record_success();
        self.checked = None;
        self.finalized = None;
        self.reads.insert(Arc::new(Reads::over(connection))).clone()
    }
}

/// Keeps one connection open for all threads, and reconnects after a loss.
pub(crate) struct Connection {
    endpoints: Vec<Endpoint>,
    timeout: Duration,
    opened: Mutex<Opened>,
    /// The last warning about a node that is behind, while that lasts.
    behind: Mutex<Option<String>>,
}

/// The part of a connection that belongs to one process.
#[derive(Clone)]
struct Opened {
    process: u32,
    limiters: RequestLimiters,
    /// The lock is held while connecting, so that all threads wait for the same connection.
    held: Arc<AsyncMutex<Held>>,
}

impl Opened {
    fn new(endpoints: &[Endpoint], limiters: RequestLimiters) -> Self {
        let held = Held { endpoints: Endpoints::new(endpoints, limiters.clone()), ..Held::default() };
        Self { process: std::process::id(), limiters, held: Arc::new(AsyncMutex::new(held)) }
    }
}

impl Connection {
    /// `timeout` is the time limit of a call with all its attempts.
    pub(crate) fn new(endpoints: Vec<Endpoint>, timeout: Duration) -> Self {
        let opened = Mutex::new(Opened::new(&endpoints, RequestLimiters::default()));
        Self { endpoints, timeout, opened, behind: Mutex::default() }
    }

    pub(crate) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The problem of the node that the log already has.
    pub(crate) fn reported_problem(&self) -> Option<String> {
        self.behind.lock().clone()
    }

    /// Closes the connection after the calls in progress. The next call reconnects.
    pub(crate) fn close(&self) {
        let next = Opened::new(&self.endpoints, self.opened().limiters);
        let closed = std::mem::replace(&mut *self.opened.lock(), next);
        drop(closed);
    }

    fn opened(&self) -> Opened {
        let mut opened = self.opened.lock();
        if opened.process != std::process::id() {
            // The queues of the parent's limiters have calls that never end in this process.
            let parents = std::mem::replace(&mut *opened, Opened::new(&self.endpoints, RequestLimiters::default()));
            // Closing it here would close the connection of the parent.
            std::mem::forget(parents);
        }
        opened.clone()
    }

    fn held(&self) -> Arc<AsyncMutex<Held>> {
        self.opened().held
    }

    fn limiter(&self, endpoint: &Endpoint) -> Arc<RequestLimiter> {
        self.opened().limiters.of(endpoint.clone())
    }

    /// Runs `call` on the open connection, or on a new one. After a lost connection or a rejection by a rate limit, this
    /// tries again until the timeout, with the next endpoint if the present one is unusable.
    pub(crate) async fn call<A: Sync, T>(
        &self,
        arguments: &A,
        call: impl for<'a> Fn(&'a Reads, &'a A) -> BoxFuture<'a, Result<T, ChainError>>,
    ) -> Result<T, ConnectionFailure> {
        self.call_with_reads(arguments, call).await.map(|(answer, _)| answer)
    }

    /// Like [`Self::call`], and also returns the connection that has answered.
    async fn call_with_reads<A: Sync, T>(
        &self,
        arguments: &A,
        call: impl for<'a> Fn(&'a Reads, &'a A) -> BoxFuture<'a, Result<T, ChainError>>,
    ) -> Result<(T, Arc<Reads>), ConnectionFailure> {
        let mut attempts = Attempts::new(self);
        loop {
            let mut used = None;
            let time_limit = attempts.time_limit();
            let answer = timeout(time_limit, async {
                let started = Instant::now();
                let mut reads = used.insert(self.open().await?).clone();
                if let Some(check) = self.start_stall_check(&reads).await {
                    // A slow check continues in the background, and helps later calls.
                    let _ = timeout_at(started + time_limit / 2, check).await;
                    reads = used.insert(self.open().await?).clone();
                }
                self.warn_if_behind(&reads).await.map_err(ConnectionFailure::Answer)?;
                let answer = call(&reads, arguments).await.map_err(ConnectionFailure::Answer)?;
                Ok((answer, reads))
            });
            let error = match answer.await {
                Ok(Err(ConnectionFailure::Answer(error))) if is_temporary(&error) => Some(error),
                Ok(answer) => return answer,
                Err(_) => None,
            };
            if let Some(reads) = used.filter(|_| !self.waits_for_limiter(error.as_ref())) {
                // Healthy endpoints close connections too, but not twice during one call.
                let keep_endpoint = attempts.failed == 0 && matches!(error, Some(ChainError::Disconnected { .. }));
                // Another call holds the lock while it connects.
                let _ = timeout_at(attempts.deadline, self.forget(&reads, keep_endpoint)).await;
            }
            attempts.wait(error).await?;
        }
    }

    /// Warns once if the node is behind. Its data is still better than none, and the submitter signs nothing for it.
    async fn warn_if_behind(&self, reads: &Reads) -> Result<(), ChainError> {
        let connection = reads.connection().await?;
        if connection.check_current().await.is_err() {
            // The check knows only the last best block that this connection has read.
            connection.head().await?;
        }
        match connection.check_current().await {
            Ok(()) => *self.behind.lock() = None,
            Err(error @ ChainError::Behind { .. }) => {
                if self.behind.lock().replace(error.chain()).is_none() {
                    log_warning(error.chain());
                }
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether an attempt has failed because of the rate limit of the only endpoint. A new connection would only cost
    /// more requests. `None` is an attempt that took too long.
    fn waits_for_limiter(&self, error: Option<&ChainError>) -> bool {
        let [endpoint] = &self.endpoints[..] else { return false };
        let is_limited = || self.limiter(endpoint).limited_until().is_some();
        error.map_or_else(is_limited, ChainError::is_rate_limited)
    }

    /// The best block, or the last final block.
    pub(crate) async fn head(&self, finalized: bool) -> Result<Head, ConnectionFailure> {
        let head = self.call(&finalized, |reads, finalized| {
            async {
                let connection = reads.connection().await?;
                if *finalized { connection.finalized_head().await } else { connection.head().await }
            }
            .boxed()
        });
        head.await
    }

    /// Hash of the block with this number on the best chain.
    pub(crate) async fn block_hash(&self, block: u64) -> Result<BlockHash, ConnectionFailure> {
        self.call(&block, |reads, block| async { reads.connection().await?.block_hash(*block).await }.boxed()).await
    }

    /// Hash of block 0. This needs no metadata, so it is faster than a whole connection.
    pub(crate) async fn genesis_hash(&self) -> Result<BlockHash, ConnectionFailure> {
        let held = self.held();
        let mut attempts = Attempts::new(self);
        loop {
            let answer = timeout(attempts.time_limit(), async {
                let mut held = held.lock().await;
                if let Some(known) = held.genesis_hash {
                    return Ok(known);
                }
                let endpoint = &held.next_endpoint();
                let probe = SubxtConnect.probe(endpoint.url(), self.limiter(endpoint)).await?;
                held.record_success();
                Ok(*held.genesis_hash.insert(probe.genesis_hash))
            });
            match answer.await {
                Ok(Ok(hash)) => return Ok(hash),
                Ok(Err(error)) if !is_temporary(&error) => return Err(ConnectionFailure::Answer(error)),
                answer => attempts.wait(answer.ok().and_then(Result::err)).await?,
            }
        }
    }

    async fn open(&self) -> Result<Arc<Reads>, ConnectionFailure> {
        let held = self.held();
        let mut held = held.lock().await;
        if let Some(reads) = &held.reads {
            return Ok(reads.clone());
        }
        let endpoint = &held.next_endpoint();
        let connection = async {
            let connection = ChainConnection::open(endpoint, self.limiter(endpoint)).await?;
            // The first best block shows whether the node is behind.
            connection.head().await.map(|_| connection)
        };
        let connection = connection.await.map_err(|error| match error {
            ChainError::Rpc { .. } | ChainError::Decode { .. } => {
                ConnectionFailure::NoNode { endpoint: endpoint.clone(), cause: error.chain() }
            }
            error => ConnectionFailure::Answer(error),
        })?;
        let genesis_hash = connection.genesis_hash();
        // A development chain at the same address may start from a new genesis.
        if self.endpoints.len() > 1 && held.genesis_hash.is_some_and(|expected| expected != genesis_hash) {
            return Err(ConnectionFailure::OtherChain(endpoint.clone()));
        }
        Ok(held.insert(connection))
    }

    /// Starts a check for a stall, if there are other endpoints and the last check is a few blocks old. Only calls start
    /// checks, so an idle connection sends no requests.
    async fn start_stall_check(&self, reads: &Arc<Reads>) -> Option<JoinHandle<()>> {
        if self.endpoints.len() == 1 {
            return None;
        }
        let interval = stall::stall_time(&reads.connection().await.ok()?).unwrap_or(self.timeout);
        let shared = self.held();
        let mut held = shared.lock().await;
        if !held.uses(reads) || held.checked.is_some_and(|checked| checked.elapsed() < interval) {
            return None;
        }
        held.checked = Some(Instant::now());

        let others = self.endpoints.iter().enumerate().filter(|(number, _)| *number != held.endpoint);
        let others = others.map(|(number, endpoint)| (number, endpoint.clone(), self.limiter(endpoint)));
        let check = timeout(self.timeout, leave_if_stalled(shared.clone(), reads.clone(), others.collect()));
        // Calls find and report a connection that fails.
        Some(tokio::spawn(check.map(drop)))
    }

    /// Removes a connection that no longer works, unless another thread has replaced it.
    async fn forget(&self, reads: &Arc<Reads>, keep_endpoint: bool) {
        let held = self.held();
        let mut held = held.lock().await;
        if held.uses(reads) {
            held.reads = None;
            if !keep_endpoint {
                held.record_failure(FailureClass::Unreachable);
            }
        }
    }
}

/// Replaces a connection that has no new final blocks, if another endpoint has them.
async fn leave_if_stalled(
    held: Arc<AsyncMutex<Held>>,
    reads: Arc<Reads>,
    candidates: Vec<Candidate>,
) -> Result<(), ChainError> {
    let current = reads.connection().await?;
    let last = current.finalized_head().await?;
    let previous = held.lock().await.finalized.replace(last);
    if previous != Some(last) && !stall::is_old(&reads, last).await? {
        return Ok(());
    }
    let Some((number, other)) = stall::replacement(&current, candidates).await else { return Ok(()) };

    let mut held = held.lock().await;
    if held.uses(&reads) {
        let (old, new) = (current.endpoint(), other.endpoint());
        log_warning(format!("`{old}` has no final block after {}, so `{new}` replaces it", last.number));
        held.record_failure(FailureClass::FinalityStalled);
        held.endpoint = number;
        held.insert(other);
    }
    Ok(())
}

/// Whether another attempt can succeed.
fn is_temporary(error: &ChainError) -> bool {
    error.is_connection_lost() || error.is_rate_limited()
}

/// The attempts of one call.
struct Attempts<'a> {
    connection: &'a Connection,
    deadline: Instant,
    failed: usize,
    /// Number of endpoints in a row that will refuse all requests until the deadline.
    refusals: usize,
    pause: Duration,
    last_error: Option<ChainError>,
}

impl<'a> Attempts<'a> {
    fn new(connection: &'a Connection) -> Self {
        let deadline = Instant::now() + connection.timeout;
        Self { connection, deadline, failed: 0, refusals: 0, pause: PAUSE, last_error: None }
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Time for the next attempt, so that enough is left for the other endpoints of this round.
    fn time_limit(&self) -> Duration {
        let count = self.connection.endpoints.len();
        self.left() / u32::try_from(count - self.failed % count).unwrap_or(1)
    }

    /// Waits until the next attempt. `None` is an attempt that took too long.
    ///
    /// # Errors
    /// The failure of the call, if there is no further attempt.
    async fn wait(&mut self, error: Option<ChainError>) -> Result<(), ConnectionFailure> {
        let count = self.connection.endpoints.len();
        let is_refusal = match &error {
            Some(ChainError::AccessDenied { .. }) => true,
            Some(ChainError::RateLimited { retry_after: Some(pause), .. }) => *pause > self.left(),
            _ => false,
        };
        self.failed += 1;
        self.refusals = if is_refusal { self.refusals + 1 } else { 0 };
        let reason = error.as_ref().map_or_else(|| "no response in time".to_owned(), ChainError::chain);
        // The deadline interrupts the last attempt, so an earlier error says more.
        self.last_error = error.or(self.last_error.take());

        if self.refusals == count || self.left() <= PAUSE {
            let no_response = ConnectionFailure::Timeout(self.connection.timeout);
            return Err(self.last_error.take().map_or(no_response, ConnectionFailure::Lost));
        }
        if self.failed <= count {
            log_warning(format!("a call to the chain is repeated: {reason}"));
        }
        if self.failed.is_multiple_of(count) {
            sleep(self.pause.min(self.left() / 2)).await;
            self.pause = PAUSE_MAX.min(self.pause * 2);
        }
        Ok(())
    }
}

//! The querier's task, which follows the chain and refreshes the metagraph.
//!
//! The task follows the finalised blocks of one endpoint, so a reorganisation can never revert published data. It reads
//! the metagraph after new finalised blocks, at most once per [`ChainConfig::min_interval`], and less often if the
//! endpoint is slow to respond. It also follows the best blocks, to tell a halted chain from stalled finality.
//!
//! The most common failure is a socket that is open but no longer works, so every wait has a timeout. If the subtensor
//! node does not announce a best or finalised block for too long, the task queries the newest blocks. It closes the
//! connection if the node does not respond, has blocks that it did not announce or is far behind, or if the chain
//! appears halted and another endpoint may know more. [`Endpoints`] selects the endpoint. [`ChainView::problem`]
//! describes the current problem, and the last good metagraph stays available.
//!
//! The task does not leave an endpoint that is merely busy. Such an endpoint is usually a gateway, and the fallback is
//! usually the gateway's own upstream, with the same rate limit. A refresh that times out there is retried for the same
//! block, because its calls are still in the gateway's queue.
//!
//! Block numbers are never compared, so a development chain can restart from genesis.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use sidecar_util::Endpoint;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info, warn};

use super::demand::Demand;
use super::{ChainConfig, ChainView, Reply};
use crate::client::ChainConnection;
use crate::endpoints::{Endpoints, FailureClass};
use crate::registration::Registration;
use crate::source::{ChainSource, Connect, EndpointProbe, Head};
use crate::subnet_state::SubnetState;
use crate::{ChainError, ChainProblem};

/// Number of block times without a new block after which the connection is closed.
const STALL_BLOCKS: u32 = 3;

/// Minimum time before a silent connection is closed. A response can be delayed by a 1 MB metagraph ahead of it, or by
/// CPU load at either end. This only affects chains with more than three blocks per second.
const SILENT_MIN: Duration = Duration::from_secs(1);

/// Minimum time before a chain counts as stopped although its node responds. Fast development chains can pause for more
/// than three block times during an epoch with many neurons.
const STALL_MIN: Duration = Duration::from_secs(5);

/// Number of block times without a newly finalised block after which finality counts as stalled. Finality is usually
/// two or three blocks behind, and sometimes needs a second round of votes.
const FINALITY_BLOCKS: u32 = 10;

/// Number of times the newest blocks are queried during `FINALITY_BLOCKS`, because the subscription can be silent even
/// though blocks are being finalised.
const FINALITY_QUERIES: u32 = 4;

/// Interval between queries for the newest blocks, on a chain that does not declare a block time.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Timeout of a query for the newest blocks, on a chain that does not declare a block time.
const POLL_DEADLINE: Duration = Duration::from_secs(5);

/// Number of failed refreshes in a row after which the connection is closed.
const FAILURES_MAX: u32 = 3;

/// If a rate limit rejects a call only after this long, the call was queued, so the endpoint is busy but working.
/// The time exceeds the 15 seconds for which this process's own limiter queues a call.
const QUEUE_TIME: Duration = Duration::from_secs(20);

/// How long a busy endpoint may go without a successful refresh before it counts as failed. This allows four attempts
/// at the longest delay (`REST_MAX`).
pub(super) const BUSY_MAX: Duration = Duration::from_mins(15);

/// Interval between probes of endpoints that are preferred to the one in use.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum duration of a normal metagraph refresh. A slower refresh is assumed to have waited for a rate limit.
const REFRESH_TIME_NORMAL: Duration = Duration::from_secs(2);

/// Each second that a refresh takes beyond `REFRESH_TIME_NORMAL` delays the next refresh by this many seconds. This
/// keeps the queue of a shared endpoint short, and leaves room for submissions.
const REST_FACTOR: u32 = 12;
/// Maximum delay that a slow refresh adds before the next refresh.
const REST_MAX: Duration = Duration::from_mins(3);

/// The state of the querier's background task, which follows the chain and refreshes the metagraph.
pub(super) struct Follower {
    pub(super) connect: Arc<dyn Connect>,
    pub(super) config: watch::Receiver<ChainConfig>,
    pub(super) requests: mpsc::Receiver<Reply>,
    pub(super) demand: Demand,
    pub(super) view: watch::Sender<Arc<ChainView>>,
    /// The connection in use, which other reads share.
    pub(super) connection: watch::Sender<Option<ChainConnection>>,
    pub(super) endpoints: Endpoints,
    /// The best block at which the chain stopped. As long as this is the best block, the view is not current.
    pub(super) stalled: Option<Head>,
    /// The final block at which finality stopped. As long as this is the final block, the view is not current.
    pub(super) finality_stalled: Option<Head>,
    /// The most important problem since an endpoint last worked. It is published once all endpoints have failed.
    pub(super) worst_problem: Option<ChainProblem>,
}

/// Reason why a session with an endpoint ended.
enum End {
    Failed {
        problem: ChainProblem,
        class: FailureClass,
    },
    /// An endpoint that is preferred to the current one works again, so the querier switches to it.
    Preferred,
}

type Refreshing = BoxFuture<'static, (Head, Instant, Result<Option<SubnetState>, ChainError>)>;
/// A running query for the newest blocks. It yields its start time, and the subtensor node's best and finalised blocks.
type Checking = BoxFuture<'static, (Instant, Result<(Head, Head), ChainError>)>;
type Probing = BoxFuture<'static, (usize, Duration, Result<EndpointProbe, ChainError>)>;

/// The newest block known for one subscription, to either best or finalised blocks.
#[derive(Debug, Clone, Copy)]
struct Tip {
    head: Option<Head>,
    /// Time at which the block arrived.
    at: Instant,
    /// Whether a query found this block before the subscription announced it.
    missed: bool,
}

impl Tip {
    fn new() -> Self {
        Self { head: None, at: Instant::now(), missed: false }
    }

    /// Records the newest block, and returns whether it differs from the previous one. A subscription starts with the
    /// current block, which may already be known.
    fn record(&mut self, head: Head, missed: bool) -> bool {
        let is_new = self.head != Some(head);
        if is_new {
            (self.head, self.at) = (Some(head), Instant::now());
        }
        self.missed = missed;
        is_new
    }
}

/// State of the connection to one endpoint.
struct Session {
    endpoint: Endpoint,
    index: usize,
    source: Arc<dyn ChainSource>,
    best: Tip,
    finalized: Tip,
    /// The running query of the newest blocks.
    checking: Option<Checking>,
    /// When the last query for the newest blocks finished.
    checked_at: Instant,
    /// Time of the next refresh.
    refresh_at: Option<Instant>,
    last_refresh: Option<Instant>,
    /// Before this time, a refresh only starts if a caller requests one.
    rest_until: Instant,
    refreshing: Option<Refreshing>,
    /// The block at which the running refresh reads the metagraph.
    refreshing_head: Option<Head>,
    /// When the running refresh first tried to read its block. Immediate retries do not reset this time.
    refreshing_since: Instant,
    /// Number of failed refreshes in a row.
    failures: u32,
    /// Number of consecutive failed refreshes that were not caused by a busy endpoint.
    hard_failures: u32,
    /// When the last refresh succeeded or, if none has, when the connection was opened.
    served_at: Instant,
    /// Callers that get the result of the running refresh.
    callers: Vec<Reply>,
    /// Callers that need a newer finalised block than the running refresh reads, and so wait for the next refresh.
    waiting: Vec<Reply>,
    probing: Option<Probing>,
    probe_at: Instant,
}

impl Session {
    fn new(endpoint: &Endpoint, index: usize, source: Arc<dyn ChainSource>) -> Self {
        let now = Instant::now();
        Self {
            endpoint: endpoint.clone(),
            index,
            source,
            best: Tip::new(),
            finalized: Tip::new(),
            checking: None,
            checked_at: now,
            refresh_at: None,
            last_refresh: None,
            rest_until: now,
            refreshing: None,
            refreshing_head: None,
            refreshing_since: now,
            failures: 0,
            hard_failures: 0,
            served_at: now,
            callers: Vec::new(),
            waiting: Vec::new(),
            probing: None,
            probe_at: now + PROBE_INTERVAL,
        }
    }

    fn failed(&self, error: &ChainError) -> End {
        End::Failed { problem: ChainProblem::of(&self.endpoint, error), class: error.class() }
    }

    /// Returns whether a refresh failed only because the endpoint is overloaded. Returns false once no refresh has
    /// succeeded for `BUSY_MAX`.
    fn is_busy(&self, error: &ChainError, began: Instant) -> bool {
        let is_slow = matches!(error, ChainError::Timeout { .. }) && self.best.at > began;
        (is_slow || was_queued(error, began)) && self.served_at.elapsed() < BUSY_MAX
    }

    /// Returns how long the chain may go without a newly finalised block before finality counts as stalled.
    fn finality_patience(&self) -> Duration {
        self.source.block_time().map_or(2 * POLL_INTERVAL, |time| (time * FINALITY_BLOCKS).max(STALL_MIN))
    }

    /// Returns when to query the newest blocks next. The query starts halfway to the stall timeout, which leaves the
    /// other half for the response.
    fn check_at(&self) -> Instant {
        let best = self.source.block_time().map_or(POLL_INTERVAL, |time| time * STALL_BLOCKS / 2);
        let best = self.best.at.max(self.checked_at) + best;
        if self.best.head == self.finalized.head {
            return best;
        }
        best.min(self.finalized.at.max(self.checked_at) + self.finality_patience() / FINALITY_QUERIES)
    }

    fn start_check(&mut self) {
        let (source, queried_at) = (self.source.clone(), Instant::now());
        let limit = self.source.block_time().map_or(POLL_DEADLINE, |time| {
            (time * STALL_BLOCKS).max(SILENT_MIN).saturating_sub(time * STALL_BLOCKS / 2)
        });
        self.checking = Some(Box::pin(async move {
            let ask = async {
                loop {
                    match futures::try_join!(source.head(), source.finalized_head()) {
                        // Retry, because on a chain with slow blocks `limit` is longer than the timeout of one call.
                        Err(ChainError::Timeout { .. }) => {}
                        answer => return answer,
                    }
                }
            };
            let timeout = |_| Err(ChainError::Timeout { operation: "the newest blocks", after: limit });
            (queried_at, tokio::time::timeout(limit, ask).await.unwrap_or_else(timeout))
        }));
    }

    fn start_refresh(&mut self, config: &ChainConfig) {
        let Some(head) = self.finalized.head else { return };
        self.refresh_at = None;
        self.refreshing_since = Instant::now();
        self.callers.append(&mut self.waiting);
        self.start_attempt(config, head);
    }

    fn start_attempt(&mut self, config: &ChainConfig, head: Head) {
        let ChainConfig { netuid, hotkey, .. } = *config;
        let (source, now) = (self.source.clone(), Instant::now());
        (self.last_refresh, self.refreshing_head) = (Some(now), Some(head));
        let has_best = self.best.head.is_some();
        let refresh = async move {
            // `check_current` needs the best block, whose subscription may not have delivered its first item yet.
            if !has_best {
                source.head().await?;
            }
            source.check_current().await?;
            source.subnet(netuid, hotkey, head).await
        };
        self.refreshing = Some(Box::pin(async move { (head, now, refresh.await) }));
    }
}

impl Follower {
    pub(super) async fn run(mut self) {
        let mut followed = self.config.borrow_and_update().clone();
        loop {
            let mut configs = self.config.clone();
            let (mut refreshed, mut used) = (false, None);
            let outcome = tokio::select! {
                changed = configs.changed() => changed.map(|()| None),
                end = self.follow(&followed, &mut refreshed, &mut used) => Ok(Some(end)),
            };
            self.connection.send_replace(None);
            match outcome {
                Err(_) => return,
                Ok(None) => {
                    let next = self.config.borrow_and_update().clone();
                    self.reconfigure(&followed, &next);
                    followed = next;
                }
                Ok(Some(End::Preferred)) => self.endpoints.release(),
                Ok(Some(End::Failed { problem, class })) => {
                    let endpoint = used.map(|index| tracing::field::display(self.endpoints.endpoint(index)));
                    warn!(endpoint, problem = %problem, reason = problem.reason(), "connection to the chain failed");
                    self.handle_failure(used, problem, class, refreshed);
                }
            }
            self.update_endpoint_health();
        }
    }

    /// Records a failure. Publishes a problem if no endpoint is left to try.
    fn handle_failure(&mut self, used: Option<usize>, problem: ChainProblem, class: FailureClass, refreshed: bool) {
        let Some(index) = used else { return };
        let now = Instant::now();
        if refreshed {
            // The endpoint worked until now. One reconnect may be enough, so no problem is published yet.
            self.worst_problem = None;
            return self.endpoints.record_disconnect(index, class, now);
        }
        // A configuration problem takes precedence over an unavailable endpoint.
        if problem.is_configuration() || !self.worst_problem.as_ref().is_some_and(ChainProblem::is_configuration) {
            self.worst_problem = Some(problem);
        }
        if self.endpoints.record_failure(index, class, now)
            && let Some(worst_problem) = self.worst_problem.clone()
        {
            self.publish_problem(worst_problem);
        }
    }

    /// Applies a new configuration. A new subnet or chain removes the old data.
    fn reconfigure(&mut self, old: &ChainConfig, new: &ChainConfig) {
        info!(endpoints = ?new.endpoints, netuid = %new.netuid, "chain configuration changed");
        self.endpoints.set(&new.endpoints);
        self.worst_problem = None;
        let followed = self.view.borrow().registration;
        let is_other_subnet = new.registered_at.zip(followed).is_some_and(|(block, followed)| block != followed.block);
        if is_other_subnet || (old.netuid, old.genesis_hash) != (new.netuid, new.genesis_hash) {
            (self.stalled, self.finality_stalled) = (None, None);
            let view = ChainView::connecting(followed);
            self.view.send_replace(Arc::new(view));
        }
    }

    /// Connects to the best endpoint and follows it until the connection fails. Sets `refreshed` after the first
    /// refresh, and `used` to the index of the endpoint.
    ///
    /// # Cancel safety
    /// If the future is dropped, the connection closes and waiting callers get no reply. Callers of `refresh` have
    /// their own deadline.
    async fn follow(&mut self, config: &ChainConfig, refreshed: &mut bool, used: &mut Option<usize>) -> End {
        let index = loop {
            match self.endpoints.choose(Instant::now()) {
                Some(Ok(index)) => break index,
                Some(Err(at)) => {
                    tokio::select! {
                        Some(reply) = self.requests.recv() => self.reply_with_problem([reply]),
                        () = sleep_until(at) => {}
                    }
                }
                None => {
                    self.publish_problem(ChainProblem::NoEndpoint);
                    // There is nothing to do until the configuration changes. The change drops this future.
                    match self.requests.recv().await {
                        Some(reply) => self.reply_with_problem([reply]),
                        None => std::future::pending().await,
                    }
                }
            }
        };
        *used = Some(index);
        let endpoint = self.endpoints.endpoint(index).clone();
        match self.session(config, &endpoint, index, refreshed).await {
            Ok(never) => match never {},
            Err(end) => end,
        }
    }

    async fn session(
        &mut self,
        config: &ChainConfig,
        endpoint: &Endpoint,
        index: usize,
        refreshed: &mut bool,
    ) -> Result<std::convert::Infallible, End> {
        let of = |error: ChainError| End::Failed { problem: ChainProblem::of(endpoint, &error), class: error.class() };
        let began = Instant::now();
        let source = self.connect_through_queue(endpoint, index).await.map_err(of)?;
        let found = source.genesis_hash();
        if let Some(expected) = config.genesis_hash.filter(|expected| *expected != found) {
            let problem = ChainProblem::GenesisMismatch { endpoint: endpoint.clone(), expected, found };
            return Err(End::Failed { problem, class: FailureClass::WrongChain });
        }
        let (mut finalized_heads, mut heads) =
            futures::try_join!(source.finalized_heads(), source.heads()).map_err(of)?;
        info!(%endpoint, genesis_hash = %found, block_time = ?source.block_time(), "connected to the chain");
        self.endpoints.set_in_use(index);
        self.endpoints.record_latency(index, began.elapsed());
        self.connection.send_replace(source.connection());

        let mut session = Session::new(endpoint, index, source);
        loop {
            let check_at = session.check_at();
            tokio::select! {
                // The order matters: a request that arrives after the announcement of a block gets data of that block.
                biased;
                head = heads.next() => {
                    let head = head.unwrap_or_else(disconnected("new blocks")).map_err(of)?;
                    self.record_best(&mut session, head, false);
                }
                head = finalized_heads.next() => {
                    let head = head.unwrap_or_else(disconnected("final blocks")).map_err(of)?;
                    self.record_finalized(&mut session, head, false, config);
                }
                Some(reply) = self.requests.recv() => {
                    match session.finalized.head {
                        Some(finalized) if *refreshed && self.is_at(finalized) => self.reply_with_view([reply]),
                        Some(finalized) if session.refreshing_head == Some(finalized) => session.callers.push(reply),
                        _ => {
                            session.waiting.push(reply);
                            session.refresh_at = Some(Instant::now());
                        }
                    }
                }
                (head, began, answer) = next_if_some(&mut session.refreshing) => {
                    (session.refreshing, session.refreshing_head) = (None, None);
                    self.refreshed(&mut session, config, head, began, answer, refreshed)?;
                }
                () = sleep_until(session.refresh_at.unwrap_or(began)),
                    if session.refresh_at.is_some() && session.refreshing.is_none() && session.finalized.head.is_some() =>
                {
                    session.start_refresh(config);
                }
                (index, took, probe) = next_if_some(&mut session.probing) => {
                    session.probing = None;
                    session.probe_at = Instant::now() + PROBE_INTERVAL;
                    self.probed(config, index, took, probe)?;
                }
                () = sleep_until(session.probe_at), if session.probing.is_none() => self.start_probe(&mut session),
                (queried_at, answer) = next_if_some(&mut session.checking) => {
                    session.checking = None;
                    self.checked(&mut session, config, queried_at, answer, refreshed)?;
                }
                () = sleep_until(check_at), if session.checking.is_none() => session.start_check(),
            }
        }
    }

    /// Connects, and tries again while the endpoint's queue is full.
    async fn connect_through_queue(
        &mut self,
        endpoint: &Endpoint,
        index: usize,
    ) -> Result<Arc<dyn ChainSource>, ChainError> {
        let (first, limiter) = (Instant::now(), self.endpoints.limiter(index));
        loop {
            let began = Instant::now();
            match self.connect.connect_limited(endpoint.url(), limiter.clone()).await {
                Err(error) if was_queued(&error, began) && first.elapsed() < BUSY_MAX => {
                    self.publish_problem(ChainProblem::of(endpoint, &error));
                    tokio::time::sleep(limiter.wait()).await;
                }
                connected => return connected,
            }
        }
    }

    fn record_best(&mut self, session: &mut Session, head: Head, missed: bool) {
        let all_final = session.best.head == session.finalized.head;
        if session.best.record(head, missed) {
            if all_final {
                // Start the finality timer now, because until this block there was nothing to finalise.
                session.finalized.at = session.best.at;
            }
            self.endpoints.record_head(session.index, head.number, session.best.at);
            self.update_quietly(|view| view.best_block = Some(head.number));
        }
    }

    fn record_finalized(&mut self, session: &mut Session, head: Head, missed: bool, config: &ChainConfig) {
        if !session.finalized.record(head, missed) {
            return;
        }
        self.update_quietly(|view| view.finalized_block = Some(head.number));
        let read = session.refreshing_head.map(|read| read.number).or(self.view.borrow().block).unwrap_or(0);
        let can_skip = self.demand.can_skip(head.number, read, session.source.block_time(), &self.view.borrow());
        if can_skip && session.last_refresh.is_some() {
            return self.update_quietly(|view| view.is_idle = true);
        }
        let now = session.finalized.at;
        let due = session.last_refresh.map_or(now, |last| last + config.min_interval).max(session.rest_until);
        session.refresh_at = Some(session.refresh_at.map_or(due, |at| at.min(due)));
    }

    /// Handles the response to a query for the newest blocks. Ends the session if the connection or a subscription is
    /// broken, or if the chain has stalled.
    fn checked(
        &mut self,
        session: &mut Session,
        config: &ChainConfig,
        queried_at: Instant,
        answer: Result<(Head, Head), ChainError>,
        refreshed: &mut bool,
    ) -> Result<(), End> {
        session.checked_at = Instant::now();
        match answer {
            Ok((best, finalized)) => {
                // A block that was announced after the query is newer than the response.
                let is_missed = |tip: &Tip, head| tip.at < queried_at && tip.head != Some(head);
                let (best_missed, final_missed) =
                    (is_missed(&session.best, best), is_missed(&session.finalized, finalized));
                if (best_missed && session.best.missed) || (final_missed && session.finalized.missed) {
                    // One missed block may just have been announced late. A second in a row means that the subscription
                    // is broken.
                    return Err(session.failed(&ChainError::Disconnected { operation: "new blocks" }));
                }
                if best_missed {
                    self.record_best(session, best, true);
                }
                if final_missed {
                    self.record_finalized(session, finalized, true, config);
                }
            }
            // The query timed out, but the subtensor node has announced a block since, so the connection works.
            Err(ChainError::Timeout { .. }) if session.best.at >= queried_at => {}
            Err(error) if error.is_connection_lost() => {
                if let Some(best) = session.best.head
                    && session.source.block_time().is_some()
                    && matches!(error, ChainError::Timeout { .. })
                {
                    self.stalled = Some(best);
                    self.publish_problem(ChainProblem::Stale { block: best.number });
                }
                return Err(session.failed(&error));
            }
            // A rejection still shows that the subtensor node is responding.
            Err(_) => {}
        }
        self.check_progress(session, refreshed)
    }

    /// Publishes a problem and ends the session if the chain has stopped producing or finalising blocks. Stalled
    /// finality does not end the session if there is only one endpoint.
    fn check_progress(&mut self, session: &Session, refreshed: &mut bool) -> Result<(), End> {
        let (best, finalized) = (session.best, session.finalized);
        let stalled =
            session.source.block_time().is_some_and(|time| best.at.elapsed() >= (time * STALL_BLOCKS).max(STALL_MIN));
        let (problem, class) = if stalled {
            self.stalled = best.head;
            (ChainProblem::Stale { block: best.head.map_or(0, |head| head.number) }, FailureClass::Stale)
        } else if best.head != finalized.head && finalized.at.elapsed() >= session.finality_patience() {
            self.finality_stalled = finalized.head;
            let block = finalized.head.map_or(0, |head| head.number);
            (ChainProblem::FinalityStalled { block }, FailureClass::FinalityStalled)
        } else {
            return Ok(());
        };
        self.publish_problem(problem.clone());
        if class == FailureClass::FinalityStalled && self.endpoints.len() == 1 {
            // Another connection to the same node would not help.
            return Ok(());
        }
        *refreshed = false;
        Err(End::Failed { problem, class })
    }

    /// Handles the result of a refresh.
    fn refreshed(
        &mut self,
        session: &mut Session,
        config: &ChainConfig,
        head: Head,
        began: Instant,
        answer: Result<Option<SubnetState>, ChainError>,
        refreshed: &mut bool,
    ) -> Result<(), End> {
        let took = session.refreshing_since.elapsed();
        // Do not delay retries until one refresh has succeeded, because nothing can be signed before then.
        if answer.is_ok() || self.view.borrow().has_found_subnet() {
            session.rest_until =
                Instant::now() + (took.saturating_sub(REFRESH_TIME_NORMAL) * REST_FACTOR).min(REST_MAX);
        }
        if session.waiting.is_empty() {
            session.refresh_at = session.refresh_at.map(|at| at.max(session.rest_until));
        }
        match answer {
            Ok(subnet) => {
                (session.failures, session.hard_failures, session.served_at) = (0, 0, Instant::now());
                *refreshed = true;
                self.endpoints.record_latency(session.index, took);
                self.endpoints.record_success(session.index);
                self.worst_problem = None;
                self.publish(config, session, head, took, subnet);
                self.reply_with_view(session.callers.drain(..));
                Ok(())
            }
            Err(error) => {
                let is_busy = session.is_busy(&error, began);
                session.failures += 1;
                session.hard_failures = if is_busy { 0 } else { session.hard_failures + 1 };
                let failures = session.failures;
                let endpoint = &session.endpoint;
                debug!(%endpoint, error = error.chain(), failures, "metagraph refresh failed");
                let is_queued = is_busy && matches!(error, ChainError::Timeout { .. });
                let problem = if is_queued {
                    ChainProblem::RateLimited { endpoint: endpoint.clone() }
                } else {
                    ChainProblem::of(endpoint, &error)
                };
                reject(session.callers.drain(..).chain(session.waiting.drain(..)), &problem);
                self.update_endpoint_health();
                if matches!(error, ChainError::Behind { .. }) {
                    // A new connection would not help.
                    *refreshed = false;
                    return Err(session.failed(&error));
                }
                let is_broken = session.hard_failures >= FAILURES_MAX;
                if is_busy || (error.is_rate_limited() && (!is_broken || self.endpoints.len() == 1)) {
                    // A new connection would only cause more requests.
                    if failures >= FAILURES_MAX {
                        self.publish_problem(problem);
                    }
                    if is_queued {
                        session.start_attempt(config, head);
                        return Ok(());
                    }
                    let wait = self.endpoints.limiter(session.index).wait().max(config.min_interval);
                    session.refresh_at = Some(session.rest_until.max(Instant::now() + wait));
                    return Ok(());
                }
                if error.is_connection_lost() || is_broken {
                    // A node that fails three times in a row is as useless as a lost connection.
                    *refreshed &= error.is_connection_lost() || error.is_rate_limited();
                    return Err(session.failed(&error));
                }
                session.refresh_at = Some(Instant::now() + config.min_interval);
                Ok(())
            }
        }
    }

    fn start_probe(&mut self, session: &mut Session) {
        session.probe_at = Instant::now() + PROBE_INTERVAL;
        if let Some(index) = self.endpoints.to_probe(Instant::now()) {
            let (connect, endpoint) = (self.connect.clone(), self.endpoints.endpoint(index).clone());
            let limiter = self.endpoints.limiter(index);
            session.probing = Some(Box::pin(async move {
                let began = Instant::now();
                let probe = connect.probe(endpoint.url(), limiter).await;
                (index, began.elapsed(), probe)
            }));
        }
    }

    /// Handles the result of testing a preferred endpoint, and ends the session if the querier should switch to it.
    fn probed(
        &mut self,
        config: &ChainConfig,
        index: usize,
        took: Duration,
        probe: Result<EndpointProbe, ChainError>,
    ) -> Result<(), End> {
        let now = Instant::now();
        let class = match probe {
            Ok(probe) if config.genesis_hash.is_none_or(|expected| expected == probe.genesis_hash) => {
                let returns = self.endpoints.record_probe(index, probe.best, took, now);
                self.update_endpoint_health();
                if returns && self.endpoints.choose(now) == Some(Ok(index)) {
                    info!(endpoint = %self.endpoints.endpoint(index), "returning to a preferred endpoint");
                    return Err(End::Preferred);
                }
                return Ok(());
            }
            Ok(_) => FailureClass::WrongChain,
            Err(error) => error.class(),
        };
        self.endpoints.record_probe_failure(index, class, now);
        self.update_endpoint_health();
        Ok(())
    }

    fn is_at(&self, head: Head) -> bool {
        let view = self.view.borrow();
        if view.unreadable.is_some() {
            return view.is_following() && view.block == Some(head.number);
        }
        view.problem.is_none() && view.metagraph.as_ref().is_some_and(|metagraph| metagraph.block_hash == head.hash)
    }

    fn publish(
        &mut self,
        config: &ChainConfig,
        session: &Session,
        head: Head,
        took: Duration,
        subnet: Option<SubnetState>,
    ) {
        let (netuid, genesis_hash) = (config.netuid, session.source.genesis_hash());
        let old = self.view.borrow().clone();
        let accepted = subnet.ok_or(ChainProblem::SubnetMissing { netuid }).and_then(|subnet| {
            let found = subnet.registered_at.map(|block| Registration { genesis_hash, netuid, block });
            let found = found.map(|found| found.check(config.registered_at, old.registration)).transpose()?;
            Ok((subnet, found))
        });
        let problem = if let Err(problem) = &accepted {
            Some(problem.clone())
        } else if let Some(stalled) = self.stalled.filter(|stalled| session.best.head == Some(*stalled)) {
            Some(ChainProblem::Stale { block: stalled.number })
        } else if self.finality_stalled == Some(head) {
            Some(ChainProblem::FinalityStalled { block: head.number })
        } else {
            (self.stalled, self.finality_stalled) = (None, None);
            let unreadable = accepted.as_ref().ok().and_then(|(subnet, _)| subnet.metagraph.as_ref().err());
            unreadable.map(|unreadable| ChainProblem::MetagraphUnreadable { what: unreadable.what.clone() })
        };
        log_change(old.problem.as_ref(), problem.as_ref(), &session.endpoint, head);
        let (metagraph, unreadable, registration, successor) = match accepted {
            Ok((SubnetState { metagraph: Ok(metagraph), successor, .. }, registration)) => {
                let successor =
                    successor.filter(|_| config.hotkey.is_some_and(|own| metagraph.by_hotkey(&own).is_none()));
                (Some(Arc::new(metagraph)), None, registration.or(old.registration), successor)
            }
            Ok((SubnetState { metagraph: Err(unreadable), successor, .. }, registration)) => {
                let successor = if unreadable.coldkey.is_none() { successor } else { None };
                (old.metagraph.clone(), Some(unreadable), registration.or(old.registration), successor)
            }
            Err(_) => (old.metagraph.clone(), old.unreadable.clone(), old.registration, None),
        };
        self.view.send_replace(Arc::new(ChainView {
            endpoint: Some(session.endpoint.clone()),
            genesis_hash: Some(genesis_hash),
            spec_version: session.source.spec_version().or(old.spec_version),
            block: Some(head.number),
            best_block: session.best.head.map(|best| best.number),
            finalized_block: session.finalized.head.map(|finalized| finalized.number),
            metagraph,
            registration,
            successor,
            is_idle: session.finalized.head != Some(head) && session.refresh_at.is_none(),
            refreshed_at: if unreadable.is_some() { old.refreshed_at } else { Some(Instant::now()) },
            unreadable,
            refresh_time: Some(took),
            problem,
            endpoints: self.endpoints.health(Instant::now()),
        }));
    }

    /// Changes the view without notifying its watchers.
    fn update_quietly(&self, change: impl FnOnce(&mut ChainView)) {
        self.view.send_if_modified(|view| {
            change(Arc::make_mut(view));
            false
        });
    }

    fn update_endpoint_health(&self) {
        let health = self.endpoints.health(Instant::now());
        self.update_quietly(|view| view.endpoints = health);
    }

    fn publish_problem(&mut self, problem: ChainProblem) {
        self.view.send_if_modified(|view| {
            // Only a refresh may clear `SubnetReplaced`. If an outage overwrote it, the old subnet's metagraph would
            // become valid again.
            let is_replaced = matches!(view.problem, Some(ChainProblem::SubnetReplaced { .. }));
            let changed = !is_replaced && view.problem.as_ref() != Some(&problem);
            if changed {
                warn!(problem = %problem, reason = problem.reason(), "chain out of sync");
                *view = Arc::new(ChainView { problem: Some(problem), ..ChainView::clone(view) });
            }
            changed
        });
    }

    /// Sends the view, which was just refreshed, to the callers.
    fn reply_with_view(&self, replies: impl IntoIterator<Item = Reply>) {
        let view = self.view.borrow().clone();
        let answer = match &view.problem {
            None => Ok(view.clone()),
            Some(problem) => Err(problem.clone()),
        };
        for reply in replies {
            // The caller may have left.
            let _ = reply.send(answer.clone());
        }
    }

    fn reply_with_problem(&self, replies: impl IntoIterator<Item = Reply>) {
        let problem = self.view.borrow().problem.clone().unwrap_or(ChainProblem::Connecting);
        reject(replies, &problem);
    }
}

/// Waits for the future if there is one, and otherwise never returns.
async fn next_if_some<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

fn disconnected<T>(operation: &'static str) -> impl FnOnce() -> Result<T, ChainError> {
    move || Err(ChainError::Disconnected { operation })
}

/// Whether a rate limit has rejected a call after it waited in the endpoint's queue.
fn was_queued(error: &ChainError, began: Instant) -> bool {
    error.is_rate_limited() && began.elapsed() >= QUEUE_TIME
}

/// Sends the problem to each waiting caller.
fn reject(replies: impl IntoIterator<Item = Reply>, problem: &ChainProblem) {
    for reply in replies {
        // The caller may have left.
        let _ = reply.send(Err(problem.clone()));
    }
}

fn log_change(old: Option<&ChainProblem>, new: Option<&ChainProblem>, endpoint: &Endpoint, head: Head) {
    match (old, new) {
        (Some(_), None) => info!(%endpoint, block = head.number, "chain in sync"),
        (old, Some(problem)) if old != Some(problem) => {
            warn!(%endpoint, problem = %problem, reason = problem.reason(), "chain out of sync");
        }
        _ => {}
    }
}

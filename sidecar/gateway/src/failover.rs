//! Maintains a session with the endpoint that [`Endpoints`] chooses.
//!
//! Each round opens a session to every endpoint that is neither in use nor in backoff, keeps the best session and
//! closes the rest. A round starts when the current endpoint fails, and after each probe interval.
//!
//! A probe costs four requests, and two host names can share one rate limit. Fallback endpoints are therefore rarely
//! probed while the current endpoint works.

mod session;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use sidecar_transport::endpoints::{BACKOFF, Endpoints, FailureClass};
use sidecar_transport::request_limiter::RequestLimiters;
use sidecar_util::BlockHash;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

use crate::Config;
use crate::blocks::Blocks;
use crate::metrics::Metrics;
use crate::upstream::{Link, Provider, Upstream};
use session::{Opened, Session};

/// A failure is not logged if the previous failure had the same reason and happened within this time.
const REPEAT_TIME: Duration = Duration::from_mins(3);

/// How long the gateway must be without an endpoint before it accepts one that is behind the last known finalised
/// block. A test chain that has been reset would never reach that block.
const FINALITY_KEPT: Duration = Duration::from_mins(5);

/// When clients are waiting and one endpoint has answered, how much longer to wait for a better endpoint.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of probe rounds between checks of the fallback endpoints while the current endpoint works. These checks are
/// needed because an endpoint can announce blocks and still lag behind.
const FALLBACK_ROUNDS: u64 = 20;

/// An endpoint that the gateway may use, with its most recent failure.
struct Candidate {
    provider: Arc<Provider>,
    failure: Option<Failure>,
}

struct Failure {
    reason: String,
    at: Instant,
    /// Whether a rate limit refused a call during the attempt, or is blocking the next attempt.
    is_limited: bool,
}

impl Candidate {
    fn label(&self) -> [(&'static str, String); 1] {
        [("endpoint", self.provider.endpoint.to_string())]
    }
}

pub(crate) struct Failover {
    endpoints: Endpoints,
    candidates: Vec<Candidate>,
    genesis: Option<BlockHash>,
    probe_interval: Duration,
    /// The last time at which an endpoint was in use.
    served_at: Instant,
    /// When the most recent round of connection attempts started.
    attempted_at: Instant,
    upstream: Arc<Upstream>,
    blocks: watch::Sender<Blocks>,
    metrics: Arc<Metrics>,
}

/// An open session, with the index of its endpoint in `candidates`.
type Open = (usize, Session);

impl Failover {
    pub(crate) fn new(
        config: &Config,
        providers: Vec<Arc<Provider>>,
        limiters: RequestLimiters,
        upstream: Arc<Upstream>,
        blocks: watch::Sender<Blocks>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let now = Instant::now();
        let candidates = providers.into_iter().map(|provider| Candidate { provider, failure: None });
        let (candidates, genesis, probe_interval) = (candidates.collect(), config.genesis_hash, config.probe_interval);
        let endpoints = Endpoints::new(&config.endpoints, limiters);
        Self {
            endpoints,
            candidates,
            genesis,
            probe_interval,
            served_at: now,
            attempted_at: now,
            upstream,
            blocks,
            metrics,
        }
    }

    pub(crate) async fn run(mut self) -> Infallible {
        let mut current: Option<Open> = None;
        let mut rounds: u64 = 0;
        loop {
            rounds += 1;
            let opened = if let Some((index, session)) = &mut current {
                let (connection, final_block) = (session.connection.clone(), self.final_block());
                let probing = async {
                    sleep(self.probe_interval).await;
                    let works = self.final_block() > final_block && !connection.is_impaired();
                    let skips_fallbacks = works && !rounds.is_multiple_of(FALLBACK_ROUNDS);
                    self.open_others(Some(*index), if skips_fallbacks { *index } else { self.candidates.len() }).await
                };
                let round = tokio::select! {
                    opened = probing => Ok(opened),
                    reason = session.follow(&self.blocks) => Err(reason),
                };
                self.served_at = Instant::now();
                self.attempted_at = self.served_at;
                round.unwrap_or_else(|reason| vec![(*index, Err((FailureClass::Unreachable, reason)))])
            } else {
                if let Some(Err(ready_at)) = self.endpoints.choose(Instant::now()) {
                    sleep_until(ready_at).await;
                }
                self.attempted_at = Instant::now();
                self.open_others(None, self.candidates.len()).await
            };
            let before = current.as_ref().map(|(index, _)| *index);
            current = self.choose(current, opened);
            self.switch(before, current.as_ref()).await;
        }
    }

    fn final_block(&self) -> u32 {
        self.blocks.borrow().heads.as_ref().map_or(0, |heads| heads.finalized.header.number)
    }

    /// Opens a session to each of the first `count` endpoints, skipping those that are in use or in backoff.
    async fn open_others(&self, in_use: Option<usize>, count: usize) -> Vec<(usize, Opened)> {
        // One hanging endpoint must not turn a lost connection into an outage. While clients are waiting, a round
        // therefore includes the endpoints in a short backoff, and ends soon after the first success.
        let is_urgent = in_use.is_none() && self.blocks.borrow().heads.is_some();
        let now = Instant::now();
        let latest = if is_urgent { now + BACKOFF.1 } else { now };
        let mut opening = FuturesUnordered::new();
        for (index, candidate) in self.candidates.iter().enumerate().take(count) {
            let ready_at = self.endpoints.ready_at(index, now);
            if Some(index) != in_use && ready_at <= latest {
                opening.push(async move {
                    sleep_until(ready_at).await;
                    (index, Session::open(candidate.provider.clone()).await)
                });
            }
        }
        let mut opened = Vec::new();
        while let Some((index, session)) = opening.next().await {
            let is_usable = session.as_ref().is_ok_and(|session| Some(session.genesis) == self.genesis);
            opened.push((index, session));
            if is_urgent && is_usable {
                let _ = timeout(STRAGGLER_TIMEOUT, async {
                    while let Some(other) = opening.next().await {
                        opened.push(other);
                    }
                })
                .await;
                break;
            }
        }
        opened.sort_by_key(|(index, _)| *index);
        opened
    }

    /// Records the results of a round of connection attempts, and returns the best usable session.
    fn choose(&mut self, current: Option<Open>, opened: Vec<(usize, Opened)>) -> Option<Open> {
        let in_use = current.as_ref().map(|(index, _)| *index);
        let mut usable = BTreeMap::from_iter(current);
        for (index, session) in opened {
            match session.and_then(|session| self.check(session)) {
                Ok(session) => {
                    usable.insert(index, session);
                }
                Err((class, reason)) => {
                    usable.remove(&index);
                    self.record_failure(index, class, reason);
                }
            }
        }
        let now = Instant::now();
        for (&index, session) in &usable {
            self.endpoints.record_head(index, session.best.last.number.into(), now);
            self.endpoints.record_final_head(index, session.finalized.last.number.into(), now);
        }
        for (&index, session) in &usable {
            if session.connection.is_impaired() {
                self.record_failure(
                    index,
                    FailureClass::Refused,
                    "it refuses calls, or does not answer them".to_owned(),
                );
            } else if self.endpoints.lags(index, now) {
                self.record_failure(index, FailureClass::Stale, "it lags behind another endpoint".to_owned());
            } else if in_use == Some(index) {
                self.endpoints.record_success(index);
            } else {
                self.endpoints.count_probe(index, now);
            }
        }
        let chosen = self.endpoints.choose_among(&usable.keys().copied().collect(), now)?;
        usable.remove_entry(&chosen)
    }

    fn check(&mut self, mut session: Session) -> Opened {
        let genesis = *self.genesis.get_or_insert(session.genesis);
        if session.genesis != genesis {
            let reason = format!("it serves another chain: its genesis hash is {}, not {genesis}", session.genesis);
            return Err((FailureClass::WrongChain, reason));
        }
        session.catch_up();
        if session.best.last.number < self.final_block() {
            if self.served_at.elapsed() < FINALITY_KEPT {
                return Err((FailureClass::Stale, "it lags behind the last final block".to_owned()));
            }
            self.blocks.send_replace(Blocks::default());
        }
        Ok(session)
    }

    /// Routes all further calls to the chosen session, or records why there is none.
    async fn switch(&self, before: Option<usize>, chosen: Option<&Open>) {
        if let Some((_, session)) = chosen {
            // This also publishes a head whose missing ancestors were still being fetched when the round ended.
            session.publish(&self.blocks).await;
        }
        for candidate in &self.candidates {
            self.metrics.in_use.get_or_create(&candidate.label()).set(0);
        }
        let Some((index, session)) = chosen else {
            let reason = |one: &Candidate| Some(format!("{}: {}", one.provider.endpoint, one.failure.as_ref()?.reason));
            let reasons: Vec<String> = self.candidates.iter().filter_map(reason).collect();
            let reason = reasons.join("; ");
            let is_limited = self.candidates.iter().filter_map(|one| one.failure.as_ref()).any(|last| last.is_limited);
            self.upstream.link.send_modify(|link| {
                *link = match *link {
                    _ if is_limited => Link::Limited { reason },
                    Link::Missing { since, .. } => Link::Missing { reason, since },
                    _ => Link::Missing { reason, since: Instant::now() },
                };
            });
            return;
        };
        let candidate = &self.candidates[*index];
        self.metrics.in_use.get_or_create(&candidate.label()).set(1);
        if before != Some(*index) {
            info!(endpoint = %candidate.provider.endpoint, block = session.best.last.number, "endpoint is in use");
            drop(self.upstream.link.send_replace(Link::Connected(session.connection.clone())));
        }
    }

    fn record_failure(&mut self, index: usize, class: FailureClass, reason: String) {
        let now = Instant::now();
        self.endpoints.record_failure(index, class, now);
        let candidate = &mut self.candidates[index];
        if candidate.failure.as_ref().is_none_or(|last| last.reason != reason || now > last.at + REPEAT_TIME) {
            warn!(endpoint = %candidate.provider.endpoint, reason, "endpoint failed");
        }
        self.metrics.failures.get_or_create(&candidate.label()).inc();
        let is_limited = candidate.provider.limiter.budget().is_paused_after(self.attempted_at);
        candidate.failure = Some(Failure { reason, at: now, is_limited });
    }
}

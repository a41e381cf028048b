//! Chooses the endpoint, and changes to another one if it fails or lags.
//!
//! Each round opens a session to all endpoints that are not in use and not in backoff. The best session stays, and the
//! other ones are closed. A round starts when the endpoint in use fails, and after each probe interval.

mod session;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use sidecar_util::BlockHash;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use crate::Config;
use crate::blocks::Blocks;
use crate::metrics::Metrics;
use crate::upstream::{Budget, Provider, Upstream};
use session::Session;

/// Number of blocks by which healthy nodes can differ.
const LAG_MAX: u32 = 3;

/// Pause after a failure of an endpoint. It doubles with each further failure, up to 32 s.
const BACKOFF: Duration = Duration::from_secs(1);
const DOUBLINGS_MAX: u32 = 5;

/// A failure that comes this long after the previous one starts with the shortest pause again.
const BACKOFF_RESET: Duration = Duration::from_mins(1);

/// Number of probe intervals without a failure after which an endpoint has its place in the order of preference again.
const PROBATION_INTERVALS: u32 = 4;

/// Time without any endpoint after which one is accepted that is behind the last final block. A test chain that has
/// been reset never reaches this block.
const FINALITY_KEPT: Duration = Duration::from_mins(5);

/// An endpoint with its last failure.
struct Candidate {
    provider: Arc<Provider>,
    failure: Option<Failure>,
}

struct Failure {
    reason: String,
    at: Instant,
    /// Number of failures in a row before this one.
    repeats: u32,
}

impl Candidate {
    fn retry_at(&self, now: Instant) -> Instant {
        let backoff = |failure: &Failure| failure.at + BACKOFF * 2_u32.pow(failure.repeats.min(DOUBLINGS_MAX));
        self.failure.as_ref().map_or(now, backoff).max(self.provider.budget.lock().ready_at(now))
    }

    fn label(&self) -> [(&'static str, String); 1] {
        [("endpoint", self.provider.endpoint.to_string())]
    }
}

pub(crate) struct Failover {
    candidates: Vec<Candidate>,
    genesis: Option<BlockHash>,
    probe_interval: Duration,
    /// The last time at which an endpoint was in use.
    served_at: Instant,
    upstream: Arc<Upstream>,
    blocks: watch::Sender<Blocks>,
    metrics: Arc<Metrics>,
}

/// A session with the index of its candidate.
type Open = (usize, Session);

impl Failover {
    pub(crate) fn new(
        config: &Config,
        upstream: Arc<Upstream>,
        blocks: watch::Sender<Blocks>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let now = Instant::now();
        let candidates = config.endpoints.iter().cloned().map(|endpoint| {
            let budget = Mutex::new(Budget::new(config.rate, config.burst, now));
            Candidate { provider: Arc::new(Provider { endpoint, budget, metrics: metrics.clone() }), failure: None }
        });
        let (candidates, genesis, probe_interval) = (candidates.collect(), config.genesis_hash, config.probe_interval);
        Self { candidates, genesis, probe_interval, served_at: now, upstream, blocks, metrics }
    }

    pub(crate) async fn run(mut self) -> Infallible {
        let mut current: Option<Open> = None;
        loop {
            let opened = if let Some((index, session)) = &mut current {
                let probing = async {
                    sleep(self.probe_interval).await;
                    self.open_others(Some(*index)).await
                };
                let round = tokio::select! {
                    opened = probing => Ok(opened),
                    reason = session.follow(&self.blocks) => Err(reason),
                };
                self.served_at = Instant::now();
                round.unwrap_or_else(|reason| vec![(*index, Err(reason))])
            } else {
                let now = Instant::now();
                sleep_until(self.candidates.iter().map(|one| one.retry_at(now)).min().unwrap_or(now)).await;
                self.open_others(None).await
            };
            let before = current.as_ref().map(|(index, _)| *index);
            current = self.choose(current, opened);
            self.switch(before, current.as_ref()).await;
        }
    }

    async fn open_others(&self, in_use: Option<usize>) -> Vec<(usize, Result<Session, String>)> {
        let now = Instant::now();
        let due = self
            .candidates
            .iter()
            .enumerate()
            .filter(|(index, one)| Some(*index) != in_use && one.retry_at(now) <= now);
        join_all(due.map(|(index, one)| async move { (index, Session::open(one.provider.clone()).await) })).await
    }

    /// Records the failures of a round, and returns the best session that is left.
    fn choose(&mut self, current: Option<Open>, opened: Vec<(usize, Result<Session, String>)>) -> Option<Open> {
        let mut usable = Vec::from_iter(current);
        if let Some((index, _)) = usable.iter().find(|(_, session)| session.connection.is_impaired()) {
            self.record_failure(*index, "it refuses calls, or does not answer them".to_owned());
        }
        for (index, session) in opened {
            match session.and_then(|session| self.check(session)) {
                Ok(session) => usable.push((index, session)),
                Err(reason) => {
                    usable.retain(|(other, _)| *other != index);
                    self.record_failure(index, reason);
                }
            }
        }
        let best = usable.iter().map(|(_, session)| session.best.last.number).max()?;
        let finalized = usable.iter().map(|(_, session)| session.finalized.last.number).max()?;
        usable.into_iter().min_by_key(|(index, session)| {
            let lags = [best - session.best.last.number, finalized - session.finalized.last.number];
            let lags = lags.map(|lag| lag > LAG_MAX);
            if lags.contains(&true) {
                self.record_failure(*index, "it lags behind another endpoint".to_owned());
            }
            (lags, session.connection.is_impaired(), self.recent_failure(*index).is_some(), *index)
        })
    }

    fn check(&mut self, mut session: Session) -> Result<Session, String> {
        let genesis = *self.genesis.get_or_insert(session.genesis);
        if session.genesis != genesis {
            return Err(format!("it serves another chain: its genesis hash is {}, not {genesis}", session.genesis));
        }
        session.catch_up();
        let finalized = self.blocks.borrow().heads.as_ref().map_or(0, |heads| heads.finalized.header.number);
        if session.best.last.number < finalized {
            if self.served_at.elapsed() < FINALITY_KEPT {
                return Err("it lags behind the last final block".to_owned());
            }
            self.blocks.send_replace(Blocks::default());
        }
        Ok(session)
    }

    /// Sends all further calls to the chosen session.
    async fn switch(&self, before: Option<usize>, chosen: Option<&Open>) {
        if let Some((_, session)) = chosen {
            // This also covers a head whose gap was being filled when the round ended.
            session.publish(&self.blocks).await;
        }
        for candidate in &self.candidates {
            self.metrics.in_use.get_or_create(&candidate.label()).set(0);
        }
        let Some((index, session)) = chosen else {
            let reason = |one: &Candidate| Some(format!("{}: {}", one.provider.endpoint, one.failure.as_ref()?.reason));
            let reasons: Vec<String> = self.candidates.iter().filter_map(reason).collect();
            drop(self.upstream.current.send_replace(Err(reasons.join("; "))));
            return;
        };
        let candidate = &self.candidates[*index];
        self.metrics.in_use.get_or_create(&candidate.label()).set(1);
        if before != Some(*index) {
            info!(endpoint = %candidate.provider.endpoint, block = session.best.last.number, "endpoint is in use");
            drop(self.upstream.current.send_replace(Ok(session.connection.clone())));
        }
    }

    fn recent_failure(&self, index: usize) -> Option<&Failure> {
        let probation = self.probe_interval * PROBATION_INTERVALS + BACKOFF * 2_u32.pow(DOUBLINGS_MAX);
        self.candidates[index].failure.as_ref().filter(|failure| failure.at.elapsed() < probation)
    }

    fn record_failure(&mut self, index: usize, reason: String) {
        let candidate = &self.candidates[index];
        let recent = self.recent_failure(index);
        if recent.is_none_or(|failure| failure.reason != reason) {
            warn!(endpoint = %candidate.provider.endpoint, reason, "endpoint failed");
        }
        self.metrics.failures.get_or_create(&candidate.label()).inc();
        let previous = recent.filter(|failure| failure.at.elapsed() < BACKOFF_RESET);
        let repeats = previous.map_or(0, |failure| failure.repeats.saturating_add(1));
        self.candidates[index].failure = Some(Failure { reason, at: Instant::now(), repeats });
    }
}

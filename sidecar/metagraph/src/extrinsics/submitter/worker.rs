//! The submitter's task. It maintains a connection and a queue, and takes each request through signing, sending and
//! inclusion in a block. The parent module lists the guarantees.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use sidecar_util::chain::is_weights_call;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, info, warn};

use super::config::{Step, SubmitConfig};
use super::dialer::{Dialed, Dialer};
use super::gate::{Gate, GateError};
use super::handle::{Answer, Command, Intent, Reply, SubnetCheck, Wait};
use super::job::{Job, Waiter};
use crate::extrinsics::authority::Signatory;
use crate::extrinsics::chain_link::Link;
use crate::extrinsics::decide::{Next, Seen, next};
use crate::extrinsics::failure::{FailureClass, Refusal, SubmitError, Verdict, is_repaired_by_signing, verdict};
use crate::extrinsics::journal::{
    Attempt, AttemptOutcome, CallResult, Entry, ExtrinsicHash, Journal, JournalError, Receipt, State, Submission,
};
use crate::extrinsics::link::{Era, Found, RpcLink, SignError, Tips, quiet};
use crate::extrinsics::open_request::OpenRequest;
use crate::extrinsics::plan::Plan;
use crate::extrinsics::record::AttemptRecord;
use crate::extrinsics::second_signer::{Findings, ForeignExtrinsic, OwnActivity, Watched};
use crate::extrinsics::unsigned::Signed;
use crate::{ChainConnection, ChainError, Head};

/// Maximum number of requests in the queue. A hotkey makes a few calls per hour.
pub(super) const QUEUE_MAX: usize = 64;

/// Maximum number of times that one request is signed. A request is only signed again after its extrinsic was rejected
/// or has expired.
const SIGNATURES_MAX: usize = 8;

/// Timeout for the `Gate`'s decision on whether a call may be signed or sent. At most, the gate has to query an API
/// server or a group of peers.
const GATE_DEADLINE: Duration = Duration::from_secs(15);

/// Maximum number of nonce collisions in the pool before a request fails. Reaching it takes about 20 blocks.
const COLLISIONS_MAX: u32 = 24;

/// Block time to assume for a chain that does not declare one.
const BLOCK_TIME: Duration = Duration::from_secs(1);

/// Maximum number of consecutive steps for one request before it waits for a new block. This allows two signatures and
/// one step without any effect.
const STEPS_MAX: usize = 3;

/// Initial delay before reconnecting after a failure. An endpoint's own backoff can be longer.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
/// Maximum delay before reconnecting after repeated failures. An endpoint's own backoff can be longer.
const BACKOFF_MAX: Duration = Duration::from_secs(15);

/// How long the submitter keeps its own connection open without work. This does not apply while it shares the querier's
/// connection.
const IDLE: Duration = Duration::from_mins(1);

/// Minimum time without a new block after which the submitter tries another endpoint.
const STALL_MIN: Duration = Duration::from_secs(5);

/// Why the submitter stopped using a connection.
enum End {
    /// The process stops, or a probe ends the task.
    Stop,
    /// There was no work for a while.
    Idle,
    /// The querier has a new connection, which the submitter should share instead.
    Moved,
    Lost(ChainError),
    /// The journal could not be written, so the next step was not taken.
    Journal(SubmitError),
}

impl From<ChainError> for End {
    fn from(error: ChainError) -> Self {
        Self::Lost(error)
    }
}

/// What to do with a request after one processing step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// Take another step immediately.
    Again,
    /// Wait for the next block.
    Wait,
    /// The request has its final result.
    Done,
}

pub(super) struct Worker {
    config: SubmitConfig,
    signatory: Signatory,
    gate: Arc<dyn Gate>,
    journal: Journal,
    commands: mpsc::Receiver<Command>,
    /// The unfinished requests, in the order in which they are processed.
    queue: VecDeque<Job>,
    /// A copy of the request that [`Self::tick`] has taken out of the queue. A shutdown cancels `tick` and drops its
    /// job, so the request would otherwise be lost.
    current: Option<Entry>,
    /// Pending `SubmitterHandle::check` calls: the subnet to check, and where to send the result.
    checks: Vec<(Watched, Reply<SubnetCheck>)>,
    /// The querier's connection, if the submitter is sharing it.
    shared: Option<ChainConnection>,
    dialer: Dialer,
    /// Number of connections used so far, which also identifies the current connection.
    connections: u64,
    trouble: Option<String>,
}

impl Worker {
    /// Creates a worker whose queue starts with the journal's unfinished requests.
    pub(super) fn new(
        config: SubmitConfig,
        signatory: Signatory,
        gate: Arc<dyn Gate>,
        journal: Journal,
        commands: mpsc::Receiver<Command>,
    ) -> Self {
        let mut open: Vec<&Entry> = journal.entries().filter(|entry| entry.is_open()).collect();
        // The chain includes extrinsics in the order of their nonces.
        open.sort_by_key(|entry| entry.attempts.last().map(|attempt| attempt.nonce));
        let queue: VecDeque<Job> = open.into_iter().cloned().map(Job::new).collect();
        if !queue.is_empty() {
            info!(open = queue.len(), "continuing submissions of an earlier run");
        }
        Self {
            dialer: Dialer::new(&config),
            config,
            signatory,
            gate,
            journal,
            commands,
            queue,
            current: None,
            checks: Vec::new(),
            shared: None,
            connections: 0,
            trouble: None,
        }
    }

    pub(super) async fn run(mut self, mut stop: oneshot::Receiver<()>) -> Vec<OpenRequest> {
        tokio::select! {
            _ = &mut stop => {}
            () = self.serve() => {}
        }
        // The journal stays locked until its last write is complete.
        self.journal.settle().await;
        self.into_open_requests()
    }

    /// Returns all recent requests without a final result, oldest first, for a successor to inherit.
    fn into_open_requests(mut self) -> Vec<OpenRequest> {
        self.commands.close();
        while let Ok(command) = self.commands.try_recv() {
            // An error only tells the task to stop, which it is already doing.
            let _ = self.accept(command);
        }
        // Prefer the journal's entry, which includes anything signed since the current request left the queue.
        let current = self.current.map(|entry| match self.journal.get(&entry.key) {
            Some(recorded) if !recorded.is_void() => recorded.clone(),
            _ => entry,
        });
        let mut open: Vec<Entry> = current.into_iter().chain(self.queue.into_iter().map(|job| job.entry)).collect();
        open.retain(|entry| entry.is_open() && entry.is_recent());
        open.sort_by_key(|entry| entry.made_at_s);
        open.into_iter().map(OpenRequest).collect()
    }

    fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.checks.is_empty()
    }

    async fn serve(&mut self) {
        let mut backoff = BACKOFF_MIN;
        loop {
            if self.is_idle() {
                let Some(command) = self.commands.recv().await else { return };
                if self.accept(command).is_err() {
                    return;
                }
                continue;
            }
            let Some(link) = self.connect().await else { return };
            let connected = Instant::now();
            let end = self.work(&*link).await;
            match &end {
                // A timeout never counts as a working connection, because a hung subtensor node also stays connected.
                End::Lost(error @ ChainError::Timeout { .. }) => self.dialer.record_end(false, Some(error)),
                End::Lost(error) => self.dialer.record_end(connected.elapsed() > BACKOFF_MAX, Some(error)),
                _ => self.dialer.record_end(true, None),
            }
            match end {
                End::Stop => return,
                End::Idle => debug!("idle connection closed"),
                End::Moved => debug!("following the reader to another connection"),
                End::Lost(error) => {
                    if connected.elapsed() > BACKOFF_MAX {
                        backoff = BACKOFF_MIN;
                    }
                    if backoff == BACKOFF_MIN {
                        warn!(error = error.chain(), endpoint = %link.endpoint(), "the submitter lost its connection");
                    }
                    self.set_trouble(error.chain());
                    // Back off, because the querier may offer the same connection again, which would fail immediately.
                    if self.shared.is_some() && self.rest(backoff).await.is_none() {
                        return;
                    }
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
                End::Journal(error) => warn!(%error, "cannot write the journal"),
            }
        }
    }

    fn set_trouble(&mut self, trouble: String) {
        if let Some(probe) = &self.config.probe {
            probe.report_trouble(&trouble);
        }
        self.trouble = Some(trouble);
    }

    /// Returns the querier's connection or opens a new one, retrying while there is work. Returns `None` if the task
    /// must end.
    async fn connect(&mut self) -> Option<Box<Link>> {
        loop {
            let reader = self.config.reader.as_ref().and_then(|reader| reader.connections().borrow().clone());
            self.shared = reader.filter(|connection| self.config.allows(connection));
            if let Some(connection) = &self.shared {
                self.connections += 1;
                return Some(Box::new(RpcLink::over(connection.clone())));
            }
            let pause = match self.dialer.dial(&self.config).await {
                Dialed::Connected(link) => {
                    self.connections += 1;
                    return Some(link);
                }
                Dialed::Paused(pause) => {
                    self.trouble.get_or_insert_with(|| "the endpoint's rate limit is exceeded".to_owned());
                    pause
                }
                Dialed::Failed(error) => {
                    self.set_trouble(error.to_string());
                    BACKOFF_MIN
                }
                Dialed::Misconfigured(error) => {
                    self.trouble = Some(error.to_string());
                    self.reject_all(&error).await;
                    if self.is_idle() { Duration::ZERO } else { BACKOFF_MAX }
                }
            };
            self.rest(pause).await?;
            while self.is_idle() {
                let command = self.commands.recv().await?;
                self.accept(command).ok()?;
            }
        }
    }

    /// Waits for `time` without calling the chain, while still accepting commands and timing out callers. Returns
    /// `None` if the task must end.
    async fn rest(&mut self, time: Duration) -> Option<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            let wake = self.next_expiry().map_or(end, |expiry| expiry.min(end));
            tokio::select! {
                // Poll the branches in a fixed order, so that simulations are reproducible.
                biased;
                () = sleep_until(wake) => {}
                command = self.commands.recv() => self.accept(command?).ok()?,
            }
            self.expire().await;
        }
        Some(())
    }

    /// Waits until the querier has a usable connection other than `used`. Never returns if there is no querier.
    async fn next_connection(config: &SubmitConfig, used: Option<&ChainConnection>) {
        if let Some(reader) = &config.reader {
            let is_next = |connection: &ChainConnection| {
                config.allows(connection) && used.is_none_or(|used| !used.is_same(connection))
            };
            let mut connections = reader.connections();
            if connections.wait_for(|connection| connection.as_ref().is_some_and(is_next)).await.is_ok() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    async fn work(&mut self, link: &Link) -> End {
        let mut wakeups = match link.wakeups().await {
            Ok(wakeups) => wakeups,
            Err(error) => return End::Lost(error),
        };
        let quiet = quiet(link.block_time());
        let (mut last_work, mut new_block_at) = (Instant::now(), Instant::now());
        let mut is_due = true;
        loop {
            // Accept all commands first, because a tick can take a long time. A request that is not in the queue yet
            // cannot time out, and the gate may evict its records.
            for _ in 0..self.commands.len() {
                let Ok(command) = self.commands.try_recv() else { break };
                is_due |= command.needs_chain();
                if self.accept(command).is_err() {
                    return End::Stop;
                }
            }
            if std::mem::replace(&mut is_due, true)
                && let Err(end) = self.tick(link).await
            {
                return end;
            }
            self.expire().await;
            if !self.is_idle() {
                last_work = Instant::now();
            } else if self.shared.is_none() && last_work.elapsed() >= IDLE {
                return End::Idle;
            }
            let wake = self.next_expiry().unwrap_or_else(|| Instant::now() + quiet).min(Instant::now() + quiet);
            let retry = self.queue.iter().filter_map(|job| job.retry_at).min();
            tokio::select! {
                // Poll the branches in a fixed order, so that simulations are reproducible.
                biased;
                command = self.commands.recv() => {
                    let Some(command) = command else { return End::Stop };
                    is_due = command.needs_chain();
                    if self.accept(command).is_err() {
                        return End::Stop;
                    }
                }
                () = Self::next_connection(&self.config, self.shared.as_ref()) => return End::Moved,
                head = wakeups.next() => match head {
                    Some(Ok(())) => {
                        new_block_at = Instant::now();
                        // Drain the announcements that have already arrived, because one tick handles them all.
                        while let Some(Some(Ok(()))) = wakeups.next().now_or_never() {}
                    }
                    Some(Err(error)) => return End::Lost(error),
                    None => return End::Lost(ChainError::Disconnected { operation: "new blocks" }),
                },
                () = sleep_until(retry.unwrap_or(wake)), if retry.is_some() => {}
                // Query the subtensor node after a quiet period. Otherwise an idle connection could die unnoticed.
                () = sleep_until(wake) => {
                    if let Err(error) = link.tips().await && error.is_connection_lost() {
                        return End::Lost(error);
                    }
                    let (after, limit) = (new_block_at.elapsed(), quiet.max(STALL_MIN));
                    // If there is a querier, leave failover to it, because it knows the newest block of every endpoint.
                    if after >= limit && self.config.endpoints.len() > 1 && self.config.reader.is_none() {
                        return End::Lost(ChainError::Timeout { operation: "a new block", after });
                    }
                }
            }
        }
    }

    /// Handles a command. Returns an error only if a test's `Probe` stops the task.
    fn accept(&mut self, command: Command) -> Result<(), End> {
        match command {
            Command::Submit { intent, reply } => return self.accept_intent(intent, reply),
            Command::Inherit(requests) => requests.into_iter().for_each(|OpenRequest(entry)| self.inherit(entry)),
            Command::Check { watched, reply } => self.checks.push((watched, reply)),
            Command::Find { key, reply } => {
                let queued = self.queue.iter().map(|job| &job.entry).find(|entry| entry.key == key);
                let _ = reply.send(Ok(queued.or_else(|| self.journal.get(&key)).map(Entry::submission)));
            }
            Command::List { reply } => {
                let queued = self.queue.iter().map(|job| &job.entry);
                // An entry of the queue is newer than the one in the journal.
                let all: BTreeMap<&str, &Entry> =
                    self.journal.entries().chain(queued).map(|entry| (entry.key.as_str(), entry)).collect();
                let mut all: Vec<Submission> = all.into_values().map(Entry::submission).collect();
                all.sort_by_key(|submission| submission.made_at_s);
                let _ = reply.send(Ok(all));
            }
        }
        Ok(())
    }

    fn accept_intent(&mut self, intent: Intent, reply: Reply<Submission>) -> Result<(), End> {
        let Intent { key, request, wait } = intent;
        let queued = self.queue.iter().position(|job| job.entry.key == key);
        let known = match queued {
            Some(i) => Some(&self.queue[i].entry),
            None => self.journal.get(&key).filter(|entry| !entry.is_void()),
        };
        let answer = match known {
            Some(entry) if !entry.is_for(&request) => Some(Err(SubmitError::KeyReused { key: key.clone() })),
            Some(entry) => known_result(entry, wait),
            None if self.queue.len() >= QUEUE_MAX => Some(Err(SubmitError::Busy { open: self.queue.len() })),
            None => None,
        };
        if let Some(answer) = answer {
            let _ = reply.send(answer);
            return Ok(());
        }
        let patience = self.config.patience;
        let waiter = Waiter { wait, until: Instant::now() + patience, patience, reply };
        if let Some(i) = queued {
            self.queue[i].waiters.push(waiter);
            return Ok(());
        }
        let mut entry = known.cloned().unwrap_or_else(|| Entry::new(&key, self.signatory.account(), request));
        // Reopen a request whose outcome was unknown. Another subtensor node may still have the pruned blocks.
        entry.state = State::Open;
        let mut job = Job::new(entry);
        job.adopt(self.gate.recorded());
        job.waiters.push(waiter);
        self.queue.push_back(job);
        self.probe(Step::Accepted)
    }

    /// Queues a request from a stopped submitter, unless it is too old, belongs to another account, or is already known
    /// to this submitter.
    fn inherit(&mut self, entry: Entry) {
        if entry.signer != self.signatory.account() || !entry.is_recent() {
            return;
        }
        if let Some(job) = self.queue.iter_mut().find(|job| job.entry.key == entry.key) {
            job.is_inherited |= job.entry.is_for(&entry.request);
        } else if self.journal.get(&entry.key).is_none_or(Entry::is_void) {
            info!(key = entry.key, "continuing a submission of the previous signer");
            self.queue.push_back(Job { is_inherited: true, ..Job::new(entry) });
        }
    }

    fn probe(&self, step: Step) -> Result<(), End> {
        match &self.config.probe {
            Some(probe) if probe.kill_after(step) => Err(End::Stop),
            _ => Ok(()),
        }
    }

    /// Fails all pending subnet checks and queued requests with `error`. Requests whose extrinsics may still be
    /// included stay in the queue.
    async fn reject_all(&mut self, error: &SubmitError) {
        for (_, reply) in self.checks.drain(..) {
            let _ = reply.send(Err(error.clone()));
        }
        for _ in 0..self.queue.len() {
            let Some(mut job) = self.queue.pop_front() else { break };
            if self.reject(&mut job, error.clone()).await != Turn::Done {
                self.queue.push_back(job);
            }
        }
    }

    /// Responds to callers that have waited for too long, and removes unsigned requests without callers.
    async fn expire(&mut self) {
        let now = Instant::now();
        self.checks.retain(|(_, reply)| !reply.is_closed());
        let open = self.queue.len();
        for position in 0..open {
            let Some(mut job) = self.queue.pop_front() else { break };
            let is_unsigned = job.entry.attempts.is_empty();
            let has_expired = job.is_wanted() && job.waiters.iter().all(|waiter| waiter.until <= now);
            if is_unsigned && !job.needs_no_client() && (has_expired || job.waiters.is_empty()) {
                let call = job.call();
                let error = match job.trouble.clone().or_else(|| self.trouble.clone()) {
                    _ if !has_expired => SubmitError::Abandoned { call },
                    _ if position > 0 => SubmitError::Busy { open },
                    why => SubmitError::Unreachable { why: why.unwrap_or_else(|| "no endpoint responded".to_owned()) },
                };
                self.reject(&mut job, error).await;
                continue;
            }
            let (expired, waiting): (Vec<_>, Vec<_>) = job.waiters.drain(..).partition(|waiter| waiter.until <= now);
            job.waiters = waiting;
            for Waiter { patience: after, reply, .. } in expired {
                let trouble = job.trouble.clone().or_else(|| self.trouble.clone());
                let _ = reply.send(Err(SubmitError::Pending { call: job.call(), after, trouble }));
            }
            self.queue.push_back(job);
        }
    }

    fn next_expiry(&self) -> Option<Instant> {
        self.queue.iter().flat_map(|job| job.waiters.iter().map(|waiter| waiter.until)).min()
    }

    /// Advances the queued requests in order, and then runs the pending subnet checks. A request is not signed for the
    /// first time until all requests ahead of it are in a block.
    async fn tick(&mut self, link: &Link) -> Result<(), End> {
        let (mut position, mut may_begin) = (0, true);
        while let Some(mut job) = self.queue.remove(position) {
            job.retry_at.take_if(|at| *at <= Instant::now());
            let has_turn = may_begin || !job.entry.attempts.is_empty();
            self.current = Some(job.entry.clone());
            let turn = match if has_turn { self.advance(&mut job, link).await } else { Ok(Turn::Wait) } {
                Err(End::Lost(error)) if !error.is_connection_lost() => {
                    // The connection works, but the RPC call failed. It may succeed at the next block.
                    debug!(error = error.chain(), key = job.entry.key, "a submission is waiting");
                    job.trouble = Some(error.chain());
                    Ok(Turn::Wait)
                }
                Err(End::Journal(error)) => Ok(self.reject(&mut job, error).await),
                turn => turn,
            };
            self.current = None;
            if !matches!(turn, Ok(Turn::Done)) {
                may_begin &= job.is_included();
                self.queue.insert(position, job);
                position += 1;
            }
            turn?;
        }
        // Check subnets only if no request awaits inclusion. On a rate-limited endpoint the checks would delay it.
        if may_begin
            && let Err(error) = self.check_subnets(link).await
            && error.is_connection_lost()
        {
            return Err(error.into());
        }
        Ok(())
    }

    async fn check_subnets(&mut self, link: &Link) -> Result<(), ChainError> {
        while let Some(&(watched, _)) = self.checks.last() {
            let at = link.announced_tips().await?.finalized;
            let Findings { foreign, other_weights } =
                if_supported(self.second_signer(link, at, watched).await)?.unwrap_or_default();
            let grant = if_supported(link.missing_grant(at, &self.signatory, watched.netuid).await)?;
            let own_weights = self.journal.entries().filter_map(final_weights).max();
            let journal_problem = self.journal.flush().await.err().map(|error| with_cause(&error));
            if let Some((_, reply)) = self.checks.pop() {
                let _ = reply.send(Ok(SubnetCheck {
                    block: at.number,
                    foreign,
                    other_weights,
                    own_weights,
                    journal_problem,
                    has_grant: grant == Some(None),
                    missing_grant: grant.flatten(),
                }));
            }
        }
        Ok(())
    }

    async fn second_signer(&self, link: &Link, at: Head, watched: Watched) -> Result<Findings, ChainError> {
        let sent = self.journal.entries().flat_map(|entry| &entry.attempts).map(|attempt| attempt.hash);
        let own = OwnActivity {
            extrinsics: sent.chain(self.gate.recorded().into_iter().map(|record| record.hash)).collect(),
            mechanisms: self.journal.entries().filter_map(|entry| entry.request.weights_mechanism()).collect(),
        };
        link.second_signer(at, &self.signatory, watched, &own).await
    }

    /// Searches for weights from another process that has taken over the hotkey. The search only runs while the `Gate`
    /// cannot rule out such a takeover.
    async fn successor(&self, link: &Link, at: Head) -> Result<Option<ForeignExtrinsic>, ChainError> {
        let Some(watched) = self.gate.unverified() else { return Ok(None) };
        match self.second_signer(link, at, Watched { for_successor: true, ..watched }).await {
            // Continue, because missed weights are harmful and duplicate weights are not.
            Err(error) if !error.is_connection_lost() => {
                warn!(error = error.chain(), "cannot search for a successor: setting weights anyway");
                Ok(None)
            }
            findings => Ok(findings?.foreign.first().copied()),
        }
    }

    async fn advance(&mut self, job: &mut Job, link: &Link) -> Result<Turn, End> {
        for step in 0..STEPS_MAX {
            // After a rejection, the node may know blocks that it has not announced yet.
            let tips = if step == 0 { link.announced_tips().await? } else { link.tips().await? };
            match self.step(job, link, tips).await? {
                Turn::Again => {}
                Turn::Wait => break,
                Turn::Done => return Ok(Turn::Done),
            }
        }
        if job.is_accepted_over(self.connections) {
            job.answer(Wait::Sent, &Ok(job.entry.submission()));
        }
        Ok(Turn::Wait)
    }

    async fn step(&mut self, job: &mut Job, link: &Link, tips: Tips) -> Result<Turn, End> {
        if job.entry.genesis_hash.is_some_and(|genesis_hash| genesis_hash != link.genesis_hash()) {
            let why = "the extrinsic was signed for another chain than the one of the endpoint";
            return self.lose_track(job, why.to_owned()).await;
        }
        job.adopt(self.gate.recorded());
        match job.find(link, tips).await {
            Ok(Some(found)) => return self.include(job, link, tips, found).await,
            Ok(None) => {}
            Err(error @ ChainError::NoBlock { .. }) if tips.finalized.number >= job.last_block() => {
                let why =
                    format!("the subtensor node has pruned the blocks that could contain the extrinsic ({error})");
                return self.lose_track(job, why).await;
            }
            Err(error) => return Err(error.into()),
        }
        if job.is_included() {
            info!(key = job.entry.key, "a reorganisation removed the extrinsic from its block");
            self.record(job, |entry| entry.state = State::Open).await?;
            job.sent = None;
        }
        if !job.is_out() {
            return self.sign(job, link, tips, None).await;
        }
        if job.is_in_pool(self.connections, tips.best.number) {
            // Nothing changes until the next block, so save the calls: public endpoints allow only one per second.
            return Ok(Turn::Wait);
        }
        let seen = self.see(link, tips).await?;
        job.seen = Some(seen);
        match next(&job.entry.attempts, seen) {
            Next::Wait => Ok(Turn::Wait),
            Next::Send(hash) => self.send_again(job, link, tips, hash).await,
            // Sign again only if this is the pool's next nonce. After a nonce gap, the new extrinsic would be stuck too
            // and extend the wait. If the pool already has the nonce, it would reject the new extrinsic.
            Next::SignAgain { nonce } if link.pool_nonce(&self.signatory.account()).await? != nonce => Ok(Turn::Wait),
            Next::SignAgain { nonce } => self.sign(job, link, tips, Some(nonce)).await,
            Next::SignFresh => self.sign(job, link, tips, None).await,
        }
    }

    async fn see(&self, link: &Link, tips: Tips) -> Result<Seen, ChainError> {
        let account = self.signatory.account();
        let (nonce_best, nonce_final) =
            futures::try_join!(link.nonce(&account, tips.best), link.nonce(&account, tips.finalized))?;
        Ok(Seen { best: tips.best.number, finalized: tips.finalized.number, nonce_best, nonce_final })
    }

    /// Ends a request whose outcome cannot be determined, so that the next request can begin.
    ///
    /// This happens in two cases. If the subtensor node has pruned the blocks that could contain the extrinsic, the
    /// extrinsic has expired and can no longer be included. If the endpoint serves another chain, the extrinsic might
    /// still be included on the original chain.
    async fn lose_track(&mut self, job: &mut Job, why: String) -> Result<Turn, End> {
        warn!(key = job.entry.key, why, "the result of a submission cannot be determined");
        let detail = why.clone();
        self.record(job, |entry| entry.state = State::Unknown { detail }).await?;
        if let Some(last) = job.entry.attempts.last() {
            let error = SubmitError::Unknown { call: job.call(), extrinsic: last.hash, why };
            job.answer(Wait::Finalized, &Err(error));
        }
        self.prune_journal();
        Ok(Turn::Done)
    }

    async fn include(&mut self, job: &mut Job, link: &Link, tips: Tips, found: Found) -> Result<Turn, End> {
        let finalized = found.block.number <= tips.finalized.number;
        let known = match &job.entry.state {
            State::Included { receipt, result } if receipt.block_hash == found.block.hash => {
                Some((receipt.clone(), result.clone()))
            }
            _ => None,
        };
        let is_news = known.as_ref().is_none_or(|(receipt, _)| receipt.finalized != finalized);
        let (mut receipt, result) = if let Some(known) = known {
            known
        } else {
            self.probe(Step::Seen)?;
            let (events, result) = link.outcome(found).await?;
            let (block, block_hash) = (found.block.number, found.block.hash);
            (Receipt { block, block_hash, extrinsic_hash: found.hash, finalized, events }, result)
        };
        receipt.finalized = finalized;
        if is_news {
            info!(key = job.entry.key, block = receipt.block, finalized, ?result, "extrinsic included in a block");
            let state = State::Included { receipt: receipt.clone(), result: result.clone() };
            self.record(job, |entry| {
                entry.state = state;
                if finalized {
                    entry.attempts.iter_mut().for_each(|attempt| attempt.bytes.clear());
                }
            })
            .await?;
            self.probe(Step::Included)?;
            if finalized {
                self.probe(Step::Finalized)?;
            }
        }
        let blocks = match &result {
            CallResult::Failed { name, .. } => self.pause(link, tips, job, verdict(name)).await,
            _ => None,
        };
        let failed = SubmitError::of(&job.entry.request, &receipt, &result, blocks);
        job.answer(reached(&receipt), &failed.map_or_else(|| Ok(job.entry.submission()), Err));
        if finalized {
            self.prune_journal();
            return Ok(Turn::Done);
        }
        Ok(Turn::Wait)
    }

    /// Removes old results. Call this whenever a request ends, because a hotkey may never get an extrinsic included.
    fn prune_journal(&mut self) {
        if let Err(error) = self.journal.prune() {
            warn!(%error, "could not remove old results from the journal");
        }
    }

    /// Returns the number of blocks to wait before the request can succeed. Returns `None` if `verdict` is not a wait,
    /// or if the chain cannot be read.
    async fn pause(&self, link: &Link, tips: Tips, job: &Job, verdict: Verdict) -> Option<u64> {
        let Verdict::Wait(pause) = verdict else { return None };
        link.pause(tips, &job.entry.request, &self.signatory.hotkey, pause).await.ok()
    }

    /// Signs an extrinsic with this nonce, or with the node's next free one, and sends it.
    async fn sign(&mut self, job: &mut Job, link: &Link, tips: Tips, nonce: Option<u64>) -> Result<Turn, End> {
        let call = job.call();
        if !job.is_wanted() {
            return Ok(self.reject(job, SubmitError::Abandoned { call }).await);
        }
        if tips.best.number < job.not_before || job.retry_at.is_some() {
            return Ok(Turn::Wait);
        }
        let signatures = job.signatures;
        if signatures >= SIGNATURES_MAX {
            let trouble = job.trouble.clone().unwrap_or_else(|| "no block included the extrinsic".to_owned());
            return Ok(self.reject(job, SubmitError::GivenUp { call, signatures, trouble }).await);
        }
        let planned = match link.plan(tips, &self.signatory, &job.entry.request, self.config.beacon).await? {
            Ok(Plan::Submit(planned)) => planned,
            Ok(Plan::Unchanged { .. }) if job.is_out() => return Ok(Turn::Wait),
            Ok(Plan::Unchanged { block }) => {
                self.record(job, |entry| entry.state = State::Unchanged { block }).await?;
                job.answer(Wait::Finalized, &Ok(job.entry.submission()));
                self.prune_journal();
                return Ok(Turn::Done);
            }
            // Retry if the subtensor node has a newer block that it has not announced, because that block may allow the
            // call.
            Err(_) if link.tips().await?.best != tips.best => return Ok(Turn::Again),
            Err(error) => return Ok(self.reject(job, error).await),
        };
        if let Err(error) = self.permitted(job, planned.name, None).await {
            return Ok(self.reject(job, error).await);
        }
        if let Some(ForeignExtrinsic { block, .. }) = self.successor(link, tips.best).await? {
            let reason =
                format!("the lease cannot be renewed, and another process has signed in block {block}: stop this pod");
            let source = GateError { reason, class: FailureClass::Stop };
            return Ok(self.reject(job, SubmitError::Gate { call, source }).await);
        }
        // Read the nonce last, because other users of the account can take it until the pool has this extrinsic.
        let nonce = match nonce {
            Some(nonce) => nonce,
            None => link.pool_nonce(&self.signatory.account()).await?,
        };
        let era = Era::new(tips, self.config.era_blocks);
        let signed = match link.sign(tips, &planned, &self.signatory, nonce, era).await {
            Ok(signed) => signed,
            Err(SignError::Chain(error)) => return Err(error.into()),
            Err(SignError::NotOffered(why)) => {
                return Ok(self.reject(job, SubmitError::NotOffered { call, why }).await);
            }
            Err(SignError::Key(error)) => {
                let source = GateError { reason: error.to_string(), class: FailureClass::WaitBlocks(1) };
                return Ok(self.reject(job, SubmitError::Gate { call, source }).await);
            }
        };
        let Signed { bytes, hash, birth, death } = signed;
        debug!(call = planned.name, nonce, birth, death, extrinsic = %hash, "extrinsic signed");
        let (call, reveal, fate) = (planned.name.to_owned(), planned.reveal, AttemptOutcome::Sent);
        self.send_first(job, link, tips, Attempt { call, reveal, nonce, birth, death, hash, bytes, fate }).await
    }

    /// Records a newly signed extrinsic with the `Gate` and in the journal, and then sends it.
    async fn send_first(&mut self, job: &mut Job, link: &Link, tips: Tips, attempt: Attempt) -> Result<Turn, End> {
        let hash = attempt.hash;
        // Ed25519 signatures are deterministic, so a new attempt can be identical to an earlier one.
        let is_first = !job.has_sent(hash);
        let permit = self.permitted(job, &attempt.call, Some(&AttemptRecord::new(&job.entry, &attempt))).await;
        let mut others = self.gate.recorded();
        others.retain(|record| record.hash != hash);
        // Another process may have signed for this request since the search.
        let is_outdated = job.adopt(others);
        if is_outdated || permit.is_err() {
            if is_first {
                self.gate.forget(hash);
            }
            return Ok(if let Err(error) = permit { self.reject(job, error).await } else { Turn::Again });
        }
        job.signatures += 1;
        self.record(job, |entry| {
            entry.attempts.retain(|earlier| earlier.fate == AttemptOutcome::Sent && earlier.hash != hash);
            entry.attempts.push(attempt.clone());
            entry.genesis_hash = Some(link.genesis_hash());
        })
        .await?;
        self.probe(Step::Sending)?;
        self.send(job, link, tips, &attempt, is_first).await
    }

    async fn send_again(&mut self, job: &mut Job, link: &Link, tips: Tips, hash: ExtrinsicHash) -> Result<Turn, End> {
        let Some(attempt) = job.entry.attempts.iter().find(|attempt| attempt.hash == hash).cloned() else {
            return Ok(Turn::Again);
        };
        if let Err(error) = self.permitted(job, &attempt.call, Some(&AttemptRecord::new(&job.entry, &attempt))).await {
            return Ok(self.reject(job, error).await);
        }
        self.send(job, link, tips, &attempt, false).await
    }

    async fn send(
        &mut self,
        job: &mut Job,
        link: &Link,
        tips: Tips,
        attempt: &Attempt,
        mut is_first: bool,
    ) -> Result<Turn, End> {
        job.sent = None;
        let mut answer = link.submit(&attempt.bytes).await?;
        if answer.as_ref().is_err_and(Refusal::is_of_endpoint)
            && let Some(verdict) = self.dialer.send_elsewhere(&self.config, link, &attempt.bytes).await
        {
            // A stale nonce may mean that the first endpoint did pass the extrinsic on.
            is_first &= !verdict.as_ref().is_err_and(|refusal| refusal.name().as_deref() == Some("Stale"));
            answer = verdict;
        }
        self.probe(Step::Sent)?;
        let refusal = answer.err().filter(|refusal| refusal.name().as_deref() != Some("AlreadyImported"));
        let Some(refusal) = refusal else {
            job.sent = Some((self.connections, tips.best.number));
            return Ok(Turn::Wait);
        };
        let Some(name) = refusal.name() else {
            // The error is from the endpoint, such as a rate limit, not the pool. The same bytes are sent again later.
            job.trouble = Some(refusal.text);
            return Ok(Turn::Wait);
        };
        job.trouble = Some(format!("{name} ({})", refusal.text));
        info!(key = job.entry.key, name, text = refusal.text, is_first, "the pool rejected the extrinsic");
        // A ban does not prove that the attempt failed: pools also ban included extrinsics, and a proxy may have
        // delivered this one twice.
        if is_first && name != "TemporarilyBanned" {
            return self.refused(job, link, tips, attempt.hash, (name, refusal.text)).await;
        }
        // The attempt may still be in a block or another pool, but sending it again is useless. After a runtime
        // upgrade, pools reject and ban the old signature.
        if matches!(name.as_str(), "BadProof" | "AncientBirthBlock" | "TemporarilyBanned") {
            job.entry.attempts.iter_mut().filter(|own| own.hash == attempt.hash).for_each(|own| own.bytes.clear());
            return Ok(Turn::Again);
        }
        Ok(Turn::Wait)
    }

    /// Handles a rejection by the only subtensor node that received the last attempt, which makes that attempt dead.
    async fn refused(
        &mut self,
        job: &mut Job,
        link: &Link,
        tips: Tips,
        hash: ExtrinsicHash,
        (name, mut text): (String, String),
    ) -> Result<Turn, End> {
        self.gate.forget(hash);
        self.record(job, |entry| {
            if let Some(last) = entry.attempts.last_mut() {
                last.fate = AttemptOutcome::Refused;
            }
        })
        .await?;
        let verdict = verdict(&name);
        if is_repaired_by_signing(&name, &job.entry.request) {
            // The first retry is immediate. The others wait for the next block.
            job.not_before = if job.signatures < 2 { 0 } else { tips.best.number + 1 };
            return Ok(Turn::Again);
        }
        if name == "PriorityTooLow" && job.collisions < COLLISIONS_MAX {
            job.collide(hash, link.block_time().unwrap_or(BLOCK_TIME));
            return Ok(Turn::Wait);
        }
        let class = verdict.class(self.pause(link, tips, job, verdict).await);
        if name == "Payment"
            && let Ok((payer, balance)) = link.payer(tips.best, &self.signatory).await
        {
            text = format!("{text}: account {payer} pays the fee and has {balance} TAO");
        }
        let (call, limit) = (job.call(), None);
        Ok(self.reject(job, SubmitError::Refused { call, name, text, limit, class }).await)
    }

    /// Fails a request, provided that none of its extrinsics can still be included. Otherwise the request stays open,
    /// and its callers get the result of the pending extrinsic.
    async fn reject(&mut self, job: &mut Job, error: SubmitError) -> Turn {
        // Keep an inherited request while the gate says to wait: a new signer needs time to become ready, and no client
        // would repeat the request.
        let is_early =
            matches!(&error, SubmitError::Gate { source, .. } if matches!(source.class, FailureClass::WaitBlocks(_)));
        if job.is_out() || (is_early && job.needs_no_client()) {
            job.trouble = Some(error.to_string());
            return Turn::Wait;
        }
        if job.is_inherited {
            warn!(key = job.entry.key, %error, "a submission of the previous signer has failed");
        }
        let reason = error.chain_error().unwrap_or(error.reason()).to_owned();
        job.entry.state = State::Failed { reason, detail: error.to_string() };
        let kept = self.store(&job.entry).await.and_then(|()| self.journal.prune());
        if let Err(error) = kept {
            // After a restart the request is open again, but none of its extrinsics can be included, so it fails again.
            warn!(%error, "could not record the end of a submission");
        }
        job.answer(Wait::Finalized, &Err(error));
        Turn::Done
    }

    /// Asks the `Gate` whether the call may be signed or, if `attempt` is given, sent. A timeout counts as a refusal.
    async fn permitted(&self, job: &Job, call: &str, attempt: Option<&AttemptRecord>) -> Result<(), SubmitError> {
        if attempt.is_some() {
            let open = self.queue.iter().chain([job]).flat_map(|job| &job.entry.attempts);
            self.gate.keep(&open.map(|attempt| attempt.hash).collect::<Vec<_>>());
        }
        let permit = timeout(GATE_DEADLINE, self.gate.permit(call, job.entry.request.netuid(), attempt));
        let source = match permit.await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error,
            Err(_) => GateError {
                reason: "the check before the signature did not respond in time".to_owned(),
                class: FailureClass::WaitBlocks(1),
            },
        };
        warn!(call, reason = source.reason, "signature denied");
        Err(SubmitError::Gate { call: job.call(), source })
    }

    /// Applies a change to the request's entry, first in the journal and then in `job`, so that no step depends on a
    /// change that a crash would lose.
    async fn record(&mut self, job: &mut Job, change: impl FnOnce(&mut Entry)) -> Result<(), End> {
        let mut entry = job.entry.clone();
        change(&mut entry);
        self.store(&entry).await.map_err(|error| End::Journal(SubmitError::Journal { why: with_cause(&error) }))?;
        job.entry = entry;
        Ok(())
    }

    async fn store(&mut self, entry: &Entry) -> Result<(), JournalError> {
        match self.journal.put(entry).await {
            Err(error) if !self.gate.needs_journal() => {
                warn!(error = with_cause(&error), "the journal continues in memory");
                self.journal.defer(entry);
                Ok(())
            }
            stored => stored,
        }
    }
}

fn with_cause(error: &JournalError) -> String {
    let source = std::error::Error::source(error).map_or_default(|source| format!(" ({source})"));
    format!("{error}{source}")
}

/// Returns the finalised block in which the request successfully set, committed or revealed weights, if there is one.
fn final_weights(entry: &Entry) -> Option<u64> {
    let State::Included { receipt, result: CallResult::Success } = &entry.state else { return None };
    (receipt.finalized && is_weights_call(entry.request.name())).then_some(receipt.block)
}

/// Returns the result of an included request, if it has reached the stage that the caller waits for.
fn known_result(entry: &Entry, wait: Wait) -> Option<Answer> {
    let State::Included { receipt, result } = &entry.state else { return None };
    let failed = SubmitError::of(&entry.request, receipt, result, None);
    (wait <= reached(receipt)).then(|| failed.map_or_else(|| Ok(entry.submission()), Err))
}

/// Returns the stage that an included extrinsic has reached.
fn reached(receipt: &Receipt) -> Wait {
    if receipt.finalized { Wait::Finalized } else { Wait::Included }
}

/// Turns a runtime mismatch into `None`, so that a check that the runtime does not support cannot block submissions.
fn if_supported<T>(checked: Result<T, ChainError>) -> Result<Option<T>, ChainError> {
    match checked {
        Err(error) if error.is_runtime_mismatch() => {
            warn!(error = error.chain(), "a check is skipped in this runtime: upgrade Mycelium");
            Ok(None)
        }
        checked => checked.map(Some),
    }
}

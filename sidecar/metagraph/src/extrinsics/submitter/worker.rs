//! The submitter's task: it keeps a connection and a queue, and takes the first request through signature, transmission and
//! inclusion. The parent module states the guarantees.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use sidecar_util::{Endpoint, NetUid};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, info, warn};

use super::config::{Step, SubmitConfig};
use super::gate::{Gate, GateError};
use super::handle::{Answer, Command, Intent, Nonces, Reply, Wait};
use crate::extrinsics::authority::Signatory;
use crate::extrinsics::chain_link::{Connector, Link};
use crate::extrinsics::decide::{Next, Seen, is_dead, next};
use crate::extrinsics::failure::{FailureClass, Refusal, SubmitError, Verdict, verdict};
use crate::extrinsics::journal::{
    Attempt, AttemptOutcome, CallResult, Entry, Journal, JournalError, Receipt, State, Submission,
};
use crate::extrinsics::link::{Era, Found, RpcLink, SignError, Tips, quiet};
use crate::extrinsics::plan::Plan;
use crate::extrinsics::unsigned::Signed;
use crate::{ChainConnection, ChainError};

/// Maximum number of requests in the queue. A hotkey makes a few calls per hour.
pub(super) const QUEUE_MAX: usize = 64;

/// Maximum number of signatures for one request. Each but the first follows a rejection or the end of an era.
const SIGNATURES_MAX: usize = 8;

/// Time limit of the gate. It queries at most an API server or a group of peers.
const GATE_DEADLINE: Duration = Duration::from_secs(15);

/// Number of times that a pool may prefer another extrinsic of this hotkey before the request fails.
const OUTBID_MAX: u32 = 3;

/// Blocks to wait after the pool preferred another extrinsic: one for its inclusion, and one to see it.
const OUTBID_PAUSE: u64 = 2;

/// Blocks without inclusion after which the same bytes are sent again, because pools drop extrinsics.
const RESEND_BLOCKS: u64 = 4;

/// Maximum number of steps for one request without a new block: two signatures, and one step without any effect.
const STEPS_MAX: usize = 3;

/// Pauses between attempts to connect.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(15);

/// Time for which an unused connection is kept, unless a reader shares its connection.
const IDLE: Duration = Duration::from_mins(1);

/// Minimum time without a new block after which the submitter tries another endpoint.
const STALL_MIN: Duration = Duration::from_secs(5);

/// A caller that waits for a request.
struct Waiter {
    wait: Wait,
    until: Instant,
    patience: Duration,
    reply: Reply<Submission>,
}

/// A request in the queue.
struct Job {
    entry: Entry,
    waiters: Vec<Waiter>,
    /// The last state of the chain. `None` before the first check.
    seen: Option<Seen>,
    /// Number of the connection over which the last attempt was sent, and the best block at that time.
    sent: Option<(u64, u64)>,
    /// Nothing is signed before this block.
    not_before: u64,
    /// Number of times that the pool preferred another extrinsic.
    outbid: u32,
    /// The pool will never accept the last attempt again, although its era has not ended.
    spoilt: bool,
    /// The last problem.
    trouble: Option<String>,
}

impl Job {
    fn new(entry: Entry) -> Self {
        let (waiters, sent, trouble) = (Vec::new(), None, None);
        Self { entry, waiters, seen: None, sent, not_before: 0, outbid: 0, spoilt: false, trouble }
    }

    fn call(&self) -> &'static str {
        self.entry.request.name()
    }

    /// Whether a block may still include anything that was sent for this request.
    fn is_out(&self) -> bool {
        if matches!(self.entry.state, State::Included { .. }) {
            return true;
        }
        let may_enter = |attempt: &Attempt| self.seen.is_none_or(|seen| !is_dead(attempt, seen));
        self.entry.attempts.iter().any(|attempt| attempt.fate == AttemptOutcome::Sent && may_enter(attempt))
    }

    /// Whether a client still waits.
    fn is_wanted(&mut self) -> bool {
        self.waiters.retain(|waiter| !waiter.reply.is_closed());
        !self.waiters.is_empty()
    }

    /// Responds to the callers that wait for this stage or an earlier one.
    fn answer(&mut self, reached: Wait, answer: &Answer) {
        let (answered, waiting): (Vec<_>, Vec<_>) = self.waiters.drain(..).partition(|waiter| waiter.wait <= reached);
        self.waiters = waiting;
        for waiter in answered {
            // The caller may have left.
            let _ = waiter.reply.send(answer.clone());
        }
    }

    /// Whether the node at the other end of this connection has got the last attempt recently.
    fn is_in_pool(&self, connection: u64, best: u64) -> bool {
        self.sent.is_some_and(|(over, block)| over == connection && best < block.saturating_add(RESEND_BLOCKS))
    }

    /// Whether the node at the other end of this connection has accepted the last attempt.
    fn is_accepted_over(&self, connection: u64) -> bool {
        let last = self.entry.attempts.last();
        last.is_some_and(|last| last.fate == AttemptOutcome::Sent)
            && self.sent.is_some_and(|(over, _)| over == connection)
    }
}

/// Why work over a connection ended.
enum End {
    /// The process stops, or a probe ends the task.
    Stop,
    /// There was no work for a while.
    Idle,
    /// The reader uses another connection now.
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

/// Result of one check of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// Check again immediately.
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
    /// Requests in their order. Only the first one has an extrinsic that may be on its way.
    queue: VecDeque<Job>,
    /// Callers that wait for the account's nonce.
    nonces: Vec<(NetUid, Reply<Nonces>)>,
    /// The connection of the reader, if the submitter uses it.
    shared: Option<ChainConnection>,
    /// Number of the endpoint in use, or of the next one to try.
    endpoint: usize,
    /// Number of connections until now.
    connections: u64,
    trouble: Option<String>,
}

impl Worker {
    /// A worker that continues the open requests of the journal.
    pub(super) fn new(
        config: SubmitConfig,
        signatory: Signatory,
        gate: Arc<dyn Gate>,
        journal: Journal,
        commands: mpsc::Receiver<Command>,
    ) -> Self {
        let mut open: Vec<&Entry> = journal.entries().filter(|entry| entry.is_open()).collect();
        // A legacy journal can have several extrinsics in flight, and the chain includes them in the order of their nonces.
        open.sort_by_key(|entry| entry.attempts.last().map(|attempt| attempt.nonce));
        let queue: VecDeque<Job> = open.into_iter().cloned().map(Job::new).collect();
        if !queue.is_empty() {
            info!(open = queue.len(), "continuing submissions of an earlier run");
        }
        Self {
            config,
            signatory,
            gate,
            journal,
            commands,
            queue,
            nonces: Vec::new(),
            shared: None,
            endpoint: 0,
            connections: 0,
            trouble: None,
        }
    }

    pub(super) async fn run(mut self, mut stop: oneshot::Receiver<()>) {
        tokio::select! {
            _ = &mut stop => {}
            () = self.serve() => {}
        }
        // The journal stays locked until its last write is complete.
        self.journal.settle().await;
    }

    fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.nonces.is_empty()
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
            match self.work(&*link).await {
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
                    self.trouble = Some(error.chain());
                    self.endpoint = self.endpoint.wrapping_add(1);
                    // The next connection may be the same one, which then fails without any wait.
                    if self.rest(backoff).await.is_none() {
                        return;
                    }
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
                End::Journal(error) => warn!(%error, "cannot write the journal"),
            }
        }
    }

    /// Connects while there is work. Returns `None` if the task must end.
    async fn connect(&mut self) -> Option<Box<Link>> {
        let (mut backoff, mut tries, mut wrong_chains) = (BACKOFF_MIN, 0_usize, 0);
        loop {
            let reader = self.config.reader.as_ref().and_then(|reader| reader.connections().borrow().clone());
            self.shared = reader.filter(|connection| self.config.allows(connection));
            if let Some(connection) = &self.shared {
                self.connections += 1;
                return Some(Box::new(RpcLink::over(connection.clone())));
            }
            let count = self.config.endpoints.len();
            if count == 0 {
                let why = "no chain endpoint is configured: add at least one ws:// or wss:// address".to_owned();
                self.reject_all(&SubmitError::Unreachable { why }).await;
            } else {
                let endpoint = self.config.endpoints[self.endpoint % count].clone();
                let found = match self.connect_to(&endpoint).await {
                    Ok(link) => match self.config.genesis_hash.filter(|expected| *expected != link.genesis_hash()) {
                        None => {
                            self.connections += 1;
                            return Some(link);
                        }
                        Some(expected) => {
                            wrong_chains += 1;
                            SubmitError::Genesis { expected, found: link.genesis_hash() }
                        }
                    },
                    Err(error) => SubmitError::Unreachable { why: error.chain() },
                };
                debug!(%endpoint, error = %found, "the submitter could not connect");
                self.trouble = Some(found.to_string());
                self.endpoint = self.endpoint.wrapping_add(1);
                tries += 1;
                if tries.is_multiple_of(count) {
                    // All endpoints have failed once more.
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                    if wrong_chains == count {
                        self.reject_all(&found).await;
                    }
                    wrong_chains = 0;
                }
            }
            self.rest(backoff).await?;
            while self.is_idle() {
                let command = self.commands.recv().await?;
                self.accept(command).ok()?;
            }
        }
    }

    /// Responds to callers for this time, without a call to the chain. Returns `None` if the task must end.
    async fn rest(&mut self, time: Duration) -> Option<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            let wake = self.next_expiry().map_or(end, |expiry| expiry.min(end));
            tokio::select! {
                // A fixed order, so that a simulation can be repeated.
                biased;
                () = sleep_until(wake) => {}
                command = self.commands.recv() => self.accept(command?).ok()?,
            }
            self.expire().await;
        }
        Some(())
    }

    async fn connect_to(&self, endpoint: &Endpoint) -> Result<Box<Link>, ChainError> {
        if let Some(Connector(connect)) = &self.config.connector {
            return connect(endpoint.clone()).await;
        }
        let connection = ChainConnection::open(endpoint, self.config.limiters.of(endpoint)).await?;
        Ok(Box::new(RpcLink::over(connection)))
    }

    /// Waits until the reader has another connection that the submitter can use.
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
        loop {
            if let Err(end) = self.tick(link).await {
                return end;
            }
            self.expire().await;
            if !self.is_idle() {
                last_work = Instant::now();
            } else if self.shared.is_none() && last_work.elapsed() >= IDLE {
                return End::Idle;
            }
            let wake = self.next_expiry().unwrap_or_else(|| Instant::now() + quiet).min(Instant::now() + quiet);
            tokio::select! {
                // A fixed order, so that a simulation can be repeated.
                biased;
                command = self.commands.recv() => {
                    let Some(command) = command else { return End::Stop };
                    if self.accept(command).is_err() {
                        return End::Stop;
                    }
                }
                () = Self::next_connection(&self.config, self.shared.as_ref()) => return End::Moved,
                head = wakeups.next() => match head {
                    Some(Ok(())) => {
                        new_block_at = Instant::now();
                        // Several new blocks need one check.
                        while let Some(Some(Ok(()))) = wakeups.next().now_or_never() {}
                    }
                    Some(Err(error)) => return End::Lost(error),
                    None => return End::Lost(ChainError::Disconnected { operation: "new blocks" }),
                },
                // Without this call, a dead connection without any work would stay unnoticed.
                () = sleep_until(wake) => {
                    if let Err(error) = link.tips().await && error.is_connection_lost() {
                        return End::Lost(error);
                    }
                    let (after, limit) = (new_block_at.elapsed(), quiet.max(STALL_MIN));
                    // A reader decides better, because it knows the newest blocks of all endpoints.
                    if after >= limit && self.config.endpoints.len() > 1 && self.config.reader.is_none() {
                        return End::Lost(ChainError::Timeout { operation: "a new block", after });
                    }
                }
            }
        }
    }

    /// Handles a command. The error ends the task, because a probe requires it.
    fn accept(&mut self, command: Command) -> Result<(), End> {
        match command {
            Command::Submit { intent, reply } => return self.accept_intent(intent, reply),
            Command::Nonces { netuid, reply } => self.nonces.push((netuid, reply)),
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
        // Another node may have the blocks that the last one no longer had.
        entry.state = State::Open;
        let mut job = Job::new(entry);
        job.waiters.push(waiter);
        self.queue.push_back(job);
        self.probe(Step::Accepted)
    }

    fn probe(&self, step: Step) -> Result<(), End> {
        match &self.config.probe {
            Some(probe) if probe.kill_after(step) => Err(End::Stop),
            _ => Ok(()),
        }
    }

    /// Ends the requests of which nothing was sent.
    async fn reject_all(&mut self, error: &SubmitError) {
        for (_, reply) in self.nonces.drain(..) {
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
        self.nonces.retain(|(_, reply)| !reply.is_closed());
        let open = self.queue.len();
        for position in 0..open {
            let Some(mut job) = self.queue.pop_front() else { break };
            let is_unsigned = job.entry.attempts.is_empty();
            let has_expired = job.is_wanted() && job.waiters.iter().all(|waiter| waiter.until <= now);
            if is_unsigned && (has_expired || job.waiters.is_empty()) {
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

    /// Reads the chain and takes the next steps.
    async fn tick(&mut self, link: &Link) -> Result<(), End> {
        match self.read_nonces(link).await {
            Err(error) if error.is_connection_lost() => return Err(error.into()),
            _ => {}
        }
        while let Some(mut job) = self.queue.pop_front() {
            let turn = match self.advance(&mut job, link).await {
                Err(End::Lost(error)) if !error.is_connection_lost() => {
                    // The node responds, but rejects this call. The next block may change that.
                    debug!(error = error.chain(), key = job.entry.key, "a submission is waiting");
                    job.trouble = Some(error.chain());
                    Ok(Turn::Wait)
                }
                Err(End::Journal(error)) => Ok(self.reject(&mut job, error).await),
                turn => turn,
            };
            if !matches!(turn, Ok(Turn::Done)) {
                self.queue.push_front(job);
                return turn.map(drop);
            }
        }
        Ok(())
    }

    async fn read_nonces(&mut self, link: &Link) -> Result<(), ChainError> {
        if self.nonces.is_empty() {
            return Ok(());
        }
        let Tips { best, finalized } = link.tips().await?;
        let total = link.nonce(&self.signatory.account(), finalized).await?;
        // After the chain, so that it contains everything that the chain has counted.
        let own = self.journal.nonces();
        while let Some((netuid, _)) = self.nonces.last() {
            let missing_grant = link.missing_grant(finalized, &self.signatory, *netuid).await?;
            let (block, best, own) = (finalized.number, best.number, own.clone());
            if let Some((_, reply)) = self.nonces.pop() {
                let _ = reply.send(Ok(Nonces { block, best, total, own, missing_grant }));
            }
        }
        Ok(())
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
        match find(job, link, tips).await {
            Ok(Some(found)) => return self.include(job, link, tips, found).await,
            Ok(None) => {}
            Err(error @ ChainError::NoBlock { .. }) if tips.finalized.number >= last_block(job) => {
                let why = format!("the node no longer has the blocks that could contain the extrinsic ({error})");
                return self.lose_track(job, why).await;
            }
            Err(error) => return Err(error.into()),
        }
        if matches!(job.entry.state, State::Included { .. }) {
            info!(key = job.entry.key, "a reorganisation removed the extrinsic from its block");
            self.record(job, |entry| entry.state = State::Open).await?;
            job.sent = None;
        }
        if !job.is_out() {
            return self.sign(job, link, tips, None).await;
        }
        if job.is_in_pool(self.connections, tips.best.number) && !job.spoilt {
            // Only the next blocks can bring news. Public endpoints allow one call per second.
            return Ok(Turn::Wait);
        }
        let seen = self.see(job, link, tips).await?;
        job.seen = Some(seen);
        let mut what = next(&job.entry.attempts, seen);
        if what == Next::Wait
            && std::mem::take(&mut job.spoilt)
            && let Some(last) = job.entry.attempts.last().filter(|last| last.nonce >= seen.nonce_best)
        {
            what = Next::SignAgain { nonce: last.nonce };
        }
        match what {
            Next::Wait => Ok(Turn::Wait),
            Next::Send => self.send_again(job, link, tips).await,
            Next::SignAgain { nonce } => self.sign(job, link, tips, Some(nonce)).await,
            Next::SignFresh => self.sign(job, link, tips, Some(seen.nonce_best)).await,
        }
    }

    async fn see(&self, job: &Job, link: &Link, tips: Tips) -> Result<Seen, ChainError> {
        let account = self.signatory.account();
        let (nonce_best, nonce_final) =
            futures::try_join!(link.nonce(&account, tips.best), link.nonce(&account, tips.finalized))?;
        let best = tips.best.number;
        let sent_here = job.is_in_pool(self.connections, best);
        Ok(Seen { best, finalized: tips.finalized.number, nonce_best, nonce_final, sent_here })
    }

    /// Nothing shows what became of the extrinsic. It cannot be included any more, so the next request can begin.
    async fn lose_track(&mut self, job: &mut Job, why: String) -> Result<Turn, End> {
        warn!(key = job.entry.key, why, "the result of a submission cannot be determined");
        let detail = why.clone();
        self.record(job, |entry| entry.state = State::Unknown { detail }).await?;
        if let Some(last) = job.entry.attempts.last() {
            let error = SubmitError::Unknown { call: job.call(), extrinsic: last.hash, why };
            job.answer(Wait::Finalized, &Err(error));
        }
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
            if let Err(error) = self.journal.prune() {
                warn!(%error, "could not remove old results from the journal");
            }
            return Ok(Turn::Done);
        }
        Ok(Turn::Wait)
    }

    /// The number of blocks after which the request can succeed.
    async fn pause(&self, link: &Link, tips: Tips, job: &Job, verdict: Verdict) -> Option<u64> {
        let Verdict::Wait(pause) = verdict else { return None };
        link.pause(tips, &job.entry.request, &self.signatory.hotkey, pause).await.ok()
    }

    /// Signs an extrinsic with this nonce, or with the account's next one, and sends it.
    async fn sign(&mut self, job: &mut Job, link: &Link, tips: Tips, nonce: Option<u64>) -> Result<Turn, End> {
        let call = job.call();
        if !job.is_wanted() {
            return Ok(self.reject(job, SubmitError::Abandoned { call }).await);
        }
        if tips.best.number < job.not_before {
            return Ok(Turn::Wait);
        }
        let signatures = job.entry.attempts.len();
        if signatures >= SIGNATURES_MAX {
            let trouble = job.trouble.clone().unwrap_or_else(|| "no block included the extrinsic".to_owned());
            return Ok(self.reject(job, SubmitError::GivenUp { call, signatures, trouble }).await);
        }
        let account = self.signatory.account();
        let next_nonce = async {
            match nonce {
                Some(nonce) => Ok(nonce),
                None => link.nonce(&account, tips.best).await,
            }
        };
        // In parallel, because users of distant endpoints wait for each round trip.
        let (nonce, planned) = futures::try_join!(next_nonce, link.plan(tips, &self.signatory, &job.entry.request))?;
        let planned = match planned {
            Ok(Plan::Submit(planned)) => planned,
            Ok(Plan::Unchanged { .. }) if job.is_out() => return Ok(Turn::Wait),
            Ok(Plan::Unchanged { block }) => {
                self.record(job, |entry| entry.state = State::Unchanged { block }).await?;
                job.answer(Wait::Finalized, &Ok(job.entry.submission()));
                return Ok(Turn::Done);
            }
            // The node may have a newer block, which allows the call, and not have announced it yet.
            Err(_) if link.tips().await?.best != tips.best => return Ok(Turn::Again),
            Err(error) => return Ok(self.reject(job, error).await),
        };
        let era = Era::new(tips, self.config.era_blocks);
        if let Err(error) = self.permitted(job, planned.name, era.death()).await {
            return Ok(self.reject(job, error).await);
        }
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
        if let Err(error) = self.permitted(job, planned.name, death).await {
            return Ok(self.reject(job, error).await);
        }
        let (call, reveal, fate) = (planned.name.to_owned(), planned.reveal, AttemptOutcome::Sent);
        let attempt = Attempt { call, reveal, nonce, birth, death, hash, bytes, fate };
        self.record(job, |entry| {
            entry.attempts.push(attempt);
            entry.genesis_hash = Some(link.genesis_hash());
        })
        .await?;
        self.probe(Step::Sending)?;
        self.send(job, link, tips, true).await
    }

    /// Sends the last attempt again.
    async fn send_again(&mut self, job: &mut Job, link: &Link, tips: Tips) -> Result<Turn, End> {
        let Some((call, death)) = job.entry.attempts.last().map(|last| (last.call.clone(), last.death)) else {
            return Ok(Turn::Again);
        };
        if let Err(error) = self.permitted(job, &call, death).await {
            return Ok(self.reject(job, error).await);
        }
        self.send(job, link, tips, false).await
    }

    async fn send(&mut self, job: &mut Job, link: &Link, tips: Tips, is_first: bool) -> Result<Turn, End> {
        let Some(last) = job.entry.attempts.last() else { return Ok(Turn::Again) };
        let answer = link.submit(&last.bytes).await?;
        self.probe(Step::Sent)?;
        job.sent = Some((self.connections, tips.best.number));
        match answer {
            Ok(()) => Ok(Turn::Wait),
            Err(refusal) => self.refused(job, link, tips, refusal, is_first).await,
        }
    }

    async fn refused(
        &mut self,
        job: &mut Job,
        link: &Link,
        tips: Tips,
        refusal: Refusal,
        is_first: bool,
    ) -> Result<Turn, End> {
        let Some(name) = refusal.name() else {
            // The endpoint had no time for the request, and the pool did not see it. The same bytes are sent again.
            job.trouble = Some(refusal.text);
            job.sent = None;
            return Ok(Turn::Wait);
        };
        if name == "AlreadyImported" {
            return Ok(Turn::Wait);
        }
        job.trouble = Some(format!("{name} ({})", refusal.text));
        info!(key = job.entry.key, name, text = refusal.text, is_first, "the pool rejected the extrinsic");
        if !is_first {
            // A pool has accepted it before, so a block or another pool may have it. After an upgrade of the runtime, pools
            // reject the old signature, and ban it.
            job.spoilt = matches!(name.as_str(), "BadProof" | "AncientBirthBlock" | "TemporarilyBanned");
            return Ok(if job.spoilt { Turn::Again } else { Turn::Wait });
        }
        self.record(job, |entry| {
            if let Some(last) = entry.attempts.last_mut() {
                last.fate = AttemptOutcome::Refused;
            }
        })
        .await?;
        let verdict = verdict(&name);
        if verdict == Verdict::RetryNow {
            let refusals = job.entry.attempts.iter().filter(|attempt| attempt.fate == AttemptOutcome::Refused).count();
            // The first retry is immediate. The others wait for the next block.
            job.not_before = if refusals < 2 { 0 } else { tips.best.number + 1 };
            return Ok(Turn::Again);
        }
        if name == "PriorityTooLow" {
            job.outbid += 1;
            if job.outbid <= OUTBID_MAX {
                job.not_before = tips.best.number + OUTBID_PAUSE;
                return Ok(Turn::Wait);
            }
        }
        let class = verdict.class(self.pause(link, tips, job, verdict).await);
        let mut text = refusal.text;
        if name == "Payment"
            && let Ok((payer, balance)) = link.payer(tips.best, &self.signatory).await
        {
            text = format!("{text}: account {payer} pays the fee and has {balance} TAO");
        }
        let (call, limit) = (job.call(), None);
        Ok(self.reject(job, SubmitError::Refused { call, name, text, limit, class }).await)
    }

    /// Ends a request without success, if nothing of it can be included any more. Otherwise the request goes on, and its
    /// callers get the result of the extrinsic that is on its way.
    async fn reject(&mut self, job: &mut Job, error: SubmitError) -> Turn {
        if job.is_out() {
            job.trouble = Some(error.to_string());
            return Turn::Wait;
        }
        let reason = error.chain_error().unwrap_or(error.reason()).to_owned();
        job.entry.state = State::Failed { reason, detail: error.to_string() };
        let kept = self.journal.put(&job.entry).await.and_then(|()| self.journal.prune());
        if let Err(error) = kept {
            // The next start finds an open request of which nothing can be included, and ends it again.
            warn!(%error, "could not record the end of a submission");
        }
        job.answer(Wait::Finalized, &Err(error));
        Turn::Done
    }

    /// Queries the gate.
    async fn permitted(&self, job: &Job, call: &str, death: u64) -> Result<(), SubmitError> {
        let permit = timeout(GATE_DEADLINE, self.gate.permit(call, job.entry.request.netuid(), death));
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

    /// Changes an entry on disk first, so that no step follows a change that a kill would lose.
    async fn record(&mut self, job: &mut Job, change: impl FnOnce(&mut Entry)) -> Result<(), End> {
        let mut entry = job.entry.clone();
        change(&mut entry);
        self.journal.put(&entry).await.map_err(|error| journal_error(&error))?;
        job.entry = entry;
        Ok(())
    }
}

fn journal_error(error: &JournalError) -> End {
    let source = std::error::Error::source(error).map(|source| format!(" ({source})")).unwrap_or_default();
    End::Journal(SubmitError::Journal { why: format!("{error}{source}") })
}

/// The result of a request in a block, if the block is sufficient for the caller.
fn known_result(entry: &Entry, wait: Wait) -> Option<Answer> {
    let State::Included { receipt, result } = &entry.state else { return None };
    let failed = SubmitError::of(&entry.request, receipt, result, None);
    (wait <= reached(receipt)).then(|| failed.map_or_else(|| Ok(entry.submission()), Err))
}

/// The callers that this is sufficient for.
fn reached(receipt: &Receipt) -> Wait {
    if receipt.finalized { Wait::Finalized } else { Wait::Included }
}

/// Searches for the attempts in all blocks that can contain them.
async fn find(job: &Job, link: &Link, tips: Tips) -> Result<Option<Found>, ChainError> {
    let attempts = &job.entry.attempts;
    let Some(first) = attempts.iter().map(|attempt| attempt.birth + 1).min() else { return Ok(None) };
    let wanted: BTreeSet<_> = attempts.iter().map(|attempt| attempt.hash).collect();
    link.find(&wanted, tips, first, last_block(job)).await
}

/// The last block that can contain an attempt.
fn last_block(job: &Job) -> u64 {
    job.entry.attempts.iter().map(|attempt| attempt.death.saturating_sub(1)).max().unwrap_or(0)
}

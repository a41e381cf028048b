//! Chain reads. Cached reads are pinned to a block hash, so their results never change and the cache needs no
//! invalidation.
//!
//! A read without a block hash is pinned to the best block at the moment it is sent, so its result is as fresh as a
//! subtensor node's answer, however long it was queued. If a call that the gateway has modified or batched fails, the
//! client's original call is sent next, so that the client only sees errors that its own call causes.

mod batch_limit;
mod batcher;
mod forecast;
mod read;

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use sidecar_transport::budget::PAUSE_MIN;
use sidecar_util::BlockHash;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

pub(super) use read::ChangeSet;

use super::{Backend, to_json};
use crate::Json;
use crate::error::{RpcResult, invalid_params};
use crate::header::hex_number;
use crate::origin::Origin;
use crate::upstream::{Attempts, CallError, Grant, Lane, Ticket};
use crate::weak_map::WeakMap;
use batcher::{Call, Enqueued, Outcome, PendingRead, ReadBatcher};
use read::{Id, Read, Scope};

/// Runtime API functions whose results do not depend on the chain's state.
const RUNTIME_CONSTANTS: [&str; 4] =
    ["Core_version", "Metadata_metadata", "Metadata_metadata_at_version", "Metadata_metadata_versions"];

/// How long a read keeps its place in the queue after its client disconnects. The SDKs reconnect within a few seconds.
const PLACE_KEPT: Duration = Duration::from_secs(15);

pub(crate) struct Reads {
    batcher: Arc<Mutex<ReadBatcher>>,
    /// Identical reads from one address share a place in the queue, so a read that is retried on a new connection keeps
    /// its position.
    places: WeakMap<(IpAddr, Id, Scope), Ticket>,
    unanswered: Arc<AtomicU64>,
}

impl Reads {
    pub(crate) fn new(cache_bytes: usize, unanswered: Arc<AtomicU64>) -> Self {
        Self { batcher: Arc::new(Mutex::new(ReadBatcher::new(cache_bytes))), places: WeakMap::default(), unanswered }
    }

    pub(super) fn bytes(&self) -> usize {
        self.batcher.lock().cache_bytes()
    }
}

/// A guard that keeps a read's place in the queue for `PLACE_KEPT` if the client disconnects before the read ends.
struct Place {
    ticket: Arc<Ticket>,
    has_ended: bool,
}

impl Drop for Place {
    fn drop(&mut self) {
        if let (false, Ok(runtime)) = (self.has_ended, Handle::try_current()) {
            let ticket = self.ticket.clone();
            runtime.spawn(async move {
                sleep(PLACE_KEPT).await;
                drop(ticket);
            });
        }
    }
}

impl Backend {
    /// Reads at the block whose hash is the parameter at `position`, or at the best block if there is no such
    /// parameter.
    pub(super) async fn read_at(
        &self,
        origin: &Origin,
        method: &'static str,
        mut params: Vec<Value>,
        position: usize,
    ) -> RpcResult<Json> {
        params.resize(position + 1, Value::Null);
        let has_block = !params[position].is_null();
        let at = if has_block {
            let hash = params[position].as_str().and_then(|text| hex::decode_to_array(text).ok());
            BlockHash(hash.ok_or_else(|| invalid_params(format_args!("parameter {} is not a hash", position + 1)))?)
        } else {
            self.heads(origin).await?.best.header.hash
        };
        if method == "chain_getHeader"
            && let Some(block) = self.blocks.borrow().get(at)
        {
            return Ok(block.header.json.clone());
        }
        let is_constant = match method {
            "state_call" => RUNTIME_CONSTANTS.iter().any(|function| params[0] == *function),
            _ => matches!(method, "state_getMetadata" | "state_getRuntimeVersion"),
        };
        let scope = match (is_constant, has_block) {
            (true, _) => Scope::Runtime(self.blocks.borrow().runtime_of(at)),
            (false, true) => Scope::Block(at),
            (false, false) => Scope::BestBlock,
        };
        params[position] = json!(at);
        let read = Arc::new(self.prioritize(Read::at(method, params, scope)));
        let mut answer = self.read(origin, read.clone()).await;
        let is_missing = match &answer {
            Ok(result) => result.get() == "null" && !method.starts_with("state_"),
            Err(error) => matches!(error, CallError::Node(_)),
        };
        if is_missing && !has_block {
            // The subtensor node may have discarded the block that the gateway chose, so retry without a block.
            let unchanged = Read::new(method, read.params[..position].to_vec(), Scope::Now);
            answer = self.read(origin, Arc::new(unchanged)).await;
        }
        self.respond(origin, answer)
    }

    /// Reads a property of the chain or the subtensor node. The result is cached per runtime.
    pub(super) async fn read_property(&self, origin: &Origin, method: &'static str) -> RpcResult<Json> {
        let scope = Scope::Runtime(self.heads(origin).await?.best.runtime);
        self.answer(origin, self.prioritize(Read::new(method, Vec::new(), scope))).await
    }

    /// Reads a value that can change at any time.
    pub(super) async fn read_now(&self, origin: &Origin, method: &'static str, params: Vec<Value>) -> RpcResult<Json> {
        self.answer(origin, Read::new(method, params, Scope::Now)).await
    }

    /// Reads from the transaction pool. Such reads prepare a submission, so they are urgent.
    pub(super) async fn read_pool(&self, origin: &Origin, method: &'static str, params: Vec<Value>) -> RpcResult<Json> {
        self.answer(origin, Read::new(method, params, Scope::Pool)).await
    }

    /// Handles `chain_getBlockHash` for a block number, a list of numbers or the best block.
    pub(super) async fn block_hash(&self, origin: &Origin, number: &Value) -> RpcResult<Json> {
        let heads = self.heads(origin).await?;
        let parsed = match number {
            Value::Null => return Ok(to_json(&heads.best.header.hash)),
            Value::String(text) => hex_number(text),
            _ => number.as_u64().and_then(|number| u32::try_from(number).ok()),
        };
        let mut scope = Scope::Now;
        if let Some(number) = parsed {
            let known = self.blocks.borrow().hash_of(number);
            if known.is_some() || number > heads.best.header.number {
                return Ok(to_json(&known));
            }
            if number <= heads.finalized.header.number {
                // A finalised hash changes only if a test chain is reset, and the runtime then counts as new.
                scope = Scope::Runtime(heads.finalized.runtime);
            }
        }
        self.answer(origin, Read::new("chain_getBlockHash", vec![number.clone()], scope)).await
    }

    /// Marks a read as urgent if its result depends only on the current runtime. Clients cannot sign without the
    /// runtime's constants, and a sidecar that does not receive them in time stops using the gateway.
    fn prioritize(&self, mut read: Read) -> Read {
        if let Some(heads) = &self.blocks.borrow().heads
            && [&heads.best, &heads.finalized].iter().any(|block| read.scope == Scope::Runtime(block.runtime))
        {
            read.lane = Lane::Urgent;
        }
        read
    }

    async fn answer(&self, origin: &Origin, read: Read) -> RpcResult<Json> {
        self.respond(origin, self.read(origin, Arc::new(read)).await)
    }

    fn respond(&self, origin: &Origin, answer: Result<Json, CallError>) -> RpcResult<Json> {
        answer.map_err(|error| match error {
            CallError::Node(error) => error,
            error => {
                self.reads.unanswered.fetch_add(1, Ordering::Relaxed);
                origin.give_up(error.into())
            }
        })
    }

    /// Answers a read from the cache, or waits for a call that provides the result.
    async fn read(&self, origin: &Origin, read: Arc<Read>) -> Result<Json, CallError> {
        let ticket = self.reads.places.get((origin.address, read.id, read.scope));
        let mut place = Place { ticket, has_ended: false };
        let answer = self.repeat_read(origin, read.clone(), &place.ticket).await;
        place.has_ended = true;
        if let (Ok(value), Some(key)) = (&answer, read.single_key()) {
            self.reads.batcher.lock().forecast.record(origin.address, key, value.get().len(), Instant::now());
        }
        answer
    }

    async fn repeat_read(&self, origin: &Origin, read: Arc<Read>, ticket: &Arc<Ticket>) -> Result<Json, CallError> {
        // The channel cannot grow without bound: a read receives at most two outcomes per attempt.
        let (sender, mut outcomes) = mpsc::unbounded_channel();
        let mut pending_read =
            PendingRead { address: origin.address, read: read.clone(), is_alone: false, outcomes: sender };
        let mut attempts = Attempts::new(origin, Instant::now());
        loop {
            let outcome = tokio::select! {
                biased;
                // This can also be the late answer to an earlier attempt.
                Some(outcome) = outcomes.recv() => outcome,
                cached = self.attempt(&pending_read, ticket, &attempts) => return cached.map_err(CallError::NotExecuted),
            };
            let Outcome { call, results } = &*outcome;
            let is_own = call.read.id == read.id && call.batch_size.is_none();
            match results {
                Ok(results) => match read.assemble(call.read.scope, |id| results.get(id).cloned()) {
                    Some(result) => return Ok(result),
                    None => pending_read.is_alone = true,
                },
                // The next batch will be smaller, so any pause that the endpoint asked for does not apply to it.
                Err(CallError::TooExpensive(..)) if call.batch_size.is_some() => sleep(PAUSE_MIN).await,
                Err(CallError::Node(_) | CallError::TooExpensive(..)) if !is_own => pending_read.is_alone = true,
                Err(error) => {
                    let pause = attempts.pause_after(error, Instant::now());
                    if let (CallError::NotExecuted(_) | CallError::TooExpensive(..), true) =
                        (error, attempts.is_suspect())
                    {
                        self.upstream.log_refusal(origin.address, read.method, &error.reason());
                    }
                    self.upstream.pause(pause.ok_or_else(|| error.clone())?).await;
                    pending_read.is_alone |= attempts.is_suspect();
                }
            }
        }
    }

    /// Makes one attempt at a read, by joining a call to the endpoint or queuing a new call. Returns only if the result
    /// is cached or the wait in the queue fails. All other outcomes arrive on the read's channel.
    async fn attempt(&self, pending_read: &PendingRead, ticket: &Arc<Ticket>, attempts: &Attempts) -> RpcResult<Json> {
        let best = self.best_hash();
        let enqueued = self.reads.batcher.lock().enqueue(pending_read, best);
        match enqueued {
            Enqueued::Cached(result) => return Ok(result),
            Enqueued::Sent => {}
            Enqueued::Waiting { number, mut sent } => tokio::select! {
                biased;
                _ = &mut sent => {}
                grant = self.upstream.wait((pending_read.read.lane, pending_read.address), ticket, attempts) => self.send(number, grant?),
            },
        }
        std::future::pending().await
    }

    /// Sends the call for a waiting read. The call continues even if its clients disconnect, so that the result is
    /// cached.
    fn send(&self, number: u64, grant: Grant) {
        let (batcher, best) = (self.reads.batcher.clone(), self.best_hash());
        let Some(call) = batcher.lock().start_call(number, best, grant.is_short) else { return };
        let (connection, in_flight) = grant.spend();
        tokio::spawn(async move {
            let mut answer = pin!(connection.call_until_late(call.read.method, &call.read.params));
            let in_time = connection.in_time(&mut answer).await;
            drop(in_flight);
            let is_overdue = matches!(in_time, Err(CallError::Timeout));
            let pending_reads = finish_call(&batcher, &call, in_time, Vec::new());
            if is_overdue && let late @ (Ok(_) | Err(CallError::Node(_))) = answer.await {
                finish_call(&batcher, &call, late, pending_reads);
            }
        });
    }

    fn best_hash(&self) -> Option<BlockHash> {
        self.blocks.borrow().heads.as_ref().map(|heads| heads.best.header.hash)
    }
}

/// Delivers a call's outcome to the batcher, to the reads that the call serves, and to `pending_reads`. Returns all
/// reads that were notified.
fn finish_call(
    batcher: &Mutex<ReadBatcher>,
    call: &Arc<Call>,
    answer: Result<Json, CallError>,
    mut pending_reads: Vec<PendingRead>,
) -> Vec<PendingRead> {
    let outcome = Arc::new(Outcome { call: call.clone(), results: answer.map(|result| call.read.split(result)) });
    pending_reads.extend(batcher.lock().finish_call(&outcome));
    for pending_read in &pending_reads {
        // The client may have disconnected.
        let _ = pending_read.outcomes.send(outcome.clone());
    }
    pending_reads
}

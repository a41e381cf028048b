//! Matches waiting reads with calls to the endpoint. This module does no I/O.
//!
//! Each read has its own place in the queue. When a read gets its turn, it makes a call, which also serves every other
//! read whose result it contains: identical reads and, while the budget is short, storage reads at the same block.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use sidecar_util::BlockHash;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::batch_limit::{BatchLimit, BatchSize};
use super::forecast::Forecast;
use super::read::{Id, Read, Results, Scope, id_of_key};
use crate::Json;
use crate::methods::cache::Cache;
use crate::upstream::CallError;

/// A call to the endpoint.
pub(super) struct Call {
    number: u64,
    pub(super) read: Read,
    /// `None` if this is a client's own call rather than a batch.
    pub(super) batch_size: Option<BatchSize>,
}

/// The outcome of a call. A [`CallError::Timeout`] may be followed by a second outcome with the late answer.
pub(super) struct Outcome {
    pub(super) call: Arc<Call>,
    pub(super) results: Result<Results, CallError>,
}

/// A client's read that needs a call.
#[derive(Clone)]
pub(super) struct PendingRead {
    pub(super) address: IpAddr,
    pub(super) read: Arc<Read>,
    /// Whether only an identical call may serve this read, because an earlier call for it has failed.
    pub(super) is_alone: bool,
    pub(super) outcomes: mpsc::UnboundedSender<Arc<Outcome>>,
}

impl PendingRead {
    fn is_served_by(&self, call: &Read, best: Option<BlockHash>) -> bool {
        let has_result = call.id == self.read.id || (!self.is_alone && call.has_keys_of(&self.read));
        call.scope != Scope::Pool && call.scope == self.read.scope_at(best) && has_result
    }
}

pub(super) enum Enqueued {
    Cached(Json),
    /// A call that is already in flight will provide the result.
    Sent,
    /// The read must wait in the queue until it gets its turn or another call serves it.
    Waiting {
        number: u64,
        sent: oneshot::Receiver<()>,
    },
}

pub(super) struct ReadBatcher {
    by_block: Cache<(Id, Scope)>,
    /// A separate cache, so that the state of each new block does not evict the metadata.
    by_runtime: Cache<(Id, Scope)>,
    /// The waiting reads, in order of arrival.
    waiting: BTreeMap<u64, (PendingRead, oneshot::Sender<()>)>,
    in_flight: BTreeMap<u64, (Arc<Call>, Vec<PendingRead>)>,
    next_number: u64,
    pub(super) forecast: Forecast,
    limit: BatchLimit,
}

impl ReadBatcher {
    pub(super) fn new(cache_bytes: usize) -> Self {
        Self {
            by_block: Cache::new(cache_bytes - cache_bytes / 4),
            by_runtime: Cache::new(cache_bytes / 4),
            waiting: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            next_number: 0,
            forecast: Forecast::default(),
            limit: BatchLimit::new(Instant::now()),
        }
    }

    pub(super) fn cache_bytes(&self) -> usize {
        self.by_block.bytes + self.by_runtime.bytes
    }

    fn cache(&mut self, scope: Scope) -> Option<&mut Cache<(Id, Scope)>> {
        match scope {
            Scope::Block(_) => Some(&mut self.by_block),
            Scope::Runtime(_) => Some(&mut self.by_runtime),
            Scope::BestBlock | Scope::Now | Scope::Pool => None,
        }
    }

    pub(super) fn enqueue(&mut self, pending_read: &PendingRead, best: Option<BlockHash>) -> Enqueued {
        let scope = pending_read.read.scope_at(best);
        if let Some(cache) = self.cache(scope)
            && let Some(result) = pending_read.read.assemble(scope, |id| cache.get(&(*id, scope)))
        {
            return Enqueued::Cached(result);
        }
        if let Some((_, pending_reads)) =
            self.in_flight.values_mut().find(|(call, _)| pending_read.is_served_by(&call.read, best))
        {
            pending_reads.retain(|pending_read| !pending_read.outcomes.is_closed());
            pending_reads.push(pending_read.clone());
            return Enqueued::Sent;
        }
        self.waiting.retain(|_, (_, taken)| !taken.is_closed());
        let (taken, sent) = oneshot::channel();
        self.next_number += 1;
        self.waiting.insert(self.next_number, (pending_read.clone(), taken));
        Enqueued::Waiting { number: self.next_number, sent }
    }

    /// Builds the endpoint call for a read that has reached the front of the queue. If `is_short` is set, the rate
    /// limit is tight and the call may be a batch. Returns `None` if another call already serves the read.
    pub(super) fn start_call(&mut self, number: u64, best: Option<BlockHash>, is_short: bool) -> Option<Arc<Call>> {
        let (own, _) = self.waiting.remove(&number)?;
        self.waiting.retain(|_, (_, taken)| !taken.is_closed());
        let batch_size = if is_short { self.batch(&own, best) } else { None };
        let call = Arc::new(match batch_size {
            Some((read, batch_size)) => Call { number, read, batch_size: Some(batch_size) },
            None => Call { number, read: own.read.bind(best), batch_size: None },
        });
        let mut pending_reads = vec![own];
        for (_, (pending_read, taken)) in
            self.waiting.extract_if(.., |_, (pending_read, _)| pending_read.is_served_by(&call.read, best))
        {
            let _ = taken.send(());
            pending_reads.push(pending_read);
        }
        self.in_flight.insert(number, (call.clone(), pending_reads));
        Some(call)
    }

    /// Builds a batch from the storage keys of `own`, those of other waiting reads at the same block, and those that
    /// their clients are predicted to read next. Returns `None` if there is nothing to add.
    fn batch(&mut self, own: &PendingRead, best: Option<BlockHash>) -> Option<(Read, BatchSize)> {
        let scope = own.read.scope_at(best);
        let Scope::Block(block) = scope else { return None };
        let can_batch = |pending_read: &&PendingRead| {
            !pending_read.is_alone && !pending_read.read.keys.is_empty() && pending_read.read.scope_at(best) == scope
        };
        self.limit.recover(Instant::now());
        if !can_batch(&own) || own.read.keys.len() >= self.limit.keys {
            return None;
        }
        let (mut keys, mut next): (Vec<String>, Vec<Vec<String>>) = Default::default();
        for pending_read in
            std::iter::once(own).chain(self.waiting.values().map(|(pending_read, _)| pending_read).filter(can_batch))
        {
            let new: Vec<_> =
                pending_read.read.keys.iter().map(|(key, _)| key).filter(|key| !keys.contains(key)).collect();
            if keys.len() + new.len() > self.limit.keys {
                continue;
            }
            keys.extend(new.into_iter().cloned());
            // A client that reads several keys at once does not need a forecast.
            if let Some(key) = pending_read.read.single_key().filter(|_| self.limit.has_forecast) {
                next.push(self.forecast.after(pending_read.address, key));
            }
        }
        let asked = keys.len();
        // Each client gets its most likely keys before any client gets further ones.
        for rank in 0..next.iter().map(Vec::len).max().unwrap_or(0) {
            for key in next.iter().filter_map(|keys| keys.get(rank)) {
                if keys.len() < self.limit.keys && !keys.contains(key) && !self.by_block.has(&(id_of_key(key), scope)) {
                    keys.push(key.clone());
                }
            }
        }
        let batch_size = BatchSize { keys: keys.len(), has_forecast: keys.len() > asked };
        (keys.len() > own.read.keys.len()).then(|| (Read::of_keys(&keys, block), batch_size))
    }

    /// Caches a call's results, and returns the reads that the call serves.
    pub(super) fn finish_call(&mut self, outcome: &Outcome) -> Vec<PendingRead> {
        let Outcome { call, results } = outcome;
        if let (Ok(results), Some(cache)) = (results, self.cache(call.read.scope)) {
            // A `null` storage value is permanent, but a block that the subtensor node does not know may still arrive.
            let is_lasting = |result: &Json| result.get() != "null" || call.read.method.starts_with("state_");
            for (id, result) in results.iter().filter(|(_, result)| is_lasting(result)) {
                cache.insert((*id, call.read.scope), result.clone());
            }
        }
        let Some((_, pending_reads)) = self.in_flight.remove(&call.number) else { return Vec::new() };
        match (call.batch_size, results) {
            (None, _) => {}
            (Some(_), Ok(values)) if !values.contains_key(&call.read.id) => self.limit.record_success(),
            (Some(batch_size), _) => self.limit.record_failure(batch_size, results.as_ref().err(), Instant::now()),
        }
        if call.batch_size.is_some() && matches!(results, Err(CallError::Node(_))) {
            // The storage key that caused the error may have been a predicted one, so forget these clients' history.
            for pending_read in &pending_reads {
                self.forecast.forget(pending_read.address);
            }
        }
        pending_reads
    }
}

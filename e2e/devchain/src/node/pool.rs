//! The transaction pool of one chain node: submitted extrinsics that are not in a block yet.
//!
//! As in Substrate, an extrinsic provides tags, and may require another extrinsic's tag (the previous nonce). It is
//! ready if a ready extrinsic provides that tag, and otherwise waits in the future queue. Mainnet gives all ordinary
//! calls the same priority, so a ready extrinsic is never replaced, and blocks include them in order.
//!
//! Substrate's own pool is not used, because it is licensed under the GPL.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use sp_runtime::transaction_validity::{InvalidTransaction, TransactionTag, UnknownTransaction, ValidTransaction};
use tokio::sync::mpsc;

use super::executor::{Offered, Offers};
use crate::runtime::{Hash, UncheckedExtrinsic};

/// Maximum number of ready extrinsics, Substrate's default.
const MAX_TRANSACTIONS: usize = 8192;

/// Maximum total size of the ready extrinsics.
const MAX_BYTES: usize = 20 * 1024 * 1024;

/// The limits of the future queue are this many times lower. All accounts share them.
const FUTURE_DIVISOR: usize = 10;

/// Number of blocks for which an invalid, dropped or included extrinsic is rejected: 30 minutes on the public chain.
const BAN_BLOCKS: u32 = 150;

/// Maximum number of bans. Beyond it, a new ban ends another one.
const MAX_BANS: usize = 2 * MAX_TRANSACTIONS;

/// The pool rejects an extrinsic. The texts and codes are Substrate's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PoolError {
    /// The extrinsic does not decode.
    #[error("Extrinsic has invalid format: {0}")]
    BadFormat(String),
    /// The runtime rejects the extrinsic.
    #[error("Invalid Transaction")]
    Invalid(InvalidTransaction),
    /// The runtime cannot validate the extrinsic.
    #[error("Unknown Transaction Validity")]
    Unknown(UnknownTransaction),
    /// The extrinsic was recently invalid, dropped or included.
    #[error("Transaction is temporarily banned")]
    TemporarilyBanned,
    /// The extrinsic is in the pool already.
    #[error("Transaction Already Imported")]
    AlreadyImported(Hash),
    /// A ready extrinsic has the same nonce, or commits weights for the same mechanism.
    #[error("Priority is too low: (1 vs 1)")]
    TooLowPriority,
    /// The pool is full.
    #[error("Immediately Dropped")]
    ImmediatelyDropped,
}

/// Status of a watched extrinsic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxStatus {
    /// The extrinsic waits for an earlier nonce.
    Future,
    /// The extrinsic can be in the next block.
    Ready,
    /// The extrinsic is in a block.
    InBlock(Hash),
    /// The block of the extrinsic is no longer part of the chain.
    Retracted(Hash),
    /// The block of the extrinsic is final.
    Finalized(Hash),
    /// Another extrinsic with the same nonce became ready first.
    Usurped(Hash),
    /// The extrinsic, or one with an earlier nonce, became invalid.
    Invalid,
    /// The pool dropped the extrinsic.
    Dropped,
}

/// Sends status updates of an extrinsic to a client, which may have disconnected.
pub(super) type Watcher = mpsc::UnboundedSender<TxStatus>;

/// An extrinsic that left the pool, with its watchers.
#[derive(Debug, Clone)]
pub(super) struct Watched {
    pub(super) extrinsic: Hash,
    pub(super) watchers: Vec<Watcher>,
}

/// Validates an extrinsic on the state after the best block.
pub(super) type Validate<'a> = &'a dyn Fn(&UncheckedExtrinsic) -> Result<ValidTransaction, PoolError>;

/// An extrinsic in the pool, or on its way into it.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) hash: Hash,
    pub(super) extrinsic: UncheckedExtrinsic,
    pub(super) bytes: Vec<u8>,
    pub(super) validity: ValidTransaction,
    pub(super) watchers: Vec<Watcher>,
    /// Best block when the extrinsic became ready. `None` before that, and after the extrinsic was gossiped.
    pub(super) unsent_since: Option<u32>,
}

/// The transaction pool.
#[derive(Default)]
pub(super) struct Pool {
    /// Each extrinsic comes after those that it requires.
    ready: Vec<Entry>,
    ready_bytes: usize,
    /// The tags of the ready extrinsics.
    providers: HashMap<TransactionTag, Hash>,
    /// Oldest first.
    future: VecDeque<Entry>,
    /// Hashes of both queues.
    known: HashSet<Hash>,
    banned_till: BTreeMap<Hash, u32>,
}

impl Pool {
    /// Cheap checks before validation.
    pub(super) fn check(&self, hash: Hash) -> Result<(), PoolError> {
        if self.banned_till.contains_key(&hash) {
            return Err(PoolError::TemporarilyBanned);
        }
        if self.known.contains(&hash) {
            return Err(PoolError::AlreadyImported(hash));
        }
        Ok(())
    }

    /// Adds an extrinsic that is valid after the block `best`.
    pub(super) fn insert(&mut self, entry: Entry, best: u32) -> Result<(), PoolError> {
        self.check(entry.hash)?;
        if !self.has_requirements(&entry) {
            return self.add_future(entry, best);
        }
        if self.rival(&entry).is_some() {
            return Err(PoolError::TooLowPriority);
        }
        if !self.has_room(&entry) {
            return Err(PoolError::ImmediatelyDropped);
        }
        self.make_ready(entry, best);
        self.promote(best);
        Ok(())
    }

    fn has_requirements(&self, entry: &Entry) -> bool {
        entry.validity.requires.iter().all(|tag| self.provides(tag))
    }

    /// The ready extrinsic that provides one of the same tags.
    fn rival(&self, entry: &Entry) -> Option<Hash> {
        entry.validity.provides.iter().find_map(|tag| self.providers.get(tag).copied())
    }

    fn has_room(&self, entry: &Entry) -> bool {
        self.ready.len() < MAX_TRANSACTIONS && self.ready_bytes + entry.bytes.len() <= MAX_BYTES
    }

    /// Adds an extrinsic to the future queue, without a check for rivals. A full queue drops its oldest extrinsics.
    fn add_future(&mut self, entry: Entry, best: u32) -> Result<(), PoolError> {
        let room = (MAX_BYTES / FUTURE_DIVISOR).checked_sub(entry.bytes.len()).ok_or(PoolError::ImmediatelyDropped)?;
        let mut bytes: usize = self.future.iter().map(|waiting| waiting.bytes.len()).sum();
        while (self.future.len() >= MAX_TRANSACTIONS / FUTURE_DIVISOR || bytes > room)
            && let Some(oldest) = self.future.pop_front()
        {
            bytes -= oldest.bytes.len();
            self.ban(oldest.hash, best);
            self.forget(&oldest, TxStatus::Dropped);
        }
        notify(&entry.watchers, TxStatus::Future);
        self.known.insert(entry.hash);
        self.future.push_back(entry);
        Ok(())
    }

    fn make_ready(&mut self, entry: Entry, best: u32) {
        notify(&entry.watchers, TxStatus::Ready);
        self.push_ready(Entry { unsent_since: Some(best), ..entry });
    }

    fn push_ready(&mut self, entry: Entry) {
        self.known.insert(entry.hash);
        self.providers.extend(entry.validity.provides.iter().map(|tag| (tag.clone(), entry.hash)));
        self.ready_bytes += entry.bytes.len();
        self.ready.push(entry);
    }

    /// Moves extrinsics whose gap has closed out of the future queue. Of two rivals, the older one becomes ready.
    fn promote(&mut self, best: u32) {
        while let Some(position) = self.future.iter().position(|entry| self.has_requirements(entry))
            && let Some(entry) = self.future.remove(position)
        {
            match self.rival(&entry) {
                Some(rival) => self.forget(&entry, TxStatus::Usurped(rival)),
                None if self.has_room(&entry) => self.make_ready(entry, best),
                None => self.forget(&entry, TxStatus::Dropped),
            }
        }
    }

    /// Sends the last status of an extrinsic that was taken out of its queue.
    fn forget(&mut self, entry: &Entry, status: TxStatus) {
        self.known.remove(&entry.hash);
        notify(&entry.watchers, status);
    }

    /// Rejects an extrinsic for [`BAN_BLOCKS`] blocks. If it is in the pool, the next block removes it.
    pub(super) fn ban(&mut self, hash: Hash, best: u32) {
        if self.banned_till.len() >= MAX_BANS {
            self.banned_till.pop_first();
        }
        self.banned_till.insert(hash, best.saturating_add(BAN_BLOCKS));
    }

    /// Encoded ready extrinsics, in order.
    pub(super) fn pending(&self) -> Vec<Vec<u8>> {
        self.ready.iter().map(|entry| entry.bytes.clone()).collect()
    }

    /// Number of ready extrinsics.
    pub(super) fn ready_len(&self) -> usize {
        self.ready.len()
    }

    /// Whether a ready extrinsic provides a tag.
    pub(super) fn provides(&self, tag: &TransactionTag) -> bool {
        self.providers.contains_key(tag)
    }

    /// Drops all extrinsics and bans.
    pub(super) fn clear(&mut self) {
        let Self { ready, future, .. } = std::mem::take(self);
        for entry in ready.iter().chain(&future) {
            notify(&entry.watchers, TxStatus::Dropped);
        }
    }

    /// The extrinsics that a new block tries.
    pub(super) fn queue(&self) -> Queue {
        let allowed = self.ready.iter().filter(|entry| !self.banned_till.contains_key(&entry.hash));
        Queue { waiting: allowed.map(|entry| (entry.hash, entry.extrinsic.clone())).collect(), ..Queue::default() }
    }

    /// Removes and bans the extrinsics of a new block, and validates the others again. Returns the watched extrinsics
    /// of the block.
    pub(super) fn after_block(
        &mut self,
        number: u32,
        included: &BTreeSet<Hash>,
        validate: Validate<'_>,
    ) -> Vec<Watched> {
        let mut watched = Vec::new();
        for entry in self.ready.iter_mut().chain(&mut self.future) {
            if included.contains(&entry.hash) && !entry.watchers.is_empty() {
                watched.push(Watched { extrinsic: entry.hash, watchers: std::mem::take(&mut entry.watchers) });
            }
        }
        self.banned_till.retain(|_, till| *till > number);
        for hash in included {
            self.ban(*hash, number);
        }
        self.revalidate(Vec::new(), number, validate);
        watched
    }

    /// Validates all extrinsics again. The extrinsics of retracted blocks come first, and lose their bans.
    ///
    /// A ready extrinsic that is invalid takes the later nonces of its account with it, as in Substrate's single-state
    /// pool. These are not banned.
    pub(super) fn revalidate(&mut self, retracted: Vec<Entry>, best: u32, validate: Validate<'_>) {
        let Self { ready, future, banned_till, .. } = std::mem::take(self);
        self.banned_till = banned_till;
        for entry in &retracted {
            self.banned_till.remove(&entry.hash);
        }
        let returning = retracted.len();
        for (position, entry) in retracted.into_iter().chain(ready).enumerate() {
            let Some(entry) = self.validated(entry, best, validate) else { continue };
            match self.rival(&entry) {
                _ if !self.has_requirements(&entry) => self.forget(&entry, TxStatus::Invalid),
                Some(rival) => self.forget(&entry, TxStatus::Usurped(rival)),
                None if position < returning => self.make_ready(entry, best),
                None => self.push_ready(entry),
            }
        }
        for entry in future {
            if let Some(entry) = self.validated(entry, best, validate) {
                self.known.insert(entry.hash);
                self.future.push_back(entry);
            }
        }
        self.promote(best);
    }

    /// The entry with its current tags, or `None` if it is banned or invalid.
    fn validated(&mut self, entry: Entry, best: u32, validate: Validate<'_>) -> Option<Entry> {
        if !self.banned_till.contains_key(&entry.hash)
            && let Ok(validity) = validate(&entry.extrinsic)
        {
            return Some(Entry { validity, ..entry });
        }
        self.ban(entry.hash, best);
        self.forget(&entry, TxStatus::Invalid);
        None
    }

    /// Whether a ready extrinsic was not gossiped yet.
    pub(super) fn has_unsent(&self) -> bool {
        self.ready.iter().any(|entry| entry.unsent_since.is_some())
    }

    /// Copies of the extrinsics that have been ready since the block `since` or longer. Each one is returned once.
    pub(super) fn take_unsent(&mut self, since: u32) -> Vec<Entry> {
        let due = |entry: &mut Entry| {
            entry.unsent_since.take_if(|ready| *ready <= since)?;
            Some(Entry { watchers: Vec::new(), ..entry.clone() })
        };
        self.ready.iter_mut().filter_map(due).collect()
    }
}

pub(super) fn notify_all(watched: &[Watched], status: TxStatus) {
    for watched in watched {
        notify(&watched.watchers, status);
    }
}

pub(super) fn notify(watchers: &[Watcher], status: TxStatus) {
    for watcher in watchers {
        // The client may have disconnected.
        let _ = watcher.send(status);
    }
}

/// The extrinsics that a new block can include.
#[derive(Default)]
pub(super) struct Queue {
    waiting: VecDeque<(Hash, UncheckedExtrinsic)>,
    offered: Option<Hash>,
    /// Extrinsics in the block.
    pub(super) included: BTreeSet<Hash>,
    /// Extrinsics that the runtime rejected.
    pub(super) invalid: Vec<Hash>,
}

impl Queue {
    /// The extrinsic during which the runtime panicked, if there is one.
    pub(super) fn culprit(&self) -> Option<Hash> {
        self.offered
    }
}

impl Offers for Queue {
    fn next(&mut self) -> Option<UncheckedExtrinsic> {
        let (hash, extrinsic) = self.waiting.pop_front()?;
        self.offered = Some(hash);
        Some(extrinsic)
    }

    fn outcome(&mut self, outcome: Offered) {
        let offered = self.offered.take();
        match outcome {
            Offered::Included => self.included.extend(offered),
            Offered::Invalid => self.invalid.extend(offered),
            Offered::Later | Offered::Full => {}
        }
    }
}

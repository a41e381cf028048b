//! A request in the submitter's queue: its journal entry, its waiting callers and its in-memory state.

use std::collections::BTreeSet;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::handle::{Answer, Reply, Wait};
use crate::ChainError;
use crate::extrinsics::chain_link::Link;
use crate::extrinsics::decide::{Seen, is_dead};
use crate::extrinsics::journal::{Attempt, AttemptOutcome, Entry, ExtrinsicHash, State, Submission};
use crate::extrinsics::link::{Found, Tips};
use crate::extrinsics::record::AttemptRecord;

/// Number of blocks to wait for inclusion before sending the same extrinsic again. Transaction pools can drop
/// extrinsics.
const RESEND_BLOCKS: u64 = 4;

/// A caller that waits for a request.
pub(super) struct Waiter {
    pub(super) wait: Wait,
    pub(super) until: Instant,
    pub(super) patience: Duration,
    pub(super) reply: Reply<Submission>,
}

pub(super) struct Job {
    pub(super) entry: Entry,
    pub(super) waiters: Vec<Waiter>,
    /// Whether the request was inherited from a stopped submitter, so that its client is no longer waiting.
    pub(super) is_inherited: bool,
    /// The chain state at the last search that found none of the request's extrinsics in a block. `None` if the current
    /// extrinsics have not been searched for yet.
    pub(super) seen: Option<Seen>,
    /// Sequence number of the connection over which a subtensor node last accepted an extrinsic for this request, and
    /// the best block number at that time.
    pub(super) sent: Option<(u64, u64)>,
    /// Nothing is signed before this block.
    pub(super) not_before: u64,
    /// Nothing is signed before this time.
    pub(super) retry_at: Option<Instant>,
    /// Number of extrinsics signed for this request, not counting those whose nonce another extrinsic took first.
    pub(super) signatures: usize,
    /// Number of extrinsics that the transaction pool rejected because another extrinsic took their nonce first.
    pub(super) collisions: u32,
    /// The most recent problem that delayed this request, for error messages.
    pub(super) trouble: Option<String>,
}

impl Job {
    pub(super) fn new(entry: Entry) -> Self {
        Self {
            entry,
            waiters: Vec::new(),
            is_inherited: false,
            seen: None,
            sent: None,
            not_before: 0,
            retry_at: None,
            signatures: 0,
            collisions: 0,
            trouble: None,
        }
    }

    pub(super) fn call(&self) -> &'static str {
        self.entry.request.name()
    }

    fn sent_attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.entry.attempts.iter().filter(|attempt| attempt.fate == AttemptOutcome::Sent)
    }

    pub(super) fn has_sent(&self, hash: ExtrinsicHash) -> bool {
        self.sent_attempts().any(|attempt| attempt.hash == hash)
    }

    pub(super) fn is_included(&self) -> bool {
        matches!(self.entry.state, State::Included { .. })
    }

    /// Returns whether an extrinsic that was sent for this request is in a block, or may still be included.
    pub(super) fn is_out(&self) -> bool {
        self.is_included() || self.sent_attempts().any(|attempt| self.seen.is_none_or(|seen| !is_dead(attempt, seen)))
    }

    /// Adds the attempts that other processes have recorded for this request. Returns whether there were any.
    pub(super) fn adopt(&mut self, records: Vec<AttemptRecord>) -> bool {
        let adopted = AttemptRecord::missing_in(&self.entry, records);
        if adopted.is_empty() {
            return false;
        }
        self.entry.attempts.extend(adopted);
        (self.seen, self.sent) = (None, None);
        true
    }

    /// Returns whether the request may be signed although no client is waiting, because it is inherited and recent.
    pub(super) fn needs_no_client(&self) -> bool {
        self.is_inherited && self.entry.is_recent()
    }

    /// Drops the clients that have disconnected, and returns whether a client is still waiting or the request needs
    /// none.
    pub(super) fn is_wanted(&mut self) -> bool {
        self.waiters.retain(|waiter| !waiter.reply.is_closed());
        !self.waiters.is_empty() || self.needs_no_client()
    }

    /// Sends `answer` to the callers that are waiting for the stage `reached` or an earlier stage.
    pub(super) fn answer(&mut self, reached: Wait, answer: &Answer) {
        let (answered, waiting): (Vec<_>, Vec<_>) = self.waiters.drain(..).partition(|waiter| waiter.wait <= reached);
        self.waiters = waiting;
        for waiter in answered {
            // The caller may have left.
            let _ = waiter.reply.send(answer.clone());
        }
    }

    /// Returns whether the subtensor node accepted an attempt over this connection within the last `RESEND_BLOCKS`.
    pub(super) fn is_in_pool(&self, connection: u64, best: u64) -> bool {
        self.sent.is_some_and(|(over, block)| over == connection && best < block.saturating_add(RESEND_BLOCKS))
    }

    /// Returns whether the subtensor node accepted the last sent extrinsic over the connection with this sequence
    /// number.
    pub(super) fn is_accepted_over(&self, connection: u64) -> bool {
        self.sent.is_some_and(|(over, _)| over == connection)
    }

    /// Schedules the next signature after another extrinsic took the nonce.
    ///
    /// The delay is random, so that competing signers do not collide again. Its upper limit doubles each time, from a
    /// quarter of a block to two blocks. The randomness comes from the hash, which keeps simulations reproducible.
    pub(super) fn collide(&mut self, lost: ExtrinsicHash, block_time: Duration) {
        let limit = block_time * (1 << self.collisions.min(3)) / 4;
        self.retry_at = Some(Instant::now() + limit * u32::from(Sha256::digest(lost.0.0)[0]) / 255);
        self.collisions += 1;
        self.signatures -= 1;
    }

    /// Returns the number of the last block that can include an extrinsic that was sent for this request.
    pub(super) fn last_block(&self) -> u64 {
        self.sent_attempts().map(|attempt| attempt.death.saturating_sub(1)).max().unwrap_or(0)
    }

    /// Searches for the attempts in all blocks that can contain them.
    pub(super) async fn find(&self, link: &Link, tips: Tips) -> Result<Option<Found>, ChainError> {
        let Some(first) = self.sent_attempts().map(|attempt| attempt.birth + 1).min() else { return Ok(None) };
        let wanted: BTreeSet<_> = self.sent_attempts().map(|attempt| attempt.hash).collect();
        // Search from both tips. They come from different messages, so the best block may be on an abandoned fork.
        for (tip, first) in [(tips.finalized, first), (tips.best, first.max(tips.finalized.number + 1))] {
            if first <= tip.number.min(self.last_block())
                && let Some(found) = link.find(&wanted, tip, first, self.last_block()).await?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

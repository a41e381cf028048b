//! Reads the timelocked weight commits that are waiting on the chain, and the events that report their reveal.
//!
//! The chain has one queue for each mechanism and epoch, which contains the commits of all validators.

use serde_json::{Value as Json, json};
use sidecar_util::{Hotkey, NetUid};

use super::block::{Block, Encoded, Name, unsupported};
use super::{At, PALLET, Reads, index_of};
use crate::ChainError;
use crate::source::Head;

const WHAT: &str = "the commits of weights";
pub(crate) const QUEUE: Name<'_> = (PALLET, "TimelockedWeightCommits");
const REVEALED: Name<'_> = (PALLET, "TimelockedWeightsRevealed");

/// Storage entries of [`EpochClock`], in the order of its fields.
const CLOCK: [&str; 5] =
    ["SubnetEpochIndex", "LastEpochBlock", "Tempo", "RevealPeriodEpochs", "CommitRevealWeightsEnabled"];

/// The chain's maximum for `RevealPeriodEpochs`. It bounds the number of per-epoch commit queues that one RPC call
/// reads.
const PERIOD_MAX: u64 = 100;

/// A weight commit as the chain stores it: hotkey, block number, ciphertext and drand round.
pub(crate) type RawCommit = ([u8; 32], u64, Vec<u8>, u64);

/// Identifies whose weight commits to read: a hotkey in one mechanism of a subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Committer {
    pub netuid: NetUid,
    pub mechanism: u8,
    pub hotkey: Hotkey,
}

/// A subnet's current epoch and commit-reveal settings at one block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochClock {
    /// Number of the current epoch.
    pub epoch: u64,
    /// First block of the current epoch.
    pub start: u64,
    /// Number of blocks in an epoch.
    pub tempo: u16,
    /// Number of epochs from a commit to its reveal.
    pub period: u64,
    /// Whether the subnet uses commit-reveal.
    pub commit_reveal: bool,
}

/// A timelocked weight commit that is waiting on the chain to be revealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueuedCommit {
    /// The epoch under which the chain has queued the commit.
    pub epoch: u64,
    /// Block that contains the commit.
    pub block: u64,
    /// Drand round whose signature decrypts it.
    pub round: u64,
}

/// The weight commits of a [`Committer`] that are waiting to be revealed at one block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitQueue {
    /// The block that was read.
    pub block: u64,
    /// The subnet's epoch and commit-reveal settings at `block`.
    pub clock: EpochClock,
    /// The commits, oldest first.
    pub commits: Vec<QueuedCommit>,
}

impl Reads {
    /// Returns the commits that are waiting to be revealed at the final block `number`, for one epoch or for all
    /// epochs.
    ///
    /// This takes one RPC call with `epoch`, and at most two without it. It takes one more if the block is not `known`.
    pub async fn commit_queue(
        &self,
        committer: Committer,
        epoch: Option<u64>,
        number: u64,
        known: Head,
    ) -> Result<CommitQueue, ChainError> {
        let read = move |newest: Block| async move {
            let hash = if number == known.number { known.hash } else { newest.connection.block_hash(number).await? };
            // Reuse the newest runtime to save two calls. Runtime upgrades do not change the types of these entries.
            queue(&Block { head: Head { number, hash }, ..newest }, committer, epoch).await
        };
        Ok(self.read(At::Head, read).await?.value)
    }

    /// Returns the number of the committer's weight commits that the chain revealed and applied in `block`.
    ///
    /// # Errors
    /// [`ChainError::Unsupported`] if the runtime has no event for a reveal.
    pub async fn reveals(&self, committer: Committer, block: u64) -> Result<usize, ChainError> {
        let has_event = |newest: Block| async move {
            let runtime = &newest.runtimes.storage;
            let events = runtime.metadata.pallet_by_name(PALLET).and_then(|pallet| pallet.event_variants());
            let found = events.into_iter().flatten().any(|event| event.name == REVEALED.1);
            if found { Ok(()) } else { Err(unsupported(REVEALED, runtime)) }
        };
        self.read(At::Head, has_event).await?;
        let wanted = [json!(index_of(committer.netuid, committer.mechanism)?), json!(committer.hotkey)];
        let names = |fields: &Json, value: &Json| match fields {
            Json::Object(fields) => fields.values().any(|field| field == value),
            fields => fields.as_array().is_some_and(|fields| fields.contains(value)),
        };
        let events = self.events(At::Block(block)).await?.value;
        let reveals = events.iter().filter(|event| (&*event.pallet, &*event.name) == REVEALED);
        Ok(reveals.filter(|event| wanted.iter().all(|value| names(&event.fields, value))).count())
    }
}

/// Returns the committer's commits for `epoch` that are still unrevealed at `block`, with their ciphertexts.
#[cfg(feature = "signing")]
pub(crate) async fn own_commits(block: &Block, committer: Committer, epoch: u64) -> Result<Vec<RawCommit>, ChainError> {
    let key = [json!(index_of(committer.netuid, committer.mechanism)?), json!(epoch)];
    decode_own(block.storage(WHAT, QUEUE, &key).await?.as_ref(), committer)
}

fn decode_own(queue: Option<&Encoded>, committer: Committer) -> Result<Vec<RawCommit>, ChainError> {
    let mut queue: Vec<RawCommit> = Encoded::or_default(queue, WHAT)?;
    queue.retain(|(hotkey, ..)| hotkey == committer.hotkey.as_bytes());
    Ok(queue)
}

async fn queue(block: &Block, committer: Committer, epoch: Option<u64>) -> Result<CommitQueue, ChainError> {
    let (subnet, index) = ([json!(committer.netuid)], index_of(committer.netuid, committer.mechanism)?);
    let key = |epoch: u64| [json!(index), json!(epoch)];
    let asked_for = epoch.map(key);
    let entries = CLOCK.iter().map(|entry| ((PALLET, *entry), &subnet[..]));
    let entries: Vec<_> = entries.chain(asked_for.iter().map(|key| (QUEUE, &key[..]))).collect();
    let mut values = block.values(WHAT, &entries).await?;
    let mut queues = values.split_off(CLOCK.len());
    let clock = EpochClock {
        epoch: Encoded::or_default(values[0].as_ref(), WHAT)?,
        start: Encoded::or_default(values[1].as_ref(), WHAT)?,
        tempo: Encoded::or_default(values[2].as_ref(), WHAT)?,
        period: Encoded::or_default(values[3].as_ref(), WHAT)?,
        commit_reveal: Encoded::or_default(values[4].as_ref(), WHAT)?,
    };

    // Include the next epoch: if the chain postpones an epoch that is due, new commits already belong to that epoch.
    let all = clock.epoch.saturating_sub(clock.period.min(PERIOD_MAX))..=clock.epoch.saturating_add(1);
    let epochs = epoch.map_or(all, |epoch| epoch..=epoch);
    if epoch.is_none() && clock.commit_reveal {
        let keys: Vec<_> = epochs.clone().map(key).collect();
        queues = block.values(WHAT, &keys.iter().map(|key| (QUEUE, &key[..])).collect::<Vec<_>>()).await?;
    }
    let mut commits = Vec::new();
    for (epoch, queue) in epochs.zip(queues) {
        let own = decode_own(queue.as_ref(), committer)?.into_iter();
        commits.extend(own.map(|(_, block, _, round)| QueuedCommit { epoch, block, round }));
    }
    Ok(CommitQueue { block: block.head.number, clock, commits })
}

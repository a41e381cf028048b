//! Determines the result of each weight commit for one hotkey and mechanism. The tracker does no I/O: it returns the
//! next read to make, and the caller passes in the result.
//!
//! A commit leaves its queue in exactly one block. If that block has a reveal event, the chain applied the weights.
//! Otherwise it silently dropped them. The tracker stores the last block that has the commit and the first block that
//! does not, and closes the gap by bisection. It therefore does not read every block, and works even if the sidecar
//! skips blocks.

use sidecar_metagraph::extrinsics::DropCause;
use sidecar_metagraph::{CommitQueue, EpochClock};
use sidecar_util::http::{CommitStatus, RevealState};

/// Number of blocks into the reveal epoch at which a commit is first checked. Its drand round is due after three
/// blocks, and the chain needs two more to store and use the round.
const FIRST_READ_BLOCKS: u64 = 6;

/// Minimum number of blocks between checks of a commit whose drand round is late. The interval grows with the delay.
const PAUSE_BLOCKS_MIN: u64 = 4;
/// Maximum number of blocks between checks of a commit whose drand round is late. It is far below the 256 blocks for
/// which a subtensor node keeps state.
const PAUSE_BLOCKS_MAX: u64 = 64;

/// Block offsets from the start of an epoch to try first, before bisecting, when searching for the block in which a
/// commit left the chain's queue. Most commits leave within this range.
const LIKELY_BLOCKS: [i64; 6] = [4, 6, 2, -1, 0, -16];

/// Number of blocks after its expected reveal block at which a pending commit counts as overdue.
const OVERDUE_BLOCKS: u64 = 10;

/// Maximum number of remembered commits. This exceeds what the public chain's rate limit allows in the 48 hours for
/// which submissions are kept.
const COMMITS_MAX: usize = 256;

/// Maximum number of attempts to read why the chain dropped a commit. After that, reads are spent on newer commits.
const CAUSE_TRIES: u8 = 3;

/// A chain read that the tracker needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    /// Read the commits that are pending at `block`, for one epoch or, if `epoch` is `None`, for all epochs.
    Queue { block: u64, epoch: Option<u64> },
    /// Read the number of reveal events in `block`.
    Reveals { block: u64 },
    /// Read why the chain dropped the commits of `epoch` in `block`.
    Causes { block: u64, epoch: u64 },
}

/// The values that the tracker needs from the newest metagraph.
#[derive(Debug, Clone, Copy)]
pub(super) struct Latest {
    pub(super) block: u64,
    pub(super) tempo: u16,
    /// Block of the last weights or commit, if the hotkey has set any.
    pub(super) last_update: Option<u64>,
}

#[derive(Debug, Clone)]
struct Commit {
    status: CommitStatus,
    epoch: u64,
    /// The last block at which the commit is known to have been in the chain's queue of pending commits.
    present_at: u64,
    /// The subnet's tempo at `present_at`, from which the reveal block was calculated.
    tempo: u16,
    /// The first block at which the commit is known to have left the chain's queue, and the epoch timing at that block.
    absent_at: Option<(u64, EpochClock)>,
    /// The number of attempts left to read why the chain dropped this commit.
    cause_tries: u8,
}

/// Works out whether each weight commit of one hotkey and mechanism was revealed, replaced or lost.
#[derive(Debug, Clone, Default)]
pub(super) struct Tracker {
    /// The tracked commits, oldest first.
    commits: Vec<Commit>,
    /// All commits that were pending at this block are known.
    scanned: u64,
    /// The subtensor node has pruned the state of all blocks up to this one.
    discarded: u64,
    /// The block in which the newest weights that the chain has applied were set or committed.
    applied: Option<u64>,
}

impl Tracker {
    /// Returns the next chain read to perform, if one is due.
    pub(super) fn next(&self, latest: Latest) -> Option<Read> {
        if let Some(commit) = self.commits.iter().rfind(|commit| commit.cause_tries > 0) {
            return Some(Read::Causes { block: commit.present_at + 1, epoch: commit.epoch });
        }
        // The chain sets `last_update` to the block of each commit, regardless of which process signed it.
        if let Some(block) = latest.last_update.filter(|block| *block > self.scanned && *block <= latest.block) {
            return Some(Read::Queue { block: if block > self.discarded { block } else { latest.block }, epoch: None });
        }
        self.open().find_map(|commit| {
            let queue = |block| Read::Queue { block, epoch: Some(commit.epoch) };
            let Some((absent_at, clock)) = commit.absent_at else {
                return commit.is_due(latest).then(|| queue(latest.block));
            };
            let gap = commit.present_at.max(self.discarded) + 1..absent_at;
            if gap.is_empty() {
                return Some(Read::Reveals { block: absent_at });
            }
            let mut likely = LIKELY_BLOCKS.iter().map(|offset| clock.start.saturating_add_signed(*offset));
            Some(queue(likely.find(|block| gap.contains(block)).unwrap_or(gap.start.midpoint(gap.end))))
        })
    }

    /// Records the result of [`Read::Queue`].
    pub(super) fn observe(&mut self, epoch: Option<u64>, queue: &CommitQueue, latest: Latest) {
        let CommitQueue { block, clock, .. } = *queue;
        for queued in &queue.commits {
            if let Err(place) = self.commits.binary_search_by_key(&queued.block, |commit| commit.status.block) {
                let (state, reveal_round) = (RevealState::Committed, queued.round);
                let status = CommitStatus {
                    block: queued.block,
                    reveal_block: 0,
                    reveal_round,
                    state,
                    problem: None,
                    reason: None,
                    rejected: false,
                };
                let commit =
                    Commit { status, epoch: queued.epoch, present_at: 0, tempo: 0, absent_at: None, cause_tries: 0 };
                self.commits.insert(place, commit);
            }
        }
        let newest = queue.commits.iter().find(|queued| queued.block == block);
        if epoch.is_none() {
            self.scanned = block;
            // Weights without a time lock are never queued, so count them as applied. The same goes for hash-based
            // commits, which the tracker does not follow.
            if newest.is_none() && latest.last_update == Some(block) {
                self.applied = Some(block);
            }
        }

        // Without commit-reveal, a read of all epochs does not contain the queues.
        let was_read = |commit: &Commit| epoch.map_or(clock.commit_reveal, |epoch| epoch == commit.epoch);
        for commit in self.commits.iter_mut().filter(|commit| commit.is_open() && was_read(commit)) {
            if queue.commits.iter().any(|queued| queued.block == commit.status.block) {
                commit.record_present(block, clock);
            } else if newest.is_some_and(|newest| newest.epoch == commit.epoch && block > commit.status.block) {
                commit.status.state = RevealState::Replaced;
            } else if block > commit.present_at && commit.absent_at.is_none_or(|(known, _)| block < known) {
                commit.absent_at = Some((block, clock));
            }
        }
        self.commits.drain(..self.commits.len().saturating_sub(COMMITS_MAX));
    }

    /// Records the result of [`Read::Reveals`]. `None` means that the number of reveals could not be determined.
    pub(super) fn settle(&mut self, block: u64, reveals: Option<usize>) {
        let mut due = Vec::new();
        for commit in self.commits.iter_mut().filter(|commit| commit.is_open()) {
            let Some((_, clock)) = commit.absent_at.filter(|(absent_at, _)| *absent_at == block) else { continue };
            if commit.present_at + 1 < block {
                // The commit may have left the queue in a block whose state has been pruned.
                if self.discarded + 1 >= block {
                    commit.status.state = RevealState::Unknown;
                }
            } else if clock.epoch > commit.epoch.saturating_add(clock.period) {
                commit.lose(expired(&commit.status, block));
            } else {
                due.push(commit);
            }
        }
        // Reveal events do not identify their commit. If there are fewer events than commits, assume that the oldest
        // commits were revealed: the applied weights are at least that recent.
        let count = due.len();
        let applied = reveals.and_then(|reveals| reveals.min(count).checked_sub(1));
        self.applied = self.applied.max(applied.map(|place| due[place].status.block));
        for commit in due {
            match reveals {
                Some(0) => {
                    commit.lose(dropped(&commit.status, block, None));
                    commit.status.rejected = true;
                    commit.cause_tries = CAUSE_TRIES;
                }
                Some(reveals) if reveals >= count => commit.status.state = RevealState::Revealed,
                _ => commit.status.state = RevealState::Unknown,
            }
        }
    }

    /// Records the result of [`Read::Causes`]. `None` means that the read failed.
    pub(super) fn explain(&mut self, block: u64, causes: Option<&[(u64, DropCause)]>) {
        for commit in self.commits.iter_mut().filter(|commit| commit.cause_tries > 0 && commit.present_at + 1 == block)
        {
            let Some(causes) = causes else {
                commit.cause_tries -= 1;
                continue;
            };
            commit.cause_tries = 0;
            if let Some((_, cause)) = causes.iter().find(|(committed_at, _)| *committed_at == commit.status.block) {
                commit.lose(dropped(&commit.status, block, Some(cause)));
                commit.status.reason = Some(cause.reason.clone());
                commit.status.rejected = cause.is_in_content();
            }
        }
    }

    /// Records that the subtensor node has pruned the state of this block.
    pub(super) fn discard(&mut self, block: u64) {
        self.discarded = self.discarded.max(block);
    }

    /// Returns whether the tracker has already searched for commits up to and including `block`.
    pub(super) fn has_scanned(&self, block: u64) -> bool {
        block <= self.scanned
    }

    pub(super) fn applied(&self) -> Option<u64> {
        self.applied
    }

    /// Returns all tracked commits, oldest first.
    pub(super) fn commits(&self) -> impl DoubleEndedIterator<Item = &CommitStatus> {
        self.commits.iter().map(|commit| &commit.status)
    }

    /// Returns the newest lost commit, unless the chain has applied newer weights.
    pub(super) fn lost(&self) -> Option<&CommitStatus> {
        self.commits().rfind(|commit| commit.state == RevealState::Lost && Some(commit.block) > self.applied)
    }

    /// Returns the newest lost commit or, failing that, a commit that is still pending well after its reveal block.
    pub(super) fn overdue(&self) -> Option<&CommitStatus> {
        let is_late = |commit: &&Commit| commit.present_at >= commit.status.reveal_block.saturating_add(OVERDUE_BLOCKS);
        self.lost().or_else(|| self.open().find(is_late).map(|commit| &commit.status))
    }

    fn open(&self) -> impl Iterator<Item = &Commit> {
        self.commits.iter().filter(|commit| commit.is_open())
    }
}

impl Commit {
    fn is_open(&self) -> bool {
        self.status.state == RevealState::Committed
    }

    fn is_due(&self, latest: Latest) -> bool {
        let first = self.status.reveal_block.saturating_add(FIRST_READ_BLOCKS);
        let again = |delay: u64| self.present_at + delay.clamp(PAUSE_BLOCKS_MIN, PAUSE_BLOCKS_MAX);
        let due_at = self.present_at.checked_sub(first).map_or(first, again);
        latest.block > self.present_at && (latest.block >= due_at || latest.tempo != self.tempo)
    }

    fn record_present(&mut self, block: u64, clock: EpochClock) {
        if block > self.present_at {
            let epochs = self.epoch.saturating_add(clock.period).saturating_sub(clock.epoch);
            self.status.reveal_block = clock.start.saturating_add(epochs.saturating_mul(clock.tempo.into()));
            (self.present_at, self.tempo) = (block, clock.tempo);
        }
    }

    fn lose(&mut self, problem: String) {
        (self.status.state, self.status.problem) = (RevealState::Lost, Some(problem));
    }
}

fn expired(commit: &CommitStatus, block: u64) -> String {
    format!(
        "the commit of block {} expired in block {block}, because the chain did not get drand round {} in the epoch of the \
         reveal: set weights again",
        commit.block, commit.reveal_round
    )
}

fn dropped(commit: &CommitStatus, block: u64, cause: Option<&DropCause>) -> String {
    let loss = format!("the chain dropped the commit of block {} in block {block}", commit.block);
    match cause {
        Some(DropCause { reason, message }) => format!("{loss} ({reason}): {message}"),
        None => format!("{loss}, and the sidecar could not find the cause: see its log, and set weights again"),
    }
}

#[cfg(test)]
mod tests;

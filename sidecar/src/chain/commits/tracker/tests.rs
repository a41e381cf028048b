use sidecar_metagraph::QueuedCommit;

use super::RevealState::{Committed, Lost, Replaced, Revealed, Unknown};
use super::*;

const TEMPO: u16 = 360;

/// A commit on a [`Chain`]: its block, the block in which it leaves the queue, and whether that is a reveal.
type Life = (u64, u64, bool);

/// A subnet whose epochs begin at multiples of the tempo, and a tracker that follows it.
struct Chain {
    lives: Vec<Life>,
    /// Number of blocks whose state the subtensor node keeps.
    history: u64,
    /// Number of reads of a cause that fail.
    failures: u8,
    tracker: Tracker,
    reads: usize,
}

impl Chain {
    fn new(lives: &[Life]) -> Self {
        Self { lives: lives.to_vec(), history: 256, failures: 0, tracker: Tracker::default(), reads: 0 }
    }

    fn queue(&self, block: u64, epoch: Option<u64>) -> CommitQueue {
        let tempo = u64::from(TEMPO);
        let waiting = self.lives.iter().filter(|(from, to, _)| (*from..*to).contains(&block));
        let commits = waiting.map(|(from, ..)| QueuedCommit { epoch: from / tempo, block: *from, round: 7 });
        let commits = commits.filter(|commit| epoch.is_none_or(|epoch| epoch == commit.epoch)).collect();
        let start = block - block % tempo;
        let clock = EpochClock { epoch: block / tempo, start, tempo: TEMPO, period: 1, commit_reveal: true };
        CommitQueue { block, clock, commits }
    }

    /// Shows the tracker a metagraph of each of these blocks, and returns the states of the commits.
    fn follow(&mut self, blocks: impl IntoIterator<Item = u64>) -> Vec<RevealState> {
        for now in blocks {
            let last_update = self.lives.iter().map(|(from, ..)| *from).filter(|from| *from <= now).max();
            let latest = Latest { block: now, tempo: TEMPO, last_update };
            while let Some(read) = self.tracker.next(latest) {
                self.reads += 1;
                assert!(self.reads < 1000, "{read:?} repeats");
                match read {
                    Read::Queue { block, .. } if block + self.history <= now => self.tracker.discard(block),
                    Read::Queue { block, epoch } => self.tracker.observe(epoch, &self.queue(block, epoch), latest),
                    Read::Causes { block, .. } if self.failures > 0 => {
                        self.failures -= 1;
                        self.tracker.explain(block, None);
                    }
                    Read::Causes { block, .. } => {
                        let cause = |from: u64| (from, DropCause { reason: from.to_string(), message: String::new() });
                        let dropped = self.lives.iter().filter(|(_, to, _)| *to == block);
                        self.tracker.explain(block, Some(&dropped.map(|(from, ..)| cause(*from)).collect::<Vec<_>>()));
                    }
                    Read::Reveals { block } => {
                        let reveals = self.lives.iter().filter(|(_, to, revealed)| *to == block && *revealed);
                        self.tracker.settle(block, Some(reveals.count()));
                    }
                }
            }
        }
        self.tracker.commits().map(|commit| commit.state).collect()
    }

    fn lost(&self) -> Option<u64> {
        self.tracker.lost().map(|commit| commit.block)
    }
}

#[test]
fn usual_commit_needs_five_reads() {
    let mut chain = Chain::new(&[(100, 365, true)]);
    assert_eq!((chain.follow(0..360), chain.reads), (vec![Committed], 1));
    assert_eq!((chain.follow(360..2000), chain.reads), (vec![Revealed], 5));
}

#[test]
fn result_is_found_for_any_end_and_any_number_of_skipped_blocks() {
    for (end, revealed) in (350..720).flat_map(|end| [(end, true), (end, false)]) {
        for step in [1, 7, 50, 150] {
            let mut chain = Chain::new(&[(100, end, revealed)]);
            let expected = if revealed { Revealed } else { Lost };
            assert_eq!(chain.follow((0..1000).step_by(step)), [expected], "end {end}, step {step}");
            assert!(chain.reads <= 24, "end {end}, step {step}: {}", chain.reads);
        }
    }
}

#[test]
fn commit_in_the_first_block_of_an_epoch_is_revealed_one_epoch_later() {
    let mut chain = Chain::new(&[(360, 720, true)]);
    assert_eq!(chain.follow(0..720), [Committed]);
    assert_eq!((chain.tracker.commits[0].status.reveal_block, chain.tracker.overdue()), (720, None));
    assert_eq!(chain.follow(720..730), [Revealed]);
}

#[test]
fn commit_stays_lost_until_newer_weights_are_applied() {
    let mut chain = Chain::new(&[(100, 365, false), (500, 725, true)]);
    assert_eq!((chain.follow(0..720), chain.lost()), (vec![Lost, Committed], Some(100)));
    assert_eq!((chain.follow(720..730), chain.lost()), (vec![Lost, Revealed], None));
    assert_eq!(chain.tracker.commits().map(|commit| commit.rejected).collect::<Vec<_>>(), [true, false]);

    // Weights without a commit are in no queue.
    let mut chain = Chain::new(&[(100, 365, false), (500, 500, false)]);
    assert_eq!((chain.follow(0..501), chain.lost(), chain.tracker.applied()), (vec![Lost], None, Some(500)));
}

#[test]
fn expired_commit_does_not_get_the_event_of_the_next_one() {
    let mut chain = Chain::new(&[(100, 720, false), (360, 720, true)]);
    chain.follow(0..400);
    assert_eq!(chain.tracker.overdue().map(|commit| commit.reveal_block), Some(360));
    assert_eq!((chain.follow(400..800), chain.lost()), (vec![Lost, Revealed], None));
    assert!(chain.tracker.commits[0].status.problem.as_ref().unwrap().contains("drand round 7"));
    assert!(!chain.tracker.commits[0].status.rejected);
}

#[test]
fn commits_of_one_epoch_share_their_events() {
    for (revealed, expected) in [([true, true], Revealed), ([false, false], Lost), ([false, true], Unknown)] {
        let mut chain = Chain::new(&[(100, 365, revealed[0]), (200, 365, revealed[1])]);
        assert_eq!(chain.follow(0..400), [expected; 2]);
        assert_eq!(chain.lost().is_some(), expected == Lost);
    }
}

#[test]
fn replaced_commit_is_not_lost() {
    for step in [1, 250] {
        let mut chain = Chain::new(&[(100, 200, false), (200, 365, true), (400, 725, true)]);
        assert_eq!(chain.follow((150..=400).step_by(step)), [Replaced, Revealed, Committed], "step {step}");
    }
}

#[test]
fn restart_finds_what_the_node_still_has_and_guesses_nothing() {
    assert_eq!(Chain::new(&[(300, 365, false)]).follow([400]), [Lost]);
    assert_eq!(Chain::new(&[(300, 365, true)]).follow([400]), [Revealed]);
    assert_eq!(Chain::new(&[(10, 365, false)]).follow(300..400), [Lost]);
    let mut chain = Chain::new(&[(10, 365, true)]);
    assert_eq!((chain.follow(400..800), chain.tracker.applied(), chain.reads), (vec![], None, 2));
    // An outage that is longer than the subtensor node's history.
    assert_eq!(Chain::new(&[(100, 365, true)]).follow([100, 700]), [Unknown]);
}

#[test]
fn each_dropped_commit_gets_its_own_cause_and_stays_lost_without_one() {
    for (failures, expected) in [(CAUSE_TRIES - 1, [Some("100"), Some("200")]), (CAUSE_TRIES, [None; 2])] {
        let mut chain = Chain { failures, ..Chain::new(&[(100, 365, false), (200, 365, false)]) };
        assert_eq!(chain.follow(0..400), [Lost; 2]);
        assert_eq!(chain.tracker.commits().map(|commit| commit.reason.as_deref()).collect::<Vec<_>>(), expected);
    }
}

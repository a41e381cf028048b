//! Tracks the hotkey's timelocked weight commits until the chain reveals or drops them.
//!
//! All information comes from the chain rather than the journal. Commits that the subnet's code makes with a wallet are
//! therefore tracked too, and nothing has to be stored across restarts. The chain is only queried when a commit is due.

mod tracker;

use sidecar_metagraph::{ChainError, Committer, Head, Reads, with_purpose};
use sidecar_util::http::{CommitStatus, MechanismStatus, RevealState, SubmissionBody, SubmissionState};
use sidecar_util::{BlockHash, Metagraph, NetUid, Neuron};
use tokio::sync::watch;
use tracing::{debug, warn};

use self::tracker::{Latest, Read, Tracker};
use super::node_status::{NodeStatus, is_recent, next_weights_block};
use crate::subnet::Subnet;

/// The `purpose` under which the metrics count the RPC calls that track weight commits.
const PURPOSE: &str = "commits";

/// Maximum number of chain reads per mechanism for each new metagraph. Remaining reads wait for the next metagraph,
/// which arrives later if the endpoint is busy.
const READS_MAX: usize = 6;

/// The hotkey's timelocked weight commits, tracked separately for each mechanism.
#[derive(Debug, Clone, Default)]
pub(crate) struct Commits {
    /// Identifies the neuron that made the commits: genesis hash, netuid and registration block.
    neuron: Option<(Option<BlockHash>, NetUid, u64)>,
    /// One entry per mechanism: the block of the neuron's last weights update, and the tracker of its commits.
    trackers: Vec<(u64, Tracker)>,
}

impl Commits {
    /// Returns the state of this validator or miner in each mechanism.
    pub(crate) fn mechanisms(&self, metagraph: &Metagraph, own: &Neuron) -> Vec<MechanismStatus> {
        let all = metagraph.mechanisms_of(own).map(|values| {
            let tracker = self.tracker(values.mechanism);
            MechanismStatus {
                mechanism: values.mechanism,
                weights_age_blocks: values.has_set_weights.then(|| metagraph.block.saturating_sub(values.last_update)),
                next_weights_block: next_weights_block(metagraph, values.last_update),
                incentive: values.incentive,
                applied_block: tracker.and_then(Tracker::applied),
                last_commit: tracker.and_then(|tracker| tracker.commits().next_back().cloned()),
                lost_commit: tracker.and_then(|tracker| tracker.lost().cloned()),
            }
        });
        all.collect()
    }

    /// Returns the earliest block after `block` in which a pending commit is due to be revealed.
    pub(super) fn next_reveal_block(&self, block: u64) -> Option<u64> {
        let commits = self.trackers.iter().flat_map(|(_, tracker)| tracker.commits());
        let open = commits.filter(|commit| commit.state == RevealState::Committed);
        open.map(|commit| commit.reveal_block).filter(|reveal| *reveal > block).min()
    }

    /// Returns the latest reveal block among the mechanisms' lost or overdue commits.
    pub(super) fn overdue_reveal_block(&self) -> Option<u64> {
        self.trackers.iter().filter_map(|(_, tracker)| Some(tracker.overdue()?.reveal_block)).max()
    }

    /// Fills in the reveal state of a submission, if it is a timelocked commit that has been included in a block.
    pub(crate) fn describe(&self, body: &mut SubmissionBody, mechanism: u8, tempo: Option<u16>) {
        let is_included = matches!(body.state, SubmissionState::Included | SubmissionState::Finalized);
        let is_timelocked = body.call.starts_with("commit_timelocked_") || body.call.starts_with("commit_crv3_");
        if !is_included || !is_timelocked {
            return;
        }
        let Some(block) = body.block else { return };
        let Some((last_update, tracker)) = self.trackers.get(usize::from(mechanism)) else {
            body.reveal_state = Some(RevealState::Unknown);
            return;
        };
        if let Some(commit) = tracker.commits().find(|commit| commit.block == block) {
            let CommitStatus { reveal_block, reveal_round, state, problem, .. } = commit.clone();
            (body.reveal_block, body.reveal_round) = (Some(reveal_block), Some(reveal_round));
            (body.reveal_state, body.reveal_problem) = (Some(state), problem);
            return;
        }
        let is_new = block >= *last_update && !tracker.has_scanned(block);
        body.reveal_state = Some(if is_new { RevealState::Committed } else { RevealState::Unknown });
        // The submission has the reveal block that was expected at signing. If the commit was included too late for
        // that epoch, it is revealed in a later one.
        if let Some((expected, tempo)) = body.reveal_block.zip(tempo.filter(|tempo| *tempo > 0)) {
            let missed = block.checked_sub(expected).map_or(0, |delay| delay / u64::from(tempo) + 1);
            body.reveal_block = Some(expected + missed * u64::from(tempo));
        }
    }

    fn tracker(&self, mechanism: u8) -> Option<&Tracker> {
        self.trackers.get(usize::from(mechanism)).map(|(_, tracker)| tracker)
    }

    /// Forgets the commits of another neuron, of removed mechanisms, and of a development chain that has restarted.
    fn align(&mut self, genesis_hash: Option<BlockHash>, metagraph: &Metagraph, own: Option<&Neuron>) {
        let neuron = own.map(|own| (genesis_hash, metagraph.netuid, own.registered_at));
        if self.neuron != neuron {
            *self = Self { neuron, trackers: Vec::new() };
        }
        let Some(own) = own else { return };
        self.trackers.resize_with(metagraph.mechanism_count(), Default::default);
        for ((last_update, tracker), values) in self.trackers.iter_mut().zip(metagraph.mechanisms_of(own)) {
            if values.last_update < *last_update {
                *tracker = Tracker::default();
            }
            *last_update = values.last_update;
        }
    }
}

/// Keeps the weight commits in the status `node` up to date, until the chain querier stops.
pub(super) async fn follow(subnet: &Subnet, node: &watch::Sender<NodeStatus>) {
    let mut chain = subnet.chain.watch();
    let (mut commits, mut failed_at) = (Commits::default(), None);
    loop {
        let view = chain.borrow_and_update().clone();
        if let Some(metagraph) = view.metagraph.as_ref().filter(|_| view.is_synced()) {
            let own = metagraph.by_hotkey(&subnet.hotkey);
            commits.align(view.genesis_hash, metagraph, own);
            let head = Head { number: metagraph.block, hash: metagraph.block_hash };
            let mechanisms = own.into_iter().flat_map(|own| metagraph.mechanisms_of(own));
            for ((_, tracker), values) in commits.trackers.iter_mut().zip(mechanisms) {
                if failed_at.is_some_and(|block| is_recent(block, head.number)) {
                    break;
                }
                let committer =
                    Committer { netuid: metagraph.netuid, mechanism: values.mechanism, hotkey: subnet.hotkey };
                let last_update = values.has_set_weights.then_some(values.last_update);
                let latest = Latest { block: head.number, tempo: metagraph.tempo, last_update };
                let reading = advance(tracker, subnet.chain.reads(), committer, latest, head);
                if let Err(error) = with_purpose(PURPOSE, reading).await {
                    warn!(error = error.chain(), "cannot follow the commits of weights");
                    failed_at = Some(head.number);
                }
            }
            node.send_modify(|node| node.commits.clone_from(&commits));
        }
        if chain.changed().await.is_err() {
            return;
        }
    }
}

/// Performs the chain reads that `tracker` requests, and passes it the results.
async fn advance(
    tracker: &mut Tracker,
    reads: &Reads,
    committer: Committer,
    latest: Latest,
    head: Head,
) -> Result<(), ChainError> {
    for count in 0.. {
        match tracker.next(latest) {
            None => break,
            // Read the cause without waiting for the next metagraph, because the operator acts on a lost commit
            // immediately.
            Some(Read::Causes { block, epoch }) => {
                let causes = reads.drop_causes(committer, epoch, block).await;
                tracker.explain(block, causes.as_deref().ok());
                if let Some(lost) = tracker.lost() {
                    warn!(mechanism = committer.mechanism, problem = lost.problem, "committed weights are lost");
                }
                causes?;
            }
            Some(_) if count >= READS_MAX => break,
            Some(Read::Queue { block, epoch }) => match reads.commit_queue(committer, epoch, block, head).await {
                Ok(queue) => tracker.observe(epoch, &queue, latest),
                Err(error) if error.is_state_discarded() && block < head.number => tracker.discard(block),
                Err(error) => return Err(error),
            },
            Some(Read::Reveals { block }) => {
                let reveals = match reads.reveals(committer, block).await {
                    Ok(reveals) => Some(reveals),
                    // Another try would have the same result.
                    Err(
                        error @ (ChainError::StateDiscarded { .. }
                        | ChainError::Unsupported { .. }
                        | ChainError::Decode { .. }),
                    ) => {
                        debug!(block, error = error.chain(), "the result of a commit is unknown");
                        None
                    }
                    Err(error) => return Err(error),
                };
                let before = tracker.lost().map(|lost| lost.block);
                tracker.settle(block, reveals);
                // A rejected commit is logged later, once its cause has been read.
                if let Some(lost) = tracker.lost().filter(|lost| Some(lost.block) != before && !lost.rejected) {
                    warn!(mechanism = committer.mechanism, problem = lost.problem, "committed weights are lost");
                }
            }
        }
    }
    Ok(())
}

//! Values for `GET /v1/status` and `/metrics` that need a request to the chain or to the submitter.
//!
//! A task reads them after new blocks, so that both are answered from memory, also while the chain is down.

use std::collections::BTreeMap;
use std::sync::Arc;

use sidecar_metagraph::At;
use sidecar_metagraph::extrinsics::Submission;
use sidecar_util::http::{LimitsStatus, SnapshotsStatus, SubmissionState, SubmissionsStatus};
use sidecar_util::{Metagraph, Neuron, Tao};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::reads::ChainReads;
use crate::signer::Signer;
use crate::subnet::Subnet;

/// Blocks between two reads of the balance, or of weights that the chain has not revealed: five minutes on the public chain. Public
/// endpoints allow one call per second.
const READ_BLOCKS: u64 = 25;

/// Blocks after which a reveal is overdue. The chain reveals weights when it has the signature of the drand beacon, which can be
/// some blocks late.
const REVEAL_BLOCKS: u64 = 10;

/// Reason of a submission whose fee the account cannot pay.
const FEE_UNPAID: &str = "Payment";

/// Values of this node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeStatus {
    fee_balance: Option<Tao>,
    /// `None` until the submitter has started.
    pub(crate) submissions: Option<SubmissionsStatus>,
    /// Kept current by [`crate::store::snapshots::run`].
    pub(crate) snapshots: Option<SnapshotsStatus>,
}

impl NodeStatus {
    /// The limits for this node, whose neuron is `own`.
    pub(crate) fn limits(&self, metagraph: &Metagraph, own: Option<&Neuron>) -> LimitsStatus {
        let limits = metagraph.limits;
        // Block 0 stands for never, and then there is no limit.
        let next = |last: u64| if last == 0 { 0 } else { last.saturating_add(limits.weights_rate_limit) };
        LimitsStatus {
            next_weights_block: own.map(|own| next(own.last_update)),
            activity_cutoff_blocks: limits.activity_cutoff,
            fee_balance: self.fee_balance,
        }
    }
}

/// Keeps the status current until `stop`.
pub(crate) async fn run(
    subnet: Arc<Subnet>,
    signer: Arc<Signer>,
    reads: Arc<dyn ChainReads>,
    node: watch::Sender<NodeStatus>,
    stop: CancellationToken,
) {
    // Cancelling a read has no effect on others.
    stop.run_until_cancelled(Box::pin(follow(&subnet, &signer, &*reads, &node))).await;
}

async fn follow(subnet: &Subnet, signer: &Signer, reads: &dyn ChainReads, node: &watch::Sender<NodeStatus>) {
    let mut chain = subnet.chain.watch();
    // Block and last update of the neuron at the last read of the balance.
    let mut read_at: Option<(u64, u64)> = None;
    let (mut known, mut reveals) = (None, Reveals::default());
    loop {
        let view = chain.borrow_and_update().clone();
        let metagraph = view.metagraph.as_ref().filter(|_| view.is_synced());
        let own = metagraph.and_then(|metagraph| metagraph.by_hotkey(&subnet.hotkey).map(|own| (&**metagraph, own)));
        if let Some((metagraph, own)) = own
            && read_at.is_none_or(|(block, update)| update != own.last_update || !is_recent(block, metagraph.block))
            && let Ok(balance) = reads.balance(signer.payer(Some(own.coldkey)), None).await
        {
            read_at = Some((metagraph.block, own.last_update));
            node.send_modify(|node| node.fee_balance = Some(balance.free));
        }
        if let Ok(submissions) = signer.submissions().await {
            count_results(subnet, &mut known, &submissions);
            let block = view.metagraph.as_ref().map_or(0, |metagraph| metagraph.block);
            if let Some((metagraph, own)) = own {
                reveals.check(subnet, &submissions, metagraph, own).await;
            }
            let summary = SubmissionsStatus { overdue_reveal_block: reveals.overdue, ..summary(&submissions, block) };
            node.send_modify(|node| node.submissions = Some(summary));
        }
        if chain.changed().await.is_err() {
            return;
        }
    }
}

/// Whether a value of block `read` is recent enough. A development chain can restart at block 0.
fn is_recent(read: u64, now: u64) -> bool {
    (read..read + READ_BLOCKS).contains(&now)
}

/// Checks that the chain reveals committed weights. A commit that is not revealed in its epoch is lost.
#[derive(Debug, Default)]
struct Reveals {
    /// Block at which the last due reveal should have happened, if it did not.
    overdue: Option<u64>,
    /// Key of the last checked submission, and block of the check.
    checked: Option<(String, u64)>,
}

impl Reveals {
    async fn check(&mut self, subnet: &Subnet, submissions: &[Submission], metagraph: &Metagraph, own: &Neuron) {
        let Some((submission, reveal_block)) = last_due(submissions, metagraph.block) else {
            self.overdue = None;
            return;
        };
        let checked = self.checked.as_ref().filter(|(key, _)| *key == submission.key);
        let is_done = |(_, block): &(String, u64)| self.overdue.is_none() || is_recent(*block, metagraph.block);
        let Some(committed) = submission.committed.as_ref().filter(|_| !checked.is_some_and(is_done)) else { return };
        let mechanism = committed.mecid.unwrap_or_default();
        let row = subnet.chain.reads().weights_of(committed.netuid, mechanism, own.uid, At::Head).await;
        let Ok(row) = row.inspect_err(|error| debug!(?error, "cannot read the revealed weights")) else { return };
        let on_chain: BTreeMap<u16, u16> = row.value.targets.iter().map(|(uid, value)| (uid.0, *value)).collect();
        let expected: BTreeMap<u16, u16> =
            committed.uids.iter().copied().zip(committed.values.iter().copied()).collect();
        self.overdue = (on_chain != expected).then_some(reveal_block);
        self.checked = Some((submission.key.clone(), metagraph.block));
    }
}

/// The last submission that the chain should have revealed, and the block of the reveal.
fn last_due(submissions: &[Submission], block: u64) -> Option<(&Submission, u64)> {
    let committed = submissions.iter().filter(|one| one.state == SubmissionState::Finalized);
    let reveals = committed.filter_map(|one| Some((one, one.reveal?.block)));
    reveals.filter(|(_, reveal)| reveal + REVEAL_BLOCKS <= block).max_by_key(|(one, reveal)| (*reveal, one.made_at_s))
}

fn is_open(state: SubmissionState) -> bool {
    matches!(state, SubmissionState::Queued | SubmissionState::Sent | SubmissionState::Included)
}

/// Counts submissions that have got their result since the last call. Results of an earlier process do not count.
fn count_results(subnet: &Subnet, known: &mut Option<BTreeMap<String, SubmissionState>>, submissions: &[Submission]) {
    let states: BTreeMap<_, _> = submissions.iter().map(|one| (one.key.clone(), one.state)).collect();
    if let Some(known) = known {
        for one in submissions.iter().filter(|one| !is_open(one.state) && known.get(&one.key) != Some(&one.state)) {
            subnet.metrics.submission(&one.call, one.state);
        }
    }
    *known = Some(states);
}

fn summary(submissions: &[Submission], block: u64) -> SubmissionsStatus {
    let open = submissions.iter().filter(|one| is_open(one.state));
    let reveals = submissions.iter().filter(|one| one.receipt.is_some()).filter_map(|one| one.reveal);
    SubmissionsStatus {
        open: open.clone().count(),
        open_since_s: open.map(|one| one.made_at_s).min(),
        next_reveal_block: reveals.map(|reveal| reveal.block).filter(|at| *at > block).min(),
        overdue_reveal_block: None,
        fee_unpaid: submissions
            .iter()
            .filter(|one| !is_open(one.state))
            .max_by_key(|one| one.made_at_s)
            .is_some_and(|last| last.problem.as_ref().is_some_and(|(reason, _)| reason == FEE_UNPAID)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_open_submission_and_next_reveal_are_reported() {
        let all = [
            submission(SubmissionState::Finalized, 1, None),
            submission(SubmissionState::Sent, 5, Some(90)),
            submission(SubmissionState::Queued, 9, None),
        ];
        // Nothing is revealed that no block contains.
        let expected = SubmissionsStatus { open: 2, open_since_s: Some(5), ..SubmissionsStatus::default() };
        assert_eq!(summary(&all, 10), expected);
    }
    fn submission(state: SubmissionState, made_at_s: u64, reveal_block: Option<u64>) -> Submission {
        Submission {
            key: made_at_s.to_string(),
            state,
            call: "set_weights".to_owned(),
            extrinsic_hash: None,
            receipt: None,
            block: None,
            reveal: reveal_block.map(|block| sidecar_metagraph::extrinsics::Reveal { block, round: 1 }),
            committed: None,
            problem: None,
            made_at_s,
        }
    }

    #[test]
    fn an_unpaid_fee_is_reported_until_a_later_submission_succeeds() {
        let problem = Some((FEE_UNPAID.to_owned(), "the account cannot pay the fee".to_owned()));
        let unpaid = Submission { problem, ..submission(SubmissionState::Failed, 2, None) };
        let first = submission(SubmissionState::Finalized, 1, None);
        assert!(summary(&[first.clone(), unpaid.clone()], 10).fee_unpaid);
        assert!(summary(&[unpaid.clone(), submission(SubmissionState::Queued, 3, None)], 10).fee_unpaid);
        assert!(!summary(&[unpaid, submission(SubmissionState::Finalized, 3, None)], 10).fee_unpaid);
    }

    #[test]
    fn only_final_commits_are_revealed_and_the_last_one_counts() {
        let all = [
            submission(SubmissionState::Finalized, 1, Some(50)),
            submission(SubmissionState::Finalized, 2, Some(90)),
            submission(SubmissionState::Failed, 3, Some(95)),
            submission(SubmissionState::Finalized, 4, Some(130)),
        ];
        let due = |block| last_due(&all, block).map(|(_, reveal)| reveal);
        assert_eq!((due(59), due(60), due(99), due(139), due(140)), (None, Some(50), Some(50), Some(90), Some(130)));
    }
}

//! Polls the status values of this validator or miner that require a request to the chain or the submitter.
//!
//! A task reads them after new blocks, so that `GET /v1/status` and `/metrics` are served from memory, even while the
//! chain is down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sidecar_metagraph::extrinsics::Submission;
use sidecar_signer::Signer;
use sidecar_util::chain::is_weights_call;
use sidecar_util::http::{
    CheckpointStatus, LimitsStatus, MechanismStatus, SnapshotsStatus, SubmissionState, SubmissionsStatus,
};
use sidecar_util::{Metagraph, Neuron, Tao};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::commits::{self, Commits};
use super::reads::ChainReads;
use crate::subnet::Subnet;

/// Number of blocks (five minutes on the public chain) before a rarely changing value is read again, or a failed read
/// is retried. Public endpoints allow only one call per second.
const READ_BLOCKS: u64 = 25;

/// Number of blocks (one hour) between reads of the hotkey's own balance, which is only needed for a warning.
const FUNDS_BLOCKS: u64 = 300;

/// Maximum interval between polls of the submissions, which can also change in blocks for which no metagraph is read.
const SUBMISSIONS_INTERVAL: Duration = Duration::from_secs(12);

/// The failure reason of a submission whose fee the account cannot pay.
const FEE_UNPAID: &str = "Payment";

/// The polled status of this validator or miner.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeStatus {
    fee_balance: Option<Tao>,
    hotkey_balance: Option<Tao>,
    funds_warning: Option<String>,
    /// A summary of the submissions, or `None` until the submitter has started.
    submissions: Option<SubmissionsStatus>,
    /// The mechanism and block of all weights that this sidecar has recently set, committed or revealed.
    own_weights: BTreeSet<(u8, u64)>,
    /// Why the sidecar cannot set weights on the chain's current runtime, if it cannot.
    unsupported: Option<String>,
    pub(crate) commits: Commits,
    /// The status of the store's snapshots, kept up to date by [`crate::store::snapshots::run`].
    pub(crate) snapshots: Option<SnapshotsStatus>,
    /// The last checkpoint status that the `state save` command reported.
    pub(crate) checkpoint: Option<CheckpointStatus>,
    /// For a standby, whether it has caught up with the group. Kept current by [`crate::standby::run`].
    pub(crate) standby: Option<bool>,
}

impl NodeStatus {
    /// Returns the chain's limits for this validator or miner, whose neuron is `own`.
    pub(crate) fn limits(&self, metagraph: &Metagraph, own: Option<&Neuron>) -> LimitsStatus {
        LimitsStatus {
            next_weights_block: own.map(|own| next_weights_block(metagraph, own.last_update)),
            activity_cutoff_blocks: metagraph.limits.activity_cutoff,
            fee_balance: self.fee_balance,
            hotkey_balance: self.hotkey_balance,
            funds_warning: self.funds_warning.clone(),
        }
    }

    /// Returns the state of this validator or miner in each mechanism.
    ///
    /// The chain does not say which process set a hotkey's weights. Once this sidecar has sent weights, only its own
    /// count as applied, so that those of a second signer cannot prove that its validator works.
    pub(crate) fn mechanisms(&self, metagraph: &Metagraph, own: &Neuron) -> Vec<MechanismStatus> {
        let mut all = self.commits.mechanisms(metagraph, own);
        for MechanismStatus { mechanism, applied_block, .. } in &mut all {
            if self.own_weights.iter().any(|(own, _)| own == mechanism) {
                applied_block.take_if(|block| !self.own_weights.contains(&(*mechanism, *block)));
            }
        }
        all
    }

    /// Returns the submissions and weight commits of this validator or miner, or `None` until the submitter has
    /// started.
    pub(crate) fn submissions(&self, metagraph: Option<&Metagraph>) -> Option<SubmissionsStatus> {
        Some(SubmissionsStatus {
            next_reveal_block: metagraph.and_then(|metagraph| self.commits.next_reveal_block(metagraph.block)),
            overdue_reveal_block: self.commits.overdue_reveal_block(),
            unsupported: self.unsupported.clone(),
            ..self.submissions.clone()?
        })
    }
}

/// Returns the first block in which the chain accepts new weights, given the block of the last update.
pub(super) fn next_weights_block(metagraph: &Metagraph, last_update: u64) -> u64 {
    // Zero means that weights have never been set, so no rate limit applies.
    if last_update == 0 { 0 } else { last_update.saturating_add(metagraph.limits.weights_rate_limit) }
}

/// Keeps the status current until `stop`.
pub(crate) async fn run(
    subnet: Arc<Subnet>,
    signer: Arc<Signer>,
    reads: Arc<dyn ChainReads>,
    node: watch::Sender<NodeStatus>,
    stop: CancellationToken,
) {
    let following = async {
        tokio::join!(
            follow(&subnet, &signer, &*reads, &node),
            follow_funds(&subnet, &signer, &node),
            commits::follow(&subnet, &node),
            follow_runtime(&subnet, &node)
        )
    };
    // Cancelling a read has no effect on others.
    stop.run_until_cancelled(Box::pin(following)).await;
}

async fn follow(subnet: &Subnet, signer: &Signer, reads: &dyn ChainReads, node: &watch::Sender<NodeStatus>) {
    let mut chain = subnet.chain.watch();
    // The block at which the balance was last read, and the neuron's last weights update at that time.
    let mut read_at: Option<(u64, Option<u64>)> = None;
    let mut known = None;
    loop {
        let view = chain.borrow_and_update().clone();
        if let Some(metagraph) = view.metagraph.as_ref().filter(|_| view.is_synced())
            && let Some(own) = metagraph.by_hotkey(&subnet.hotkey)
            && let last_update = metagraph.mechanisms_of(own).map(|values| values.last_update).max()
            && read_at.is_none_or(|(block, update)| update != last_update || !is_recent(block, metagraph.block))
            && let Ok(balance) = reads.balance(signer.payer(Some(own.coldkey)), None).await
        {
            read_at = Some((metagraph.block, last_update));
            node.send_modify(|node| node.fee_balance = Some(balance.free));
        }
        if let Ok(submissions) = signer.submissions().await {
            count_results(subnet, &mut known, &submissions);
            let weights = submissions.iter().filter(|one| is_weights_call(&one.call) && is_sent(one));
            node.send_modify(|node| {
                node.submissions = Some(summary(&submissions));
                node.own_weights = weights.filter_map(|one| Some((one.mechanism, one.block?))).collect();
            });
        }
        if let Ok(Err(_ended)) = timeout(SUBMISSIONS_INTERVAL, chain.changed()).await {
            return;
        }
    }
}

async fn follow_funds(subnet: &Subnet, signer: &Signer, node: &watch::Sender<NodeStatus>) {
    let mut chain = subnet.chain.watch();
    let mut read_at = None;
    loop {
        let view = chain.borrow_and_update().clone();
        if let Some(metagraph) = view.metagraph.as_ref().filter(|_| view.is_synced())
            && metagraph.by_hotkey(&subnet.hotkey).is_some()
        {
            // Check more often while there is a warning, so that it clears soon after the user fixes the cause.
            let interval = if node.borrow().funds_warning.is_some() { READ_BLOCKS } else { FUNDS_BLOCKS };
            let mut balance = node.borrow().hotkey_balance;
            if read_at.is_none_or(|block| metagraph.block.abs_diff(block) >= interval)
                && let Some(read) = signer.read_funds().await
            {
                read_at = Some(metagraph.block);
                balance = Some(read.free);
            }
            let warning = signer.funds_warning();
            node.send_modify(|node| {
                node.hotkey_balance = balance;
                node.funds_warning = warning;
            });
        }
        if chain.changed().await.is_err() {
            return;
        }
    }
}

/// Checks that the chain's runtime has the storage entries and APIs needed to set weights. The check is repeated even
/// without a runtime upgrade, because a subnet can switch to commit-reveal.
async fn follow_runtime(subnet: &Subnet, node: &watch::Sender<NodeStatus>) {
    let mut chain = subnet.chain.watch();
    // Block and runtime of the last check.
    let mut checked: Option<(u64, u32)> = None;
    loop {
        let view = chain.borrow_and_update().clone();
        if let Some((metagraph, spec)) = view.metagraph.as_ref().zip(view.spec_version).filter(|_| view.is_synced())
            && checked.is_none_or(|(block, checked)| checked != spec || !is_recent(block, metagraph.block))
            && let Ok(missing) = subnet.chain.reads().missing_for_weights(metagraph.netuid).await
        {
            checked = Some((metagraph.block, spec));
            let problem = missing.map(|name| {
                format!(
                    "the chain's runtime (spec version {spec}) has no {name}, so the sidecar cannot set weights: upgrade \
                     Mycelium to a version that supports this runtime"
                )
            });
            if problem.is_some() && problem != node.borrow().unsupported {
                warn!(problem, "the runtime is not supported");
            }
            node.send_modify(|node| node.unsupported = problem);
        }
        if chain.changed().await.is_err() {
            return;
        }
    }
}

/// Returns whether a value that was read at block `read` is still fresh at block `now`. A value from a later block is
/// stale, because a development chain can restart at block 0.
pub(super) fn is_recent(read: u64, now: u64) -> bool {
    (read..read + READ_BLOCKS).contains(&now)
}

fn is_open(state: SubmissionState) -> bool {
    matches!(state, SubmissionState::Queued | SubmissionState::Sent | SubmissionState::Included)
}

fn is_sent(submission: &Submission) -> bool {
    matches!(submission.state, SubmissionState::Included | SubmissionState::Finalized)
}

/// Updates the metrics for submissions that have finished since the last call. The first call counts nothing, so
/// results from an earlier process are ignored.
fn count_results(subnet: &Subnet, known: &mut Option<BTreeMap<String, SubmissionState>>, submissions: &[Submission]) {
    let states: BTreeMap<_, _> = submissions.iter().map(|one| (one.key.clone(), one.state)).collect();
    if let Some(known) = known {
        for one in submissions.iter().filter(|one| !is_open(one.state) && known.get(&one.key) != Some(&one.state)) {
            subnet.metrics.submission(&one.call, one.state);
        }
    }
    *known = Some(states);
}

fn summary(submissions: &[Submission]) -> SubmissionsStatus {
    let open = submissions.iter().filter(|one| is_open(one.state));
    let weights = submissions.iter().filter(|one| is_weights_call(&one.call));
    let is_refused =
        |one: &&Submission| one.problem.as_ref().is_some_and(|(reason, _)| reason == "IncorrectWeightVersionKey");
    let last = weights.clone().filter(|one| is_sent(one) || is_refused(one)).max_by_key(|one| one.made_at_s);
    let mechanisms: BTreeSet<u8> = weights.clone().map(|one| one.mechanism).collect();
    let newest = weights.filter(|one| is_sent(one)).filter_map(|one| Some((one.block?, one.made_at_s))).max();
    SubmissionsStatus {
        weights_block: Some(newest.map_or(0, |(block, _)| block)),
        weights_mechanisms: Some(mechanisms.into_iter().collect()),
        weights_requested_s: newest.map(|(_, time_s)| time_s),
        version_refused_s: last.filter(is_refused).map(|one| one.made_at_s),
        open: open.clone().count(),
        open_since_s: open.map(|one| one.made_at_s).min(),
        fee_unpaid: submissions
            .iter()
            .filter(|one| !is_open(one.state))
            .max_by_key(|one| one.made_at_s)
            .is_some_and(|last| last.problem.as_ref().is_some_and(|(reason, _)| reason == FEE_UNPAID)),
        ..SubmissionsStatus::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_open_submission_is_reported() {
        let all = [
            submission(SubmissionState::Finalized, 1),
            submission(SubmissionState::Sent, 5),
            submission(SubmissionState::Queued, 9),
        ];
        let expected = SubmissionsStatus {
            open: 2,
            open_since_s: Some(5),
            weights_block: Some(0),
            weights_mechanisms: Some(vec![0]),
            ..SubmissionsStatus::default()
        };
        assert_eq!(summary(&all), expected);
    }

    fn submission(state: SubmissionState, made_at_s: u64) -> Submission {
        Submission {
            key: made_at_s.to_string(),
            state,
            call: "set_weights".to_owned(),
            extrinsic_hash: None,
            receipt: None,
            block: None,
            reveal: None,
            mechanism: 0,
            problem: None,
            made_at_s,
        }
    }

    #[test]
    fn own_weights_and_a_refused_version_key_are_reported() {
        let sent = |time: u64| Submission { block: Some(time * 10), ..submission(SubmissionState::Finalized, time) };
        let problem = Some(("IncorrectWeightVersionKey".to_owned(), String::new()));
        let refused = Submission { problem, state: SubmissionState::Failed, ..sent(2) };
        let axon = Submission { call: "serve_axon".into(), ..sent(3) };
        let result = |all: &[Submission]| (summary(all).weights_block, summary(all).version_refused_s);
        assert_eq!(result(&[]), (Some(0), None));
        assert_eq!(result(&[sent(1), refused.clone(), axon]), (Some(10), Some(2)));
        assert_eq!(result(&[refused, sent(4)]), (Some(40), None));
        assert_eq!(summary(&[sent(4), sent(1)]).weights_requested_s, Some(4));
    }

    #[test]
    fn an_unpaid_fee_is_reported_until_a_later_submission_succeeds() {
        let problem = Some((FEE_UNPAID.to_owned(), "the account cannot pay the fee".to_owned()));
        let unpaid = Submission { problem, ..submission(SubmissionState::Failed, 2) };
        let first = submission(SubmissionState::Finalized, 1);
        assert!(summary(&[first.clone(), unpaid.clone()]).fee_unpaid);
        assert!(summary(&[unpaid.clone(), submission(SubmissionState::Queued, 3)]).fee_unpaid);
        assert!(!summary(&[unpaid, submission(SubmissionState::Finalized, 3)]).fee_unpaid);
    }
}

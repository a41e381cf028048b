//! How long a validator may be without weights. All limits follow from the program's measured habits.
//!
//! Old weights count in full until the activity cutoff, so silence is cheap. Old code and lost scores are not.

use crds::v1alpha1::{DeadlineRule, WatchdogStatus};
use sidecar_util::Metagraph;

/// Weights this close to the start of a pod can be those of the previous pod: the operator reads final blocks only.
const IN_FLIGHT_BLOCKS: u64 = 5;

/// A block or a time, and the rule that has chosen it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadline<T> {
    pub(super) at: T,
    pub(super) rule: DeadlineRule,
}

impl<T: Ord> Deadline<T> {
    pub(super) fn or_later(self, other: Self) -> Self {
        if other.at > self.at { other } else { self }
    }
}

/// Whether weights or a commit in this block are later than those of earlier pods.
pub(super) fn is_from_this_pod(status: &WatchdogStatus, block: Option<u64>) -> bool {
    status.started_block.is_some_and(|started| block > Some(started + IN_FLIGHT_BLOCKS))
}

/// The last start of a pod for which weights in this block are its own.
pub(super) fn latest_start(block: u64) -> u64 {
    block.saturating_sub(IN_FLIGHT_BLOCKS + 1)
}

/// Blocks in which a validator can set weights once: an epoch, unless the rate limit is longer.
pub(super) fn min_interval(metagraph: &Metagraph) -> u64 {
    u64::from(metagraph.tempo).max(metagraph.limits.weights_rate_limit).max(1)
}

/// Usual number of blocks between two weights, and at least a period.
pub(crate) fn usual_interval(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    status.interval_blocks.unwrap_or(0).max(min_interval(metagraph))
}

/// A number of epochs of the spec, and half an epoch for inclusion and finality.
pub(super) fn epochs_to_blocks(metagraph: &Metagraph, epochs: u32) -> u64 {
    u64::from(epochs) * min_interval(metagraph) + min_interval(metagraph) / 2
}

/// Blocks between two weights after which the program has stopped.
pub(super) fn max_interval(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    let unmeasured = if status.interval_blocks.is_none() { metagraph.limits.activity_cutoff / 2 } else { 0 };
    unmeasured.max(usual_interval(metagraph, status) * 3 / 2)
}

/// Blocks that the pod may need before its first weights, and 0 after them. A long warm-up varies, so it gets a margin.
pub(super) fn warm_up(metagraph: &Metagraph, status: &WatchdogStatus) -> Option<u64> {
    if is_from_this_pod(status, status.newest_weights_block) {
        return Some(0);
    }
    let measured = status.warm_up_blocks?;
    Some(measured + measured.saturating_sub(usual_interval(metagraph, status)) / 2)
}

/// Blocks after which a program that works has set weights, from its start, its last weights, or the end of an outage.
pub(super) fn blocks_needed_for_weights(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    match warm_up(metagraph, status) {
        Some(warm_up) => warm_up + max_interval(metagraph, status),
        None => max_interval(metagraph, status).max(metagraph.limits.activity_cutoff / 2),
    }
}

/// The age at which weights are about to expire: the old program can still replace them, with an epoch to spare.
pub(super) fn expiring_age(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    // Many programs set weights at a fixed point of the epoch. The measured warm-up includes a part of the wait for it.
    let usual = usual_interval(metagraph, status);
    let rollback = usual.max(status.warm_up_blocks.unwrap_or(0) + usual / 2);
    metagraph.limits.activity_cutoff.saturating_sub(rollback + min_interval(metagraph))
}

/// The block at which a validator counts as hung, if it has been silent since the block `since`.
pub(super) fn restart_block(metagraph: &Metagraph, status: &WatchdogStatus, since: u64) -> Option<u64> {
    let (expiring, started) = (status.newest_weights_block? + expiring_age(metagraph, status), status.started_block?);
    // A pod that has started after the deadline is itself the restart.
    let due = if started >= expiring { started + metagraph.limits.activity_cutoff } else { expiring };
    // Until the interval is measured, the second round may take as long as the first.
    let round = if status.interval_blocks.is_none() { status.warm_up_blocks.unwrap_or(0) * 3 / 2 } else { 0 };
    Some(due.max(since + blocks_needed_for_weights(metagraph, status).max(round)))
}

/// The block after which people are told that weights are late. `last` is the block of the last weights.
pub(crate) fn weights_due(metagraph: &Metagraph, status: &WatchdogStatus, last: u64) -> u64 {
    let usual = usual_interval(metagraph, status);
    let mut due = last + 2 * usual;
    // A restart does not excuse weights that were late before it.
    if let Some(started) = status.started_block.filter(|started| *started <= due) {
        due = due.max(started + warm_up(metagraph, status).unwrap_or(0) + usual / 2);
    }
    due.min(last + metagraph.weights_age_limit())
}

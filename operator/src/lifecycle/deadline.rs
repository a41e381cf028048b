//! Calculates how long a validator may go without setting weights, based on the program's measured timing.
//!
//! Old weights count in full until the activity cutoff, so waiting costs little, unlike running old code or losing
//! scores.

use crds::v1alpha1::{DeadlineRule, WatchdogStatus};
use sidecar_util::Metagraph;

/// Weights within this many blocks of a pod's start may be from the previous pod, because the operator only reads
/// finalised blocks.
const IN_FLIGHT_BLOCKS: u64 = 5;

/// A deadline as a block or a time, with the rule that set it.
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

/// Returns whether weights or a weight commit in `block` came long enough after the running pod's start that they
/// cannot be from an earlier pod.
pub(super) fn is_from_this_pod(status: &WatchdogStatus, block: Option<u64>) -> bool {
    match (block, status.started_block) {
        (Some(block), Some(started)) => block > started + IN_FLIGHT_BLOCKS,
        _ => false,
    }
}

/// Returns the latest block at which a pod can have started for weights in `block` to count as its own.
pub(super) fn latest_start(block: u64) -> u64 {
    block.saturating_sub(IN_FLIGHT_BLOCKS + 1)
}

/// Returns the number of blocks that a validator needs to set weights once: one epoch, or the weights rate limit if
/// that is longer.
pub(super) fn min_interval(metagraph: &Metagraph) -> u64 {
    u64::from(metagraph.tempo).max(metagraph.limits.weights_rate_limit).max(1)
}

/// Returns the measured number of blocks between two weight updates, but at least `min_interval`.
pub(crate) fn usual_interval(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    status.interval_blocks.unwrap_or(0).max(min_interval(metagraph))
}

/// Converts a number of epochs from the spec to blocks, and adds half an epoch for inclusion and finality.
pub(super) fn epochs_to_blocks(metagraph: &Metagraph, epochs: u32) -> u64 {
    u64::from(epochs) * min_interval(metagraph) + min_interval(metagraph) / 2
}

/// Returns the longest normal gap between weight updates, in blocks. After a longer gap, the program counts as stopped.
pub(super) fn max_interval(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    let unmeasured = if status.interval_blocks.is_none() { metagraph.limits.activity_cutoff / 2 } else { 0 };
    unmeasured.max(usual_interval(metagraph, status) * 3 / 2)
}

/// Returns the pod's warm-up: how many blocks it may need for its first weights. This is 0 once it has set them, and
/// `None` if no warm-up has been measured. Long warm-ups vary, so they get a margin.
pub(super) fn warm_up(metagraph: &Metagraph, status: &WatchdogStatus) -> Option<u64> {
    if is_from_this_pod(status, status.newest_weights_block) {
        return Some(0);
    }
    let measured = status.warm_up_blocks?;
    Some(measured + measured.saturating_sub(usual_interval(metagraph, status)) / 2)
}

/// Returns how many blocks a working program may need to set weights, counted from its start, its last weights or the
/// end of an outage.
pub(super) fn blocks_needed_for_weights(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    match warm_up(metagraph, status) {
        Some(warm_up) => warm_up + max_interval(metagraph, status),
        None => max_interval(metagraph, status).max(metagraph.limits.activity_cutoff / 2),
    }
}

/// Returns the age in blocks at which weights are about to expire. At this age, a rollback to the old program can still
/// renew them, with one epoch to spare.
pub(super) fn expiring_age(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    // Many programs set weights at a fixed point in the epoch. The measured warm-up includes only part of the wait for
    // that point.
    let usual = usual_interval(metagraph, status);
    let rollback = usual.max(status.warm_up_blocks.unwrap_or(0) + usual / 2);
    metagraph.limits.activity_cutoff.saturating_sub(rollback + min_interval(metagraph))
}

/// Returns the block at which a validator counts as hung if it has not set weights since block `since`.
pub(super) fn restart_block(metagraph: &Metagraph, status: &WatchdogStatus, since: u64) -> Option<u64> {
    let expiring = status.newest_weights_block? + expiring_age(metagraph, status);
    let started = status.started_block?;
    // A pod that started after the deadline counts as already restarted, so it gets a full activity cutoff.
    let due = if started >= expiring { started + metagraph.limits.activity_cutoff } else { expiring };
    // Until the interval has been measured, assume that the second weights can take as long as the first.
    let round = if status.interval_blocks.is_none() { status.warm_up_blocks.unwrap_or(0) * 3 / 2 } else { 0 };
    Some(due.max(since + blocks_needed_for_weights(metagraph, status).max(round)))
}

/// Returns the block after which weights are reported as late. `last` is the block of the last weights.
pub(crate) fn weights_due(metagraph: &Metagraph, status: &WatchdogStatus, last: u64) -> u64 {
    let usual = usual_interval(metagraph, status);
    let mut due = last + 2 * usual;
    // A restart does not excuse weights that were late before it.
    if let Some(started) = status.started_block
        && started <= due
    {
        due = due.max(started + warm_up(metagraph, status).unwrap_or(0) + usual / 2);
    }
    due.min(last + metagraph.weights_age_limit())
}

//! How long a validator may be without weights. All limits follow from the program's measured habits.

use crds::v1alpha1::WatchdogStatus;
use sidecar_util::Metagraph;

/// Weights this close to the start of a pod can be those of the previous pod: the operator reads final blocks only.
const IN_FLIGHT_BLOCKS: u64 = 5;

/// Whether weights or a commit in this block are later than those of earlier pods.
pub(super) fn is_own(status: &WatchdogStatus, block: Option<u64>) -> bool {
    status.started_block.is_some_and(|started| block > Some(started + IN_FLIGHT_BLOCKS))
}

/// The last start of a pod for which weights in this block are its own.
pub(super) fn latest_start(block: u64) -> u64 {
    block.saturating_sub(IN_FLIGHT_BLOCKS + 1)
}

/// Blocks in which a validator can set weights once: an epoch, unless the rate limit is longer.
pub(super) fn period(metagraph: &Metagraph) -> u64 {
    u64::from(metagraph.tempo).max(metagraph.limits.weights_rate_limit).max(1)
}

/// Usual number of blocks between two weights, and at least a period.
pub(crate) fn usual(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    status.interval_blocks.unwrap_or(0).max(period(metagraph))
}

/// A number of epochs of the spec, and half an epoch for inclusion and finality.
pub(super) fn epochs(metagraph: &Metagraph, epochs: u32) -> u64 {
    u64::from(epochs) * period(metagraph) + period(metagraph) / 2
}

/// Blocks between two weights after which the program has stopped. With half an interval to spare, a validator that sets weights in
/// each epoch is back before it misses a second one.
pub(super) fn silence(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    let unmeasured = if status.interval_blocks.is_none() { metagraph.limits.activity_cutoff / 2 } else { 0 };
    unmeasured.max(usual(metagraph, status) * 3 / 2)
}

/// Blocks that the pod may need before its first weights, and 0 after them. A long warm-up varies, so it gets a margin.
pub(super) fn warm_up(metagraph: &Metagraph, status: &WatchdogStatus) -> Option<u64> {
    if is_own(status, status.newest_weights_block) {
        return Some(0);
    }
    let measured = status.warm_up_blocks?;
    Some(measured + measured.saturating_sub(usual(metagraph, status)) / 2)
}

/// Blocks after `since` in which a pod on trial must set weights.
///
/// Many programs set weights at a fixed point of the epoch, and their measured warm-up includes the wait for that point. So the warm-up
/// is not added to the interval, but rounded up to the next such point.
pub(super) fn trial(metagraph: &Metagraph, status: &WatchdogStatus, since: u64) -> u64 {
    let (usual, silence) = (usual(metagraph, status), silence(metagraph, status));
    let Some(warm_up) = warm_up(metagraph, status) else { return silence.max(metagraph.limits.activity_cutoff / 2) };
    let age = since.saturating_sub(status.newest_weights_block.unwrap_or(since));
    let point = (age + warm_up).saturating_sub(usual / 8).next_multiple_of(usual);
    silence.max(point.saturating_sub(age) + usual / 2)
}

/// Whether the last weights are older than the validator's habit explains.
pub(super) fn has_stopped(metagraph: &Metagraph, status: &WatchdogStatus) -> bool {
    status.newest_weights_block.is_none_or(|newest| metagraph.block > newest + silence(metagraph, status))
}

/// The block after which people are told that weights are late. `last` is the block of the last weights.
pub(crate) fn weights_due(metagraph: &Metagraph, status: &WatchdogStatus, last: u64) -> u64 {
    let usual = usual(metagraph, status);
    let mut due = last + 2 * usual;
    // A restart does not excuse weights that were late before it.
    if let Some(started) = status.started_block.filter(|started| *started <= due) {
        due = due.max(started + warm_up(metagraph, status).unwrap_or(0) + usual / 2);
    }
    due.min(last + metagraph.limits.activity_cutoff / 2)
}

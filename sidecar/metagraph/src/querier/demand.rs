//! Decides at which finalised blocks the metagraph is read. Each read counts as two calls against the endpoint's rate
//! limit.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::ChainView;

/// Maximum interval between reads, in blocks, while nobody uses the metagraph. This is three minutes on mainnet.
const IDLE_BLOCKS: u64 = 15;

/// How long the metagraph is read at every finalised block after it was last used, so that a regular client does not
/// have to wait for the chain.
const IN_USE: Duration = Duration::from_mins(2);

/// Minimum block time for skipping blocks. A faster chain is a local one, which has no rate limit to conserve.
const BLOCK_TIME_MIN: Duration = Duration::from_secs(6);

/// The time until which the metagraph is read at every finalised block. `None` means that blocks are never skipped.
#[derive(Debug, Clone, Default)]
pub(super) struct Demand(Arc<Mutex<Option<Instant>>>);

impl Demand {
    pub(super) fn allow_idle(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub(super) fn mark_used(&self) {
        if let Some(until) = &mut *self.0.lock() {
            *until = Instant::now() + IN_USE;
        }
    }

    /// Returns whether the final block `block` can be skipped, given that `read` was the last block read.
    ///
    /// All queriers for a subnet read the same blocks, so a gateway only makes their calls once. The schedule is offset
    /// by netuid, so that the calls for different subnets do not arrive together.
    pub(super) fn can_skip(&self, block: u64, read: u64, block_time: Option<Duration>, view: &ChainView) -> bool {
        let is_idle = self.0.lock().is_some_and(|until| until <= Instant::now());
        let (tempo, netuid) = view.roles().map_or((u16::MAX, 0), |metagraph| (metagraph.tempo, metagraph.netuid.0));
        // Read at least every eighth of an epoch, because the operator starts updates within that time after weights.
        let interval = u64::from(tempo / 8).clamp(1, IDLE_BLOCKS);
        let period = |block| (block + u64::from(netuid)) / interval;
        is_idle && view.is_following() && block_time >= Some(BLOCK_TIME_MIN) && period(block) == period(read)
    }
}

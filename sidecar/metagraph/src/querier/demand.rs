//! Decides at which finalised blocks the metagraph is read. Each read counts as two calls against the endpoint's rate
//! limit.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::ChainView;

/// Blocks between two reads without a reader: three minutes on the public chain.
const IDLE_BLOCKS: u64 = 15;

/// Time after a request for which each block is read, so that a regular reader does not wait for the chain.
const IN_USE: Duration = Duration::from_mins(2);

/// A chain with faster blocks is a local one, and has no limit to spare.
const BLOCK_TIME_MIN: Duration = Duration::from_secs(6);

/// The time until which each block is read. `None` means always.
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

    /// Whether nobody needs this final block after the block `read`. The queriers of one subnet read the same blocks, so a gateway
    /// makes their calls once. Other subnets read other blocks, so their calls do not arrive together.
    pub(super) fn can_skip(&self, block: u64, read: u64, block_time: Option<Duration>, view: &ChainView) -> bool {
        let is_idle = self.0.lock().is_some_and(|until| until <= Instant::now());
        let (tempo, netuid) = view.roles().map_or((u16::MAX, 0), |metagraph| (metagraph.tempo, metagraph.netuid.0));
        // The operator starts an update within an eighth of an epoch after weights.
        let interval = u64::from(tempo / 8).clamp(1, IDLE_BLOCKS);
        let period = |block| (block + u64::from(netuid)) / interval;
        is_idle && view.is_following() && block_time >= Some(BLOCK_TIME_MIN) && period(block) == period(read)
    }
}

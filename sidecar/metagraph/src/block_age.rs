//! Detects a subtensor node that is far behind its chain, for example because it is catching up after downtime.
//!
//! Such a node announces blocks just like a healthy one. However, each header contains its Aura slot, which gives the
//! time of the block, so the check does not need an RPC call. It uses the best block, because the finalised block also
//! ages while finality is stalled.
//!
//! The clock of a development chain can have any value. Before it treats an old block as a problem, the check therefore
//! asks the subtensor node whether it belongs to a network of peers.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde::Deserialize;
use subxt::config::substrate::DigestItem;
use subxt::ext::codec::Decode as _;
use tokio::sync::OnceCell;

use crate::ChainError;
use crate::rpc::{Rpc, params};
use crate::runtime::Header;

/// Maximum age of a subtensor node's best block before the node counts as behind. This is 25 blocks on mainnet, which
/// leaves room for missed slots and for an inexact clock.
pub(crate) const BLOCK_AGE_MAX: Duration = Duration::from_mins(5);

/// ID that marks the Aura consensus engine's entries in a block header.
const AURA: [u8; 4] = *b"aura";

/// Tracks the age of the best block that one connection has received.
#[derive(Debug, Default)]
pub(crate) struct BlockAge {
    /// Slot of the last best block, if its header has one.
    slot: Mutex<Option<u64>>,
    is_development_chain: OnceCell<bool>,
}

/// The response of `system_health`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Health {
    is_syncing: bool,
    should_have_peers: bool,
}

impl BlockAge {
    pub(crate) fn record(&self, best: &Header) {
        *self.slot.lock() = best.digest.logs.iter().find_map(|item| match item {
            DigestItem::PreRuntime(AURA, slot) => u64::decode(&mut slot.as_slice()).ok(),
            _ => None,
        });
    }

    /// Returns whether the best block is older than [`BLOCK_AGE_MAX`]. Always false on a development chain, or if the
    /// time of the block is unknown.
    pub(crate) async fn is_too_old(&self, rpc: &Rpc, slot_duration: Option<Duration>) -> Result<bool, ChainError> {
        let slot = *self.slot.lock();
        let Some((slot, slot_duration)) = slot.zip(slot_duration) else { return Ok(false) };
        let slot_end_ms = (u128::from(slot) + 1).saturating_mul(slot_duration.as_millis());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        if now.saturating_sub(BLOCK_AGE_MAX).as_millis() <= slot_end_ms {
            return Ok(false);
        }
        Ok(!*self.is_development_chain.get_or_try_init(|| is_development_chain(rpc)).await?)
    }
}

async fn is_development_chain(rpc: &Rpc) -> Result<bool, ChainError> {
    match rpc.call("the subtensor node's health", "system_health", params([])).await {
        Ok(Health { is_syncing, should_have_peers }) => Ok(!is_syncing && !should_have_peers),
        // Every subtensor node has `system_health`. Only proxies in front of public chains block the method.
        Err(ChainError::Rpc { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

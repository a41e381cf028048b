//! Detects an endpoint that responds but has no new finalised blocks, and finds a replacement.
//!
//! A single endpoint cannot show whether its subtensor node or the whole chain has stalled. An old block therefore only
//! triggers a comparison with the other endpoints, and the connection switches only if one of them is ahead.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use sidecar_metagraph::{At, ChainConnection, ChainError, ChainSource as _, Head, Reads, RequestLimiter};
use sidecar_transport::endpoints::is_behind;
use sidecar_util::Endpoint;

/// Number of block times without a new block that count as a stall.
const STALL_BLOCKS: u32 = 3;

/// Age of a final block, in block times, that counts as a stall. Finality takes about three.
const AGE_BLOCKS: u32 = 10;

/// An endpoint that is not in use, with its number.
pub(super) type Candidate = (usize, Endpoint, Arc<RequestLimiter>);

/// Time without a new block that counts as a stall. A chain that creates blocks on demand has none.
pub(super) fn stall_time(connection: &ChainConnection) -> Option<Duration> {
    connection.block_time().map(|time| time.saturating_mul(STALL_BLOCKS))
}

/// Whether the final block is old. This finds a node that had stalled before the connection, or that is catching up.
pub(super) async fn is_old(reads: &Reads, head: Head) -> Result<bool, ChainError> {
    let Some(block_time) = reads.connection().await?.block_time() else { return Ok(false) };
    let entries = [("Timestamp".to_owned(), "Now".to_owned(), Vec::new())];
    let values = reads.storage_values(&entries, At::Hash(head.hash)).await?.value;
    let created = Duration::from_millis(values.first().and_then(serde_json::Value::as_u64).unwrap_or_default());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(now.saturating_sub(created) > block_time.saturating_mul(AGE_BLOCKS))
}

/// Connects to all candidates, and returns the first one that is ahead of `current` on the same chain.
pub(super) async fn replacement(
    current: &ChainConnection,
    candidates: Vec<Candidate>,
) -> Option<(usize, ChainConnection)> {
    let mut comparisons = FuturesUnordered::new();
    for candidate in candidates {
        comparisons.push(if_ahead(current, candidate));
    }
    while let Some(result) = comparisons.next().await {
        if result.is_some() {
            return result;
        }
    }
    None
}

async fn if_ahead(
    current: &ChainConnection,
    (number, endpoint, limiter): Candidate,
) -> Option<(usize, ChainConnection)> {
    let other = ChainConnection::open(&endpoint, limiter).await.ok()?;
    // In this order, the time between the two reads cannot make the other one look better.
    let theirs = other.finalized_head().await.ok()?.number;
    let ours = current.finalized_head().await.ok()?.number;
    let is_ahead = other.genesis_hash() == current.genesis_hash() && is_behind(ours, theirs);
    is_ahead.then_some((number, other))
}

//! Detects when an extrinsic is dead, so that callers can stop waiting for its inclusion.
//!
//! Transaction pools replace and drop extrinsics without notice. This module therefore asks the chain's runtime, at a
//! finalised block, whether the extrinsic is dead.

use std::time::Duration;

use serde_json::json;
use sidecar_metagraph::extrinsics::Wait;
use sidecar_metagraph::{ChainConnection, ChainError, ChainSource as _, Head};
use tokio::time::{Instant, sleep, timeout_at};

use super::block_time;

/// Blocks that may be late, in addition to the time limit of the connection. Finality is usually two blocks behind.
const LATE_BLOCKS: u32 = 5;

/// SCALE encodings of `TransactionSource::External`, and of the errors `Stale`, `BadProof` and `AncientBirthBlock`.
const EXTERNAL: &str = "02";
const STALE: &str = "0x010003";
const EXPIRED: [&str; 2] = ["0x010004", "0x010005"];

/// Why a call no longer waits for its extrinsic.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WaitEnd {
    #[error(
        "another extrinsic of the account has used the nonce, so no block will include this one: sign the call again"
    )]
    Replaced,
    #[error("the extrinsic has expired or the runtime was upgraded, so no block will include it: sign the call again")]
    Expired,
    #[error(
        "a block may include the extrinsic, but the subtensor node has had no new {blocks} for {:.0} s: check the \
         node and the state of the chain before you sign the call again, or use a longer `timeout`",
        after.as_secs_f64()
    )]
    Stalled { blocks: &'static str, after: Duration },
}

/// An extrinsic, and the newest blocks before it was sent.
pub(crate) struct Watch {
    pub(crate) connection: ChainConnection,
    pub(crate) best: Head,
    pub(crate) finalized: Head,
    pub(crate) extrinsic: Vec<u8>,
}

impl Watch {
    /// Returns only if the extrinsic is dead, or if the awaited blocks have stopped for longer than `timeout`.
    pub(crate) async fn end(&self, until: Wait, timeout: Duration) -> WaitEnd {
        let pause = block_time(&self.connection);
        let after = timeout + pause * LATE_BLOCKS;
        let (mut awaited, blocks) =
            if until == Wait::Finalized { (self.finalized, "final block") } else { (self.best, "block") };
        let mut deadline = Instant::now() + after;
        loop {
            let limit = deadline;
            let check = async {
                sleep(pause).await;
                let finalized = self.connection.finalized_head().await?;
                let newest = if until == Wait::Finalized { finalized } else { self.connection.head().await? };
                if newest != awaited {
                    (awaited, deadline) = (newest, Instant::now() + after);
                }
                self.cause_of_death(finalized).await
            };
            let checked = timeout_at(limit, check).await;
            match checked {
                Ok(Ok(Some(end))) => return end,
                _ if Instant::now() >= deadline => return WaitEnd::Stalled { blocks, after },
                // The submission itself reports a lost connection.
                _ => {}
            }
        }
    }

    async fn cause_of_death(&self, finalized: Head) -> Result<Option<WaitEnd>, ChainError> {
        // An older block may precede the era of the extrinsic.
        if finalized.number <= self.best.number {
            return Ok(None);
        }
        let (extrinsic, at) = (hex::encode(&self.extrinsic), finalized.hash.to_string());
        let arguments = format!("0x{EXTERNAL}{extrinsic}{}", at.trim_start_matches("0x"));
        let validation = [json!("TaggedTransactionQueue_validate_transaction"), json!(arguments), json!(at)];
        let validity = self.connection.call("state_call", &validation).await?;
        let end = match validity.as_str() {
            Some(STALE) => WaitEnd::Replaced,
            Some(error) if EXPIRED.contains(&error) => WaitEnd::Expired,
            _ => return Ok(None),
        };
        // An extrinsic that a block has included is invalid too.
        let wanted = json!(format!("0x{extrinsic}"));
        for number in self.finalized.number + 1..=finalized.number {
            let hash = self.connection.block_hash(number).await?;
            let block = self.connection.call("chain_getBlock", &[json!(hash)]).await?;
            if block["block"]["extrinsics"].as_array().is_none_or(|extrinsics| extrinsics.contains(&wanted)) {
                return Ok(None);
            }
        }
        Ok(Some(end))
    }
}

//! A simple client that signs and sends any call by name, for callers that hold the key themselves.
//!
//! This client sends each extrinsic once and does not keep a journal. Use the submitter for requests that must survive
//! a lost connection or a restart.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use serde_json::Value as Json;
use sidecar_util::{BlockHash, Hotkey};
use subxt::config::Hasher as _;

use super::chain_link::ChainLink;
use super::failure::{Refusal, remedy_of};
use super::journal::{CallResult, ExtrinsicHash, Receipt};
use super::link::{Era, RpcLink};
use super::submitter::Wait;
use super::unsigned::Unsigned;
use crate::client::undecodable;
use crate::keys::HotkeyPair;
use crate::nesting;
use crate::{ChainConnection, ChainError};

/// Maximum time to wait for a block to include an extrinsic. The default era of 64 blocks lasts 13 minutes on mainnet.
const INCLUSION_DEADLINE: Duration = Duration::from_mins(15);

/// Default length of an era, which is the number of blocks in which an extrinsic can be included.
const ERA_BLOCKS_DEFAULT: u64 = 64;
/// Minimum and maximum length of an era, in blocks. The chain only stores the hashes of the last 4096 blocks.
const ERA_BLOCKS: std::ops::RangeInclusive<u64> = 4..=4096;

/// Signs and sends extrinsics over one connection.
pub struct ExtrinsicClient(RpcLink);

/// The result of an extrinsic that a block has included.
#[derive(Debug, Clone)]
pub struct Executed {
    /// The block that contains the extrinsic, and the extrinsic's events.
    pub receipt: Receipt,
    /// Why the call failed, or `None` after a success.
    pub failure: Option<CallFailure>,
}

/// The error that the chain reported for a failed call.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{pallet}.{name} ({docs}); {}", remedy_of(name))]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct CallFailure {
    pub pallet: String,
    pub name: String,
    pub docs: String,
}

impl ExtrinsicClient {
    /// Creates a client that uses an existing connection, which may be shared.
    pub fn over(connection: ChainConnection) -> Self {
        Self(RpcLink::over(connection))
    }

    /// Signs a call, sends it, and waits until a final block contains it. `arguments` is a JSON object whose keys are
    /// the runtime's argument names.
    ///
    /// # Errors
    /// As for [`Self::prepare`] and [`Self::submit`].
    pub async fn call(&self, name: (&str, &str), arguments: &Json, key: &HotkeyPair) -> Result<Executed, ChainError> {
        let call = self.0.block(self.0.tips().await?.best).await?.encode_call(name, arguments)?;
        let unsigned = self.prepare(&call, &key.hotkey(), None, ERA_BLOCKS_DEFAULT).await?;
        let signed = unsigned.sign(&key.hotkey(), key.crypto(), key.sign(&unsigned.payload()?))?;
        self.included(&signed.bytes, Wait::Finalized).await
    }

    /// Prepares an encoded call for `account` to sign. The extrinsic can be included in the next `era_blocks` blocks,
    /// rounded up to a power of two. If `nonce` is `None`, uses the account's next free nonce, counting its extrinsics
    /// in the transaction pool.
    ///
    /// # Errors
    /// The runtime does not have the call, or the node cannot be read.
    pub async fn prepare(
        &self,
        call: &[u8],
        account: &Hotkey,
        nonce: Option<u64>,
        era_blocks: u64,
    ) -> Result<Unsigned, ChainError> {
        let next_nonce = async {
            match nonce {
                Some(nonce) => Ok(nonce),
                None => self.0.pool_nonce(account).await,
            }
        };
        let (nonce, tips) = futures::try_join!(next_nonce, self.0.tips())?;
        let block = self.0.block(tips.best).await?;
        let at = block.runtimes.calls.at(block.head).await?;
        let call =
            nesting::with_stack(call.len(), || at.tx().from_call_data_bytes(call).map_err(undecodable("the call")))?;
        let era_blocks = era_blocks.clamp(*ERA_BLOCKS.start(), *ERA_BLOCKS.end()).next_power_of_two();
        Unsigned::new(&block, call, nonce, Era::new(tips, era_blocks)).await
    }

    /// Sends a signed extrinsic, and waits until it reaches the stage `wait`. Returns `None` for `Wait::Sent`, which
    /// does not wait for a block.
    ///
    /// # Errors
    /// The node's pool has rejected the extrinsic, or no block has included it in time.
    pub async fn submit(&self, extrinsic: &[u8], wait: Wait) -> Result<Option<Executed>, ChainError> {
        match wait {
            Wait::Sent => self.send(extrinsic).await.map(|()| None),
            _ => self.included(extrinsic, wait).await.map(Some),
        }
    }

    async fn included(&self, extrinsic: &[u8], wait: Wait) -> Result<Executed, ChainError> {
        let (tips, mut wakeups) = futures::try_join!(self.0.tips(), self.0.wakeups())?;
        self.send(extrinsic).await?;
        let wanted = BTreeSet::from([ExtrinsicHash(BlockHash(self.0.hasher().hash(extrinsic).0))]);
        let inclusion = async {
            loop {
                let now = self.0.tips().await?;
                let found = self.0.find(&wanted, now.best, tips.best.number, u64::MAX).await?;
                if let Some(found) = found
                    && (wait == Wait::Included || found.block.number <= now.finalized.number)
                {
                    return Ok((found, found.block.number <= now.finalized.number));
                }
                wakeups.next().await.unwrap_or(Err(ChainError::Disconnected { operation: "new blocks" }))?;
            }
        };
        let operation = "the inclusion of the extrinsic";
        let timeout = |_| Err(ChainError::Timeout { operation, after: INCLUSION_DEADLINE });
        let (found, finalized) = tokio::time::timeout(INCLUSION_DEADLINE, inclusion).await.unwrap_or_else(timeout)?;
        let (events, result) = self.0.outcome(found).await?;
        let (block, block_hash) = (found.block.number, found.block.hash);
        let receipt = Receipt { block, block_hash, extrinsic_hash: found.hash, finalized, events };
        let failure = match result {
            CallResult::Success => None,
            CallResult::Failed { pallet, name, docs } => Some(CallFailure { pallet, name, docs }),
            CallResult::Unreadable { why } => return Err(undecodable("the result of the extrinsic")(why)),
        };
        Ok(Executed { receipt, failure })
    }

    async fn send(&self, extrinsic: &[u8]) -> Result<(), ChainError> {
        let rejected = |refusal: Refusal| {
            let name = refusal.name();
            let remedy = name.as_ref().map_or_default(|name| format!("; {}", remedy_of(name)));
            ChainError::Extrinsic { name, detail: format!("{}{remedy}", refusal.text) }
        };
        self.0.submit(extrinsic).await?.map_err(rejected)
    }
}

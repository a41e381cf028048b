//! The interface between the chain client and the rest of this crate. The trait is small, so that tests can replace the
//! subtensor node.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use sidecar_util::{BlockHash, Hotkey, Metagraph, NetUid};

use crate::ChainError;
use crate::client::ChainConnection;
use crate::request_limiter::RequestLimiter;
use crate::subnet_state::SubnetState;

/// The number and hash that identify a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Head {
    pub number: u64,
    pub hash: BlockHash,
}

/// A stream of blocks. The first item is the current block. When the connection ends, the last item is an error.
pub type Heads = BoxStream<'static, Result<Head, ChainError>>;

/// An open connection to one endpoint of a chain.
///
/// # Guarantees
/// Every call returns before a deadline, even if the node does not respond. The source never reconnects by itself:
/// after an error with [`ChainError::is_connection_lost`] it can no longer be used.
#[async_trait]
pub trait ChainSource: Send + Sync {
    /// Hash of block 0.
    fn genesis_hash(&self) -> BlockHash;

    /// Returns the spec version of the runtime that was last used to read a finalised block, if known.
    fn spec_version(&self) -> Option<u32>;

    /// Time between two blocks, if the chain declares one.
    fn block_time(&self) -> Option<Duration>;

    /// The newest block, which may still be reverted.
    async fn head(&self) -> Result<Head, ChainError>;

    /// Fails with [`ChainError::Behind`] if the newest block from [`Self::head`] or [`Self::heads`] is minutes old.
    /// Makes no RPC call if the subtensor node is up to date.
    async fn check_current(&self) -> Result<(), ChainError>;

    /// The last final block.
    async fn finalized_head(&self) -> Result<Head, ChainError>;

    /// Subscribes to best blocks.
    async fn heads(&self) -> Result<Heads, ChainError>;

    /// Subscribes to final blocks. If several blocks become final at once, the stream may skip some of them.
    async fn finalized_heads(&self) -> Result<Heads, ChainError>;

    /// Returns the subnet at a block, or `None` if it does not exist. If `hotkey` was replaced with `swap_hotkey`, the
    /// result names its successor.
    async fn subnet(&self, netuid: NetUid, hotkey: Option<Hotkey>, at: Head)
    -> Result<Option<SubnetState>, ChainError>;

    /// Like [`Self::subnet`], but returns only the metagraph.
    async fn metagraph(&self, netuid: NetUid, at: Head) -> Result<Option<Metagraph>, ChainError> {
        Ok(self.subnet(netuid, None, at).await?.map(|subnet| subnet.metagraph).transpose()?)
    }

    /// Returns the underlying connection, for reads and extrinsics that this trait does not cover. In-memory test
    /// sources return `None`.
    fn connection(&self) -> Option<ChainConnection> {
        None
    }
}

/// Result of a short test of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct EndpointProbe {
    pub genesis_hash: BlockHash,
    /// Number of the best block.
    pub best: u64,
}

/// Connects to endpoints.
#[async_trait]
pub trait Connect: Send + Sync {
    /// Connects to one endpoint. The attempt has a deadline.
    async fn connect(&self, endpoint: &str) -> Result<Arc<dyn ChainSource>, ChainError>;

    /// Like [`Self::connect`], within the endpoint's rate limit. All connections to the endpoint share the limiter.
    async fn connect_limited(
        &self,
        endpoint: &str,
        _limiter: Arc<RequestLimiter>,
    ) -> Result<Arc<dyn ChainSource>, ChainError> {
        self.connect(endpoint).await
    }

    /// Tests whether an endpoint works. This needs fewer calls than a full connection.
    async fn probe(&self, endpoint: &str, limiter: Arc<RequestLimiter>) -> Result<EndpointProbe, ChainError> {
        let source = self.connect_limited(endpoint, limiter).await?;
        Ok(EndpointProbe { genesis_hash: source.genesis_hash(), best: source.head().await?.number })
    }
}

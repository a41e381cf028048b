//! Connects to the chain over a single WebSocket, using Substrate's legacy RPC methods.
//!
//! Every subtensor node and public endpoint supports the legacy methods. They do not keep state on the server: each
//! call names its block, so no data is lost when a connection drops.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use jsonrpsee::core::params::ArrayParams;
use parking_lot::Mutex;
use serde_json::Value as Json;
use sidecar_util::{BlockHash, Endpoint, Hotkey, NetUid};
use subxt::config::substrate::H256;
use subxt::rpcs::RpcClient;
use tokio::task::JoinHandle;

use crate::ChainError;
use crate::block_age::BlockAge;
use crate::error::Cause;
use crate::reads::block::Block;
use crate::request_limiter::RequestLimiter;
use crate::rpc::{Rpc, params};
use crate::runtime::{Hasher, Header, Runtimes, RuntimesOfBlock, Versions, follow_versions, head_of};
use crate::source::{ChainSource, Connect, EndpointProbe, Head, Heads};
use crate::subnet_state::SubnetState;

/// Opens real WebSocket connections to chain endpoints. Tests use other implementations of `Connect`.
#[derive(Debug, Clone, Copy, Default)]
pub struct SubxtConnect;

#[async_trait]
impl Connect for SubxtConnect {
    async fn connect(&self, endpoint: &str) -> Result<Arc<dyn ChainSource>, ChainError> {
        self.connect_limited(endpoint, Arc::default()).await
    }

    async fn connect_limited(
        &self,
        endpoint: &str,
        limiter: Arc<RequestLimiter>,
    ) -> Result<Arc<dyn ChainSource>, ChainError> {
        Ok(Arc::new(ChainConnection::open(&endpoint.into(), limiter).await?))
    }

    async fn probe(&self, endpoint: &str, limiter: Arc<RequestLimiter>) -> Result<EndpointProbe, ChainError> {
        let rpc = Rpc::connect(&endpoint.into(), limiter).await?;
        let (genesis_hash, header) = futures::try_join!(block_hash(&rpc, 0), header(&rpc, "the best block", None))?;
        let genesis_hash = genesis_hash.ok_or_else(|| no_block("0"))?;
        Ok(EndpointProbe { genesis_hash, best: header.number })
    }
}

/// A connection to one endpoint of a chain. Clones share the connection. It closes when the last clone is dropped.
#[derive(Clone)]
pub struct ChainConnection {
    inner: Arc<Inner>,
}

struct Inner {
    rpc: Rpc,
    runtimes: Arc<Runtimes>,
    /// Hash of block 0. It cannot change, so it is read only once.
    genesis_hash: BlockHash,
    /// Time between two blocks, if the runtime declares it. It is read only once, because a runtime upgrade that
    /// changed the block time would break the chain's consensus.
    block_time: Option<Duration>,
    /// Hashes headers. All runtimes of a chain use the same hasher.
    hasher: Hasher,
    /// The newest final block that a subscription of this connection has received.
    finalized: Mutex<Option<Head>>,
    best_age: BlockAge,
    /// Follows the runtime versions that the node announces. The task ends with the connection.
    versions: JoinHandle<()>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.versions.abort();
    }
}

impl std::fmt::Debug for ChainConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChainConnection").field("endpoint", &self.endpoint()).finish_non_exhaustive()
    }
}

impl ChainConnection {
    /// Connects to an endpoint: the handshake, then two rounds of parallel calls.
    ///
    /// # Errors
    /// The address is invalid, or the endpoint cannot be used.
    pub async fn open(endpoint: &Endpoint, limiter: Arc<RequestLimiter>) -> Result<Self, ChainError> {
        let rpc = Rpc::connect(endpoint, limiter).await?;
        let (genesis_hash, finalized, versions) = futures::try_join!(
            block_hash(&rpc, 0),
            finalized_hash(&rpc),
            rpc.subscribe::<Versions>(
                "runtime versions",
                "state_subscribeRuntimeVersion",
                "state_unsubscribeRuntimeVersion"
            )
        )?;
        let genesis_hash = genesis_hash.ok_or_else(|| no_block("0"))?;
        let runtimes = Arc::new(Runtimes::new(rpc.clone(), H256(genesis_hash.0)));
        let runtime = runtimes.load_first(finalized).await?;
        let versions = tokio::spawn(follow_versions(Arc::downgrade(&runtimes), versions));
        let inner = Inner {
            rpc,
            genesis_hash,
            block_time: runtime.block_time(),
            hasher: runtime.hasher(),
            finalized: Mutex::default(),
            best_age: BlockAge::default(),
            versions,
            runtimes,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Address of the endpoint.
    pub fn endpoint(&self) -> &Endpoint {
        self.inner.rpc.endpoint()
    }

    /// Whether the connection is open, as far as the client knows.
    pub(crate) fn is_open(&self) -> bool {
        self.inner.rpc.is_open()
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }

    /// Number of calls and subscriptions that this connection has made.
    pub fn calls(&self) -> u64 {
        self.inner.rpc.calls()
    }

    /// Returns this connection as a subxt RPC client, for raw calls and submissions.
    pub fn rpc_client(&self) -> RpcClient {
        RpcClient::new(self.inner.rpc.clone())
    }

    #[cfg(feature = "signing")]
    pub(crate) fn hasher(&self) -> Hasher {
        self.inner.hasher
    }

    pub(crate) fn rpc(&self) -> &Rpc {
        &self.inner.rpc
    }

    pub(crate) fn runtimes(&self) -> &Runtimes {
        &self.inner.runtimes
    }

    /// Returns the newest finalised block that this connection has received. Queries the subtensor node if the
    /// connection has not received one yet.
    pub(crate) async fn newest_finalized(&self) -> Result<Head, ChainError> {
        let finalized = *self.inner.finalized.lock();
        match finalized {
            Some(finalized) => Ok(finalized),
            None => self.finalized_head().await,
        }
    }

    /// Returns the block with this hash, and the runtimes that apply to it.
    pub(crate) async fn block(&self, hash: BlockHash) -> Result<(Head, RuntimesOfBlock), ChainError> {
        let header = header(&self.inner.rpc, "a header", Some(hash)).await?;
        let runtimes = self.inner.runtimes.of(hash, &header).await?;
        Ok((Head { number: header.number, hash }, runtimes))
    }

    /// The hash of the block with this number on the best chain.
    ///
    /// # Errors
    /// [`ChainError::NoBlock`] if the node does not have the block.
    pub async fn block_hash(&self, block: u64) -> Result<BlockHash, ChainError> {
        block_hash(&self.inner.rpc, block).await?.ok_or_else(|| no_block(block.to_string()))
    }

    /// The number of the block with this hash.
    ///
    /// # Errors
    /// As for [`Self::block_hash`].
    pub async fn block_number(&self, hash: BlockHash) -> Result<u64, ChainError> {
        Ok(header(&self.inner.rpc, "a header", Some(hash)).await?.number)
    }

    /// Makes any JSON-RPC call.
    ///
    /// # Errors
    /// [`ChainError::Rpc`] if the node rejects the call.
    pub async fn call(&self, method: &str, params: &[Json]) -> Result<Json, ChainError> {
        let mut array = ArrayParams::new();
        for value in params {
            array.insert(value).map_err(|error| ChainError::Rpc { operation: "a call", source: error.into() })?;
        }
        self.inner.rpc.call("a call", method, array).await
    }

    async fn subnet_once(
        &self,
        netuid: NetUid,
        hotkey: Option<Hotkey>,
        head: Head,
    ) -> Result<Option<SubnetState>, ChainError> {
        let runtimes = if self.inner.runtimes.is_recent(head.hash) {
            self.inner.runtimes.at_head(head).await?
        } else {
            self.block(head.hash).await?.1
        };
        Block { connection: self.clone(), head, runtimes }.subnet(netuid, hotkey).await
    }

    async fn headers(
        &self,
        operation: &'static str,
        subscribe: &str,
        unsubscribe: &str,
        finalized: bool,
    ) -> Result<Heads, ChainError> {
        let hasher = self.inner.hasher;
        let headers = self.inner.rpc.subscribe::<Header>(operation, subscribe, unsubscribe).await?;
        let inner = Arc::downgrade(&self.inner);
        let heads = headers.map(move |header| {
            let header = header?;
            let head = head_of(&header, hasher);
            match inner.upgrade() {
                Some(inner) if finalized => {
                    inner.runtimes.record_finalized(head.hash, &header);
                    *inner.finalized.lock() = Some(head);
                }
                Some(inner) => inner.best_age.record(&header),
                None => {}
            }
            Ok(head)
        });
        Ok(heads.boxed())
    }
}

#[async_trait]
impl ChainSource for ChainConnection {
    fn genesis_hash(&self) -> BlockHash {
        self.inner.genesis_hash
    }

    fn spec_version(&self) -> Option<u32> {
        self.inner.runtimes.current().map(|runtime| runtime.spec_version)
    }

    fn block_time(&self) -> Option<Duration> {
        self.inner.block_time
    }

    async fn head(&self) -> Result<Head, ChainError> {
        let header = header(&self.inner.rpc, "the best block", None).await?;
        self.inner.best_age.record(&header);
        Ok(head_of(&header, self.inner.hasher))
    }

    async fn check_current(&self) -> Result<(), ChainError> {
        let Inner { best_age, rpc, block_time, .. } = &*self.inner;
        if best_age.is_too_old(rpc, *block_time).await? {
            return Err(ChainError::Behind { endpoint: self.endpoint().clone() });
        }
        Ok(())
    }

    async fn finalized_head(&self) -> Result<Head, ChainError> {
        let hash = finalized_hash(&self.inner.rpc).await?;
        let known = *self.inner.finalized.lock();
        if let Some(known) = known.filter(|known| known.hash == hash) {
            return Ok(known);
        }
        let header = header(&self.inner.rpc, "a header", Some(hash)).await?;
        self.inner.runtimes.record_finalized(hash, &header);
        Ok(Head { number: header.number, hash })
    }

    async fn heads(&self) -> Result<Heads, ChainError> {
        self.headers("new blocks", "chain_subscribeNewHeads", "chain_unsubscribeNewHeads", false).await
    }

    async fn finalized_heads(&self) -> Result<Heads, ChainError> {
        let (subscribe, unsubscribe) = ("chain_subscribeFinalizedHeads", "chain_unsubscribeFinalizedHeads");
        self.headers("final blocks", subscribe, unsubscribe, true).await
    }

    async fn subnet(
        &self,
        netuid: NetUid,
        hotkey: Option<Hotkey>,
        at: Head,
    ) -> Result<Option<SubnetState>, ChainError> {
        match self.subnet_once(netuid, hotkey, at).await {
            // The runtime may have changed without an announcement. Query the runtime version of this block and try
            // once more.
            Err(error) if error.is_decode() => {
                self.inner.runtimes.invalidate();
                self.subnet_once(netuid, hotkey, at).await
            }
            Ok(Some(subnet)) if subnet.metagraph.is_err() => {
                self.inner.runtimes.invalidate();
                Ok(Some(subnet))
            }
            answer => answer,
        }
    }

    fn connection(&self) -> Option<ChainConnection> {
        Some(self.clone())
    }
}

async fn block_hash(rpc: &Rpc, block: u64) -> Result<Option<BlockHash>, ChainError> {
    let mut number = ArrayParams::new();
    number.insert(block).expect("a number is always JSON");
    let hash: Option<H256> = rpc.call("a block hash", "chain_getBlockHash", number).await?;
    Ok(hash.map(|hash| BlockHash(hash.0)))
}

async fn finalized_hash(rpc: &Rpc) -> Result<BlockHash, ChainError> {
    let hash: H256 = rpc.call("the final block", "chain_getFinalizedHead", params([])).await?;
    Ok(BlockHash(hash.0))
}

async fn header(rpc: &Rpc, operation: &'static str, hash: Option<BlockHash>) -> Result<Header, ChainError> {
    let header: Option<Header> = match hash {
        Some(hash) => rpc.call(operation, "chain_getHeader", params([&hash.to_string()])).await?,
        None => rpc.call(operation, "chain_getHeader", params([])).await?,
    };
    header.ok_or_else(|| no_block(hash.map_or_else(|| "at its head".to_owned(), |hash| hash.to_string())))
}

fn no_block(block: impl Into<String>) -> ChainError {
    ChainError::NoBlock { block: block.into() }
}

pub(crate) fn undecodable<E: Into<Cause>>(what: &'static str) -> impl Fn(E) -> ChainError {
    move |error| ChainError::Decode { what, source: error.into() }
}

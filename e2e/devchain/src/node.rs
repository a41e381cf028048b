//! The chain node: the blocks, the transaction pool and the block author.
//!
//! The author runs on one thread, and is the only writer. Readers take a snapshot of a block's state and call the
//! runtime on their own thread, so a slow query never delays a block.

mod author;
mod chain;
mod command;
mod executor;
mod pool;
mod pools;
mod state;
mod state_map;
mod store;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use codec::{Decode, Encode};
use frame_support::traits::Get;
use parking_lot::{Condvar, Mutex, RwLock};
use sp_core::sr25519;
use sp_runtime::traits::{BlakeTwo256, Hash as _};
use sp_runtime::transaction_validity::{TransactionValidityError, ValidTransaction};
use tokio::sync::{broadcast, mpsc};

use crate::faults::{Fault, FaultError, FaultKind, Faults};
use crate::metrics::Metrics;
use crate::runtime::{AccountId, Hash, UncheckedExtrinsic};
use crate::upgrade::SpecVersion;
use chain::Chain;
use pool::Entry;
use pools::Pools;

pub use author::AuthorHandle;
pub use chain::{BlockData, BlockError};
pub use command::{BlockRef, CommandError, MAX_BLOCKS, MAX_SNAPSHOTS, ReorgDone, SnapshotRef, UpgradeDone};
pub use executor::{CallError, call, inspect};
pub use pool::{PoolError, TxStatus};
pub use pools::NodeRole;
pub(crate) use state::TipTrie;
pub use state_map::StateMap;
pub use store::StoreError;

/// Stack size of threads that call the runtime. Calls can be nested 256 deep. Each level needs some kilobytes, or tens
/// of kilobytes in debug builds. Unused stack costs no memory.
pub const RUNTIME_STACK_BYTES: usize = 64 * 1024 * 1024;

/// Time at which blocks are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockTime {
    /// At a fixed interval.
    Every(Duration),
    /// As soon as an extrinsic is ready.
    Instant,
}

/// Configuration of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// Time at which blocks are made.
    pub block_time: BlockTime,
    /// Number of blocks by which finality lags behind the best block. Must be 0 in instant mode, where a next block may
    /// never come.
    pub finality_lag: u32,
    /// Number of recent blocks whose state can be read.
    pub history: u32,
    /// Directory for final blocks and their state. Without it, the chain is in memory only.
    pub state_dir: Option<PathBuf>,
    /// Number of blocks after which a ready extrinsic reaches the other node's pool. Without it, there is no peer.
    pub gossip_blocks: Option<u32>,
}

/// A change of the chain.
#[derive(Debug, Clone)]
pub enum ChainEvent {
    /// A block of a fork that is about to become the best one.
    Imported(Arc<BlockData>),
    /// A new best block.
    Best(Arc<BlockData>),
    /// A new final block.
    Finalized(Arc<BlockData>),
}

/// Number of events that a slow subscriber can fall behind before events are lost.
const EVENT_BUFFER: usize = 1024;

/// Prefix of methods whose results are cached. Metadata is large and changes only with the runtime.
const METADATA_METHODS: &str = "Metadata_";

/// Results of metadata methods by spec version, method and arguments.
type MetadataCache = HashMap<(u32, String, Vec<u8>), Arc<Vec<u8>>>;

/// A running node.
pub struct Node {
    config: NodeConfig,
    chain: RwLock<Chain>,
    pools: Mutex<Pools>,
    /// Wakes the author for commands, for shutdown, and in instant mode for extrinsics.
    wake: Condvar,
    wake_flag: Mutex<author::Wake>,
    events: broadcast::Sender<ChainEvent>,
    metadata: Mutex<MetadataCache>,
    faults: Arc<Faults>,
    metrics: Metrics,
}

impl Node {
    /// Opens the chain, or creates it from the genesis state, and starts the block author.
    ///
    /// # Errors
    /// Returns [`StoreError`] if the state directory cannot be used or contains another chain.
    pub fn start(
        genesis: StateMap,
        author: sr25519::Pair,
        config: NodeConfig,
        faults: Arc<Faults>,
    ) -> Result<(Arc<Self>, AuthorHandle), StoreError> {
        let opened = chain::open(genesis, &config)?;
        let (events, _) = broadcast::channel(EVENT_BUFFER);
        let node = Arc::new(Self {
            pools: Mutex::new(Pools::new(config.gossip_blocks)),
            config,
            chain: RwLock::new(opened.chain),
            wake: Condvar::new(),
            wake_flag: Mutex::new(author::Wake::default()),
            events,
            metadata: Mutex::new(HashMap::new()),
            faults,
            metrics: Metrics::default(),
        });
        let handle = author::start(Arc::clone(&node), author, opened.trie, opened.store);
        Ok((node, handle))
    }

    /// Configuration of the node.
    pub fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// Hash of block 0.
    pub fn genesis_hash(&self) -> Hash {
        self.chain.read().genesis_hash()
    }

    /// The best block.
    pub fn best(&self) -> Arc<BlockData> {
        self.chain.read().best()
    }

    /// The newest final block.
    pub fn finalized(&self) -> Arc<BlockData> {
        self.chain.read().finalized()
    }

    /// The best block and the newest final block at the same moment.
    pub fn heads(&self) -> (Arc<BlockData>, Arc<BlockData>) {
        let chain = self.chain.read();
        (chain.best(), chain.finalized())
    }

    /// Hash of the block with a number.
    pub fn hash_of(&self, number: u32) -> Option<Hash> {
        self.chain.read().hash_of(number)
    }

    /// The block with a hash, from memory or from disk.
    pub fn block(&self, hash: Hash) -> Option<Arc<BlockData>> {
        self.chain.read().block(hash)
    }

    /// State after a block, or after the best block.
    ///
    /// # Errors
    /// Returns [`BlockError`] if the block is unknown or its state was discarded.
    pub fn state(&self, at: Option<Hash>) -> Result<StateMap, BlockError> {
        self.chain.read().state(at)
    }

    /// Calls a runtime API on the state after a block.
    ///
    /// # Errors
    /// Returns [`NodeError`] if the state does not exist or the call fails.
    pub fn runtime_call(&self, at: Option<Hash>, method: &str, data: &[u8]) -> Result<Arc<Vec<u8>>, NodeError> {
        Ok(self.call_on(&self.state(at)?, method, data)?)
    }

    /// Calls a runtime API on a state.
    ///
    /// # Errors
    /// Returns [`CallError`] if the call fails.
    pub fn call_on(&self, state: &StateMap, method: &str, data: &[u8]) -> Result<Arc<Vec<u8>>, CallError> {
        if !method.starts_with(METADATA_METHODS) {
            return Ok(Arc::new(executor::call(state, method, data)?));
        }
        let spec_version = executor::inspect(state, SpecVersion::get)?.spec_version;
        let key = (spec_version, method.to_owned(), data.to_vec());
        if let Some(known) = self.metadata.lock().get(&key) {
            return Ok(Arc::clone(known));
        }
        let result = Arc::new(executor::call(state, method, data)?);
        self.metadata.lock().insert(key, Arc::clone(&result));
        Ok(result)
    }

    /// Adds an encoded extrinsic to the pool.
    ///
    /// # Errors
    /// Returns [`PoolError`] if the pool or the runtime rejects the extrinsic.
    pub fn submit(&self, role: NodeRole, bytes: &[u8]) -> Result<Hash, PoolError> {
        self.submit_with(role, bytes, None)
    }

    /// Adds an encoded extrinsic to the pool and reports its status from then on.
    ///
    /// # Errors
    /// Returns [`PoolError`] if the pool or the runtime rejects the extrinsic.
    pub fn submit_and_watch(
        &self,
        role: NodeRole,
        bytes: &[u8],
    ) -> Result<(Hash, mpsc::UnboundedReceiver<TxStatus>), PoolError> {
        let (watcher, statuses) = mpsc::unbounded_channel();
        self.submit_with(role, bytes, Some(watcher)).map(|hash| (hash, statuses))
    }

    fn submit_with(&self, role: NodeRole, bytes: &[u8], watcher: Option<pool::Watcher>) -> Result<Hash, PoolError> {
        let submitted = self.try_submit(role, bytes, watcher);
        self.metrics.submitted(submitted.as_ref().err());
        submitted
    }

    fn try_submit(&self, role: NodeRole, bytes: &[u8], watcher: Option<pool::Watcher>) -> Result<Hash, PoolError> {
        let extrinsic = executor::decode_extrinsic(bytes).map_err(|error| PoolError::BadFormat(error.to_string()))?;
        // Decoding accepts several encodings of a length, but blocks contain the canonical one.
        let bytes = extrinsic.encode();
        let hash = BlakeTwo256::hash(&bytes);
        if let Some(error) = self.faults.pool_error() {
            return Err(error);
        }
        self.pools.lock()[role].check(hash)?;
        loop {
            let (best, state) = {
                let chain = self.chain.read();
                (chain.best(), chain.best_state())
            };
            let validity = validate(&state, &best, &extrinsic);
            let mut pools = self.pools.lock();
            if self.best().hash != best.hash {
                // A new block may have changed the nonce, so validate again.
                continue;
            }
            if let Err(PoolError::Invalid(_)) = validity {
                pools[role].ban(hash, best.header.number);
            }
            let watchers = watcher.into_iter().collect();
            let entry = Entry { hash, extrinsic, bytes, validity: validity?, watchers, unsent_since: None };
            pools[role].insert(entry, best.header.number)?;
            break;
        }
        self.wake_author();
        Ok(hash)
    }

    /// Wakes the author in case there is something to do.
    fn wake_author(&self) {
        self.wake_flag.lock().extrinsics = true;
        self.wake.notify_all();
    }

    /// Injected faults.
    pub fn faults(&self) -> &Arc<Faults> {
        &self.faults
    }

    /// Metrics of the node.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Enables a fault. The fault `prune` discards state immediately.
    ///
    /// # Errors
    /// Returns [`FaultError`] if a value is out of range.
    pub fn set_fault(&self, fault: Fault) -> Result<(), FaultError> {
        self.faults.set(fault)?;
        let mut chain = self.chain.write();
        if let Some(keep) = self.faults.kept_states(chain.best().header.number) {
            chain.discard(keep);
        }
        Ok(())
    }

    /// Disables one kind of fault, or all faults. Returns false if the fault was not enabled. A stalled chain
    /// continues.
    pub fn disable_faults(&self, kind: Option<FaultKind>) -> bool {
        let disabled = if let Some(kind) = kind {
            self.faults.disable(kind)
        } else {
            self.faults.disable_all();
            true
        };
        self.wake_author();
        disabled
    }

    /// Spec version of the runtime after the best block.
    ///
    /// # Errors
    /// Returns [`CallError`] if the version cannot be read from the state.
    pub fn spec_version(&self) -> Result<u32, CallError> {
        let state = self.chain.read().best_state();
        executor::inspect(&state, SpecVersion::get).map(|version| version.spec_version)
    }

    /// Number of ready extrinsics in the author's pool.
    pub fn pool_len(&self) -> usize {
        self.pools.lock()[NodeRole::Author].ready_len()
    }

    /// Applies an extrinsic to the state after a block and returns the encoded result. The state does not change.
    ///
    /// # Errors
    /// Returns [`NodeError`] if the state does not exist or the extrinsic does not decode.
    pub fn dry_run(&self, bytes: &[u8], at: Option<Hash>) -> Result<Vec<u8>, NodeError> {
        let block = at.map_or_else(|| Some(self.best()), |hash| self.block(hash));
        let block = block.ok_or(BlockError::Unknown(at.unwrap_or_default()))?;
        let state = self.state(Some(block.hash))?;
        let extrinsic = executor::decode_extrinsic(bytes)
            .map_err(|error| CallError::Trapped(format!("the extrinsic does not decode: {error}")))?;
        let (_, slot) = executor::inspect(&state, || author::next_time(false))?;
        Ok(executor::dry_run(&state, &block.header, slot, extrinsic)?)
    }

    /// Encoded ready extrinsics in the pool.
    pub fn pending(&self, role: NodeRole) -> Vec<Vec<u8>> {
        self.pools.lock()[role].pending()
    }

    /// Next nonce of an account, after the ready extrinsics in the pool.
    ///
    /// # Errors
    /// Returns [`NodeError`] if the best state cannot be read.
    pub fn next_nonce(&self, role: NodeRole, account: &AccountId) -> Result<u32, NodeError> {
        // Locked first, so that no block moves an extrinsic from the pool to the state between the two reads.
        let pools = self.pools.lock();
        let encoded = self.runtime_call(None, "AccountNonceApi_account_nonce", &account.encode())?;
        let mut nonce = u32::decode(&mut encoded.as_slice())
            .map_err(|error| NodeError::Call(CallError::Trapped(error.to_string())))?;
        while pools[role].provides(&(account, nonce).encode()) {
            nonce += 1;
        }
        Ok(nonce)
    }

    /// Subscribes to future events.
    pub fn subscribe(&self) -> broadcast::Receiver<ChainEvent> {
        self.events.subscribe()
    }
}

/// Validates an extrinsic on the state after a block.
fn validate(
    state: &StateMap,
    block: &BlockData,
    extrinsic: &UncheckedExtrinsic,
) -> Result<ValidTransaction, PoolError> {
    executor::validate(state, block.hash, extrinsic.clone()).map_err(|error| match error {
        TransactionValidityError::Invalid(invalid) => PoolError::Invalid(invalid),
        TransactionValidityError::Unknown(unknown) => PoolError::Unknown(unknown),
    })
}

/// A runtime call on a block failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NodeError {
    /// The block or its state does not exist.
    #[error(transparent)]
    Block(#[from] BlockError),
    /// The call failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

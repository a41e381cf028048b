//! Caches the chain's runtimes, and determines which runtime each block needs.
//!
//! The block that contains a runtime upgrade is created by the old runtime. Its storage and events therefore use the
//! old types, but runtime API calls at that block run the new code. Clients that confuse the two fail on the day of an
//! upgrade. For this reason, a runtime is an immutable value here, and every read specifies the runtime that it needs.
//!
//! Querying the version at each block would add a call to every refresh. Instead, the last confirmed version stays
//! valid until the chain announces another version, a header contains an upgrade, or a response cannot be decoded. Only
//! then is the subtensor node queried again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use parking_lot::RwLock;
use serde::Deserialize;
use sidecar_util::BlockHash;
use subxt::OnlineClient;
use subxt::backend::{BlockRef, LegacyBackend};
use subxt::client::OnlineClientAtBlock;
use subxt::config::substrate::{DigestItem, H256, SubstrateConfig, SubstrateExtrinsicParams, SubstrateHeader};
use subxt::config::{Config, HashFor, Hasher as _};
use subxt::ext::codec::{Decode, Encode};
use subxt::metadata::{ArcMetadata, Metadata, StorageEntryMetadata};
use subxt::utils::MultiAddress;

use crate::decode_plan::{MetagraphPlan, SharesPlan};
use crate::queries::{METAGRAPH_API, SLOT_DURATION, VALIDATOR_TRUST};
use crate::rpc::{HexBytes, Rpc, params, refused};
use crate::source::Head;
use crate::{ChainError, error::Cause};

/// Maximum number of cached runtimes. Each takes a few megabytes. The cache holds the current runtime, its neighbour
/// around an upgrade, and those of old blocks.
const RUNTIMES_MAX: usize = 4;

/// Maximum number of remembered blocks that contain a runtime upgrade. Reading such a block's storage requires the
/// parent's runtime.
const UPGRADES_MAX: usize = 8;

/// Maximum number of recent finalised blocks that are remembered as using the current runtime. More than one is needed,
/// because newer blocks can arrive before a refresh starts.
const RECENT_MAX: usize = 16;

/// Requested version of the metadata format. All runtimes since 2023 support it. Older ones return version 14 through
/// another call.
const METADATA_VERSION: u32 = 15;

pub(crate) type Header = SubstrateHeader<H256>;
pub(crate) type Hasher = <RuntimeConfig as Config>::Hasher;

/// The subxt configuration for one runtime. It contains the versions and metadata, so that subxt does not query them.
#[derive(Debug, Clone)]
pub(crate) struct RuntimeConfig {
    genesis_hash: H256,
    versions: (u32, u32),
    metadata: ArcMetadata,
}

impl Config for RuntimeConfig {
    type AccountId = <SubstrateConfig as Config>::AccountId;
    // Like Polkadot's, Subtensor's addresses have no account index.
    type Address = MultiAddress<Self::AccountId, ()>;
    type Signature = <SubstrateConfig as Config>::Signature;
    type Hasher = <SubstrateConfig as Config>::Hasher;
    type Header = <SubstrateConfig as Config>::Header;
    type TransactionExtensions = SubstrateExtrinsicParams<Self>;
    type AssetId = <SubstrateConfig as Config>::AssetId;

    fn genesis_hash(&self) -> Option<HashFor<Self>> {
        Some(self.genesis_hash)
    }

    fn spec_and_transaction_version_for_block_number(&self, _block_number: u64) -> Option<(u32, u32)> {
        Some(self.versions)
    }

    fn metadata_for_spec_version(&self, _spec_version: u32) -> Option<ArcMetadata> {
        Some(self.metadata.clone())
    }
}

pub(crate) type AtBlock = OnlineClientAtBlock<RuntimeConfig>;

pub(crate) struct Runtime {
    pub(crate) spec_version: u32,
    pub(crate) metadata: ArcMetadata,
    /// Reads calls and storage by name, over the shared connection.
    pub(crate) client: OnlineClient<RuntimeConfig>,
    /// Type of the response of [`METAGRAPH_API`], and its decode plan.
    pub(crate) metagraph: Option<(u32, Option<MetagraphPlan>)>,
    /// The decode plan of [`VALIDATOR_TRUST`].
    pub(crate) trust: Option<SharesPlan>,
}

impl Runtime {
    async fn new(rpc: &Rpc, genesis_hash: H256, versions: (u32, u32), metadata: Metadata) -> Result<Self, ChainError> {
        let metadata = metadata.arc();
        let types = metadata.types();
        let (api, method) = METAGRAPH_API;
        let answer = metadata.runtime_api_trait_by_name(api).and_then(|api| api.method_by_name(method));
        let metagraph = answer.map(|answer| (answer.output_ty(), MetagraphPlan::of(types, answer.output_ty())));
        let trust = storage_entry(&metadata, VALIDATOR_TRUST).and_then(|entry| SharesPlan::of(types, entry.value_ty()));
        let config = RuntimeConfig { genesis_hash, versions, metadata: metadata.clone() };
        let backend = LegacyBackend::<RuntimeConfig>::builder().storage_page_size(512).build(rpc.clone());
        let client = OnlineClient::from_backend_with_config(config, Arc::new(backend))
            .await
            .map_err(refused("the genesis hash"))?;
        Ok(Self { spec_version: versions.0, client, metagraph, trust, metadata })
    }

    /// Description of a storage entry.
    pub(crate) fn storage_entry(&self, name: (&str, &str)) -> Option<&StorageEntryMetadata> {
        storage_entry(&self.metadata, name)
    }

    /// Returns a subxt client for the block `head`, without making an RPC call.
    pub(crate) async fn at(&self, head: Head) -> Result<AtBlock, ChainError> {
        let block = BlockRef::from_hash(H256(head.hash.0));
        let at = self.client.at_block_hash_and_number(block, head.number).await;
        at.map_err(refused("the runtime's metadata"))
    }

    /// Returns the block time that the runtime declares. Returns `None` for chains without Aura, and for chains that
    /// create blocks on demand.
    pub(crate) fn block_time(&self) -> Option<Duration> {
        let (pallet, constant) = SLOT_DURATION;
        let constant = self.metadata.pallet_by_name(pallet)?.constant_by_name(constant)?;
        let milliseconds = u64::decode(&mut constant.value()).ok()?;
        (milliseconds > 0).then(|| Duration::from_millis(milliseconds))
    }

    /// Hashes headers. All runtimes of a chain use the same hasher.
    pub(crate) fn hasher(&self) -> Hasher {
        Hasher::new(&self.metadata)
    }
}

pub(crate) fn storage_entry<'a>(
    metadata: &'a Metadata,
    (pallet, entry): (&str, &str),
) -> Option<&'a StorageEntryMetadata> {
    metadata.pallet_by_name(pallet)?.storage()?.entry_by_name(entry)
}

/// Returns the number and hash of a block. The hash is computed from the header, because subtensor nodes do not send
/// it.
pub(crate) fn head_of(header: &Header, hasher: Hasher) -> Head {
    Head { number: header.number, hash: BlockHash(hasher.hash(&header.encode()).0) }
}

/// The versions in the response of `state_getRuntimeVersion`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Versions {
    pub(crate) spec_version: u32,
    #[serde(default)]
    transaction_version: u32,
}

#[derive(Clone)]
pub(crate) struct RuntimesOfBlock {
    /// The runtime that executes runtime API calls at the block. If the block contains an upgrade, this is the new
    /// runtime.
    pub(crate) calls: Arc<Runtime>,
    /// The runtime that wrote the storage and the events of the block, which is the parent's.
    pub(crate) storage: Arc<Runtime>,
}

/// A connection's cache of runtimes, which also tracks the runtime version of recent blocks.
pub(crate) struct Runtimes {
    rpc: Rpc,
    genesis_hash: H256,
    state: RwLock<State>,
}

#[derive(Default)]
struct State {
    known: BTreeMap<u32, Arc<Runtime>>,
    /// Spec versions of the cached runtimes, in the order in which they were loaded. The oldest is evicted first,
    /// unless it is `confirmed`.
    used: VecDeque<u32>,
    /// The spec version that the subtensor node last reported for a finalised block. `None` if it must be queried
    /// again.
    confirmed: Option<u32>,
    /// The spec version that the subtensor node has announced for its best block. Finalised blocks reach it a little
    /// later.
    announced: Option<u32>,
    /// Blocks with an upgrade, and the hash of each block's parent.
    upgrades: VecDeque<(BlockHash, BlockHash)>,
    /// A spec version, and the hashes of the recent finalised blocks that are assumed to use it.
    recent: (u32, VecDeque<BlockHash>),
}

impl Runtimes {
    pub(crate) fn new(rpc: Rpc, genesis_hash: H256) -> Self {
        Self { rpc, genesis_hash, state: RwLock::default() }
    }

    /// Returns the runtime that the subtensor node last reported for a finalised block, unless it has been invalidated.
    pub(crate) fn current(&self) -> Option<Arc<Runtime>> {
        let state = self.state.read();
        state.known.get(&state.confirmed?).cloned()
    }

    /// Loads a new connection's first runtime, from the version and metadata at block `at`.
    pub(crate) async fn load_first(&self, at: BlockHash) -> Result<Arc<Runtime>, ChainError> {
        let (versions, metadata) = futures::try_join!(self.versions(at), metadata(&self.rpc, at))?;
        let runtime = self.store(versions, metadata).await?;
        let mut state = self.state.write();
        state.confirmed = Some(versions.spec_version);
        state.recent = (versions.spec_version, VecDeque::from([at]));
        Ok(runtime)
    }

    /// Records the spec version that the subtensor node has announced for its best block.
    pub(crate) fn announce(&self, spec_version: u32) {
        self.state.write().announced = Some(spec_version);
    }

    /// Remembers a new final block, and the upgrade that its header may contain.
    pub(crate) fn record_finalized(&self, hash: BlockHash, header: &Header) {
        let mut state = self.state.write();
        if brings_upgrade(header) {
            state.confirmed = None;
            if !state.upgrades.iter().any(|(known, _)| *known == hash) {
                state.upgrades.push_back((hash, BlockHash(header.parent_hash.0)));
                if state.upgrades.len() > UPGRADES_MAX {
                    state.upgrades.pop_front();
                }
            }
        }
        let recent = &mut state.recent.1;
        if !recent.contains(&hash) {
            recent.push_back(hash);
        }
        if recent.len() > RECENT_MAX {
            recent.pop_front();
        }
    }

    /// Whether [`Self::at_head`] knows the runtimes of this block.
    pub(crate) fn is_recent(&self, hash: BlockHash) -> bool {
        self.state.read().recent.1.contains(&hash)
    }

    /// Forces a query of the runtime version at the next read.
    pub(crate) fn invalidate(&self) {
        self.state.write().confirmed = None;
    }

    /// Returns the runtimes of a recent finalised block. Makes no RPC call unless the runtime may have changed.
    pub(crate) async fn at_head(&self, head: Head) -> Result<RuntimesOfBlock, ChainError> {
        let (confirmed, parent) = {
            let state = self.state.read();
            let parent = state.upgrades.iter().find(|(hash, _)| *hash == head.hash).map(|(_, parent)| *parent);
            let confirmed =
                state.confirmed.filter(|confirmed| state.announced.is_none_or(|announced| announced == *confirmed));
            (confirmed.and_then(|confirmed| state.known.get(&confirmed).cloned()), parent)
        };
        let calls = if let Some(runtime) = confirmed {
            runtime
        } else {
            let runtime = self.at(head.hash).await?;
            let mut state = self.state.write();
            state.confirmed = Some(runtime.spec_version);
            if state.recent.0 != runtime.spec_version {
                // The earlier blocks have another runtime.
                state.recent = (runtime.spec_version, VecDeque::from([head.hash]));
            }
            runtime
        };
        let storage = match parent {
            Some(parent) => self.at(parent).await?,
            None => calls.clone(),
        };
        Ok(RuntimesOfBlock { calls, storage })
    }

    /// The runtimes of any block, determined from its header.
    pub(crate) async fn of(&self, hash: BlockHash, header: &Header) -> Result<RuntimesOfBlock, ChainError> {
        let calls = self.at(hash).await?;
        let storage =
            if brings_upgrade(header) { self.at(BlockHash(header.parent_hash.0)).await? } else { calls.clone() };
        Ok(RuntimesOfBlock { calls, storage })
    }

    /// Returns the runtime whose code is in the state of block `hash`. Always queries the version, but downloads the
    /// metadata only if it is not cached.
    pub(crate) async fn at(&self, hash: BlockHash) -> Result<Arc<Runtime>, ChainError> {
        let versions = self.versions(hash).await?;
        let known = self.state.read().known.get(&versions.spec_version).cloned();
        match known {
            Some(runtime) => Ok(runtime),
            None => self.store(versions, metadata(&self.rpc, hash).await?).await,
        }
    }

    async fn versions(&self, at: BlockHash) -> Result<Versions, ChainError> {
        self.rpc.call("the runtime's version", "state_getRuntimeVersion", params([&at.to_string()])).await
    }

    async fn store(&self, versions: Versions, metadata: Metadata) -> Result<Arc<Runtime>, ChainError> {
        let Versions { spec_version, transaction_version } = versions;
        let runtime = Runtime::new(&self.rpc, self.genesis_hash, (spec_version, transaction_version), metadata).await?;
        let runtime = Arc::new(runtime);
        let mut state = self.state.write();
        state.used.retain(|used| *used != spec_version);
        state.used.push_back(spec_version);
        if state.used.len() > RUNTIMES_MAX {
            let confirmed = state.confirmed;
            if let Some(oldest) = state.used.iter().position(|used| Some(*used) != confirmed) {
                state.used.remove(oldest).and_then(|oldest| state.known.remove(&oldest));
            }
        }
        state.known.insert(spec_version, runtime.clone());
        Ok(runtime)
    }
}

/// Follows the versions that the node announces, until the connection ends.
pub(crate) async fn follow_versions(
    runtimes: std::sync::Weak<Runtimes>,
    versions: impl Stream<Item = Result<Versions, ChainError>>,
) {
    let mut versions = std::pin::pin!(versions);
    while let Some(Ok(versions)) = versions.next().await {
        match runtimes.upgrade() {
            Some(runtimes) => runtimes.announce(versions.spec_version),
            None => return,
        }
    }
}

fn brings_upgrade(header: &Header) -> bool {
    header.digest.logs.contains(&DigestItem::RuntimeEnvironmentUpdated)
}

async fn metadata(rpc: &Rpc, at: BlockHash) -> Result<Metadata, ChainError> {
    const WHAT: &str = "the runtime's metadata";
    let undecodable = |source: Cause| ChainError::Decode { what: WHAT, source };
    let hash = at.to_string();
    let versioned = rpc.runtime_call(WHAT, "Metadata_metadata_at_version", &METADATA_VERSION.encode(), &hash).await;
    let bytes = match versioned {
        Ok(bytes) => {
            let opaque = Option::<Vec<u8>>::decode(&mut bytes.as_slice()).map_err(|error| undecodable(error.into()))?;
            drop(bytes);
            opaque
        }
        // Old runtimes do not have this call.
        Err(ChainError::Rpc { .. }) => None,
        Err(error) => return Err(error),
    };
    let bytes = if let Some(bytes) = bytes {
        bytes
    } else {
        let HexBytes(bytes) = rpc.call(WHAT, "state_getMetadata", params([&hash])).await?;
        bytes
    };
    Metadata::decode_from(&bytes).map_err(|error| undecodable(error.into()))
}

//! The submitter's RPC connection to a subtensor node.
//!
//! The submitter shares the querier's connection if there is one. A submission then does not have to connect or
//! download metadata, and public endpoints see a single client. The runtime version is queried for each signature,
//! because subtensor nodes reject extrinsics that were signed for another runtime.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt as _, TryStreamExt};
use parking_lot::Mutex;
use sidecar_util::{BlockHash, Coldkey, Endpoint, Hotkey, NetUid, Tao};
use subxt::config::substrate::H256;
use subxt::config::{Hasher as _, RpcConfigFor};
use subxt::error::DispatchError;
use subxt::events::Phase;
use subxt::ext::codec::Decode;
use subxt::ext::scale_value::Composite;
use subxt::metadata::ArcMetadata;
use subxt::rpcs::{LegacyRpcMethods, RpcClient};
use subxt::utils::AccountId32;
use tokio::time::Instant;

use super::authority::{self, Signatory};
use super::beacon::Beacon;
use super::call::Call;
use super::chain_link::ChainLink;
use super::facts;
use super::failure::{Pause, Refusal};
use super::journal::{CallResult, ChainEvent, ExtrinsicHash};
use super::plan::{self, Plan, Planned};
use super::request::Request;
use super::second_signer::{self, Findings, OwnActivity, SignedInBlock, Watched};
use super::unsigned::{Signed, Unsigned};
use crate::ChainError;
use crate::client::ChainConnection;
use crate::nesting;
use crate::reads::block::Block;
use crate::rpc::{CALL_DEADLINE, refused};
use crate::runtime::{Hasher, Runtime, RuntimeConfig, RuntimesOfBlock};
use crate::source::{ChainSource as _, Head};

/// Minimum timeout of an RPC call. It applies on chains whose blocks take only milliseconds.
const CALL_DEADLINE_MIN: Duration = Duration::from_secs(3);

/// Timeout of an RPC call, in block times. After this long, trying another subtensor node is better than waiting.
const CALL_DEADLINE_BLOCKS: u32 = 4;

/// Maximum number of blocks whose extrinsic hashes are cached. This covers twice the longest era, plus the blocks that
/// are not finalised yet.
const BLOCKS_KEPT: usize = 512;

/// Maximum number of blocks past the end of an era from which a search follows parent hashes. If the tip is further
/// ahead, the search looks up the era's last block by number instead.
const WALK_MAX: u64 = 8;

/// Longest normal gap between blocks, for chains that do not declare a block time.
const QUIET: Duration = Duration::from_secs(10);

/// Storage key of `System.Events`: twox128 of both names.
const EVENTS_KEY: [u8; 32] = [
    0x26, 0xaa, 0x39, 0x4e, 0xea, 0x56, 0x30, 0xe0, 0x7c, 0x48, 0xae, 0x0c, 0x95, 0x58, 0xce, 0xf7, 0x80, 0xd4, 0x1e,
    0x5e, 0x16, 0x05, 0x67, 0x65, 0xbc, 0x84, 0x61, 0x85, 0x10, 0x72, 0xc9, 0xd7,
];

/// Returns how long to wait for a block announcement before querying the subtensor node for its newest blocks.
pub(crate) fn quiet(block_time: Option<Duration>) -> Duration {
    block_time.map_or(QUIET, |time| (3 * time).clamp(Duration::from_secs(1), Duration::from_mins(1)))
}

/// A subtensor node's best block and its last finalised block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tips {
    pub(crate) best: Head,
    pub(crate) finalized: Head,
}

impl Tips {
    /// Combines the two blocks. They come from different messages, so `finalized` can be newer than `best`, in which
    /// case it is also used as the best block.
    fn new(best: Head, finalized: Head) -> Self {
        Self { best: if finalized.number > best.number { finalized } else { best }, finalized }
    }
}

/// The last best and finalised blocks that a subtensor node has announced, and when the best block arrived.
#[derive(Debug, Default)]
struct Announced {
    best: Option<(Head, Instant)>,
    finalized: Option<Head>,
}

/// The hashes and signers of a block's extrinsics, in block order.
#[derive(Debug)]
struct Body {
    number: u64,
    parent: H256,
    extrinsics: Vec<H256>,
    signers: Vec<Option<Hotkey>>,
}

impl Body {
    fn position_of(&self, wanted: &BTreeSet<ExtrinsicHash>) -> Option<usize> {
        self.extrinsics.iter().position(|hash| wanted.contains(&ExtrinsicHash(BlockHash(hash.0))))
    }
}

/// An extrinsic found in a block of the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) block: Head,
    pub(crate) index: usize,
    pub(crate) hash: ExtrinsicHash,
}

/// The blocks in which an extrinsic can be included.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Era {
    /// The block at which the era starts. Only later blocks can include the extrinsic.
    pub(crate) anchor: Head,
    pub(crate) blocks: u64,
}

impl Era {
    /// Starts an era at the last final block, so that it survives any reorganisation. If finality lags so far that more
    /// than half of that era would already be over, starts at the best block instead.
    pub(crate) fn new(tips: Tips, blocks: u64) -> Self {
        let behind = tips.best.number.saturating_sub(tips.finalized.number);
        Self { anchor: if behind <= blocks / 2 { tips.finalized } else { tips.best }, blocks }
    }

    /// First block in which the extrinsic can no longer be included.
    pub(crate) fn death(&self) -> u64 {
        self.anchor.number + self.blocks
    }
}

/// Why nothing was signed.
#[derive(Debug)]
pub(crate) enum SignError {
    Chain(ChainError),
    /// The runtime does not have the call.
    NotOffered(String),
    Key(sidecar_util::SignError),
}

/// A `ChainLink` that uses a real RPC connection.
pub(crate) struct RpcLink {
    connection: ChainConnection,
    methods: LegacyRpcMethods<RpcConfigFor<RuntimeConfig>>,
    announced: Arc<Mutex<Announced>>,
    /// The most recently used runtime, with the hash of the block for which it was looked up.
    runtime: Mutex<Option<(BlockHash, Arc<Runtime>)>>,
    bodies: Mutex<BTreeMap<H256, Arc<Body>>>,
}

impl RpcLink {
    /// Creates a link that uses an existing connection, which may be shared.
    pub(crate) fn over(connection: ChainConnection) -> Self {
        let deadline = connection
            .block_time()
            .map_or(CALL_DEADLINE, |time| (time * CALL_DEADLINE_BLOCKS).clamp(CALL_DEADLINE_MIN, CALL_DEADLINE));
        let methods = LegacyRpcMethods::new(RpcClient::new(connection.rpc().for_submissions(deadline)));
        let (announced, runtime, bodies) = (Arc::default(), Mutex::default(), Mutex::default());
        Self { connection, methods, announced, runtime, bodies }
    }

    /// Returns a `Block` for `head` that uses the runtime in that block's state for both calls and storage.
    pub(crate) async fn block(&self, head: Head) -> Result<Block, ChainError> {
        let known = self.runtime.lock().clone().filter(|(hash, _)| *hash == head.hash);
        let runtime = match known {
            Some((_, runtime)) => runtime,
            None => self.connection.runtimes().at(head.hash).await?,
        };
        *self.runtime.lock() = Some((head.hash, runtime.clone()));
        let runtimes = RuntimesOfBlock { calls: runtime.clone(), storage: runtime };
        Ok(Block { connection: self.connection.clone(), head, runtimes })
    }

    /// Returns the extrinsics that `account` signed in block `number` and that are not in `known`, and whether the
    /// block contains a known extrinsic.
    pub(super) async fn signed_in(
        &self,
        number: u64,
        account: Hotkey,
        known: &BTreeSet<ExtrinsicHash>,
    ) -> Result<SignedInBlock, ChainError> {
        let hash = H256(self.connection.block_hash(number).await?.0);
        // If one of our own extrinsics is in this block, the search for it has already cached the block.
        let body = self.body(hash).await?;
        let is_unknown = |index: &usize| {
            body.signers[*index] == Some(account)
                && !known.contains(&ExtrinsicHash(BlockHash(body.extrinsics[*index].0)))
        };
        let indices: Vec<usize> = (0..body.extrinsics.len()).filter(is_unknown).collect();
        let mut unknown = Vec::new();
        if !indices.is_empty() {
            let block = self.methods.chain_get_block(Some(hash)).await.map_err(refused("a block"))?;
            let all = block.ok_or_else(|| no_block(number))?.block.extrinsics;
            unknown = indices.into_iter().filter_map(|index| Some(all.get(index)?.0.clone())).collect();
        }
        let parent = Head { number: number.saturating_sub(1), hash: BlockHash(body.parent.0) };
        Ok(SignedInBlock { parent, has_known: body.position_of(known).is_some(), unknown })
    }

    pub(crate) fn hasher(&self) -> Hasher {
        self.connection.hasher()
    }

    async fn body(&self, hash: H256) -> Result<Arc<Body>, ChainError> {
        if let Some(body) = self.bodies.lock().get(&hash) {
            return Ok(body.clone());
        }
        let operation = "a block";
        let block = self.methods.chain_get_block(Some(hash)).await.map_err(refused(operation))?;
        let block = block.ok_or_else(|| no_block(BlockHash(hash.0)))?.block;
        let hasher = self.hasher();
        let body = Arc::new(Body {
            number: block.header.number,
            parent: block.header.parent_hash,
            extrinsics: block.extrinsics.iter().map(|bytes| hasher.hash(&bytes.0)).collect(),
            signers: block.extrinsics.iter().map(|bytes| second_signer::signer(&bytes.0)).collect(),
        });
        let mut bodies = self.bodies.lock();
        bodies.insert(hash, body.clone());
        if bodies.len() > BLOCKS_KEPT {
            let newest = bodies.values().map(|body| body.number).max().unwrap_or(0);
            bodies.retain(|_, body| body.number + u64::try_from(BLOCKS_KEPT / 2).unwrap_or(0) > newest);
        }
        Ok(body)
    }
}

#[async_trait]
impl ChainLink for RpcLink {
    fn endpoint(&self) -> &Endpoint {
        self.connection.endpoint()
    }

    fn genesis_hash(&self) -> BlockHash {
        self.connection.genesis_hash()
    }

    fn block_time(&self) -> Option<Duration> {
        self.connection.block_time()
    }

    async fn tips(&self) -> Result<Tips, ChainError> {
        let (best, finalized) = futures::try_join!(self.connection.head(), self.connection.finalized_head())?;
        Ok(Tips::new(best, finalized))
    }

    async fn announced_tips(&self) -> Result<Tips, ChainError> {
        let Announced { best, finalized } = *self.announced.lock();
        match (best, finalized) {
            (Some((best, at)), Some(finalized)) if at.elapsed() < quiet(self.block_time()) => {
                Ok(Tips::new(best, finalized))
            }
            _ => self.tips().await,
        }
    }

    async fn wakeups(&self) -> Result<BoxStream<'static, Result<(), ChainError>>, ChainError> {
        let (best, finalized) = futures::try_join!(self.connection.heads(), self.connection.finalized_heads())?;
        let (announced, also_announced) = (self.announced.clone(), self.announced.clone());
        let best = best.map_ok(move |head| announced.lock().best = Some((head, Instant::now())));
        let finalized = finalized.map_ok(move |head| also_announced.lock().finalized = Some(head));
        Ok(stream::select(best, finalized).boxed())
    }

    async fn nonce(&self, account: &Hotkey, at: Head) -> Result<u64, ChainError> {
        let operation = "the account's nonce";
        let call = self.methods.state_call(
            "AccountNonceApi_account_nonce",
            Some(account.as_bytes().as_slice()),
            Some(H256(at.hash.0)),
        );
        let bytes = call.await.map_err(refused(operation))?;
        let decode = |bytes: &[u8]| match bytes.len() {
            4 => u32::decode(&mut &*bytes).map(u64::from),
            _ => u64::decode(&mut &*bytes),
        };
        decode(&bytes).map_err(|error| ChainError::Decode { what: operation, source: error.into() })
    }

    async fn pool_nonce(&self, account: &Hotkey) -> Result<u64, ChainError> {
        let account = AccountId32(*account.as_bytes());
        self.methods.system_account_next_index(&account).await.map_err(refused("the account's nonce"))
    }

    async fn second_signer(
        &self,
        at: Head,
        signatory: &Signatory,
        watched: Watched,
        own: &OwnActivity,
    ) -> Result<Findings, ChainError> {
        second_signer::find(self, &self.block(at).await?, signatory, watched, own).await
    }

    async fn plan(&self, tips: Tips, signatory: &Signatory, request: &Request, beacon: Beacon) -> Planned<Plan> {
        plan::plan(&self.block(tips.best).await?, signatory, request, beacon).await
    }

    async fn pause(&self, tips: Tips, request: &Request, hotkey: &Hotkey, pause: Pause) -> Result<u64, ChainError> {
        facts::pause(&self.block(tips.best).await?, request, hotkey, pause).await
    }

    async fn missing_grant(
        &self,
        at: Head,
        signatory: &Signatory,
        netuid: NetUid,
    ) -> Result<Option<String>, ChainError> {
        authority::missing_grant(&self.block(at).await?, signatory, (netuid, 0), true).await
    }

    async fn payer(&self, at: Head, signatory: &Signatory) -> Result<(Coldkey, Tao), ChainError> {
        authority::payer(&self.block(at).await?, signatory).await
    }

    async fn sign(
        &self,
        tips: Tips,
        call: &Call,
        signatory: &Signatory,
        nonce: u64,
        era: Era,
    ) -> Result<Signed, SignError> {
        let not_offered = |error: ChainError| SignError::NotOffered(error.chain());
        let block = self.block(tips.best).await.map_err(SignError::Chain)?;
        let unsigned = Unsigned::new(&block, call.payload(signatory), nonce, era).await.map_err(SignError::Chain)?;
        let (key, parts) = (&signatory.key, unsigned.parts().map_err(not_offered)?);
        let signature = key.sign_extrinsic(&parts).await.map_err(SignError::Key)?;
        unsigned.sign(&key.hotkey(), key.crypto(), signature).map_err(not_offered)
    }

    async fn submit(&self, bytes: &[u8]) -> Result<Result<(), Refusal>, ChainError> {
        match self.methods.author_submit_extrinsic(bytes).await {
            Ok(_) => Ok(Ok(())),
            Err(subxt::rpcs::Error::User(error)) => {
                let data = error.data.as_deref().map(|data| data.get().trim_matches('"').to_owned());
                let text = data.map_or_else(|| error.message.clone(), |data| format!("{}: {data}", error.message));
                Ok(Err(Refusal { code: error.code, text }))
            }
            Err(error) => Err(refused("the submission of an extrinsic")(error)),
        }
    }

    async fn find(
        &self,
        wanted: &BTreeSet<ExtrinsicHash>,
        tip: Head,
        first: u64,
        last: u64,
    ) -> Result<Option<Found>, ChainError> {
        let (mut hash, mut number) = (H256(tip.hash.0), tip.number);
        if number > last.saturating_add(WALK_MAX) {
            number = last;
            let operation = "a block hash";
            let found = self.methods.chain_get_block_hash(Some(last.into())).await.map_err(refused(operation))?;
            hash = found.ok_or_else(|| no_block(last))?;
        }
        while number >= first {
            let body = self.body(hash).await?;
            if let Some(index) = body.position_of(wanted) {
                let block = Head { number: body.number, hash: BlockHash(hash.0) };
                return Ok(Some(Found { block, index, hash: ExtrinsicHash(BlockHash(body.extrinsics[index].0)) }));
            }
            if number == 0 {
                break;
            }
            (hash, number) = (body.parent, number - 1);
        }
        Ok(None)
    }

    async fn outcome(&self, found: Found) -> Result<(Vec<ChainEvent>, CallResult), ChainError> {
        let operation = "the block's events";
        let hash = H256(found.block.hash.0);
        let body = self.body(hash).await?;
        // Use the parent's runtime: a block that contains an upgrade is still executed by the old runtime.
        let runtime = self.connection.runtimes().at(BlockHash(body.parent.0));
        let bytes = self.methods.state_get_storage(&EVENTS_KEY, Some(hash)).map_err(refused(operation));
        let (runtime, bytes) = match futures::try_join!(runtime, bytes) {
            Ok((runtime, bytes)) => (runtime, bytes.unwrap_or_default()),
            // Subtensor nodes prune a block's state, which contains the events, earlier than the block itself.
            Err(error) if error.is_state_discarded() => {
                return Ok((Vec::new(), CallResult::Unreadable { why: error.chain() }));
            }
            Err(error) => return Err(error),
        };
        let (at, metadata) = (runtime.at(found.block).await?, &runtime.metadata);
        let mut events = Vec::new();
        let (mut result, mut failed_item) = (None, None);
        let all = at.events().from_bytes(bytes);
        for event in nesting::collect(all.iter()) {
            let event = event.map_err(|error| ChainError::Decode { what: operation, source: error.into() })?;
            if event.phase() != Phase::ApplyExtrinsic(u32::try_from(found.index).unwrap_or(u32::MAX)) {
                continue;
            }
            match (event.pallet_name(), event.event_name()) {
                // This event follows the result of a proxied call, and must not overwrite that call's failure.
                ("System", "ExtrinsicSuccess") => result = result.or(Some(CallResult::Success)),
                ("Proxy", "ProxyExecuted") => {
                    // The event's only field is a `Result<(), DispatchError>`, in which a first byte of 1 means `Err`.
                    if let [1, error @ ..] = event.field_bytes() {
                        result = Some(failed_call(error, metadata));
                    }
                }
                ("SubtensorModule", "BatchWeightItemFailed") => {
                    // The event's fields are the netuid, followed by the error.
                    failed_item = event.field_bytes().get(size_of::<u16>()..).map(|error| failed_call(error, metadata));
                }
                ("System", "ExtrinsicFailed") => result = Some(failed_call(event.field_bytes(), metadata)),
                _ => {}
            }
            let fields = nesting::with_stack(event.field_bytes().len(), || {
                let fields = event.decode_fields_unchecked_as::<Composite<()>>();
                fields.map_or_else(|error| error.to_string(), |fields| fields.to_string())
            });
            events.push(ChainEvent {
                pallet: event.pallet_name().to_owned(),
                name: event.event_name().to_owned(),
                fields,
            });
        }
        // The chain lets a batch of weights succeed even if none of its items does.
        if !events.iter().any(|event| ["WeightsSet", "WeightsCommitted"].contains(&event.name.as_str())) {
            result = failed_item.or(result);
        }
        let missing = || CallResult::Unreadable { why: "the block contains no result of the extrinsic".to_owned() };
        Ok((events, result.unwrap_or_else(missing)))
    }
}

pub(super) fn failed_call(bytes: &[u8], metadata: &ArcMetadata) -> CallResult {
    let failed =
        |pallet: &str, name: String, docs: String| CallResult::Failed { pallet: pallet.to_owned(), name, docs };
    match DispatchError::decode_from(bytes, metadata.clone()) {
        Ok(DispatchError::Module(error)) => match error.details() {
            Ok(details) => {
                let docs: Vec<&str> = details.variant.docs.iter().map(|line| line.trim()).collect();
                failed(details.pallet.name(), details.variant.name.clone(), docs.join(" "))
            }
            Err(error) => failed("?", "Unknown".to_owned(), error.to_string()),
        },
        Ok(error) => {
            let docs = error.to_string();
            let name = match error {
                DispatchError::Token(error) => format!("{error:?}"),
                DispatchError::Arithmetic(error) => format!("{error:?}"),
                DispatchError::Transactional(error) => format!("{error:?}"),
                error => format!("{error:?}"),
            };
            failed("System", name, docs)
        }
        Err(error) => failed("?", "Unknown".to_owned(), error.to_string()),
    }
}

fn no_block(block: impl std::fmt::Display) -> ChainError {
    ChainError::NoBlock { block: block.to_string() }
}

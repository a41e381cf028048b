//! Reads. Each one is bound to a block hash, so that its result never changes and the cache needs no invalidation.

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use sidecar_util::BlockHash;
use tokio::sync::OnceCell;

use super::cache::{Cache, Key};
use super::{Backend, to_json};
use crate::Json;
use crate::error::{RpcResult, invalid_params};
use crate::header::{blake2, hex_number};
use crate::upstream::{Lane, Ticket};
use crate::weak_map::WeakMap;

/// Functions of the runtime whose results do not depend on the state.
const RUNTIME_CONSTANTS: [&str; 4] =
    ["Core_version", "Metadata_metadata", "Metadata_metadata_at_version", "Metadata_metadata_versions"];

/// What a result depends on, apart from the parameters.
#[derive(Clone, Copy)]
enum Scope {
    /// Nothing, because a parameter names the block.
    Block,
    /// The runtime, given as in [`crate::blocks::Block::runtime`].
    Runtime(BlockHash),
    /// The time. Equal calls in flight are merged, but the result is not kept.
    Now,
}

pub(super) struct Reads {
    by_block: Mutex<Cache>,
    /// A cache of its own, so that the state of each new block does not evict the metadata.
    by_runtime: Mutex<Cache>,
    in_flight: WeakMap<Key, Flight>,
}

/// A read and all clients that wait for it. If the client that makes the call leaves, the next one makes it.
#[derive(Default)]
struct Flight {
    ticket: Arc<Ticket>,
    result: OnceCell<RpcResult<Json>>,
}

impl Reads {
    pub(super) fn new(bytes_max: usize) -> Self {
        let by_runtime = Mutex::new(Cache::new(bytes_max / 4));
        Self { by_block: Mutex::new(Cache::new(bytes_max - bytes_max / 4)), by_runtime, in_flight: WeakMap::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.by_block.lock().bytes + self.by_runtime.lock().bytes
    }
}

impl Backend {
    /// Reads at the block whose hash is the parameter at `position`. The default is the best block.
    pub(super) async fn read_at(
        &self,
        address: IpAddr,
        method: &'static str,
        mut params: Vec<Value>,
        position: usize,
    ) -> RpcResult<Json> {
        params.resize(position + 1, Value::Null);
        let at = match &params[position] {
            Value::Null => self.heads().await?.best.header.hash,
            given => {
                let hash = given.as_str().and_then(|text| hex::decode_to_array(text).ok());
                BlockHash(hash.ok_or_else(|| invalid_params(format_args!("parameter {} is not a hash", position + 1)))?)
            }
        };
        if method == "chain_getHeader"
            && let Some(block) = self.blocks.borrow().get(at)
        {
            return Ok(block.header.json.clone());
        }
        let is_constant = match method {
            "state_call" => RUNTIME_CONSTANTS.iter().any(|function| params[0] == *function),
            _ => matches!(method, "state_getMetadata" | "state_getRuntimeVersion"),
        };
        let scope = if is_constant { Scope::Runtime(self.blocks.borrow().runtime_of(at)) } else { Scope::Block };
        params[position] = json!(at);
        let keyed = if is_constant { &params[..position] } else { &params };
        self.read(address, method, &params, keyed, scope).await
    }

    /// Reads a property of the chain or the node, once for each runtime.
    pub(super) async fn read_property(&self, address: IpAddr, method: &'static str) -> RpcResult<Json> {
        self.read(address, method, &[], &[], Scope::Runtime(self.heads().await?.best.runtime)).await
    }

    /// Reads a value that can change at any time.
    pub(super) async fn read_now(&self, address: IpAddr, method: &'static str, params: &[Value]) -> RpcResult<Json> {
        self.read(address, method, params, params, Scope::Now).await
    }

    /// `chain_getBlockHash` of a number, of a list of numbers, or of the best block.
    pub(super) async fn block_hash(&self, address: IpAddr, number: &Value) -> RpcResult<Json> {
        let heads = self.heads().await?;
        let parsed = match number {
            Value::Null => return Ok(to_json(&heads.best.header.hash)),
            Value::String(text) => hex_number(text),
            _ => number.as_u64().and_then(|number| u32::try_from(number).ok()),
        };
        let mut scope = Scope::Now;
        if let Some(number) = parsed {
            let known = self.blocks.borrow().hash_of(number);
            if known.is_some() || number > heads.best.header.number {
                return Ok(to_json(&known));
            }
            if number <= heads.finalized.header.number {
                // A final hash changes only if a test chain is reset, and the runtime then counts as a new one.
                scope = Scope::Runtime(heads.finalized.runtime);
            }
        }
        let params = std::slice::from_ref(number);
        self.read(address, "chain_getBlockHash", params, params, scope).await
    }

    /// Answers from the cache, joins an equal call, or asks the endpoint. Calls are equal if `keyed` and `scope` are.
    async fn read(
        &self,
        address: IpAddr,
        method: &'static str,
        params: &[Value],
        keyed: &[Value],
        scope: Scope,
    ) -> RpcResult<Json> {
        let (cache, runtime) = match scope {
            Scope::Block => (Some(&self.reads.by_block), None),
            Scope::Runtime(runtime) => (Some(&self.reads.by_runtime), Some(runtime)),
            Scope::Now => (None, None),
        };
        let key = blake2(to_json(&(method, keyed, runtime)).get().as_bytes());
        // The flight comes first. Otherwise an equal call could end between the two lookups, and be made again.
        let flight = self.reads.in_flight.get(key);
        if let Some(result) = cache.and_then(|cache| cache.lock().get(&key)) {
            return Ok(result);
        }
        self.upstream.join(address, &flight.ticket);
        let fetch = || async {
            let result = self.upstream.read((Lane::Read, address), &flight.ticket, method, params).await?;
            // An empty storage item stays empty, but a block that the node does not know can still arrive.
            if let Some(cache) = cache.filter(|_| result.get() != "null" || method.starts_with("state_")) {
                cache.lock().insert(key, result.clone());
            }
            Ok(result)
        };
        flight.result.get_or_init(fetch).await.clone()
    }
}

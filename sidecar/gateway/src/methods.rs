//! The RPC methods that the gateway serves, and how each is answered.
//!
//! These are Substrate's legacy methods and the Ethereum methods in [`evm`]. Clients that also support `chainHead_v1_*`
//! check `rpc_methods` first.

mod cache;
mod evm;
mod reads;
mod submissions;
mod subscriptions;
mod turns;

use std::sync::Arc;
use std::time::Duration;

use jsonrpsee::core::RegisterMethodError;
use jsonrpsee::types::Params;
use jsonrpsee::{ConnectionId, Extensions, RpcModule};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::watch;

pub(crate) use reads::Reads;

use crate::Json;
use crate::blocks::{Blocks, Heads};
use crate::error::{self, RpcResult};
use crate::metrics::Metrics;
use crate::origin::Origin;
use crate::upstream::{Link, Spares, Upstream};
use subscriptions::Topic;

/// Delay before the gateway retries one of its own reads.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum Call {
    /// A read whose parameter at this position is a block hash.
    At(usize),
    Property,
    Now,
    BlockHash,
    FinalHead,
    NextIndex(turns::Client),
    Pool,
    Submit,
    SubmitToEvm,
}

/// Each method's name, aliases and handling.
const CALLS: &[(&str, &[&str], Call)] = &[
    ("author_pendingExtrinsics", &[], Call::Pool),
    ("author_submitExtrinsic", &[], Call::Submit),
    ("chain_getBlock", &[], Call::At(0)),
    ("chain_getBlockHash", &["chain_getHead"], Call::BlockHash),
    ("chain_getFinalizedHead", &["chain_getFinalisedHead"], Call::FinalHead),
    ("chain_getHeader", &[], Call::At(0)),
    ("payment_queryFeeDetails", &[], Call::At(1)),
    ("payment_queryInfo", &[], Call::At(1)),
    ("state_call", &["state_callAt"], Call::At(2)),
    ("state_getKeys", &[], Call::At(1)),
    ("state_getKeysPaged", &["state_getKeysPagedAt"], Call::At(3)),
    ("state_getMetadata", &[], Call::At(0)),
    ("state_getReadProof", &[], Call::At(1)),
    ("state_getRuntimeVersion", &["chain_getRuntimeVersion"], Call::At(0)),
    ("state_getStorage", &["state_getStorageAt"], Call::At(1)),
    ("state_getStorageHash", &["state_getStorageHashAt"], Call::At(1)),
    ("state_getStorageSize", &["state_getStorageSizeAt"], Call::At(1)),
    ("state_queryStorageAt", &[], Call::At(1)),
    ("account_nextIndex", &[], Call::NextIndex(turns::Client::Sdk)),
    ("system_accountNextIndex", &[], Call::NextIndex(turns::Client::Signer)),
    ("system_chain", &[], Call::Property),
    ("system_chainType", &[], Call::Property),
    ("system_health", &[], Call::Now),
    ("system_name", &[], Call::Property),
    ("system_properties", &[], Call::Property),
    ("system_syncState", &[], Call::Now),
    ("system_version", &[], Call::Property),
];

/// Each subscription's method names (subscribe, notification, unsubscribe) and topic.
const SUBSCRIPTIONS: &[([&str; 3], Topic)] = &[
    (["chain_subscribeNewHeads", "chain_newHead", "chain_unsubscribeNewHeads"], Topic::BestHeads),
    (["chain_subscribeNewHead", "chain_newHead", "chain_unsubscribeNewHead"], Topic::BestHeads),
    (["chain_subscribeFinalizedHeads", "chain_finalizedHead", "chain_unsubscribeFinalizedHeads"], Topic::FinalHeads),
    (["chain_subscribeFinalisedHeads", "chain_finalizedHead", "chain_unsubscribeFinalisedHeads"], Topic::FinalHeads),
    (
        ["state_subscribeRuntimeVersion", "state_runtimeVersion", "state_unsubscribeRuntimeVersion"],
        Topic::RuntimeVersion,
    ),
    (["state_subscribeStorage", "state_storage", "state_unsubscribeStorage"], Topic::Storage),
];

const SUBMIT_AND_WATCH: &str = "author_submitAndWatchExtrinsic";

/// State shared by all methods. Each submodule implements its own methods on this type.
pub(crate) struct Backend {
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) metrics: Arc<Metrics>,
    spares: Spares,
    blocks: watch::Receiver<Blocks>,
    reads: Reads,
    turns: turns::Turns,
}

impl Backend {
    pub(crate) fn new(
        upstream: Arc<Upstream>,
        spares: Spares,
        blocks: watch::Receiver<Blocks>,
        reads: Reads,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self { upstream, metrics, spares, blocks, reads, turns: turns::Turns::default() }
    }

    /// Returns the reason why the gateway is not ready for new clients, or `None` if it is ready. A rate limit makes it
    /// unready only until it has reached the chain for the first time.
    pub(crate) fn problem(&self) -> Option<String> {
        match self.upstream.link.borrow().clone() {
            Link::Connected(_) => None,
            Link::Limited { .. } if self.blocks.borrow().heads.is_some() => None,
            Link::Limited { reason } | Link::Missing { reason, .. } => Some(reason),
        }
    }

    /// Returns the metrics in the Prometheus text format.
    pub(crate) fn report(&self) -> String {
        self.upstream.measure();
        let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
        self.metrics.tasks.set(tasks.try_into().unwrap_or(i64::MAX));
        self.metrics.cache_bytes.set(self.reads.bytes().try_into().unwrap_or(i64::MAX));
        if let Some(heads) = &self.blocks.borrow().heads {
            for (status, block) in [("best", &heads.best), ("final", &heads.finalized)] {
                self.metrics.block.get_or_create(&[("status", status)]).set(block.header.number.into());
            }
        }
        self.metrics.encode()
    }

    /// Returns the current heads. Fails during an outage, because a client could not tell that the heads are stale.
    async fn heads(&self, origin: &Origin) -> RpcResult<Heads> {
        self.upstream.available(origin).await.map_err(|error| origin.give_up(error))?;
        Ok(self.heads_when(|_| true).await)
    }

    async fn heads_when(&self, condition: impl Fn(&Heads) -> bool) -> Heads {
        let mut blocks = self.blocks.clone();
        let found = blocks.wait_for(|blocks| blocks.heads.as_ref().is_some_and(&condition)).await;
        match found.ok().and_then(|blocks| blocks.heads.clone()) {
            Some(heads) => heads,
            // The gateway is shutting down, which closes the caller's connection.
            None => std::future::pending().await,
        }
    }

    async fn call(
        self: &Arc<Self>,
        method: &'static str,
        call: Call,
        params: Vec<Value>,
        from: &Extensions,
    ) -> RpcResult<Json> {
        let origin = origin(from);
        match call {
            Call::At(position) => self.read_at(origin, method, params, position).await,
            Call::Property => self.read_property(origin, method).await,
            Call::Now => self.read_now(origin, method, params).await,
            Call::BlockHash => self.block_hash(origin, params.first().unwrap_or_default()).await,
            Call::FinalHead => Ok(to_json(&self.heads(origin).await?.finalized.header.hash)),
            Call::NextIndex(client) => {
                let connection = *from.get::<ConnectionId>().expect("jsonrpsee adds the connection to each request");
                self.next_index(origin, turns::Caller { address: origin.address, connection, client }, params).await
            }
            Call::Pool => self.read_pool(origin, method, params).await,
            Call::Submit => self.submit(origin.address, &params).await,
            Call::SubmitToEvm => self.submit_to_evm(origin.address, &params).await,
        }
    }
}

/// Builds the RPC module with all methods. Each request's extensions must contain its [`Origin`].
pub(crate) fn module(backend: Arc<Backend>, read_only: bool) -> Result<RpcModule<Backend>, RegisterMethodError> {
    let mut module = RpcModule::from_arc(backend);
    for &(method, aliases, call) in CALLS.iter().chain(evm::CALLS) {
        module.register_async_method(method, move |params, backend, from| async move {
            backend.call(method, call, list(method, &params)?, &from).await.map(|result| (*result).to_owned())
        })?;
        aliases.iter().try_for_each(|alias| module.register_alias(alias, method))?;
    }
    for &([subscribe, notify, unsubscribe], topic) in SUBSCRIPTIONS {
        module.register_subscription(
            subscribe,
            notify,
            unsubscribe,
            move |params, pending, backend, from| async move {
                backend.subscribe(origin(&from), topic, &list(subscribe, &params).unwrap_or_default(), pending).await
            },
        )?;
    }
    module.register_subscription(
        SUBMIT_AND_WATCH,
        "author_extrinsicUpdate",
        "author_unwatchExtrinsic",
        |params, pending, backend, from| async move {
            backend
                .submit_and_watch(origin(&from).address, &list(SUBMIT_AND_WATCH, &params).unwrap_or_default(), pending)
                .await
        },
    )?;
    if read_only {
        let of_pool: Vec<_> =
            module.method_names().filter(|name| name.starts_with("author_") || *name == evm::SEND).collect();
        for name in of_pool {
            module.remove_method(name);
        }
    }
    let mut names: Vec<&str> = module.method_names().chain(["rpc_methods"]).collect();
    names.sort_unstable();
    module.register_method("rpc_methods", move |_, _, _| json!({ "methods": names }))?;
    Ok(module)
}

fn origin(from: &Extensions) -> &Origin {
    from.get().expect("the server adds the origin to each request")
}

/// Returns the parameters as a list. Named parameters are converted, so that both forms share cache entries.
fn list(method: &str, params: &Params<'_>) -> RpcResult<Vec<Value>> {
    match params.parse() {
        Ok(Value::Null) => Ok(Vec::new()),
        Ok(Value::Array(list)) => Ok(list),
        Ok(Value::Object(named)) => Ok(sidecar_util::rpc::positional(method, named)),
        _ => Err(error::invalid_params("the gateway needs a list or an object")),
    }
}

fn to_json(value: &impl Serialize) -> Json {
    serde_json::value::to_raw_value(value).expect("the gateway's values have only strings as keys").into()
}

//! Extrinsic submissions.
//!
//! Every submission is forwarded to the subtensor node, even if the gateway has seen the same bytes before: clients
//! recover a lost extrinsic by resending it, and the transaction pool's answer can change. Identical bytes have the
//! same nonce, so they cannot take effect twice.
//!
//! The gateway never retries an extrinsic that the subtensor node may already have. The retry could be rejected even
//! though the first copy is included, and the caller would then sign the request again. For the same reason, a watch
//! that loses its endpoint is not restarted. The gateway searches the finalised blocks for the extrinsic instead.
//!
//! An error that comes from neither the transaction pool nor a rate limit means that the endpoint does not accept
//! submissions, for example because it is a read-only proxy. The same bytes are then sent to the other endpoints.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jsonrpsee::core::SubscriptionResult;
use jsonrpsee::types::ErrorObjectOwned;
use jsonrpsee::types::error::METHOD_NOT_FOUND_CODE;
use jsonrpsee::{PendingSubscriptionSink, SubscriptionSink};
use serde::Deserialize;
use serde_json::value::to_raw_value;
use serde_json::{Value, json};
use sidecar_transport::refusal::POOL_CODES;
use sidecar_util::BlockHash;
use tokio::time::{sleep, timeout};

use super::{Backend, RETRY_PAUSE, SUBMIT_AND_WATCH};
use crate::Json;
use crate::blocks::Blocks;
use crate::error::{self, RpcResult};
use crate::origin::Origin;
use crate::upstream::{CallError, Connection, Provider, Subscription};

const SUBMIT: &str = "author_submitExtrinsic";

/// The extrinsic statuses after which an `author_submitAndWatchExtrinsic` subscription ends.
const LAST_STATUSES: [&str; 5] = ["finalized", "finalityTimeout", "usurped", "dropped", "invalid"];

/// Maximum number of finalised blocks to search for an extrinsic whose status subscription was lost. The SDKs'
/// extrinsics expire after 128 blocks.
const SEARCH_BLOCKS: u32 = 140;

/// Maximum time for which an extrinsic's status update is delayed until the gateway has seen the block that it names.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// An extrinsic that the subtensor node has accepted.
struct Watch {
    extrinsic: String,
    /// The last finalised block before the submission. Only later blocks can contain the extrinsic.
    after_block: u32,
    statuses: Subscription,
    provider: Arc<Provider>,
}

impl Backend {
    /// Handles `author_submitExtrinsic`. The submission continues even if the caller disconnects.
    pub(super) async fn submit(self: &Arc<Self>, address: IpAddr, params: &[Value]) -> RpcResult<Json> {
        let (backend, extrinsic) = (self.clone(), extrinsic(params)?);
        let sending = tokio::spawn(async move {
            let _turn = backend.turns.claim(&extrinsic);
            let params = &[json!(hex::encode_prefixed(extrinsic))];
            let call = |connection: Arc<Connection>| async move { connection.call(SUBMIT, params).await };
            backend.deliver(address, SUBMIT, call).await
        });
        sending.await.map_err(|_| error::outcome_unknown())?
    }

    /// Sends an extrinsic to the current endpoint. If that endpoint does not accept submissions, tries the others in
    /// order.
    async fn deliver<T, F>(
        &self,
        address: IpAddr,
        method: &'static str,
        call: impl Fn(Arc<Connection>) -> F,
    ) -> RpcResult<T>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let (answer, provider) = self.upstream.submit(address, method, &call).await?;
        let refusal = match answer {
            Err(CallError::Node(error)) if !POOL_CODES.contains(&error.code()) => error,
            answer => return answer.map_err(submission_error),
        };
        self.upstream.log_refusal(address, method, &provider.reason(refusal.message()));
        let genesis = self.heads_when(|_| true).await.genesis;
        let mut may_have_it = refusal.code() != METHOD_NOT_FOUND_CODE;
        for spare in self.spares.other_than(&provider) {
            let Some(connection) = spare.ready(genesis).await else { continue };
            match call(connection).await {
                Err(CallError::Node(error)) if !POOL_CODES.contains(&error.code()) => {
                    may_have_it |= error.code() != METHOD_NOT_FOUND_CODE;
                }
                Err(CallError::NotExecuted(_) | CallError::TooExpensive(..)) => {}
                // An earlier attempt may have used the nonce, so the caller must not sign again.
                Err(CallError::Node(error)) if may_have_it && is_outdated(&error) => {
                    return Err(error::outcome_unknown());
                }
                answer => return answer.map_err(submission_error),
            }
        }
        Err(refusal)
    }

    /// Handles `author_submitAndWatchExtrinsic`.
    pub(super) async fn submit_and_watch(
        &self,
        address: IpAddr,
        params: &[Value],
        pending: PendingSubscriptionSink,
    ) -> SubscriptionResult {
        let mut watch = match self.start_watch(address, params).await {
            Ok(watch) => watch,
            Err(error) => {
                pending.reject(error).await;
                return Ok(());
            }
        };
        let sink = pending.accept().await?;
        let ended = tokio::select! {
            ended = self.send_statuses(address, &mut watch, &sink) => ended,
            () = sink.closed() => Ok(()),
        };
        drop(sink);
        // Dropping the upstream subscription sends an unsubscribe call, so wait for the budget first.
        watch.provider.pace().await;
        ended
    }

    async fn start_watch(&self, address: IpAddr, params: &[Value]) -> RpcResult<Watch> {
        let bytes = extrinsic(params)?;
        let _turn = self.turns.claim(&bytes);
        let after_block = self.heads(&Origin::with_errors(address)).await?.finalized.header.number;
        let extrinsic = hex::encode_prefixed(bytes);
        let params = &[json!(extrinsic)];
        let call = |connection: Arc<Connection>| async move {
            let statuses = connection.subscribe(SUBMIT_AND_WATCH, params, "author_unwatchExtrinsic").await?;
            Ok((statuses, connection.provider.clone()))
        };
        let (statuses, provider) = self.deliver(address, SUBMIT_AND_WATCH, call).await?;
        Ok(Watch { extrinsic, after_block, statuses, provider })
    }

    async fn send_statuses(&self, address: IpAddr, watch: &mut Watch, sink: &SubscriptionSink) -> SubscriptionResult {
        while let Some(Ok(json)) = watch.statuses.next().await {
            let Ok(status) = serde_json::from_str::<Value>(json.get()) else { break };
            // The client's next read must see the effect of its extrinsic.
            let _ = timeout(HEAD_TIMEOUT, self.blocks.clone().wait_for(|blocks| has_reached(blocks, &status))).await;
            sink.send(json).await?;
            if is_last(&status) {
                return Ok(());
            }
        }
        let statuses = match self.search(address, &watch.extrinsic, watch.after_block).await {
            Some(block) => vec![json!({ "inBlock": block }), json!({ "finalized": block })],
            None => vec![json!("dropped")],
        };
        for status in statuses {
            sink.send(to_raw_value(&status)?).await?;
        }
        Ok(())
    }

    /// Searches the finalised blocks for an extrinsic, and returns the hash of the block that contains it.
    async fn search(&self, address: IpAddr, extrinsic: &str, after_block: u32) -> Option<Value> {
        for number in (after_block..=u32::MAX).skip(1).take(SEARCH_BLOCKS as usize) {
            self.heads_when(|heads| heads.finalized.header.number >= number).await;
            let (hash, block) = loop {
                match self.block(address, number).await {
                    Some(block) => break block,
                    None => sleep(RETRY_PAUSE).await,
                }
            };
            if block["block"]["extrinsics"].as_array().is_some_and(|all| all.iter().any(|one| one == extrinsic)) {
                return Some(hash);
            }
        }
        None
    }

    /// Returns the hash and contents of the block with this number.
    async fn block(&self, address: IpAddr, number: u32) -> Option<(Value, Value)> {
        let parse = |result: RpcResult<Json>| {
            serde_json::from_str(result.ok()?.get()).ok().filter(|value: &Value| !value.is_null())
        };
        let origin = &Origin::with_errors(address);
        let hash = parse(self.block_hash(origin, &json!(number)).await)?;
        let block = parse(self.read_at(origin, "chain_getBlock", vec![hash.clone()], 0).await)?;
        Some((hash, block))
    }
}

fn extrinsic(params: &[Value]) -> RpcResult<Vec<u8>> {
    let bytes = params.first().and_then(Value::as_str).and_then(|text| hex::decode(text).ok());
    bytes.ok_or_else(|| error::invalid_params("the extrinsic is not a string of hex digits"))
}

pub(super) fn submission_error(error: CallError) -> ErrorObjectOwned {
    match error {
        CallError::Timeout | CallError::Closed(_) | CallError::Lost(_) => error::outcome_unknown(),
        error => error.into(),
    }
}

fn is_outdated(verdict: &ErrorObjectOwned) -> bool {
    verdict.data().is_some_and(|data| data.get().contains("outdated"))
}

fn is_last(status: &Value) -> bool {
    LAST_STATUSES.iter().any(|name| status == name || status.get(name).is_some())
}

/// Returns whether the heads in memory have reached the block that `status` names.
fn has_reached(blocks: &Blocks, status: &Value) -> bool {
    let Some(heads) = &blocks.heads else { return false };
    [("inBlock", &heads.best), ("finalized", &heads.finalized)].into_iter().all(|(name, head)| {
        let Ok(hash) = BlockHash::deserialize(&status[name]) else { return true };
        blocks.get(hash).is_some_and(|block| block.header.number <= head.header.number)
    })
}

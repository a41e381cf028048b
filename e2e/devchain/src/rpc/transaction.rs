//! `transaction_v1_*` and `transactionWatch_v1_*`: submit extrinsics, as the current JSON-RPC specification describes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use jsonrpsee::core::RegisterMethodError;
use jsonrpsee::types::ErrorObjectOwned;
use jsonrpsee::types::error::INVALID_PARAMS_CODE;
use jsonrpsee::{PendingSubscriptionSink, RpcModule};
use serde_json::{Value, json};
use sp_runtime::traits::{BlakeTwo256, Hash as _};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::oneshot;

use super::author::{code_and_reason, send_statuses};
use super::chain::send;
use super::params::Args;
use super::session::{AbortOnDrop, Session};
use super::{RpcFailure, RpcResult};
use crate::node::{ChainEvent, Node, NodeRole, PoolError, TxStatus};
use crate::runtime::Hash;

/// Maximum number of broadcast extrinsics per connection, as in Substrate. The specification requires at least 4.
const MAX_BROADCASTS: usize = 16;

pub(super) fn register(module: &mut RpcModule<Arc<Node>>) -> Result<(), RegisterMethodError> {
    module.register_async_method("transaction_v1_broadcast", |params, node, extensions| async move {
        let bytes = Args::new(&params).bytes()?;
        RpcResult::Ok(broadcast(Arc::clone(&node), &Session::of(&extensions), bytes).await)
    })?;
    module.register_method("transaction_v1_stop", |params, _, extensions| -> RpcResult<()> {
        let id: String = Args::new(&params).required()?;
        let stopped = Session::of(extensions).broadcasts.lock().remove(&id);
        stopped.map(drop).ok_or_else(|| {
            let text = format!("Invalid params: operation `{id}` not found");
            RpcFailure(ErrorObjectOwned::owned(INVALID_PARAMS_CODE, text, None::<()>))
        })
    })?;
    module.register_subscription(
        "transactionWatch_v1_submitAndWatch",
        "transactionWatch_v1_watchEvent",
        "transactionWatch_v1_unwatch",
        |params, pending, node, extensions| async move {
            match Args::new(&params).bytes() {
                Ok(bytes) => submit_and_watch(pending, Arc::clone(&node), Session::of(&extensions).role, bytes).await,
                Err(failure) => pending.reject(failure.0).await,
            }
        },
    )?;
    Ok(())
}

/// Submits an extrinsic and returns the id of the operation, or `None` if the connection has the maximum number.
async fn broadcast(node: Arc<Node>, session: &Session, bytes: Vec<u8>) -> Option<String> {
    let (submitted, first_attempt) = oneshot::channel();
    let id = session.last_broadcast.fetch_add(1, Ordering::Relaxed).to_string();
    {
        let mut broadcasts = session.broadcasts.lock();
        if broadcasts.len() >= MAX_BROADCASTS {
            return None;
        }
        let task = tokio::spawn(submit_repeatedly(node, session.role, bytes, submitted));
        broadcasts.insert(id.clone(), AbortOnDrop(task.abort_handle()));
    }
    // The broadcast ends with the connection, and HTTP clients may disconnect after the response.
    let _ = first_attempt.await;
    Some(id)
}

/// Submits an extrinsic until the pool accepts it or rejects it for good. The client gets no errors.
async fn submit_repeatedly(node: Arc<Node>, role: NodeRole, bytes: Vec<u8>, submitted: oneshot::Sender<()>) {
    let (mut events, bytes) = (node.subscribe(), Arc::new(bytes));
    let mut submitted = Some(submitted);
    loop {
        let (submitting, bytes) = (Arc::clone(&node), Arc::clone(&bytes));
        let result = tokio::task::spawn_blocking(move || submitting.submit(role, &bytes)).await;
        let _ = submitted.take().map(|submitted| submitted.send(()));
        let Ok(Err(PoolError::TemporarilyBanned | PoolError::ImmediatelyDropped | PoolError::TooLowPriority)) = result
        else {
            return;
        };
        loop {
            match events.recv().await {
                Ok(ChainEvent::Best(_)) | Err(RecvError::Lagged(_)) => break,
                Ok(ChainEvent::Imported(_) | ChainEvent::Finalized(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }
}

/// Submits an extrinsic and reports its status. An extrinsic that the pool rejects is a status as well.
async fn submit_and_watch(pending: PendingSubscriptionSink, node: Arc<Node>, role: NodeRole, bytes: Vec<u8>) {
    let Ok(sink) = pending.accept().await else { return };
    let submitting = Arc::clone(&node);
    match tokio::task::spawn_blocking(move || submitting.submit_and_watch(role, &bytes)).await {
        Ok(Ok((hash, statuses))) => {
            send_statuses(&sink, statuses, |status| status_json(&node, hash, status)).await;
        }
        Ok(Err(error)) => {
            let event = if error == PoolError::ImmediatelyDropped { "dropped" } else { "invalid" };
            let text = match code_and_reason(&error) {
                (_, Some(reason)) => format!("{error}: {reason}"),
                (_, None) => error.to_string(),
            };
            send(&sink, &json!({ "event": event, "error": text })).await;
        }
        Err(error) => {
            send(&sink, &json!({ "event": "error", "error": error.to_string() })).await;
        }
    }
}

fn status_json(node: &Node, extrinsic: Hash, status: TxStatus) -> Value {
    let place = |block: Hash| {
        let is_here = |bytes: &Vec<u8>| BlakeTwo256::hash(bytes) == extrinsic;
        let index = node.block(block).and_then(|block| block.body.iter().position(is_here));
        json!({ "hash": block, "index": index })
    };
    match status {
        // The runtime has validated the extrinsic in both cases.
        TxStatus::Future | TxStatus::Ready => json!({ "event": "validated" }),
        TxStatus::InBlock(block) => json!({ "event": "bestChainBlockIncluded", "block": place(block) }),
        TxStatus::Retracted(_) => json!({ "event": "bestChainBlockIncluded", "block": null }),
        TxStatus::Finalized(block) => json!({ "event": "finalized", "block": place(block) }),
        TxStatus::Usurped(other) => {
            json!({ "event": "invalid", "error": format!("extrinsic {other:?} with the same nonce replaced this one") })
        }
        TxStatus::Invalid => json!({ "event": "invalid", "error": "the extrinsic became invalid" }),
        TxStatus::Dropped => json!({ "event": "dropped", "error": "the extrinsic was removed from the pool" }),
    }
}

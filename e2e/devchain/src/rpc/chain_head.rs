//! `chainHead_v1_*`: follows the head of the chain, and reads the blocks that a subscription has pinned.
//!
//! Whenever the chain changes, a subscription compares it with the blocks that it has already reported, rather than
//! forwarding the chain node's events. Slow clients, reorgs and reverts to a snapshot therefore need no special cases.
//!
//! Subscriptions, pinned blocks and operations are limited per connection. A pinned block keeps its state in memory,
//! even after the chain has discarded that state.

mod follow;
mod operation;
mod reported;
mod storage;

use std::collections::HashSet;
use std::sync::Arc;

use codec::Encode;
use jsonrpsee::RpcModule;
use jsonrpsee::core::RegisterMethodError;
use jsonrpsee::server::{Extensions, ResponsePayload};
use jsonrpsee::types::{ErrorObjectOwned, Params};
use serde::Deserialize;
use serde_json::json;

pub(super) use self::follow::Follow;
use self::follow::PinnedBlock;
use self::operation::{Operation, Started, limit_reached};
use self::storage::{QueryType, StorageReader};
use super::params::{Args, from_hex, to_hash, to_hex};
use super::session::Session;
use super::{RpcFailure, RpcResult};
use crate::node::Node;
use crate::runtime::Hash;

// Error codes of the specification.
const TOO_MANY_FOLLOWS: i32 = -32800;
const INVALID_BLOCK: i32 = -32801;
const WITHOUT_RUNTIME: i32 = -32802;
const INVALID_CONTINUE: i32 = -32803;
const DUPLICATE_HASHES: i32 = -32804;

fn failure(code: i32, text: impl Into<String>) -> RpcFailure {
    RpcFailure(ErrorObjectOwned::owned(code, text, None::<()>))
}

pub(super) fn register(module: &mut RpcModule<Arc<Node>>) -> Result<(), RegisterMethodError> {
    module.register_subscription(
        "chainHead_v1_follow",
        "chainHead_v1_followEvent",
        "chainHead_v1_unfollow",
        |params, pending, node, extensions| async move {
            match Args::new(&params).required() {
                Ok(with_runtime) => follow::follow(pending, &node, &Session::of(&extensions), with_runtime).await,
                Err(failure) => pending.reject(failure.0).await,
            }
        },
    )?;
    module.register_method("chainHead_v1_header", |params, _, extensions| -> RpcResult<Option<String>> {
        let mut args = Args::new(&params);
        let (follow, hash) = (subscription(&mut args, extensions)?, args.hash()?);
        follow.map(|follow| Ok(to_hex(follow.pinned(hash)?.block.header.encode()))).transpose()
    })?;
    module.register_method("chainHead_v1_unpin", |params, _, extensions| -> RpcResult<()> {
        let mut args = Args::new(&params);
        let (follow, hashes) = (subscription(&mut args, extensions)?, hashes(&mut args)?);
        follow.map_or(Ok(()), |follow| follow.unpin(&hashes))
    })?;
    module.register_method("chainHead_v1_continue", |params, _, extensions| -> RpcResult<()> {
        let mut args = Args::new(&params);
        let (follow, id) = (subscription(&mut args, extensions)?, args.required::<String>()?);
        follow.map_or(Ok(()), |follow| follow.operations.resume(&id))
    })?;
    module.register_method("chainHead_v1_stopOperation", |params, _, extensions| -> RpcResult<()> {
        let mut args = Args::new(&params);
        let (follow, id) = (subscription(&mut args, extensions)?, args.required::<String>()?);
        if let Some(follow) = follow {
            follow.operations.stop(&id);
        }
        Ok(())
    })?;
    module.register_method("chainHead_v1_body", |params, _, extensions| started(body(&params, extensions)))?;
    module.register_method("chainHead_v1_call", |params, node, extensions| started(call(&params, node, extensions)))?;
    module.register_method("chainHead_v1_storage", |params, _, extensions| started(storage(&params, extensions)))?;
    Ok(())
}

fn started(result: RpcResult<Started>) -> Started {
    result.unwrap_or_else(|failure| ResponsePayload::error(failure.0))
}

/// The subscription with the id in the first parameter, if it still exists.
fn subscription(args: &mut Args<'_>, extensions: &Extensions) -> RpcResult<Option<Arc<Follow>>> {
    let id: String = args.required()?;
    Ok(Session::of(extensions).follows.lock().get(&id).cloned().flatten())
}

/// One hash, or a list of different hashes.
fn hashes(args: &mut Args<'_>) -> RpcResult<Vec<Hash>> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum OneOrMany {
        One(String),
        Many(Vec<String>),
    }
    let texts = match args.required()? {
        OneOrMany::One(text) => vec![text],
        OneOrMany::Many(texts) => texts,
    };
    let hashes = texts.iter().map(|text| to_hash(&from_hex(text)?)).collect::<RpcResult<Vec<Hash>>>()?;
    if hashes.iter().collect::<HashSet<_>>().len() < hashes.len() {
        return Err(failure(DUPLICATE_HASHES, "the list contains a block hash twice"));
    }
    Ok(hashes)
}

fn body(params: &Params<'_>, extensions: &Extensions) -> RpcResult<Started> {
    let mut args = Args::new(params);
    let (follow, hash) = (subscription(&mut args, extensions)?, args.hash()?);
    let Some(follow) = follow else { return Ok(limit_reached()) };
    let pinned = follow.pinned(hash)?;
    Ok(follow.operations.start(1, |operation| async move {
        let extrinsics: Vec<String> = pinned.block.body.iter().map(to_hex).collect();
        operation.end("operationBodyDone", json!({ "value": extrinsics })).await;
    }))
}

fn call(params: &Params<'_>, node: &Arc<Node>, extensions: &Extensions) -> RpcResult<Started> {
    let mut args = Args::new(params);
    let (follow, hash) = (subscription(&mut args, extensions)?, args.hash()?);
    let (function, data) = (args.required::<String>()?, args.bytes()?);
    let Some(follow) = follow else { return Ok(limit_reached()) };
    if !follow.with_runtime {
        return Err(failure(WITHOUT_RUNTIME, "the chainHead_v1_follow subscription has no runtime: set `withRuntime`"));
    }
    let (pinned, node) = (follow.pinned(hash)?, Arc::clone(node));
    Ok(follow.operations.start(1, |operation| async move {
        let Some(state) = pinned.state.clone() else { return inaccessible(operation).await };
        let called = operation.block_on(move || node.call_on(&state, &function, &data).map(|output| to_hex(&*output)));
        match called.await {
            Some((operation, Ok(output))) => operation.end("operationCallDone", json!({ "output": output })).await,
            Some((operation, Err(error))) => {
                operation.end("operationError", json!({ "error": error.to_string() })).await;
            }
            None => {}
        }
    }))
}

fn storage(params: &Params<'_>, extensions: &Extensions) -> RpcResult<Started> {
    #[derive(Deserialize)]
    struct Query {
        key: String,
        #[serde(rename = "type")]
        kind: QueryType,
    }
    let mut args = Args::new(params);
    let (follow, hash) = (subscription(&mut args, extensions)?, args.hash()?);
    let queries = args.required::<Vec<Query>>()?;
    let mut queries =
        queries.iter().map(|query| Ok((from_hex(&query.key)?, query.kind))).collect::<RpcResult<Vec<_>>>()?;
    let child_trie = args.optional_bytes()?;
    let Some(follow) = follow else { return Ok(limit_reached()) };
    let pinned = follow.pinned(hash)?;
    Ok(follow.operations.start(queries.len(), |operation| {
        queries.truncate(operation.items());
        // No pallet of the runtime has child tries, so all of them are empty.
        if child_trie.is_some() {
            queries.clear();
        }
        read_storage(operation, pinned, queries)
    }))
}

async fn read_storage(operation: Operation, pinned: Arc<PinnedBlock>, queries: Vec<(Vec<u8>, QueryType)>) {
    let Some(state) = pinned.state.clone() else { return inaccessible(operation).await };
    let mut reader = StorageReader::new(state, queries);
    let mut continued = Some(operation);
    while let Some(operation) = continued {
        let read = operation.block_on(move || {
            let items = reader.next_page();
            (reader, items)
        });
        let Some((operation, (rest, items))) = read.await else { return };
        if !items.is_empty() {
            operation.send("operationStorageItems", json!({ "items": items })).await;
        }
        if rest.is_done() {
            return operation.end("operationStorageDone", json!({})).await;
        }
        reader = rest;
        continued = operation.pause().await;
    }
}

/// Reports that the node had discarded the state before it reported the block.
async fn inaccessible(operation: Operation) {
    operation.end("operationInaccessible", json!({})).await;
}

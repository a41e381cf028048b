//! Submissions. The node gets each extrinsic at most once, and callers with equal bytes share its answer.
//!
//! A second send could be refused although the first one is included, and its caller would sign the request again. So
//! a watch that loses its endpoint is not renewed. The gateway looks for the extrinsic in the final blocks instead.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jsonrpsee::PendingSubscriptionSink;
use jsonrpsee::core::SubscriptionResult;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::to_raw_value;
use serde_json::{Value, json};
use sidecar_util::BlockHash;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{Backend, RETRY_PAUSE, to_json};
use crate::Json;
use crate::blocks::Blocks;
use crate::error::{self, RpcResult};
use crate::header::blake2;
use crate::upstream::{CallError, Connection, Lane, Subscription};

/// Time for which a submission is remembered. A node bans known bytes for as long.
const REMEMBERED_FOR: Duration = Duration::from_mins(30);

/// Maximum number of remembered submissions. A fleet makes a few hundred in that time.
const REMEMBERED_MAX: usize = 8192;

/// Maximum number of statuses of an extrinsic. The usual number is four.
const STATUSES_MAX: usize = 64;

/// Statuses that no other status follows.
const LAST_STATUSES: [&str; 5] = ["finalized", "finalityTimeout", "usurped", "dropped", "invalid"];

/// Number of blocks in which an extrinsic is searched. It covers the SDKs' era of 128 blocks.
const SEARCH_BLOCKS: u32 = 140;

/// Longest time for which a status waits for the head of its block.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The recent submissions, oldest first.
#[derive(Default)]
pub(super) struct Submissions(Mutex<VecDeque<Submission>>);

#[derive(Clone)]
struct Submission {
    hash: BlockHash,
    at: Instant,
    /// The final block at that time. Only later blocks can contain the extrinsic.
    after_block: u32,
    progress: watch::Sender<Progress>,
}

#[derive(Default)]
struct Progress {
    answer: Option<Result<(), CallError>>,
    statuses: Vec<Value>,
    /// Whether the node sends no further status.
    has_ended: bool,
}

impl Backend {
    /// `author_submitExtrinsic`.
    pub(super) async fn submit(self: &Arc<Self>, address: IpAddr, params: &[Value]) -> RpcResult<Json> {
        let (submission, mut progress) = self.start(address, &extrinsic(params)?, false).await?;
        match answer(&mut progress).await {
            Ok(()) => Ok(to_json(&submission.hash)),
            Err(CallError::Timeout | CallError::Lost(_)) => Err(error::outcome_unknown()),
            Err(error) => Err(error.into()),
        }
    }

    /// `author_submitAndWatchExtrinsic`.
    pub(super) async fn submit_and_watch(
        self: &Arc<Self>,
        address: IpAddr,
        params: &[Value],
        pending: PendingSubscriptionSink,
    ) -> SubscriptionResult {
        let started = async {
            let extrinsic = extrinsic(params)?;
            let (submission, mut progress) = self.start(address, &extrinsic, true).await?;
            match answer(&mut progress).await {
                Err(CallError::NotExecuted(error) | CallError::Node(error)) => Err(error),
                // Without an answer, the blocks show the outcome.
                _ => Ok((hex::encode_prefixed(extrinsic), submission.after_block, progress)),
            }
        };
        let (extrinsic, after_block, mut progress) = match started.await {
            Ok(started) => started,
            Err(error) => {
                pending.reject(error).await;
                return Ok(());
            }
        };
        let sink = pending.accept().await?;
        let watching = async {
            for index in 0.. {
                let known = progress.wait_for(|known| known.has_ended || known.statuses.len() > index).await;
                let Some(status) = known.ok().and_then(|known| known.statuses.get(index).cloned()) else { break };
                sink.send(to_raw_value(&status)?).await?;
                if is_last(&status) {
                    return Ok(());
                }
            }
            let statuses = match self.search(address, &extrinsic, after_block).await {
                Some(block) => vec![json!({ "inBlock": block }), json!({ "finalized": block })],
                None => vec![json!("dropped")],
            };
            for status in statuses {
                sink.send(to_raw_value(&status)?).await?;
            }
            Ok(())
        };
        tokio::select! {
            ended = watching => ended,
            () = sink.closed() => Ok(()),
        }
    }

    /// Joins the submission with the same bytes, or starts one. It continues if its caller leaves.
    async fn start(
        self: &Arc<Self>,
        address: IpAddr,
        extrinsic: &[u8],
        is_watched: bool,
    ) -> RpcResult<(Submission, watch::Receiver<Progress>)> {
        let hash = BlockHash(blake2(extrinsic));
        // A known submission is looked up without an endpoint, because "unavailable" would mean that it was not sent.
        let after_block = self.heads().await.map(|heads| heads.finalized.header.number);
        let mut recent = self.submissions.0.lock();
        recent.retain(|submission| submission.at.elapsed() < REMEMBERED_FOR);
        if let Some(first) = recent.iter().find(|submission| submission.hash == hash) {
            return Ok((first.clone(), first.progress.subscribe()));
        }
        let (sender, progress) = watch::channel(Progress::default());
        let submission = Submission { hash, at: Instant::now(), after_block: after_block?, progress: sender };
        if recent.len() >= REMEMBERED_MAX {
            recent.pop_front();
        }
        recent.push_back(submission.clone());
        tokio::spawn(self.clone().send(address, extrinsic.to_vec(), is_watched, submission.clone()));
        Ok((submission, progress))
    }

    async fn send(self: Arc<Self>, address: IpAddr, extrinsic: Vec<u8>, is_watched: bool, submission: Submission) {
        let turn = self.turns.claim(&extrinsic);
        let params = &[json!(hex::encode_prefixed(extrinsic))];
        let call = |connection: Arc<Connection>| async move {
            if !is_watched {
                return connection.call("author_submitExtrinsic", params).await.map(|_| None);
            }
            let statuses = connection.subscribe("author_submitAndWatchExtrinsic", params, "author_unwatchExtrinsic");
            Ok(Some((statuses.await?, connection.provider.clone())))
        };
        let sent = self.upstream.send((Lane::Urgent, address), &Arc::default(), call).await;
        drop(turn);
        if matches!(sent, Err(CallError::NotExecuted(_))) {
            self.submissions.0.lock().retain(|other| other.hash != submission.hash);
        }
        let progress = submission.progress;
        progress.send_modify(|progress| progress.answer = Some(sent.as_ref().map(drop).map_err(CallError::clone)));
        let mut watch = sent.ok().flatten();
        if let Some((statuses, _)) = &mut watch {
            tokio::select! {
                () = self.record(statuses, &progress) => {}
                () = progress.closed() => {}
            }
        }
        progress.send_modify(|progress| progress.has_ended = true);
        if let Some((_statuses, provider)) = watch {
            // Dropping the subscription sends a call.
            provider.pace().await;
        }
    }

    async fn record(&self, statuses: &mut Subscription, progress: &watch::Sender<Progress>) {
        for _ in 0..STATUSES_MAX {
            let Some(Ok(status)) = statuses.next().await else { return };
            let Ok(status) = serde_json::from_str::<Value>(status.get()) else { return };
            // The client's next read must see the effect of its extrinsic.
            let _ = timeout(HEAD_TIMEOUT, self.blocks.clone().wait_for(|blocks| has_reached(blocks, &status))).await;
            let has_ended = is_last(&status);
            progress.send_modify(|progress| progress.statuses.push(status));
            if has_ended {
                return;
            }
        }
    }

    /// The final block that contains an extrinsic.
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

    /// Hash and content of a block.
    async fn block(&self, address: IpAddr, number: u32) -> Option<(Value, Value)> {
        let parse = |result: RpcResult<Json>| {
            serde_json::from_str(result.ok()?.get()).ok().filter(|value: &Value| !value.is_null())
        };
        let hash = parse(self.block_hash(address, &json!(number)).await)?;
        let block = parse(self.read_at(address, "chain_getBlock", vec![hash.clone()], 0).await)?;
        Some((hash, block))
    }
}

fn extrinsic(params: &[Value]) -> RpcResult<Vec<u8>> {
    let bytes = params.first().and_then(Value::as_str).and_then(|text| hex::decode(text).ok());
    bytes.ok_or_else(|| error::invalid_params("the extrinsic is not a string of hex digits"))
}

async fn answer(progress: &mut watch::Receiver<Progress>) -> Result<(), CallError> {
    let known = progress.wait_for(|progress| progress.answer.is_some()).await;
    known.ok().and_then(|progress| progress.answer.clone()).unwrap_or(Err(CallError::Timeout))
}

fn is_last(status: &Value) -> bool {
    LAST_STATUSES.iter().any(|name| status == name || status.get(name).is_some())
}

/// Whether the heads in memory are at least as new as the block that a status names.
fn has_reached(blocks: &Blocks, status: &Value) -> bool {
    let Some(heads) = &blocks.heads else { return false };
    [("inBlock", &heads.best), ("finalized", &heads.finalized)].into_iter().all(|(name, head)| {
        let Ok(hash) = BlockHash::deserialize(&status[name]) else { return true };
        blocks.get(hash).is_some_and(|block| block.header.number <= head.header.number)
    })
}

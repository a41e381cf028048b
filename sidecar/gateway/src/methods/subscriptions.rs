//! Client subscriptions. They are all driven by the heads in memory, so they survive a failover to another endpoint.
//!
//! A slow client skips heads, as it would on a subtensor node.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use jsonrpsee::PendingSubscriptionSink;
use jsonrpsee::core::SubscriptionResult;
use serde_json::{Value, json};
use sidecar_util::BlockHash;

use super::reads::ChangeSet;
use super::{Backend, to_json};
use crate::Json;
use crate::blocks::{Block, Heads};
use crate::error::{self, RpcResult};
use crate::origin::Origin;

#[derive(Clone, Copy)]
pub(super) enum Topic {
    BestHeads,
    FinalHeads,
    RuntimeVersion,
    Storage,
}

/// The values that were last sent to a subscriber.
#[derive(Default)]
struct Sent {
    block: Option<BlockHash>,
    version: Option<Json>,
    values: BTreeMap<String, Option<String>>,
}

impl Topic {
    fn head(self, heads: &Heads) -> &Block {
        if matches!(self, Self::FinalHeads) { &heads.finalized } else { &heads.best }
    }
}

impl Backend {
    /// Sends the current value, and then each change.
    pub(super) async fn subscribe(
        &self,
        origin: &Origin,
        topic: Topic,
        params: &[Value],
        pending: PendingSubscriptionSink,
    ) -> SubscriptionResult {
        if matches!(topic, Topic::FinalHeads) {
            origin.follows_finality.store(true, Ordering::Relaxed);
        }
        let mut sent = Sent::default();
        let first = async { self.change(origin, topic, params, &self.heads(origin).await?, &mut sent).await };
        // jsonrpsee does not cancel a subscription's task when the connection closes.
        let first = tokio::select! {
            first = first => first,
            () = origin.gone() => return Ok(()),
        };
        let mut change = match first {
            Ok(change) => change,
            Err(error) => {
                pending.reject(error).await;
                return Ok(());
            }
        };
        let sink = pending.accept().await?;
        loop {
            if let Some(change) = change {
                sink.send((*change).to_owned()).await?;
            }
            let next = async {
                let heads = self.heads_when(|heads| Some(topic.head(heads).header.hash) != sent.block).await;
                // Ignore errors: the change is picked up at the next block.
                self.change(origin, topic, params, &heads, &mut sent).await.ok().flatten()
            };
            change = tokio::select! {
                change = next => change,
                () = sink.closed() => return Ok(()),
            };
        }
    }

    /// Returns the notification for the current head, or `None` if nothing has changed.
    async fn change(
        &self,
        origin: &Origin,
        topic: Topic,
        params: &[Value],
        heads: &Heads,
        sent: &mut Sent,
    ) -> RpcResult<Option<Json>> {
        let header = &topic.head(heads).header;
        let is_first = sent.block.replace(header.hash).is_none();
        match topic {
            Topic::BestHeads | Topic::FinalHeads => Ok(Some(header.json.clone())),
            Topic::RuntimeVersion => {
                let version = self.read_at(origin, "state_getRuntimeVersion", vec![json!(header.hash)], 0).await?;
                let is_new = sent.version.replace(version.clone()).is_none_or(|old| old.get() != version.get());
                Ok(is_new.then_some(version))
            }
            Topic::Storage => {
                let keys = params.first().filter(|keys| keys.is_array());
                let keys = keys.ok_or_else(|| error::invalid_params("the gateway needs a list of storage keys"))?;
                let read = self.read_at(origin, "state_queryStorageAt", vec![keys.clone(), json!(header.hash)], 1);
                let sets: Vec<ChangeSet> = serde_json::from_str(read.await?.get()).map_err(|_| {
                    origin.give_up(error::unavailable("the endpoint's answer is not a list of storage values"))
                })?;
                let mut changes: Vec<_> = sets.into_iter().flat_map(|set| set.changes).collect();
                changes.retain(|(key, value)| sent.values.insert(key.clone(), value.clone()).as_ref() != Some(value));
                Ok((is_first || !changes.is_empty()).then(|| to_json(&ChangeSet { block: header.hash, changes })))
            }
        }
    }
}

//! Watches keys for changes, and resumes without gaps after a lost connection.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::watch_client::WatchClient;
use sidecar_etcd_api::etcdserverpb::watch_request::RequestUnion;
use sidecar_etcd_api::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use sidecar_etcd_api::mvccpb::Event;
use sidecar_etcd_api::mvccpb::event::EventType;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tonic::{Code, Status, Streaming};

use super::connection::{Connection, PAUSE, StoreFailure, is_lost};
use super::refusal::Refusal;
use crate::runtime::log_warning;

/// Key, value and revision of a change. A deleted key has no value.
pub(super) type EventFields = (Vec<u8>, Option<Vec<u8>>, i64);

/// Reads the changes of a range of keys.
pub(super) struct Watch {
    connection: Arc<Connection>,
    key: Vec<u8>,
    range_end: Vec<u8>,
    /// Revision of the next change to request. 0 stands for the next change of the store.
    next_revision: i64,
    /// Id of the store. A new store at the same address has another history.
    cluster_id: Option<u64>,
    stream: Option<Stream>,
}

/// An open `Watch` call. Dropping it cancels the call.
struct Stream {
    responses: Streaming<WatchResponse>,
    /// Keeps the requests open. HTTP/2 resets the stream only when its requests have ended too.
    _requests: oneshot::Sender<()>,
}

impl Watch {
    /// A watch that starts with the changes after a revision, or with the next change.
    pub(super) fn new(connection: Arc<Connection>, key: Vec<u8>, range_end: Vec<u8>, after: Option<i64>) -> Self {
        let next_revision = after.map_or(0, |revision| revision + 1);
        Self { connection, key, range_end, next_revision, cluster_id: None, stream: None }
    }

    /// Makes the first attempt to create the watch in the store.
    pub(super) async fn open(&mut self) -> Result<(), StoreFailure> {
        match self.connect().await {
            // Without a revision, a later connection could miss changes.
            Err(failure) if failure.is_temporary() && self.next_revision != 0 => {
                log_warning(format!("a watch waits for its store: {failure}"));
                Ok(())
            }
            result => result,
        }
    }

    /// Waits for the next changes, and returns at least one.
    pub(super) async fn next(&mut self) -> Result<Vec<EventFields>, StoreFailure> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.reconnect().await?;
                continue;
            };
            match stream.responses.message().await {
                Ok(Some(response)) => {
                    let events = self.receive(response)?;
                    if !events.is_empty() {
                        return Ok(events);
                    }
                }
                Ok(None) => self.stream = None,
                // `Internal` is a response that was cut off, because the store has compacted its remaining events.
                Err(status) if is_lost(&status) || status.code() == Code::Internal => self.stream = None,
                Err(status) => return Err(self.connection.failure(&status)),
            }
        }
    }

    async fn reconnect(&mut self) -> Result<(), StoreFailure> {
        loop {
            sleep(PAUSE).await;
            match self.connect().await {
                Err(failure) if failure.is_temporary() => {}
                result => return result,
            }
        }
    }

    async fn connect(&mut self) -> Result<(), StoreFailure> {
        let request = WatchCreateRequest {
            key: self.key.clone(),
            range_end: self.range_end.clone(),
            start_revision: self.next_revision,
            // A quiet watch then knows a revision that is not compacted yet.
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let opened = self.connection.call(request, true, |channel, request| {
            Box::pin(async move {
                let (requests, dropped) = oneshot::channel();
                let request = request.map(|request| {
                    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
                    stream::iter([request]).chain(stream::pending()).take_until(dropped)
                });
                let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
                let mut responses = client.watch(request).await?.into_inner();
                let created = responses.message().await?.ok_or_else(|| Status::unavailable("the watch has ended"))?;
                match created.cancel_reason {
                    reason if reason.contains("invalid auth token") => Err(Status::unauthenticated(reason)),
                    reason if reason.contains("code = Unavailable") => Err(Status::unavailable(reason)),
                    _ => Ok((Stream { responses, _requests: requests }, created)),
                }
            })
        });
        let (stream, created) = opened.await?;
        let header = created.header.unwrap_or_default();
        self.receive(created)?;
        let is_other = *self.cluster_id.get_or_insert(header.cluster_id) != header.cluster_id;
        // A member that has just started may not have the newest changes yet.
        if is_other || (self.next_revision > header.revision + 1 && self.next_revision > self.revision().await? + 1) {
            return Err(StoreFailure::refused(
                Refusal::Compacted,
                "it does not have the changes that the watch has already received, so it is another store, or has lost its \
                 keys: read the keys again, and start a new watch",
            ));
        }
        if self.next_revision == 0 {
            self.next_revision = header.revision + 1;
        }
        self.stream = Some(stream);
        Ok(())
    }

    /// Current revision of the whole store.
    async fn revision(&self) -> Result<i64, StoreFailure> {
        let (key, range_end) = (self.key.clone(), self.range_end.clone());
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        let read = self.connection.call(request, true, |channel, request| {
            Box::pin(async move { KvClient::new(channel).range(request).await })
        });
        Ok(read.await?.into_inner().header.map_or(0, |header| header.revision))
    }

    fn receive(&mut self, response: WatchResponse) -> Result<Vec<EventFields>, StoreFailure> {
        if response.canceled {
            if response.compact_revision == 0 {
                return Err(StoreFailure::cancelled(&response.cancel_reason));
            }
            let reason = format!(
                "it has changes since revision {} only, and the next change of the watch is {}: read the keys again, and \
                 start a new watch",
                response.compact_revision, self.next_revision
            );
            return Err(StoreFailure::refused(Refusal::Compacted, &reason));
        }
        if !response.created && response.events.is_empty() {
            // The watch has received all changes up to this revision.
            let revision = response.header.map_or(0, |header| header.revision);
            self.next_revision = self.next_revision.max(revision + 1);
        }
        let mut events = Vec::with_capacity(response.events.len());
        for Event { r#type, kv, .. } in response.events {
            let kv = kv.unwrap_or_default();
            // The store never splits a revision.
            self.next_revision = kv.mod_revision + 1;
            let value = (r#type != i32::from(EventType::Delete)).then_some(kv.value);
            events.push((kv.key, value, kv.mod_revision));
        }
        Ok(events)
    }
}

//! Sends requests to the services in this process, on behalf of the caller of a lock or an election.

use std::convert::Infallible;
use std::time::Duration;

use futures::stream;
use sidecar_consensus::RequestError;
use sidecar_etcd_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::lease_client::LeaseClient;
use sidecar_etcd_api::etcdserverpb::watch_client::WatchClient;
use sidecar_etcd_api::etcdserverpb::watch_request::RequestUnion;
use sidecar_etcd_api::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchRequest, request_op, response_op,
};
use sidecar_etcd_api::mvccpb::KeyValue;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Request, Status};
use tower::util::BoxCloneSyncService;

use crate::protocol::calls::needs_leader;
use crate::protocol::errors::{failure, is_above_rate};

/// Pause before retrying a request that failed because of an outage or a rate limit.
const PAUSE: Duration = Duration::from_millis(100);

type Store = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

#[derive(Clone)]
pub(super) struct LocalClient {
    store: Store,
    metadata: MetadataMap,
    stopping: CancellationToken,
}

impl LocalClient {
    pub(super) fn new(store: Store, of_caller: &MetadataMap, stopping: CancellationToken) -> Self {
        let mut metadata = MetadataMap::new();
        for name in ["token", "hasleader"] {
            if let Some(value) = of_caller.get(name) {
                metadata.insert(name, value.clone());
            }
        }
        Self { store, metadata, stopping }
    }

    /// Returns the same client, but set to wait for a leader even if the caller would not.
    pub(super) fn waiting_for_leader(mut self) -> Self {
        self.metadata.remove("hasleader");
        self
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), Extensions::default(), message)
    }

    pub(super) async fn grant_lease(&self, ttl: i64) -> Result<i64, Status> {
        let request = self.request(LeaseGrantRequest { ttl, id: 0 });
        Ok(LeaseClient::new(self.store.clone()).lease_grant(request).await?.into_inner().id)
    }

    /// Executes the operations in `then` as one transaction, provided that `when` is true or `None`.
    pub(super) async fn transaction(&self, when: Option<Compare>, then: Vec<RequestOp>) -> Result<TxnResponse, Status> {
        let request = TxnRequest { compare: when.into_iter().collect(), success: then, failure: Vec::new() };
        Ok(KvClient::new(self.store.clone()).txn(self.request(request)).await?.into_inner())
    }

    /// Waits for an event of one of these watches, and returns its revision. `None` if the store has ended the watch, for example
    /// after a compaction.
    pub(super) async fn next_event(&self, watches: Vec<WatchCreateRequest>) -> Result<Option<i64>, Status> {
        let create = |watch| WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) };
        let requests: Vec<WatchRequest> = watches.into_iter().map(create).collect();
        let mut client = WatchClient::new(self.store.clone()).max_decoding_message_size(usize::MAX);
        let mut responses = client.watch(self.request(stream::iter(requests))).await?.into_inner();
        while let Some(response) = responses.message().await? {
            if response.created && response.canceled {
                return Err(Status::failed_precondition(format!("cannot wait: {}", response.cancel_reason)));
            }
            if response.canceled || !response.events.is_empty() {
                return Ok(response.events.first().and_then(|event| event.kv.as_ref()).map(|entry| entry.mod_revision));
            }
        }
        Err(failure(RequestError::Stopped))
    }

    /// Runs `step`, and retries it after an outage or a rate limit error until the store stops. The step must be safe
    /// to repeat.
    pub(super) async fn repeat<T, F: Future<Output = Result<T, Status>>>(
        &self,
        step: impl Fn() -> F,
    ) -> Result<T, Status> {
        let is_outage = |error: &Status| error.code() == Code::Unavailable && !needs_leader(&self.metadata);
        let repeated = async {
            loop {
                match step().await {
                    Err(error) if is_outage(&error) || is_above_rate(&error) => sleep(PAUSE).await,
                    result => return result,
                }
            }
        };
        self.stopping.run_until_cancelled(repeated).await.unwrap_or_else(|| Err(failure(RequestError::Stopped)))
    }
}

/// The first key that each read of a transaction has found.
pub(super) fn found(response: TxnResponse) -> impl Iterator<Item = Option<KeyValue>> {
    response.responses.into_iter().filter_map(|operation| match operation.response {
        Some(response_op::Response::ResponseRange(range)) => Some(range.kvs.into_iter().next()),
        _ => None,
    })
}

pub(super) fn read(range: RangeRequest) -> RequestOp {
    RequestOp { request: Some(request_op::Request::RequestRange(range)) }
}

pub(super) fn put(key: Vec<u8>, value: Vec<u8>, lease: i64) -> RequestOp {
    RequestOp { request: Some(request_op::Request::RequestPut(PutRequest { key, value, lease, ..<_>::default() })) }
}

pub(super) fn delete(key: Vec<u8>) -> RequestOp {
    RequestOp { request: Some(request_op::Request::RequestDeleteRange(DeleteRangeRequest { key, ..<_>::default() })) }
}

pub(super) fn created_at(key: Vec<u8>, revision: i64) -> Compare {
    let target_union = Some(TargetUnion::CreateRevision(revision));
    Compare { key, target: CompareTarget::Create.into(), target_union, ..Compare::default() }
}

pub(super) fn modified_at(key: Vec<u8>, revision: i64) -> Compare {
    let target_union = Some(TargetUnion::ModRevision(revision));
    Compare { key, target: CompareTarget::Mod.into(), target_union, ..Compare::default() }
}

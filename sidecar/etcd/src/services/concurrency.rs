//! The `Lock` and `Election` services.
//!
//! Both are stateless, and send ordinary requests with the caller's metadata to the other services in this process. The
//! usual permissions, limits and signatures therefore apply, and the same code runs in a member and in the forwarder.
//!
//! The key layout is the same as in etcd, so these services can share a lock with Go's `concurrency` package.

mod election;
mod local_client;
mod queue;

use std::convert::Infallible;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tower::Service;
use tower::util::BoxCloneSyncService;

use self::local_client::{LocalClient, delete};
use crate::protocol::concurrency::{HeaderResponse, LockRequest, LockResponse, UnlockRequest};
use crate::protocol::raw::RawCodec;

/// Maximum size of a lock or election request, in bytes. The request stays in memory for as long as its client waits.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

const LOCK: &str = "/v3lockpb.Lock/Lock";
const UNLOCK: &str = "/v3lockpb.Lock/Unlock";
const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
const PROCLAIM: &str = "/v3electionpb.Election/Proclaim";
const RESIGN: &str = "/v3electionpb.Election/Resign";
const LEADER: &str = "/v3electionpb.Election/Leader";
const OBSERVE: &str = "/v3electionpb.Election/Observe";

type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// Returns whether a gRPC path belongs to the `Lock` or `Election` service.
pub(crate) fn has_call(path: &str) -> bool {
    [LOCK, UNLOCK, CAMPAIGN, PROCLAIM, RESIGN, LEADER, OBSERVE].contains(&path)
}

/// Handles a call. `store` has the services `KV`, `Watch` and `Lease`, and `stopping` ends all waits.
pub(crate) fn call<S>(
    store: S,
    stopping: CancellationToken,
    request: http::Request<Body>,
) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible, Future: Send + 'static>,
    S: Clone + Send + Sync + 'static,
{
    let (store, uri) = (BoxCloneSyncService::new(store), request.uri().clone());
    let respond = tower::service_fn(move |request: Request<Bytes>| {
        let client = LocalClient::new(store.clone(), request.metadata(), stopping.clone());
        let uri = uri.clone();
        async move { respond(client, uri.path(), request.into_inner()).await.map(Response::new) }
    });
    Box::pin(async {
        Ok(Grpc::new(RawCodec).max_decoding_message_size(REQUEST_BYTES_MAX).server_streaming(respond, request).await)
    })
}

async fn respond(client: LocalClient, path: &str, request: Bytes) -> Result<Messages, Status> {
    let response = match path {
        LOCK => lock(client, decode(request)?).await?.encode_to_vec(),
        UNLOCK => unlock(&client, decode(request)?).await?.encode_to_vec(),
        CAMPAIGN => election::campaign(client, decode(request)?).await?.encode_to_vec(),
        PROCLAIM => election::proclaim(&client, decode(request)?).await?.encode_to_vec(),
        RESIGN => election::resign(&client, decode(request)?).await?.encode_to_vec(),
        LEADER => election::leader(&client, decode(request)?).await?.encode_to_vec(),
        _ => return Ok(election::observe(client, decode(request)?).map_ok(|next| next.encode_to_vec().into()).boxed()),
    };
    Ok(stream::iter([Ok(response.into())]).boxed())
}

fn decode<M: Message + Default>(request: Bytes) -> Result<M, Status> {
    M::decode(request).map_err(|error| Status::invalid_argument(error.to_string()))
}

async fn lock(client: LocalClient, LockRequest { name, lease }: LockRequest) -> Result<LockResponse, Status> {
    let first = queue::until_first(client, name, lease, Vec::new()).await?;
    Ok(LockResponse { header: first.header, key: first.entry.key })
}

async fn unlock(client: &LocalClient, UnlockRequest { key }: UnlockRequest) -> Result<HeaderResponse, Status> {
    Ok(HeaderResponse { header: client.transaction(None, vec![delete(key)]).await?.header })
}

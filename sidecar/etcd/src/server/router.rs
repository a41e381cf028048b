//! Serves the API on any kind of connection.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::Stream;
use futures::future::BoxFuture;
use http::{Request, Response};
use sidecar_etcd_api::etcdserverpb::auth_server::AuthServer;
use sidecar_etcd_api::etcdserverpb::cluster_server::ClusterServer;
use sidecar_etcd_api::etcdserverpb::kv_server::KvServer;
use sidecar_etcd_api::etcdserverpb::lease_server::LeaseServer;
use sidecar_etcd_api::etcdserverpb::maintenance_server::MaintenanceServer;
use sidecar_etcd_api::etcdserverpb::watch_server::WatchServer;
use sidecar_util::Hotkey;
use sidecar_util::access::StoreRole;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::server::Grpc;
use tower::Service;

use crate::limits::local_memory::Reservation;
use crate::protocol::calls::{KEEP_ALIVE, MESSAGE_BYTES_MAX, ROLE, SUBMIT, TXN, WATCH};
use crate::protocol::listener::listen;
use crate::protocol::raw::RawCodec;
use crate::services::api::Api;
use crate::services::concurrency;
use crate::services::external::ExternalClient;
use crate::services::parts::EncodedBody;
use crate::store::member::Member;

/// Maximum size of a watch or lease request from a local client, in bytes. It is small because a client can open many
/// streams of these requests.
const STREAM_MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// Maximum size of a watch or lease request from a client outside the group, in bytes. Each stream keeps a buffer as
/// large as its largest message.
const EXTERNAL_STREAM_MESSAGE_BYTES_MAX: usize = 4 * 1024;

/// Duration from which a request is logged as slow.
const SLOW: Duration = Duration::from_secs(1);

/// Serves the store to the clients of a listener until [`Member::stop`], and finishes open calls.
pub async fn serve<S>(incoming: impl Stream<Item = io::Result<S>>, member: Arc<Member>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let services = Services::new(Api(member.clone(), None));
    let connect = |close| member.pod_memory.connect(services.clone(), close);
    tokio::select! {
        () = listen(incoming, connect, &member.stopping) => {}
        () = member.expire_leases() => {}
    }
}

/// The error message for etcd calls that the store does not implement.
const UNKNOWN: &str = "the store does not offer this call: docs/reference/store.md has the list of calls";

/// Routes each call to one of the store's gRPC services, by the service name at the start of the call's path.
#[derive(Debug, Clone)]
pub struct Services {
    api: Api,
    kv: KvServer<Api>,
    watch: WatchServer<Api>,
    lease: LeaseServer<Api>,
    cluster: ClusterServer<Api>,
    maintenance: MaintenanceServer<Api>,
    auth: AuthServer<Api>,
}

impl Services {
    /// The services for one connection of a hotkey outside the group. The caller closes the connection when `close` is cancelled.
    pub fn for_hotkey(member: Arc<Member>, hotkey: Hotkey, close: CancellationToken) -> Self {
        let client = ExternalClient::new(&member, hotkey, close);
        Self::new(Api(member, Some(Arc::new(client))))
    }

    fn new(api: Api) -> Self {
        let stream_message_max =
            if api.1.is_some() { EXTERNAL_STREAM_MESSAGE_BYTES_MAX } else { STREAM_MESSAGE_BYTES_MAX };
        Self {
            api: api.clone(),
            kv: KvServer::new(api.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
            watch: WatchServer::new(api.clone()).max_decoding_message_size(stream_message_max),
            lease: LeaseServer::new(api.clone()).max_decoding_message_size(stream_message_max),
            cluster: ClusterServer::new(api.clone()),
            maintenance: MaintenanceServer::new(api.clone()),
            auth: AuthServer::new(api),
        }
    }
}

impl Service<Request<Body>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // Clients outside the group get locks and elections from their forwarder, because only it can sign the changes.
        if self.api.1.is_none() && concurrency::has_call(request.uri().path()) {
            return concurrency::call(self.clone(), self.api.0.stopping.clone(), request);
        }
        let (uri, api, start) = (request.uri().clone(), self.api.clone(), Instant::now());
        let is_stream = [WATCH, KEEP_ALIVE].contains(&uri.path());
        let reservation = Reservation::default();
        let call_memory = api.1.as_ref().map(|client| (client.memory.clone(), client.memory.call()));
        let mut request_memory = None;
        let mut request = request.map(|body| match &api.1 {
            _ if is_stream => body,
            None => api.0.budget.request(body, reservation.clone()),
            Some(client) => {
                let (body, part) = client.memory.request(body);
                request_memory = Some(part);
                body
            }
        });
        request.extensions_mut().insert(reservation.clone());
        let answer = match uri.path().split('/').nth(1) {
            _ if [SUBMIT, TXN].contains(&uri.path()) => Box::pin(call_undecoded(api.clone(), request)),
            Some("etcdserverpb.KV") => self.kv.call(request),
            Some("etcdserverpb.Watch") => self.watch.call(request),
            Some("etcdserverpb.Lease") => self.lease.call(request),
            Some("etcdserverpb.Cluster") => self.cluster.call(request),
            Some("etcdserverpb.Maintenance") => self.maintenance.call(request),
            Some("etcdserverpb.Auth") => self.auth.call(request),
            _ => Box::pin(async { Ok(Status::unimplemented("").into_http()) }),
        };
        Box::pin(async move {
            let mut response = answer.await?;
            drop(request_memory);
            if !is_stream && start.elapsed() >= SLOW {
                tracing::warn!(
                    call = uri.path(),
                    duration_ms = start.elapsed().as_millis(),
                    "slow request to the store"
                );
            }
            let role = response.headers().get(ROLE).and_then(|role| role.to_str().ok());
            if let Some(role) = StoreRole::ALL.into_iter().find(|known| Some(known.name()) == role) {
                api.0.count_denial(role);
            }
            EncodedBody::put_into(&mut response);
            let response = response.map(|body| match call_memory {
                Some((memory, call)) => memory.response(body, call),
                None => reservation.keep(body),
            });
            // The generated services give no reason for an unknown call.
            let is_unknown = response.headers().get(Status::GRPC_STATUS).is_some_and(|status| status == "12")
                && response.headers().get(Status::GRPC_MESSAGE).is_none_or(http::HeaderValue::is_empty);
            Ok(if is_unknown { Status::unimplemented(UNKNOWN).into_http() } else { response })
        })
    }
}

/// Handles the calls that decode their messages themselves.
async fn call_undecoded(api: Api, request: Request<Body>) -> Result<Response<Body>, Infallible> {
    let mut grpc = Grpc::new(RawCodec).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let api = &api;
    Ok(if request.uri().path() == SUBMIT {
        grpc.unary(tower::service_fn(|request| api.submit(request)), request).await
    } else {
        grpc.unary(tower::service_fn(|request| api.transaction(request)), request).await
    })
}

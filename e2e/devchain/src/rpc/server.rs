//! The server: accepts sockets, serves `/health` and `/metrics`, applies faults, and passes JSON-RPC to jsonrpsee.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::{Method, Request as HttpRequest, StatusCode, header};
use jsonrpsee::Methods;
use jsonrpsee::server::middleware::rpc::{
    Batch, BatchEntry, MethodResponse, Notification, Request, RpcServiceBuilder, RpcServiceT,
};
use jsonrpsee::server::{
    HttpBody, HttpResponse, Server, ServerConfig, ServerHandle, StopHandle, serve_with_graceful_shutdown, stop_channel,
    ws,
};
use jsonrpsee::types::{ErrorCode, ErrorObjectOwned};
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::net::{TcpListener, TcpStream};
use tower::Service;

use super::params::order_named;
use super::session::Session;
use crate::faults::{FaultAction, FaultKind, FaultyStream, Refusal, SocketState, Work};
use crate::node::{Node, NodeRole};

/// Pause when the process has no file descriptors left for new sockets.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Approximate size of the head of an HTTP response. A truncated response ends in its body.
const HTTP_HEAD_BYTES: u64 = 140;

/// State that all sockets share.
struct Shared {
    node: Arc<Node>,
    role: NodeRole,
    methods: Methods,
    /// Names of all methods, for metrics.
    names: BTreeSet<&'static str>,
    config: ServerConfig,
}

/// Accepts sockets until the handle stops the server.
pub(super) fn start(
    listener: TcpListener,
    node: Arc<Node>,
    role: NodeRole,
    methods: Methods,
    config: ServerConfig,
) -> ServerHandle {
    let names = methods.method_names().collect();
    let shared = Arc::new(Shared { node, role, methods, names, config });
    let (stop, handle) = stop_channel();
    tokio::spawn(accept(listener, shared, stop));
    handle
}

async fn accept(listener: TcpListener, shared: Arc<Shared>, stop: StopHandle) {
    // All sockets share one builder, because the builder counts them.
    let builder = Server::builder().set_config(shared.config.clone()).to_service_builder();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.clone().shutdown() => return,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection: raise the limit of open files");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let connection = shared.node.faults().accept(peer.ip());
        let builder = builder.clone();
        tokio::spawn(serve(stream, connection, Arc::clone(&shared), builder, stop.clone()));
    }
}

type Builder = jsonrpsee::server::TowerServiceBuilder<tower::layer::util::Identity, tower::layer::util::Identity>;

async fn serve(
    stream: TcpStream,
    connection: Arc<SocketState>,
    shared: Arc<Shared>,
    builder: Builder,
    stop: StopHandle,
) {
    // Responses are small, and clients wait for them.
    let _ = stream.set_nodelay(true);
    let stream = FaultyStream::new(stream, Arc::clone(&connection));
    let stopped = stop.clone().shutdown();
    let session = Arc::new(Session { role: shared.role, ..Session::default() });
    let service = tower::service_fn(move |mut request: HttpRequest<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&session));
        let is_websocket = ws::is_upgrade_request(&request);
        let local = local_response(&shared, &connection, &request, is_websocket);
        let watch = Watch { shared: Arc::clone(&shared), connection: Arc::clone(&connection), is_websocket };
        let middleware =
            RpcServiceBuilder::new().layer_fn(move |service| Watched { service, watch: Arc::new(watch.clone()) });
        let mut service = builder.clone().set_rpc_middleware(middleware).build(shared.methods.clone(), stop.clone());
        async move {
            match local {
                Some(response) => Ok(response),
                // The boxed error does not implement `Into<Self>` for every lifetime, which `tokio::spawn` needs.
                None => service.call(request).await.map_err(std::io::Error::other),
            }
        }
    });
    if let Err(error) = serve_with_graceful_shutdown(stream, service, stopped).await {
        tracing::debug!(%error, "connection closed");
    }
}

/// Response to a request that is not JSON-RPC or exceeds the rate limit.
fn local_response(
    shared: &Shared,
    connection: &SocketState,
    request: &HttpRequest<Incoming>,
    is_websocket: bool,
) -> Option<HttpResponse> {
    if request.method() == Method::GET && !is_websocket {
        return match request.uri().path() {
            "/metrics" => {
                let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
                Some(response(StatusCode::OK, kind, shared.node.metrics().encode(&shared.node)))
            }
            "/health" => {
                let health = r#"{"peers":0,"isSyncing":false,"shouldHavePeers":false}"#;
                Some(response(StatusCode::OK, "application/json", health.into()))
            }
            _ => None,
        };
    }
    let refusal = shared.node.faults().rate_limited(connection.peer, Work::Http, &[])?;
    let mut rejected = response(StatusCode::TOO_MANY_REQUESTS, "text/plain", refusal.message());
    rejected.headers_mut().insert(header::RETRY_AFTER, refusal.pause_seconds().into());
    Some(rejected)
}

/// Number of storage keys that a call asks for.
fn storage_keys(method: &str, params: Option<&str>) -> usize {
    let params = || params.and_then(|params| serde_json::from_str::<Value>(params).ok()).unwrap_or_default();
    let keys = match method {
        "state_queryStorage" | "state_queryStorageAt" | "state_subscribeStorage" => {
            params()[0].as_array().map(Vec::len)
        }
        "chainHead_v1_storage" => params()[2].as_array().map(Vec::len),
        "state_getKeysPaged" | "state_getKeysPagedAt" => params()[1].as_u64().and_then(|count| count.try_into().ok()),
        "state_getKeys" | "state_getPairs" => Some(1),
        _ => method.starts_with("state_getStorage").then_some(1),
    };
    keys.unwrap_or(0)
}

fn response(status: StatusCode, kind: &'static str, text: String) -> HttpResponse {
    let mut response = HttpResponse::new(HttpBody::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(kind));
    response
}

/// A socket with the state that all sockets share.
#[derive(Clone)]
struct Watch {
    shared: Arc<Shared>,
    connection: Arc<SocketState>,
    is_websocket: bool,
}

/// Service that counts calls and applies faults.
struct Watched<S> {
    service: S,
    watch: Arc<Watch>,
}

/// Result of the rate limit and the faults for one request.
enum Decision {
    Reply { truncate: bool },
    Reject(ErrorObjectOwned),
}

impl Watch {
    /// Decides on the calls of a message, each with its method and its parameters.
    async fn decide(&self, calls: &[(&str, Option<&str>)]) -> Decision {
        let methods: Vec<&str> = calls.iter().map(|(method, _)| *method).collect();
        if let Some(refusal) = self.refusal(calls, &methods) {
            if refusal.closes() && self.is_websocket {
                self.connection.close_for_policy(&refusal.message());
            }
            return Decision::Reject(refusal.error());
        }
        if let Some(error) = self.shared.node.faults().rejection(calls) {
            return Decision::Reject(error);
        }
        match self.shared.node.faults().request(&self.connection, &methods) {
            FaultAction::Reply { delay, truncate } => {
                if let Some(delay) = delay {
                    tokio::time::sleep(delay).await;
                }
                Decision::Reply { truncate }
            }
            // The client never receives a response, so the method need not run.
            FaultAction::NoReply => Decision::Reject(ErrorCode::InternalError.into()),
        }
    }

    fn refusal(&self, calls: &[(&str, Option<&str>)], methods: &[&str]) -> Option<Refusal> {
        let (faults, peer) = (self.shared.node.faults(), self.connection.peer);
        let refusal =
            faults.rate_limited(peer, Work::Message { calls: calls.len(), is_websocket: self.is_websocket }, methods);
        // The number of keys needs a second pass over the parameters.
        if refusal.is_some() || !faults.is_enabled(FaultKind::StorageLimit) {
            return refusal;
        }
        let keys = calls.iter().map(|(method, params)| storage_keys(method, *params)).fold(0, usize::saturating_add);
        faults.rate_limited(peer, Work::Keys(keys), methods)
    }

    fn finish(&self, response: &MethodResponse, truncate: bool) {
        self.connection.replied();
        // The subscription itself has already sent the response that opens it.
        if truncate && !response.is_subscription() {
            let half = response.as_json().get().len() as u64 / 2;
            self.connection.cut_after(if self.is_websocket { half } else { HTTP_HEAD_BYTES + half });
        }
    }

    fn name(&self, method: &str) -> Option<&'static str> {
        self.shared.names.get(method).copied()
    }
}

impl<S> RpcServiceT for Watched<S>
where
    S: RpcServiceT<
            MethodResponse = MethodResponse,
            BatchResponse = MethodResponse,
            NotificationResponse = MethodResponse,
        > + Clone
        + Send
        + Sync
        + 'static,
{
    type MethodResponse = MethodResponse;
    type NotificationResponse = MethodResponse;
    type BatchResponse = MethodResponse;

    fn call<'a>(&self, mut request: Request<'a>) -> impl Future<Output = MethodResponse> + Send + 'a {
        order_named(&mut request);
        let (service, watch) = (self.service.clone(), Arc::clone(&self.watch));
        async move {
            let started = Instant::now();
            let name = watch.name(request.method_name());
            let call = (request.method_name(), request.params.as_deref().map(RawValue::get));
            let response = match watch.decide(&[call]).await {
                Decision::Reject(error) => MethodResponse::error(request.id, error),
                Decision::Reply { truncate } => {
                    let response = service.call(request).await;
                    watch.finish(&response, truncate);
                    response
                }
            };
            watch.shared.node.metrics().called(name, started.elapsed(), response.is_error());
            response
        }
    }

    fn batch<'a>(&self, mut batch: Batch<'a>) -> impl Future<Output = MethodResponse> + Send + 'a {
        for entry in batch.iter_mut() {
            if let Ok(BatchEntry::Call(request)) = entry {
                order_named(request);
            }
        }
        let (service, watch) = (self.service.clone(), Arc::clone(&self.watch));
        async move {
            let started = Instant::now();
            let entries = batch.iter().flatten();
            let calls: Vec<_> = entries.map(|call| (call.method_name(), call.params().map(|raw| raw.get()))).collect();
            let names: Vec<Option<&'static str>> = calls.iter().map(|(method, _)| watch.name(method)).collect();
            let response = match watch.decide(&calls).await {
                Decision::Reject(error) => MethodResponse::error(jsonrpsee::types::Id::Null, error),
                Decision::Reply { truncate } => {
                    let response = service.batch(batch).await;
                    watch.finish(&response, truncate);
                    response
                }
            };
            let took = started.elapsed();
            for name in names {
                watch.shared.node.metrics().called(name, took, response.is_error());
            }
            response
        }
    }

    fn notification<'a>(&self, notification: Notification<'a>) -> impl Future<Output = MethodResponse> + Send + 'a {
        self.service.notification(notification)
    }
}

//! The server: JSON-RPC over WebSocket and HTTP, plus the health and metrics routes.

mod frames;
mod limits;
mod socket;
mod tls;

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode, header};
use jsonrpsee::Methods;
use jsonrpsee::server::middleware::rpc::RpcServiceBuilder;
use jsonrpsee::server::ws::is_upgrade_request;
use jsonrpsee::server::{
    BatchRequestConfig, HttpResponse, RandomStringIdProvider, ServerConfig, StopHandle, TowerServiceBuilder,
};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt;
use tower::layer::util::Identity;
use tracing::{info, warn};

use crate::methods::{self, Backend};
use crate::origin::Close;
use crate::weak_map::WeakMap;
use crate::{Config, error};
use limits::Limits;
use socket::{BUFFER_BYTES, CALLS_MAX, Client, Socket};
pub use tls::Key;

/// Maximum number of client sockets in total.
const SOCKETS_MAX: u32 = 4096;
/// Maximum number of sockets per client address. A pod needs only a few, but all processes on a host share its loopback
/// address.
const SOCKETS_PER_ADDRESS_MAX: usize = 256;

/// Maximum size of a request, enough for a read of 10,000 storage keys.
const REQUEST_BYTES_MAX: u32 = 4 << 20;

/// Maximum size of a response, slightly above a subtensor node's default.
const RESPONSE_BYTES_MAX: u32 = 16 << 20;

/// Maximum number of calls in a JSON-RPC batch: one for each neuron in a typical subnet.
const BATCH_CALLS_MAX: u32 = 256;

/// Maximum number of subscriptions per socket.
const SUBSCRIPTIONS_MAX: u32 = 128;
/// Maximum number of buffered outgoing messages per socket. jsonrpsee also stops reading a socket that has this many
/// open calls, so the gateway's own limit must come first.
const MESSAGES_MAX: u32 = CALLS_MAX + 1;

/// Delay after `accept` fails, which usually means that the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// Idle time before TCP keepalive checks that a client still exists. WebSocket pings are not used, because they would
/// disconnect clients that do not read while idle.
const KEEPALIVE: Duration = Duration::from_mins(1);

/// Maximum number of sockets over the connection limit that may wait for an HTTP 429 response. Any further sockets are
/// closed without a response.
const REFUSALS_MAX: usize = 64;
/// Timeout for the TLS handshake and HTTP 429 response on a socket that is over the connection limit.
const REFUSAL_DEADLINE: Duration = Duration::from_secs(2);

const TOO_MANY_SOCKETS: &[u8] =
    b"HTTP/1.1 429 Too Many Requests\r\nRetry-After: 5\r\nConnection: close\r\n\r\nToo many connections to the gateway\n";

#[derive(Clone)]
struct Server {
    backend: Arc<Backend>,
    methods: Methods,
    builder: TowerServiceBuilder<Identity, Identity>,
    stop: StopHandle,
    tls: Option<TlsAcceptor>,
    errors_on_websockets: bool,
    abandoned_after: Duration,
}

pub(crate) async fn serve(
    listener: TcpListener,
    backend: Arc<Backend>,
    settings: &Config,
    key: Option<Key>,
) -> Infallible {
    let config = ServerConfig::builder()
        .max_connections(SOCKETS_MAX)
        .max_request_body_size(REQUEST_BYTES_MAX)
        .max_response_body_size(RESPONSE_BYTES_MAX)
        .set_batch_request_config(BatchRequestConfig::Limit(BATCH_CALLS_MAX))
        .max_subscriptions_per_connection(SUBSCRIPTIONS_MAX)
        .set_message_buffer_capacity(MESSAGES_MAX)
        // The SDKs expect string subscription IDs, which is what subtensor nodes send.
        .set_id_provider(RandomStringIdProvider::new(16));
    let builder = jsonrpsee::server::Server::builder().set_config(config.build()).to_service_builder();
    let methods =
        methods::module(backend.clone(), settings.read_only).expect("each method has one entry in the tables").into();
    let (stop, _running) = jsonrpsee::server::stop_channel();
    let &Config { errors_on_websockets, abandoned_after, .. } = settings;
    let tls = key.map(tls::acceptor);
    let server = Server { backend, methods, builder, stop, tls, errors_on_websockets, abandoned_after };

    let clients = WeakMap::<IpAddr, Client>::default();
    let mut sockets = JoinSet::new();
    let mut refusals = JoinSet::new();
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        while sockets.try_join_next().is_some() {}
        let client = clients.get(peer.ip());
        if Arc::strong_count(&client) > SOCKETS_PER_ADDRESS_MAX || sockets.len() >= SOCKETS_MAX as usize {
            server.backend.metrics.reject("connections");
            while refusals.try_join_next().is_some() {}
            if refusals.len() < REFUSALS_MAX {
                refusals.spawn(tokio::time::timeout(REFUSAL_DEADLINE, refuse(server.tls.clone(), stream)));
            }
        } else {
            sockets.spawn(server.clone().connection(stream, Arc::new(Socket::new(peer.ip(), client))));
        }
    }
}

async fn refuse(acceptor: Option<TlsAcceptor>, socket: TcpStream) -> io::Result<()> {
    let mut stream = tls::accept(acceptor.as_ref(), socket).await?;
    stream.write_all(TOO_MANY_SOCKETS).await?;
    stream.shutdown().await?;
    // Drain the request, because closing a socket with unread data could discard the response.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}

impl Server {
    async fn open(&self, socket: TcpStream) -> io::Result<tls::Stream> {
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
        tls::accept(self.tls.as_ref(), socket).await
    }

    async fn connection(self, stream: TcpStream, socket: Arc<Socket>) {
        // A failed handshake is not logged, because the client reports it.
        let Ok(stream) = self.open(stream).await else { return };
        let (metrics, upstream) = (self.backend.metrics.clone(), self.backend.upstream.clone());
        let limits = {
            let (socket, metrics) = (socket.clone(), metrics.clone());
            move |service| Limits { service, socket: socket.clone(), metrics: metrics.clone() }
        };
        let middleware = RpcServiceBuilder::new().layer_fn(limits);
        let rpc = self.builder.set_rpc_middleware(middleware).build(self.methods, self.stop);
        let served = socket.clone();
        let service = tower::service_fn(move |mut request: Request<Incoming>| {
            let hangs_up = is_upgrade_request(&request) && !self.errors_on_websockets;
            // During an outage, reject the WebSocket handshake so that the client can use its own fallback endpoint.
            let page = match self.backend.upstream.outage() {
                Some(reason) if hangs_up => text(StatusCode::SERVICE_UNAVAILABLE, error::unavailable(reason).message()),
                _ => page(&self.backend, &request),
            };
            served.hangs_up.store(hangs_up && page.is_none(), Relaxed);
            request.extensions_mut().insert(served.origin());
            let rpc = rpc.clone();
            async move {
                match page {
                    Some(page) => Ok(page),
                    None => rpc.oneshot(request).await.map_err(io::Error::other),
                }
            }
        });

        metrics.connections.inc();
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        // Protocol errors are the client's fault, and it receives them as responses.
        let serving = async { drop(jsonrpsee::server::serve(far, service).await) };
        let closing = async {
            loop {
                let error = tokio::select! {
                    reason = upstream.next_outage() => error::unavailable(reason),
                    () = socket.abandoned(self.abandoned_after) => error::busy("this address has many unused connections"),
                };
                socket.origin().give_up(error);
                // Keep watching, because an HTTP connection stays open and may be upgraded to a WebSocket later.
                let _ = upstream.link.subscribe().changed().await;
            }
        };
        let relayed = tokio::select! {
            (relayed, ()) = async { tokio::join!(socket.relay(stream, near), serving) } => relayed,
            never = closing => never,
        };
        let address = socket.origin().address;
        match relayed {
            Ok(Some(Close { code, reason })) => {
                metrics.closed_connections.inc();
                info!(%address, code, reason, "closed the WebSocket of a client");
            }
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                metrics.reject("unread");
                warn!(%address, "closed the connection of a client that does not read its responses");
            }
            _ => {}
        }
        metrics.connections.dec();
    }
}

/// Returns the response to a health or metrics request, or `None` for any other request.
fn page(backend: &Backend, request: &Request<Incoming>) -> Option<HttpResponse> {
    match (request.method(), request.uri().path()) {
        (&Method::GET, "/readyz") if let Some(problem) = backend.problem() => {
            text(StatusCode::SERVICE_UNAVAILABLE, &problem)
        }
        (&Method::GET, "/healthz" | "/readyz") => text(StatusCode::OK, "ok"),
        (&Method::GET, "/metrics") => {
            response(StatusCode::OK, "application/openmetrics-text; version=1.0.0; charset=utf-8", backend.report())
        }
        _ => None,
    }
}

fn text(status: StatusCode, line: &str) -> Option<HttpResponse> {
    response(status, "text/plain; charset=utf-8", format!("{line}\n"))
}

fn response(status: StatusCode, content_type: &str, body: String) -> Option<HttpResponse> {
    HttpResponse::builder().status(status).header(header::CONTENT_TYPE, content_type).body(body.into()).ok()
}

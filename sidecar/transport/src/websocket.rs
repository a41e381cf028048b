//! Opens a JSON-RPC client on a WebSocket.
//!
//! jsonrpsee could open the socket itself, but it would resolve the host name on the async runtime's thread, follow
//! redirects, ignore proxies, and hide the `Retry-After` header of a refusal.

use std::sync::Arc;
use std::time::Duration;

use jsonrpsee::client_transport::ws::{Url, WsError, WsHandshakeError};
use jsonrpsee::core::client::async_client::RpcService;
use jsonrpsee::core::client::{Client, Error};
use jsonrpsee::ws_client::{HeaderMap, PingConfig, RpcServiceBuilder, WsClientBuilder};
use parking_lot::Mutex;
use sidecar_util::Endpoint;
use tokio_util::io::InspectReader;

use crate::{Cause, credentials, refusal, stream};

/// Interval between pings. After two intervals without a response the connection counts as lost.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of bytes at the start of the endpoint's response that are searched for a `Retry-After` header.
const HEAD_BYTES: usize = 8 << 10;

/// The close code with which endpoints refuse a client that exceeds their limit.
const POLICY_VIOLATION: u16 = 1008;

/// A WebSocket JSON-RPC client without jsonrpsee's logging middleware, which would re-encode every response as JSON
/// even if nothing is logged.
pub type WsClient = Client<RpcService>;

/// A failed attempt to connect.
#[derive(Debug)]
pub struct Failure {
    /// The HTTP status, if the endpoint has rejected the handshake.
    pub status: Option<u16>,
    /// The delay that the endpoint requested in its `Retry-After` header.
    pub retry_after: Option<Duration>,
    /// The underlying error.
    pub cause: Cause,
}

/// Connects to an endpoint. `limits` is a client builder with the caller's timeouts and size limits.
pub async fn open(endpoint: &Endpoint, limits: WsClientBuilder) -> Result<WsClient, Failure> {
    let head = Arc::new(Mutex::new(Vec::new()));
    connect(endpoint, limits, head.clone()).await.map_err(|cause| Failure {
        status: rejection_status(&cause),
        retry_after: refusal::retry_after(&head.lock()),
        cause,
    })
}

async fn connect(endpoint: &Endpoint, limits: WsClientBuilder, head: Arc<Mutex<Vec<u8>>>) -> Result<WsClient, Cause> {
    let stream = InspectReader::new(stream::open(endpoint).await?, move |bytes| {
        let mut head = head.lock();
        let length = bytes.len().min(HEAD_BYTES - head.len());
        head.extend_from_slice(&bytes[..length]);
    });
    let pings = PingConfig::new().ping_interval(PING_INTERVAL).inactive_limit(2 * PING_INTERVAL);
    let mut headers = HeaderMap::new();
    if let Some(authorization) = credentials::authorization(&Url::parse(endpoint.url())?) {
        headers.insert("authorization", authorization.parse()?);
    }
    let builder = limits.set_headers(headers).enable_ws_ping(pings).set_rpc_middleware(RpcServiceBuilder::new());
    Ok(builder.build_with_stream(endpoint.url(), stream).await?)
}

/// Returns the endpoint's close reason if `error` means that its rate limit closed the WebSocket (close code 1008).
pub fn policy_violation(error: &Error) -> Option<&str> {
    let Error::RestartNeeded(cause) = error else { return None };
    let Error::Transport(transport) = &**cause else { return None };
    match transport.downcast_ref() {
        Some(WsError::Closed(close)) if close.code == POLICY_VIOLATION => Some(close.descr.as_deref().unwrap_or("")),
        _ => None,
    }
}

fn rejection_status(cause: &Cause) -> Option<u16> {
    let Some(Error::Transport(transport)) = cause.downcast_ref() else { return None };
    match transport.downcast_ref() {
        Some(WsHandshakeError::Rejected { status_code }) => Some(*status_code),
        _ => None,
    }
}

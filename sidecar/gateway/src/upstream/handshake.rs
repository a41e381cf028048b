//! Opens the WebSocket to an endpoint.
//!
//! jsonrpsee can open the socket itself, but it then resolves the name on the runtime's thread, follows redirects, and
//! hides the `Retry-After` header of a refusal.

use std::sync::Arc;
use std::time::Duration;

use jsonrpsee::client_transport::ws::Url;
use jsonrpsee::core::BoxError;
use jsonrpsee::core::client::Client;
use jsonrpsee::core::client::async_client::RpcService;
use jsonrpsee::ws_client::{PingConfig, RpcServiceBuilder, WsClientBuilder};
use parking_lot::Mutex;
use rustls_platform_verifier::ConfigVerifierExt as _;
use sidecar_util::Endpoint;
use tokio::net::TcpStream;
use tokio_rustls::rustls::{ClientConfig, crypto};
use tokio_util::either::Either;
use tokio_util::io::InspectReader;

/// Time limit of a call. Together with a usual wait in the queue, it stays below the 60 s that the SDKs wait.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// A connection counts as lost if nothing arrives for two of these intervals.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// A larger message closes the connection, so this is well above the 15 MiB that nodes send by default.
const MESSAGE_BYTES_MAX: u32 = 64 << 20;

/// Number of bytes at the start of a connection that are searched for the headers of a refusal.
const HEAD_BYTES: usize = 4096;

pub(super) type WsClient = Client<RpcService>;

pub(super) enum HandshakeError {
    /// HTTP 429, with its pause.
    Limited(Option<Duration>),
    /// The text can contain the API key.
    Other(BoxError),
}

pub(super) async fn open(endpoint: &Endpoint) -> Result<WsClient, HandshakeError> {
    let head = Arc::new(Mutex::new(Vec::new()));
    connect(endpoint.url(), head.clone()).await.map_err(|error| {
        let head = String::from_utf8_lossy(&head.lock()).to_ascii_lowercase();
        if head.split(' ').nth(1) != Some("429") {
            return HandshakeError::Other(error);
        }
        let seconds = head.lines().find_map(|line| line.strip_prefix("retry-after:")?.trim().parse().ok());
        HandshakeError::Limited(seconds.map(Duration::from_secs))
    })
}

async fn connect(url: &str, head: Arc<Mutex<Vec<u8>>>) -> Result<WsClient, BoxError> {
    let parsed = Url::parse(url)?;
    let host = parsed.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let socket = TcpStream::connect((host, parsed.port_or_known_default().unwrap_or_default())).await?;
    socket.set_nodelay(true)?;
    let stream = if parsed.scheme() == "wss" {
        // This fails only if the process has a provider already.
        let _ = crypto::ring::default_provider().install_default();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(ClientConfig::with_platform_verifier()));
        Either::Left(connector.connect(host.to_owned().try_into()?, socket).await?)
    } else {
        Either::Right(socket)
    };
    let stream = InspectReader::new(stream, move |bytes| {
        let mut head = head.lock();
        let length = bytes.len().min(HEAD_BYTES - head.len());
        head.extend_from_slice(&bytes[..length]);
    });
    let pings = PingConfig::new().ping_interval(PING_INTERVAL).inactive_limit(2 * PING_INTERVAL);
    let builder = WsClientBuilder::new().enable_ws_ping(pings).request_timeout(CALL_TIMEOUT);
    // The default middleware is a logger that encodes each response again.
    let builder = builder.max_response_size(MESSAGE_BYTES_MAX).set_rpc_middleware(RpcServiceBuilder::new());
    Ok(builder.build_with_stream(url, stream).await?)
}

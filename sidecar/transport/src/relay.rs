//! Relays a connection from a local port to an endpoint.
//!
//! The relay rewrites the head of the client's HTTP request to match the endpoint's URL, and then copies bytes in both
//! directions. It therefore does not buffer whole messages, and supports every method that the endpoint offers.

use std::fmt::Write as _;
use std::io;
use std::time::Duration;

use jsonrpsee::client_transport::ws::Url;
use sidecar_util::Endpoint;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::stream::{self, Stream};
use crate::{Cause, credentials};

/// Maximum size of a client's HTTP request line and headers, in bytes.
const HEAD_BYTES_MAX: u64 = 16 << 10;

/// Timeout for reading the client's request, and for each attempt to connect to an endpoint. Bittensor SDK 11 gives up
/// after 10 seconds, so there is time to try two endpoints.
const STEP_DEADLINE: Duration = Duration::from_secs(4);

/// Status lines with which a gateway or proxy reports that no subtensor node is available.
const NO_NODE: [&[u8]; 3] = [b"HTTP/1.1 502", b"HTTP/1.1 503", b"HTTP/1.1 504"];

/// A client's connection, paired with the endpoint connection to which it is forwarded.
pub struct Relay {
    client: BufReader<TcpStream>,
    upstream: Stream,
}

impl Relay {
    /// Sends the client's request to the first endpoint that accepts the connection and has a subtensor node available.
    /// If there is none, the client receives HTTP 502 with the reasons, or the last endpoint's response.
    pub async fn open(client: TcpStream, endpoints: &[Endpoint]) -> Option<(Self, &Endpoint)> {
        client.set_nodelay(true).ok()?;
        let mut client = BufReader::new(client);
        let head = timeout(STEP_DEADLINE, read_head(&mut client)).await.ok()??;
        let mut reasons = String::new();
        for (index, endpoint) in endpoints.iter().enumerate() {
            let has_next = index + 1 < endpoints.len();
            let opening = async {
                let mut upstream = send_head(&head, endpoint).await?;
                // Only a WebSocket handshake can be checked here. Other requests are not answered until their body is
                // sent.
                if has_next && is_handshake(&head) {
                    let start = read_status(&mut upstream).await?;
                    client.write_all(&start).await?;
                }
                Ok::<_, Cause>(upstream)
            };
            match timeout(STEP_DEADLINE, opening).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(upstream) => return Some((Self { client, upstream }, endpoint)),
                Err(cause) => {
                    let _ = writeln!(reasons, "cannot reach `{endpoint}`: {}", endpoint.redact(&cause.to_string()));
                }
            }
        }
        let head = "HTTP/1.1 502 Bad Gateway\r\nConnection: close\r\nContent-Type: text/plain";
        let _ =
            client.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{reasons}", reasons.len()).as_bytes()).await;
        None
    }

    /// Copies bytes until the connection ends. The client sees an error as the end of its connection.
    pub async fn run(self) {
        let _ = copy_both_ways(self.client, self.upstream).await;
    }
}

/// Copies bytes in both directions. Unlike `copy_bidirectional`, this delivers everything that the endpoint sent before
/// its connection failed. Such a failure often follows a complete response, because many servers close a TLS connection
/// without `close_notify`.
async fn copy_both_ways(client: impl AsyncRead + AsyncWrite, upstream: impl AsyncRead + AsyncWrite) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (from_upstream, mut to_upstream) = tokio::io::split(upstream);
    let requests = async {
        // An endpoint that has stopped reading may still be sending its response.
        let _ = tokio::io::copy(&mut from_client, &mut to_upstream).await;
        let _ = to_upstream.shutdown().await;
        Ok(())
    };
    let responses = async {
        // `copy` would read ahead while the client is busy, and discard its buffer after an error.
        tokio::io::copy_buf(&mut BufReader::new(from_upstream), &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::try_join!(requests, responses).map(drop)
}

async fn read_head(client: &mut BufReader<TcpStream>) -> Option<String> {
    let mut head = String::new();
    let mut limited = client.take(HEAD_BYTES_MAX);
    while !head.ends_with("\r\n\r\n") {
        limited.read_line(&mut head).await.ok().filter(|length| *length > 0)?;
    }
    Some(head)
}

async fn send_head(head: &str, endpoint: &Endpoint) -> Result<Stream, Cause> {
    let url = Url::parse(endpoint.url())?;
    let mut upstream = stream::open(endpoint).await?;
    upstream.write_all(rewrite(head, &url).as_bytes()).await?;
    upstream.flush().await?;
    Ok(upstream)
}

/// Reads a response up to its status code, which can arrive in pieces. A rate limit does not count as a failure,
/// because the next endpoint often shares the same limit.
async fn read_status(upstream: &mut Stream) -> Result<[u8; 12], Cause> {
    let mut start = [0; 12];
    upstream.read_exact(&mut start).await?;
    if NO_NODE.contains(&start.as_slice()) {
        return Err(format!("no subtensor node is available behind it ({})", start.escape_ascii()).into());
    }
    Ok(start)
}

fn is_handshake(head: &str) -> bool {
    head.to_ascii_lowercase().contains("\nupgrade:")
}

/// Rewrites an HTTP request head to use the URL's path, host and credentials.
fn rewrite(head: &str, url: &Url) -> String {
    let mut lines = head.lines().take_while(|line| !line.is_empty());
    let method = lines.next().and_then(|line| line.split(' ').next()).unwrap_or_default();
    let query = url.query().map_or_default(|query| format!("?{query}"));
    let port = url.port().map_or_default(|port| format!(":{port}"));
    let host = url.host_str().unwrap_or_default();
    let mut rewritten = format!("{method} {}{query} HTTP/1.1\r\nHost: {host}{port}\r\n", url.path());
    if let Some(authorization) = credentials::authorization(url) {
        let _ = write!(rewritten, "Authorization: {authorization}\r\n");
    }
    // A second request on the same connection would not be rewritten.
    let connection = if is_handshake(head) { "Upgrade" } else { "close" };
    for line in lines {
        let name = line.split(':').next().unwrap_or_default().to_ascii_lowercase();
        if !["host", "connection", "authorization"].contains(&name.as_str()) {
            let _ = write!(rewritten, "{line}\r\n");
        }
    }
    format!("{rewritten}Connection: {connection}\r\n\r\n")
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use tokio::io::ReadBuf;

    use super::*;

    const RESPONSE: &[u8] = &[b'a'; 1000];

    /// The end of a TLS connection without `close_notify`.
    struct AbruptEnd;

    impl AsyncRead for AbruptEnd {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()))
        }
    }

    /// Sends a request, and returns what a client with a small buffer receives.
    async fn response_from(upstream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Vec<u8> {
        let (mut client, accepted) = tokio::io::duplex(16);
        client.write_all(b"request").await.unwrap();
        tokio::spawn(copy_both_ways(accepted, upstream));
        let mut response = Vec::new();
        client.read_to_end(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn slow_client_gets_the_whole_response_of_an_endpoint_that_closes_abruptly() {
        let upstream = tokio::io::join(RESPONSE.chain(AbruptEnd), tokio::io::sink());
        assert_eq!(response_from(upstream).await.len(), RESPONSE.len());
    }

    #[tokio::test]
    async fn client_gets_the_response_of_an_endpoint_that_has_stopped_reading() {
        let (closed, _) = tokio::io::duplex(16);
        assert_eq!(response_from(tokio::io::join(RESPONSE, closed)).await.len(), RESPONSE.len());
    }

    #[test]
    fn head_gets_the_path_the_host_and_the_credentials_of_the_endpoint() {
        let head = "GET / HTTP/1.1\r\nhost: 127.0.0.1:9944\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n";
        assert_eq!(
            rewrite(head, &"wss://a:b@node.example:443/v2?key=k".parse().unwrap()),
            "GET /v2?key=k HTTP/1.1\r\nHost: node.example\r\nAuthorization: Basic YTpi\r\nUpgrade: websocket\r\n\
             Connection: Upgrade\r\n\r\n"
        );
    }

    #[test]
    fn plain_request_is_the_last_one_of_its_connection() {
        let head = "POST /other HTTP/1.1\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\n";
        assert_eq!(
            rewrite(head, &"ws://[::1]:9944".parse().unwrap()),
            "POST / HTTP/1.1\r\nHost: [::1]:9944\r\nContent-Length: 2\r\nConnection: close\r\n\r\n"
        );
    }
}

//! Turns the user name and password in an endpoint's URL into an `Authorization` header.
//!
//! jsonrpsee can do this itself, but it sends the password in its percent-encoded form. Parsing a URL encodes
//! characters such as `=` and `;`, so there would be no way to write a password that contains them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jsonrpsee::client_transport::ws::Url;
use percent_encoding::percent_decode_str;

/// Returns the value of the header for HTTP basic authentication, or `None` if the URL has no credentials.
pub(crate) fn authorization(url: &Url) -> Option<String> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }
    let encoded = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    let credentials: Vec<u8> = percent_decode_str(&encoded).collect();
    Some(format!("Basic {}", BASE64_STANDARD.encode(credentials)))
}

#[cfg(test)]
mod tests {
    use jsonrpsee::ws_client::WsClientBuilder;
    use sidecar_util::Endpoint;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::JoinHandle;

    use super::*;
    use crate::relay::Relay;
    use crate::websocket;

    /// Starts a server. Returns its URL with `credentials` in it, and a task that returns the credentials it receives.
    async fn server(credentials: &str) -> (Endpoint, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("ws://{credentials}@{}", listener.local_addr().unwrap()).into();
        let received = tokio::spawn(async move {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            loop {
                let line = lines.next_line().await.unwrap().unwrap();
                assert!(!line.is_empty(), "the request has no credentials");
                if let Some((_, encoded)) = line.split_once(": Basic ") {
                    return String::from_utf8(BASE64_STANDARD.decode(encoded).unwrap()).unwrap();
                }
            }
        });
        (endpoint, received)
    }

    /// Credentials as they are written in a URL, and as the server expects them.
    const CASES: [(&str, &str); 5] = [
        ("me:secret", "me:secret"),
        ("me:c2VjcmV0==", "me:c2VjcmV0=="),
        ("me%40home:a%2Fb", "me@home:a/b"),
        (":100%", ":100%"),
        ("key", "key:"),
    ];

    #[tokio::test]
    async fn client_sends_the_password_that_the_user_meant() {
        for (written, expected) in CASES {
            let (endpoint, received) = server(written).await;
            websocket::open(&endpoint, WsClientBuilder::new()).await.unwrap_err();
            assert_eq!(received.await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn relay_sends_the_password_that_the_user_meant() {
        for (written, expected) in CASES {
            let (endpoint, received) = server(written).await;
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
            Relay::open(listener.accept().await.unwrap().0, &[endpoint]).await.unwrap();
            assert_eq!(received.await.unwrap(), expected);
        }
    }
}

//! Accepts connections to the axon gate, which anyone on the internet can reach.
//!
//! The gate closes a connection after it refuses a request. If an IP address keeps sending invalid requests,
//! `sidecar_peer::limits` allows it only a few new connections, and this listener resets the rest without reading from
//! them. Private addresses and the addresses of verified senders are exempt, because many clients can share them.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use http::Request;
use tokio::net::{TcpListener, TcpStream};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;

use super::gate::Gate;
use crate::net::client::Client;
use crate::net::connections::{HTTP1, Limits, RequestBody, accept, serve_http};

/// Connection limits of the axon gate. Each of up to 256 validators has one or two connections to a miner, and several
/// validators may share one address.
const LIMITS: Limits = Limits { connections_max: 2048, of_address_max: 128, patience: Duration::from_secs(15) };

/// Serves until `stop`, and finishes open requests.
pub(crate) async fn serve(listener: TcpListener, gate: Arc<Gate>, stop: CancellationToken) {
    let serve = |stream: TcpStream, client, place| {
        let Client::Network(ip) = client else { unreachable!("the listener is a TCP port") };
        let (gate, stop) = (gate.clone(), stop.clone());
        async move {
            let answer = |request: Request<RequestBody>| {
                let gate = gate.clone();
                async move { gate.answer(request, ip).await }
            };
            if !serve_http(&HTTP1, (stream, place), stop, answer).await {
                gate.count_garbage(ip);
            }
        }
    };
    let incoming =
        connections(listener).filter(|next| ready(next.as_ref().map_or(true, |stream| may_connect(&gate, stream))));
    accept(incoming, LIMITS, &stop, |_| {}, serve).await;
}

/// Accepts connections that send each write immediately. The gate streams a response, so its head and body are often
/// separate writes. With Nagle's algorithm, the body would wait 40 ms for the client's delayed acknowledgement.
fn connections(listener: TcpListener) -> impl Stream<Item = io::Result<TcpStream>> {
    TcpListenerStream::new(listener).inspect_ok(|stream| {
        // This only fails if the client has already disconnected.
        let _ = stream.set_nodelay(true);
    })
}

/// Whether the client of a new connection may send requests. If not, dropping the stream resets the connection.
fn may_connect(gate: &Gate, stream: &TcpStream) -> bool {
    let may_connect = stream.peer_addr().is_ok_and(|address| gate.may_connect(address.ip()));
    if !may_connect {
        // Without the reset, the kernel would keep the connection until the client closes its side.
        let _ = stream.set_zero_linger();
    }
    may_connect
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn responses_do_not_wait_for_acknowledgements() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accepted = connections(listener).next().await.unwrap().unwrap();
        assert!(accepted.nodelay().unwrap());
    }
}

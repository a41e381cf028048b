//! The peer port, which serves group members and hands other clients to the store.
//!
//! Clients outside the group negotiate a different protocol in the TLS handshake. Their connections never displace
//! those of members.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt as _, TryStreamExt as _, stream};
use rustls::ServerConfig;
use sidecar_etcd::Member as Store;
use sidecar_util::Hotkey;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_rustls::LazyConfigAcceptor;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::frame::{FRAMES_MAX, read_frame, write_frames};
use super::{HANDSHAKE_DEADLINE, prepare};
use crate::group::store_clients::{StoreClients, Stream};
use crate::group::store_tls;
use crate::group::tls::PeerTls;
use crate::net::connections::{Limits, Turn, accept};

/// Connection limits of the peer port. A group has a few dozen members at most, with three connections each.
pub(super) const LIMITS: Limits = Limits { connections_max: 512, of_address_max: 128, patience: HANDSHAKE_DEADLINE };

/// Timeout for the first bytes of a TLS handshake, which clients send as soon as they have connected.
const FIRST_BYTES_DEADLINE: Duration = Duration::from_secs(1);

/// Maximum number of concurrent calls per connection. A call that writes to the store stays open until the group has
/// confirmed the write.
const CALLS_MAX: usize = 4096;

/// Handles the calls of other members.
#[async_trait]
pub(crate) trait PeerHandler: Send + Sync + 'static {
    /// Handles a message. The TLS certificate proves the hotkey `from`.
    async fn call(&self, message: Bytes, from: Hotkey) -> Bytes;

    /// Records that a member is alive.
    fn heard_from(&self, from: Hotkey);
}

/// Serves the other members and the store's clients until `stop`. Clients can only authenticate with a token if
/// `store_tls_dir` is set.
///
/// Anyone can connect, so handshakes and store clients run on the `shared` runtime, where they cannot delay messages
/// between members.
///
/// # Errors
/// The TLS configuration is invalid.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: PeerTls,
    store_tls_dir: Option<PathBuf>,
    handler: Arc<dyn PeerHandler>,
    store: Arc<Store>,
    shared: Handle,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let (clients, serving_clients) = StoreClients::new(store, tls.group().to_owned(), stop.clone());
    let serving_clients = AbortOnDropHandle::new(shared.spawn(serving_clients));
    let tokens = store_tls_dir.as_deref().map(store_tls::server).transpose()?.map(Arc::new);
    let acceptor = Acceptor { members: Arc::new(tls.server()?), clients: Arc::new(tls.store_server()?), tokens, tls };
    let stopping = stop.clone();
    let accepting = accept(
        TcpListenerStream::new(listener),
        LIMITS,
        &stop,
        |_| {},
        move |stream, client, place| {
            let securing = AbortOnDropHandle::new(shared.spawn(acceptor.clone().secure(stream)));
            let (handler, clients, stopping) = (handler.clone(), clients.clone(), stopping.clone());
            async move {
                match securing.await.map_err(io::Error::other).flatten() {
                    Ok((stream, Peer::Member(hotkey))) => {
                        // Mark the connection as busy, so that a member is never disconnected to make room for another
                        // client.
                        let _turn = Turn::new(place);
                        let served = stopping.run_until_cancelled(serve_member(stream, hotkey, &*handler)).await;
                        if let Some(Err(error)) = served {
                            debug!(%hotkey, %error, "the connection of a member has ended");
                        }
                    }
                    Ok((stream, Peer::Client(hotkey))) => clients.add_with_certificate(stream, hotkey).await,
                    Ok((stream, Peer::Unknown)) => clients.add_with_token(stream).await,
                    Err(error) => debug!(?client, %error, "rejected a peer connection"),
                }
            }
        },
    );
    tokio::try_join!(accepting.map(Ok), serving_clients)?;
    Ok(())
}

/// Checks the certificates of new connections.
#[derive(Clone)]
struct Acceptor {
    tls: PeerTls,
    members: Arc<ServerConfig>,
    clients: Arc<ServerConfig>,
    tokens: Option<Arc<ServerConfig>>,
}

/// The other side of a connection.
enum Peer {
    Member(Hotkey),
    /// A client of the store with a certificate.
    Client(Hotkey),
    /// A client of the store that has to send a token.
    Unknown,
}

impl Acceptor {
    async fn secure(self, stream: TcpStream) -> io::Result<(Stream, Peer)> {
        prepare(&stream)?;
        tokio::time::timeout(FIRST_BYTES_DEADLINE, stream.readable()).await??;
        let handshake = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        if let Some(config) = self.tokens.filter(|_| store_tls::is_wanted(&handshake.client_hello())) {
            return Ok((handshake.into_stream(config).await?, Peer::Unknown));
        }
        let is_member = !PeerTls::wants_store(&handshake.client_hello());
        let config = if is_member { &self.members } else { &self.clients };
        let stream = handshake.into_stream(config.clone()).await?;
        let hotkey = self.tls.peer(stream.get_ref().1.peer_certificates()).map_err(io::Error::other)?;
        Ok((stream, if is_member { Peer::Member(hotkey) } else { Peer::Client(hotkey) }))
    }
}

/// Handles the calls of a member until the connection ends.
async fn serve_member(stream: impl AsyncRead + AsyncWrite, from: Hotkey, handler: &dyn PeerHandler) -> io::Result<()> {
    let (reader, writer) = split(stream);
    let (replies, mut queue) = mpsc::channel(FRAMES_MAX);
    let requests = stream::try_unfold(BufReader::new(reader), async |mut reader| {
        Ok(Some((read_frame(&mut reader).await?, reader)))
    });
    let handling = requests.try_for_each_concurrent(CALLS_MAX, async |(call, message)| {
        handler.heard_from(from);
        let reply = if message.is_empty() { message } else { handler.call(message, from).await };
        replies.send((call, reply)).await.map_err(io::Error::other)
    });
    tokio::select! {
        ended = handling => ended,
        ended = write_frames(writer, &mut queue, |reply| reply) => ended,
    }
}

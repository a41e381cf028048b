//! TLS for clients that know the gateway's key.
//!
//! TLS and plain text share one port, so enabling TLS does not change Services, network policies or the address that
//! running pods use.

use std::io;
use std::sync::Arc;

use sidecar_transport::identity::Identity;
use sidecar_transport::tls;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// First byte of a TLS handshake. No HTTP request starts with it.
const HANDSHAKE: u8 = 0x16;

/// The gateway's TLS key. It can be set or replaced while the gateway runs, without affecting open connections.
pub type Key = watch::Receiver<Arc<Option<Identity>>>;

pub(super) type Stream = Either<TcpStream, TlsStream<TcpStream>>;

#[derive(Debug)]
struct CurrentKey(Key);

impl ResolvesServerCert for CurrentKey {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.borrow().as_ref().as_ref()?.key.resolve(hello)
    }
}

pub(super) fn acceptor(key: Key) -> TlsAcceptor {
    let config = tls::server(None, Arc::new(CurrentKey(key)), tls::HTTP).expect("the cryptography supports TLS 1.3");
    TlsAcceptor::from(Arc::new(config))
}

/// Performs a TLS handshake if TLS is enabled and the client's first byte starts one. Otherwise returns the plain
/// socket.
pub(super) async fn accept(acceptor: Option<&TlsAcceptor>, socket: TcpStream) -> io::Result<Stream> {
    let Some(acceptor) = acceptor else { return Ok(Either::Left(socket)) };
    let mut first = [0];
    socket.peek(&mut first).await?;
    if first == [HANDSHAKE] {
        return acceptor.accept(socket).await.map(Either::Right);
    }
    Ok(Either::Left(socket))
}

//! TLS for clients that know the gateway's key, on the same port as plain text. So Services, network policies and the addresses of
//! running pods stay the same.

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

/// The gateway's key. It can arrive and change while the gateway runs, and connections that are open stay.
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

/// Waits for the client's first byte, and for its handshake if it starts one.
pub(super) async fn accept(acceptor: Option<&TlsAcceptor>, socket: TcpStream) -> io::Result<Stream> {
    let Some(acceptor) = acceptor else { return Ok(Either::Left(socket)) };
    let mut first = [0];
    socket.peek(&mut first).await?;
    if first == [HANDSHAKE] {
        return acceptor.accept(socket).await.map(Either::Right);
    }
    Ok(Either::Left(socket))
}

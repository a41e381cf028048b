//! Serves store clients outside the group, after their TLS handshake on the peer port.
//!
//! A client certificate proves the hotkey immediately. A client that uses a token has a few seconds to send it. Until
//! then, separate limits apply to its connection, so that anonymous clients never displace authenticated ones.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use sidecar_etcd::{Login, Member, Services};
use sidecar_util::Hotkey;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::Service;

use crate::net::client::{Client, Origin};
use crate::net::connections::{ClientStream, Limits, STORE, accept, finish};

/// Connection limits for authenticated store clients. Each client has one connection, but may reconnect before the old
/// one has closed. Hotkeys that are neither registered nor named by the Network share one client's limit. The timeout
/// matches the one-day lifetime of a certificate.
pub(crate) const LIMITS: Limits =
    Limits { connections_max: 1024, of_address_max: 4, patience: Duration::from_hours(24) };

/// Limits of the connections that have not sent a valid token yet.
const LOGIN_LIMITS: Limits = Limits { connections_max: 64, of_address_max: 16, patience: Duration::from_secs(10) };

/// A store client's connection after its TLS handshake.
pub(crate) type Stream = tokio_rustls::server::TlsStream<TcpStream>;

impl ClientStream for Stream {
    fn client(&self) -> Option<Client> {
        self.get_ref().0.client()
    }
}

/// A connection whose hotkey is known.
struct Known {
    client: Option<Client>,
    origin: Origin,
    serving: BoxFuture<'static, ()>,
}

impl ClientStream for Known {
    fn client(&self) -> Option<Client> {
        self.client
    }

    fn origin(&self) -> Option<Origin> {
        Some(self.origin)
    }
}

/// A handle through which the peer port hands over connections from store clients.
#[derive(Clone)]
pub(crate) struct StoreClients {
    store: Arc<Member>,
    known: mpsc::Sender<Known>,
    unknown: mpsc::Sender<Stream>,
    stop: CancellationToken,
    /// Cancelling this token closes all client connections.
    close: CancellationToken,
}

impl StoreClients {
    /// Creates the handle, and returns it with a future that serves the store's clients until `stop`.
    pub(crate) fn new(store: Arc<Member>, group: String, stop: CancellationToken) -> (Self, impl Future<Output = ()>) {
        let ((known, with_hotkey), (unknown, without_hotkey)) = (mpsc::channel(1), mpsc::channel(1));
        let clients = Self { store, known, unknown, stop: stop.clone(), close: CancellationToken::new() };
        // If the group panics, this future is dropped, and must close all connections. Any that remained would keep the
        // member's files locked.
        let closing = clients.close.clone().drop_guard();
        (clients.clone(), async move {
            let _closing = closing;
            let log_in = |stream, _, _| clients.clone().log_in(stream, group.clone());
            tokio::join!(
                accept(ReceiverStream::new(with_hotkey).map(Ok), LIMITS, &stop, |_| {}, |known, _, _| known.serving),
                accept(ReceiverStream::new(without_hotkey).map(Ok), LOGIN_LIMITS, &stop, |_| {}, log_in),
            );
        })
    }

    /// Adds a connection whose certificate proves a hotkey.
    pub(crate) async fn add_with_certificate(&self, stream: Stream, hotkey: Hotkey) {
        let close = self.close.child_token();
        let services = Services::for_hotkey(self.store.clone(), hotkey, close.clone());
        self.add(stream.client(), hotkey, self.serve(stream, services, close)).await;
    }

    /// Adds a connection whose client has yet to authenticate with a token.
    pub(crate) async fn add_with_token(&self, stream: Stream) {
        // Sending only fails if the serving task has ended, which means that this member is stopping.
        let _ = self.unknown.send(stream).await;
    }

    /// Serves a connection until its client has sent a valid token, and then moves it to the connection limits of the
    /// token's hotkey.
    async fn log_in(self, stream: Stream, group: String) {
        let (client, close) = (stream.client(), self.close.child_token());
        let login = Login::new(self.store.clone(), &group, close.clone());
        let mut serving = self.serve(stream, login.clone(), close);
        let hotkey = tokio::select! {
            hotkey = login.hotkey() => hotkey,
            () = &mut serving => return,
        };
        let until_expired = async move {
            tokio::select! {
                () = serving => {}
                () = login.expired() => {}
            }
        };
        self.add(client, hotkey, until_expired.boxed()).await;
    }

    async fn add(&self, client: Option<Client>, hotkey: Hotkey, serving: BoxFuture<'static, ()>) {
        let origin = if self.store.is_named(&hotkey) { Origin::Hotkey(hotkey) } else { Origin::Anonymous };
        // Sending only fails if the serving task has ended, which means that this member is stopping.
        let _ = self.known.send(Known { client, origin, serving }).await;
    }

    /// Serves the requests of a client until the connection ends, or until `close`.
    fn serve<S>(&self, stream: Stream, services: S, close: CancellationToken) -> BoxFuture<'static, ()>
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Send + 'static,
    {
        let service = service_fn(move |request: Request<Incoming>| services.clone().call(request.map(Body::new)));
        let connection = STORE.serve_connection(TokioIo::new(stream), service);
        close.run_until_cancelled_owned(finish(connection, self.stop.clone())).map(drop).boxed()
    }
}

//! Messages between the members of the group: a server that knows the hotkey of each caller, and a client that reconnects after a
//! member's address has changed. The same port serves the store to clients outside the group.
//!
//! The consensus crate owns the content of the messages and its versions. This module puts each message into a frame ([`Frame`]), over our
//! own TLS. With gRPC, every message would have headers, a stream and tasks of its own, and a write to the store would need a third more
//! CPU time. The kernel finds broken connections.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt as _, TryStreamExt as _, stream};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use sidecar_consensus::{FRAME_BYTES_MAX, Lane, PeerReply, PeerRequest, PeerTransport, TransportError};
use sidecar_etcd::Member as Store;
use sidecar_util::Hotkey;
use sidecar_util::config::Member;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, BufWriter, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::{Channel, Endpoint};
use tracing::debug;

use crate::group::store_clients::{StoreClients, Stream};
use crate::group::store_tls;
use crate::group::tls::PeerTls;
use crate::net::connections::{Limits, Turn, accept};

/// A group has a few dozen members at most, with three connections each.
const LIMITS: Limits = Limits { connections_max: 512, of_address_max: 128, patience: HANDSHAKE_DEADLINE };

/// Time for a TLS handshake.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);

/// Time for the first bytes of a TLS handshake. Clients send them as soon as they are connected.
const FIRST_BYTES_DEADLINE: Duration = Duration::from_secs(1);

/// Maximum number of concurrent calls per connection. Each call with writes to the store lasts until the group has confirmed them.
const CALLS_MAX: usize = 4096;

/// Maximum number of frames that wait for a connection, and that leave together.
const FRAMES_MAX: usize = 64;

/// Time without data after which a connection is probed, and time for the response to this probe.
const KEEP_ALIVE: Duration = Duration::from_secs(3);

/// Number of consecutive timeouts after which the client reconnects. A single call may just be slow.
const TIMEOUTS_MAX: u32 = 2;

/// Handles the calls of other members.
#[async_trait]
pub(crate) trait PeerHandler: Send + Sync + 'static {
    /// Handles a message. The TLS certificate proves the hotkey `from`.
    async fn call(&self, message: Bytes, from: Hotkey) -> Bytes;

    /// Records that a member is alive.
    fn heard_from(&self, from: Hotkey);
}

/// Serves the other members, and the clients of the store, until `stop`. Clients with a token need `store_tls_dir`.
///
/// Everybody can connect. So handshakes and clients use the runtime `shared`, where they do not delay the messages of members.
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
                        // Connections of members never make room for others.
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

/// A message with the number of its call. On the connection, the number has eight bytes, and the length of the message four, both
/// big-endian. A reply has the number of its request. A ping is an empty request, with an empty reply.
type Frame = (u64, Bytes);

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
    let (call, length) = (stream.read_u64().await?, stream.read_u32().await?);
    let length = usize::try_from(length).ok().filter(|length| *length <= FRAME_BYTES_MAX);
    let length = length.ok_or_else(|| io::Error::other(format!("a frame exceeds {FRAME_BYTES_MAX} bytes")))?;
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok((call, message.into()))
}

/// Writes a frame for each item of a queue until the queue is closed. Frames that wait at the same time leave together.
async fn write_frames<T>(
    stream: impl AsyncWrite + Unpin,
    queue: &mut mpsc::Receiver<T>,
    mut frame: impl FnMut(T) -> Frame,
) -> io::Result<()> {
    let (mut stream, mut waiting) = (BufWriter::new(stream), Vec::new());
    while queue.recv_many(&mut waiting, FRAMES_MAX).await > 0 {
        for item in waiting.drain(..) {
            let (call, message) = frame(item);
            stream.write_u64(call).await?;
            stream.write_u32(u32::try_from(message.len()).map_err(io::Error::other)?).await?;
            stream.write_all(&message).await?;
        }
        stream.flush().await?;
    }
    Ok(())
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

/// Calls other members, and keeps the connections open.
#[derive(Debug)]
pub(crate) struct PeerClient {
    tls: PeerTls,
    connections: Mutex<HashMap<(Hotkey, Lane), PeerConnection>>,
}

/// Connection to a member. It ends with its last caller.
#[derive(Debug, Clone)]
struct PeerConnection {
    address: String,
    calls: mpsc::Sender<Call>,
    /// The reason why the connection has ended.
    cause: Arc<OnceLock<String>>,
    /// Number of consecutive timeouts.
    timeouts: u32,
}

/// A request whose caller waits.
#[derive(Debug)]
struct Call {
    request: Bytes,
    caller: oneshot::Sender<Bytes>,
}

impl PeerConnection {
    /// Starts to connect.
    fn open(tls: ClientConfig, address: String) -> Self {
        let (calls, mut queue) = mpsc::channel(FRAMES_MAX);
        let (connector, cause) = (TlsConnector::from(Arc::new(tls)), Arc::new(OnceLock::new()));
        let (to, ended) = (address.clone(), cause.clone());
        tokio::spawn(async move {
            // The callers see the reason after this value and the queue are dropped.
            let open = Mutex::new(HashMap::new());
            let connecting = tokio::time::timeout(HANDSHAKE_DEADLINE, connect(connector, to));
            let exchanged = match connecting.await {
                Ok(Ok(stream)) => exchange(stream, &mut queue, &open).await,
                Ok(Err(error)) => Err(error),
                Err(late) => Err(late.into()),
            };
            let _ = ended.set(exchanged.err().map_or_else(String::new, |error| causes(&error)));
        });
        Self { address, calls, cause, timeouts: 0 }
    }

    async fn call(&self, request: Bytes) -> Result<Bytes, String> {
        let (caller, reply) = oneshot::channel();
        // If the connection has ended, the caller is dropped.
        let _ = self.calls.send(Call { request, caller }).await;
        reply.await.map_err(|_| self.cause.get().cloned().unwrap_or_default())
    }
}

/// Sends requests, and passes the replies to their callers. `open` has the callers that wait for a reply.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite,
    queue: &mut mpsc::Receiver<Call>,
    open: &Mutex<HashMap<u64, oneshot::Sender<Bytes>>>,
) -> io::Result<()> {
    let (reader, writer) = split(stream);
    let mut last = 0;
    let sending = write_frames(writer, queue, |Call { request, caller }| {
        last += 1;
        open.lock().insert(last, caller);
        (last, request)
    });
    let receiving = async {
        let mut reader = BufReader::new(reader);
        loop {
            let (call, reply) = read_frame(&mut reader).await?;
            if let Some(caller) = open.lock().remove(&call) {
                // The caller may not wait any more.
                let _ = caller.send(reply);
            }
        }
    };
    tokio::select! {
        ended = sending => ended,
        ended = receiving => ended,
    }
}

impl PeerClient {
    pub(crate) fn new(tls: PeerTls) -> Self {
        Self { tls, connections: Mutex::default() }
    }

    /// Checks that a member is alive.
    pub(crate) async fn ping(&self, peer: &Member, timeout: Duration) -> Result<(), TransportError> {
        self.send(peer, Lane::Control, Bytes::new(), timeout).await.map(drop)
    }

    /// Closes the connections to hotkeys that are not members any more.
    pub(crate) fn close_refused(&self) {
        self.connections.lock().retain(|(hotkey, _), _| self.tls.accepts(hotkey));
    }

    async fn send(
        &self,
        peer: &Member,
        lane: Lane,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let address = || peer.address.clone();
        if request.len() > FRAME_BYTES_MAX {
            // The receiver would close the connection.
            let cause = format!("message of {} bytes exceeds the maximum of {FRAME_BYTES_MAX}", request.len());
            return Err(TransportError::Malformed { address: address(), cause });
        }
        let unreachable = |cause| TransportError::Unreachable { address: address(), cause };
        let connection = self.connection(peer, lane).map_err(|error| unreachable(error.to_string()))?;
        let outcome = match tokio::time::timeout(timeout, connection.call(request)).await {
            Ok(reply) => reply.map_err(unreachable),
            Err(_) => Err(TransportError::Timeout { address: address(), timeout }),
        };
        self.note(peer.hotkey, lane, outcome.as_ref().err());
        outcome
    }

    fn connection(&self, peer: &Member, lane: Lane) -> Result<PeerConnection, rustls::Error> {
        let mut connections = self.connections.lock();
        let is_usable = |known: &&PeerConnection| known.address == peer.address && !known.calls.is_closed();
        if let Some(connection) = connections.get(&(peer.hotkey, lane)).filter(is_usable) {
            return Ok(connection.clone());
        }
        let connection = PeerConnection::open(self.tls.client(peer.hotkey)?, peer.address.clone());
        connections.insert((peer.hotkey, lane), connection.clone());
        Ok(connection)
    }

    /// Closes a broken connection, so that the next call resolves the address again.
    fn note(&self, hotkey: Hotkey, lane: Lane, error: Option<&TransportError>) {
        let mut connections = self.connections.lock();
        let Some(connection) = connections.get_mut(&(hotkey, lane)) else { return };
        connection.timeouts = match error {
            Some(TransportError::Timeout { .. }) => connection.timeouts + 1,
            Some(TransportError::Unreachable { .. }) => TIMEOUTS_MAX,
            _ => 0,
        };
        if connection.timeouts >= TIMEOUTS_MAX {
            connections.remove(&(hotkey, lane));
        }
    }
}

#[async_trait]
impl PeerTransport for PeerClient {
    async fn call(&self, peer: &Member, request: PeerRequest, timeout: Duration) -> Result<PeerReply, TransportError> {
        let (lane, frame) = (request.lane(), Bytes::from(request.encode()));
        let reply = self.send(peer, lane, frame, timeout).await?;
        PeerReply::decode(&reply)
            .map_err(|error| TransportError::Malformed { address: peer.address.clone(), cause: causes(&error) })
    }
}

/// Creates a channel to the store of a member. It connects at its first call and after an error, and resolves the address each time.
pub(crate) fn channel(tls: ClientConfig, address: String) -> Channel {
    let connector = TlsConnector::from(Arc::new(tls));
    let connect = tower::service_fn(move |_: http::Uri| {
        let connecting = connect(connector.clone(), address.clone());
        async { connecting.await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://peer")
        .connect_timeout(HANDSHAKE_DEADLINE)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .connect_with_connector_lazy(connect)
}

/// Sends small messages at once, and lets the kernel find broken connections.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE))?;
    socket.set_tcp_user_timeout(Some(2 * KEEP_ALIVE))
}

async fn connect(connector: TlsConnector, address: String) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let stream = TcpStream::connect(&address).await?;
    prepare(&stream)?;
    // The TLS library requires a name. The name is not sent, because the certificate identifies the peer.
    let name = ServerName::try_from("peer").map_err(io::Error::other)?;
    connector.connect(name, stream).await
}

/// Formats an error and its causes as one line.
fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use http::uri::PathAndQuery;
    use sidecar_etcd::{Clients, RawCodec, Settings};
    use sidecar_metagraph::keys::HotkeyPair;
    use tonic::{Code, Request, Status};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    fn pair(id: u8) -> HotkeyPair {
        HotkeyPair::from_seed(&[id; 32]).unwrap()
    }

    fn tls(id: u8) -> PeerTls {
        let tls = PeerTls::new(Arc::new(pair(id)), "a", Arc::new(|_| true));
        tls.now_or_never().expect("the key is in this process").unwrap()
    }

    /// Returns the hotkey of the caller and the frame, and records all callers.
    #[derive(Default)]
    struct Echo {
        heard: Mutex<Vec<Hotkey>>,
    }

    #[async_trait]
    impl PeerHandler for Echo {
        async fn call(&self, message: Bytes, from: Hotkey) -> Bytes {
            if message.starts_with(b"hang") {
                std::future::pending::<()>().await;
            }
            [&from.as_bytes()[..], &message].concat().into()
        }

        fn heard_from(&self, from: Hotkey) {
            self.heard.lock().push(from);
        }
    }

    struct Running {
        member: Member,
        echo: Arc<Echo>,
        stop: CancellationToken,
        task: tokio::task::JoinHandle<anyhow::Result<()>>,
    }

    impl Running {
        async fn start(id: u8, address: &str) -> Self {
            let listener = TcpListener::bind(address).await.unwrap();
            let member = Member { hotkey: pair(id).hotkey(), address: listener.local_addr().unwrap().to_string() };
            let (echo, stop) = (Arc::new(Echo::default()), CancellationToken::new());
            let store = Arc::new(Store::new(Settings {
                name: "test".into(),
                client_urls: vec![],
                quota_bytes: 0,
                clients: Clients::Outside,
            }));
            let task =
                tokio::spawn(serve(listener, tls(id), None, echo.clone(), store, Handle::current(), stop.clone()));
            Self { member, echo, stop, task }
        }

        async fn stop(self) -> Member {
            self.stop.cancel();
            self.task.await.unwrap().unwrap();
            self.member
        }
    }

    async fn echo(client: &PeerClient, peer: &Member, message: &[u8]) -> Result<Bytes, TransportError> {
        client.send(peer, Lane::Data, Bytes::copy_from_slice(message), TIMEOUT).await
    }

    #[tokio::test]
    async fn frame_arrives_with_the_hotkey_of_its_sender() {
        let server = Running::start(2, "127.0.0.1:0").await;
        let client = PeerClient::new(tls(1));
        let reply = echo(&client, &server.member, b"frame").await.unwrap();
        assert_eq!((&reply[..32], &reply[32..]), (&pair(1).hotkey().as_bytes()[..], &b"frame"[..]));
        client.ping(&server.member, TIMEOUT).await.unwrap();
        assert_eq!(*server.echo.heard.lock(), vec![pair(1).hotkey(); 2]);
        drop(client);
        server.stop().await;
    }

    #[tokio::test]
    async fn frames_over_the_size_limit_are_rejected_before_sending() {
        let server = Running::start(2, "127.0.0.1:0").await;
        let client = PeerClient::new(tls(1));
        let reply = echo(&client, &server.member, &vec![7; FRAME_BYTES_MAX - 32]).await.unwrap();
        assert_eq!(reply.len(), FRAME_BYTES_MAX);
        let error = echo(&client, &server.member, &vec![7; FRAME_BYTES_MAX + 1]).await.unwrap_err();
        assert!(matches!(error, TransportError::Malformed { .. }), "{error}");
        drop(client);
        server.stop().await;
    }

    #[tokio::test]
    async fn client_reconnects_to_a_restarted_member() {
        let server = Running::start(2, "127.0.0.1:0").await;
        let client = PeerClient::new(tls(1));
        echo(&client, &server.member, b"one").await.unwrap();
        let member = server.stop().await;
        let error = echo(&client, &member, b"two").await.unwrap_err();
        assert!(matches!(error, TransportError::Unreachable { .. }), "{error}");
        let server = Running::start(2, &member.address).await;
        echo(&client, &member, b"three").await.unwrap();
        drop(client);
        server.stop().await;
    }

    #[tokio::test]
    async fn client_sends_nothing_to_another_member_at_the_address() {
        let server = Running::start(3, "127.0.0.1:0").await;
        let client = PeerClient::new(tls(1));
        let expected = Member { hotkey: pair(2).hotkey(), ..server.member.clone() };
        let error = echo(&client, &expected, b"secret").await.unwrap_err().to_string();
        assert!(error.contains("answered instead of"), "{error}");
        assert!(server.echo.heard.lock().is_empty());
        drop(client);
        server.stop().await;
    }

    #[tokio::test]
    async fn call_ends_at_its_deadline() {
        let server = Running::start(2, "127.0.0.1:0").await;
        let client = PeerClient::new(tls(1));
        client.ping(&server.member, TIMEOUT).await.unwrap();
        let short = Duration::from_millis(50);
        let call = client.send(&server.member, Lane::Control, Bytes::from_static(b"hang"), short);
        let error = call.await.unwrap_err();
        assert!(matches!(error, TransportError::Timeout { .. }), "{error}");
        drop(client);
        server.stop().await;
    }

    #[tokio::test]
    async fn silent_connections_do_not_keep_members_out() {
        let server = Running::start(2, "127.0.0.1:0").await;
        let member = PeerClient::new(tls(1));
        member.ping(&server.member, TIMEOUT).await.unwrap();
        let mut silent = vec![];
        for _ in 0..3 * LIMITS.of_address_max {
            silent.push(TcpStream::connect(&server.member.address).await.unwrap());
        }
        let start = std::time::Instant::now();
        PeerClient::new(tls(3)).ping(&server.member, TIMEOUT).await.unwrap();
        assert!(start.elapsed() < Duration::from_secs(2), "{:?}", start.elapsed());
        member.ping(&server.member, TIMEOUT).await.unwrap();
        drop(member);
        server.stop().await;
    }

    /// Sends a call that no service has, with the certificate of a hotkey for a group.
    async fn call_store(member: &Member, id: u8, group: &str) -> Status {
        let tls = PeerTls::new(Arc::new(pair(id)), group, Arc::new(|_| true)).await.unwrap();
        let mut grpc = tonic::client::Grpc::new(channel(tls.store_client().unwrap(), member.address.clone()));
        match grpc.ready().await {
            Ok(()) => {
                let path = PathAndQuery::from_static("/etcdserverpb.Unknown/Call");
                grpc.unary(Request::new(Bytes::new()), path, RawCodec).await.unwrap_err()
            }
            Err(error) => Status::unavailable(causes(&error)),
        }
    }

    #[tokio::test]
    async fn any_hotkey_of_the_group_reaches_the_store_and_nothing_else() {
        let server = Running::start(2, "127.0.0.1:0").await;
        let refused = call_store(&server.member, 9, "a").await;
        assert!(refused.message().contains("the store does not offer this call"), "{refused:?}");
        let refused = call_store(&server.member, 9, "b").await;
        assert_ne!(refused.code(), Code::Unimplemented, "the certificate is for another group");
        assert!(server.echo.heard.lock().is_empty());
        server.stop().await;
    }

    #[tokio::test]
    async fn hotkeys_that_nobody_knows_share_the_places_of_one_client() {
        let server = Running::start(2, "127.0.0.1:0").await;
        let member = PeerClient::new(tls(1));
        member.ping(&server.member, TIMEOUT).await.unwrap();
        let mut connections = vec![];
        for id in 10..30 {
            let connector = TlsConnector::from(Arc::new(tls(id).store_client().unwrap()));
            connections.push(connect(connector, server.member.address.clone()).await.unwrap());
        }
        let is_closed = async |mut connection: tokio_rustls::client::TlsStream<TcpStream>| {
            let mut received = vec![];
            tokio::time::timeout(Duration::from_secs(1), connection.read_to_end(&mut received)).await.is_ok()
        };
        let closed = futures::future::join_all(connections.into_iter().map(is_closed)).await;
        assert_eq!(
            closed.into_iter().filter(|closed| !closed).count(),
            crate::group::store_clients::LIMITS.of_address_max
        );
        member.ping(&server.member, TIMEOUT).await.unwrap();
        drop(member);
        server.stop().await;
    }

    #[tokio::test]
    async fn client_without_a_certificate_is_rejected() {
        let server = Running::start(2, "127.0.0.1:0").await;
        let mut stream = TcpStream::connect(&server.member.address).await.unwrap();
        stream.write_all(&[0; 12]).await.unwrap();
        assert!(read_frame(&mut stream).await.is_err() && server.echo.heard.lock().is_empty());
        server.stop().await;
    }
}

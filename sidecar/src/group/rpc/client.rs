//! Calls other members, and connects to their stores.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use sidecar_consensus::{FRAME_BYTES_MAX, Lane, PeerReply, PeerRequest, PeerTransport, TransportError};
use sidecar_util::MemberId;
use sidecar_util::config::Member;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, split};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use super::frame::{FRAMES_MAX, read_frame, write_frames};
use super::{HANDSHAKE_DEADLINE, KEEP_ALIVE, prepare};
use crate::group::tls::{PeerTls, is_clock_error};

/// Number of consecutive timeouts after which the client reconnects. A single call may just be slow.
const TIMEOUTS_MAX: u32 = 2;

/// Calls other members, and keeps the connections open.
#[derive(Debug)]
pub(crate) struct PeerClient {
    tls: PeerTls,
    connections: Mutex<HashMap<(MemberId, Lane), PeerConnection>>,
}

/// A handle to the connection to a member. The connection closes when the last clone is dropped.
#[derive(Debug, Clone)]
struct PeerConnection {
    address: String,
    calls: mpsc::Sender<Call>,
    /// The reason why the connection has ended.
    cause: Arc<OnceLock<TransportError>>,
    /// Number of consecutive timeouts.
    timeouts: u32,
}

/// A request to another member, with the channel on which its caller waits for the reply.
#[derive(Debug)]
struct Call {
    request: Bytes,
    caller: oneshot::Sender<Bytes>,
}

impl PeerConnection {
    /// Starts connecting in a background task, and returns a handle that can queue calls immediately.
    fn open(tls: ClientConfig, address: String) -> Self {
        let (calls, mut queue) = mpsc::channel(FRAMES_MAX);
        let (connector, cause) = (TlsConnector::from(Arc::new(tls)), Arc::new(OnceLock::new()));
        let (to, ended) = (address.clone(), cause.clone());
        tokio::spawn(async move {
            // Keep `open` and the queue alive until the cause has been stored, because dropping them wakes the callers,
            // which then read the cause.
            let open = Mutex::new(HashMap::new());
            let connecting = tokio::time::timeout(HANDSHAKE_DEADLINE, connect(connector, to.clone()));
            let exchanged = match connecting.await {
                Ok(Ok(stream)) => exchange(stream, &mut queue, &open).await,
                Ok(Err(error)) => Err(error),
                Err(late) => Err(late.into()),
            };
            if let Err(error) = exchanged {
                let _ = ended.set(transport_error(to, &error));
            }
        });
        Self { address, calls, cause, timeouts: 0 }
    }

    async fn call(&self, request: Bytes) -> Result<Bytes, TransportError> {
        let (caller, reply) = oneshot::channel();
        // If the connection has ended, the reply channel is dropped, and the next line reports the cause.
        let _ = self.calls.send(Call { request, caller }).await;
        let closed =
            || TransportError::Unreachable { address: self.address.clone(), cause: "connection closed".into() };
        reply.await.map_err(|_| self.cause.get().cloned().unwrap_or_else(closed))
    }
}

fn transport_error(address: String, error: &io::Error) -> TransportError {
    if is_clock_error(error) {
        TransportError::Clock { address }
    } else {
        TransportError::Unreachable { address, cause: causes(error) }
    }
}

/// Sends the queued requests, and passes each reply to its caller. `open` contains the callers that are waiting for a
/// reply, by call number.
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
                // The caller may have stopped waiting.
                let _ = caller.send(reply);
            }
        }
    };
    // If writing fails, reading fails too, and only reading returns the reason why a peer has rejected the certificate.
    tokio::select! {
        Ok(()) = sending => Ok(()),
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
        self.connections.lock().retain(|(member, _), _| self.tls.accepts(&member.hotkey));
    }

    pub(super) async fn send(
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
            Ok(reply) => reply,
            Err(_) => Err(TransportError::Timeout { address: address(), timeout }),
        };
        self.note(peer.id(), lane, outcome.as_ref().err());
        outcome
    }

    fn connection(&self, peer: &Member, lane: Lane) -> Result<PeerConnection, rustls::Error> {
        let mut connections = self.connections.lock();
        let is_usable = |known: &&PeerConnection| known.address == peer.address && !known.calls.is_closed();
        if let Some(connection) = connections.get(&(peer.id(), lane)).filter(is_usable) {
            return Ok(connection.clone());
        }
        let connection = PeerConnection::open(self.tls.client(peer.hotkey)?, peer.address.clone());
        connections.insert((peer.id(), lane), connection.clone());
        Ok(connection)
    }

    /// Records the outcome of a call. Drops the connection if it is broken or keeps timing out, so that the next call
    /// resolves the address again.
    fn note(&self, member: MemberId, lane: Lane, error: Option<&TransportError>) {
        let mut connections = self.connections.lock();
        let Some(connection) = connections.get_mut(&(member, lane)) else { return };
        connection.timeouts = match error {
            Some(TransportError::Timeout { .. }) => connection.timeouts + 1,
            Some(TransportError::Unreachable { .. } | TransportError::Clock { .. }) => TIMEOUTS_MAX,
            _ => 0,
        };
        if connection.timeouts >= TIMEOUTS_MAX {
            connections.remove(&(member, lane));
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

/// Creates a gRPC channel to a member's store. The channel connects on first use and after an error, and resolves the
/// address each time.
pub(crate) fn channel(tls: ClientConfig, address: String) -> Channel {
    let connector = TlsConnector::from(Arc::new(tls));
    let connect = tower::service_fn(move |_: http::Uri| {
        let (connector, address) = (connector.clone(), address.clone());
        async move {
            match connect(connector, address.clone()).await {
                Err(error) if is_clock_error(&error) => Err(io::Error::other(TransportError::Clock { address })),
                connected => connected.map(TokioIo::new),
            }
        }
    });
    Endpoint::from_static("http://peer")
        .connect_timeout(HANDSHAKE_DEADLINE)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        // Late frames of a cancelled watch count as errors, and must not add up to a closed connection.
        .http2_max_local_error_reset_streams(None)
        .connect_with_connector_lazy(connect)
}

pub(super) async fn connect(
    connector: TlsConnector,
    address: String,
) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let stream = TcpStream::connect(&address).await?;
    prepare(&stream)?;
    // The TLS library requires a name. The name is not sent, because the certificate identifies the peer.
    let name = ServerName::try_from("peer").map_err(io::Error::other)?;
    connector.connect(name, stream).await
}

/// Formats an error and its causes as one line.
pub(super) fn causes(error: &(dyn std::error::Error + 'static)) -> String {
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

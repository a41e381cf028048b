//! Accepts connections for all listeners: the HTTP API, the axon gate and the peer service.
//!
//! At any time, a connection is waiting either for the sidecar, which handles complete requests, or for its client,
//! which has to send a request, finish one, or read a response. Timeouts and eviction only apply while a connection is
//! waiting for its client. When a limit is reached, the client with the most connections loses the one that has waited
//! longest. A client that opens thousands of connections, sends headers or bodies byte by byte, or does not read its
//! responses therefore loses its own connections without affecting other clients.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::fmt::Display;
use std::io;
use std::path::Path;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::{Stream, StreamExt as _};
use http::{HeaderValue, Request, Response, Version, header};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::GracefulConnection;
use parking_lot::Mutex;
use sidecar_peer::limits::network;
use sidecar_signer::Caller;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use super::client::{Client, Origin};

/// Minimum rate at which a client must read a response. At this rate, the largest response for a typical subnet takes
/// 20 seconds.
const BYTES_PER_S_MIN: u64 = 32 * 1024;

/// Maximum number of requests on one HTTP/1 connection. The client then reconnects, possibly to another pod.
const REQUESTS_MAX: u32 = 10_000;

/// Maximum size of a request's line and headers, which is also the size limit of the HTTP/1 read buffer.
const HEAD_BYTES_MAX: u32 = 16 * 1024;

/// Maximum number of headers that the HTTP/1 parser reads. The HTTP API's own limit is lower, so that most clients with
/// too many headers still get a response.
const HEADERS_MAX: usize = 100;

/// Maximum number of bytes that an HTTP/2 connection receives before a handler reads them. The same limit applies to
/// each stream's send buffer.
const WINDOW_BYTES: u32 = 64 * 1024;

/// Interval between keep-alive pings on an idle connection from a store client.
const PING_INTERVAL: Duration = Duration::from_mins(1);
/// Timeout for a store client's response to a keep-alive ping.
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum time allowed for open requests to finish during shutdown.
const GRACE: Duration = Duration::from_secs(5);

/// Pause after an error of `accept`, which happens if no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Limits of one listener.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) connections_max: usize,
    /// Maximum number of connections from one address. In IPv6, all addresses of a /64 network count as one. Clients of the store
    /// count by their hotkey instead.
    pub(crate) of_address_max: usize,
    /// How long a client may take to send a request, send more of its body, or read part of a response.
    pub(crate) patience: Duration,
}

/// The limit that caused a connection to be refused. This only happens if no connection that is waiting for its client
/// can be closed instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    Full,
    AddressFull,
}

/// A connection whose client can be identified.
pub(crate) trait ClientStream: Send + 'static {
    /// Returns the client at the other end, or `None` if it has disconnected.
    fn client(&self) -> Option<Client>;

    /// Returns the group of clients whose connection limit this stream counts towards, if any.
    fn origin(&self) -> Option<Origin> {
        match self.client()? {
            Client::Network(address) => Some(Origin::Address(network(address))),
            Client::Socket(_) => None,
        }
    }
}

impl ClientStream for TcpStream {
    fn client(&self) -> Option<Client> {
        self.peer_addr().ok().map(|address| Client::Network(address.ip().to_canonical()))
    }
}

impl ClientStream for UnixStream {
    fn client(&self) -> Option<Client> {
        let (peer, socket) = (self.peer_cred().ok()?, self.local_addr().ok()?);
        Some(Client::Socket(Caller::new(peer.uid(), peer.pid(), socket.as_pathname().unwrap_or(Path::new("")))))
    }
}

/// Accepts connections until `stop`, and serves each one in a task. Then waits a few seconds for the tasks.
pub(crate) async fn accept<S, F>(
    incoming: impl Stream<Item = io::Result<S>> + Send,
    limits: Limits,
    stop: &CancellationToken,
    refused: impl Fn(Refusal) + Send,
    serve: impl Fn(S, Client, Arc<Place>) -> F + Send,
) where
    S: ClientStream,
    F: Future<Output = ()> + Send + 'static,
{
    let (connections, tasks) = (Connections::new(limits), TaskTracker::new());
    let mut incoming = pin!(incoming);
    while let Some(Some(next)) = stop.run_until_cancelled(incoming.next()).await {
        let stream = match next {
            Ok(stream) => stream,
            Err(error) => {
                warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(client) = stream.client() else { continue };
        let place = match connections.admit(stream.origin()) {
            Ok(place) => Arc::new(place),
            Err(refusal) => {
                debug!(?client, ?refusal, "connection refused");
                refused(refusal);
                continue;
            }
        };
        let served = serve(stream, client, place.clone());
        tasks.spawn(async move {
            tokio::select! {
                () = served => {}
                reason = place.ended() => debug!(?client, reason, "closed a connection"),
            }
        });
    }
    tasks.close();
    if tokio::time::timeout(GRACE, tasks.wait()).await.is_err() {
        warn!("closed open requests at shutdown");
        connections.close_all();
    }
}

/// A lazily created HTTP server configuration, which sets a listener's HTTP versions and limits.
pub(crate) type Server = LazyLock<Builder<TokioExecutor>>;

/// The server configuration for the pod's Unix socket: HTTP/1 and HTTP/2.
pub(crate) static SOCKET: Server = LazyLock::new(|| server(256));

/// The server configuration for network clients: HTTP/1 and HTTP/2. Each connection allows only a few concurrent
/// requests, because every request can use some memory outside the budget for bodies.
pub(crate) static NETWORK: Server = LazyLock::new(|| server(8));

/// The server configuration for store clients: HTTP/2 only. Each client has one connection, on which every watch
/// occupies a request. Pings detect clients that have disappeared.
pub(crate) static STORE: Server = LazyLock::new(|| {
    let mut builder = server(128).http2_only();
    builder.http2().timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT);
    builder
});

/// The server configuration for the axon gate and the remote signer: HTTP/1 only, so each connection has one request at
/// a time.
pub(crate) static HTTP1: Server = LazyLock::new(|| server(1).http1_only());

fn server(streams_max: u32) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    // Leave `pipeline_flush` off: it buffers the responses to all pipelined requests, however large, so a client that
    // sends many and reads nothing could fill the memory. No timeouts are needed, because `Place` limits all waits.
    builder.http1().max_buf_size(HEAD_BYTES_MAX as usize).max_headers(HEADERS_MAX);
    builder
        .http2()
        .max_concurrent_streams(streams_max)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_send_buf_size(WINDOW_BYTES as usize)
        .max_header_list_size(HEAD_BYTES_MAX);
    builder
}

/// Serves the requests of one connection. After `stop`, open requests are finished. Returns `false` if the connection
/// ended with an error, such as half a request.
pub(crate) async fn serve_http<S, F, B>(
    server: &'static Server,
    (stream, place): (S, Arc<Place>),
    stop: CancellationToken,
    answer: impl Fn(Request<RequestBody>) -> F + Send,
) -> bool
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Unpin + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let count = AtomicU32::new(0);
    let service = service_fn(move |request: Request<Incoming>| {
        let turn = Arc::new(Turn::new(place.clone()));
        let is_last = count.fetch_add(1, Ordering::Relaxed) + 1 >= REQUESTS_MAX && request.version() < Version::HTTP_2;
        let response = answer(request.map(|body| RequestBody { body, turn: turn.clone() }));
        async move {
            let mut response = response.await;
            if is_last {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            turn.client(0);
            Ok::<_, Infallible>(response.map(|body| ResponseBody { body, turn }))
        }
    });
    finish(server.serve_connection(TokioIo::new(stream), service), stop).await
}

/// Runs a connection. After `stop`, open requests are finished. Returns `false` if the connection ended with an error.
pub(crate) async fn finish(connection: impl GracefulConnection<Error: Display>, stop: CancellationToken) -> bool {
    let mut connection = pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = &ended {
        debug!(%error, "connection error");
    }
    ended.is_ok()
}

/// All connections of one listener.
#[derive(Debug)]
struct Connections {
    limits: Limits,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    next_id: u64,
    slots: BTreeMap<u64, Arc<Slot>>,
    /// Number of connections from each address or hotkey.
    of_origin: HashMap<Origin, usize>,
}

#[derive(Debug)]
struct Slot {
    origin: Option<Origin>,
    turns: Mutex<Turns>,
    /// Wakes the connection's task when the sidecar has no more work for the connection.
    is_idle: Notify,
    must_close: CancellationToken,
}

#[derive(Debug, Clone, Copy)]
struct Turns {
    /// The number of this connection's requests that the sidecar is working on.
    working: u32,
    /// When the connection started waiting for its client.
    waiting_since: Instant,
    /// The deadline for the client's next action, after which an idle connection is closed.
    patient_until: Instant,
}

impl Connections {
    fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self { limits, open: Mutex::default() })
    }

    /// Admits a new connection from `origin`. If a limit has been reached, makes room by closing a connection that is
    /// only waiting for its client. If there is no such connection, refuses the new one.
    fn admit(self: &Arc<Self>, origin: Option<Origin>) -> Result<Place, Refusal> {
        let mut open = self.open.lock();
        let of_origin = origin.and_then(|origin| open.of_origin.get(&origin)).copied().unwrap_or_default();
        if of_origin >= self.limits.of_address_max && !open.close_longest_waiting(|slot| slot.origin == origin) {
            return Err(Refusal::AddressFull);
        }
        if open.slots.len() >= self.limits.connections_max && !open.close_longest_waiting(|_| true) {
            return Err(Refusal::Full);
        }
        let (id, now) = (open.next_id, Instant::now());
        open.next_id += 1;
        let turns = Turns { working: 0, waiting_since: now, patient_until: now + self.limits.patience };
        let (is_idle, must_close) = (Notify::new(), CancellationToken::new());
        let slot = Arc::new(Slot { origin, turns: Mutex::new(turns), is_idle, must_close });
        open.slots.insert(id, slot.clone());
        if let Some(origin) = origin {
            *open.of_origin.entry(origin).or_default() += 1;
        }
        Ok(Place { connections: self.clone(), id, slot })
    }

    fn close_all(&self) {
        for slot in self.open.lock().slots.values() {
            slot.must_close.cancel();
        }
    }
}

impl Open {
    /// Closes one connection that is waiting for its client, preferring the client with the most connections, and then
    /// the longest wait. Returns `false` if no connection is waiting.
    fn close_longest_waiting(&mut self, of: impl Fn(&Slot) -> bool) -> bool {
        let waiting = self.slots.iter().filter(|(_, slot)| of(slot)).filter_map(|(id, slot)| {
            let turns = *slot.turns.lock();
            let count = slot.origin.and_then(|origin| self.of_origin.get(&origin).copied());
            (turns.working == 0).then_some((Reverse(count), turns.waiting_since, *id))
        });
        let longest = waiting.min();
        let Some(slot) = longest.and_then(|(_, _, id)| self.remove(id)) else { return false };
        slot.must_close.cancel();
        true
    }

    fn remove(&mut self, id: u64) -> Option<Arc<Slot>> {
        let slot = self.slots.remove(&id)?;
        if let Some(origin) = slot.origin
            && let Some(count) = self.of_origin.get_mut(&origin)
        {
            *count -= 1;
            if *count == 0 {
                self.of_origin.remove(&origin);
            }
        }
        Some(slot)
    }
}

/// A connection's slot in the listener's limits. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct Place {
    connections: Arc<Connections>,
    id: u64,
    slot: Arc<Slot>,
}

impl Place {
    /// Waits until the connection must be closed, and returns the reason.
    async fn ended(&self) -> &'static str {
        tokio::select! {
            () = self.slot.must_close.cancelled() => "too many connections",
            () = self.client_is_too_slow() => "the client is too slow",
        }
    }

    async fn client_is_too_slow(&self) {
        loop {
            let idle = self.slot.is_idle.notified();
            let turns = *self.slot.turns.lock();
            if turns.working > 0 {
                idle.await;
            } else if turns.patient_until <= Instant::now() {
                return;
            } else {
                // Later requests only move this time further into the future.
                sleep_until(turns.patient_until).await;
            }
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.connections.open.lock().remove(self.id);
    }
}

/// Tracks whether a request is waiting for the sidecar or for the client. A connection is only timed out or evicted
/// while none of its requests is waiting for the sidecar.
#[derive(Debug)]
pub(crate) struct Turn {
    place: Arc<Place>,
    is_ours: AtomicBool,
}

impl Turn {
    /// Starts tracking a request, which initially waits for the sidecar.
    pub(crate) fn new(place: Arc<Place>) -> Self {
        let turn = Self { place, is_ours: AtomicBool::new(false) };
        turn.sidecar();
        turn
    }

    /// Marks the request as waiting for the sidecar.
    fn sidecar(&self) {
        if !self.is_ours.swap(true, Ordering::Relaxed) {
            self.place.slot.turns.lock().working += 1;
        }
    }

    /// Marks the request as waiting for the client, and extends the client's deadline by enough time to read `bytes`.
    fn client(&self, bytes: usize) {
        let (slot, patience) = (&self.place.slot, self.place.connections.limits.patience);
        let was_ours = self.is_ours.swap(false, Ordering::Relaxed);
        let now = Instant::now();
        let until = now + patience + Duration::from_millis(bytes as u64 * 1000 / BYTES_PER_S_MIN);
        let mut turns = slot.turns.lock();
        turns.patient_until = turns.patient_until.max(until);
        if was_ours {
            turns.working -= 1;
            if turns.working == 0 {
                turns.waiting_since = now;
                slot.is_idle.notify_waiters();
            }
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.client(0);
    }
}

/// A request body that marks the request as waiting for the client whenever no data is available.
#[derive(Debug)]
pub(crate) struct RequestBody {
    body: Incoming,
    turn: Arc<Turn>,
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        match &polled {
            Poll::Pending => self.turn.client(0),
            Poll::Ready(_) => self.turn.sidecar(),
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A response body that marks the request as waiting for the client after each frame, which the client must then read.
struct ResponseBody<B> {
    body: B,
    turn: Arc<Turn>,
}

impl<B: Body<Data = Bytes> + Unpin> Body for ResponseBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        match &polled {
            Poll::Pending => self.turn.sidecar(),
            Poll::Ready(frame) => {
                let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
                self.turn.client(data.map_or(0, Buf::remaining));
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const LIMITS: Limits = Limits { connections_max: 3, of_address_max: 2, patience: Duration::from_secs(10) };

    fn ip(last: u8) -> Origin {
        Origin::Address([10, 0, 0, last].into())
    }

    /// Connects from an address, one moment after the previous connection.
    async fn connect(connections: &Arc<Connections>, address: Origin) -> Arc<Place> {
        tokio::time::advance(Duration::from_millis(1)).await;
        Arc::new(connections.admit(Some(address)).unwrap())
    }

    fn is_closed(place: &Place) -> bool {
        place.ended().now_or_never().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn longest_waiting_connection_makes_room() {
        let connections = Connections::new(LIMITS);
        let mut all = vec![];
        for last in 1..=3 {
            all.push(connect(&connections, ip(last)).await);
        }
        let first = Turn::new(all[0].clone());
        let fourth = connect(&connections, ip(4)).await;
        assert!(!is_closed(&all[0]) && is_closed(&all[1]) && !is_closed(&all[2]));
        let _others = (Turn::new(all[2].clone()), Turn::new(fourth));
        assert_eq!(connections.admit(Some(ip(5))).unwrap_err(), Refusal::Full);
        // A client that does not take its response waits too.
        first.client(1_000_000);
        connections.admit(Some(ip(5))).unwrap();
        assert!(is_closed(&all[0]));
    }

    #[tokio::test(start_paused = true)]
    async fn one_address_closes_its_own_connections_only() {
        let connections = Connections::new(LIMITS);
        let other = connect(&connections, ip(1)).await;
        let mut mine = vec![];
        for _ in 0..5 {
            mine.push(connect(&connections, ip(2)).await);
        }
        assert!(!is_closed(&other) && mine[..3].iter().all(|place| is_closed(place)));
        let busy = (Turn::new(mine[3].clone()), Turn::new(mine[4].clone()));
        assert_eq!(connections.admit(Some(ip(2))).unwrap_err(), Refusal::AddressFull);
        drop((busy, mine, other));
        let open = connections.open.lock();
        assert!(open.slots.is_empty() && open.of_origin.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn clients_with_many_connections_do_not_close_the_only_one_of_another() {
        let connections = Connections::new(LIMITS);
        let other = connect(&connections, ip(1)).await;
        let many = [connect(&connections, ip(2)).await, connect(&connections, ip(2)).await];
        let newest = connect(&connections, ip(3)).await;
        assert!(is_closed(&many[0]) && ![&other, &many[1], &newest].into_iter().any(|place| is_closed(place)));
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_time_of_the_client_is_limited() {
        let connections = Connections::new(LIMITS);
        let place = connect(&connections, ip(1)).await;
        let start = Instant::now();
        let turn = Turn::new(place.clone());
        let working = async {
            tokio::time::sleep(Duration::from_mins(10)).await;
            turn.client(10 * 32 * 1024);
        };
        tokio::join!(working, place.ended());
        assert_eq!(start.elapsed(), Duration::from_secs(600 + 10 + 10));
    }
}

//! The socket of a client, and the limits that all sockets of its address share.
//!
//! jsonrpsee reads each request at once, and keeps its response until the client takes it. A client that never reads
//! would fill the memory. So the gateway relays the bytes between the socket and jsonrpsee, and counts them.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::frames;
use super::tls::Stream;
use crate::origin::{Close, Hangup, Origin, TRY_AGAIN_LATER};

/// Maximum number of open calls of an address. Asynchronous SDKs send one for each of 256 neurons at once.
const CALLS_MAX: usize = 1024;

/// Number of batches of an address that run at the same time. Each one collects its whole response in memory.
const BATCHES_MAX: usize = 4;

/// Maximum size of the responses that an address has not read yet.
const UNREAD_BYTES_MAX: usize = 64 << 20;

/// Time in which a client must read the next part of a response.
const WRITE_TIMEOUT: Duration = Duration::from_mins(1);

/// Number of sockets of an address from which abandoned ones are closed. A pod needs fewer.
const SOCKETS_USUAL: usize = 16;

/// Time in which a client ends its connection after a close frame. Ending it first could destroy the frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Start of the response after which a connection has frames.
const SWITCHING_PROTOCOLS: &[u8] = b"HTTP/1.1 101";

pub(super) const BUFFER_BYTES: usize = 16 << 10;

/// What the sockets of one address share.
pub(super) struct Client {
    pub(super) calls: Semaphore,
    pub(super) batches: Semaphore,
    unread: AtomicUsize,
}

impl Default for Client {
    fn default() -> Self {
        Self { calls: Semaphore::new(CALLS_MAX), batches: Semaphore::new(BATCHES_MAX), unread: AtomicUsize::new(0) }
    }
}

pub(super) struct Socket {
    address: IpAddr,
    pub(super) client: Arc<Client>,
    pub(super) hangup: Arc<Hangup>,
    /// Whether this is a WebSocket that is closed instead of getting an error of the gateway.
    pub(super) hangs_up: AtomicBool,
    follows_finality: Arc<AtomicBool>,
    /// Number of requests, and of responses that have not started a subscription.
    pub(super) requests: AtomicUsize,
    pub(super) responses: AtomicUsize,
    /// This socket's part of the client's unread bytes.
    unread: AtomicUsize,
    pub(super) overflow: CancellationToken,
}

impl Socket {
    pub(super) fn new(address: IpAddr, client: Arc<Client>) -> Self {
        Self {
            address,
            client,
            hangup: Arc::default(),
            hangs_up: AtomicBool::new(false),
            follows_finality: Arc::default(),
            requests: AtomicUsize::new(0),
            responses: AtomicUsize::new(0),
            unread: AtomicUsize::new(0),
            overflow: CancellationToken::new(),
        }
    }

    pub(super) fn origin(&self) -> Origin {
        let hangup = self.hangs_up.load(Relaxed).then(|| self.hangup.clone());
        Origin { address: self.address, hangup, follows_finality: self.follows_finality.clone() }
    }

    /// Waits until the client has probably forgotten this socket.
    ///
    /// The blocking SDK opens a connection for each call that it sends again, and never closes it. Behind a short rate limit, a
    /// program would reach the limit of connections within days.
    pub(super) async fn abandoned(&self, after: Duration) {
        while self.requests.load(Relaxed) <= 1 {
            let was_answered = self.responses.load(Relaxed) == 1;
            sleep(after).await;
            if was_answered && self.requests.load(Relaxed) == 1 && Arc::strong_count(&self.client) > SOCKETS_USUAL {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Counts a response. Returns false and closes the socket if the client is too far behind.
    pub(super) fn reserve(&self, bytes: usize) -> bool {
        // A socket that has read its responses is not closed for the other sockets of its address.
        if self.client.unread.load(Relaxed) > UNREAD_BYTES_MAX && self.unread.load(Relaxed) > BUFFER_BYTES {
            self.overflow.cancel();
            return false;
        }
        self.client.unread.fetch_add(bytes, Relaxed);
        self.unread.fetch_add(bytes, Relaxed);
        true
    }

    /// Notifications and headers are written without a reservation, so `bytes` can be more than is reserved.
    fn release(&self, bytes: usize) {
        let before = self.unread.update(Relaxed, Relaxed, |unread| unread.saturating_sub(bytes));
        self.client.unread.fetch_sub(before.min(bytes), Relaxed);
    }

    /// Copies bytes in both directions until the connection ends. Returns the reason if the gateway has closed a WebSocket. Fails
    /// with `TimedOut` if the client does not read.
    pub(super) async fn relay(&self, client: Stream, server: DuplexStream) -> io::Result<Option<Close>> {
        let (mut from_client, to_client) = tokio::io::split(client);
        let (from_server, mut to_server) = tokio::io::split(server);
        let to_client = Mutex::new(to_client);
        let requests = async {
            let mut buffer = Vec::with_capacity(BUFFER_BYTES);
            while from_client.read_buf(&mut buffer).await? > 0 {
                // Backpressure: no request is passed on while a response is stuck.
                drop(to_client.lock().await);
                if self.hangup.get().is_none() {
                    // If the server has stopped reading, its last response must still arrive.
                    let _ = to_server.write_all(&buffer).await;
                }
                buffer.clear();
            }
            Ok(())
        };
        let ended = tokio::select! {
            ended = requests => ended,
            ended = self.respond(BufReader::with_capacity(BUFFER_BYTES, from_server), &to_client) => ended,
            () = self.overflow.cancelled() => Err(io::ErrorKind::TimedOut.into()),
        };
        let close = self.hangup.get();
        // This ends the reads of subscriptions.
        self.hangup.close(TRY_AGAIN_LATER, "the client has left");
        match ended {
            Err(error) if close.is_none() || error.kind() == io::ErrorKind::TimedOut => Err(error),
            _ => Ok(close),
        }
    }

    async fn respond(&self, mut from: FromServer, to: &Mutex<WriteHalf<Stream>>) -> io::Result<()> {
        loop {
            let bytes = from.fill_buf().await?;
            let length = bytes.len();
            if length == 0 {
                // Without `close_notify`, a TLS client sees an error after the last response.
                return timeout(WRITE_TIMEOUT, to.lock().await.shutdown()).await?;
            }
            if bytes.starts_with(SWITCHING_PROTOCOLS) && self.hangs_up.load(Relaxed) {
                break;
            }
            self.write(to, bytes).await?;
            from.consume(length);
        }
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && from.read_until(b'\n', &mut head).await? > 0 {}
        self.write(to, &head).await?;

        let close = self.copy_frames(&mut from, to).await?;
        self.write(to, &frames::close_frame(&close)).await?;
        to.lock().await.shutdown().await?;
        sleep(CLOSE_TIMEOUT).await;
        Ok(())
    }

    /// Copies whole frames until the WebSocket must be closed.
    async fn copy_frames(&self, from: &mut FromServer, to: &Mutex<WriteHalf<Stream>>) -> io::Result<Close> {
        let mut buffer = Vec::new();
        loop {
            let mut left = tokio::select! {
                length = frames::read_header(from, &mut buffer) => length?,
                () = self.hangup.closed() => 0,
            };
            let header_bytes = buffer.len();
            read_part(from, &mut buffer, &mut left).await?;
            if let Some(Close { code, reason }) = frames::exceeded_limit(&buffer[header_bytes..]) {
                self.hangup.close(code, &reason);
            }
            if let Some(close) = self.hangup.get() {
                return Ok(close);
            }
            while !buffer.is_empty() {
                self.write(to, &buffer).await?;
                buffer.clear();
                read_part(from, &mut buffer, &mut left).await?;
            }
        }
    }

    async fn write(&self, to: &Mutex<WriteHalf<Stream>>, bytes: &[u8]) -> io::Result<()> {
        let mut to = to.lock().await;
        self.release(bytes.len());
        timeout(WRITE_TIMEOUT, to.write_all(bytes)).await??;
        timeout(WRITE_TIMEOUT, to.flush()).await?
    }
}

type FromServer = BufReader<ReadHalf<DuplexStream>>;

/// Appends the next part of a payload, of which `left` bytes are unread.
async fn read_part(from: &mut FromServer, buffer: &mut Vec<u8>, left: &mut u64) -> io::Result<()> {
    let (start, length) = (buffer.len(), usize::try_from(*left).unwrap_or(usize::MAX).min(BUFFER_BYTES));
    buffer.resize(start + length, 0);
    *left -= length as u64;
    from.read_exact(&mut buffer[start..]).await.map(drop)
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.release(usize::MAX);
    }
}

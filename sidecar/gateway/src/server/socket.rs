//! A client's socket, and the limits that all sockets from the same address share.
//!
//! jsonrpsee reads every request immediately and buffers the response until the client reads it, so a client that never
//! reads could exhaust the gateway's memory. The gateway therefore relays the bytes between the socket and jsonrpsee,
//! and counts them.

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

/// Maximum number of open calls per address. Asynchronous SDKs send a call for each of 256 neurons at once.
pub(super) const CALLS_MAX: u32 = 1024;

/// Maximum number of concurrent JSON-RPC batches per address. Each batch collects its whole response in memory.
const BATCHES_MAX: usize = 4;

/// Maximum size of the unread responses per address.
const UNREAD_BYTES_MAX: usize = 64 << 20;

/// Time in which a client must read the next part of a response.
const WRITE_TIMEOUT: Duration = Duration::from_mins(1);

/// Number of sockets from one client address above which its abandoned sockets are closed. A pod normally needs fewer.
const SOCKETS_USUAL: usize = 16;

/// How long to wait for the client to disconnect after a close frame. Disconnecting first could discard the frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Start of the HTTP response that upgrades a connection to a WebSocket.
const SWITCHING_PROTOCOLS: &[u8] = b"HTTP/1.1 101";

pub(super) const BUFFER_BYTES: usize = 16 << 10;

/// The limits that all sockets from one address share.
pub(super) struct Client {
    pub(super) calls: Semaphore,
    pub(super) batches: Semaphore,
    unread: AtomicUsize,
}

impl Default for Client {
    fn default() -> Self {
        Self {
            calls: Semaphore::new(CALLS_MAX as usize),
            batches: Semaphore::new(BATCHES_MAX),
            unread: AtomicUsize::new(0),
        }
    }
}

pub(super) struct Socket {
    address: IpAddr,
    pub(super) client: Arc<Client>,
    pub(super) hangup: Arc<Hangup>,
    /// Whether this socket is a WebSocket that the gateway closes instead of sending its own errors.
    pub(super) hangs_up: AtomicBool,
    follows_finality: Arc<AtomicBool>,
    /// Number of requests received on this socket.
    pub(super) requests: AtomicUsize,
    /// Number of responses on this socket that did not start a subscription.
    pub(super) responses: AtomicUsize,
    /// Bytes of responses on this socket that the client has not read yet. They also count towards the address's total.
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

    /// Waits until the client appears to have abandoned this socket.
    ///
    /// The synchronous SDK opens a new connection for every call that it retries, and never closes it. Under a tight
    /// rate limit, a validator or miner would reach the connection limit within days.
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

    /// Counts a response as unread. Closes the socket and returns `false` if the client has too much unread data.
    pub(super) fn reserve(&self, bytes: usize) -> bool {
        // A socket that keeps up with its responses is not closed because of other sockets from the same address.
        if self.client.unread.load(Relaxed) > UNREAD_BYTES_MAX && self.unread.load(Relaxed) > BUFFER_BYTES {
            self.overflow.cancel();
            return false;
        }
        self.client.unread.fetch_add(bytes, Relaxed);
        self.unread.fetch_add(bytes, Relaxed);
        true
    }

    /// Stops counting `bytes` as unread. This may be more than was reserved, because notifications and headers are
    /// written without a reservation.
    fn release(&self, bytes: usize) {
        let before = self.unread.update(Relaxed, Relaxed, |unread| unread.saturating_sub(bytes));
        self.client.unread.fetch_sub(before.min(bytes), Relaxed);
    }

    /// Copies bytes in both directions until the connection ends. Returns the close reason if the gateway closed a
    /// WebSocket. Fails with `TimedOut` if the client stops reading.
    pub(super) async fn relay(&self, client: Stream, server: DuplexStream) -> io::Result<Option<Close>> {
        let (mut from_client, to_client) = tokio::io::split(client);
        let (from_server, mut to_server) = tokio::io::split(server);
        let to_client = Mutex::new(to_client);
        let requests = async {
            let mut buffer = Vec::with_capacity(BUFFER_BYTES);
            while from_client.read_buf(&mut buffer).await? > 0 {
                // Backpressure: do not forward requests while a response is blocked.
                drop(to_client.lock().await);
                if self.hangup.get().is_none() {
                    // Ignore write errors: even if the server has stopped reading, its last response must be delivered.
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
        // Cancel any reads that this socket's subscriptions are still waiting for.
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

/// Appends the next chunk of a payload to `buffer`, and subtracts its length from the `left` unread bytes.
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

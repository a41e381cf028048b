//! The socket of a client, and the limits that all sockets of its address share.
//!
//! jsonrpsee reads each request at once, and keeps its response until the client takes it. A client that never reads
//! would fill the memory. So the gateway relays the bytes between the socket and jsonrpsee, and counts them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Maximum number of open calls of an address. Asynchronous SDKs send one for each of 256 neurons at once.
const CALLS_MAX: usize = 1024;

/// Number of batches of an address that run at the same time. Each one collects its whole response in memory.
const BATCHES_MAX: usize = 4;

/// Maximum size of the responses that an address has not read yet.
const UNREAD_BYTES_MAX: usize = 64 << 20;

/// Time in which a client must read the next part of a response.
const WRITE_TIMEOUT: Duration = Duration::from_mins(1);

/// Idle time after which the kernel checks that a client still exists. Pings would close clients that do not read while
/// they are idle.
const KEEPALIVE: Duration = Duration::from_mins(1);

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
    pub(super) client: Arc<Client>,
    /// This socket's part of the client's unread bytes.
    unread: AtomicUsize,
    pub(super) overflow: CancellationToken,
}

impl Socket {
    pub(super) fn new(client: Arc<Client>) -> Self {
        Self { client, unread: AtomicUsize::new(0), overflow: CancellationToken::new() }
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

    /// Copies bytes in both directions until the connection ends. Fails with `TimedOut` if the client does not read.
    pub(super) async fn relay(&self, mut client: TcpStream, server: DuplexStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        SockRef::from(&client).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = tokio::io::split(server);
        let writing = Mutex::new(());
        let requests = async {
            let mut buffer = Vec::with_capacity(BUFFER_BYTES);
            while from_client.read_buf(&mut buffer).await? > 0 {
                // Backpressure: no request is passed on while a response is stuck.
                drop(writing.lock().await);
                // If the server has stopped reading, its last response must still arrive.
                let _ = to_server.write_all(&buffer).await;
                buffer.clear();
            }
            Ok(())
        };
        let responses = async {
            let mut buffer = Vec::with_capacity(BUFFER_BYTES);
            while from_server.read_buf(&mut buffer).await? > 0 {
                let _writing = writing.lock().await;
                self.release(buffer.len());
                timeout(WRITE_TIMEOUT, to_client.write_all(&buffer)).await??;
                buffer.clear();
            }
            Ok(())
        };
        tokio::select! {
            ended = requests => ended,
            ended = responses => ended,
            () = self.overflow.cancelled() => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.release(usize::MAX);
    }
}

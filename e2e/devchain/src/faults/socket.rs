//! [`FaultyStream`]: a socket that faults can drop, freeze or cut.

use std::io::{Error, ErrorKind, Result};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::Faults;
use super::limit::POLICY_VIOLATION;

const ALIVE: u8 = 0;
const FROZEN: u8 = 1;
const CLOSED: u8 = 2;

/// Value of `cut` for a socket that is not cut.
const UNCUT: u64 = u64::MAX;

/// State of an accepted socket, shared by its stream and its request handlers.
#[derive(Debug)]
pub(crate) struct SocketState {
    id: u64,
    /// Address of the client.
    pub(crate) peer: IpAddr,
    state: AtomicU8,
    /// Number of bytes to send before the socket closes.
    cut: AtomicU64,
    /// The close frame that replaces the next message.
    close_frame: Mutex<Option<Vec<u8>>>,
    replies: AtomicU32,
    /// Task that reads from the socket. It must wake up when a fault closes an idle socket.
    reader: AtomicWaker,
    faults: Weak<Faults>,
}

impl SocketState {
    pub(super) fn new(id: u64, peer: IpAddr, faults: Weak<Faults>) -> Self {
        Self {
            id,
            peer,
            state: AtomicU8::new(ALIVE),
            cut: AtomicU64::new(UNCUT),
            close_frame: Mutex::default(),
            replies: AtomicU32::new(0),
            reader: AtomicWaker::new(),
            faults,
        }
    }

    /// Counts a reply.
    pub(crate) fn replied(&self) {
        self.replies.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn replies(&self) -> u32 {
        self.replies.load(Ordering::Relaxed)
    }

    pub(super) fn is_dead(&self) -> bool {
        self.state.load(Ordering::Acquire) != ALIVE
    }

    fn state(&self) -> u8 {
        self.state.load(Ordering::Acquire)
    }

    /// Closes the socket without a closing handshake.
    pub(super) fn close(&self) {
        self.state.store(CLOSED, Ordering::Release);
        self.reader.wake();
    }

    /// Keeps the socket open, but stops reading and sending.
    pub(super) fn freeze(&self) {
        self.state.store(FROZEN, Ordering::Release);
        self.reader.wake();
    }

    /// Closes a WebSocket with code 1008 instead of sending its next message. The reason has at most 123 bytes.
    pub(crate) fn close_for_policy(&self, reason: &str) {
        let payload = [&POLICY_VIOLATION.to_be_bytes()[2..], reason.as_bytes()].concat();
        let length = u8::try_from(payload.len()).expect("the reason is short");
        *self.close_frame.lock() = Some([&[0x88, length], &payload[..]].concat());
    }

    /// Closes the socket after `bytes` more bytes.
    pub(crate) fn cut_after(&self, bytes: u64) {
        self.cut.store(bytes, Ordering::Release);
    }
}

impl Drop for SocketState {
    fn drop(&mut self) {
        if let Some(faults) = self.faults.upgrade() {
            faults.forget(self.id);
        }
    }
}

/// A socket that transfers data only while its [`SocketState`] is alive.
#[derive(Debug)]
pub(crate) struct FaultyStream {
    stream: TcpStream,
    connection: Arc<SocketState>,
    /// Whether bytes were written since the last flush. The server flushes after each message.
    is_within_message: bool,
}

impl FaultyStream {
    pub(crate) fn new(stream: TcpStream, connection: Arc<SocketState>) -> Self {
        Self { stream, connection, is_within_message: false }
    }

    fn is_closed(&self) -> bool {
        self.connection.state() == CLOSED
    }
}

fn closed() -> Error {
    Error::new(ErrorKind::ConnectionReset, "closed by an injected fault")
}

impl AsyncRead for FaultyStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        self.connection.reader.register(cx.waker());
        match self.connection.state() {
            CLOSED => Poll::Ready(Err(closed())),
            FROZEN => loop {
                // Data of the client is discarded. Only the end of the stream is reported.
                let mut waste = [0; 4096];
                let mut waste = ReadBuf::new(&mut waste);
                ready!(Pin::new(&mut self.stream).poll_read(cx, &mut waste))?;
                if waste.filled().is_empty() {
                    return Poll::Ready(Ok(()));
                }
            },
            _ => Pin::new(&mut self.stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for FaultyStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<Result<usize>> {
        match self.connection.state() {
            CLOSED => return Poll::Ready(Err(closed())),
            FROZEN => return Poll::Ready(Ok(buf.len())),
            _ => {}
        }
        let close_frame = if self.is_within_message { None } else { self.connection.close_frame.lock().clone() };
        if let Some(frame) = close_frame {
            ready!(Pin::new(&mut self.stream).poll_write(cx, &frame))?;
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            // Closing with unread requests would reset the connection, and the client could miss the frame.
            self.connection.freeze();
            return Poll::Ready(Ok(buf.len()));
        }
        self.is_within_message = true;
        let left = self.connection.cut.load(Ordering::Acquire);
        if left == UNCUT {
            return Pin::new(&mut self.stream).poll_write(cx, buf);
        }
        let room = usize::try_from(left).unwrap_or(usize::MAX).min(buf.len());
        let sent = if room == 0 { 0 } else { ready!(Pin::new(&mut self.stream).poll_write(cx, &buf[..room]))? };
        let left = left.saturating_sub(sent as u64);
        self.connection.cut_after(left);
        if left == 0 {
            self.connection.close();
            return Poll::Ready(Err(closed()));
        }
        Poll::Ready(Ok(sent))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        if self.is_closed() {
            return Poll::Ready(Err(closed()));
        }
        self.is_within_message = false;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        match self.connection.state() {
            // The client must not notice that a half-open socket is closed.
            FROZEN => Poll::Ready(Ok(())),
            _ => Pin::new(&mut self.stream).poll_shutdown(cx),
        }
    }
}

//! Serves gRPC to clients on this machine.
//!
//! The server of tonic is not used, because it adds a date, a timer and several allocations to each call. Clients cancel their calls
//! themselves when the deadline has passed.

use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::graceful::GracefulShutdown;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::Service;

/// Maximum number of calls of a connection that are open at the same time. Some clients use one stream for each watch.
const STREAMS_MAX: u32 = 65_536;

/// Size of the data that a client sends before the store reads its request. Each connection of the pod can use this memory.
const STREAM_WINDOW_BYTES: u32 = 128 * 1024;

/// Size of the write buffer of a connection. A frame of 16 KiB fits, together with the small frames before it.
const BUFFER_BYTES: usize = 32 * 1024;

/// Head of the HTTP/2 frame that answers a ping. Eight bytes follow.
const PING_ACK: [u8; 9] = [0, 0, 8, 6, 1, 0, 0, 0, 0];

/// Maximum time for which the answer to a ping waits for other data.
const PING_ACK_DELAY: Duration = Duration::from_millis(20);

/// Time to finish open calls during shutdown.
const GRACE: Duration = Duration::from_secs(5);

/// Pause after an error of `accept`, which happens if no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves the clients of a listener until `stop`, and finishes open calls. The service must always be ready.
pub(crate) async fn listen<C, S>(incoming: impl Stream<Item = io::Result<C>>, service: S, stop: &CancellationToken)
where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Send + 'static,
{
    let mut http = Builder::new(TokioExecutor::new());
    http.max_concurrent_streams(STREAMS_MAX).initial_stream_window_size(STREAM_WINDOW_BYTES).auto_date_header(false);
    let (mut incoming, mut connections, graceful) = (pin!(incoming), JoinSet::new(), GracefulShutdown::new());
    while let Some(Some(accepted)) = stop.run_until_cancelled(incoming.next()).await {
        while connections.try_join_next().is_some() {}
        let stream = match accepted {
            Ok(stream) => Batching::new(stream),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a client of the store");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let service = Mutex::new(service.clone());
        let service = service_fn(move |request: Request<Incoming>| service.lock().call(request.map(Body::new)));
        let connection = graceful.watch(http.serve_connection(TokioIo::new(stream), service));
        connections.spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "the connection of a client of the store has failed");
            }
        });
    }
    // The remaining connections close when they are dropped.
    let _ = tokio::time::timeout(GRACE, graceful.shutdown()).await;
}

/// A connection that needs few system calls.
///
/// It has no vectored writes. With them, h2 makes a system call for each response of 256 bytes or more. Without them, h2 sends waiting
/// responses of up to 1 KiB together.
///
/// gRPC clients in Go send a ping after almost every response, to measure the bandwidth. The answer leaves with the next response, like
/// a delayed acknowledgement in TCP.
struct Batching<C> {
    stream: BufWriter<C>,
    /// Ends the wait of an answer to a ping. Later answers use the same timer until it expires.
    delay: Option<Pin<Box<Sleep>>>,
}

impl<C: AsyncWrite> Batching<C> {
    fn new(stream: C) -> Self {
        Self { stream: BufWriter::with_capacity(BUFFER_BYTES, stream), delay: None }
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncRead for Batching<C> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for Batching<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.stream.buffer().strip_prefix(&PING_ACK).is_some_and(|rest| rest.len() == 8) {
            ready!(self.delay.get_or_insert_with(|| Box::pin(sleep(PING_ACK_DELAY))).as_mut().poll(cx));
            self.delay = None;
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answer_to_a_ping_leaves_with_the_next_response_or_after_a_delay() {
        let (mut client, server) = tokio::io::duplex(1024);
        let (mut server, answer) = (Batching::new(server), [&PING_ACK[..], b"12345678"].concat());
        let mut received = || client.read(&mut [0; 100]).now_or_never().map(Result::unwrap);
        server.write_all(&answer).await.unwrap();
        assert!(server.flush().now_or_never().is_none() && received().is_none());
        server.write_all(b"response").await.unwrap();
        server.flush().now_or_never().unwrap().unwrap();
        assert_eq!(received(), Some(25));
        server.write_all(&answer).await.unwrap();
        tokio::time::timeout(2 * PING_ACK_DELAY, server.flush()).await.unwrap().unwrap();
        assert_eq!(received(), Some(17));
    }
}

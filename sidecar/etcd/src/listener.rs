//! Serves gRPC to clients on this machine.
//!
//! The server of tonic is not used, because it adds a date, a timer and several allocations to each call. Clients cancel their calls
//! themselves when the deadline has passed.

use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::Service;

/// Maximum number of calls of a connection that are open at the same time. Some clients use one stream for each watch.
const STREAMS_MAX: u32 = 65_536;

/// Size of the data that a client sends before the store reads its request. Each connection of the pod can use this memory.
const STREAM_WINDOW_BYTES: u32 = 128 * 1024;

/// Size of the write buffer of a connection. A frame of 16 KiB fits, together with the small frames before it.
const BUFFER_BYTES: usize = 32 * 1024;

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
    let (mut incoming, mut connections) = (pin!(incoming), JoinSet::new());
    while let Some(Some(accepted)) = stop.run_until_cancelled(incoming.next()).await {
        while connections.try_join_next().is_some() {}
        let stream = match accepted {
            Ok(stream) => Batching(BufWriter::with_capacity(BUFFER_BYTES, stream)),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a client of the store");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (service, stop) = (Mutex::new(service.clone()), stop.clone());
        let service = service_fn(move |request: Request<Incoming>| service.lock().call(request.map(Body::new)));
        let connection = http.serve_connection(TokioIo::new(stream), service);
        connections.spawn(async move {
            let mut connection = pin!(connection);
            let ended = tokio::select! {
                ended = connection.as_mut() => ended,
                () = stop.cancelled() => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            };
            if let Err(error) = ended {
                tracing::debug!(%error, "the connection of a client of the store has failed");
            }
        });
    }
    // The remaining connections close when they are dropped.
    let _ = tokio::time::timeout(GRACE, async { while connections.join_next().await.is_some() {} }).await;
}

/// A connection without vectored writes. With them, h2 makes a system call for each response of 256 bytes or more. Without them, h2
/// sends waiting responses of up to 1 KiB together.
struct Batching<C>(BufWriter<C>);

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncRead for Batching<C> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for Batching<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

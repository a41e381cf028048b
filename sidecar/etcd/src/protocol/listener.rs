//! Serves gRPC to local clients.
//!
//! tonic's server is not used, because it adds a date header, a timer and several allocations to each call. No timer is
//! needed, because clients cancel their own calls at the deadline.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::graceful::GracefulShutdown;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::Service;

/// Maximum number of calls of a connection that are open at the same time. The client queues further ones, which is the only
/// backpressure for requests. Some clients use one stream for each watch.
const STREAMS_MAX: u32 = 2048;

/// HTTP/2 stream window: the maximum number of bytes that a client can send before the store reads its request.
const STREAM_WINDOW_BYTES: u32 = 128 * 1024;

/// Maximum number of requests that a service may leave unread.
pub(crate) const WAITING_REQUESTS_MAX: u32 = 120;

/// HTTP/2 connection window, in bytes. It is larger than all unread requests together, because they could otherwise
/// block the requests that they are waiting for.
const CONNECTION_WINDOW_BYTES: u32 = (WAITING_REQUESTS_MAX + 8) * STREAM_WINDOW_BYTES;

/// Time to finish open calls during shutdown.
const GRACE: Duration = Duration::from_secs(5);

/// Pause after an error of `accept`, which happens if no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves the clients of a listener until `stop` is cancelled, then finishes open calls.
///
/// `connect` returns the service for a connection, and that service must always be ready. Cancelling the token passed
/// to `connect` closes the connection.
pub(crate) async fn listen<C, S>(
    incoming: impl Stream<Item = io::Result<C>>,
    connect: impl Fn(CancellationToken) -> S,
    stop: &CancellationToken,
) where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Send + 'static,
{
    let mut http = Builder::new(TokioExecutor::new());
    http.max_concurrent_streams(STREAMS_MAX).auto_date_header(false);
    http.initial_stream_window_size(STREAM_WINDOW_BYTES).initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    // The remaining frames of a refused request count as errors, and must not end the connection.
    http.max_local_error_reset_streams(None);
    // A client may cancel all its calls at once, before the store has seen them.
    http.max_pending_accept_reset_streams(STREAMS_MAX as usize);
    let (mut incoming, mut connections, graceful) = (pin!(incoming), JoinSet::new(), GracefulShutdown::new());
    while let Some(Some(accepted)) = stop.run_until_cancelled(incoming.next()).await {
        while connections.try_join_next().is_some() {}
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a client of the store");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let close = CancellationToken::new();
        let service = Mutex::new(connect(close.clone()));
        let service = service_fn(move |request: Request<Incoming>| service.lock().call(request.map(Body::new)));
        let connection = graceful.watch(http.serve_connection(TokioIo::new(stream), service));
        connections.spawn(async move {
            match close.run_until_cancelled(connection).await {
                Some(Ok(())) => {}
                Some(Err(error)) => tracing::debug!(%error, "the connection of a client of the store has failed"),
                None => tracing::warn!(
                    "closed the connection of a client of the store to free memory: read all responses, and use fewer connections and watches"
                ),
            }
        });
    }
    // The remaining connections close when they are dropped.
    let _ = tokio::time::timeout(GRACE, graceful.shutdown()).await;
}

//! A memory budget for all clients of a local listener: the containers of a pod, or the clients of a standalone store.
//!
//! Their connections count against a separate [`Memory`], so clients outside the group cannot displace them. Local
//! clients are busy rather than hostile, so a connection is closed only if these measures are not enough:
//!
//! - A response is built only once the earlier responses have almost been sent.
//! - A call or request that exceeds its limit is refused. It cannot be queued, because its unread data would fill the
//!   connection's HTTP/2 window, which the accepted requests need.

use std::convert::Infallible;
use std::mem::take;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::{BoxFuture, ready};
use http::{Request, Response};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use parking_lot::Mutex;
use sidecar_consensus::RequestError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use crate::limits::connection_memory::{ConnectionMemory, Memory};
use crate::protocol::calls::{KEEP_ALIVE, MESSAGE_BYTES_MAX, RESTORE, WATCH};
use crate::protocol::change::too_large;
use crate::protocol::errors::{failure, too_many_watches, with_data};

/// Maximum total size of the requests that have no response yet, in bytes.
const REQUEST_BYTES_MAX: usize = 24 * 1024 * 1024;

/// Total size of connections, calls and watches above which new calls are refused. It fits all the calls that one
/// connection can have, and is below the size at which [`Memory`] closes connections.
const OPEN_BYTES_MAX: usize = 36 * 1024 * 1024;

/// Maximum number of `Watch` streams of a connection. It is below the connection's limit for all calls, which a client
/// reaches without an error, and at which it could no longer renew its leases.
const WATCH_STREAMS_MAX: usize = 2000;

/// Memory charged for a running restore, in bytes: one message of the backup file, and the block of the file that is
/// being assembled.
const RESTORE_BYTES: usize = 3 * 1024 * 1024;

/// Total size of unsent responses above which new responses wait, in bytes.
const UNSENT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Minimum size at which a response waits for memory, in bytes. A smaller response is covered by the memory that is
/// charged for its call.
pub(crate) const WAITING_BYTES_MIN: u64 = 4 * 1024;

/// Time for which a client may leave responses unread while other responses wait, before its connection can be closed.
/// A program can block its event loop for several seconds.
const UNSENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory budget that all clients of a local listener share.
#[derive(Debug)]
pub(crate) struct PodMemory {
    connections: Arc<Memory>,
    /// Limits the total size of unanswered requests, with one permit for each free byte.
    requests: Arc<Semaphore>,
    /// Makes responses wait for memory one at a time, in order of arrival.
    turn: tokio::sync::Mutex<()>,
}

impl Default for PodMemory {
    fn default() -> Self {
        let requests = Arc::new(Semaphore::new(REQUEST_BYTES_MAX));
        Self { connections: Arc::default(), requests, turn: tokio::sync::Mutex::default() }
    }
}

impl PodMemory {
    /// Wraps a service for one connection, so that the connection's memory is charged to this budget. The caller must
    /// close the connection when `close` is cancelled.
    pub(crate) fn connect<S>(self: &Arc<Self>, service: S, close: CancellationToken) -> PodConnection<S> {
        let memory = ConnectionMemory::new(self.connections.clone(), "pod".into(), close);
        PodConnection { service, pod: self.clone(), memory, watches: Arc::new(Semaphore::new(WATCH_STREAMS_MAX)) }
    }

    /// Waits until enough earlier responses have been sent for another response to be built.
    pub(crate) async fn until_room(&self) {
        let _turn = self.turn.lock().await;
        self.connections.until_sent(UNSENT_BYTES_MAX, UNSENT_TIMEOUT).await;
    }

    /// Charges a request body to the budget as it arrives, until both returned values are dropped. The body returns an
    /// error if the unanswered requests exceed `REQUEST_BYTES_MAX`.
    fn request(&self, body: Body) -> (Body, Arc<Mutex<Option<OwnedSemaphorePermit>>>) {
        let (free, used) = (self.requests.clone(), Arc::new(Mutex::new(None::<OwnedSemaphorePermit>)));
        let growing = used.clone();
        let mut is_first = true;
        let frames = BodyStream::new(body).map(move |frame| {
            let frame = frame?;
            // A message begins with a flag and its length. The decoder's own error would name a different limit.
            if let (true, Some([_, a, b, c, d, ..])) = (take(&mut is_first), frame.data_ref().map(Bytes::as_ref)) {
                let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
                if length > MESSAGE_BYTES_MAX {
                    return Err(too_large(length));
                }
            }
            let bytes = u32::try_from(frame.data_ref().map_or(0, Bytes::len)).unwrap_or(u32::MAX);
            let more =
                free.clone().try_acquire_many_owned(bytes).map_err(|_| busy("open requests", REQUEST_BYTES_MAX))?;
            match &mut *growing.lock() {
                Some(permit) => permit.merge(more),
                first @ None => *first = Some(more),
            }
            Ok::<_, Status>(frame)
        });
        (Body::new(StreamBody::new(frames)), used)
    }
}

fn busy(what: &str, max: usize) -> Status {
    let reason = format!("the {what} of this pod have reached {} MiB: have fewer of them at the same time", max >> 20);
    with_data(failure(RequestError::TooManyRequests), "reason", &reason)
}

/// A service for one connection. Its requests have the [`ConnectionMemory`] as an extension.
pub(crate) struct PodConnection<S> {
    service: S,
    pod: Arc<PodMemory>,
    memory: ConnectionMemory,
    /// One permit for each further `Watch` stream.
    watches: Arc<Semaphore>,
}

impl<S> Service<Request<Body>> for PodConnection<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if self.pod.connections.open_bytes() >= OPEN_BYTES_MAX {
            return Box::pin(ready(Ok(busy("connections, calls and watches", OPEN_BYTES_MAX).into_http())));
        }
        let mut watch = None;
        if request.uri().path() == WATCH {
            let Ok(permit) = self.watches.clone().try_acquire_owned() else {
                let refusal = Status::resource_exhausted(too_many_watches(WATCH_STREAMS_MAX));
                return Box::pin(ready(Ok(refusal.into_http())));
            };
            watch = Some(permit);
        }
        let (memory, call) = (self.memory.clone(), self.memory.call());
        request.extensions_mut().insert(memory.clone());

        let body = take(request.body_mut());
        let (body, request_memory) = match request.uri().path() {
            WATCH | KEEP_ALIVE => (memory.stream(body), None),
            // A backup needs backpressure, so it is not read ahead.
            RESTORE => {
                call.grow(RESTORE_BYTES);
                (body, None)
            }
            _ => {
                let (body, used) = self.pod.request(body);
                (body, Some(used))
            }
        };
        *request.body_mut() = body;

        let response = self.service.call(request);
        Box::pin(async move {
            let response = response.await?;
            drop(request_memory);
            let response = response.map(|body| memory.response(body, call));
            Ok(match watch {
                Some(permit) => response.map(|body| holding(body, permit)),
                None => response,
            })
        })
    }
}

/// Keeps a permit until the response has ended.
fn holding(body: Body, permit: OwnedSemaphorePermit) -> Body {
    Body::new(body.map_frame(move |frame| {
        let _ = &permit;
        frame
    }))
}

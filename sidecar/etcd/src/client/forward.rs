//! The forwarder: a process outside the group that serves the group's store to local clients.
//!
//! Requests go to one member of the group, and fail over to the next member if it fails or has no leader. The forwarder
//! signs each change, which takes effect only once even if several members receive it. Other requests pass through
//! undecoded, except for watches, locks and elections.

mod rate;
mod watch;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use http::uri::PathAndQuery;
use prost::Message as _;
use sidecar_consensus::{ExternalReply, ExternalRequest, Group, RequestError, Writer};
use sidecar_etcd_api::etcdserverpb::watch_server::WatchServer;
use sidecar_etcd_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, ResponseHeader,
    TxnRequest,
};
use sidecar_store::keyspace::{Command, KeyspaceError};
use sidecar_store::{Command as LogCommand, Reply};
use sidecar_util::{Hotkey, Sign, random};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming, client, server};

use self::rate::{Priority, RateQueue};
use crate::limits::pod_memory::PodMemory;
use crate::protocol::calls::{
    KEEP_ALIVE, MESSAGE_BYTES_MAX, RESTORE, REVOKES, SPLITS, SUBMIT, WATCH, needs_leader, rate_wait,
};
use crate::protocol::change::{Change, check_size, is_revocation};
use crate::protocol::convert::{cluster_id, rejection};
use crate::protocol::errors::failure;
use crate::protocol::listener::listen;
use crate::protocol::raw::RawCodec;
use crate::services::concurrency;

/// Time limit for a request, across all members that are tried. They may have to elect a leader first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Time limit for a request while no member can be reached. Clients wait for five seconds by default, and would miss a
/// later error.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Time limit for one member's response. It leaves time for a second member to respond within a client's default
/// timeout.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

/// Initial pause before a request is retried after all members have failed. The pause doubles with each round.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum pause before a request is retried after all members have failed.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The messages of a response. There is one, unless the call returns a stream.
type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// The remote group whose store the forwarder serves, and how to reach it.
pub struct Remote {
    /// Id of the group.
    pub group: String,
    /// The hotkey that signs the local clients' changes.
    pub key: Arc<dyn Sign>,
    /// Address of each member, with a connection.
    pub members: tokio::sync::watch::Receiver<Vec<(String, Channel)>>,
}

/// Serves a remote group's store to the clients of a listener until `stop` is cancelled, then finishes open calls.
pub async fn forward<S>(incoming: impl Stream<Item = io::Result<S>>, remote: Remote, stop: CancellationToken)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Remote { group, key, members } = remote;
    let turn = AtomicUsize::new(random::value::<u16>().into());
    let members = Arc::new(Members { all: members, turn, rate: RateQueue::default() });
    let cluster_id = cluster_id(&group);
    let (writer, sending) = Writer::new(Arc::new(RemoteGroup { id: group, members: members.clone() }), key);
    let forwarder = Forwarder { members, writer, cluster_id, stopping: stop.clone() };
    let memory = Arc::new(PodMemory::default());
    tokio::select! {
        () = listen(incoming, |close| memory.connect(forwarder.clone(), close), &stop) => {}
        () = sending => {}
    }
}

/// The members of a group, of which one is used at a time.
struct Members {
    all: tokio::sync::watch::Receiver<Vec<(String, Channel)>>,
    /// Counter that selects the member in use: its index is this value modulo the number of members.
    turn: AtomicUsize,
    rate: RateQueue,
}

impl Members {
    fn current(&self) -> Option<(usize, String, Channel)> {
        let (all, turn) = (self.all.borrow(), self.turn.load(Ordering::Relaxed));
        let (address, channel) = all.get(turn.checked_rem(all.len())?)?.clone();
        Some((turn, address, channel))
    }

    /// Sends a request to each member in turn, until there is a response or a permanent error. With `needs_leader`,
    /// returns the error as soon as each member has failed once.
    async fn request<T, F: Future<Output = Result<T, Status>>>(
        &self,
        needs_leader: bool,
        priority: Priority,
        send: impl Fn(Channel) -> F,
    ) -> Result<T, Status> {
        let (start, mut pause, mut failures) = (Instant::now(), PAUSE, 0);
        loop {
            let Some((turn, address, member)) = self.current() else {
                return Err(Status::unavailable("the group has no validators"));
            };
            let attempt = || {
                timeout(MEMBER_TIMEOUT, send(member.clone()))
                    .map(|result| result.unwrap_or_else(|_| Err(failure(RequestError::TimedOut))))
            };
            let error = match self.rate.send(start, priority, attempt).await {
                Err(error) if is_temporary(&error) => error,
                result => return result,
            };
            // Another request may have chosen the next member already.
            let next = turn.wrapping_add(1);
            if self.turn.compare_exchange(turn, next, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
                tracing::warn!(address, error = error.message(), "a validator does not respond: will use the next one");
            }
            let has_responded = error.message().starts_with("etcdserver: ");
            failures += 1;
            let have_all_failed = failures >= self.all.borrow().len();
            let limit = if has_responded || !have_all_failed { REQUEST_TIMEOUT } else { CONNECT_TIMEOUT };
            if (needs_leader && have_all_failed) || start.elapsed() + pause >= limit {
                let reason = || format!("no validator of the group responds: {address}: {}", error.message());
                return Err(if has_responded { error } else { Status::unavailable(reason()) });
            }
            if have_all_failed {
                sleep(pause).await;
                (pause, failures) = (PAUSE_MAX.min(pause * 2), 0);
            }
        }
    }

    /// Forwards a call that has a single request message to the group, and returns the response messages.
    async fn call(
        &self,
        path: &PathAndQuery,
        message: &Bytes,
        needs_leader: bool,
        priority: Priority,
    ) -> Result<Messages, Status> {
        // A lease could expire while its renewal waits for a member without a leader.
        let is_renewal = path == KEEP_ALIVE;
        let send = |member| async {
            let mut grpc = client::Grpc::new(member).max_decoding_message_size(usize::MAX);
            grpc.ready().await.map_err(|error: tonic::transport::Error| Status::from_error(Box::new(error)))?;
            let mut request = with_leader(Request::new(message.clone()), needs_leader || is_renewal);
            if path == SUBMIT {
                request.metadata_mut().insert(SPLITS, MetadataValue::from_static("true"));
                if priority == Priority::Urgent {
                    request.metadata_mut().insert(REVOKES, MetadataValue::from_static("true"));
                }
            }
            let mut messages = grpc.server_streaming(request, path.clone(), RawCodec).await?.into_inner();
            // Wait for the first message here, because until it arrives the call can still fail over to another member.
            let first = messages.message().await?;
            Ok(stream::iter(first.map(Ok)).chain(messages).boxed())
        };
        self.request(needs_leader, priority, send).await
    }
}

/// Returns whether another member may succeed after this error. Of these codes, the store's outages use only
/// `Unavailable`.
fn is_temporary(error: &Status) -> bool {
    matches!(error.code(), Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled)
}

fn with_leader<T>(mut request: Request<T>, needs_leader: bool) -> Request<T> {
    if needs_leader {
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    }
    request
}

/// The connection through which the forwarder's `Writer` submits signed commands to the remote group.
struct RemoteGroup {
    id: String,
    members: Arc<Members>,
}

impl RemoteGroup {
    async fn send(&self, request: ExternalRequest) -> Result<ExternalReply, RequestError> {
        let (path, message) = (PathAndQuery::from_static(SUBMIT), request.encode().into());
        // The writer itself repeats any other refused request, so that a revocation can overtake it.
        let priority = if is_revocation(&request) { Priority::Urgent } else { Priority::Normal(Duration::ZERO) };
        let reply = async { self.members.call(&path, &message, false, priority).await?.try_next().await };
        match reply.await {
            Ok(Some(reply)) => ExternalReply::decode(&reply).map_err(|error| {
                tracing::warn!(%error, "cannot read the reply of a validator");
                RequestError::Stopped
            }),
            Ok(None) => Err(RequestError::Stopped),
            Err(error) => {
                tracing::debug!(%error, "the group has not executed a command");
                Err(match (error.code(), error.message()) {
                    (_, "etcdserver: too many requests") => RequestError::TooManyRequests,
                    (Code::PermissionDenied | Code::ResourceExhausted, _) => RequestError::Denied,
                    (_, "etcdserver: no leader") => RequestError::NoLeader,
                    _ => RequestError::TimedOut,
                })
            }
        }
    }
}

#[tonic::async_trait]
impl Group for RemoteGroup {
    fn id(&self) -> &str {
        &self.id
    }

    fn timeout(&self) -> Duration {
        REQUEST_TIMEOUT
    }

    async fn generation(&self, _: &Hotkey) -> Result<u64, RequestError> {
        match self.send(ExternalRequest::Generation).await? {
            ExternalReply::Generation(generation) => Ok(generation),
            ExternalReply::Executed(_) => Err(RequestError::Stopped),
        }
    }

    async fn submit(&self, command: LogCommand) -> Result<Reply, RequestError> {
        let turn = || self.members.turn.load(Ordering::Relaxed);
        let (first, is_envelope) = (turn(), matches!(command, LogCommand::Envelope(_)));
        let reply = self.send(ExternalRequest::Submit(command)).await;
        let is_executed = matches!(reply, Ok(ExternalReply::Executed(Reply::Envelope(Ok(_)))));
        if is_envelope && !is_executed && turn() != first {
            // The refusal of the last member proves nothing, because an earlier one may have accepted the envelope.
            return Err(RequestError::TimedOut);
        }
        match reply? {
            ExternalReply::Executed(reply) => Ok(reply),
            ExternalReply::Generation(_) => Err(RequestError::Stopped),
        }
    }
}

/// The gRPC service that forwards local clients' calls to the group.
#[derive(Clone)]
struct Forwarder {
    members: Arc<Members>,
    writer: Writer,
    cluster_id: u64,
    /// Cancelled at shutdown, to end watches and other long-running calls.
    stopping: CancellationToken,
}

impl Forwarder {
    /// Handles a call with one request.
    async fn answer(&self, path: &PathAndQuery, request: Request<Bytes>) -> Result<Response<Messages>, Status> {
        let (needs_leader, wait) = (needs_leader(request.metadata()), rate_wait(request.metadata()));
        let message = request.into_inner();
        let messages = match path.path() {
            "/etcdserverpb.KV/Put" => self.change::<PutRequest>(path, message, wait).await,
            "/etcdserverpb.KV/DeleteRange" => self.change::<DeleteRangeRequest>(path, message, wait).await,
            "/etcdserverpb.KV/Txn" => self.change::<TxnRequest>(path, message, wait).await,
            "/etcdserverpb.KV/Compact" => self.change::<CompactionRequest>(path, message, wait).await,
            "/etcdserverpb.Lease/LeaseGrant" => self.change::<LeaseGrantRequest>(path, message, wait).await,
            "/etcdserverpb.Lease/LeaseRevoke" => self.change::<LeaseRevokeRequest>(path, message, wait).await,
            // A restore has a stream of requests, which the forwarder does not pass on.
            RESTORE => {
                Err(Status::unimplemented("only a validator can restore a snapshot: run the command in its pod"))
            }
            _ => self.members.call(path, &message, needs_leader, Priority::Normal(wait)).await,
        };
        messages.map(Response::new)
    }

    /// Signs and sends a change. `wait` is how long it may wait for the rate limit.
    async fn change<C: Change>(&self, path: &PathAndQuery, message: Bytes, wait: Duration) -> Result<Messages, Status> {
        let mut request = C::decode(&*message).map_err(|error| Status::internal(error.to_string()))?;
        check_size(&request)?;
        let command = request.take_command()?;
        if let Command::Execute(transaction) = &command
            && transaction.is_read_only()
        {
            return self.members.call(path, &message, false, Priority::Normal(wait)).await;
        }
        let priority =
            if let Command::RevokeLease { .. } = command { Priority::Urgent } else { Priority::Normal(wait) };
        match self.writer.execute_within(command, wait).await {
            Ok(Ok(reply)) => {
                let header = ResponseHeader { cluster_id: self.cluster_id, revision: reply.revision, ..<_>::default() };
                let response = request.response(reply, header)?.encode_to_vec();
                Ok(stream::iter([Ok(response.into())]).boxed())
            }
            // Send the request unsigned to a member, which refuses it too and gives the reason.
            Ok(Err(KeyspaceError::PermissionDenied)) | Err(RequestError::Denied) => {
                self.members.call(path, &message, false, priority).await
            }
            Ok(Err(error)) => Err(rejection(error)),
            Err(error) => Err(failure(error)),
        }
    }

    /// Renews leases. Each renewal is a call of its own, so that another member can take over between two of them.
    fn keep_alive(&self, request: Request<Streaming<Bytes>>) -> Response<Messages> {
        let (members, stopping) = (self.members.clone(), self.stopping.clone());
        let renew = move |message: Bytes| {
            let members = members.clone();
            async move { members.call(&PathAndQuery::from_static(KEEP_ALIVE), &message, false, Priority::Urgent).await }
        };
        let responses = request.into_inner().and_then(renew).try_flatten();
        Response::new(responses.take_until(stopping.cancelled_owned()).boxed())
    }
}

impl tower::Service<http::Request<Body>> for Forwarder {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let forwarder = self.clone();
        if request.uri().path() == WATCH {
            return WatchServer::new(forwarder).call(request);
        }
        if concurrency::has_call(request.uri().path()) {
            return concurrency::call(forwarder, self.stopping.clone(), request);
        }
        Box::pin(async move {
            let mut grpc = server::Grpc::new(RawCodec).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let Some(path) = request.uri().path_and_query().cloned() else {
                return Ok(Status::unimplemented("the request has no path").into_http());
            };
            if path == KEEP_ALIVE {
                let keep_alive = tower::service_fn(|request| std::future::ready(Ok(forwarder.keep_alive(request))));
                return Ok(grpc.streaming(keep_alive, request).await);
            }
            let (forwarder, path) = (&forwarder, &path);
            let answer = tower::service_fn(|request| forwarder.answer(path, request));
            Ok(grpc.server_streaming(answer, request).await)
        })
    }
}

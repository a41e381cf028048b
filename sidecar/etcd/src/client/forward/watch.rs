//! Resumes watches at another member of the group, without missing or repeating an event.
//!
//! A member that is partitioned from its group keeps its connections open, but receives no more events. Each stream
//! therefore asks its member to return an error when there is no leader, whether or not the client asked for that. The
//! forwarder assigns the watch ids, because each member would count from 0.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream;
use sidecar_etcd_api::etcdserverpb::watch_client::WatchClient;
use sidecar_etcd_api::etcdserverpb::watch_request::RequestUnion;
use sidecar_etcd_api::etcdserverpb::watch_server::Watch;
use sidecar_etcd_api::etcdserverpb::{
    ResponseHeader, WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

use super::rate::Priority;
use super::{Forwarder, PAUSE, is_temporary, with_leader};
use crate::protocol::calls::{RATE_WAIT_MAX, needs_leader};
use crate::protocol::errors::is_above_rate;
use crate::protocol::watch_ids::WatchIds;

/// Capacity of each message queue of a watch stream: responses to the client, and requests to the member.
const MESSAGES_MAX: usize = 8;

/// If a client does not read its events for this long, the connection to the member is closed until the client reads
/// again. Otherwise the member would have to retain the next events.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The id that stands in for watch id 0 in requests to the member, where 0 would let the member choose an id.
const ALIAS_OF_ZERO: i64 = i64::MIN;

#[tonic::async_trait]
impl Watch for Forwarder {
    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        let (responses, receiver) = mpsc::channel(MESSAGES_MAX);
        let stream = WatchStream {
            forwarder: self.clone(),
            needs_leader: needs_leader(request.metadata()),
            responses,
            watches: BTreeMap::new(),
            ids: WatchIds::default(),
            unconfirmed: VecDeque::new(),
            header: None,
        };
        tokio::spawn(stream.run(request.into_inner()));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// A client's watch stream, with the state needed to resume its watches at another member.
struct WatchStream {
    forwarder: Forwarder,
    needs_leader: bool,
    responses: mpsc::Sender<Result<WatchResponse, Status>>,
    watches: BTreeMap<i64, Watched>,
    ids: WatchIds,
    /// Watches that the member has not confirmed yet, in the order of the requests.
    unconfirmed: VecDeque<Unconfirmed>,
    /// Header of the last response.
    header: Option<ResponseHeader>,
}

/// A watch, and what the client has received.
struct Watched {
    /// The request that recreates the watch after a reconnect. Its `start_revision` is the revision of the next event.
    request: WatchCreateRequest,
    /// Number of events at `start_revision` that the client has already received in fragments of a response.
    received: usize,
    /// Number of events to skip after a reconnect, because the member resends them and the client already has them.
    repeated: usize,
}

enum Unconfirmed {
    New(WatchCreateRequest),
    /// The id of a watch that is being recreated after a reconnect. The client has already had its confirmation.
    Known(i64),
}

/// The connection of a stream to a member.
struct Connection {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

/// What the stream does after it has handled a message.
enum Next {
    Continue,
    Reconnect,
    /// The client is slow. Close the connection to the member, and reconnect once the client has taken this response.
    Wait(Box<WatchResponse>),
    End,
}

impl WatchStream {
    async fn run(mut self, mut requests: Streaming<WatchRequest>) {
        let stopping = self.forwarder.stopping.clone();
        let client = self.responses.clone();
        let forward = async {
            let mut is_open = true;
            loop {
                let mut connection = match self.connect().await {
                    Ok(connection) => connection,
                    Err(error) if is_above_rate(&error) || (is_temporary(&error) && !self.needs_leader) => {
                        // Pause to avoid a busy loop, because connecting fails immediately if the group has no
                        // validators.
                        sleep(PAUSE).await;
                        continue;
                    }
                    Err(error) => {
                        let _ = self.responses.send(Err(error)).await;
                        return;
                    }
                };
                loop {
                    let next = tokio::select! {
                        request = requests.message(), if is_open => match request {
                            Ok(Some(request)) => self.request(request, &connection).await,
                            // A client may end its requests and still read events.
                            Ok(None) => { is_open = false; Next::Continue }
                            Err(_) => Next::End,
                        },
                        response = connection.responses.message() => match response {
                            Ok(Some(response)) => self.respond(response).await,
                            Err(error) if !is_temporary(&error) => {
                                let _ = self.responses.send(Err(error)).await;
                                Next::End
                            }
                            Ok(None) | Err(_) => Next::Reconnect,
                        },
                    };
                    match next {
                        Next::Continue => {}
                        Next::Reconnect => break,
                        Next::Wait(response) => {
                            drop(connection);
                            if self.responses.send(Ok(*response)).await.is_err() {
                                return;
                            }
                            break;
                        }
                        Next::End => return,
                    }
                }
            }
        };
        tokio::select! {
            () = forward => {}
            () = client.closed() => {}
            () = stopping.cancelled() => {
                let _ = client.try_send(Err(Status::unavailable("etcdserver: server stopped")));
            }
        }
    }

    /// Connects to a member, and creates all watches there.
    async fn connect(&mut self) -> Result<Connection, Status> {
        self.unconfirmed.retain(|unconfirmed| matches!(unconfirmed, Unconfirmed::New(_)));
        for (id, watched) in self.watches.iter_mut().rev() {
            watched.repeated = watched.received;
            self.unconfirmed.push_front(Unconfirmed::Known(*id));
        }
        let request = |unconfirmed: &Unconfirmed| match unconfirmed {
            Unconfirmed::New(request) => Some(request.clone()),
            Unconfirmed::Known(id) => self.watches.get(id).map(|watched| watched.request.clone()),
        };
        let created: Vec<WatchRequest> = self.unconfirmed.iter().filter_map(request).map(create).collect();
        let open = |member| async {
            let (requests, more) = mpsc::channel(MESSAGES_MAX);
            let all = stream::iter(created.clone()).chain(ReceiverStream::new(more));
            let request = with_leader(Request::new(all), true);
            let opened = WatchClient::new(member).max_decoding_message_size(usize::MAX).watch(request).await;
            let responses = opened.map_err(|error| match error.code() {
                // Many watches may resume at the same time and exhaust the member's resources, so treat this as
                // temporary.
                Code::ResourceExhausted if !is_above_rate(&error) => Status::unavailable(error.message()),
                _ => error,
            })?;
            Ok(Connection { requests, responses: responses.into_inner() })
        };
        self.forwarder.members.request(self.needs_leader, Priority::Normal(RATE_WAIT_MAX), open).await
    }

    /// Passes on a request of the client.
    async fn request(&mut self, request: WatchRequest, connection: &Connection) -> Next {
        let request = match request.request_union {
            Some(RequestUnion::CreateRequest(mut request)) => {
                if request.watch_id == 0 {
                    let is_requested = |id| {
                        self.unconfirmed
                            .iter()
                            .any(|watch| matches!(watch, Unconfirmed::New(new) if new.watch_id == id))
                    };
                    request.watch_id = self.ids.next(|id| self.watches.contains_key(&id) || is_requested(id));
                }
                self.unconfirmed.push_back(Unconfirmed::New(request.clone()));
                create(request)
            }
            Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })) => {
                if self.watches.remove(&watch_id).is_some() {
                    let header = self.header;
                    let canceled = WatchResponse { header, watch_id, canceled: true, ..WatchResponse::default() };
                    let _ = self.responses.send(Ok(canceled)).await;
                }
                let cancel = WatchCancelRequest { watch_id: id_at_member(watch_id) };
                WatchRequest { request_union: Some(RequestUnion::CancelRequest(cancel)) }
            }
            _ => request,
        };
        // If sending fails, the next connection creates any missing watches.
        if connection.requests.send(request).await.is_ok() { Next::Continue } else { Next::Reconnect }
    }

    /// Passes on a response of the member.
    async fn respond(&mut self, response: WatchResponse) -> Next {
        let Some(response) = self.receive(response) else { return Next::Continue };
        match timeout(WAIT_TIMEOUT, self.responses.reserve()).await {
            Ok(Ok(place)) => {
                place.send(Ok(response));
                Next::Continue
            }
            Ok(Err(_)) => Next::End,
            Err(_) => Next::Wait(Box::new(response)),
        }
    }

    /// Updates the watches' resume positions from a member's response. Returns the response to pass on, or `None` if it
    /// contains nothing new for the client.
    fn receive(&mut self, mut response: WatchResponse) -> Option<WatchResponse> {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        self.header = response.header;
        if response.watch_id == ALIAS_OF_ZERO {
            response.watch_id = 0;
        }
        if response.created {
            match self.unconfirmed.pop_front() {
                Some(Unconfirmed::Known(_)) if !response.canceled => return None,
                Some(Unconfirmed::Known(watch_id)) => {
                    self.watches.remove(&watch_id)?;
                    (response.created, response.watch_id) = (false, watch_id);
                }
                Some(Unconfirmed::New(mut request)) if !response.canceled => {
                    if request.start_revision == 0 {
                        request.start_revision = revision + 1;
                    }
                    self.watches.insert(response.watch_id, Watched { request, received: 0, repeated: 0 });
                }
                _ => {}
            }
            return Some(response);
        }
        if response.watch_id < 0 {
            // This is a progress notification for the whole stream: all watches are up to date.
            self.watches.values_mut().for_each(|watched| watched.continue_from(revision + 1));
            return Some(response);
        }
        // The client does not expect responses after it has cancelled a watch.
        let watched = self.watches.get_mut(&response.watch_id)?;
        if response.canceled {
            self.watches.remove(&response.watch_id);
            return Some(response);
        }
        if response.events.is_empty() {
            watched.continue_from(revision + 1);
            return watched.request.progress_notify.then_some(response);
        }
        let repeated = watched.repeated.min(response.events.len());
        watched.repeated -= repeated;
        response.events.drain(..repeated);
        if !response.fragment {
            watched.continue_from(revision + 1);
            return Some(response);
        }
        for event in &response.events {
            watched.continue_from(event.kv.as_ref().map_or(0, |entry| entry.mod_revision));
            watched.received += 1;
        }
        (!response.events.is_empty()).then_some(response)
    }
}

impl Watched {
    /// Records that the client has received all events before `revision`, so that the watch resumes there.
    fn continue_from(&mut self, revision: i64) {
        if revision > self.request.start_revision {
            (self.request.start_revision, self.received, self.repeated) = (revision, 0, 0);
        }
    }
}

fn id_at_member(id: i64) -> i64 {
    if id == 0 { ALIAS_OF_ZERO } else { id }
}

fn create(mut request: WatchCreateRequest) -> WatchRequest {
    request.watch_id = id_at_member(request.watch_id);
    // Always request progress notifications, because they advance the revision from which the watch can resume.
    request.progress_notify = true;
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
}

//! The `Watch` service. Each stream has one task, and can have many watchers.
//!
//! A client resumes after the revision in a response's header. The header therefore never names a revision until all
//! events up to that revision have been sent.
//!
//! A watcher with `progress_notify` also receives the current revision after each compaction, so it never resumes at a
//! compacted revision.
//!
//! A stream first measures a response, and then reads it from the history in small parts. A client that stops reading
//! therefore uses almost no memory, however large its events are. If the history is freed in the middle of a response,
//! the whole stream fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::HeaderMap;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message as _;
use sidecar_consensus::Watcher;
use sidecar_etcd_api::etcdserverpb::watch_create_request::FilterType;
use sidecar_etcd_api::etcdserverpb::watch_request::RequestUnion;
use sidecar_etcd_api::etcdserverpb::watch_server::Watch;
use sidecar_etcd_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use sidecar_store::ReplicatedState;
use sidecar_store::access::{Access, AccessTable, Use};
use sidecar_store::keyspace::{Event, EventPosition, KeyRange, Keyspace, KeyspaceError};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::limits::connection_memory::{ConnectionMemory, Part};
use crate::protocol::calls::needs_leader;
use crate::protocol::errors::too_many_watches;
use crate::protocol::events::EncodedEvent;
use crate::protocol::watch_ids::WatchIds;
use crate::services::api::Api;
use crate::services::external::WATCHES_MAX;
use crate::services::parts::EncodedBody;
use crate::store::clients::Caller;
use crate::store::member::Member;

/// Maximum number of event bytes that are read from the history and sent at a time.
const PART_BYTES: usize = 16 * 1024;

/// Number of bytes that an event hidden by a filter counts towards the size of a batch. This limits how long a stream
/// locks the state.
const HIDDEN_EVENT_BYTES: usize = 256;

/// Size of the events in a response after which the next revision starts a new response. This equals etcd's size limit
/// for a request.
const EVENT_BYTES: usize = 1024 * 1024 + 512 * 1024;

/// Interval at which an idle watcher with `progress_notify` is told that it has missed nothing, as in etcd.
const PROGRESS_INTERVAL: Duration = Duration::from_mins(10);

/// Time between two checks whether there is still a leader.
const LEADER_INTERVAL: Duration = Duration::from_secs(1);

/// The watch id in responses that apply to no watcher, or to all watchers of the stream.
const NO_WATCHER: i64 = -1;

/// Signals that the stream has ended, because the client disconnected or was sent an error.
struct Disconnected;

#[tonic::async_trait]
impl Watch for Api {
    /// An empty placeholder, because [`EncodedBody`] supplies the real response body.
    type WatchStream = stream::Empty<Result<WatchResponse, Status>>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Result<Response<Self::WatchStream>, Status> {
        // Buffer only one part for a slow client. Its remaining events stay in the history.
        let (responses, receiver) = mpsc::channel(1);
        let needs_leader = needs_leader(request.metadata());
        let memory = self.1.as_ref().map(|client| &client.memory).or_else(|| request.extensions().get()).cloned();
        let stream = WatchStream {
            api: self.clone(),
            memory,
            member: self.0.clone(),
            caller: self.caller(request.metadata()).await?,
            judged: None,
            responses,
            watchers: BTreeMap::new(),
            ids: WatchIds::default(),
            lost_until: 0,
            compacted: self.0.read(Keyspace::compacted),
            changed: Arc::default(),
            progress: None,
            leader_checks: needs_leader.then(|| interval_at(Instant::now() + LEADER_INTERVAL, LEADER_INTERVAL)),
        };
        tokio::spawn(stream.run(request.into_inner()));
        let frames = ReceiverStream::new(receiver).map(Ok::<_, Status>);
        let mut response = Response::new(stream::empty());
        response.extensions_mut().insert(EncodedBody::new(Body::new(StreamBody::new(frames))));
        Ok(response)
    }
}

/// One stream with its watchers.
struct WatchStream {
    api: Api,
    /// The budget that the watches are charged to. `None` for the watches of locks and elections, whose memory is
    /// counted with their call instead.
    memory: Option<ConnectionMemory>,
    member: Arc<Member>,
    caller: Caller,
    /// The access table against which the permissions of all watchers were last checked.
    judged: Option<Arc<AccessTable>>,
    responses: mpsc::Sender<Frame<Bytes>>,
    watchers: BTreeMap<i64, Watched>,
    ids: WatchIds,
    /// End of the range of revisions that a restore skipped, as of the last time that `cancel_lost` checked the
    /// watchers.
    lost_until: i64,
    /// Revision of the last compaction for which progress notifications were sent.
    compacted: i64,
    /// Wakes the stream after a change of a watched key, and after a compaction.
    changed: Arc<Notify>,
    /// Timer for progress notifications. `None` until a watcher requests them.
    progress: Option<Interval>,
    /// Timer for leader checks, if the client wants an error while there is no leader. If `None`, the stream simply
    /// continues when there is a leader again.
    leader_checks: Option<Interval>,
}

struct Watched {
    watcher: Arc<Watcher>,
    /// The request that created the watcher, without its keys.
    options: WatchCreateRequest,
    /// True if no event has been sent to this watcher since the last round of progress notifications.
    is_quiet: bool,
    /// A permit for one of the limited number of watches that a client outside the group may have.
    _place: Option<OwnedSemaphorePermit>,
    _memory: Option<Part>,
}

impl WatchStream {
    async fn run(mut self, mut requests: Streaming<WatchRequest>) {
        let mut is_open = true;
        loop {
            let step = tokio::select! {
                request = requests.message(), if is_open => match request {
                    Ok(Some(request)) => self.handle(request).await,
                    // A client may end its requests and still read events.
                    Ok(None) => { is_open = false; Ok(()) }
                    Err(error) => Err(self.fail(&error).await),
                },
                () = self.changed.notified() => self.follow_change().await,
                () = tick(&mut self.progress) => self.report_progress().await,
                () = tick(&mut self.leader_checks) => match self.member.check_leader() {
                    Ok(()) => Ok(()),
                    Err(error) => Err(self.fail(&error).await),
                },
                () = self.responses.closed() => break,
                () = self.member.stopping.cancelled() => {
                    Err(self.fail(&Status::unavailable("etcdserver: server stopped")).await)
                }
            };
            if step.is_err() {
                break;
            }
        }
    }

    async fn handle(&mut self, request: WatchRequest) -> Result<(), Disconnected> {
        self.api.pace(&self.caller, &self.member.rates).await;
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request).await,
            Some(RequestUnion::CancelRequest(request)) => {
                let Some(watched) = self.watchers.remove(&request.watch_id) else { return Ok(()) };
                let revision = self.forget(&watched.watcher);
                self.send(revision, WatchResponse { watch_id: request.watch_id, canceled: true, ..<_>::default() })
                    .await
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                let revision = self.deliver().await?;
                // No answer while a watcher waits for a future revision.
                if self.watchers.values().all(|watched| watched.watcher.start <= revision + 1) {
                    self.send(revision, WatchResponse { watch_id: NO_WATCHER, ..<_>::default() }).await?;
                }
                Ok(())
            }
            None => Ok(()),
        }
    }

    async fn create(&mut self, mut request: WatchCreateRequest) -> Result<(), Disconnected> {
        let (key, end) = (std::mem::take(&mut request.key), std::mem::take(&mut request.range_end));
        let range = KeyRange::new(if key.is_empty() { vec![0] } else { key }, end);
        let refused = self.api.authorise(&self.caller, &reads(&range)).await.err();
        let place = self.api.1.as_ref().map(|client| client.watches.clone().try_acquire_owned());
        // Remove duplicates, because the client can repeat a filter any number of times.
        let filters = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
        request.filters = filters.into_iter().filter(|filter| request.filters.contains(filter)).collect();
        let too_many;
        let reason = if request.start_revision < 0 {
            Some("etcdserver: mvcc: required revision has been compacted")
        } else if refused.as_ref().is_some_and(|status| status.code() == Code::PermissionDenied) {
            Some("rpc error: code = PermissionDenied desc = etcdserver: permission denied")
        } else if refused.is_some() {
            Some("rpc error: code = Unavailable desc = etcdserver: no leader")
        } else if range.is_empty() {
            Some("mvcc: watcher range is empty")
        } else if request.watch_id != 0 && self.watchers.contains_key(&request.watch_id) {
            Some("mvcc: duplicate watch ID provided on the WatchStream")
        } else if matches!(place, Some(Err(_))) {
            too_many = format!("rpc error: code = ResourceExhausted desc = {}", too_many_watches(WATCHES_MAX));
            Some(&*too_many)
        } else {
            None
        };
        if let Some(reason) = reason {
            let revision = self.member.read(Keyspace::revision);
            let refusal = WatchResponse { watch_id: NO_WATCHER, created: true, canceled: true, ..<_>::default() };
            return self.send(revision, WatchResponse { cancel_reason: reason.to_owned(), ..refusal }).await;
        }
        let watch_id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        let memory = self.memory.as_ref().map(|memory| memory.watch(range.bytes()));
        let (start, stream) = (request.start_revision, self.changed.clone());
        let (revision, compacted, watcher) = self.member.update_watchers(|state, watchers| {
            let keyspace = state.keyspace();
            let revision = keyspace.revision();
            let watcher = Arc::new(Watcher::new(range, if start == 0 { revision + 1 } else { start }, stream));
            let lost = state.lost_revisions();
            let first = if lost.contains(&start) { lost.end } else { keyspace.compacted() };
            let is_compacted = start != 0 && start < first;
            if !is_compacted {
                watchers.add(watcher.clone());
                if watcher.start <= revision {
                    watcher.mark(watcher.start);
                }
            }
            (revision, is_compacted.then_some(first), watcher)
        });
        let created = WatchResponse { watch_id, created: true, ..<_>::default() };
        if let Some(compacted) = compacted {
            self.send(revision, created).await?;
            return self.cancel_compacted(watch_id, compacted).await;
        }
        if request.progress_notify && self.progress.is_none() {
            let mut interval = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
            interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
            self.progress = Some(interval);
        }
        // Record the watcher before anything can fail, because `drop` removes only these from the member's table.
        let place = place.and_then(Result::ok);
        self.watchers
            .insert(watch_id, Watched { watcher, options: request, is_quiet: true, _place: place, _memory: memory });
        self.send(revision, created).await
    }

    fn free_id(&mut self) -> i64 {
        self.ids.next(|id| self.watchers.contains_key(&id))
    }

    /// Removes a watcher from the table, and returns the current revision.
    fn forget(&self, watcher: &Arc<Watcher>) -> i64 {
        self.member.update_watchers(|state, watchers| {
            watchers.remove(watcher);
            state.keyspace().revision()
        })
    }

    /// Sends all pending events to the watchers. Returns the revision up to which all watchers are now up to date.
    async fn deliver(&mut self) -> Result<i64, Disconnected> {
        loop {
            let mut batch = self.read_batch();
            self.cancel_lost().await?;
            for (watch_id, reason) in batch.denied {
                if let Some(watched) = self.watchers.remove(&watch_id) {
                    let revision = self.forget(&watched.watcher);
                    let cancel_reason = format!("etcdserver: permission denied: {reason}");
                    let response = WatchResponse { watch_id, canceled: true, cancel_reason, ..<_>::default() };
                    self.send(revision, response).await?;
                }
            }
            for (watch_id, events) in batch.events {
                if !self.send_events(watch_id, events).await? {
                    batch.too_slow.push(watch_id);
                }
            }
            for watch_id in batch.too_slow {
                if let Some(watched) = self.watchers.remove(&watch_id) {
                    self.forget(&watched.watcher);
                    self.cancel_compacted(watch_id, self.member.read(Keyspace::compacted)).await?;
                }
            }
            if batch.is_complete {
                return Ok(batch.revision);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Cancels the watches that wait for revisions which a restore has skipped.
    async fn cancel_lost(&mut self) -> Result<(), Disconnected> {
        let lost = self.member.read_state(ReplicatedState::lost_revisions);
        if std::mem::replace(&mut self.lost_until, lost.end) == lost.end {
            return Ok(());
        }
        let ended: Vec<_> = self.watchers.extract_if(.., |_, watched| lost.contains(&watched.watcher.start)).collect();
        for (_, watched) in &ended {
            self.forget(&watched.watcher);
        }
        for (watch_id, _) in ended {
            self.cancel_compacted(watch_id, lost.end).await?;
        }
        Ok(())
    }

    /// Sends the events that `measure` selected for a watcher. Returns `false` if they were compacted before anything
    /// was sent.
    async fn send_events(&self, watch_id: i64, events: Events) -> Result<bool, Disconnected> {
        let Some(watched) = self.watchers.get(&watch_id) else { return Ok(true) };
        let Events { promised, mut next, responses } = events;
        let mut has_started = false;
        for (number, mut rest) in responses.iter().copied().enumerate() {
            let response = WatchResponse { watch_id, fragment: number + 1 < responses.len(), ..<_>::default() };
            let mut part = self.start_response(promised, response, rest);
            while rest > 0 {
                let bytes = rest.min(PART_BYTES);
                let room = self.room(bytes).await?;
                if self.member.read(|keyspace| watched.encode(keyspace, &mut next, &mut part, bytes)).is_err() {
                    drop(room);
                    let slow = "the client reads too slowly, and its events are compacted: watch again";
                    return if has_started { Err(self.fail(&Status::unavailable(slow)).await) } else { Ok(false) };
                }
                room.send(Frame::data(std::mem::take(&mut part).into()));
                (rest, has_started) = (rest - bytes, true);
            }
        }
        watched.watcher.sent();
        Ok(true)
    }

    /// Waits until the response channel has room for another part. A client outside the group also waits for its share
    /// of the bandwidth.
    async fn room(&self, bytes: usize) -> Result<mpsc::Permit<'_, Frame<Bytes>>, Disconnected> {
        let room = self.responses.reserve().await.map_err(|_| Disconnected)?;
        if let Some(client) = &self.api.1 {
            self.member.shares.reads.wait(&client.name).await;
        }
        self.api.count_read(bytes as u64);
        Ok(room)
    }

    /// Selects the next events of all watchers at one revision of the store, and computes their encoded size.
    fn read_batch(&mut self) -> Batch {
        self.member.read_state(|state| {
            let keyspace = state.keyspace();
            let revision = keyspace.revision();
            let mut batch = Batch { revision, is_complete: true, ..Batch::default() };
            if let (Some(caller), Some(table)) = (&self.caller, state.access())
                && !self.judged.as_ref().is_some_and(|judged| Arc::ptr_eq(judged, table))
            {
                self.judged = Some(table.clone());
                for (watch_id, Watched { watcher, .. }) in &self.watchers {
                    if let Err(refused) = state.judge(caller, &reads(&watcher.range)) {
                        batch.denied.push((*watch_id, state.explain(caller, refused)));
                    }
                }
                if !batch.denied.is_empty() {
                    batch.is_complete = false;
                    return batch;
                }
            }
            let mut bytes = 0;
            for (watch_id, watched) in &mut self.watchers {
                let Some(from) = watched.watcher.take_unread() else { continue };
                let Ok((events, rest)) = watched.measure(keyspace, from, &mut bytes) else {
                    batch.too_slow.push(*watch_id);
                    continue;
                };
                if let Some(next) = rest {
                    watched.watcher.mark(next);
                    batch.is_complete = false;
                }
                if let Some(events) = events {
                    watched.is_quiet = false;
                    batch.events.push((*watch_id, events));
                } else {
                    watched.watcher.sent();
                }
            }
            batch
        })
    }

    async fn follow_change(&mut self) -> Result<(), Disconnected> {
        if self.progress.is_some() {
            let compacted = self.member.read(Keyspace::compacted);
            if std::mem::replace(&mut self.compacted, compacted) != compacted {
                // Notify every watcher, because even one that has just had an event could otherwise resume before the
                // compaction.
                self.watchers.values_mut().for_each(|watched| watched.is_quiet = true);
                return self.report_progress().await;
            }
        }
        self.deliver().await.map(drop)
    }

    async fn report_progress(&mut self) -> Result<(), Disconnected> {
        let revision = self.deliver().await?;
        let mut quiet = Vec::new();
        for (watch_id, watched) in &mut self.watchers {
            let is_current = watched.watcher.start <= revision + 1;
            if std::mem::replace(&mut watched.is_quiet, true) && watched.options.progress_notify && is_current {
                quiet.push(*watch_id);
            }
        }
        for watch_id in quiet {
            self.send(revision, WatchResponse { watch_id, ..WatchResponse::default() }).await?;
        }
        Ok(())
    }

    /// Cancels a watch whose next events are compacted. Clients start again from `compact_revision`.
    async fn cancel_compacted(&self, watch_id: i64, compact_revision: i64) -> Result<(), Disconnected> {
        self.send(0, WatchResponse { watch_id, canceled: true, compact_revision, ..WatchResponse::default() }).await
    }

    async fn send(&self, revision: i64, response: WatchResponse) -> Result<(), Disconnected> {
        let frame = Frame::data(self.start_response(revision, response, 0).into());
        self.responses.send(frame).await.map_err(|_| Disconnected)
    }

    /// Encodes the start of a gRPC message, up to its events. `event_bytes` is the size of the events that follow.
    fn start_response(&self, revision: i64, response: WatchResponse, event_bytes: usize) -> Vec<u8> {
        let response = WatchResponse { header: Some(self.member.header(revision)), ..response }.encode_to_vec();
        let length = u32::try_from(response.len() + event_bytes).expect("`measure` splits larger responses");
        [&[0], &length.to_be_bytes()[..], &response].concat()
    }

    /// Ends the stream with an error.
    async fn fail(&self, error: &Status) -> Disconnected {
        let mut trailers = HeaderMap::new();
        // If the trailers cannot be built, the client still sees an error, because the stream ends without them.
        if error.add_header(&mut trailers).is_ok() {
            let _ = self.responses.send(Frame::trailers(trailers)).await;
        }
        Disconnected
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.member.update_watchers(|_, watchers| {
            self.watchers.values().for_each(|watched| watchers.remove(&watched.watcher));
        });
    }
}

/// Events for the watchers of a stream.
#[derive(Default)]
struct Batch {
    revision: i64,
    /// Whether this batch brings all watchers up to date with `revision`.
    is_complete: bool,
    /// The events to send, each with the id of their watcher.
    events: Vec<(i64, Events)>,
    /// Watchers of keys that the caller may no longer read, with the reason.
    denied: Vec<(i64, String)>,
    /// Ids of the watchers whose next events have been compacted.
    too_slow: Vec<i64>,
}

/// The next events of a watcher, which are still in the history.
struct Events {
    /// Revision to put in the response headers. These events bring the watcher up to date with that revision.
    promised: i64,
    next: Cursor,
    /// Size of the events in each response. All but the last one are fragments.
    responses: Vec<usize>,
}

/// A byte position in a watcher's encoded events.
struct Cursor {
    event: EventPosition,
    /// Number of bytes of `event` that have already been encoded.
    offset: usize,
}

impl Watched {
    /// Selects the events from revision `from` on, and adds their encoded size to `bytes` until that reaches
    /// `EVENT_BYTES`. Returns the events, and the revision to continue from if more remain. The events of one revision
    /// are split only into fragments.
    fn measure(
        &self,
        keyspace: &Keyspace,
        from: i64,
        bytes: &mut usize,
    ) -> Result<(Option<Events>, Option<i64>), KeyspaceError> {
        // A gRPC message's length has 32 bits, and some clients read it as a signed number.
        let response_max = if self.options.fragment { EVENT_BYTES } else { i32::MAX as usize / 2 };
        let (mut first, mut responses, mut last, mut rest) = (None, Vec::new(), 0, None);
        for event in keyspace.events(&self.watcher.range, from)? {
            let size = EncodedEvent::new(&event, self.options.prev_kv).len();
            let is_full =
                *bytes >= EVENT_BYTES || responses.last().is_some_and(|response| response + size > EVENT_BYTES);
            if event.revision() != last && is_full {
                rest = Some(event.revision());
                break;
            }
            last = event.revision();
            if self.hides(&event) {
                *bytes += HIDDEN_EVENT_BYTES;
                continue;
            }
            first.get_or_insert(event.position());
            *bytes += size;
            match responses.last_mut() {
                Some(response) if *response + size <= response_max => *response += size,
                _ => responses.push(size),
            }
        }
        let promised = rest.map_or(keyspace.revision(), |next| next - 1);
        Ok((first.map(|event| Events { promised, next: Cursor { event, offset: 0 }, responses }), rest))
    }

    /// Appends the next `bytes` bytes of the encoded events to `out`, and advances the cursor `next`.
    fn encode(
        &self,
        keyspace: &Keyspace,
        next: &mut Cursor,
        out: &mut Vec<u8>,
        bytes: usize,
    ) -> Result<(), KeyspaceError> {
        let end = out.len() + bytes;
        out.reserve_exact(bytes);
        for event in keyspace.events_at(&self.watcher.range, next.event)?.filter(|event| !self.hides(event)) {
            let start = out.len();
            EncodedEvent::new(&event, self.options.prev_kv).write(next.offset, out, end);
            if out.len() == end {
                *next = Cursor { event: event.position(), offset: next.offset + end - start };
                return Ok(());
            }
            next.offset = 0;
        }
        Err(KeyspaceError::Compacted)
    }

    fn hides(&self, event: &Event<'_>) -> bool {
        let filter = if event.is_deletion() { FilterType::Nodelete } else { FilterType::Noput };
        self.options.filters.contains(&i32::from(filter))
    }
}

fn reads(range: &KeyRange) -> [Use; 1] {
    [Use::Keys { access: Access::Read, range: range.clone() }]
}

async fn tick(interval: &mut Option<Interval>) {
    match interval {
        Some(interval) => drop(interval.tick().await),
        None => std::future::pending().await,
    }
}

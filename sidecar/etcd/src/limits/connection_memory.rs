//! A memory budget for a set of connections: either those from outside the group, or those from the pod. When the
//! budget is exhausted, a connection is closed to make room.
//!
//! - Messages use memory while they are in flight, which a client can prolong by sending a request in parts or by not
//!   reading a response. The connection whose message has the largest product of size and age is closed.
//! - Connections, calls and watches use memory while they are open, which can be for days. The hotkey that uses the
//!   most of this memory loses its largest connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;

/// Maximum total size of all in-flight messages, in bytes. It lets 256 miners each send or receive 64 KiB at once.
const MESSAGE_BYTES_MAX: usize = 24 * 1024 * 1024;

/// Maximum total memory of all open connections, calls and watches, in bytes. It lets 256 miners each have a connection
/// with six calls.
const OPEN_BYTES_MAX: usize = 40 * 1024 * 1024;

/// Estimated memory of a connection with its TLS and HTTP/2 buffers, in bytes.
const CONNECTION_BYTES: usize = 48 * 1024;
/// Estimated memory of an open call, in bytes.
const CALL_BYTES: usize = 16 * 1024;
/// Estimated memory of a watch without its keys, in bytes.
const WATCH_BYTES: usize = 512;

/// Estimated memory of a queued request without its content.
const QUEUED_BYTES: usize = 256;

/// Size of the prefix of a gRPC message (a compression flag and the length), in bytes.
const PREFIX_BYTES: usize = 5;

/// The memory budget that a set of connections shares.
#[derive(Debug)]
pub(crate) struct Memory {
    messages: Arc<Mutex<Pool>>,
    open: Arc<Mutex<Pool>>,
}

impl Default for Memory {
    fn default() -> Self {
        let pool = |max, choose| {
            Arc::new(Mutex::new(Pool {
                max,
                choose,
                bytes: 0,
                next_id: 0,
                parts: BTreeMap::new(),
                freed: Arc::default(),
            }))
        };
        Self { messages: pool(MESSAGE_BYTES_MAX, slowest), open: pool(OPEN_BYTES_MAX, |parts| largest(parts.values())) }
    }
}

impl Memory {
    /// Returns the estimated memory of all open connections, calls and watches, in bytes.
    pub(crate) fn open_bytes(&self) -> usize {
        self.open.lock().bytes
    }

    /// Waits until all in-flight messages together use at most `bytes_max`. If the messages older than `time` use more
    /// than half of `bytes_max`, closes the connection with the largest share of them. Only one task may wait at a
    /// time.
    pub(crate) async fn until_sent(&self, bytes_max: usize, time: Duration) {
        loop {
            let freed = {
                let pool = &mut *self.messages.lock();
                if pool.bytes <= bytes_max {
                    return;
                }
                // The oldest parts come first.
                let late = pool.parts.values().take_while(|used| used.since.elapsed() >= time);
                if late.clone().map(|used| used.bytes).sum::<usize>() > bytes_max / 2
                    && let Some(owner) = largest(late)
                {
                    pool.close(&owner);
                }
                pool.freed.clone()
            };
            // Parts can become overdue while nothing is freed, so also check periodically.
            let _ = timeout(time / 10, freed.notified()).await;
        }
    }
}

/// A handle that charges one connection's memory to the shared budget.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionMemory {
    memory: Arc<Memory>,
    owner: Arc<Owner>,
    _connection: Arc<Part>,
}

impl ConnectionMemory {
    /// Charges a new connection to the budget. `close` is cancelled if the connection must be closed to free memory.
    pub(crate) fn new(memory: Arc<Memory>, hotkey: Arc<str>, close: CancellationToken) -> Self {
        let owner = Arc::new(Owner { hotkey, close });
        let connection = Arc::new(Part::new(&memory.open, &owner, CONNECTION_BYTES));
        Self { memory, owner, _connection: connection }
    }

    pub(crate) fn call(&self) -> Part {
        Part::new(&self.memory.open, &self.owner, CALL_BYTES)
    }

    /// Accounts for the memory of a watch. Its key names count twice, because the table of watchers holds a second
    /// copy.
    pub(crate) fn watch(&self, name_bytes: usize) -> Part {
        Part::new(&self.memory.open, &self.owner, WATCH_BYTES + 2 * name_bytes)
    }

    /// Charges a request body to the budget as it arrives. The memory is released when the body and the returned `Part`
    /// have been dropped.
    pub(crate) fn request(&self, body: Body) -> (Body, Arc<Part>) {
        let part = Arc::new(Part::new(&self.memory.messages, &self.owner, 0));
        let growing = part.clone();
        let body = body.map_frame(move |frame| {
            growing.grow(frame.data_ref().map_or(0, Bytes::len));
            frame
        });
        (Body::new(body), part)
    }

    /// Reads a stream of requests ahead of the service, and charges each request to the budget until the service takes
    /// it. Otherwise the requests would wait in the HTTP/2 window, whose memory is not counted.
    pub(crate) fn stream(&self, body: Body) -> Body {
        let (queue, mut requests) = mpsc::unbounded_channel();
        let buffers = Arc::new(Part::new(&self.memory.open, &self.owner, 0));
        tokio::spawn(self.clone().read_ahead(body, queue, buffers.clone()));
        Body::new(StreamBody::new(futures::stream::poll_fn(move |context| {
            let _ = &buffers;
            requests.poll_recv(context).map_ok(|(message, _counted)| Frame::data(message))
        })))
    }

    async fn read_ahead(self, mut body: Body, queue: mpsc::UnboundedSender<Queued>, buffers: Arc<Part>) {
        let counted = |message: BytesMut| {
            let part = Part::new(&self.memory.messages, &self.owner, QUEUED_BYTES + message.len());
            Ok((message.freeze(), part))
        };
        let (mut buffer, mut largest) = (BytesMut::new(), 0);
        let last = loop {
            let frame = tokio::select! {
                frame = body.frame() => frame,
                () = queue.closed() => return,
            };
            match frame {
                Some(Ok(frame)) => buffer.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data)),
                Some(Err(error)) => break Err(error),
                None if buffer.is_empty() => return,
                // The decoder reports the incomplete message.
                None => break counted(buffer),
            }
            // Charge any growth twice, because neither this buffer nor the decoder's buffer ever shrinks.
            buffers.grow(2 * buffer.len().saturating_sub(largest));
            largest = largest.max(buffer.len());
            while let Some(bytes) = first_message_bytes(&buffer) {
                let _ = queue.send(counted(buffer.split_to(bytes)));
            }
        };
        let _ = queue.send(last);
    }

    /// Charges each frame of a response to the budget until the connection has sent it. `call` remains charged until
    /// all frames have been sent.
    pub(crate) fn response(self, body: Body, call: Part) -> Body {
        let call = Arc::new(call);
        Body::new(body.map_frame(move |frame| {
            frame.map_data(|data| {
                let part = Part::new(&self.memory.messages, &self.owner, data.len());
                Bytes::from_owner(CountedFrame { data, _part: part, _call: call.clone() })
            })
        }))
    }
}

type Queued = Result<(Bytes, Part), Status>;

/// Size of the first message in a buffer, if it is complete.
fn first_message_bytes(buffer: &[u8]) -> Option<usize> {
    let bytes = PREFIX_BYTES + buffer.get(1..PREFIX_BYTES)?.get_u32() as usize;
    (bytes <= buffer.len()).then_some(bytes)
}

struct CountedFrame {
    data: Bytes,
    _part: Part,
    _call: Arc<Part>,
}

impl AsRef<[u8]> for CountedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// The connection that memory is charged to.
#[derive(Debug)]
struct Owner {
    hotkey: Arc<str>,
    close: CancellationToken,
}

#[derive(Debug)]
struct Pool {
    max: usize,
    /// Chooses the connection to close when the pool exceeds `max`.
    choose: fn(&Parts) -> Option<Arc<Owner>>,
    bytes: usize,
    next_id: u64,
    parts: Parts,
    /// Notified when `bytes` falls.
    freed: Arc<Notify>,
}

impl Pool {
    fn close(&mut self, owner: &Arc<Owner>) {
        tracing::debug!(client = %owner.hotkey, "closed a connection to the store to free memory");
        owner.close.cancel();
        let freed = self.parts.extract_if(.., |_, used| Arc::ptr_eq(&used.owner, owner));
        self.bytes -= freed.map(|(_, used)| used.bytes).sum::<usize>();
        self.freed.notify_one();
    }
}

type Parts = BTreeMap<u64, Used>;

#[derive(Debug)]
struct Used {
    bytes: usize,
    since: Instant,
    owner: Arc<Owner>,
}

fn slowest(parts: &Parts) -> Option<Arc<Owner>> {
    let now = Instant::now();
    let weight = |used: &&Used| used.bytes as u128 * (1 + now.duration_since(used.since).as_millis());
    parts.values().max_by_key(weight).map(|used| used.owner.clone())
}

fn largest<'a>(parts: impl Iterator<Item = &'a Used> + Clone) -> Option<Arc<Owner>> {
    let mut of_hotkeys = BTreeMap::<&str, usize>::new();
    let mut of_connections = BTreeMap::<*const Owner, usize>::new();
    for Used { bytes, owner, .. } in parts.clone() {
        *of_hotkeys.entry(&owner.hotkey).or_default() += bytes;
        *of_connections.entry(Arc::as_ptr(owner)).or_default() += bytes;
    }
    let size = |owner: &&Arc<Owner>| (of_hotkeys[&*owner.hotkey], of_connections[&Arc::as_ptr(owner)]);
    parts.map(|used| &used.owner).max_by_key(size).cloned()
}

/// An amount of memory that is charged to the budget until this value is dropped or its connection is closed.
#[derive(Debug)]
pub(crate) struct Part {
    pool: Arc<Mutex<Pool>>,
    id: u64,
}

impl Part {
    fn new(pool: &Arc<Mutex<Pool>>, owner: &Arc<Owner>, bytes: usize) -> Self {
        let mut locked = pool.lock();
        let id = locked.next_id;
        locked.next_id += 1;
        locked.parts.insert(id, Used { bytes: 0, since: Instant::now(), owner: owner.clone() });
        drop(locked);

        let part = Self { pool: pool.clone(), id };
        part.grow(bytes);
        part
    }

    pub(crate) fn grow(&self, bytes: usize) {
        let pool = &mut *self.pool.lock();
        let Some(used) = pool.parts.get_mut(&self.id) else { return };
        used.bytes += bytes;
        pool.bytes += bytes;
        while pool.bytes > pool.max
            && let Some(owner) = (pool.choose)(&pool.parts)
        {
            pool.close(&owner);
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let pool = &mut *self.pool.lock();
        pool.bytes -= pool.parts.remove(&self.id).map_or(0, |used| used.bytes);
        pool.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    fn connections<const N: usize>(hotkeys: [&str; N]) -> [ConnectionMemory; N] {
        let memory = Arc::new(Memory::default());
        hotkeys.map(|hotkey| ConnectionMemory::new(memory.clone(), hotkey.into(), CancellationToken::new()))
    }

    fn is_closed(connection: &ConnectionMemory) -> bool {
        connection.owner.close.is_cancelled()
    }

    #[tokio::test(start_paused = true)]
    async fn large_and_old_message_makes_room() {
        let all = connections(["small", "old", "new"]);
        let body = |bytes| Body::new(Full::new(Bytes::from(vec![0; bytes])));
        let (request, waiting) = all[0].request(body(1000));
        request.collect().await.unwrap();
        let respond = async |connection: &ConnectionMemory| {
            tokio::time::advance(Duration::from_secs(1)).await;
            connection.clone().response(body(MESSAGE_BYTES_MAX / 2), connection.call()).frame().await
        };
        drop(respond(&all[2]).await);
        let old = respond(&all[1]).await;
        assert_eq!(all.each_ref().map(is_closed), [false; 3]);
        let new = respond(&all[2]).await;
        assert_eq!(all.each_ref().map(is_closed), [false, true, false]);
        drop((waiting, old, new));
        assert_eq!(all[0].memory.messages.lock().bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_of_a_stream_count_until_they_are_taken() {
        let [connection] = connections(["pod"]);
        let message = [&[0, 0, 0, 1, 0], &[7; 256][..]].concat();
        let sent = |count| {
            let frames: Vec<_> = message.repeat(count).chunks(1000).map(Bytes::copy_from_slice).collect();
            let frames = frames.into_iter().map(|data| Ok::<_, Status>(Frame::data(data)));
            connection.stream(Body::new(StreamBody::new(futures::stream::iter(frames))))
        };
        assert_eq!(sent(100).collect().await.unwrap().to_bytes(), message.repeat(100));
        assert_eq!((connection.memory.messages.lock().bytes, is_closed(&connection)), (0, false));

        let _unread = sent(MESSAGE_BYTES_MAX / 512);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(is_closed(&connection));
    }

    #[test]
    fn hotkey_with_the_most_open_memory_makes_room() {
        let all = connections(["one", "other", "other"]);
        let _first = [all[0].watch(OPEN_BYTES_MAX / 5), all[1].watch(OPEN_BYTES_MAX / 6)];
        assert_eq!(all.each_ref().map(is_closed), [false; 3]);
        let _last = all[2].watch(OPEN_BYTES_MAX / 7);
        assert_eq!(all.each_ref().map(is_closed), [false, true, false]);
    }
}

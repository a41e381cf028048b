//! Memory for messages that are on their way from or to clients outside the group.
//!
//! A client can send a request in parts, or not take a response. If the memory is full, the connection is closed that has kept its
//! part for the longest time. So clients that are too slow make room for the others.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Size of all messages together, in bytes. The container of a sidecar has 256 MiB by default, and a store needs half of them.
const BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Memory(Mutex<Used>);

#[derive(Debug, Default)]
struct Used {
    next_id: u64,
    bytes: usize,
    /// Size of each part with its connection, the oldest one first.
    parts: BTreeMap<u64, (usize, CancellationToken)>,
}

impl Used {
    fn free(&mut self, id: u64) -> Option<CancellationToken> {
        let (bytes, connection) = self.parts.remove(&id)?;
        self.bytes -= bytes;
        Some(connection)
    }
}

/// A part of the memory, until this value is dropped.
#[derive(Debug)]
struct Part {
    memory: Arc<Memory>,
    id: u64,
}

impl Part {
    fn new(memory: &Arc<Memory>, bytes: usize, connection: &CancellationToken) -> Self {
        let mut used = memory.0.lock();
        while used.bytes + bytes > BYTES_MAX
            && let Some(oldest) = used.parts.keys().next().copied()
            && let Some(connection) = used.free(oldest)
        {
            tracing::debug!("closed the slowest connection from outside the group");
            connection.cancel();
        }
        let id = used.next_id;
        used.next_id += 1;
        used.bytes += bytes;
        used.parts.insert(id, (bytes, connection.clone()));
        Self { memory: memory.clone(), id }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.memory.0.lock().free(self.id);
    }
}

/// The body of a request or response, whose parts need memory.
pub(crate) struct Counted<B> {
    body: B,
    /// Whether all parts stay in memory until the end of the body. Otherwise, each one is gone when the next one is needed.
    is_collected: bool,
    parts: Vec<Part>,
    memory: Arc<Memory>,
    connection: CancellationToken,
}

impl<B> Counted<B> {
    pub(crate) fn new(body: B, is_collected: bool, memory: Arc<Memory>, connection: CancellationToken) -> Self {
        Self { body, is_collected, parts: Vec::new(), memory, connection }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Counted<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if !self.is_collected {
            self.parts.clear();
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            let part = Part::new(&self.memory, data.len(), &self.connection);
            self.parts.push(part);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_with_the_oldest_part_makes_room() {
        let (memory, connections) = (Arc::new(Memory::default()), [(); 3].map(|()| CancellationToken::new()));
        let part = |connection: usize, bytes| Part::new(&memory, bytes, &connections[connection]);
        let closed = || connections.each_ref().map(CancellationToken::is_cancelled);
        let taken = part(0, BYTES_MAX);
        drop(taken);
        let held = [part(0, BYTES_MAX / 2), part(1, BYTES_MAX / 2)];
        assert_eq!(closed(), [false; 3]);
        let last = part(2, 1);
        assert_eq!(closed(), [true, false, false]);
        drop((held, last));
        assert_eq!(memory.0.lock().bytes, 0);
    }
}

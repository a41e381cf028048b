//! Memory for the large messages of the clients in this pod. Calls with such messages wait for each other, so any number of them is
//! possible, and small ones never wait.
//!
//! Clients outside the group can be hostile, so `remote_memory` closes their connections instead.

use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::body::Body;
use tonic::{Request, Status};

/// Size from which on a message is large, and unit of the memory.
const UNIT_BYTES: u64 = 64 * 1024;

/// Memory for all large messages together: 8 MiB. Each one needs it several times, for example to encode it.
const UNITS: u32 = 128;

/// Maximum size of the keys and values that a transaction returns.
pub(crate) const OUTPUT_BYTES_MAX: u64 = UNITS as u64 * UNIT_BYTES;

/// Time that a response waits for memory. Clients have a time limit of their own.
const PATIENCE: Duration = Duration::from_secs(10);

/// The memory of all calls.
#[derive(Debug)]
pub(crate) struct Room(Arc<Semaphore>);

impl Default for Room {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(UNITS as usize)))
    }
}

/// The memory of one call. Clones belong to the same call.
#[derive(Debug, Clone, Default)]
pub(crate) struct Place(Arc<Mutex<Option<OwnedSemaphorePermit>>>);

/// Whether a message needs memory of the [`Room`].
pub(crate) fn is_large(bytes: u64) -> bool {
    bytes >= UNIT_BYTES
}

fn units(bytes: u64) -> u32 {
    u32::try_from(bytes / UNIT_BYTES).unwrap_or(UNITS).min(UNITS)
}

/// Size of the message that begins with a frame. Its length follows after one byte.
fn message_bytes<E>(first: &Result<Frame<bytes::Bytes>, E>) -> u64 {
    let data = first.as_ref().ok().and_then(Frame::data_ref);
    let length = data.and_then(|data| data.get(1..)?.first_chunk());
    length.map_or(0, |length| u32::from_be_bytes(*length).into())
}

impl Room {
    /// Lets a large request wait for memory before its message is read.
    pub(crate) fn request(&self, body: Body, place: Place) -> Body {
        let room = Some((self.0.clone(), place));
        Body::new(StreamBody::new(stream::unfold((body, room), |(mut body, room)| async {
            let frame = body.frame().await?;
            if let Some((room, place)) = room
                && let units @ 1.. = units(message_bytes(&frame))
            {
                *place.0.lock() = room.acquire_many_owned(units).await.ok();
            }
            Some((frame, (body, None)))
        })))
    }

    /// Waits for the memory of a response. The memory of the request is free then, because a call that waits while it has some could
    /// wait for another one that does the same.
    pub(crate) async fn response(&self, place: &Place, bytes: u64) -> Result<(), Status> {
        if let units @ 1.. = units(bytes) {
            place.0.lock().take();
            let permit = timeout(PATIENCE, self.0.clone().acquire_many_owned(units)).await;
            let permit = permit.ok().and_then(Result::ok);
            *place.0.lock() = Some(permit.ok_or_else(|| Status::resource_exhausted("etcdserver: too many requests"))?);
        }
        Ok(())
    }
}

impl Place {
    /// The memory of the call with this request.
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// Keeps the memory until the end of a response.
    pub(crate) fn keep(self, body: Body) -> Body {
        if self.0.lock().is_none() {
            return body;
        }
        Body::new(body.map_frame(move |frame| {
            let _ = &self;
            frame
        }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::FutureExt as _;
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn large_messages_wait_for_each_other_and_small_ones_never_wait() {
        let (room, places) = (Room::default(), [(); 3].map(|()| Place::default()));
        let message = |length: u32| Bytes::from([&[0], &length.to_be_bytes()[..], &[7; 9]].concat());
        let read = |length, place: &Place| {
            room.request(Body::new(Full::new(message(length))), place.clone()).collect().now_or_never().is_some()
        };
        let half = UNITS / 2 * 64 * 1024;
        assert_eq!([read(half, &places[0]), read(half, &places[1]), read(half, &places[2])], [true, true, false]);
        assert!(read(1000, &places[2]));
        let [one, other, last] = places;
        let response = one.keep(Body::new(Full::new(message(0))));
        assert!(!read(half, &last));
        drop(response);
        assert!(read(half, &last));
        let whole = room.response(&last, u64::MAX);
        assert!(whole.now_or_never().is_none(), "the other request has memory");
        drop(other);
        room.response(&last, u64::MAX).await.unwrap();
    }
}

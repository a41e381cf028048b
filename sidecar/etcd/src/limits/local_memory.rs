//! Memory for the large messages of the clients in this pod. Calls with such messages wait for each other, so any number of them is
//! possible, and small ones never wait.
//!
//! Clients outside the group can be hostile, so `connection_memory` closes their connections instead.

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
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory of all calls.
#[derive(Debug)]
pub(crate) struct MemoryBudget(Arc<Semaphore>);

impl Default for MemoryBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(UNITS as usize)))
    }
}

/// The memory of one call. Clones belong to the same call.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reservation(Arc<Mutex<Option<OwnedSemaphorePermit>>>);

/// Whether a message needs memory of the [`MemoryBudget`].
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

impl MemoryBudget {
    /// Lets a large request wait for memory before its message is read.
    pub(crate) fn request(&self, body: Body, reservation: Reservation) -> Body {
        let budget = Some((self.0.clone(), reservation));
        Body::new(StreamBody::new(stream::unfold((body, budget), |(mut body, budget)| async {
            let frame = body.frame().await?;
            if let Some((budget, reservation)) = budget
                && let units @ 1.. = units(message_bytes(&frame))
            {
                *reservation.0.lock() = budget.acquire_many_owned(units).await.ok();
            }
            Some((frame, (body, None)))
        })))
    }

    /// Waits for the memory of a response. The memory of the request is free then, because a call that waits while it has some could
    /// wait for another one that does the same.
    pub(crate) async fn response(&self, reservation: &Reservation, bytes: u64) -> Result<(), Status> {
        if let units @ 1.. = units(bytes) {
            reservation.0.lock().take();
            let permit = timeout(WAIT_TIMEOUT, self.0.clone().acquire_many_owned(units)).await;
            let permit = permit.ok().and_then(Result::ok);
            *reservation.0.lock() =
                Some(permit.ok_or_else(|| Status::resource_exhausted("etcdserver: too many requests"))?);
        }
        Ok(())
    }
}

impl Reservation {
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
        let (budget, reservations) = (MemoryBudget::default(), [(); 3].map(|()| Reservation::default()));
        let message = |length: u32| Bytes::from([&[0], &length.to_be_bytes()[..], &[7; 9]].concat());
        let read = |length, reservation: &Reservation| {
            budget
                .request(Body::new(Full::new(message(length))), reservation.clone())
                .collect()
                .now_or_never()
                .is_some()
        };
        let half = UNITS / 2 * 64 * 1024;
        assert_eq!(
            [read(half, &reservations[0]), read(half, &reservations[1]), read(half, &reservations[2])],
            [true, true, false]
        );
        assert!(read(1000, &reservations[2]));
        let [one, other, last] = reservations;
        let response = one.keep(Body::new(Full::new(message(0))));
        assert!(!read(half, &last));
        drop(response);
        assert!(read(half, &last));
        let whole = budget.response(&last, u64::MAX);
        assert!(whole.now_or_never().is_none(), "the other request has memory");
        drop(other);
        budget.response(&last, u64::MAX).await.unwrap();
    }
}

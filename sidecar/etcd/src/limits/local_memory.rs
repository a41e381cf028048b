//! A memory budget for large messages of the clients in this pod. Calls with large messages queue for the budget,
//! because decoding, executing and encoding a message takes several times its size.
//!
//! `pod_memory` limits the total of all messages. Clients outside the group can be hostile, so they use only
//! `connection_memory`.

use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use sidecar_consensus::RequestError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::body::Body;
use tonic::{Request, Status};

use crate::protocol::errors::{failure, with_data};
use crate::protocol::listener::WAITING_REQUESTS_MAX;

/// Size at which a message counts as large, and the unit in which memory is reserved.
const UNIT_BYTES: u64 = 64 * 1024;

/// Size of the budget for all large messages, in units of `UNIT_BYTES`: 8 MiB. The real memory use is several times
/// higher, because messages are copied, for example during encoding.
const UNITS: u32 = 128;

/// Maximum size of the keys and values that a transaction returns.
pub(crate) const OUTPUT_BYTES_MAX: u64 = UNITS as u64 * UNIT_BYTES;

/// Maximum time that a response waits for memory. Clients also have their own time limit.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory budget that all local calls share for their large messages.
#[derive(Debug, Clone)]
pub(crate) struct MemoryBudget {
    units: Arc<Semaphore>,
    /// Limits the number of requests that wait for memory.
    places: Arc<Semaphore>,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        let [units, places] = [UNITS, WAITING_REQUESTS_MAX].map(|permits| Arc::new(Semaphore::new(permits as usize)));
        Self { units, places }
    }
}

/// The memory that one call has reserved from the budget. Clones share the reservation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reservation(Arc<Mutex<Option<OwnedSemaphorePermit>>>);

/// Whether a message needs memory of the [`MemoryBudget`].
pub(crate) fn is_large(bytes: u64) -> bool {
    bytes >= UNIT_BYTES
}

fn units(bytes: u64) -> u32 {
    u32::try_from(bytes / UNIT_BYTES).unwrap_or(UNITS).min(UNITS)
}

impl MemoryBudget {
    /// Wraps a request body, so that a large request waits for memory before its message is read. The body returns an
    /// error if too many requests are already waiting.
    pub(crate) fn request(&self, body: Body, reservation: Reservation) -> Body {
        let start = Some((self.clone(), reservation, Vec::new()));
        Body::new(StreamBody::new(stream::unfold((body, start), |(mut body, mut start)| async {
            let mut frame = body.frame().await?;
            if let (Some((budget, reservation, prefix)), Ok(Some(data))) =
                (&mut start, frame.as_ref().map(Frame::data_ref))
            {
                // A message begins with a flag and its length, which can arrive in several frames.
                prefix.extend(data.iter().take(5 - prefix.len()));
                if let [_, a, b, c, d] = prefix[..] {
                    frame = budget.wait(reservation, u32::from_be_bytes([a, b, c, d]).into()).await.and(frame);
                    start = None;
                }
            }
            Some((frame, (body, start)))
        })))
    }

    async fn wait(&self, reservation: &Reservation, request_bytes: u64) -> Result<(), Status> {
        if let units @ 1.. = units(request_bytes) {
            let reason = || {
                format!("{WAITING_REQUESTS_MAX} large requests of this pod are waiting: send fewer at the same time")
            };
            let refuse = |_| with_data(failure(RequestError::TooManyRequests), "reason", &reason());
            let _place = self.places.try_acquire().map_err(refuse)?;
            *reservation.0.lock() = self.units.clone().acquire_many_owned(units).await.ok();
        }
        Ok(())
    }

    /// Waits for memory for a response. The request's memory is released first, because two calls that each held memory
    /// while waiting could deadlock.
    pub(crate) async fn response(&self, reservation: &Reservation, bytes: u64) -> Result<(), Status> {
        if let units @ 1.. = units(bytes) {
            reservation.0.lock().take();
            let permit = timeout(WAIT_TIMEOUT, self.units.clone().acquire_many_owned(units)).await;
            let permit = permit.ok().and_then(Result::ok);
            *reservation.0.lock() =
                Some(permit.ok_or_else(|| Status::resource_exhausted("etcdserver: too many requests"))?);
        }
        Ok(())
    }
}

impl Reservation {
    /// Returns the reservation of the call that a request belongs to.
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// Wraps a response body, so that the memory stays reserved until the body is dropped.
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

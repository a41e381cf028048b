//! Limits the memory that request and response bodies use.
//!
//! A signature covers the body, so the sidecar must read a body before it knows the sender. To limit abuse, a body is
//! only charged for the bytes that have arrived, clients must send at a minimum rate, and each IP address can only use
//! a share of the memory. Large responses are charged until the client has read them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use http::{HeaderMap, header};
use tokio::time::Instant;

use super::budget::{Budget, Reserved};
use super::client::Origin;

/// Maximum memory for all HTTP bodies in the process, excluding the first bytes of each body, which are exempt.
pub(crate) const MEMORY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Size limits of a body.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BodyLimits {
    pub(crate) bytes_max: usize,
    /// Bytes that are exempt from the memory budget, so that small bodies are always accepted. The connection limit
    /// bounds their total.
    pub(crate) free_bytes: usize,
}

/// Grace period before a client must start sending its body at the minimum rate.
const START: Duration = Duration::from_secs(5);

/// Minimum rate at which a client must send a request body. An 8 MiB body may take at most 37 seconds.
const BYTES_PER_S_MIN: u32 = 256 * 1024;

/// Reason why a body was not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyProblem {
    TooLarge,
    /// The memory budget for bodies is exhausted.
    NoMemory,
    /// The client sent too slowly.
    Timeout,
    /// The client closed the connection.
    Closed,
}

/// Reads a body into memory. The memory is charged to `origins` until the last copy of the returned bytes is dropped.
pub(crate) async fn read<D: Buf, E>(
    memory: &Arc<Budget>,
    (headers, body): (&HeaderMap, impl Stream<Item = Result<D, E>>),
    BodyLimits { bytes_max, free_bytes }: BodyLimits,
    origins: Vec<Origin>,
) -> Result<Bytes, BodyProblem> {
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if announced.is_some_and(|bytes| bytes > bytes_max) {
        return Err(BodyProblem::TooLarge);
    }
    let mut reserved = memory.open(origins);
    let (mut body, mut bytes, start) = (pin!(body), BytesMut::new(), Instant::now());
    loop {
        let received = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let deadline = start + START + Duration::from_secs(1) * received / BYTES_PER_S_MIN;
        let mut data = match tokio::time::timeout_at(deadline, body.next()).await {
            Err(_) => return Err(BodyProblem::Timeout),
            Ok(None) if bytes.len() <= free_bytes => return Ok(bytes.freeze()),
            Ok(None) => return Ok(Bytes::from_owner(Counted(bytes.freeze(), reserved))),
            Ok(Some(frame)) => frame.map_err(|_| BodyProblem::Closed)?,
        };
        let length = bytes.len() + data.remaining();
        if length > bytes_max {
            return Err(BodyProblem::TooLarge);
        }
        if !reserved.grow(length.saturating_sub(free_bytes)) {
            return Err(BodyProblem::NoMemory);
        }
        bytes.extend_from_slice(&data.copy_to_bytes(data.remaining()));
    }
}

/// Charges bytes to `origins` until the last copy is dropped. Returns `None` if the memory budget is exhausted.
pub(crate) fn counted(memory: &Arc<Budget>, bytes: Bytes, origins: Vec<Origin>) -> Option<Bytes> {
    let reserved = memory.reserve(origins, bytes.len())?;
    Some(Bytes::from_owner(Counted(bytes, reserved)))
}

/// Bytes together with their reservation in the memory budget, which is released when they are dropped.
struct Counted(Bytes, #[expect(dead_code, reason = "only its `Drop` matters")] Reserved);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::stream;

    use super::*;

    const MIB: usize = 1024 * 1024;
    const LIMITS: BodyLimits = BodyLimits { bytes_max: 8 * MIB, free_bytes: 1024 };

    fn sender(id: u8) -> Vec<Origin> {
        vec![Origin::All, Origin::Anonymous, Origin::Address([10, 0, 0, id].into())]
    }

    async fn read_from(
        memory: &Arc<Budget>,
        body: impl Stream<Item = Result<Bytes, Infallible>>,
        id: u8,
    ) -> Result<Bytes, BodyProblem> {
        read(memory, (&HeaderMap::new(), body), LIMITS, sender(id)).await
    }

    async fn read_whole(memory: &Arc<Budget>, bytes: usize, id: u8) -> Result<Bytes, BodyProblem> {
        read_from(memory, stream::iter([Ok(Bytes::from(vec![0; bytes]))]), id).await
    }

    #[tokio::test(start_paused = true)]
    async fn announced_bodies_without_data_leave_room_for_others() {
        let memory = Budget::new(MEMORY_BYTES_MAX);
        let silent = || {
            let memory = memory.clone();
            tokio::spawn(async move { read_from(&memory, stream::pending(), 1).await.map(drop) })
        };
        let start = Instant::now();
        let attackers: Vec<_> = (0..100).map(|_| silent()).collect();
        tokio::task::yield_now().await;
        assert_eq!(read_whole(&memory, MIB, 1).await.unwrap().len(), MIB);
        for attacker in attackers {
            assert_eq!(attacker.await.unwrap(), Err(BodyProblem::Timeout));
        }
        assert_eq!(start.elapsed(), START);
    }

    #[tokio::test(start_paused = true)]
    async fn one_sender_cannot_use_all_memory() {
        let memory = Budget::new(MEMORY_BYTES_MAX);
        let mut held =
            vec![read_whole(&memory, 8 * MIB, 1).await.unwrap(), read_whole(&memory, 8 * MIB, 1).await.unwrap()];
        assert_eq!(read_whole(&memory, MIB, 1).await.unwrap_err(), BodyProblem::NoMemory);
        read_whole(&memory, LIMITS.free_bytes, 1).await.unwrap();
        for id in 2..=3 {
            held.extend([
                read_whole(&memory, 8 * MIB, id).await.unwrap(),
                read_whole(&memory, 8 * MIB, id).await.unwrap(),
            ]);
        }
        assert_eq!(read_whole(&memory, MIB, 4).await.unwrap_err(), BodyProblem::NoMemory, "all memory is in use");
        let pod = vec![Origin::All, Origin::Container(1)];
        assert!(counted(&memory, Bytes::from(vec![0; 12 * MIB]), pod).is_some(), "the pod has a part of its own");
        drop(held);
        read_whole(&memory, 8 * MIB, 4).await.unwrap();
        assert_eq!(read_whole(&memory, 8 * MIB + 1, 1).await.unwrap_err(), BodyProblem::TooLarge);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_and_endless_bodies_end() {
        let memory = Budget::new(MEMORY_BYTES_MAX);
        let endless = stream::repeat_with(|| Ok(Bytes::from(vec![b' '; 65536])));
        assert_eq!(read_from(&memory, endless, 1).await.unwrap_err(), BodyProblem::TooLarge);
        let slow = stream::repeat(()).then(|()| tokio::time::sleep(Duration::from_secs(1)));
        let slow = slow.map(|()| Ok(Bytes::from_static(b" ")));
        assert_eq!(read_from(&memory, slow, 1).await.unwrap_err(), BodyProblem::Timeout);
    }
}

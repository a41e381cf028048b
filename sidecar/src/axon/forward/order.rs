//! Forwards a Dendrite's concurrent requests in nonce order.
//!
//! An Axon rejects a request if it has already seen a newer one from the same Dendrite. The gate verifies requests in
//! parallel, so each request waits until the older requests have been sent. It does not wait for their responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sidecar_peer::handshake::UnixTime;
use sidecar_util::Hotkey;
use tokio_util::sync::CancellationToken;

/// How long each request is held, so that an older request on another connection can still arrive.
const HOLD: Duration = Duration::from_millis(2);

/// Longest wait for older requests, whose bodies may be slow. A Dendrite waits 12 seconds by default.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The sort key of a request: the sender's hotkey, the Dendrite's UUID and the request nonce.
type Key = (Hotkey, String, UnixTime);

/// The Dendrite requests that have not been forwarded yet, in nonce order. There is at most one per connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct Order(Arc<Mutex<BTreeMap<Key, CancellationToken>>>);

/// A request's position in the forwarding order. Newer requests from the same Dendrite wait until the ticket is
/// dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    order: Order,
    key: Key,
}

impl Order {
    /// Adds a request to the forwarding order, and returns the ticket that holds its position.
    pub(crate) fn enter(&self, key: Key) -> Ticket {
        self.0.lock().entry(key.clone()).or_default();
        Ticket { order: self.clone(), key }
    }
}

impl Ticket {
    /// Waits until the older requests of the same Dendrite are sent or rejected.
    pub(super) async fn wait(&self) {
        tokio::time::sleep(HOLD).await;
        let first = (self.key.0, self.key.1.clone(), UnixTime::from_nanos(0));
        let older: Vec<_> = self.order.0.lock().range(&first..&self.key).map(|(_, done)| done.clone()).collect();
        let done = futures::future::join_all(older.iter().map(CancellationToken::cancelled));
        // On timeout, forward this request anyway, and let the Axon decide whether to accept the slow one.
        let _ = tokio::time::timeout(WAIT_MAX, done).await;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(done) = self.order.0.lock().remove(&self.key) {
            done.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn request_waits_for_older_ones_of_its_dendrite_only() {
        let order = Order::default();
        let enter = |uuid: &str, nanos| order.enter(([1; 32].into(), uuid.to_owned(), UnixTime::from_nanos(nanos)));
        let (newer, earlier, unrelated) = (enter("b", 2), enter("b", 1), enter("a", 0));
        timeout(2 * HOLD, earlier.wait()).await.unwrap();
        let start = Instant::now();
        newer.wait().await;
        assert!(start.elapsed() >= WAIT_MAX);
        drop(earlier);
        timeout(2 * HOLD, newer.wait()).await.unwrap();
        drop((newer, unrelated));
        assert!(order.0.lock().is_empty());
    }
}

//! Connects to the program of a miner, to find out whether its axon answers.
//!
//! The connection goes to the pod itself, so a load balancer or a firewall that fails is not taken for a fault of the pod.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// Time limit of a connection, and the shortest time between two of them.
const DEADLINE: Duration = Duration::from_secs(3);
/// An older result says nothing: another pod may have the address.
const RESULT_TTL: Duration = Duration::from_secs(30);

/// Whether an address accepts a connection.
pub(crate) type DialFn = Arc<dyn Fn(SocketAddr) -> BoxFuture<'static, bool> + Send + Sync>;

/// Start and result of the last connection to each address.
pub(crate) struct Ports {
    results: Arc<Mutex<HashMap<SocketAddr, (Instant, bool)>>>,
    dial: DialFn,
}

impl Ports {
    pub(crate) fn new(dial: DialFn) -> Self {
        Self { results: Arc::default(), dial }
    }

    /// Whether the address has recently accepted a connection. If not, tries again in the background, and calls `on_answer` after
    /// a success.
    pub(crate) fn answers(&self, address: SocketAddr, on_answer: impl FnOnce() + Send + 'static) -> bool {
        let mut results = self.results.lock();
        results.retain(|_, (at, answered)| at.elapsed() < if *answered { RESULT_TTL } else { DEADLINE });
        if let Some((_, answered)) = results.get(&address) {
            return *answered;
        }
        results.insert(address, (Instant::now(), false));
        let (results, connection) = (Arc::clone(&self.results), (self.dial)(address));
        // The time limit ends the task.
        tokio::spawn(async move {
            if timeout(DEADLINE, connection).await == Ok(true) {
                results.lock().insert(address, (Instant::now(), true));
                on_answer();
            }
        });
        false
    }
}

/// Connects over TCP.
pub(crate) fn dial(address: SocketAddr) -> BoxFuture<'static, bool> {
    Box::pin(async move { TcpStream::connect(address).await.is_ok() })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_port_answers_after_it_has_accepted_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (ports, address) = (Ports::new(Arc::new(dial)), listener.local_addr().unwrap());
        let (sender, answered) = oneshot::channel();
        assert!(!ports.answers(address, move || sender.send(()).unwrap()));
        answered.await.unwrap();
        assert!(ports.answers(address, || {}));
        drop(listener);
        assert!(!dial(address).await);
    }
}

//! Connections to the other endpoints, for submissions that the current endpoint does not accept.
//!
//! Reads stay on the current endpoint, because a read-only endpoint often has a much higher rate limit than the next
//! endpoint.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use sidecar_util::BlockHash;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::{Connection, Provider};

/// Timeout for connecting to a spare endpoint and waiting for its rate limit. A sidecar waits 45 s for the answer to a
/// submission.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// All endpoints, in order of preference.
pub(crate) struct Spares(Vec<Spare>);

pub(crate) struct Spare {
    provider: Arc<Provider>,
    /// Opened for the first submission and reused for later submissions.
    connection: Mutex<Option<Arc<Connection>>>,
}

impl Spares {
    pub(crate) fn new(providers: &[Arc<Provider>]) -> Self {
        Self(
            providers
                .iter()
                .map(|provider| Spare { provider: provider.clone(), connection: Mutex::new(None) })
                .collect(),
        )
    }

    pub(crate) fn other_than(&self, used: &Arc<Provider>) -> Vec<&Spare> {
        self.0.iter().filter(|spare| !Arc::ptr_eq(&spare.provider, used)).collect()
    }
}

impl Spare {
    /// Waits until one call may be sent, and returns the connection. Returns `None` if the endpoint is blocked,
    /// unreachable, too slow or on another chain.
    pub(crate) async fn ready(&self, genesis: BlockHash) -> Option<Arc<Connection>> {
        if self.provider.limiter.budget().is_blocked(Instant::now()) {
            return None;
        }
        let ready = async {
            let mut connection = self.connection.lock().await;
            if connection.as_ref().is_none_or(|connection| !connection.is_open()) {
                *connection = Some(self.open(genesis).await?);
            }
            self.provider.pace().await;
            connection.clone()
        };
        timeout(READY_TIMEOUT, ready).await.ok()?
    }

    /// Connects and verifies the genesis hash. Failures are not logged here, because the failover probes log them.
    async fn open(&self, genesis: BlockHash) -> Option<Arc<Connection>> {
        let connection = Connection::open(self.provider.clone()).await.ok()?;
        self.provider.pace().await;
        let found = connection.call("chain_getBlockHash", &[json!(0)]).await.ok()?;
        (serde_json::from_str(found.get()).ok() == Some(genesis)).then(|| Arc::new(connection))
    }
}

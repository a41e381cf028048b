//! Connections to the endpoints that are not in use, for the submissions that the one in use does not take.
//!
//! Reads stay where they are: a read-only endpoint often has a much higher limit than the next one.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use sidecar_util::BlockHash;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::{Connection, Provider};

/// Time limit for the handshake and the wait for the budget. A sidecar waits 45 s for the answer to its submission.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// All endpoints, in order of preference.
pub(crate) struct Spares(Vec<Spare>);

pub(crate) struct Spare {
    provider: Arc<Provider>,
    /// It is opened for the first submission, and stays open for the next ones.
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
    /// A connection to this chain on which one call may be sent now.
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

    /// The probes of the failover log the reason of a failure.
    async fn open(&self, genesis: BlockHash) -> Option<Arc<Connection>> {
        let connection = Connection::open(self.provider.clone()).await.ok()?;
        self.provider.pace().await;
        let found = connection.call("chain_getBlockHash", &[json!(0)]).await.ok()?;
        (serde_json::from_str(found.get()).ok() == Some(genesis)).then(|| Arc::new(connection))
    }
}

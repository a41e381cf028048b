//! Opens the submitter's own connections while it cannot share the querier's. [`Endpoints`] selects the endpoint.

use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;

use super::config::SubmitConfig;
use crate::endpoints::{BACKOFF, EndpointState, Endpoints, FailureClass};
use crate::extrinsics::chain_link::{Connector, Link};
use crate::extrinsics::failure::{Refusal, SubmitError};
use crate::extrinsics::link::RpcLink;
use crate::{ChainConnection, ChainError};

/// Result of one attempt to connect.
pub(super) enum Dialed {
    Connected(Box<Link>),
    /// All endpoints are backing off. Try again after this delay.
    Paused(Duration),
    /// The connection failed, but a retry may succeed.
    Failed(SubmitError),
    /// No endpoint is configured, or all of them serve the wrong chain. Only a configuration change can fix this.
    Misconfigured(SubmitError),
}

pub(super) struct Dialer {
    endpoints: Endpoints,
    connected: Option<usize>,
}

impl Dialer {
    pub(super) fn new(config: &SubmitConfig) -> Self {
        Self { endpoints: Endpoints::new(&config.endpoints, config.limiters.clone()), connected: None }
    }

    pub(super) async fn dial(&mut self, config: &SubmitConfig) -> Dialed {
        let now = Instant::now();
        let index = match self.endpoints.choose(now) {
            Some(Ok(index)) => index,
            // Limit the pause, because the querier may get a connection in the meantime.
            Some(Err(at)) => return Dialed::Paused((at - now).min(BACKOFF.1)),
            None => {
                let why = "no chain endpoint is configured: add at least one ws:// or wss:// address".to_owned();
                return Dialed::Misconfigured(SubmitError::Unreachable { why });
            }
        };
        let (class, error) = match self.open(index, config).await {
            Ok(link) => {
                let found = link.genesis_hash();
                let Some(expected) = config.genesis_hash.filter(|expected| *expected != found) else {
                    self.connected = Some(index);
                    return Dialed::Connected(link);
                };
                (FailureClass::WrongChain, SubmitError::Genesis { expected, found })
            }
            Err(error) => (error.class(), SubmitError::Unreachable { why: error.chain() }),
        };
        debug!(endpoint = %self.endpoints.endpoint(index), %error, "the submitter could not connect");
        self.endpoints.record_failure(index, class, Instant::now());
        if self.endpoints.health(Instant::now()).iter().all(|one| one.state == EndpointState::WrongChain) {
            // Reset the endpoints, so that the next request fails at once instead of waiting out their long backoff.
            self.endpoints.set(&config.endpoints);
            return Dialed::Misconfigured(error);
        }
        Dialed::Failed(error)
    }

    async fn open(&self, index: usize, config: &SubmitConfig) -> Result<Box<Link>, ChainError> {
        let endpoint = self.endpoints.endpoint(index);
        if let Some(Connector(connect)) = &config.connector {
            return connect(endpoint.clone()).await;
        }
        Ok(Box::new(RpcLink::over(ChainConnection::open(endpoint, self.endpoints.limiter(index)).await?)))
    }

    /// Sends an extrinsic to the chain's other endpoints, for when the endpoint of `used` does not accept submissions.
    /// Returns the first response from a transaction pool.
    pub(super) async fn send_elsewhere(
        &mut self,
        config: &SubmitConfig,
        used: &Link,
        bytes: &[u8],
    ) -> Option<Result<(), Refusal>> {
        for index in 0..self.endpoints.len() {
            let (endpoint, now) = (self.endpoints.endpoint(index).clone(), Instant::now());
            if endpoint == *used.endpoint() || self.endpoints.ready_at(index, now) > now {
                continue;
            }
            let answer = match self.open(index, config).await {
                Ok(link) if link.genesis_hash() == used.genesis_hash() => link.submit(bytes).await,
                Ok(_) => continue,
                Err(error) => Err(error),
            };
            match answer {
                Ok(Err(refusal)) if refusal.name().is_none() => debug!(%endpoint, refusal.text, "submission refused"),
                Ok(verdict) => return Some(verdict),
                Err(error) => {
                    debug!(%endpoint, error = error.chain(), "the submitter could not use another endpoint");
                    self.endpoints.record_failure(index, error.class(), Instant::now());
                }
            }
        }
        None
    }

    /// Records that the current connection has ended. If `has_worked` is true, clears the endpoint's earlier failures.
    /// If there is an `error`, then records it as a new failure.
    pub(super) fn record_end(&mut self, has_worked: bool, error: Option<&ChainError>) {
        let Some(index) = self.connected.take() else { return };
        if has_worked {
            self.endpoints.record_success(index);
        }
        if let Some(error) = error {
            self.endpoints.record_failure(index, error.class(), Instant::now());
        }
    }
}

//! Applies each caller's rate limit.
//!
//! The requests of a pod wait for their turn, because etcd clients do not retry after "too many requests". A client
//! outside the group is refused instead, and its forwarder does the waiting.
//!
//! Renewals and revocations of leases do not count towards that limit, because a busy client would lose its locks, or
//! be unable to release them. Outside the group, they have a second limit of the same size.

use std::sync::Arc;

use sidecar_consensus::RequestError;
use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::limits::rates::Rates;
use crate::protocol::calls::rate_wait;
use crate::protocol::errors::{failure, with_data};
use crate::services::api::Api;
use crate::store::clients::{Caller, Clients};

impl Api {
    /// Counts a request against the caller's rate limit.
    pub(crate) async fn count_request(&self, caller: &Caller, metadata: &MetadataMap) -> Result<(), Status> {
        let Some((name, limit)) = self.limit(caller) else { return Ok(()) };
        let (rates, queue) = (&self.0.rates, &self.0.rate_queue);
        let is_anybody_waiting = queue.try_lock().is_err();
        if !is_anybody_waiting && rates.count(name, limit) {
            return Ok(());
        }
        if !matches!(self.0.settings.clients, Clients::Hotkey(_)) {
            return Err(above(limit));
        }
        let turn = async {
            let _first = queue.lock().await;
            rates.wait(name, limit).await;
        };
        timeout(rate_wait(metadata), turn).await.map_err(|_| above(limit))
    }

    /// Counts the renewal or revocation of a lease.
    pub(crate) fn count_lease_request(&self, caller: &Caller) -> Result<(), Status> {
        match self.external_limit(caller) {
            Some((name, limit)) if !self.0.lease_rates.count(name, limit) => Err(above(limit)),
            _ => Ok(()),
        }
    }

    /// Counts each step of a request against the caller's rate limit, except for the first, which `caller` has counted.
    pub(crate) fn count_steps(&self, caller: &Caller, steps: usize) {
        if let more @ 1.. = steps.saturating_sub(1)
            && let Some((name, limit)) = self.limit(caller)
        {
            self.0.rates.count_steps(name, u32::try_from(more).unwrap_or(u32::MAX), limit);
        }
    }

    /// Makes a client outside the group wait until `rates` allows the next message in a stream.
    pub(crate) async fn pace(&self, caller: &Caller, rates: &Rates) {
        if let Some((name, limit)) = self.external_limit(caller) {
            rates.wait(name, limit).await;
        }
    }

    /// Returns the caller's name and its requests per second, if it has a limit.
    fn limit<'a>(&self, caller: &'a Caller) -> Option<(&'a Arc<str>, u32)> {
        let name = caller.as_ref()?;
        let limit = self.0.read_state(|state| state.access()?.limits(name).requests_per_second)?;
        Some((name, limit))
    }

    fn external_limit<'a>(&self, caller: &'a Caller) -> Option<(&'a Arc<str>, u32)> {
        if self.1.is_some() { self.limit(caller) } else { None }
    }
}

fn above(limit: u32) -> Status {
    let reason = format!("the limit of this caller is {limit} requests per second");
    with_data(failure(RequestError::TooManyRequests), "reason", &reason)
}

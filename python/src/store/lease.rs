//! Leases, and their renewal by a task that does not need the GIL.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream;
use parking_lot::Mutex;
use pyo3::prelude::*;
use sidecar_etcd_api::etcdserverpb::lease_client::LeaseClient;
use sidecar_etcd_api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use tokio::task::AbortHandle;
use tokio::time::sleep;
use tonic::Status;

use super::call;
use super::connection::{Connection, PAUSE, StoreFailure};
use super::refusal::Refusal;
use crate::call::Call;
use crate::runtime::{log_warning, runtime};

/// A lease, which a task can renew.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct StoreLease {
    lease: Arc<Lease>,
    renewals: Mutex<Option<AbortHandle>>,
}

#[pymethods]
impl StoreLease {
    #[getter]
    fn id(&self) -> i64 {
        self.lease.id
    }

    /// ID of the store that has granted the lease.
    #[getter]
    fn cluster_id(&self) -> u64 {
        self.lease.cluster_id
    }

    /// Seconds for which the store certainly keeps the lease.
    #[getter]
    fn remaining(&self) -> f64 {
        self.lease.end.lock().saturating_duration_since(Instant::now()).as_secs_f64()
    }

    fn renew(&self) -> Call {
        let lease = self.lease.clone();
        call(async move { lease.renew().await })
    }

    /// Ends the lease, and its renewals.
    fn revoke(&self) -> Call {
        self.stop();
        let lease = self.lease.clone();
        call(async move { lease.revoke().await })
    }

    /// Renews the lease until `revoke`, or until this object disappears.
    fn keep(&self) -> PyResult<()> {
        let task = runtime()?.spawn(self.lease.clone().keep());
        if let Some(earlier) = self.renewals.lock().replace(task.abort_handle()) {
            earlier.abort();
        }
        Ok(())
    }

    /// Suspends the renewals of `keep` after this time, unless another call extends it. `seconds` may be infinite.
    fn limit_renewals(&self, seconds: f64) {
        let limit = Duration::try_from_secs_f64(seconds).ok();
        *self.lease.renew_until.lock() = limit.and_then(|limit| Instant::now().checked_add(limit));
    }
}

impl StoreLease {
    pub(super) async fn grant(connection: Arc<Connection>, ttl: i64) -> Result<Self, StoreFailure> {
        let lease = Arc::new(Lease::grant(connection, ttl).await?);
        Ok(Self { lease, renewals: Mutex::default() })
    }

    fn stop(&self) {
        if let Some(renewals) = self.renewals.lock().take() {
            renewals.abort();
        }
    }
}

impl Drop for StoreLease {
    fn drop(&mut self) {
        self.stop();
    }
}

struct Lease {
    connection: Arc<Connection>,
    id: i64,
    cluster_id: u64,
    ttl: Duration,
    /// Time after which `keep` skips its renewals.
    renew_until: Mutex<Option<Instant>>,
    /// Time until which the store keeps the lease, at least.
    end: Mutex<Instant>,
}

impl Lease {
    async fn grant(connection: Arc<Connection>, ttl: i64) -> Result<Self, StoreFailure> {
        let sent = Instant::now();
        // The store chooses the id.
        let granted = connection.call(LeaseGrantRequest { ttl, id: 0 }, true, |channel, request| {
            Box::pin(async move { LeaseClient::new(channel).lease_grant(request).await })
        });
        let granted = granted.await?.into_inner();
        let ttl = seconds(granted.ttl);
        Ok(Self {
            connection,
            id: granted.id,
            cluster_id: granted.header.map_or(0, |header| header.cluster_id),
            ttl,
            renew_until: Mutex::default(),
            end: Mutex::new(sent + ttl),
        })
    }

    async fn renew(&self) -> Result<(), StoreFailure> {
        let sent = Instant::now();
        let renewed = self.connection.call(LeaseKeepAliveRequest { id: self.id }, true, |channel, request| {
            Box::pin(async move {
                let request = request.map(|request| stream::iter([request]));
                let mut responses = LeaseClient::new(channel).lease_keep_alive(request).await?.into_inner();
                responses.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))
            })
        });
        let ttl = renewed.await?.ttl;
        *self.end.lock() = sent + seconds(ttl);
        if ttl <= 0 {
            return Err(StoreFailure::refused(Refusal::LeaseEnded, "the lease has expired: request a new one"));
        }
        Ok(())
    }

    async fn revoke(&self) -> Result<(), StoreFailure> {
        let revoked = self.connection.call(LeaseRevokeRequest { id: self.id }, true, |channel, request| {
            Box::pin(async move { LeaseClient::new(channel).lease_revoke(request).await })
        });
        revoked.await?;
        *self.end.lock() = Instant::now();
        Ok(())
    }

    async fn keep(self: Arc<Self>) {
        loop {
            sleep(self.ttl / 3).await;
            if self.renew_until.lock().is_some_and(|until| until < Instant::now()) {
                continue;
            }
            while let Err(failure) = self.renew().await {
                log_warning(format!("a lease is not renewed: {failure}"));
                if !failure.is_temporary() {
                    return;
                }
                sleep(PAUSE).await;
            }
        }
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(ttl.try_into().unwrap_or_default())
}

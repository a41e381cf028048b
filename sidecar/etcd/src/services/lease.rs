//! The `Lease` service.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use sidecar_etcd_api::etcdserverpb::lease_server::Lease;
use sidecar_etcd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use sidecar_store::access::Use;
use sidecar_store::keyspace::{Keyspace, LeaseInfo};
use tonic::{Request, Response, Status, Streaming};

use crate::services::api::Api;
use crate::store::clients::Caller;

#[tonic::async_trait]
impl Lease for Api {
    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> Result<Response<LeaseGrantResponse>, Status> {
        self.change(request).await
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let caller = self.lease_holder(request.metadata()).await?;
        self.change_as(caller, request).await
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let caller = self.lease_holder(request.metadata()).await?;
        let (api, stopping) = (self.clone(), self.0.stopping.clone());
        let responses = request.into_inner().enumerate().then(move |(number, request)| {
            let (api, caller) = (api.clone(), caller.clone());
            async move {
                let LeaseKeepAliveRequest { id } = request?;
                api.check_forwarding()?;
                // The first renewal was counted with its stream.
                if number > 0 {
                    api.pace(&caller, &api.0.lease_rates).await;
                }
                // Read the revision before the renewal, so that no client sees a revision at which the lease was
                // already gone.
                let revision = api.0.read(Keyspace::revision);
                // Clients renew all their leases in one stream, so a lease that they may not renew must not close the
                // stream.
                let may_renew = api.may_renew(&caller, id).await?;
                let ttl = if may_renew { api.0.renew_lease(id).await?.unwrap_or_default() } else { 0 };
                Ok(LeaseKeepAliveResponse { header: Some(api.0.header(revision)), id, ttl })
            }
        });
        Ok(Response::new(responses.take_until(stopping.cancelled_owned()).boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let caller = self.caller(request.metadata()).await?;
        let LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        self.0.confirm_read().await?;
        if keys {
            self.read_as(&caller, &[Use::Lease(id)], |_| ())?;
        }
        let remaining = self.0.lease_remaining(id).await?;
        let (revision, lease) = self.0.read(|keyspace| {
            let names = |lease: &LeaseInfo<'_>| {
                if keys { lease.keys().map(<[u8]>::to_vec).collect() } else { Vec::new() }
            };
            (keyspace.revision(), keyspace.lease(id).map(|lease| (lease.ttl_s, names(&lease))))
        });
        let header = Some(self.0.header(revision));
        let (Some(ttl), Some((granted_ttl, keys))) = (remaining, lease) else {
            return Ok(Response::new(LeaseTimeToLiveResponse { header, id, ttl: -1, ..<_>::default() }));
        };
        Ok(Response::new(LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys }))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        self.caller(request.metadata()).await?;
        self.0.confirm_read().await?;
        let (revision, leases) = self
            .0
            .read(|keyspace| (keyspace.revision(), keyspace.leases().map(|(id, _)| LeaseStatus { id }).collect()));
        Ok(Response::new(LeaseLeasesResponse { header: Some(self.0.header(revision)), leases }))
    }
}

impl Api {
    /// Returns whether the caller may use the lease, and still has write permission.
    async fn may_renew(&self, caller: &Caller, id: i64) -> Result<bool, Status> {
        if caller.is_some() && self.0.read(|keyspace| keyspace.lease(id).is_none()) {
            // The lease may be too new for this member.
            self.0.confirm_read().await?;
        }
        Ok(self.read_as(caller, &[Use::NewLease, Use::Lease(id)], |_| ()).is_ok())
    }
}

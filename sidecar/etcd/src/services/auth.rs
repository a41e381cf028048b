//! Authenticates and authorises callers, and implements the `Auth` service.
//!
//! On a pod's socket, every client acts as the pod's hotkey. A standalone store can have users. Each call then needs
//! the token that `Authenticate` returns for a name and password, which etcd clients handle automatically.
//! [`sidecar_store::access`] makes all access decisions.

use sidecar_etcd_api::etcdserverpb::auth_server::Auth;
use sidecar_etcd_api::etcdserverpb::{
    AuthStatusRequest, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse,
};
use sidecar_store::access::{Access, Use};
use sidecar_store::keyspace::Keyspace;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::protocol::calls::{ADMINISTRATOR, ROLE, needs_leader};
use crate::protocol::errors::{invalid_token, no_token, with_data, wrong_password};
use crate::services::api::Api;
use crate::services::cluster::all;
use crate::store::clients::{Caller, Clients};

impl Api {
    /// Identifies the caller of a request, and counts the request against the caller's rate limit. Also fails if the
    /// request requires a leader and there is none.
    pub(crate) async fn caller(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        let caller = self.identify(metadata).await?;
        self.count_request(&caller, metadata).await?;
        Ok(caller)
    }

    /// Like [`Self::caller`], for a request that renews or revokes a lease.
    pub(crate) async fn lease_holder(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        let caller = self.identify(metadata).await?;
        self.count_lease_request(&caller)?;
        Ok(caller)
    }

    async fn identify(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        if needs_leader(metadata) {
            self.0.check_leader()?;
        }
        let caller = match &self.0.settings.clients {
            Clients::Unknown => return Ok(None),
            Clients::Hotkey(writer) => {
                self.0.until_role_is_known(writer.caller()).await;
                writer.caller().clone()
            }
            Clients::Outside => {
                let name = self.1.as_ref().map(|client| client.name.clone());
                let name = name.ok_or_else(|| Status::unauthenticated("the connection has no hotkey"))?;
                self.0.until_role_is_known(&name).await;
                if !self.0.read_state(|state| state.access().is_some_and(|table| table.has_rights(&name))) {
                    self.read_as(&Some(name.clone()), &[all(Access::Read)], |_| ())?;
                }
                name
            }
            Clients::Users(users) => {
                let token = metadata.get("token").ok_or_else(no_token)?;
                let name = token.to_str().ok().and_then(|token| users.by_token.get(token));
                name.cloned().ok_or_else(invalid_token)?
            }
        };
        Ok(Some(caller))
    }

    /// Returns whether a request has the administrator's token.
    pub(crate) fn is_administrator(&self, metadata: &MetadataMap) -> bool {
        let (expected, found) = (&self.0.settings.administrator_token, metadata.get(ADMINISTRATOR));
        expected.as_ref().zip(found).is_some_and(|(expected, found)| found == expected)
    }

    /// Checks permissions before a command is proposed. The group checks them again when it applies the log.
    pub(crate) async fn authorise(&self, caller: &Caller, uses: &[Use]) -> Result<(), Status> {
        if self.read_as(caller, uses, |_| ()).is_err() {
            // This member may not have the latest roles yet.
            self.0.confirm_read().await?;
            self.read_as(caller, uses, |_| ())?;
        }
        Ok(())
    }

    /// Calls `read` with the keyspace if the caller currently has permission for all `uses`, and fails otherwise.
    pub(crate) fn read_as<T>(
        &self,
        caller: &Caller,
        uses: &[Use],
        read: impl FnOnce(&Keyspace) -> T,
    ) -> Result<T, Status> {
        self.0.read_state(|state| {
            if let Some(caller) = caller {
                state.judge(caller, uses).map_err(|refused| {
                    let status = Status::permission_denied("etcdserver: permission denied");
                    let status = with_data(status, "reason", &state.explain(caller, refused));
                    match state.access() {
                        Some(table) => with_data(status, ROLE, table.role(caller).name()),
                        None => status,
                    }
                })?;
            }
            Ok(read(state.keyspace()))
        })
    }
}

#[tonic::async_trait]
impl Auth for Api {
    async fn auth_status(&self, _: Request<AuthStatusRequest>) -> Result<Response<AuthStatusResponse>, Status> {
        let enabled = matches!(self.0.settings.clients, Clients::Users(_));
        Ok(Response::new(AuthStatusResponse { header: Some(self.0.header(0)), enabled, auth_revision: 1 }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        // Clients that are configured with a user then continue without a token.
        let Clients::Users(users) = &self.0.settings.clients else {
            return Err(Status::failed_precondition("etcdserver: authentication is not enabled"));
        };
        let AuthenticateRequest { name, password } = request.into_inner();
        let token = users.authenticate(&name, &password).ok_or_else(wrong_password)?.to_owned();
        Ok(Response::new(AuthenticateResponse { header: Some(self.0.header(0)), token }))
    }
}

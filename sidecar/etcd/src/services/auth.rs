//! The callers and their rights, and the service `Auth`.
//!
//! On the socket of a pod, every client is the hotkey of the pod. A store on its own can have users: each call then needs the token
//! that `Authenticate` returns for a name and a password. Clients of etcd do this by themselves. [`sidecar_store::access`] makes
//! all decisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::Rng as _;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use sidecar_consensus::Writer;
use sidecar_etcd_api::etcdserverpb::auth_server::Auth;
use sidecar_etcd_api::etcdserverpb::{
    AuthStatusRequest, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse,
};
use sidecar_store::access::{Access, AccessTable, Standing, Use, built_in, built_in_limits};
use sidecar_store::keyspace::Keyspace;
use sidecar_util::access::{Binding, Denial, Grantee, LimitRule, StoreRole, check_caller};
use sidecar_util::{Tao, ValueError};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::server::router::{Api, ROLE, needs_leader};
use crate::services::cluster::all;

/// The users of a store on its own, and the rules in addition to the built-in ones.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessRules {
    users: BTreeMap<String, UserRule>,
    #[serde(default)]
    bindings: Vec<Binding>,
    #[serde(default)]
    deny: Vec<Denial>,
    #[serde(default)]
    limits: Vec<LimitRule>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct UserRule {
    role: StoreRole,
    /// In hex digits, as `sha256sum` prints them.
    password_sha256: String,
}

impl AccessRules {
    /// The roles and rules of the users.
    ///
    /// # Errors
    /// The name of a user is invalid, or a rule is for an unknown user.
    pub fn table(&self) -> Result<AccessTable, ValueError> {
        self.users.keys().try_for_each(|name| check_caller(name))?;
        let (bindings, denials) = (self.bindings.iter().map(|rule| &rule.to), self.deny.iter().map(|rule| &rule.to));
        for grantee in bindings.chain(denials).chain(self.limits.iter().map(|rule| &rule.to)) {
            match grantee {
                Grantee::Caller(name) if !self.users.contains_key(name) => {
                    return Err(ValueError::new("to", name, "is neither a role nor a user: add it to `users`"));
                }
                _ => {}
            }
        }
        let standing = |user: &UserRule| Standing { role: user.role, uid: None, stake: Tao::default() };
        Ok(AccessTable {
            block: 0,
            group: None,
            minimum_stake: Tao::default(),
            bindings: built_in().into_iter().chain(self.bindings.iter().cloned()).collect(),
            deny: self.deny.clone(),
            limits: self.limits.iter().cloned().chain(built_in_limits()).collect(),
            callers: self.users.iter().map(|(name, user)| (name.clone(), standing(user))).collect(),
        })
    }
}

/// The clients of a store.
#[derive(Debug)]
pub enum Clients {
    /// Everybody who can connect may do everything.
    Unknown,
    /// All clients have the rights of the hotkey that signs their changes.
    Hotkey(Writer),
    /// Each client has a name and a password.
    Users(Users),
    /// Each connection belongs to a hotkey outside the group. Clients sign their changes themselves.
    Outside,
}

/// All users of a store on its own.
#[derive(Debug)]
pub struct Users {
    pub(crate) table: AccessTable,
    by_name: BTreeMap<String, User>,
    by_token: BTreeMap<String, Arc<str>>,
}

#[derive(Debug)]
struct User {
    password_sha256: String,
    /// Valid until the store stops. Go clients authenticate again before every stream, so they always get the same one.
    token: String,
}

impl Users {
    /// Checks the rules.
    ///
    /// # Errors
    /// Those of [`AccessRules::table`].
    pub fn new(rules: AccessRules) -> Result<Self, ValueError> {
        let mut users = Self { table: rules.table()?, by_name: BTreeMap::new(), by_token: BTreeMap::new() };
        for (name, UserRule { password_sha256, .. }) in rules.users {
            let token = format!("{:032x}", rand::rng().random::<u128>());
            users.by_token.insert(token.clone(), name.as_str().into());
            users.by_name.insert(name, User { password_sha256: password_sha256.to_ascii_lowercase(), token });
        }
        Ok(users)
    }

    fn authenticate(&self, name: &str, password: &str) -> Option<&str> {
        let hash = hex::encode(Sha256::digest(password));
        self.by_name.get(name).filter(|user| user.password_sha256 == hash).map(|user| &*user.token)
    }
}

/// Name of a caller. `None` may do everything.
pub(crate) type Caller = Option<Arc<str>>;

/// Adds data to an error of etcd. Clients compare the text, so the data is in the metadata.
pub(crate) fn with_data(mut status: Status, name: &'static str, value: &str) -> Status {
    if let Ok(value) = value.parse() {
        status.metadata_mut().insert(name, value);
    }
    status
}

pub(crate) fn no_token() -> Status {
    Status::invalid_argument("etcdserver: user name is empty")
}

/// Clients authenticate again after this error, for example after a restart of the store.
pub(crate) fn invalid_token() -> Status {
    Status::unauthenticated("etcdserver: invalid auth token")
}

pub(crate) fn wrong_password() -> Status {
    Status::invalid_argument("etcdserver: authentication failed, invalid user ID or password")
}

impl Api {
    /// The caller that has sent a request. An error if the request needs a leader and there is none.
    pub(crate) async fn caller(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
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
                let name = self.1.as_ref().map(|outsider| outsider.name.clone());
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
        if let Some(limit) = self.requests_per_second(&caller)
            && !self.0.rates.count(&caller, limit)
        {
            let status = Status::resource_exhausted("etcdserver: too many requests");
            return Err(with_data(
                status,
                "reason",
                &format!("the limit of this caller is {limit} requests per second"),
            ));
        }
        Ok(Some(caller))
    }

    pub(crate) fn requests_per_second(&self, caller: &str) -> Option<u32> {
        self.0.read_state(|state| state.access()?.limits(caller).requests_per_second)
    }

    /// Counts the steps of a request. The first one was counted with the request.
    pub(crate) fn count_steps(&self, caller: &Caller, steps: usize) {
        if let (Some(caller), more @ 1..) = (caller, steps.saturating_sub(1))
            && let Some(limit) = self.requests_per_second(caller)
        {
            self.0.rates.count_steps(caller, u32::try_from(more).unwrap_or(u32::MAX), limit);
        }
    }

    /// Checks rights before a command. The group judges the command again when it applies the log.
    pub(crate) async fn authorise(&self, caller: &Caller, uses: &[Use]) -> Result<(), Status> {
        if self.read_as(caller, uses, |_| ()).is_err() {
            // This member may not have the latest roles yet.
            self.0.confirm_read().await?;
            self.read_as(caller, uses, |_| ())?;
        }
        Ok(())
    }

    /// Reads keys if the caller has the rights at this moment.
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
        // Clients with a user in their settings then go on without a token.
        let Clients::Users(users) = &self.0.settings.clients else {
            return Err(Status::failed_precondition("etcdserver: authentication is not enabled"));
        };
        let AuthenticateRequest { name, password } = request.into_inner();
        let token = users.authenticate(&name, &password).ok_or_else(wrong_password)?.to_owned();
        Ok(Response::new(AuthenticateResponse { header: Some(self.0.header(0)), token }))
    }
}

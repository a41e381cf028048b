//! Identifies the sender of a request. Each listener creates one [`Principal`] per request before the handler runs.
//! Permissions and limits depend on the principal, never on the port.
//!
//! Unauthenticated clients only get data that is in memory. Rate limits are checked before signatures, so that requests
//! from unknown clients are cheap to reject.

use std::net::IpAddr;

use http::HeaderMap;
use sidecar_peer::Entry;
use sidecar_peer::handshake::auth_error::AuthError;
use sidecar_peer::handshake::receiver::Claim;
use sidecar_peer::handshake::{Request, UnixTime, btauth};
use sidecar_peer::limits::network;
use sidecar_signer::Caller;
use sidecar_util::Hotkey;

use crate::app::App;
use crate::axon::requests::Requests;
use crate::net::client::Origin;

/// What a principal may do. Each role includes the permissions of the roles before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Unauthenticated clients. They only get data that is already in memory.
    Anonymous,
    /// Registered neurons of the subnet.
    Neuron,
    /// The sidecar's own hotkey.
    Owner,
}

/// How a principal proved its hotkey.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    /// The client is not authenticated. Its IP address is only used to apply limits.
    None(IpAddr),
    /// A connection to the unix socket, which is possible inside the pod only.
    Socket(Caller),
    /// A `btauth/1` signature of the request.
    Signature,
}

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Principal {
    /// `None` for anonymous clients.
    pub(crate) hotkey: Option<Hotkey>,
    pub(crate) role: Role,
    pub(crate) proof: Proof,
}

impl Principal {
    pub(crate) fn anonymous(address: IpAddr) -> Self {
        Self { hotkey: None, role: Role::Anonymous, proof: Proof::None(address) }
    }

    /// Returns the principal for a container of this pod, which has the owner's permissions.
    pub(crate) fn pod(hotkey: Hotkey, caller: Caller) -> Self {
        Self { hotkey: Some(hotkey), role: Role::Owner, proof: Proof::Socket(caller) }
    }

    /// Returns the caller to which the signer attributes this principal's requests in its counts and logs.
    pub(crate) fn caller(&self) -> Caller {
        if let Proof::Socket(caller) = self.proof { caller } else { Caller::default() }
    }

    /// Returns the groups that this principal's usage is charged to in a shared budget, such as all clients, its
    /// address or its hotkey.
    pub(crate) fn origins(&self) -> Vec<Origin> {
        match (self.proof, self.hotkey) {
            (Proof::Socket(caller), _) => vec![Origin::All, Origin::Container(caller.container)],
            (Proof::None(address), _) => vec![Origin::All, Origin::Anonymous, Origin::Address(network(address))],
            (_, Some(hotkey)) => vec![Origin::All, Origin::Hotkey(hotkey)],
            (_, None) => vec![Origin::All, Origin::Anonymous],
        }
    }
}

/// A `btauth/1` signature that is not verified yet.
pub(crate) struct SignedClaim<'a> {
    requests: &'a Requests,
    claim: Claim,
    /// The role that the sender will have if the signature proves valid.
    pub(crate) role: Role,
}

impl<'a> SignedClaim<'a> {
    /// Reads the headers of a request. Returns `None` if the request is not signed. All checks here are cheap, and none
    /// reads the chain.
    pub(crate) fn read(app: &'a App, headers: &HeaderMap, address: IpAddr) -> Result<Option<Self>, AuthError> {
        let Some(requests) = app.requests.get().filter(|_| headers.contains_key(btauth::VERSION)) else {
            return Ok(None);
        };
        requests.limits.ask_ip(address, UnixTime::now())?;
        let claim = Claim::read(headers).map_err(|(_, error)| error)?.with_address(address);
        requests.receiver.check(&claim, UnixTime::now())?;
        let role = if claim.sender == app.subnet.hotkey {
            Role::Owner
        } else if app.subnet.registry.get(&claim.sender).as_ref().is_some_and(Entry::is_registered) {
            Role::Neuron
        } else {
            return Err(AuthError::UnknownHotkey);
        };
        requests.limits.ask_claim(address, claim.sender, UnixTime::now())?;
        Ok(Some(Self { requests, claim, role }))
    }

    /// Verifies the signature.
    pub(crate) async fn prove(self, request: Request<'_>) -> Result<Principal, AuthError> {
        let proof = self.requests.receiver.prove(&self.claim, request, UnixTime::now()).await?;
        self.requests.limits.ask_hotkey(proof.sender, UnixTime::now())?;
        Ok(Principal { hotkey: Some(proof.sender), role: self.role, proof: Proof::Signature })
    }
}

//! The identity behind a request. Each listener creates one [`Principal`] per request before the request reaches its
//! handler. Permissions and limits depend on the principal, never on the port.

use std::net::IpAddr;
use std::path::Path;

use http::HeaderMap;
use sha2::{Digest as _, Sha256};
use sidecar_peer::Entry;
use sidecar_peer::handshake::auth_error::AuthError;
use sidecar_peer::handshake::receiver::Claim;
use sidecar_peer::handshake::{Request, UnixTime, btauth};
use sidecar_peer::limits::network;
use sidecar_util::Hotkey;

use crate::app::App;
use crate::axon::requests::Requests;

/// What a principal may do. Each role includes the permissions of the roles before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Clients without a proof. They get data from memory only.
    Anonymous,
    /// Registered neurons of the subnet.
    Neuron,
    /// The sidecar's own hotkey.
    Owner,
}

/// How a principal proved its hotkey.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    /// Not at all. The address is for limits only.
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

/// The other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    Network(IpAddr),
    Socket(Caller),
}

/// Clients that are counted together for a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Origin {
    /// All clients.
    All,
    /// All clients without a proof.
    Anonymous,
    /// An IP address, or a /64 network in IPv6.
    Address(IpAddr),
    Hotkey(Hotkey),
    /// A container of the pod.
    Container(u64),
}

/// A process that is connected to the unix socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) uid: u32,
    /// `None` if the kernel does not know the process.
    pub(crate) pid: Option<i32>,
    /// Stands for the user and the socket. The value stays the same when the container or the sidecar restarts.
    pub(crate) container: u64,
}

impl Caller {
    /// A process that is connected to the socket with this path. The sidecar cannot see the processes of other containers,
    /// so only the socket tells containers with the same user id apart.
    pub(crate) fn new(uid: u32, pid: Option<i32>, socket: &Path) -> Self {
        let name = socket.file_name().unwrap_or_default().as_encoded_bytes();
        let hash = Sha256::new().chain_update(uid.to_be_bytes()).chain_update(name).finalize();
        let container = hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte));
        // The kernel returns 0 for processes that this process cannot see.
        Self { uid, pid: pid.filter(|pid| *pid > 0), container }
    }
}

impl Default for Caller {
    /// A client without a process on this machine.
    fn default() -> Self {
        Self { uid: u32::MAX, pid: None, container: 0 }
    }
}

impl Principal {
    pub(crate) fn anonymous(address: IpAddr) -> Self {
        Self { hotkey: None, role: Role::Anonymous, proof: Proof::None(address) }
    }

    /// A container of the pod.
    pub(crate) fn pod(hotkey: Hotkey, caller: Caller) -> Self {
        Self { hotkey: Some(hotkey), role: Role::Owner, proof: Proof::Socket(caller) }
    }

    /// The caller that the signer counts and logs.
    pub(crate) fn caller(&self) -> Caller {
        if let Proof::Socket(caller) = self.proof { caller } else { Caller::default() }
    }

    /// Everything that a limit counts for this principal.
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
    /// Role of the hotkey, if the signature is valid.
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
        let role = if claim.sender == app.hotkey {
            Role::Owner
        } else if app.registry.get(&claim.sender).as_ref().is_some_and(Entry::is_registered) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_sockets_tell_containers_apart() {
        let container = |uid, pid, socket: &str| Caller::new(uid, Some(pid), Path::new(socket)).container;
        let one = container(0, 7, "/run/a.sock");
        assert_eq!(one, container(0, 8, "/run/a.sock"), "a container that has restarted");
        assert_ne!(one, container(1, 7, "/run/a.sock"));
        assert_ne!(one, container(0, 7, "/run/b.sock"));
    }
}

//! Identifies the client of a connection, and groups clients that share a limit.

use std::net::IpAddr;

use sidecar_signer::Caller;
use sidecar_util::Hotkey;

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
    /// All clients that have not proved their identity.
    Anonymous,
    /// An IP address, or a /64 network in IPv6.
    Address(IpAddr),
    Hotkey(Hotkey),
    /// A container of the pod.
    Container(u64),
}

//! The trait that carries messages to other members. This crate does no networking itself.
//!
//! Members accept connections from listed hotkeys, and from hotkeys that are still in the group (see
//! [`crate::ConsensusManager::accepts`]).

use std::time::Duration;

use async_trait::async_trait;
use sidecar_util::config::Member;

use crate::rpc::wire::{PeerReply, PeerRequest};

/// Sends a request to a member and returns the reply.
///
/// Resolve the address again after a failure, because the name may then point to a new host. If the transport can
/// verify hotkeys, it must only connect to the hotkey of the member.
///
/// # Cancel safety
/// A call can be dropped at any time. The member may still have received the request.
#[async_trait]
pub trait PeerTransport: Send + Sync + 'static {
    /// Calls a member. Returns an error after `timeout` at the latest.
    async fn call(&self, peer: &Member, request: PeerRequest, timeout: Duration) -> Result<PeerReply, TransportError>;
}

/// An error of [`PeerTransport::call`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
#[non_exhaustive]
pub enum TransportError {
    #[error("no connection to {address}: {cause}")]
    Unreachable { address: String, cause: String },
    #[error(
        "no connection to {address}: one side finds the other's certificate expired or not valid yet. Check the clocks of both machines"
    )]
    Clock { address: String },
    #[error("no reply from {address} within {} ms", timeout.as_millis())]
    Timeout { address: String, timeout: Duration },
    #[error("invalid reply from {address}: {cause}")]
    Malformed { address: String, cause: String },
}

//! Messages of clients that are no members of the group. They can only change keys, with commands that they have signed.

use serde::{Deserialize, Serialize};
use sidecar_store::{Command, Reply};

use crate::rpc::wire::{WireError, decode, encode};

/// A request of a client that is no member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ExternalRequest {
    /// Requests the generation of the client's last certificate.
    Generation,
    /// Executes a [`Command::Certify`] or [`Command::Envelope`] of the client.
    Submit(Command),
}

/// The reply of a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are clear")]
pub enum ExternalReply {
    Generation(u64),
    Executed(Reply),
}

impl ExternalRequest {
    /// Encodes the message with its version.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a message of the same version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        decode(bytes)
    }
}

impl ExternalReply {
    /// Encodes the message with its version.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a message of the same version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        decode(bytes)
    }
}

//! Messages from clients outside the group. These clients can only change keys, with commands that they have signed.

use serde::{Deserialize, Serialize};
use sidecar_store::keyspace::with_steps_max;
use sidecar_store::{Command, Reply};

use crate::rpc::wire::{WireError, decode, encode};

/// Maximum number of commands, comparisons and operations in an envelope: 256 transactions with two full branches.
const STEPS_MAX: usize = 256 * 257;

/// Maximum size in bytes of any request other than a signed batch of store changes (an envelope). Such requests can
/// contain lists that are decoded without a length limit.
const OTHER_BYTES_MAX: usize = 4096;

/// The two bytes that follow the version byte in a request with an envelope: the variant indexes of
/// [`ExternalRequest::Submit`] and [`Command::Envelope`].
const SUBMIT_ENVELOPE: [u8; 2] = [1, 7];

/// A request from a client outside the group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ExternalRequest {
    /// Requests the generation (serial number) of the client's latest session key certificate.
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

    /// Decodes a request using a bounded amount of memory. Fails if the request has a different wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        if bytes.len() > OTHER_BYTES_MAX && bytes[1..3] != SUBMIT_ENVELOPE {
            return Err(WireError::Decode(serde::de::Error::custom("only a write can be this large")));
        }
        with_steps_max(STEPS_MAX, || decode(bytes))
    }
}

impl ExternalReply {
    /// Encodes the message with its version.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a reply. Fails if the reply has a different wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        decode(bytes)
    }
}

#[cfg(test)]
mod tests {
    use ed25519_dalek::SigningKey;
    use sidecar_store::envelope::Envelope;
    use sidecar_store::keyspace::{self, Operation, Transaction};

    use super::*;
    use crate::types::proposal::Proposal;

    fn is_decoded(command: &Command) -> bool {
        ExternalRequest::decode(&ExternalRequest::Submit(command.clone()).encode()).is_ok()
    }

    #[test]
    fn request_that_needs_much_memory_is_not_decoded() {
        let envelope = |commands| {
            Command::Envelope(Envelope::new("test", [1; 32].into(), &SigningKey::from_bytes(&[1; 32]), 1, commands))
        };
        let transaction = |steps| {
            let success = vec![Operation::Transaction(Transaction::default()); steps];
            keyspace::Command::Execute(Transaction { success, ..Transaction::default() })
        };
        assert!(is_decoded(&envelope(vec![transaction(STEPS_MAX - 1)])));
        let too_large = [
            envelope(vec![transaction(STEPS_MAX)]),
            envelope(vec![transaction(0); STEPS_MAX + 1]),
            Command::Keys(transaction(OTHER_BYTES_MAX)),
        ];
        for command in too_large {
            assert!(!is_decoded(&command));
            assert!(Proposal::from(&command).command().is_ok(), "the log has no limit");
        }
    }
}

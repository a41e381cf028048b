//! The check that the submitter's owner makes before every signature and every transmission.

use async_trait::async_trait;
use sidecar_util::NetUid;

use crate::extrinsics::failure::FailureClass;
use crate::extrinsics::journal::ExtrinsicHash;
use crate::extrinsics::record::AttemptRecord;
use crate::extrinsics::second_signer::Watched;

/// Reason why nothing may be signed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}")]
pub struct GateError {
    /// The reason and the fix.
    pub reason: String,
    /// What the caller can do.
    pub class: FailureClass,
}

/// Decides whether the submitter may sign or send an extrinsic. It is consulted before every signature and every
/// transmission, and any error counts as a refusal.
///
/// A gate can also store records of the sent extrinsics, so that a process without the journal can take over.
#[async_trait]
pub trait Gate: Send + Sync {
    /// Checks whether this process may submit a call for this subnet now. `call` is the chain's name for the call.
    /// `attempt` is the extrinsic that is about to be sent. If it is permitted, [`Self::recorded`] includes it from
    /// then on.
    async fn permit(&self, call: &str, netuid: NetUid, attempt: Option<&AttemptRecord>) -> Result<(), GateError>;

    /// Returns the records of the most recent extrinsics that this process and its predecessors may have sent.
    fn recorded(&self) -> Vec<AttemptRecord> {
        Vec::new()
    }

    /// Removes the record of an extrinsic that was never sent or was rejected, and so is in no transaction pool.
    fn forget(&self, _extrinsic: ExtrinsicHash) {}

    /// Tells the gate which extrinsics belong to open requests, so that it evicts their records last.
    fn keep(&self, _extrinsics: &[ExtrinsicHash]) {}

    /// Returns whether a request must fail if the journal cannot be written. A gate that stores its own records of the
    /// extrinsics can return false.
    fn needs_journal(&self) -> bool {
        true
    }

    /// Returns the blocks to search for another process's weights, if the gate cannot currently tell whether such a
    /// process has taken over.
    fn unverified(&self) -> Option<Watched> {
        None
    }
}

/// A gate that permits every call, for a hotkey that only this process holds.
#[derive(Debug, Clone, Copy, Default)]
pub struct OpenGate;

#[async_trait]
impl Gate for OpenGate {
    async fn permit(&self, _call: &str, _netuid: NetUid, _attempt: Option<&AttemptRecord>) -> Result<(), GateError> {
        Ok(())
    }
}

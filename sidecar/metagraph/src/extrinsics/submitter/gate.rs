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

/// The check before every signature and every transmission. All errors mean no.
///
/// A gate can also keep records of the extrinsics, for a process that continues without the journal.
#[async_trait]
pub trait Gate: Send + Sync {
    /// Checks whether this process may submit a call for this subnet now. `call` is the chain's name for the call.
    /// `attempt` is the extrinsic that is about to be sent. If it is permitted, [`Self::recorded`] includes it from
    /// then on.
    async fn permit(&self, call: &str, netuid: NetUid, attempt: Option<&AttemptRecord>) -> Result<(), GateError>;

    /// The last extrinsics of this process and of those before it.
    fn recorded(&self) -> Vec<AttemptRecord> {
        Vec::new()
    }

    /// Removes the record of an extrinsic that no pool has.
    fn forget(&self, _extrinsic: ExtrinsicHash) {}

    /// Tells the gate which extrinsics belong to open requests, so that it evicts their records last.
    fn keep(&self, _extrinsics: &[ExtrinsicHash]) {}

    /// Whether a request fails if the journal cannot be written. A gate with its own records does not need that.
    fn needs_journal(&self) -> bool {
        true
    }

    /// Returns the blocks to search for another process's weights, if the gate cannot currently tell whether such a
    /// process has taken over.
    fn unverified(&self) -> Option<Watched> {
        None
    }
}

/// Permits everything, for hotkeys that only this process has.
#[derive(Debug, Clone, Copy, Default)]
pub struct OpenGate;

#[async_trait]
impl Gate for OpenGate {
    async fn permit(&self, _call: &str, _netuid: NetUid, _attempt: Option<&AttemptRecord>) -> Result<(), GateError> {
        Ok(())
    }
}

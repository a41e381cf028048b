//! The check that the submitter's owner makes before every signature and every transmission.

use async_trait::async_trait;
use sidecar_util::NetUid;

use crate::extrinsics::failure::FailureClass;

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
#[async_trait]
pub trait Gate: Send + Sync {
    /// Whether this process may submit this call for this subnet now. `call` is the chain's name of the call. No block
    /// from `death` on can include the extrinsic.
    async fn permit(&self, call: &str, netuid: NetUid, death: u64) -> Result<(), GateError>;
}

/// Permits everything, for hotkeys that only this process has.
#[derive(Debug, Clone, Copy, Default)]
pub struct OpenGate;

#[async_trait]
impl Gate for OpenGate {
    async fn permit(&self, _call: &str, _netuid: NetUid, _death: u64) -> Result<(), GateError> {
        Ok(())
    }
}

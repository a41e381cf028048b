//! Stores a stopping signer's open requests in the lease that it releases, so that the next holder can resume them,
//! even on another volume.
//!
//! The lease is used because it exists with or without a group, and the next holder reads it before signing anything.
//! The requests are encrypted, because they contain unrevealed weights, and because permission to write a lease must
//! not imply permission to submit extrinsics.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use sidecar_metagraph::extrinsics::OpenRequest;
use tracing::warn;

use super::Signer;

/// Maximum size of the requests as JSON. The annotations of a Lease hold 256 KiB, and weights for 256 neurons have about 5 KiB.
const BYTES_MAX: usize = 160 * 1024;

impl Signer {
    /// Leaves requests to the next holder of the lease.
    pub(super) fn hand_over(&self, mut requests: Vec<OpenRequest>) {
        while !requests.is_empty() {
            let json = serde_json::to_vec(&requests).expect("the journal stores the same values");
            if json.len() <= BYTES_MAX {
                return self.lease.hand_over(BASE64.encode(self.keys.cipher.encrypt(&self.handover_context(), json)));
            }
            warn!("the lease has no room for an open submission: the next signer does not continue it");
            requests.pop();
        }
    }

    /// The requests that the previous holder has left. Returns them once, after this process has acquired the lease.
    pub(super) fn take_handover(&self) -> Vec<OpenRequest> {
        let Some(text) = self.lease.take_handover() else { return Vec::new() };
        let json = BASE64.decode(text).ok().and_then(|bytes| self.keys.cipher.decrypt(&self.handover_context(), bytes));
        json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_else(|| {
            warn!("cannot read the open submissions of the previous signer: it had another key, chain or release");
            Vec::new()
        })
    }

    /// Contains the version of the format.
    fn handover_context(&self) -> String {
        let network = self.network.borrow();
        let chain = network.genesis_hash.map(|hash| hash.to_string()).unwrap_or_default();
        format!("handover 1 {} {chain}", network.netuid)
    }
}

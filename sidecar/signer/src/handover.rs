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

/// Maximum size of the handed-over requests, as JSON. A Lease's annotations are limited to 256 KiB, and weights for 256
/// neurons take about 5 KiB.
const BYTES_MAX: usize = 160 * 1024;

impl Signer {
    /// Encrypts unfinished requests and leaves them for the next lease holder. Drops the last ones if they do not all
    /// fit.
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

    /// Returns the unfinished requests that the previous lease holder left. They are returned only once, after this
    /// process has acquired the lease.
    pub(super) fn take_handover(&self) -> Vec<OpenRequest> {
        let Some(text) = self.lease.take_handover() else { return Vec::new() };
        let json = BASE64.decode(text).ok().and_then(|bytes| self.keys.cipher.decrypt(&self.handover_context(), bytes));
        json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_else(|| {
            warn!("cannot read the open submissions of the previous signer: it had another key, chain or release");
            Vec::new()
        })
    }

    /// Returns the encryption context, which binds the handed-over requests to a format version, a subnet and a chain.
    fn handover_context(&self) -> String {
        let network = self.network.borrow();
        let chain = network.genesis_hash.map_or_default(|hash| hash.to_string());
        format!("handover 1 {} {chain}", network.netuid)
    }
}

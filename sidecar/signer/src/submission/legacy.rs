//! Idempotency keys in the journal files of release 77bb755, which have the form `OPERATION:USER_ID:KEY`.
//!
//! They cannot be converted when the journal is loaded, because the files do not name the caller's container.

use sidecar_metagraph::extrinsics::Request;

use crate::Caller;

/// Returns the key that such a file would have for this request.
pub(super) fn key(caller: Caller, key: &str, request: &Request) -> Option<String> {
    let operation = match request {
        Request::Weights(_) => "weights",
        Request::Axon(_) => "axon",
        Request::Commitment { .. } => "commitment",
        Request::Call { .. } => return None,
    };
    Some(format!("{operation}:{}:{key}", caller.uid))
}

/// Removes the operation from a stored key, if the key has one.
pub(super) fn without_operation(key: &str) -> &str {
    match key.split_once(':') {
        Some(("weights" | "axon" | "commitment", rest)) => rest,
        _ => key,
    }
}

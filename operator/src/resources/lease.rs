//! The Lease that the sidecar of a hotkey holds while it signs.
//!
//! The operator creates it and owns its labels. Only sidecars write its content. A pod may get and update its own
//! Lease, but not create one, because RBAC cannot limit `create` to a name. A Lease that no sidecar wrote yet counts
//! for them as one that is not there.

use k8s_openapi::api::coordination::v1::Lease;
use sha2::{Digest as _, Sha256};
use sidecar_util::Hotkey;

use super::owned_meta;
use crate::model::labels;
use crate::model::node::NodeObject;

/// Name of a hotkey's Lease. Nonces and blocks are of a chain, so each chain has its own; subnets of one chain share it.
pub(crate) fn name(genesis: &str, hotkey: &Hotkey) -> String {
    let digest = Sha256::digest(format!("{genesis}/{hotkey}"));
    format!("signer-{}", hex::encode(&digest[..20]))
}

pub(crate) fn lease(node: &NodeObject, name: &str, hotkey: &Hotkey) -> Lease {
    let mut metadata = owned_meta(node, name.to_owned());
    // For people: the name does not tell.
    metadata.labels.get_or_insert_default().insert(labels::HOTKEY.into(), hotkey.to_string());
    Lease { metadata, spec: None }
}

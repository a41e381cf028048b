//! The Lease that a sidecar holds while it submits extrinsics for a hotkey on a subnet.
//!
//! The operator creates the Lease and manages its labels, while sidecars write its spec. A pod may get and update its
//! own Lease but not create one, because RBAC cannot restrict `create` to a name. Sidecars treat a Lease that no
//! sidecar has written yet as if it did not exist.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use sidecar_util::{Hotkey, NetUid};

use super::{owned_meta, reservation};
use crate::model::labels;
use crate::model::workload::Workload;

const FLAG: &str = "--lease=";

/// Returns the Lease name for a chain, subnet and hotkey. The chart's admission policy requires the `signer-` prefix.
/// The form without a netuid names no Lease, but is part of each pod's hash.
pub(crate) fn name(genesis: &str, netuid: Option<NetUid>, hotkey: &Hotkey) -> String {
    format!("signer-{}", reservation::name(genesis, netuid, hotkey))
}

/// Sets the sidecar's `--lease` flag and the Lease annotation on a pod that has not been created yet.
pub(crate) fn assign(pod: &mut Pod, lease: &str) {
    let flag = format!("{FLAG}{}/{lease}", pod.namespace().unwrap_or_default());
    let mut containers = pod.spec.iter_mut().flat_map(|spec| spec.init_containers.iter_mut().flatten());
    if let Some(sidecar) = containers.find(|container| container.name == labels::SIDECAR) {
        let args = sidecar.args.get_or_insert_default();
        args.retain(|arg| !arg.starts_with(FLAG));
        args.push(flag);
    }
    pod.annotations_mut().insert(labels::LEASE.into(), lease.into());
}

pub(crate) fn lease(workload: &Workload, name: &str, hotkey: &Hotkey) -> Lease {
    let mut metadata = owned_meta(workload, name.to_owned());
    // The label is for users, because the name does not reveal the hotkey.
    metadata.labels.get_or_insert_default().insert(labels::HOTKEY.into(), hotkey.to_string());
    Lease { metadata, spec: None }
}

//! The Lease that a sidecar holds while it submits the extrinsics of a hotkey on a subnet.
//!
//! The operator creates it and owns its labels. Only sidecars write its content. A pod may get and update its own
//! Lease, but not create one, because RBAC cannot limit `create` to a name. A Lease that no sidecar wrote yet counts
//! for them as one that is not there.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use sidecar_util::{Hotkey, NetUid};

use super::{owned_meta, reservation};
use crate::model::labels;
use crate::model::workload::Workload;

const FLAG: &str = "--lease=";

/// The Lease of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseAccess<'a> {
    pub(crate) name: &'a str,
    /// If not, the sidecar can only read the Lease, and submits no extrinsics.
    pub(crate) may_hold: bool,
}

/// Name of the Lease of a hotkey on a subnet of a chain. Without a subnet, it is the shared Lease of earlier releases. The chart's
/// admission policy requires the prefix.
pub(crate) fn name(genesis: &str, netuid: Option<NetUid>, hotkey: &Hotkey) -> String {
    format!("signer-{}", reservation::name(genesis, netuid, hotkey))
}

/// Names the Lease in the sidecar's flag and in the annotation of a pod that is yet to be created.
pub(crate) fn assign(pod: &mut Pod, lease: LeaseAccess<'_>) {
    let flag = format!("{FLAG}{}/{}", pod.namespace().unwrap_or_default(), lease.name);
    let mut containers = pod.spec.iter_mut().flat_map(|spec| spec.init_containers.iter_mut().flatten());
    if let Some(sidecar) = containers.find(|container| container.name == labels::SIDECAR) {
        let args = sidecar.args.get_or_insert_default();
        args.retain(|arg| !arg.starts_with(FLAG));
        args.push(flag);
    }
    if lease.may_hold {
        pod.annotations_mut().insert(labels::LEASE.into(), lease.name.into());
    } else {
        pod.annotations_mut().remove(labels::LEASE);
    }
}

pub(crate) fn lease(workload: &Workload, name: &str, hotkey: &Hotkey) -> Lease {
    let mut metadata = owned_meta(workload, name.to_owned());
    // For people: the name does not tell.
    metadata.labels.get_or_insert_default().insert(labels::HOTKEY.into(), hotkey.to_string());
    Lease { metadata, spec: None }
}

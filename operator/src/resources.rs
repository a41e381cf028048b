//! Builders for the Kubernetes objects that the operator creates. They are pure functions: the same spec always
//! produces the same object.

pub(crate) mod checkpoint;
pub(crate) mod claim;
pub(crate) mod config_map;
pub(crate) mod disruption_budget;
pub(crate) mod download;
mod drain;
pub(crate) mod files;
pub(crate) mod lease;
pub(crate) mod log_archive;
pub(crate) mod mounts;
pub(crate) mod network_policy;
pub(crate) mod placeholder;
pub(crate) mod pod;
pub(crate) mod ports;
pub(crate) mod preparation;
pub(crate) mod raw_sockets;
pub(crate) mod record;
pub(crate) mod reservation;
pub(crate) mod role;
pub(crate) mod role_binding;
pub(crate) mod service;
pub(crate) mod service_account;
pub(crate) mod settings;
pub(crate) mod sidecar;
pub(crate) mod source;
pub(crate) mod standby;
pub(crate) mod variables;
pub(crate) mod wallet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::model::labels;
use crate::model::workload::Workload;

/// Returns the metadata for an object that a workload owns, and that is garbage-collected with it.
pub(crate) fn owned_meta(workload: &Workload, name: String) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(workload.key.namespace.clone()),
        labels: Some(labels::of_workload(&workload.key, &workload.spec.network)),
        owner_references: Some(vec![workload.owner.clone()]),
        ..ObjectMeta::default()
    }
}

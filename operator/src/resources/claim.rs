//! A workload's `PersistentVolumeClaim`s (PVCs).
//!
//! The sidecar's volume stores the journal of what the hotkey has sent to the chain, what the signer has seen, and a
//! validator's Raft log and state. Miners need a PVC too. An emptyDir would be lost whenever a spec change replaces the
//! pod, and a sidecar without its journal could send the same extrinsic twice.
//!
//! Each hotkey of a workload has its own volume, identified by a label. If the workload returns to an earlier hotkey,
//! that hotkey's journal is still there.
//!
//! The `spec.state` volume belongs to the user's code, and is kept when the hotkey changes.

use std::collections::BTreeMap;

use crds::v1alpha1::{Network, StorageRetention, StorageSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, Pod, VolumeResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use sha2::{Digest as _, Sha256};
use sidecar_util::Hotkey;
use sidecar_util::access::SIZE_MIB_DEFAULT;

use super::mounts::DATA_VOLUME;
use super::owned_meta;
use super::sidecar::{STATE_VOLUME, store_mib};
use crate::model::replicas::Volume;
use crate::model::workload::{Kind, Workload, WorkloadKey};
use crate::model::{labels, quantity};

/// Returns the name of the sidecar's PVC for any hotkey other than the first one that the workload used.
pub(crate) fn later_name(key: &WorkloadKey, hotkey: &Hotkey) -> String {
    let digest = Sha256::digest(hotkey.to_string());
    format!("{}-{}", key.claim_name(), hex::encode(&digest[..5]))
}

/// Returns the hotkey in the label of a sidecar's PVC, whose sent extrinsics the PVC records. PVCs from earlier
/// releases lack this label.
pub(crate) fn hotkey(claim: &PersistentVolumeClaim) -> Option<Hotkey> {
    claim.labels().get(labels::HOTKEY)?.parse().ok()
}

/// Returns the name of the PVC that a pod's sidecar mounts.
pub(crate) fn mounted(pod: &Pod) -> Option<&str> {
    claim_of(pod, STATE_VOLUME)
}

/// Returns the name of the PVC that a pod mounts for `spec.state`.
pub(crate) fn mounted_by_program(pod: &Pod) -> Option<&str> {
    claim_of(pod, DATA_VOLUME)
}

fn claim_of<'a>(pod: &'a Pod, volume: &str) -> Option<&'a str> {
    let found = pod.spec.as_ref()?.volumes.iter().flatten().find(|found| found.name == volume)?;
    Some(&found.persistent_volume_claim.as_ref()?.claim_name)
}

const PROGRAM_PREFIX: &str = crds::v1alpha1::files::DATA_CLAIM_PREFIX;

/// Returns the name of the PVC for `spec.state`.
pub(crate) fn program_name(key: &WorkloadKey) -> String {
    format!("{PROGRAM_PREFIX}{}", key.object_name())
}

/// Returns whether one of the operator's PVCs is for `spec.state`.
pub(crate) fn is_of_program(claim: &PersistentVolumeClaim) -> bool {
    claim.name_any().starts_with(PROGRAM_PREFIX)
}

/// Builds the PVC for `spec.state`, if the workload has that field.
pub(crate) fn program_claim(workload: &Workload, volume: Option<&Volume>) -> Option<PersistentVolumeClaim> {
    let state = workload.spec.state.as_ref()?;
    let class = state.storage_class_name.clone().or_else(|| workload.spec.storage.storage_class_name.clone());
    let name = format!("{}{}", program_name(&workload.key), volume.map_or("", |volume| &volume.suffix));
    Some(build(
        workload,
        owned_meta(workload, name),
        volume.and_then(|volume| volume.claim.as_ref()),
        &state.size,
        class,
    ))
}

/// Returns whether the template uses the PVC on which `kubectl mycelium import` places volumes.
pub(crate) fn mounts_imported(workload: &Workload) -> bool {
    let name = crds::v1alpha1::files::imported_claim(&workload.key.object_name());
    let volumes = workload.spec.template.spec.read().volumes.unwrap_or_default();
    volumes.iter().filter_map(|volume| volume.persistent_volume_claim.as_ref()).any(|source| source.claim_name == name)
}

/// Builds the sidecar's PVC for a hotkey.
pub(crate) fn claim(
    workload: &Workload,
    network: &Network,
    live: Option<&PersistentVolumeClaim>,
    name: &str,
    hotkey: &Hotkey,
) -> PersistentVolumeClaim {
    let storage = &workload.spec.storage;
    let mut meta = owned_meta(workload, name.to_owned());
    let labels = meta.labels.get_or_insert_default();
    labels.insert(labels::HOTKEY.into(), hotkey.to_string());
    // A Network that is deleted and recreated finds its group by this label. Only a bootstrapped group is recorded,
    // because nobody would bootstrap a group that is known only from the label.
    let recorded = network.status.as_ref().and_then(|status| status.group.as_ref()).filter(|group| group.bootstrapped);
    let recorded = recorded.map(|group| group.cluster_id.clone());
    let group = recorded
        .or_else(|| live?.labels().get(labels::GROUP).cloned())
        .filter(|_| workload.key.kind == Kind::Validator);
    labels.extend(group.map(|group| (labels::GROUP.to_owned(), group)));
    build(workload, meta, live, &size(workload, network), storage.storage_class_name.clone())
}

/// Returns the size of the sidecar's PVC. The API server fills in the default for `storage.size`, so that value counts
/// as unset. The size then scales with the store, which needs space for its log, snapshots and scheduled backups.
fn size(workload: &Workload, network: &Network) -> Quantity {
    let (own, store_mib) = (&workload.spec.storage.size, store_mib(workload, network));
    if *own != StorageSpec::default().size || store_mib == SIZE_MIB_DEFAULT {
        return own.clone();
    }
    Quantity(format!("{}Gi", store_mib.div_ceil(SIZE_MIB_DEFAULT)))
}

/// Builds a PVC. It has an owner reference only if it is to be deleted with the workload, so a retained PVC has no
/// owner.
pub(crate) fn build(
    workload: &Workload,
    mut meta: ObjectMeta,
    live: Option<&PersistentVolumeClaim>,
    wanted: &Quantity,
    storage_class_name: Option<String>,
) -> PersistentVolumeClaim {
    // Keep the live size if it is large enough. A volume cannot shrink, and the same size can be written in different
    // ways.
    let requests = live.and_then(|live| live.spec.as_ref()?.resources.as_ref()?.requests.as_ref());
    let size = requests.and_then(|requests| requests.get("storage"));
    let size = size.filter(|size| quantity::value(size) >= quantity::value(wanted)).unwrap_or(wanted);
    // Argo CD would prune a PVC without an owner if this label matched the name of an application.
    meta.labels.get_or_insert_default().remove(labels::INSTANCE);
    let metadata = match workload.spec.storage.retention {
        StorageRetention::Delete => meta,
        StorageRetention::Retain => ObjectMeta { owner_references: None, ..meta },
    };
    PersistentVolumeClaim {
        metadata,
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".into()]),
            resources: Some(VolumeResourceRequirements {
                requests: Some(BTreeMap::from([("storage".into(), size.clone())])),
                ..VolumeResourceRequirements::default()
            }),
            storage_class_name,
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    }
}

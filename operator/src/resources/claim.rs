//! The volume of what a node must not forget: the journal of what its hotkey sent to the chain, what its signer has seen, and
//! the log and state of a validator.
//!
//! A volume for miners, too, and no emptyDir: that one ends with the pod, a pod ends with every change of its spec, and who has
//! lost the journal may send to the chain a second time what was sent.
//!
//! Each hotkey of a node has a volume of its own, which its label names. A hotkey that returns to the node finds its journal.
//!
//! The volume of `spec.state` belongs to the program, and stays the same with another hotkey.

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

/// Name of the claim of a hotkey that is not the node's first one.
pub(crate) fn later_name(key: &WorkloadKey, hotkey: &Hotkey) -> String {
    let digest = Sha256::digest(hotkey.to_string());
    format!("{}-{}", key.claim_name(), hex::encode(&digest[..5]))
}

/// The hotkey whose journal a volume has. Claims of earlier versions do not name it.
pub(crate) fn hotkey(claim: &PersistentVolumeClaim) -> Option<Hotkey> {
    claim.labels().get(labels::HOTKEY)?.parse().ok()
}

/// Name of the claim that the sidecar of a pod mounts.
pub(crate) fn mounted(pod: &Pod) -> Option<&str> {
    claim_of(pod, STATE_VOLUME)
}

/// Name of the claim for `spec.state` in a pod.
pub(crate) fn mounted_by_program(pod: &Pod) -> Option<&str> {
    claim_of(pod, DATA_VOLUME)
}

fn claim_of<'a>(pod: &'a Pod, volume: &str) -> Option<&'a str> {
    let found = pod.spec.as_ref()?.volumes.iter().flatten().find(|found| found.name == volume)?;
    Some(&found.persistent_volume_claim.as_ref()?.claim_name)
}

const PROGRAM_PREFIX: &str = crds::v1alpha1::files::DATA_CLAIM_PREFIX;

/// Name of the claim for `spec.state`.
pub(crate) fn program_name(key: &WorkloadKey) -> String {
    format!("{PROGRAM_PREFIX}{}", key.object_name())
}

/// Whether a claim of the operator is one for `spec.state`.
pub(crate) fn is_of_program(claim: &PersistentVolumeClaim) -> bool {
    claim.name_any().starts_with(PROGRAM_PREFIX)
}

/// The claim for `spec.state`.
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

/// The claim of a hotkey.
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
    // A Network that was deleted and created again finds its group by this label. Nobody would found a group that was only
    // named, so such a group gets none.
    let recorded = network.status.as_ref().and_then(|status| status.group.as_ref()).filter(|group| group.bootstrapped);
    let recorded = recorded.map(|group| group.cluster_id.clone());
    let group = recorded
        .or_else(|| live?.labels().get(labels::GROUP).cloned())
        .filter(|_| workload.key.kind == Kind::Validator);
    labels.extend(group.map(|group| (labels::GROUP.to_owned(), group)));
    build(workload, meta, live, &size(workload, network), storage.storage_class_name.clone())
}

/// The API server fills in the default of `storage.size`, so this value counts as not set. It then grows with the store, which needs
/// space for its log, its snapshots and the scheduled backups.
fn size(workload: &Workload, network: &Network) -> Quantity {
    let (own, store_mib) = (&workload.spec.storage.size, store_mib(workload, network));
    if *own != StorageSpec::default().size || store_mib == SIZE_MIB_DEFAULT {
        return own.clone();
    }
    Quantity(format!("{}Gi", store_mib.div_ceil(SIZE_MIB_DEFAULT)))
}

/// The claim belongs to the node only where it is to go with it: a volume that is to stay has no owner.
fn build(
    workload: &Workload,
    mut meta: ObjectMeta,
    live: Option<&PersistentVolumeClaim>,
    wanted: &Quantity,
    storage_class_name: Option<String>,
) -> PersistentVolumeClaim {
    // A volume cannot shrink, and the same size can be written in different ways.
    let requests = live.and_then(|live| live.spec.as_ref()?.resources.as_ref()?.requests.as_ref());
    let size = requests.and_then(|requests| requests.get("storage"));
    let size = size.filter(|size| quantity::value(size) >= quantity::value(wanted)).unwrap_or(wanted);
    // Argo CD prunes an object without an owner if this label has the name of an application.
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

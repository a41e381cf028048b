//! Names, labels and annotations of the objects that the operator creates.

use std::collections::BTreeMap;

pub(crate) use crds::v1alpha1::annotations::*;

pub(crate) use crds::v1alpha1::source::{FETCH, INSTALL};

use crate::model::workload::WorkloadKey;

/// Field manager of everything the operator applies.
pub(crate) const FIELD_MANAGER: &str = "mycelium-operator";

/// Finalizer that delays the deletion of a workload until its pod is gone and its hotkey is released.
pub(crate) const FINALIZER: &str = "mycelium.network/release";
/// Finalizer that delays the deletion of a Network until its workloads are gone.
pub(crate) const NETWORK_FINALIZER: &str = "mycelium.network/nodes";

/// Label: name of the Network.
pub(crate) const NETWORK: &str = "mycelium.network/network";
/// Label: `validator` or `miner`.
pub(crate) const KIND: &str = "mycelium.network/kind";
/// Label: name of the Validator or Miner.
pub(crate) const WORKLOAD: &str = "mycelium.network/node";

/// Pod label: name of the Validator that the replica belongs to. Only the active pod also has [`WORKLOAD`].
pub(crate) const REPLICA_OF: &str = "mycelium.network/replica-of";
/// Pod label: number of the pod's replica.
pub(crate) const REPLICA: &str = "mycelium.network/replica";
pub(crate) const COMPONENT: &str = "app.kubernetes.io/component";
pub(crate) const INSTANCE: &str = "app.kubernetes.io/instance";

/// PVC annotation: the Kubernetes node on which the program last ran, present until the program has run on [`MACHINE`].
/// Empty if the program has never used this PVC.
pub(crate) const LAST_RUN_ON: &str = "mycelium.network/last-run-on";

/// Label of a signing Lease or a PVC: SS58 address of its hotkey.
pub(crate) const HOTKEY: &str = "mycelium.network/hotkey";

/// Label of a validator's PVC: id of the Raft group whose log it contains.
pub(crate) const GROUP: &str = "mycelium.network/group";

/// Annotation: hash of the object as it was last applied. This is the only way to detect that a field was removed from
/// the desired state.
pub(crate) const APPLIED: &str = "mycelium.network/applied";
/// Pod annotation: when the sidecar image was changed in the running pod.
pub(crate) const SIDECAR_CHANGED: &str = "mycelium.network/sidecar-changed";
/// Pod annotation: when each container's current series of crashes began, as JSON.
pub(crate) const CRASHES: &str = "mycelium.network/crashes";
/// Pod annotation: marks a pod that was created from the last working pod, because the spec is invalid or a Network or
/// sidecar change must not be used yet.
pub(crate) const RESTORED: &str = "mycelium.network/restored";
/// Pod annotation that lists, as JSON, the newer images that the pod runs instead of its template's images.
pub(crate) const UPDATE: &str = "mycelium.network/update";
/// Pod annotation: marks a pod that may be updated to a tag such as `v1.10`, which is not an exact semantic version.
pub(crate) const LENIENT_TAGS: &str = "mycelium.network/lenient-tags";
/// Pod annotation: marks a pod that retries its git commit in an empty Python environment, because the commit crashed
/// with the packages of an earlier commit.
pub(crate) const EMPTY_ENVIRONMENT: &str = "mycelium.network/empty-environment";
/// Pod annotation: marks a pod whose checkpoints include the data of `spec.source`.
pub(crate) const CHECKPOINTS_SOURCE: &str = "mycelium.network/checkpoints-source";
/// Pod annotation: the version of the operator's defaults that the pod was built with.
pub(crate) const POD_DEFAULTS: &str = "mycelium.network/pod-defaults";
/// Annotation of a working pod in the history: the newest version of the group's state that its sidecar has read.
pub(crate) const STATE_VERSION: &str = "mycelium.network/state-version";
/// Pod annotation: the port on which the pod receives requests from peers.
pub(crate) const AXON_PORT: &str = "mycelium.network/axon-port";
/// Annotation: name of the signing Lease that the pod may hold.
pub(crate) const LEASE: &str = "mycelium.network/lease";
/// Annotation of a signing Lease: the earlier holder that did not release the Lease itself, and may still be setting
/// weights. The sidecar also reads and writes it.
pub(crate) const PREDECESSOR: &str = "mycelium.network/predecessor";
/// Annotation: hash of the Network's configuration file. Changing it makes the kubelet refresh the pod's copy of the
/// file immediately, instead of within a minute.
pub(crate) const CONFIG_VERSION: &str = "mycelium.network/config-version";

/// Annotation: hash of the workload's own settings that apply without a restart. Works like [`CONFIG_VERSION`].
pub(crate) const SETTINGS_VERSION: &str = "mycelium.network/node-settings-version";

/// Pod annotation: the names of the labels that came from the template, so that a label can be removed when the
/// template drops it.
pub(crate) const TEMPLATE_LABELS: &str = "mycelium.network/template-labels";
/// The annotations that are kept up to date on a running pod, regardless of its revision.
pub(crate) const PATCHED_ANNOTATIONS: [&str; 3] = [CONFIG_VERSION, SETTINGS_VERSION, TEMPLATE_LABELS];

/// Annotation of a download pod: its images, as JSON.
pub(crate) const DOWNLOAD: &str = "mycelium.network/download";
/// Annotation of a workload's pod: the images of a download pod that the API server has rejected.
pub(crate) const DOWNLOAD_REFUSED: &str = "mycelium.network/download-refused";

/// Label selector for all objects that the operator manages.
pub(crate) const MANAGED: &str = "app.kubernetes.io/managed-by=mycelium";

/// Name of the native sidecar in every pod.
pub(crate) const SIDECAR: &str = "sidecar";

/// Returns the labels of every object created for a workload.
pub(crate) fn of_workload(key: &WorkloadKey, network: &str) -> BTreeMap<String, String> {
    let mut labels = of_network(network);
    labels.insert(COMPONENT.into(), key.kind.as_str().into());
    labels.insert(INSTANCE.into(), key.name.clone());
    labels.insert(KIND.into(), key.kind.as_str().into());
    labels.insert(WORKLOAD.into(), key.name.clone());
    labels
}

/// Returns the labels of every object created for a Network.
pub(crate) fn of_network(network: &str) -> BTreeMap<String, String> {
    BTreeMap::from([
        ("app.kubernetes.io/name".into(), "mycelium".into()),
        ("app.kubernetes.io/managed-by".into(), "mycelium".into()),
        (NETWORK.into(), network.into()),
    ])
}

/// Returns the labels that select only the workload's active pod.
pub(crate) fn selector(key: &WorkloadKey) -> BTreeMap<String, String> {
    BTreeMap::from([(KIND.into(), key.kind.as_str().into()), (WORKLOAD.into(), key.name.clone())])
}

/// Returns the labels that select the pod of a replica, whether it is active or a standby.
pub(crate) fn of_replica(key: &WorkloadKey, replica: u8) -> BTreeMap<String, String> {
    BTreeMap::from([(REPLICA_OF.into(), key.name.clone()), (REPLICA.into(), replica.to_string())])
}

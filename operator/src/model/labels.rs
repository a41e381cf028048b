//! Names, labels and annotations of what the operator makes.

use std::collections::BTreeMap;

pub(crate) use crds::v1alpha1::annotations::*;

pub(crate) use crds::v1alpha1::source::{FETCH, INSTALL};

use crate::model::workload::WorkloadKey;

/// Field manager of everything the operator applies.
pub(crate) const FIELD_MANAGER: &str = "mycelium-operator";

/// Holds a node back from deletion until its pod is gone and its hotkey is free.
pub(crate) const FINALIZER: &str = "mycelium.network/release";
/// Holds a Network back from deletion until its nodes are gone.
pub(crate) const NETWORK_FINALIZER: &str = "mycelium.network/nodes";

/// Label: name of the Network.
pub(crate) const NETWORK: &str = "mycelium.network/network";
/// Label: `validator` or `miner`.
pub(crate) const KIND: &str = "mycelium.network/kind";
/// Label: name of the Validator or Miner.
pub(crate) const WORKLOAD: &str = "mycelium.network/node";

/// Label of a pod: name of the Validator of which it is a replica. Only the active pod also has [`WORKLOAD`].
pub(crate) const REPLICA_OF: &str = "mycelium.network/replica-of";
/// Label of a pod: number of its replica.
pub(crate) const REPLICA: &str = "mycelium.network/replica";
pub(crate) const COMPONENT: &str = "app.kubernetes.io/component";
pub(crate) const INSTANCE: &str = "app.kubernetes.io/instance";

/// Annotation of a claim: the Kubernetes node that has mounted it last.
pub(crate) const MACHINE: &str = "mycelium.network/machine";
/// Annotation of a claim whose program has yet to run on [`MACHINE`]: where it has run last. Empty if it has never used this claim.
pub(crate) const LAST_RUN_ON: &str = "mycelium.network/last-run-on";

/// Label of a signing Lease and of a volume: SS58 address of its hotkey.
pub(crate) const HOTKEY: &str = "mycelium.network/hotkey";

/// Label of a validator's volume: id of the group whose log it has.
pub(crate) const GROUP: &str = "mycelium.network/group";

/// Annotation: hash of what was applied last; a field taken back from the desired state shows in nothing else.
pub(crate) const APPLIED: &str = "mycelium.network/applied";
/// Annotation of a pod: the time at which its sidecar got another image.
pub(crate) const SIDECAR_CHANGED: &str = "mycelium.network/sidecar-changed";
/// Annotation of a pod that was made from the last working one, because the spec is invalid or a shared change is not proven.
pub(crate) const RESTORED: &str = "mycelium.network/restored";
/// Annotation of a pod: the images that `spec.updates` has put in place of the template's, as JSON.
pub(crate) const UPDATE: &str = "mycelium.network/update";
/// Annotation of a pod whose commit has crashed with the old packages, and is tried without them.
pub(crate) const EMPTY_ENVIRONMENT: &str = "mycelium.network/empty-environment";
/// Annotation of a pod whose checkpoints include the data of `spec.source`.
pub(crate) const CHECKPOINTS_SOURCE: &str = "mycelium.network/checkpoints-source";
/// Annotation of a pod: the port at which it receives the requests of peers.
pub(crate) const AXON_PORT: &str = "mycelium.network/axon-port";
/// Annotation: name of the signing Lease that the pod may hold.
pub(crate) const LEASE: &str = "mycelium.network/lease";
/// Annotation of a signing Lease with an earlier holder that has not released it. The sidecar reads and writes it too.
pub(crate) const PREDECESSOR: &str = "mycelium.network/predecessor";
/// Annotation: hash of the Network's configuration file. Changing it makes the kubelet bring the pod's copy up to date at once
/// instead of within a minute.
pub(crate) const CONFIG_VERSION: &str = "mycelium.network/config-version";

/// Annotation: hash of the node's own settings that apply while the pod runs. Works like [`CONFIG_VERSION`].
pub(crate) const SETTINGS_VERSION: &str = "mycelium.network/node-settings-version";

/// Annotation of a pod: the names of the labels from its template, so that one can be removed when the template drops it.
pub(crate) const TEMPLATE_LABELS: &str = "mycelium.network/template-labels";
/// The annotations that follow the node while its pod runs, whatever the pod's revision is.
pub(crate) const PATCHED_ANNOTATIONS: [&str; 3] = [CONFIG_VERSION, SETTINGS_VERSION, TEMPLATE_LABELS];

/// Annotation of a download pod: its images, as JSON.
pub(crate) const DOWNLOAD: &str = "mycelium.network/download";
/// Annotation of a node's pod: the images of a download pod that the API server has refused.
pub(crate) const DOWNLOAD_REFUSED: &str = "mycelium.network/download-refused";

/// Selects everything of the operator's.
pub(crate) const MANAGED: &str = "app.kubernetes.io/managed-by=mycelium";

/// Name of the native sidecar in every pod.
pub(crate) const SIDECAR: &str = "sidecar";

/// Labels of everything made for a node.
pub(crate) fn of_workload(key: &WorkloadKey, network: &str) -> BTreeMap<String, String> {
    let mut labels = of_network(network);
    labels.insert(COMPONENT.into(), key.kind.as_str().into());
    labels.insert(INSTANCE.into(), key.name.clone());
    labels.insert(KIND.into(), key.kind.as_str().into());
    labels.insert(WORKLOAD.into(), key.name.clone());
    labels
}

/// Labels of everything made for a Network.
pub(crate) fn of_network(network: &str) -> BTreeMap<String, String> {
    BTreeMap::from([
        ("app.kubernetes.io/name".into(), "mycelium".into()),
        ("app.kubernetes.io/managed-by".into(), "mycelium".into()),
        (NETWORK.into(), network.into()),
    ])
}

/// Labels that select a node's pod and nothing else.
pub(crate) fn selector(key: &WorkloadKey) -> BTreeMap<String, String> {
    BTreeMap::from([(KIND.into(), key.kind.as_str().into()), (WORKLOAD.into(), key.name.clone())])
}

/// Labels that select the pod of a replica, whether it is active or a standby.
pub(crate) fn of_replica(key: &WorkloadKey, replica: u8) -> BTreeMap<String, String> {
    BTreeMap::from([(REPLICA_OF.into(), key.name.clone()), (REPLICA.into(), replica.to_string())])
}

//! Defines which parts of an object are cached for each kind.

use std::fmt::Debug;
use std::sync::Arc;

use crds::Json;
use crds::v1alpha1::{HotkeyReservation, HotkeyReservationSpec};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, ContainerStatus, Node, PersistentVolumeClaim, Pod, Service, ServiceAccount,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Cache, Cached, Caches};
use crate::model::kube_node::KubeNode;
use crate::model::labels;
use crate::resources::mounts::DATA_VOLUME;
use crate::resources::record::{self, Data};
use crate::resources::service;
use crate::resources::sidecar::STATE_VOLUME;
use crate::resources::wallet::{HOOK_VOLUME, WALLET_VOLUME};

/// Serialises an object without `managedFields` and `resourceVersion`, which change with every write.
fn text<K: Resource + Serialize + DeserializeOwned>(mut object: K) -> Json<K> {
    (object.meta_mut().managed_fields, object.meta_mut().resource_version) = (None, None);
    Json::new(&object)
}

impl Cached for Pod {
    type Facts = Json<Self>;

    const IS_APPLIED: bool = false;

    /// Keeps only the parts that a reconcile reads. This drops most of the spec, which is immutable in a running pod.
    fn facts(&self) -> Self::Facts {
        let mut pod = self.clone();
        if let Some(spec) = &mut pod.spec {
            (spec.affinity, spec.tolerations, spec.topology_spread_constraints) = (None, None, None);
            let read = |name: &str| [STATE_VOLUME, DATA_VOLUME, WALLET_VOLUME, HOOK_VOLUME].contains(&name);
            spec.volumes.iter_mut().for_each(|volumes| volumes.retain(|volume| read(&volume.name)));
            for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
                let Container {
                    name, image, resources, ports, restart_policy, startup_probe, mut volume_mounts, ..
                } = std::mem::take(container);
                let has_host_port = ports.iter().flatten().any(|port| port.host_port.is_some());
                let ports = if has_host_port || name == labels::SIDECAR { ports } else { None };
                let startup_probe = if name == labels::SIDECAR { startup_probe } else { None };
                if let Some(mounts) = &mut volume_mounts {
                    mounts.retain(|mount| mount.name == DATA_VOLUME);
                }
                *container = Container {
                    name,
                    image,
                    resources,
                    ports,
                    restart_policy,
                    startup_probe,
                    volume_mounts,
                    ..Container::default()
                };
            }
        }
        if let Some(status) = &mut pod.status {
            let statuses = [&mut status.init_container_statuses, &mut status.container_statuses];
            for container in statuses.into_iter().flatten().flatten() {
                let ContainerStatus { name, image, image_id, ready, started, restart_count, state, last_state, .. } =
                    std::mem::take(container);
                let rest = ContainerStatus::default();
                *container =
                    ContainerStatus { name, image, image_id, ready, started, restart_count, state, last_state, ..rest };
            }
        }
        text(pod)
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.pods
    }
}

impl Cached for PersistentVolumeClaim {
    type Facts = Json<Self>;

    fn facts(&self) -> Self::Facts {
        text(self.clone())
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.claims
    }
}

impl Cached for Node {
    type Facts = KubeNode;

    const IS_APPLIED: bool = false;

    fn facts(&self) -> Self::Facts {
        KubeNode::of(self)
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.kube_nodes
    }
}

/// A ConfigMap that lasts as long as a workload's volumes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StoredRecord {
    pub(crate) version: String,
    pub(crate) owners: Vec<OwnerReference>,
    /// Empty unless the ConfigMap stores a history or holds.
    pub(crate) data: Arc<Data>,
}

impl Cached for ConfigMap {
    type Facts = Option<StoredRecord>;

    fn facts(&self) -> Self::Facts {
        let name = self.name_any();
        let data = if record::is_record(&name) {
            self.data.clone().unwrap_or_default()
        } else if record::is_for_pods(&name) || name.ends_with(&crds::v1alpha1::hold::shell_config_map("")) {
            Data::new()
        } else {
            return None;
        };
        let version = self.resource_version().unwrap_or_default();
        Some(StoredRecord { version, owners: self.owner_references().to_vec(), data: Arc::new(data) })
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.config_maps
    }
}

impl Cached for Service {
    /// Axon Services are stored, because they contain the address that peers connect to. So are foreign Services, which
    /// publish ports. `None` for other Services.
    type Facts = Option<Json<Self>>;

    fn facts(&self) -> Self::Facts {
        (service::is_of_axon(&self.name_any()) || is_foreign(self)).then(|| text(self.clone()))
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.services
    }
}

impl Cached for NetworkPolicy {
    /// Only foreign policies are stored.
    type Facts = Option<Json<Self>>;

    fn facts(&self) -> Self::Facts {
        is_foreign(self).then(|| text(self.clone()))
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.policies
    }
}

/// Returns whether somebody other than the operator has created an object. Its labels do not tell, because
/// `kubectl expose` copies them from a pod.
pub(super) fn is_foreign(object: &impl Resource) -> bool {
    !object.annotations().contains_key(labels::APPLIED)
}

/// A HotkeyReservation without most of its metadata, which is several times larger than its spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reserved {
    pub(crate) name: String,
    pub(crate) uid: Option<String>,
    pub(crate) spec: HotkeyReservationSpec,
}

impl Cached for HotkeyReservation {
    type Facts = Reserved;

    const IS_APPLIED: bool = false;

    fn facts(&self) -> Self::Facts {
        Reserved { name: self.name_any(), uid: self.uid(), spec: self.spec.clone() }
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.reservations
    }
}

impl Cached for ServiceAccount {
    /// The creation timestamp.
    type Facts = Option<Timestamp>;

    fn facts(&self) -> Self::Facts {
        self.creation_timestamp().map(|time| time.0)
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.service_accounts
    }
}

macro_rules! cached_without_facts {
    ($($kind:ty: $field:ident),*) => {$(
        impl Cached for $kind {
            type Facts = ();

            fn facts(&self) {}

            fn cache(caches: &Caches) -> &Cache<Self> {
                &caches.$field
            }
        }
    )*};
}

cached_without_facts!(Role: roles, RoleBinding: role_bindings, PodDisruptionBudget: budgets);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_is_kept_with_all_that_a_reconcile_reads() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": "a", "resourceVersion": "1", "managedFields": [{ "manager": "x" }], "annotations": { "a": "b" } },
            "spec": {
                "nodeName": "m", "nodeSelector": { "disk": "fast" },
                "containers": [{ "name": "main", "image": "i:1", "args": ["x"], "resources": { "limits": { "cpu": "1" } } }],
            },
            "status": {
                "podIP": "10.0.0.1",
                "containerStatuses": [{ "name": "main", "image": "i:1", "imageID": "long", "ready": true, "restartCount": 0 }],
            },
        }))
        .unwrap();
        let kept = serde_json::to_value(pod.facts().read()).unwrap();
        assert_eq!(
            kept["spec"]["containers"],
            json!([{ "name": "main", "image": "i:1", "resources": { "limits": { "cpu": "1" } } }])
        );
        assert_eq!(kept["spec"]["nodeSelector"]["disk"], "fast");
        assert_eq!(kept["status"]["podIP"], "10.0.0.1");
        assert_eq!(kept["status"]["containerStatuses"][0]["ready"], true);
        assert_eq!(kept["status"]["containerStatuses"][0]["imageID"], "long");
        assert_eq!(kept["metadata"], json!({ "name": "a", "annotations": { "a": "b" } }));
    }
}

//! What the operator needs to know about a Kubernetes node. This module has no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeSelector, Pod, PodSpec};
use kube::ResourceExt as _;

/// Taints with which an administrator or a cloud provider marks a Kubernetes node as powered off.
const OFF: [&str; 2] = ["node.kubernetes.io/out-of-service", "node.cloudprovider.kubernetes.io/shutdown"];
/// Taints of Kubernetes nodes that are being drained without a cordon.
const CLOSED: [&str; 3] = [DISK_PRESSURE, "karpenter.sh/disrupted", "ToBeDeletedByClusterAutoscaler"];
const DISK_PRESSURE: &str = "node.kubernetes.io/disk-pressure";

/// A Kubernetes node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct KubeNode {
    pub(crate) name: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// Whether the Kubernetes node is closed to new pods, as during `kubectl drain`.
    pub(crate) is_cordoned: bool,
    /// Whether the kubelet is evicting pods to free disk space.
    pub(crate) is_disk_full: bool,
    /// Whether the Kubernetes node is known to be off, so that none of its containers are running.
    pub(crate) is_off: bool,
    /// When the Kubernetes node stopped reporting `Ready`. Its containers may still be running.
    pub(crate) silent_since: Option<Timestamp>,
    pub(crate) ready_since: Option<Timestamp>,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) identity: Identity,
    /// The name under which the same computer has rejoined the cluster, if it is down under this name.
    pub(crate) renamed_to: Option<String>,
}

/// The IDs that a kubelet reports for its computer, by which a renamed Kubernetes node is recognised. Each field can be
/// empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Identity {
    machine_id: String,
    system_uuid: String,
    boot_id: String,
}

impl KubeNode {
    pub(crate) fn of(node: &Node) -> Self {
        let taints = || node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let has_taint = |keys: &[&str]| taints().any(|taint| keys.contains(&taint.key.as_str()));
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let ready = conditions.find(|condition| condition.type_ == "Ready");
        let is_ready = ready.is_some_and(|ready| ready.status == "True");
        let since = ready.and_then(|ready| ready.last_transition_time.as_ref()).map(|time| time.0);
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let info = node.status.as_ref().and_then(|status| status.node_info.clone()).unwrap_or_default();
        Self {
            name: node.name_any(),
            labels: node.labels().clone(),
            is_cordoned: node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)) || has_taint(&CLOSED),
            is_disk_full: has_taint(&[DISK_PRESSURE]),
            is_off: has_taint(&OFF),
            silent_since: if is_ready { None } else { since },
            ready_since: if is_ready { since } else { None },
            addresses: addresses.filter_map(|one| one.address.parse().ok()).collect(),
            identity: Identity { machine_id: info.machine_id, system_uuid: info.system_uuid, boot_id: info.boot_id },
            renamed_to: None,
        }
    }

    /// Represents a Kubernetes node whose Node object was deleted. Kubernetes treats it as powered off.
    pub(crate) fn deleted(name: &str) -> Self {
        Self { name: name.to_owned(), is_off: true, ..Self::default() }
    }

    /// Returns whether the Kubernetes node is off or not `Ready`, so that its kubelet can neither start nor stop
    /// containers.
    pub(crate) fn is_down(&self) -> bool {
        self.is_off || self.silent_since.is_some()
    }

    /// Returns whether a new pod can start on this Kubernetes node, provided that the scheduler agrees.
    pub(crate) fn is_available(&self) -> bool {
        !self.is_down() && !self.is_cordoned
    }

    /// Returns whether this Kubernetes node is the same computer as the unresponsive `old`, under a new name.
    pub(crate) fn succeeds(&self, old: &Self) -> bool {
        let (own, other) = (&self.identity, &old.identity);
        let is_same_computer =
            !own.machine_id.is_empty() && own.machine_id == other.machine_id && own.system_uuid == other.system_uuid;
        // Test clusters run several kubelets on one computer at the same time, each with its own address.
        let is_neighbour = own.boot_id == other.boot_id && self.addresses != old.addresses;
        is_same_computer && !is_neighbour && !self.is_down()
    }

    /// Returns whether this Kubernetes node runs k3s, whose load balancer opens its ports on the Kubernetes nodes.
    pub(crate) fn is_k3s(&self) -> bool {
        self.labels.get("node.kubernetes.io/instance-type").is_some_and(|kind| kind == "k3s")
    }

    /// Returns whether a pod's node name, node selector and required affinity allow this Kubernetes node. The scheduler
    /// also checks taints and resources.
    pub(crate) fn is_selected_by(&self, pod: &PodSpec) -> bool {
        let affinity = pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let required = affinity.and_then(|own| own.required_during_scheduling_ignored_during_execution.as_ref());
        pod.node_name.as_ref().is_none_or(|name| *name == self.name)
            && pod.node_selector.iter().flatten().all(|(key, value)| self.labels.get(key) == Some(value))
            && required.is_none_or(|selector| self.matches(selector))
    }

    /// Returns whether this Kubernetes node satisfies the required node affinity of a volume or a pod.
    pub(crate) fn matches(&self, selector: &NodeSelector) -> bool {
        crds::affinity::matches(&self.name, &self.labels, selector)
    }
}

/// Returns the name of the Kubernetes node on which a pod is scheduled.
pub(crate) fn name_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn kube_node([machine_id, uuid, boot, address]: [&str; 4], ready: &str) -> KubeNode {
        let status = json!({
            "nodeInfo": { "machineID": machine_id, "systemUUID": uuid, "bootID": boot },
            "addresses": [{ "type": "InternalIP", "address": address }],
            "conditions": [{ "type": "Ready", "status": ready, "lastTransitionTime": "2026-01-01T00:00:00Z" }],
        });
        KubeNode::of(&serde_json::from_value(json!({ "status": status })).unwrap())
    }

    #[test]
    fn only_the_same_computer_counts_as_renamed() {
        let old = kube_node(["m", "u", "b", "10.0.0.1"], "Unknown");
        for (case, new, ready, is_renamed) in [
            ("restart of the kubelet", ["m", "u", "b", "10.0.0.1"], "True", true),
            ("reboot with DHCP", ["m", "u", "c", "10.0.0.2"], "True", true),
            ("clone of the disk", ["m", "v", "c", "10.0.0.2"], "True", false),
            ("new system on the same hardware", ["n", "u", "c", "10.0.0.1"], "True", false),
            ("second kubelet", ["m", "u", "b", "10.0.0.2"], "True", false),
            ("down under both names", ["m", "u", "c", "10.0.0.1"], "Unknown", false),
        ] {
            assert_eq!(kube_node(new, ready).succeeds(&old), is_renamed, "{case}");
        }
        assert!(
            !kube_node(["", "", "c", "10.0.0.2"], "True").succeeds(&kube_node(["", "", "b", "10.0.0.1"], "Unknown"))
        );
    }
}

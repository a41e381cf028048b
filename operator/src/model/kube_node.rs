//! What the operator needs to know of a Kubernetes node. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, Pod, PodSpec};
use kube::ResourceExt as _;

/// Taints that an administrator or a cloud gives to a machine that is switched off.
const OFF: [&str; 2] = ["node.kubernetes.io/out-of-service", "node.cloudprovider.kubernetes.io/shutdown"];
/// Taints of machines that are being emptied without a cordon.
const CLOSED: [&str; 3] = [DISK_PRESSURE, "karpenter.sh/disrupted", "ToBeDeletedByClusterAutoscaler"];
const DISK_PRESSURE: &str = "node.kubernetes.io/disk-pressure";

/// A Kubernetes node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct KubeNode {
    pub(crate) name: String,
    pub(crate) labels: BTreeMap<String, String>,
    /// Whether it takes no new pods, as during `kubectl drain`.
    pub(crate) is_cordoned: bool,
    /// Whether its kubelet evicts pods to free disk space.
    pub(crate) is_disk_full: bool,
    /// Whether it is known to run nothing.
    pub(crate) is_off: bool,
    /// Time since which it has not reported that it works. Its containers may still run.
    pub(crate) silent_since: Option<Timestamp>,
    pub(crate) ready_since: Option<Timestamp>,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) identity: Identity,
    /// The name under which it works now, if it is down under this one.
    pub(crate) renamed_to: Option<String>,
}

/// What a kubelet reports about its computer. Each field can be empty.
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

    /// A machine whose Node was deleted. Kubernetes takes it for one that is off.
    pub(crate) fn deleted(name: &str) -> Self {
        Self { name: name.to_owned(), is_off: true, ..Self::default() }
    }

    /// Whether its kubelet can neither start nor stop containers.
    pub(crate) fn is_down(&self) -> bool {
        self.is_off || self.silent_since.is_some()
    }

    /// Whether a new pod can start on it, if the scheduler agrees.
    pub(crate) fn is_available(&self) -> bool {
        !self.is_down() && !self.is_cordoned
    }

    /// Whether it is the computer of a silent Node, under a new name.
    pub(crate) fn succeeds(&self, old: &Self) -> bool {
        let (own, other) = (&self.identity, &old.identity);
        let is_same_computer =
            !own.machine_id.is_empty() && own.machine_id == other.machine_id && own.system_uuid == other.system_uuid;
        // Test clusters run several kubelets on one computer at the same time, each with its own address.
        let is_neighbour = own.boot_id == other.boot_id && self.addresses != old.addresses;
        is_same_computer && !is_neighbour && !self.is_down()
    }

    /// The load balancer of k3s opens its ports on the machines.
    pub(crate) fn is_k3s(&self) -> bool {
        self.labels.get("node.kubernetes.io/instance-type").is_some_and(|kind| kind == "k3s")
    }

    /// Whether the selectors of a pod allow it. The scheduler also checks taints and resources.
    pub(crate) fn is_selected_by(&self, pod: &PodSpec) -> bool {
        let affinity = pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let required = affinity.and_then(|own| own.required_during_scheduling_ignored_during_execution.as_ref());
        pod.node_name.as_ref().is_none_or(|name| *name == self.name)
            && pod.node_selector.iter().flatten().all(|(key, value)| self.labels.get(key) == Some(value))
            && required.is_none_or(|selector| self.matches(selector))
    }

    /// Whether it can mount a volume with this node affinity.
    pub(crate) fn matches(&self, selector: &NodeSelector) -> bool {
        selector.node_selector_terms.iter().any(|term| {
            let mut labels = term.match_expressions.iter().flatten();
            // The name is the only field that Kubernetes allows here.
            let mut fields = term.match_fields.iter().flatten();
            labels.all(|rule| allows(rule, self.labels.get(&rule.key)))
                && fields.all(|rule| allows(rule, Some(&self.name)))
        })
    }
}

fn allows(rule: &NodeSelectorRequirement, value: Option<&String>) -> bool {
    let is_listed = value.is_some_and(|value| rule.values.iter().flatten().any(|listed| listed == value));
    match rule.operator.as_str() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "DoesNotExist" => value.is_none(),
        _ => value.is_some(),
    }
}

/// Name of the machine that the scheduler has chosen for a pod.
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

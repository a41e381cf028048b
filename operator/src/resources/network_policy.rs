//! The `NetworkPolicy` that keeps other validators and miners away from a pod's private ports, such as a database's.
//!
//! Each pod has its own policy, with the pod's name. The policy selects the pod by [`LABEL`], which a pod only receives
//! when it is created. A pod without the label keeps its traffic until it is replaced.
//!
//! Policies add up, so this one could admit clients that the chart's or the user's policies exclude. To prevent that,
//! it opens nothing of its own accord while another ingress policy selects the pod.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crds::v1alpha1::AxonExposure;
use k8s_openapi::api::core::v1::{ContainerPort, Pod, Service};
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};

use super::owned_meta;
use super::ports::SidecarPorts;
use crate::model::labels;
use crate::model::workload::Workload;

/// Pod label: name of the policy that protects the pod. The chart's policies also use it.
pub(crate) const LABEL: &str = "mycelium.network/policy";
/// Annotation of the chart's policy: the comma-separated namespaces whose validators and miners may connect to the
/// published ports. The chart cannot write that rule itself, because it does not know the ports.
const PEER_NAMESPACES: &str = "mycelium.network/peer-namespaces";

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const TCP: &str = "TCP";

/// The objects in a workload's namespace that the operator has not created, but that affect its policies.
#[derive(Debug, Clone, Default)]
pub(crate) struct ForeignObjects {
    pub(crate) services: Vec<Service>,
    pub(crate) policies: Vec<NetworkPolicy>,
}

/// Labels a pod that has not been created yet, so that its policy selects it. Policies do not apply to `hostNetwork`.
pub(crate) fn assign(pod: &mut Pod) {
    if pod.spec.as_ref().is_some_and(|spec| spec.host_network != Some(true)) {
        let name = pod.name_any();
        pod.labels_mut().insert(LABEL.into(), name);
    }
}

/// Builds a pod's policy, or returns `None` if the pod lacks the label.
pub(crate) fn network_policy(workload: &Workload, pod: &Pod, foreign: &ForeignObjects) -> Option<NetworkPolicy> {
    let name = pod.labels().get(LABEL)?;
    let ports = published_ports(workload, pod, &foreign.services);
    let stricter: Vec<_> = foreign.policies.iter().filter(|policy| limits_ingress(policy, pod)).collect();

    let mut rules = Vec::new();
    if stricter.is_empty() {
        rules.push(NetworkPolicyIngressRule { from: None, ports: Some(ports.clone()) });
        // Pods such as Prometheus and ingress controllers do not run a subnet's code, so they may use every port.
        let others = NetworkPolicyPeer {
            namespace_selector: Some(LabelSelector::default()),
            pod_selector: Some(selector([requirement(MANAGED_BY, "NotIn", ["mycelium"])])),
            ip_block: None,
        };
        rules.push(NetworkPolicyIngressRule { from: Some(vec![others]), ports: None });
    }
    for namespaces in stricter.iter().filter_map(|policy| policy.annotations().get(PEER_NAMESPACES)) {
        rules.push(NetworkPolicyIngressRule { from: Some(vec![workloads_in(namespaces)]), ports: Some(ports.clone()) });
    }

    Some(NetworkPolicy {
        metadata: owned_meta(workload, pod.name_any()),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(LabelSelector {
                match_labels: Some([(LABEL.into(), name.clone())].into()),
                match_expressions: None,
            }),
            policy_types: Some(vec!["Ingress".into()]),
            // The API server drops an empty list, which would look like a change.
            ingress: if rules.is_empty() { None } else { Some(rules) },
            egress: None,
        }),
    })
}

/// Returns the sidecar's ports, the axon's port, the host ports, and the ports that the user's Services lead to.
fn published_ports(workload: &Workload, pod: &Pod, services: &[Service]) -> Vec<NetworkPolicyPort> {
    let SidecarPorts { http, peer } = SidecarPorts::of_pod(pod);
    let mut ports = BTreeSet::from([http, peer].map(|port| (TCP, port.to_string())));

    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let on_host = containers.flat_map(|one| one.ports.iter().flatten()).filter(|port| port.host_port.is_some());
    let (private, public): (Vec<_>, Vec<_>) = on_host.partition(|port| is_on_loopback(port));
    for port in public {
        ports.insert((port.protocol.as_deref().unwrap_or(TCP), port.container_port.to_string()));
    }

    if let Some(axon) = pod.annotations().get(labels::AXON_PORT) {
        // A validator without an axon can use the default axon port for something private.
        let is_private = workload.spec.axon.exposure == AxonExposure::None
            && private.iter().any(|port| port.container_port.to_string() == *axon);
        if !is_private {
            ports.insert((TCP, axon.clone()));
        }
    }

    let in_front = services.iter().filter(|service| leads_to(service, pod));
    for port in in_front.flat_map(|service| service.spec.iter().flat_map(|spec| spec.ports.iter().flatten())) {
        let target = match &port.target_port {
            Some(IntOrString::String(name)) => name.clone(),
            Some(IntOrString::Int(number)) => number.to_string(),
            None => port.port.to_string(),
        };
        ports.insert((port.protocol.as_deref().unwrap_or(TCP), target));
    }

    let entry = |(protocol, port): (&str, String)| NetworkPolicyPort {
        protocol: Some(protocol.into()),
        port: Some(port.parse().map_or(IntOrString::String(port), IntOrString::Int)),
        end_port: None,
    };
    ports.into_iter().map(entry).collect()
}

/// Returns whether only the Kubernetes node itself can connect to a host port. No policy restricts that traffic.
fn is_on_loopback(port: &ContainerPort) -> bool {
    let address = port.host_ip.as_ref().and_then(|address| address.parse::<IpAddr>().ok());
    address.is_some_and(|address| address.is_loopback())
}

fn leads_to(service: &Service, pod: &Pod) -> bool {
    let Some(wanted) = service.spec.as_ref().and_then(|spec| spec.selector.as_ref()) else { return false };
    !wanted.is_empty() && wanted.iter().all(|(label, value)| pod.labels().get(label) == Some(value))
}

fn limits_ingress(policy: &NetworkPolicy, pod: &Pod) -> bool {
    let Some(spec) = &policy.spec else { return false };
    let selected = Selector::try_from(spec.pod_selector.clone().unwrap_or_default());
    spec.policy_types.iter().flatten().any(|kind| kind == "Ingress")
        && selected.is_ok_and(|selected| selected.matches(pod.labels()))
}

/// Selects the validators and miners in some namespaces, without their download pods.
fn workloads_in(namespaces: &str) -> NetworkPolicyPeer {
    let pods = [requirement(MANAGED_BY, "In", ["mycelium"]), requirement(labels::NETWORK, "Exists", [])];
    NetworkPolicyPeer {
        namespace_selector: Some(selector([requirement("kubernetes.io/metadata.name", "In", namespaces.split(','))])),
        pod_selector: Some(selector(pods)),
        ip_block: None,
    }
}

fn selector(requirements: impl Into<Vec<LabelSelectorRequirement>>) -> LabelSelector {
    LabelSelector { match_expressions: Some(requirements.into()), match_labels: None }
}

fn requirement<'a>(key: &str, operator: &str, values: impl IntoIterator<Item = &'a str>) -> LabelSelectorRequirement {
    let values: Vec<String> = values.into_iter().map(Into::into).collect();
    let values = if values.is_empty() { None } else { Some(values) };
    LabelSelectorRequirement { key: key.into(), operator: operator.into(), values }
}

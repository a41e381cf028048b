//! Determines the address at which peers reach a workload's axon. This module has no I/O.

use std::net::{IpAddr, SocketAddr};

use crds::v1alpha1::{AxonExposure, AxonSpec, Network, WalletMode};
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use sidecar_util::check_public_ip;
use sidecar_util::config::AxonCorrection;

use crate::model::workload::WorkloadSpec;

/// Returns whether the published address is that of the Kubernetes node that runs the pod.
pub(crate) fn is_of_kube_node(axon: &AxonSpec) -> bool {
    axon.publish && axon.address.is_none() && matches!(axon.exposure, AxonExposure::NodePort | AxonExposure::HostPort)
}

/// Finds the address to publish for the axon, and checks that peers can use it.
///
/// 1. Takes the IP address from `axon.address` or, depending on the exposure, from the Service or the Kubernetes node.
/// 2. Checks that the address is public, unless the Network allows private addresses.
/// 3. Adds the external port.
///
/// # Errors
/// Returns a message that explains why there is no usable address yet.
pub(crate) fn find(
    axon: &AxonSpec,
    network: &Network,
    service: Option<&Service>,
    pod: Option<&Pod>,
    kube_node: Option<&Node>,
) -> Result<SocketAddr, String> {
    let allow_private = network.spec.allows_private_addresses();
    let ip = match axon.exposure {
        AxonExposure::None => return Err(no_address("the axon is not exposed")),
        exposure if exposure == AxonExposure::Static || axon.address.is_some() => {
            ip_in_spec(axon).ok_or_else(|| no_address("axon.address is not an IP address"))?
        }
        AxonExposure::ClusterIP => {
            let address = service.and_then(|service| service.spec.as_ref()?.cluster_ip.as_ref()?.parse().ok());
            address.ok_or_else(|| no_address("the Service has no address yet"))?
        }
        AxonExposure::Static | AxonExposure::LoadBalancer => load_balancer_ip(service)?,
        AxonExposure::HostPort | AxonExposure::NodePort => kube_node_ip(pod, kube_node, allow_private)
            .ok_or_else(|| no_address("the pod is not scheduled on a Kubernetes node yet"))?,
    };

    let ip = check_public_ip("axon.publish", ip, allow_private).map_err(|error| error.to_string())?;
    let port = outer_port(axon, service).ok_or_else(|| no_address("the Service has no port yet"))?;
    Ok(SocketAddr::new(ip, port))
}

/// Returns the message that explains why there is no address to publish.
fn no_address(what: &str) -> String {
    format!("axon.publish: {what}")
}

/// Returns `axon.address`, if it is set and is an IP address.
fn ip_in_spec(axon: &AxonSpec) -> Option<IpAddr> {
    axon.address.as_deref()?.parse().ok()
}

/// Returns the IP address of the Service's load balancer, or a message that explains why it has none.
fn load_balancer_ip(service: Option<&Service>) -> Result<IpAddr, String> {
    let entry = service.and_then(|service| service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?.first());
    let Some(entry) = entry else { return Err(no_address("the load balancer has no address yet")) };
    if let Some(ip) = &entry.ip
        && let Ok(ip) = ip.parse::<IpAddr>()
    {
        return Ok(ip);
    }

    let name = entry.hostname.as_deref().unwrap_or_default();
    Err(no_address(&format!(
        "the load balancer has only a name (`{name}`), but the chain stores IP addresses: \
         give the load balancer a fixed IP address with axon.serviceAnnotations, and enter it in axon.address"
    )))
}

/// Returns the external port, which peers connect to.
pub(crate) fn outer_port(axon: &AxonSpec, service: Option<&Service>) -> Option<u16> {
    let port = match (axon.external_port, axon.exposure) {
        (Some(port), _) => port,
        (None, AxonExposure::NodePort) => {
            let assigned = service.and_then(|service| service.spec.as_ref()?.ports.as_ref()?.first()?.node_port);
            assigned.or(axon.node_port)?
        }
        (None, _) => axon.port,
    };
    port.try_into().ok()
}

/// Returns the corrections that the sidecar makes to an axon address that the user's code publishes itself.
///
/// That code only knows the port that it listens on, which can differ from the external port.
pub(crate) fn correction(
    spec: &WorkloadSpec,
    network: Option<&Network>,
    service: Option<&Service>,
    pod: Option<&Pod>,
) -> AxonCorrection {
    let axon = &spec.axon;
    let sidecar_submits = spec.wallet.as_ref().is_some_and(|wallet| wallet.mode == WalletMode::Sidecar);
    if !sidecar_submits || axon.publish || axon.exposure == AxonExposure::None {
        return AxonCorrection::default();
    }
    AxonCorrection { ip: corrected_ip(axon, network, pod), ports: corrected_ports(axon, service) }
}

/// Returns the IP address that replaces the one from the user's code, if any.
fn corrected_ip(axon: &AxonSpec, network: Option<&Network>, pod: Option<&Pod>) -> Option<IpAddr> {
    // `Static` requires an address even if the user's code deliberately publishes a placeholder, so the address does
    // not imply that the user wants a correction.
    if matches!(axon.exposure, AxonExposure::Static | AxonExposure::LoadBalancer) {
        return None;
    }
    if let Some(ip) = ip_in_spec(axon) {
        return Some(ip);
    }

    // If the Network allows private addresses, the hook gives the user's code the pod's IP address. A NodePort is not
    // open on that address, so use the address of the Kubernetes node.
    let allow_private = network.is_some_and(|network| network.spec.allows_private_addresses());
    if axon.exposure == AxonExposure::NodePort && allow_private {
        return kube_node_ip(pod, None, true);
    }
    None
}

/// Returns the port that the user's code listens on and the external port, if they differ.
fn corrected_ports(axon: &AxonSpec, service: Option<&Service>) -> Option<(u16, u16)> {
    let inner = u16::try_from(axon.program_port()).ok()?;
    let outer = outer_port(axon, service)?;
    if inner == outer {
        return None;
    }
    Some((inner, outer))
}

/// Returns the public IP address of a Kubernetes node, or its internal one if `allow_private` is set.
fn kube_node_ip(pod: Option<&Pod>, kube_node: Option<&Node>, allow_private: bool) -> Option<IpAddr> {
    let addresses = kube_node.and_then(|kube_node| kube_node.status.as_ref()?.addresses.as_ref());
    let of_type = |wanted: &str| {
        let mut addresses = addresses.into_iter().flatten().filter(|address| address.type_ == wanted);
        addresses.find_map(|address| address.address.parse().ok())
    };

    if !allow_private && let Some(external) = of_type("ExternalIP") {
        return Some(external);
    }
    // A Kubernetes node that has a public address on its own interface reports only an `InternalIP`.
    if let Some(internal) = of_type("InternalIP") {
        return Some(internal);
    }
    pod?.status.as_ref()?.host_ip.as_ref()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{network, validator};

    #[expect(clippy::unwrap_in_result, reason = "the result is that of the tested function")]
    fn find_for(axon: Value, service: Value, public: bool) -> Result<SocketAddr, String> {
        let mut network = network();
        network.spec.allow_private_addresses = !public;
        let kube_node = json!({ "metadata": {}, "status": { "addresses": [
            { "type": "InternalIP", "address": "10.0.0.5" },
            { "type": "ExternalIP", "address": "198.51.100.5" },
            { "type": "ExternalIP", "address": "8.8.4.4" },
        ] } });
        let mut kube_node: Node = serde_json::from_value(kube_node).unwrap();
        kube_node.status.as_mut().unwrap().addresses.as_mut().unwrap().remove(1);
        let service: Service = serde_json::from_value(service).unwrap();
        find(&serde_json::from_value(axon).unwrap(), &network, Some(&service), None, Some(&kube_node))
    }

    #[test]
    fn each_exposure_has_its_address() {
        let check = |axon: Value, service: Value, public: bool, expected: &str| {
            assert_eq!(find_for(axon.clone(), service, public), Ok(expected.parse().unwrap()), "{axon}");
        };
        let service = json!({
            "spec": { "clusterIP": "10.96.0.9", "ports": [{ "port": 8091, "nodePort": 30500 }] },
            "status": { "loadBalancer": { "ingress": [{ "ip": "8.8.8.8" }] } },
        });
        let fixed = json!({ "exposure": "Static", "address": "8.8.8.9", "port": 80 });
        check(fixed, json!({}), true, "8.8.8.9:80");
        check(json!({ "exposure": "LoadBalancer" }), service.clone(), true, "8.8.8.8:8091");
        let named = json!({ "status": { "loadBalancer": { "ingress": [{ "hostname": "lb.example" }] } } });
        check(json!({ "exposure": "LoadBalancer", "address": "8.8.8.7" }), named, true, "8.8.8.7:8091");
        check(json!({ "exposure": "NodePort" }), service.clone(), true, "8.8.4.4:30500");
        check(json!({ "exposure": "NodePort", "address": "8.8.8.7" }), service.clone(), true, "8.8.8.7:30500");
        check(
            json!({ "exposure": "HostPort", "address": "8.8.8.7", "externalPort": 40123 }),
            json!({}),
            true,
            "8.8.8.7:40123",
        );
        check(json!({ "exposure": "HostPort" }), json!({}), true, "8.8.4.4:8091");
        check(json!({ "exposure": "HostPort" }), json!({}), false, "10.0.0.5:8091");
        check(json!({ "exposure": "ClusterIP" }), service, false, "10.96.0.9:8091");
    }

    #[test]
    fn a_program_gets_only_the_corrections_that_the_spec_asks_for() {
        let service =
            serde_json::from_value(json!({ "spec": { "ports": [{ "port": 8091, "nodePort": 30500 }] } })).unwrap();
        for (axon, expected) in [
            (json!({ "exposure": "NodePort" }), json!({ "ports": [8091, 30500] })),
            (json!({ "exposure": "HostPort", "address": "8.8.8.7" }), json!({ "ip": "8.8.8.7" })),
            (json!({ "exposure": "HostPort" }), json!({})),
            (json!({ "exposure": "Static", "address": "8.8.8.7" }), json!({})),
        ] {
            let workload = validator(|value| (value["spec"]["axon"], value["spec"]["wallet"]) = (axon, json!({})));
            assert_eq!(json!(correction(&workload.spec, None, Some(&service), None)), expected);
        }

        let mut network = network();
        network.spec.allow_private_addresses = true;
        let pod = json!({ "status": { "hostIP": "10.0.0.5" } });
        let axon = json!({ "exposure": "NodePort" });
        let workload = validator(|value| (value["spec"]["axon"], value["spec"]["wallet"]) = (axon, json!({})));
        let found =
            correction(&workload.spec, Some(&network), Some(&service), Some(&serde_json::from_value(pod).unwrap()));
        assert_eq!(json!(found), json!({ "ip": "10.0.0.5", "ports": [8091, 30500] }));
    }

    #[test]
    fn an_address_that_peers_cannot_use_is_not_published() {
        let refused = |axon: Value, service: Value, part: &str| {
            let error = find_for(axon, service, true).unwrap_err();
            assert!(error.starts_with("axon.publish") && error.contains(part), "{error}");
        };
        let service = json!({ "spec": { "clusterIP": "10.96.0.9" } });
        refused(json!({ "exposure": "ClusterIP" }), service, "`10.96.0.9` is not a public address");
        let named = json!({ "status": { "loadBalancer": { "ingress": [{ "hostname": "lb.example" }] } } });
        refused(json!({ "exposure": "LoadBalancer" }), named, "has only a name (`lb.example`)");
        refused(json!({ "exposure": "LoadBalancer" }), json!({}), "no address yet");
    }
}

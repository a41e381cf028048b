//! The `AxonPublished` and `AxonExposed` conditions: whether the workload's axon is on the chain, and whether its port
//! reaches the pod.

use std::net::{IpAddr, SocketAddr};

use crds::v1alpha1::conditions::{AXON_EXPOSED, reason};
use crds::v1alpha1::{AxonExposure, AxonSpec};
use k8s_openapi::api::core::v1::{ContainerPort, PodSpec};
use sidecar_util::http::ServingState;
use sidecar_util::{Neuron, check_public_ip};

use super::{Kind, Observed, Verdict, Workload};

/// Returns the `AxonPublished` condition. If the chain lacks the axon, the message says who should publish it.
pub(super) fn published(workload: &Workload, observed: &Observed, neuron: Option<&Neuron>) -> Verdict {
    let Some(neuron) = neuron else {
        return Verdict::unknown("the hotkey is not registered, or the chain has not been read yet");
    };

    let on_chain = neuron.axon.as_ref().map(|axon| SocketAddr::new(axon.ip, axon.port));
    match &observed.axon {
        Some(Err(problem)) => return Verdict::no(reason::AXON_NOT_PUBLISHED, problem.clone()),
        Some(Ok(wanted)) if on_chain != Some(*wanted) => {
            let message = format!(
                "the sidecar publishes the axon {wanted} as soon as it can sign: \
                 `mycelium-sidecar submissions` in the container `sidecar` shows the progress"
            );
            return Verdict::no(reason::AXON_NOT_PUBLISHED, message);
        }
        _ => {}
    }
    if on_chain.is_some() {
        return Verdict::yes("the axon is published on the chain");
    }

    if workload.spec.axon.exposure == AxonExposure::None {
        return Verdict::no(reason::NOT_EXPOSED, "the axon is not exposed: spec.axon.exposure is None");
    }
    let is_starting = observed.sidecar.serving(workload).is_some_and(|serving| serving.state == ServingState::Starting);
    let message = if is_starting {
        "the miner has neither published an axon nor opened its port: \
         if the subnet does not need an axon, set spec.axon.exposure to None"
    } else if workload.spec.wallet.is_some() {
        "the axon is not published on the chain: the subnet's code should publish it with serve_axon, \
         so check its log"
    } else {
        "the axon is not published on the chain: set spec.axon.publish to true"
    };
    Verdict::no(reason::AXON_NOT_PUBLISHED, message)
}

/// Returns the `AxonExposed` condition, or `None` unless the user's code has published an axon itself.
pub(super) fn exposed(workload: &Workload, observed: &Observed, neuron: Option<&Neuron>) -> Option<Verdict> {
    if !observed.chain.attempted {
        return workload.status.condition(AXON_EXPOSED).map(Verdict::on_record);
    }
    if workload.spec.axon.publish {
        return None;
    }

    let on_chain = neuron?.axon.as_ref()?;
    let port = i32::from(on_chain.port);
    let is_forwarded = workload.spec.axon.external_port == Some(port);
    if is_forwarded || is_exposed(&workload.spec.axon, &workload.spec.template.spec.read(), on_chain.ip, port) {
        return Some(Verdict::yes(format!("port {port} is published on the chain, and the spec exposes it")));
    }

    // Validators that are based on the subnet template publish the default port without serving anything on it.
    let is_harmless = workload.key.kind == Kind::Validator && port == AxonSpec::DEFAULT_PORT;
    let message = format!(
        "port {port} is published on the chain, but is not exposed: if peers connect to it, \
         set spec.axon to {{exposure: HostPort, port: {port}}}, \
         or use the exposure Static if you route the traffic yourself"
    );
    Some(Verdict::no(if is_harmless { reason::NOT_EXPOSED } else { reason::PORT_CLOSED }, message))
}

/// Returns whether `spec.axon` or the pod template lets peers reach the address `ip` and `port` on the chain.
fn is_exposed(axon: &AxonSpec, template: &PodSpec, ip: IpAddr, port: i32) -> bool {
    let is_exposed_by_axon = match axon.exposure {
        AxonExposure::None => false,
        AxonExposure::Static => true,
        AxonExposure::ClusterIP => axon.port == port && check_public_ip("axon", ip, false).is_err(),
        AxonExposure::NodePort => match axon.node_port {
            Some(node_port) => node_port == port,
            // Kubernetes chooses the node port, so assume that any port other than axon.port is that one.
            None => axon.port != port,
        },
        AxonExposure::HostPort | AxonExposure::LoadBalancer => axon.port == port,
    };
    if is_exposed_by_axon || template.host_network == Some(true) {
        return true;
    }

    let mut ports = template.containers.iter().flat_map(|container| container.ports.iter().flatten());
    ports.any(|declared| declared.host_port == Some(port) && !is_bound_to_loopback(declared))
}

fn is_bound_to_loopback(port: &ContainerPort) -> bool {
    let Some(host_ip) = &port.host_ip else { return false };
    host_ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn port_is_exposed_by_the_axon_or_by_a_public_host_port() {
        for (exposure, axon_port, host_ip, ip, expected) in [
            ("None", 8099, "127.0.0.1", "8.8.8.8", false),
            ("None", 8091, "", "8.8.8.8", true),
            ("HostPort", 8091, "::1", "8.8.8.8", false),
            ("HostPort", 8099, "::1", "8.8.8.8", true),
            ("NodePort", 8099, "::1", "8.8.8.8", false),
            ("ClusterIP", 8099, "::1", "8.8.8.8", false),
            ("ClusterIP", 8099, "::1", "10.0.0.1", true),
        ] {
            let axon = from_value(json!({ "exposure": exposure, "port": axon_port })).unwrap();
            let ports = json!([{ "containerPort": 80, "hostPort": 8099, "hostIP": host_ip }]);
            let template = from_value(json!({ "containers": [{ "name": "main", "ports": ports }] })).unwrap();
            assert_eq!(is_exposed(&axon, &template, ip.parse().unwrap(), 8099), expected, "{axon:?} {host_ip} {ip}");
        }
    }
}

//! The ports that the sidecar uses in a workload's pod.

use crds::v1alpha1::Network;
use k8s_openapi::api::core::v1::{ContainerPort, Pod};

use crate::model::labels;
use crate::model::workload::WorkloadSpec;

/// Name of the sidecar's HTTP port, by which Prometheus and network policies find it.
const HTTP_NAME: &str = "mycelium-http";
/// Name of the sidecar's port for the validator group, by which network policies find it.
const PEER_NAME: &str = "mycelium-peer";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SidecarPorts {
    /// Port of the HTTP API.
    pub(crate) http: u16,
    /// Port for traffic between members of the validator group.
    pub(crate) peer: u16,
}

impl SidecarPorts {
    /// The ports of every validator's Service, and the default for pods without a wallet.
    pub(crate) const STANDARD: Self = Self { http: 9100, peer: 9101 };
    /// The default ports for pods with `spec.wallet`. Some subnets' code uses port 9100 itself, which users cannot
    /// change. These ports are below both the Kubernetes NodePort range and Linux's ephemeral range, so they are also
    /// free with `hostNetwork`.
    const WITH_WALLET: Self = Self { http: 28471, peer: 28472 };

    pub(crate) fn of_spec(spec: &WorkloadSpec) -> Self {
        let default = if spec.wallet.is_some() { Self::WITH_WALLET } else { Self::STANDARD };
        Self {
            http: spec.sidecar.http_port.unwrap_or(default.http),
            peer: spec.sidecar.peer_port.unwrap_or(default.peer),
        }
    }

    pub(crate) fn of_pod(pod: &Pod) -> Self {
        let mut containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
        let sidecar = containers.find(|container| container.name == labels::SIDECAR);
        let port = |name: &str| {
            let port = sidecar?.ports.iter().flatten().find(|port| port.name.as_deref() == Some(name))?;
            u16::try_from(port.container_port).ok()
        };
        Self {
            http: port(HTTP_NAME).unwrap_or(Self::STANDARD.http),
            peer: port(PEER_NAME).unwrap_or(Self::STANDARD.peer),
        }
    }

    pub(super) fn container_ports(self) -> Vec<ContainerPort> {
        let port = |name: &str, port: u16| ContainerPort {
            name: Some(name.into()),
            container_port: port.into(),
            ..ContainerPort::default()
        };
        vec![port(HTTP_NAME, self.http), port(PEER_NAME, self.peer)]
    }
}

/// Default port on which the sidecar relays connections to the chain. The Bittensor SDKs use it for the network
/// `local`.
const LOCAL_CHAIN: u16 = 9944;
/// Port on which the sidecar relays connections to the chain if the pod uses `LOCAL_CHAIN` itself, or uses
/// `hostNetwork` and so may share that port with a subtensor node.
const OTHER_CHAIN: u16 = 28473;

/// Returns the port on 127.0.0.1 at which the sidecar relays connections to the chain. There is no relay by default if
/// the Network specifies its own endpoints.
pub(crate) fn chain_port(spec: &WorkloadSpec, network: &Network) -> Option<u16> {
    if spec.sidecar.chain_port.is_some() || !network.spec.chain.endpoints.is_empty() {
        return spec.sidecar.chain_port;
    }
    let is_taken = spec.template.spec.read().host_network == Some(true) || is_in_use(spec, LOCAL_CHAIN);
    Some(if is_taken { OTHER_CHAIN } else { LOCAL_CHAIN })
}

/// Returns whether the spec assigns this port to a container, the axon, or the sidecar's HTTP or peer listener.
pub(crate) fn is_in_use(spec: &WorkloadSpec, port: u16) -> bool {
    let template = spec.template.spec.read();
    let containers = template.containers.iter().chain(template.init_containers.iter().flatten());
    let declared = containers.flat_map(|container| container.ports.iter().flatten()).map(|port| port.container_port);
    let SidecarPorts { http, peer } = SidecarPorts::of_spec(spec);
    let own = [http.into(), peer.into(), spec.axon.program_port(), spec.axon.pod_port()];
    declared.chain(own).any(|used| used == i32::from(port))
}

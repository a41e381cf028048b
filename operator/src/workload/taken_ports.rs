//! Prevents a workload from taking over a port that another process uses on a Kubernetes node.
//!
//! Host ports, node ports and k3s load balancers are implemented as packet filter rules. These rules divert connections
//! from any process that listens on the same port, and neither side sees an error. The operator therefore tries to
//! connect to a port before a workload opens it for the first time. Later starts are not checked, because a process
//! that has started listening since must not stop a working workload from restarting.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crds::v1alpha1::hold::HoldReason;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{ContainerPort, Pod, Service};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::caches::Caches;
use crate::model::kube_node::{self, KubeNode};
use crate::resources::placeholder;
use crate::workload::observe::Observed;

/// Connection timeout, which can be short because the Kubernetes nodes are nearby. If a firewall drops the packets, the
/// port counts as free.
const DEADLINE: Duration = Duration::from_secs(1);
const CONCURRENCY: usize = 64;

/// A TCP port on a Kubernetes node, bound to one address or to all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Port {
    number: i32,
    address: Option<IpAddr>,
}

/// Returns a message if the pod has to wait because one of its new host ports is in use.
///
/// 1. Finds the host ports that neither the current pod nor the last working pod has.
/// 2. Finds the Kubernetes nodes that the pod can run on. If the current pod runs on one of them, only that one counts.
/// 3. Tries to connect to each of these ports on each of these Kubernetes nodes.
pub(super) async fn of_pod(caches: &Caches, observed: &Observed, pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let working = observed.history.working.iter().map(|working| &*working.pod);
    let earlier: Vec<&Pod> = observed.pod.iter().chain(working).collect();

    // A pod that waits for its data opens no ports. The process that is being migrated still uses them.
    let waits_for_data = placeholder::is_for(pod, HoldReason::WaitingForData);
    // With `hostNetwork`, a conflict gives the user's code the usual "address in use" error.
    if spec.host_network == Some(true) || waits_for_data {
        return None;
    }

    let mut ports = host_ports(pod);
    ports.retain(|port| !earlier.iter().any(|pod| has_host_port(pod, *port)));
    if ports.is_empty() {
        return None;
    }

    let mut kube_nodes =
        caches.kube_nodes.select(|kube_node| kube_node.is_available() && kube_node.is_selected_by(spec));
    if let Some(current) = observed.pod.as_ref().and_then(kube_node::name_of)
        && kube_nodes.iter().any(|kube_node| kube_node.name == current)
    {
        kube_nodes.retain(|kube_node| kube_node.name == current);
    }

    let message = conflict(caches, &kube_nodes, &ports).await?;
    if kube_nodes.len() > 1 {
        return Some(format!("{message}, or select other Kubernetes nodes in the template"));
    }
    Some(message)
}

/// Returns a message if the axon's Service has to wait because its new port is in use.
pub(super) async fn of_service(caches: &Caches, live: Option<&Service>, service: &Service) -> Option<String> {
    let wanted = service_port(service)?;
    if live.and_then(service_port) == Some(wanted) {
        return None;
    }
    let is_node_port = service.spec.as_ref()?.type_.as_deref() == Some("NodePort");
    let kube_nodes =
        caches.kube_nodes.select(|kube_node| kube_node.is_available() && (is_node_port || kube_node.is_k3s()));
    conflict(caches, &kube_nodes, &[Port { number: wanted, address: None }]).await
}

/// Returns the port that a Service may open on every Kubernetes node. A NodePort that Kubernetes assigns is not known
/// in advance.
fn service_port(service: &Service) -> Option<i32> {
    let spec = service.spec.as_ref()?;
    let port = spec.ports.as_ref()?.first()?;
    match spec.type_.as_deref()? {
        "NodePort" => port.node_port,
        "LoadBalancer" if spec.load_balancer_class.is_none() => Some(port.port),
        _ => None,
    }
}

/// Returns the TCP host ports of all containers of a pod.
fn host_ports(pod: &Pod) -> Vec<Port> {
    let containers =
        pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.filter_map(tcp_host_port).collect()
}

/// Returns the port that a container port opens on the Kubernetes node, if it is a TCP port with a `hostPort`.
fn tcp_host_port(port: &ContainerPort) -> Option<Port> {
    if port.protocol.as_deref().unwrap_or("TCP") != "TCP" {
        return None;
    }
    let number = port.host_port?;
    let address = port.host_ip.as_ref().and_then(|ip| ip.parse::<IpAddr>().ok());
    Some(Port { number, address: address.filter(|ip| !ip.is_unspecified()) })
}

fn has_host_port(pod: &Pod, port: Port) -> bool {
    host_ports(pod).iter().any(|own| own.number == port.number)
}

/// Returns a message about the first port on which something other than a Mycelium pod accepts connections. The
/// scheduler already prevents host port conflicts between pods.
async fn conflict(caches: &Caches, kube_nodes: &[KubeNode], ports: &[Port]) -> Option<String> {
    let mut targets = Vec::new();
    for kube_node in kube_nodes {
        for port in ports {
            let addresses = kube_node.addresses.iter().filter(|ip| port.address.is_none_or(|only| only == **ip));
            targets.extend(addresses.map(|ip| (kube_node.name.clone(), *ip, *port)));
        }
    }

    let mut results = futures::stream::iter(targets).map(try_connect).buffered(CONCURRENCY);
    while let Some(result) = results.next().await {
        let Some((name, port)) = result else { continue };
        let has_port = |pod: &Pod| kube_node::name_of(pod) == Some(&name) && has_host_port(pod, port);
        let pods_with_port = caches.pods.select(|pod| has_port(&pod.read()));
        if pods_with_port.is_empty() {
            return Some(format!(
                "another process is listening on port {} of the Kubernetes node `{name}`, \
                 and would lose its connections: stop that process, or choose another port",
                port.number
            ));
        }
    }
    None
}

/// Returns the name of the Kubernetes node and the port if something accepts a connection there.
async fn try_connect((kube_node, ip, port): (String, IpAddr, Port)) -> Option<(String, Port)> {
    let address = SocketAddr::new(ip, port.number.try_into().ok()?);
    timeout(DEADLINE, TcpStream::connect(address)).await.ok()?.ok()?;
    Some((kube_node, port))
}

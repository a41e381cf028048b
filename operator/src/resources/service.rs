//! The Services of a node: one for its sidecar, one for its axon.

use std::collections::BTreeMap;

use crds::v1alpha1::AxonExposure;
use k8s_openapi::api::core::v1::{Pod, Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use kube::ResourceExt as _;

use super::owned_meta;
use super::ports::SidecarPorts;
use crate::model::labels;
use crate::model::workload::{Kind, Workload, WorkloadKey};

/// The Service of a validator's sidecar: a steady address for the other members of the group. It leads to the pod before the pod
/// is ready, too, because members of a group that is being founded wait for each other.
///
/// Its own ports never change, so the addresses of the members do not depend on the `target` ports of the pod.
pub(crate) fn sidecar_service(workload: &Workload, target: SidecarPorts) -> Option<Service> {
    (workload.key.kind == Kind::Validator)
        .then(|| of_sidecar(workload, workload.key.object_name(), labels::selector(&workload.key), target))
}

/// The same for one of several replicas. [`sidecar_service`] then follows the active one.
pub(crate) fn replica_service(workload: &Workload, replica: u8, target: SidecarPorts) -> Service {
    of_sidecar(
        workload,
        replica_service_name(&workload.key, replica),
        labels::of_replica(&workload.key, replica),
        target,
    )
}

pub(crate) fn replica_service_name(key: &WorkloadKey, replica: u8) -> String {
    format!("replica{replica}-{}", key.name)
}

fn of_sidecar(workload: &Workload, name: String, selector: BTreeMap<String, String>, target: SidecarPorts) -> Service {
    Service {
        metadata: owned_meta(workload, name),
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".into()),
            selector: Some(selector),
            publish_not_ready_addresses: Some(true),
            ports: Some(vec![
                port("http", SidecarPorts::STANDARD.http.into(), target.http.into()),
                port("peer", SidecarPorts::STANDARD.peer.into(), target.peer.into()),
            ]),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// `host:port` of the peer service behind [`replica_service`], or without a replica, behind [`sidecar_service`].
pub(crate) fn peer_address(key: &WorkloadKey, replica: Option<u8>) -> String {
    let service = replica.map_or_else(|| key.object_name(), |replica| replica_service_name(key, replica));
    format!("{service}.{}.svc:{}", key.namespace, SidecarPorts::STANDARD.peer)
}

const AXON_PREFIX: &str = "axon-";

/// Name of the axon's Service. It begins with a word that is no kind of node, so no node's own Service can have it.
pub(crate) fn axon_service_name(key: &WorkloadKey) -> String {
    format!("{AXON_PREFIX}{}", key.object_name())
}

/// Whether a Service of the operator is one of an axon.
pub(crate) fn is_of_axon(service: &str) -> bool {
    service.starts_with(AXON_PREFIX)
}

/// The axon's Service, where the exposure asks for one. It leads to the port of the pod that runs, also if the spec has another one.
pub(crate) fn axon_service(workload: &Workload, pod: Option<&Pod>) -> Option<Service> {
    let axon = &workload.spec.axon;
    let target = pod.and_then(|pod| pod.annotations().get(labels::AXON_PORT)?.parse().ok()).unwrap_or(axon.pod_port());
    let (kind, keeps_client_address) = match axon.exposure {
        AxonExposure::ClusterIP => ("ClusterIP", false),
        AxonExposure::NodePort => ("NodePort", true),
        AxonExposure::LoadBalancer => ("LoadBalancer", true),
        AxonExposure::None | AxonExposure::HostPort | AxonExposure::Static => return None,
    };
    let mut metadata = owned_meta(workload, axon_service_name(&workload.key));
    if !axon.service_annotations.is_empty() {
        metadata.annotations.get_or_insert_default().extend(axon.service_annotations.clone());
    }
    Some(Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(kind.into()),
            selector: Some(labels::selector(&workload.key)),
            ports: Some(vec![ServicePort { node_port: axon.node_port, ..port("axon", axon.port, target) }]),
            load_balancer_class: axon.load_balancer_class.clone(),
            // Axons judge callers by address, so the address must survive the way in.
            external_traffic_policy: keeps_client_address.then(|| "Local".into()),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    })
}

fn port(name: &str, port: i32, target: i32) -> ServicePort {
    ServicePort {
        name: Some(name.into()),
        port,
        target_port: Some(IntOrString::Int(target)),
        protocol: Some("TCP".into()),
        ..ServicePort::default()
    }
}

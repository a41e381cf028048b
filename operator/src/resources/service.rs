//! The Services for a workload's sidecar and axon.

use std::collections::BTreeMap;

use crds::v1alpha1::AxonExposure;
use k8s_openapi::api::core::v1::{Pod, Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use kube::ResourceExt as _;

use super::owned_meta;
use super::ports::SidecarPorts;
use crate::model::labels;
use crate::model::workload::{Kind, Workload, WorkloadKey};

/// Builds the Service that gives a validator's sidecar a stable address for the other group members. It also routes to
/// a pod that is not ready, because members wait for each other while the group is bootstrapped.
///
/// The Service's own ports are fixed, so the members' addresses do not depend on the pod's `target` ports.
pub(crate) fn sidecar_service(workload: &Workload, target: SidecarPorts) -> Option<Service> {
    (workload.key.kind == Kind::Validator)
        .then(|| of_sidecar(workload, workload.key.object_name(), labels::selector(&workload.key), target))
}

/// Builds the sidecar Service for one of several replicas. [`sidecar_service`] then selects the active replica.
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

/// Returns the `host:port` for peer traffic through [`replica_service`], or through [`sidecar_service`] if `replica` is
/// `None`.
pub(crate) fn peer_address(key: &WorkloadKey, replica: Option<u8>) -> String {
    let service = replica.map_or_else(|| key.object_name(), |replica| replica_service_name(key, replica));
    format!("{service}.{}.svc:{}", key.namespace, SidecarPorts::STANDARD.peer)
}

const AXON_PREFIX: &str = "axon-";

/// Returns the name of the axon's Service. Its prefix is not a workload kind, so it cannot collide with a sidecar's
/// Service.
pub(crate) fn axon_service_name(key: &WorkloadKey) -> String {
    format!("{AXON_PREFIX}{}", key.object_name())
}

/// Returns whether one of the operator's Services is an axon Service.
pub(crate) fn is_of_axon(service: &str) -> bool {
    service.starts_with(AXON_PREFIX)
}

/// Builds the axon's Service, if the exposure type needs one. It targets the running pod's port, even if the spec has a
/// different port.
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
            // Preserve the client's source IP address, because axons use it to judge callers.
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

//! The checks and steps of a migrated workload's first start.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::Result;
use k8s_openapi::api::core::v1::ContainerPort;

use super::prepare;
use crate::cluster::first_start::{self, COPIED, COPYING};
use crate::cluster::pod_spec::containers;
use crate::cluster::state_gate;
use crate::cluster::target::{Target, kube_node};

/// Why a pod should not start yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the copy to `{0}` is incomplete: repeat it")]
    IncompleteCopy(String),
    #[error("no data was copied: run `kubectl mycelium copy`")]
    NoData,
    #[error("another process is listening on port {port} of {kube_node}, and would lose its connections: stop it")]
    PortTaken { port: u16, kube_node: String },
}

pub(crate) fn check(target: &Target, needs_data: bool) -> Result<(), Refusal> {
    let annotations = target.workload.metadata.annotations.clone().unwrap_or_default();
    if let Some((_, path)) = annotations.iter().find(|(name, _)| name.starts_with(COPYING)) {
        return Err(Refusal::IncompleteCopy(path.clone()));
    }
    if needs_data && !annotations.contains_key(COPIED) {
        return Err(Refusal::NoData);
    }
    refuse_taken_ports(target)
}

pub(crate) fn open_gate(target: &Target) -> Result<()> {
    prepare::remove_pod(target)?;
    first_start::allow(target)?;
    // Delete the pod, because the kubelet could take up to two minutes to retry the mount.
    target.kubectl.run(&["delete", "pod", &target.object_name(), "--ignore-not-found", "--wait=false"]).map(drop)
}

/// Fails if another process listens on one of the pod's host ports. The host port would silently take over the old
/// process's connections.
fn refuse_taken_ports(target: &Target) -> Result<(), Refusal> {
    let Some(pod) = target.pod.as_ref().filter(|_| state_gate::is_mounted(&target.workload)) else { return Ok(()) };
    let ip = pod.status.as_ref().and_then(|status| status.host_ip.as_ref()?.parse::<IpAddr>().ok());
    let Some(ip) = ip else { return Ok(()) };
    let ports = pod.spec.iter().flat_map(containers).flat_map(|container| container.ports.iter().flatten());
    for port in ports.filter(|port| port.protocol.as_deref() == Some("TCP") && is_on(port, ip)) {
        let Some(number) = port.host_port.and_then(|number| number.try_into().ok()) else { continue };
        if TcpStream::connect_timeout(&SocketAddr::new(ip, number), Duration::from_secs(1)).is_ok() {
            return Err(Refusal::PortTaken { port: number, kube_node: kube_node(pod).into() });
        }
    }
    Ok(())
}

fn is_on(port: &ContainerPort, ip: IpAddr) -> bool {
    let own = port.host_ip.as_ref().and_then(|own| own.parse::<IpAddr>().ok());
    own.is_none_or(|own| own.is_unspecified() || own == ip)
}

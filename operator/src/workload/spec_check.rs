//! Validates the parts of a Validator or Miner spec that the CRD schema cannot check. Pure.
//!
//! Only the sidecar mounts the hotkey file and the API server token. A template is rejected if it gives other
//! containers access to the hotkey Secret, or to the sidecar's volumes or process, unless the spec opts in to a mounted
//! wallet or to host access.

use std::path::Path;

use crds::v1alpha1::{AxonExposure, Network, WalletMode};
use k8s_openapi::api::core::v1::{Container, PodSpec, Volume};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use sidecar_util::{Coldkey, Hotkey, check_public_ip};

use crate::model::workload::{File, Workload, WorkloadSpec};
use crate::model::{labels, quantity};
use crate::resources::ports::{SidecarPorts, is_in_use};
use crate::resources::sidecar::{DECRYPTION_MEMORY, VOLUME_PREFIX};
use crate::resources::{mounts, source};

/// Returns the first problem in the spec that the CRD schema cannot detect, with advice on how to fix it.
pub(crate) fn spec_problem(workload: &Workload, network: &Network) -> Option<String> {
    let spec = &workload.spec;
    if let Some(Err(error)) = spec.coldkey.as_ref().map(|coldkey| coldkey.parse::<Coldkey>()) {
        return Some(error.of_field("coldkey").to_string());
    }
    if let Some(Err(error)) = spec.hotkey.as_ref().map(|hotkey| hotkey.parse::<Hotkey>()) {
        return Some(error.of_field("hotkey").to_string());
    }
    if let Some(address) = &spec.axon.address {
        let checked = match address.parse() {
            Ok(ip) => {
                let allow_private = network.spec.allows_private_addresses();
                check_public_ip("axon.address", ip, allow_private).map(drop).map_err(|error| error.to_string())
            }
            Err(_) => Err(format!("axon.address: `{address}` is not an IP address: enter an IPv4 or IPv6 address")),
        };
        if let Err(message) = checked {
            return Some(message);
        }
    }
    let other_calls = spec.signer.policy.iter().flat_map(|policy| policy.other_calls.iter().flatten());
    if let Some(error) =
        other_calls.filter_map(|call| call.contract.as_ref()).find_map(|address| address.parse::<Coldkey>().err())
    {
        return Some(error.of_field("signer.policy.otherCalls.contract").to_string());
    }
    if let Err(error) = sidecar_data::Exclusions::new(spec.exclude()) {
        return Some(error.to_string());
    }
    if spec.replicas > 1 && network.shares_group() {
        return Some(format!(
            "replicas: {} is not possible in a group with several owners, who list one address for each hotkey: set replicas to 1",
            spec.replicas
        ));
    }
    let template = &spec.template.spec.read();
    let problem = template_problem(template, spec).or_else(|| host_problem(template, spec));
    let problem = problem.or_else(|| source::problem(spec)).or_else(|| mounts::problem(spec, template));
    problem.or_else(|| port_problem(workload)).or_else(|| memory_problem(workload, network)).or_else(|| {
        let containers = || template.containers.iter().chain(template.init_containers.iter().flatten());
        let unknown = |name: &&String| !containers().any(|container| container.name == **name);
        let name = spec.sidecar.containers.iter().flatten().find(unknown)?;
        let known: Vec<_> = containers().map(|container| container.name.as_str()).collect();
        let known = known.join(", ");
        Some(format!(
            "sidecar.containers: template.spec has no container `{name}`: enter names of existing containers ({known})"
        ))
    })
}

fn template_problem(template: &PodSpec, spec: &WorkloadSpec) -> Option<String> {
    if template.containers.is_empty() {
        return Some("template.spec.containers is empty: add the container that runs your code".into());
    }
    let containers = || template.containers.iter().chain(template.init_containers.iter().flatten());
    if containers().any(|container| container.name == labels::SIDECAR) {
        return Some(format!(
            "template.spec: the container name `{}` is reserved: choose another name",
            labels::SIDECAR
        ));
    }
    if let Some(volume) = template.volumes.iter().flatten().find(|volume| volume.name.starts_with(VOLUME_PREFIX)) {
        let name = &volume.name;
        return Some(format!(
            "template.spec.volumes: names that start with `{VOLUME_PREFIX}` are reserved: rename `{name}`"
        ));
    }
    let mut mounts = containers().flat_map(|container| container.volume_mounts.iter().flatten());
    if let Some(mount) = mounts.find(|mount| mount.name.starts_with(VOLUME_PREFIX)) {
        let name = &mount.name;
        return Some(format!(
            "template.spec: the volume `{name}` is reserved for the sidecar: \
             remove the volume mount, and name the container in sidecar.containers if it needs the socket"
        ));
    }
    if spec.wallet_mode() == Some(WalletMode::Mounted) {
        return None;
    }
    for File { object, .. } in &spec.key_files() {
        let secret = |name: &str| name == object;
        if template.volumes.iter().flatten().any(|volume| volume_uses(volume, secret))
            || containers().any(|c| container_uses(c, secret))
        {
            return Some(format!(
                "template.spec: the Secret `{object}` contains a key and is reserved for the sidecar: \
                 sign through the socket, and store other values in another Secret; \
                 if your code needs the hotkey itself, set wallet.mode to Mounted"
            ));
        }
    }
    None
}

/// Returns a problem if the template can read hotkeys through its Kubernetes node, unless `allowHostAccess` is set.
fn host_problem(template: &PodSpec, spec: &WorkloadSpec) -> Option<String> {
    let problem = host_access(template).filter(|_| !spec.allow_host_access)?;
    Some(format!("{problem}; or accept the risk with `allowHostAccess: true`"))
}

fn host_access(template: &PodSpec) -> Option<String> {
    for (field, shared) in [("hostPID", template.host_pid), ("shareProcessNamespace", template.share_process_namespace)]
    {
        if shared == Some(true) {
            return Some(format!(
                "template.spec.{field} must be false: \
                 otherwise your containers can read the hotkey from the sidecar's process"
            ));
        }
    }
    let host_paths = template.volumes.iter().flatten().filter_map(|volume| volume.host_path.as_ref());
    if let Some(path) = host_paths.map(|source| &source.path).find(|path| reaches_secrets(path)) {
        return Some(format!(
            "template.spec.volumes: hostPath `{path}` gives access to the hotkeys of all pods on the Kubernetes node: \
             use another directory, or a PersistentVolumeClaim"
        ));
    }
    template.containers.iter().chain(template.init_containers.iter().flatten()).find_map(power_problem)
}

/// Directories on a Kubernetes node that expose the Secrets, processes and sockets of all its pods.
const SECRET_DIRS: [&str; 10] = [
    "/var/lib/kubelet",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/docker",
    "/var/lib/rancher",
    "/var/lib/etcd",
    "/var/run",
    "/run",
    "/proc",
    "/etc/kubernetes",
];

/// Returns whether `path` is inside one of `SECRET_DIRS`, or contains one.
fn reaches_secrets(path: &str) -> bool {
    let path = Path::new(path);
    SECRET_DIRS.iter().map(Path::new).any(|dir| path.starts_with(dir) || dir.starts_with(path))
}

/// Linux capabilities that let a process escape its container or read other processes.
const CAPABILITIES: [&str; 8] =
    ["ALL", "SYS_ADMIN", "SYS_PTRACE", "SYS_MODULE", "SYS_RAWIO", "DAC_READ_SEARCH", "BPF", "PERFMON"];

/// Returns a problem if the container's privileges let it read the hotkey from the sidecar's memory or from the
/// Kubernetes node's disk.
fn power_problem(container: &Container) -> Option<String> {
    let security = container.security_context.as_ref()?;
    let name = &container.name;
    if security.privileged == Some(true) {
        return Some(format!(
            "template.spec: the container `{name}` is privileged, so it can read the hotkey: \
             set securityContext.privileged to false, and add the capabilities that the container needs"
        ));
    }
    let mut added = security.capabilities.iter().flat_map(|capabilities| capabilities.add.iter().flatten());
    let added = added.find(|added| CAPABILITIES.contains(&added.trim_start_matches("CAP_")))?;
    Some(format!(
        "template.spec: the capability `{added}` lets the container `{name}` read the hotkey: \
         remove the capability from securityContext.capabilities.add"
    ))
}

const MOVE_SIDECAR: &str = "or change sidecar.httpPort and sidecar.peerPort";

/// Returns a problem if ports conflict within the pod, whose containers share one network namespace.
fn port_problem(workload: &Workload) -> Option<String> {
    let axon = &workload.spec.axon;
    let gate = axon.gate.as_ref().map(|gate| gate.port);
    let SidecarPorts { http, peer } = SidecarPorts::of_spec(&workload.spec);
    if http == peer {
        return Some(format!("sidecar.httpPort and sidecar.peerPort are both `{http}`: choose two different ports"));
    }
    if let Some(port) = workload.spec.sidecar.chain_port.filter(|port| is_in_use(&workload.spec, *port)) {
        return Some(format!(
            "sidecar.chainPort: `{port}` is in use by the sidecar or your container: choose another port"
        ));
    }
    let of_sidecar = |port: i32| port == i32::from(http) || port == i32::from(peer);
    for (field, port) in [("axon.port", axon.port), ("axon.gate.upstreamPort", axon.program_port())] {
        if of_sidecar(port) {
            return Some(format!("{field}: `{port}` is a port of the sidecar: choose another port, {MOVE_SIDECAR}"));
        }
    }
    if let Some(port) = gate.filter(|port| of_sidecar(*port) || *port == axon.program_port()) {
        return Some(format!(
            "axon.gate.port: `{port}` is in use by the sidecar or your container: choose another port"
        ));
    }
    let template = workload.spec.template.spec.read();
    if template.host_network == Some(true) && axon.exposure == AxonExposure::HostPort && axon.pod_port() != axon.port {
        return Some(format!(
            "axon.gate.port: with hostNetwork, Kubernetes cannot forward port {port} to `{}`: \
             set axon.gate.port to {port}, and axon.gate.upstreamPort to another port for your container",
            axon.pod_port(),
            port = axon.port
        ));
    }
    let containers = template.containers.iter().chain(template.init_containers.iter().flatten());
    let mut ports = containers.flat_map(|container| {
        let ports = container.ports.iter().flatten().filter(|port| port.protocol.as_deref().unwrap_or("TCP") == "TCP");
        ports.map(move |port| (&container.name, port.container_port))
    });
    let (name, port) = ports.find(|(_, port)| of_sidecar(*port) || gate == Some(*port))?;
    let other_fix = if of_sidecar(port) { MOVE_SIDECAR } else { "or change axon.gate.port" };
    Some(format!(
        "template.spec: the container `{name}` uses port {port}, which is a port of the sidecar: choose another port, {other_fix}"
    ))
}

/// Returns a problem if the sidecar's memory limit is too low to decrypt the hotkey file, which would cause a crash
/// loop.
fn memory_problem(workload: &Workload, network: &Network) -> Option<String> {
    workload.spec.secret.as_ref()?.password_key.as_ref()?;
    let resources = workload.spec.sidecar.resources.as_ref().or(network.spec.sidecar.resources.as_ref())?;
    let limit = resources.limits.as_ref()?.get("memory")?;
    let is_small = quantity::value(limit) < quantity::value(&Quantity(DECRYPTION_MEMORY.into()));
    is_small.then(|| {
        format!(
            "sidecar.resources.limits.memory: `{}` is too small to decrypt the hotkey file: enter at least {DECRYPTION_MEMORY}",
            limit.0
        )
    })
}

fn volume_uses(volume: &Volume, secret: impl Fn(&str) -> bool) -> bool {
    let plain = volume.secret.iter().filter_map(|source| source.secret_name.as_deref());
    let projected = volume.projected.iter().flat_map(|source| source.sources.iter().flatten());
    let projected = projected.filter_map(|source| source.secret.as_ref()).map(|source| source.name.as_str());
    plain.chain(projected).any(secret)
}

fn container_uses(container: &Container, secret: impl Fn(&str) -> bool) -> bool {
    let env =
        container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()?.secret_key_ref.as_ref());
    let env_from = container.env_from.iter().flatten().filter_map(|source| source.secret_ref.as_ref());
    env.map(|source| source.name.as_str()).chain(env_from.map(|source| source.name.as_str())).any(secret)
}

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
///
/// The checks run in this order:
///
/// 1. The fields outside the pod template: addresses, excluded files and the number of replicas.
/// 2. The pod template, which must not give other containers access to the hotkey.
/// 3. The git source and the mounts.
/// 4. The ports and the sidecar's memory limit.
/// 5. The container names in `sidecar.containers`.
pub(crate) fn spec_problem(workload: &Workload, network: &Network) -> Option<String> {
    let spec = &workload.spec;
    if let Some(problem) = field_problem(spec, network) {
        return Some(problem);
    }

    let template = &spec.template.spec.read();
    template_problem(template, spec)
        .or_else(|| host_problem(template, spec))
        .or_else(|| source::problem(spec))
        .or_else(|| mounts::problem(workload, template))
        .or_else(|| port_problem(workload))
        .or_else(|| memory_problem(workload, network))
        .or_else(|| unknown_container_problem(template, spec))
}

/// Returns the first problem with an address, the excluded files or the number of replicas.
fn field_problem(spec: &WorkloadSpec, network: &Network) -> Option<String> {
    if let Some(coldkey) = &spec.coldkey
        && let Err(error) = coldkey.parse::<Coldkey>()
    {
        return Some(error.of_field("coldkey").to_string());
    }
    if let Some(hotkey) = &spec.hotkey
        && let Err(error) = hotkey.parse::<Hotkey>()
    {
        return Some(error.of_field("hotkey").to_string());
    }

    if let Some(address) = &spec.axon.address {
        let Ok(ip) = address.parse() else {
            return Some(format!("axon.address: `{address}` is not an IP address: enter an IPv4 or IPv6 address"));
        };
        if let Err(error) = check_public_ip("axon.address", ip, network.spec.allows_private_addresses()) {
            return Some(error.to_string());
        }
    }

    let other_calls = spec.signer.policy.iter().flat_map(|policy| policy.other_calls.iter().flatten());
    for call in other_calls {
        if let Some(contract) = &call.contract
            && let Err(error) = contract.parse::<Coldkey>()
        {
            return Some(error.of_field("signer.policy.otherCalls.contract").to_string());
        }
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
    None
}

/// Returns a problem if `sidecar.containers` names a container that the template does not have.
fn unknown_container_problem(template: &PodSpec, spec: &WorkloadSpec) -> Option<String> {
    let known: Vec<_> = all_containers(template).map(|container| container.name.as_str()).collect();
    let name = spec.sidecar.containers.iter().flatten().find(|name| !known.contains(&name.as_str()))?;
    let known = known.join(", ");
    Some(format!(
        "sidecar.containers: template.spec has no container `{name}`: enter names of existing containers ({known})"
    ))
}

/// Returns the template's containers, followed by its init containers.
fn all_containers(template: &PodSpec) -> impl Iterator<Item = &Container> {
    template.containers.iter().chain(template.init_containers.iter().flatten())
}

/// Returns a problem if the template has no container, or uses a name, volume or Secret that belongs to the sidecar.
fn template_problem(template: &PodSpec, spec: &WorkloadSpec) -> Option<String> {
    if template.containers.is_empty() {
        return Some("template.spec.containers is empty: add the container that runs your code".into());
    }

    if all_containers(template).any(|container| container.name == labels::SIDECAR) {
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
    let mut mounts = all_containers(template).flat_map(|container| container.volume_mounts.iter().flatten());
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
        let is_in_volume = template.volumes.iter().flatten().any(|volume| volume_uses_secret(volume, object));
        let is_in_env = all_containers(template).any(|container| env_uses_secret(container, object));
        if is_in_volume || is_in_env {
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
    if spec.allow_host_access {
        return None;
    }
    let problem = host_access(template)?;
    Some(format!("{problem}; or accept the risk with `allowHostAccess: true`"))
}

/// Describes the first setting that lets a container read hotkeys through other processes or the Kubernetes node.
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

    all_containers(template).find_map(privilege_problem)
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
fn privilege_problem(container: &Container) -> Option<String> {
    let security = container.security_context.as_ref()?;
    let name = &container.name;
    if security.privileged == Some(true) {
        return Some(format!(
            "template.spec: the container `{name}` is privileged, so it can read the hotkey: \
             set securityContext.privileged to false, and add the capabilities that the container needs"
        ));
    }

    let mut added = security.capabilities.iter().flat_map(|capabilities| capabilities.add.iter().flatten());
    // Container runtimes accept capabilities in any case.
    let added = added.find(|added| CAPABILITIES.contains(&added.to_uppercase().trim_start_matches("CAP_")))?;
    Some(format!(
        "template.spec: the capability `{added}` lets the container `{name}` read the hotkey: \
         remove the capability from securityContext.capabilities.add"
    ))
}

/// The alternative fix that error messages suggest when a port conflicts with one of the sidecar's ports.
const MOVE_SIDECAR: &str = "or change sidecar.httpPort and sidecar.peerPort";

/// Returns a problem if ports conflict within the pod, whose containers share one network namespace.
fn port_problem(workload: &Workload) -> Option<String> {
    let axon = &workload.spec.axon;
    let gate_port = axon.gate.as_ref().map(|gate| gate.port);
    let SidecarPorts { http, peer } = SidecarPorts::of_spec(&workload.spec);

    if http == peer {
        return Some(format!("sidecar.httpPort and sidecar.peerPort are both `{http}`: choose two different ports"));
    }
    if let Some(port) = workload.spec.sidecar.chain_port
        && is_in_use(&workload.spec, port)
    {
        return Some(format!(
            "sidecar.chainPort: `{port}` is in use by the sidecar or your container: choose another port"
        ));
    }

    let is_sidecar_port = |port: i32| port == i32::from(http) || port == i32::from(peer);
    for (field, port) in [("axon.port", axon.port), ("axon.gate.upstreamPort", axon.program_port())] {
        if is_sidecar_port(port) {
            return Some(format!("{field}: `{port}` is a port of the sidecar: choose another port, {MOVE_SIDECAR}"));
        }
    }
    if let Some(port) = gate_port
        && (is_sidecar_port(port) || port == axon.program_port())
    {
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

    for container in all_containers(&template) {
        let name = &container.name;
        for declared in container.ports.iter().flatten() {
            let port = declared.container_port;
            let is_tcp = declared.protocol.as_deref().unwrap_or("TCP") == "TCP";
            if is_tcp && (is_sidecar_port(port) || gate_port == Some(port)) {
                let other_fix = if is_sidecar_port(port) { MOVE_SIDECAR } else { "or change axon.gate.port" };
                return Some(format!(
                    "template.spec: the container `{name}` uses port {port}, which is a port of the sidecar: choose another port, {other_fix}"
                ));
            }
        }
    }
    None
}

/// Returns a problem if the sidecar's memory limit is too low to decrypt the hotkey file, which would cause a crash
/// loop.
fn memory_problem(workload: &Workload, network: &Network) -> Option<String> {
    // Only a hotkey file with a password is encrypted.
    workload.spec.secret.as_ref()?.password_key.as_ref()?;
    let resources = workload.spec.sidecar.resources.as_ref().or(network.spec.sidecar.resources.as_ref())?;
    let limit = resources.limits.as_ref()?.get("memory")?;
    let needed_bytes = quantity::value(&Quantity(DECRYPTION_MEMORY.into()))?;

    // A limit that cannot be parsed counts as too small.
    let is_too_small = quantity::value(limit).is_none_or(|bytes| bytes < needed_bytes);
    if !is_too_small {
        return None;
    }
    Some(format!(
        "sidecar.resources.limits.memory: `{}` is too small to decrypt the hotkey file: enter at least {DECRYPTION_MEMORY}",
        limit.0
    ))
}

/// Returns whether a volume contains the Secret named `secret`, directly or as a projected source.
fn volume_uses_secret(volume: &Volume, secret: &str) -> bool {
    let plain = volume.secret.iter().filter_map(|source| source.secret_name.as_deref());
    let projected = volume.projected.iter().flat_map(|source| source.sources.iter().flatten());
    let projected = projected.filter_map(|source| source.secret.as_ref()).map(|source| source.name.as_str());
    plain.chain(projected).any(|name| name == secret)
}

/// Returns whether a container takes environment variables from the Secret named `secret`.
fn env_uses_secret(container: &Container, secret: &str) -> bool {
    let env =
        container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()?.secret_key_ref.as_ref());
    let env_from = container.env_from.iter().flatten().filter_map(|source| source.secret_ref.as_ref());
    env.map(|source| source.name.as_str()).chain(env_from.map(|source| source.name.as_str())).any(|name| name == secret)
}

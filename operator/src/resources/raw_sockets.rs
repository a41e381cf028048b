//! Takes raw sockets away from the subnet's code, which could use them to redirect other pods' connections.

use k8s_openapi::api::core::v1::{Container, PodSpec, Sysctl};

const NET_RAW: &str = "NET_RAW";
/// A container that adds one of these capabilities keeps `NET_RAW`. `NET_ADMIN` can redirect connections by itself, and
/// `iptables` needs both.
const KEPT_WITH: [&str; 3] = [NET_RAW, "NET_ADMIN", "ALL"];

/// The sysctl that lists the groups that may send ICMP echo requests without a raw socket.
const PING_GROUPS: &str = "net.ipv4.ping_group_range";
/// The range includes the pod's default `fsGroup`. A larger one would be invalid in a user namespace.
const ALL_GROUPS: &str = "0 65535";

/// Drops `NET_RAW` from the template's containers, and lets `ping` work without it.
pub(super) fn forbid(spec: &mut PodSpec) {
    spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()).for_each(drop_capability);

    // Kubernetes rejects network sysctls with `hostNetwork`, where the Kubernetes node's own setting applies.
    if spec.host_network == Some(true) {
        return;
    }
    let sysctls = spec.security_context.get_or_insert_default().sysctls.get_or_insert_default();
    if !sysctls.iter().any(|sysctl| sysctl.name.replace('/', ".") == PING_GROUPS) {
        sysctls.push(Sysctl { name: PING_GROUPS.into(), value: ALL_GROUPS.into() });
    }
}

/// Drops `NET_RAW` unless the container asks for it. A capability that is both added and dropped would be dropped.
pub(crate) fn drop_capability(container: &mut Container) {
    let security = container.security_context.get_or_insert_default();
    if security.privileged == Some(true) {
        return;
    }
    let capabilities = security.capabilities.get_or_insert_default();
    // Container runtimes accept capabilities in any case.
    let lists = |list: &Option<Vec<String>>, names: &[&str]| {
        list.iter().flatten().any(|name| names.contains(&name.to_uppercase().trim_start_matches("CAP_")))
    };
    if !lists(&capabilities.add, &KEPT_WITH) && !lists(&capabilities.drop, &[NET_RAW, "ALL"]) {
        capabilities.drop.get_or_insert_default().push(NET_RAW.into());
    }
}

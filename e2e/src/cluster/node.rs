//! A Kubernetes node: containerd and a kubelet, with their own directories, sockets, cgroup, address and certificate.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde_json::json;

use super::{Health, Member, Site, control_plane};
use crate::{
    cluster::pki::{Pki, Subject},
    image,
    layout::write_file,
};

const KUBELET_PORT: u16 = 10250;
const KUBELET_HEALTH_PORT: u16 = 10248;
/// kubelet has no setting for this path.
pub(super) const DEVICE_SOCKET: &str = "/var/lib/kubelet/device-plugins/kubelet.sock";

/// Mount point of the cgroup hierarchies.
pub(super) const CGROUP_MOUNT: &str = "/sys/fs/cgroup";

pub(super) fn containerd(site: &Site, node: &str, pause_image: &str) -> Result<Member> {
    let folder = site.layout.node(node);
    let socket = site.layout.containerd_socket(node);
    fs::create_dir_all(site.layout.run().join(node)).context("cannot create the directory of the container runtime")?;
    let config = containerd_config(&Containerd {
        root: &folder.join("containerd"),
        state: &site.layout.run().join(node).join("containerd"),
        socket: &socket,
        cni_config: &cni_folder(site),
        registries: &site.layout.registries(),
        pause_image,
        snapshotter: image::snapshotter(&site.layout.run())?,
    });
    let file = site.layout.config().join(format!("containerd-{node}.toml"));
    write_file(&file, config.as_bytes(), 0o644)?;
    let daemon = site.system_program(&format!("containerd-{node}"), "containerd")?.file("config", file);
    Ok(Member { daemon, health: Health::Containerd(socket) })
}

/// Node numbers start at 1. `name` is that of the Node, and differs from `node` only after a rename.
pub(super) fn kubelet(site: &Site, pki: &Pki, node: &str, name: &str, number: u8) -> Result<Member> {
    let address = site.addresses.node(number).to_string();
    let folder = site.layout.node(node);
    let authority = pki.authority("ca")?;
    let file = format!("kubelet-{name}");
    let user = format!("system:node:{name}");
    let serves = [address.clone(), name.to_owned()];
    let pair =
        pki.issue(&authority, &Subject { file: &file, user: &user, group: Some("system:nodes"), serves: &serves })?;
    let kubeconfig = control_plane::write_kubeconfig(site, pki, &file, &pair)?;
    // Pods with the DNS policy `Default` get this file. The machine's own resolver is outside the cluster.
    let resolver = site.layout.config().join("resolv.conf");
    write_file(&resolver, format!("nameserver {}\n", site.addresses.dns_service()).as_bytes(), 0o644)?;
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": address,
        "port": KUBELET_PORT,
        "healthzBindAddress": address,
        "healthzPort": KUBELET_HEALTH_PORT,
        "authentication": {
            "anonymous": { "enabled": false },
            "webhook": { "enabled": true },
            "x509": { "clientCAFile": authority.certificate() },
        },
        "authorization": { "mode": "Webhook" },
        "tlsCertFile": pair.certificate,
        "tlsPrivateKeyFile": pair.key,
        "containerRuntimeEndpoint": format!("unix://{}", site.layout.containerd_socket(node).display()),
        "clusterDNS": [site.addresses.dns_service()],
        "clusterDomain": "cluster.local",
        "resolvConf": resolver,
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": format!("/{}/{node}", site.layout.name()),
        "failCgroupV1": false,
        "failSwapOn": false,
        // A lower score needs a capability that root does not always have, and kubelet exits without it.
        "oomScoreAdj": 0,
        "podLogsDir": folder.join("logs"),
        "volumePluginDir": folder.join("volume-plugins"),
        // Images cannot be pulled again, so kubelet must not delete them, even if the disk is almost full.
        "imageGCHighThresholdPercent": 100,
        "evictionHard": { "memory.available": "100Mi", "nodefs.available": "0%", "nodefs.inodesFree": "0%", "imagefs.available": "0%" },
        "serializeImagePulls": false,
    });
    let config = site.write_config(&format!("kubelet-{node}.json"), &config)?;
    let mut daemon = site
        .program(&format!("kubelet-{node}"), "kubelet")
        .file("config", config)
        .file("kubeconfig", kubeconfig)
        .flag("hostname-override", name)
        .flag("node-ip", &address)
        .flag("root-dir", folder.join("kubelet"))
        .flag("cert-dir", folder.join("certificates"));
    daemon.inputs.extend([pair.certificate, pair.key, authority.certificate()]);
    Ok(Member { daemon, health: Health::Http(format!("{address}:{KUBELET_HEALTH_PORT}"), "/healthz") })
}

/// When a kubelet has last created [`DEVICE_SOCKET`].
pub(super) fn device_socket_created() -> Option<std::time::SystemTime> {
    std::fs::metadata(DEVICE_SOCKET).and_then(|socket| socket.modified()).ok()
}

/// Creates the cgroup of a node in every hierarchy. kubelet needs the cgroup but does not create it.
pub(super) fn ensure_cgroup(cluster: &str, node: &str) -> Result<()> {
    for hierarchy in hierarchies(Path::new(CGROUP_MOUNT)) {
        let mut folder = hierarchy.clone();
        for part in [cluster, node] {
            let parent = folder.clone();
            folder.push(part);
            match fs::create_dir(&folder) {
                Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                    return Err(error).with_context(|| format!("cannot create the cgroup `{}`", folder.display()));
                }
                _ => {}
            }
            // A new v1 cpuset is empty and accepts no process before it has CPUs and memory nodes.
            for file in ["cpuset.cpus", "cpuset.mems"] {
                let own = folder.join(file);
                if fs::read_to_string(&own).is_ok_and(|value| value.trim().is_empty()) {
                    let value = fs::read_to_string(parent.join(file)).unwrap_or_default();
                    if !value.trim().is_empty() {
                        fs::write(&own, value.trim()).with_context(|| format!("cannot write `{}`", own.display()))?;
                    }
                }
            }
            // On v2, a parent must enable the controllers of its children.
            let controllers = fs::read_to_string(parent.join("cgroup.controllers")).unwrap_or_default();
            for controller in controllers.split_whitespace() {
                // Some controllers cannot be enabled on some machines. kubelet reports the ones that it needs.
                let _ = fs::write(parent.join("cgroup.subtree_control"), format!("+{controller}"));
            }
        }
    }
    Ok(())
}

/// The cgroup hierarchies: one on v2, one for each mounted controller on v1.
pub(super) fn hierarchies(mount: &Path) -> Vec<PathBuf> {
    if mount.join("cgroup.controllers").exists() {
        return vec![mount.to_owned()];
    }
    let entries = fs::read_dir(mount).into_iter().flatten().flatten();
    let mut folders: Vec<PathBuf> = entries
        // cpu may be a link to cpu,cpuacct
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .filter(|folder| folder.join("cgroup.procs").exists())
        .collect();
    folders.sort();
    folders
}

/// Writes the CNI configuration. All nodes share it, including the list of assigned addresses.
pub(super) fn write_cni(site: &Site) -> Result<()> {
    let (first, last) = site.addresses.pod_addresses();
    let config = json!({
        "cniVersion": "1.0.0",
        "name": "mycelium",
        "plugins": [
            {
                "type": "bridge",
                "bridge": super::network::BRIDGE,
                "isGateway": true,
                // Lets a pod connect to itself through its own Service.
                "hairpinMode": true,
                "ipam": {
                    "type": "host-local",
                    "dataDir": site.layout.run().join("addresses"),
                    "ranges": [[{
                        "subnet": site.addresses.pod_range(),
                        "rangeStart": first,
                        "rangeEnd": last,
                        "gateway": site.addresses.gateway(),
                    }]],
                    "routes": [{ "dst": "0.0.0.0/0" }],
                },
            },
            { "type": "portmap", "capabilities": { "portMappings": true }, "snat": true },
        ],
    });
    write_file(&cni_folder(site).join("10-mycelium.conflist"), &serde_json::to_vec_pretty(&config)?, 0o644)?;
    Ok(())
}

fn cni_folder(site: &Site) -> PathBuf {
    site.layout.config().join("cni")
}

struct Containerd<'a> {
    root: &'a Path,
    state: &'a Path,
    socket: &'a Path,
    cni_config: &'a Path,
    registries: &'a Path,
    pause_image: &'a str,
    snapshotter: &'a str,
}

fn containerd_config(with: &Containerd<'_>) -> String {
    let Containerd { root, state, socket, cni_config, registries, pause_image, snapshotter } = with;
    let (root, state, socket) = (root.display(), state.display(), socket.display());
    format!(
        r#"version = 2
root = "{root}"
state = "{state}"
disabled_plugins = [
  "io.containerd.snapshotter.v1.aufs",
  "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.devmapper",
  "io.containerd.snapshotter.v1.zfs",
  "io.containerd.tracing.processor.v1.otlp",
  "io.containerd.internal.v1.tracing",
]

[grpc]
address = "{socket}"

[plugins."io.containerd.internal.v1.opt"]
path = "{root}/opt"

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause_image}"
# A lower score needs a capability that root does not always have, and no container starts without it.
restrict_oom_score_adj = true
tolerate_missing_hugetlb_controller = true
netns_mounts_under_state_dir = true
stream_server_address = "127.0.0.1"
stream_server_port = "0"

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "{cni}"

[plugins."io.containerd.grpc.v1.cri".registry]
config_path = "{registries}"

[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "{snapshotter}"
default_runtime_name = "runc"

[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"

[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
SystemdCgroup = false
Root = "{state}/runc"
"#,
        cni = cni_config.display(),
        registries = registries.display(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containerd_uses_only_its_own_directories() {
        let config = containerd_config(&Containerd {
            root: Path::new("/h/root"),
            state: Path::new("/h/state"),
            socket: Path::new("/h/sock"),
            cni_config: Path::new("/h/cni"),
            registries: Path::new("/h/registries"),
            pause_image: "localhost/mycelium/pause:1",
            snapshotter: "native",
        });
        for line in
            ["root = \"/h/root\"", "address = \"/h/sock\"", "snapshotter = \"native\"", "Root = \"/h/state/runc\""]
        {
            assert!(config.lines().any(|present| present == line), "{line} in\n{config}");
        }
        for place in config.split('"').filter(|text| text.starts_with('/')) {
            assert!(place.starts_with("/h/") || place == "/usr/lib/cni", "{place}");
        }
    }

    #[test]
    fn v1_has_one_hierarchy_per_controller_and_v2_has_one() {
        let folder = tempfile::tempdir().unwrap();
        for controller in ["cpu", "memory"] {
            fs::create_dir(folder.path().join(controller)).unwrap();
            fs::write(folder.path().join(controller).join("cgroup.procs"), "").unwrap();
        }
        fs::create_dir(folder.path().join("not-a-hierarchy")).unwrap();
        assert_eq!(hierarchies(folder.path()), [folder.path().join("cpu"), folder.path().join("memory")]);
        fs::write(folder.path().join("cgroup.controllers"), "cpu memory").unwrap();
        assert_eq!(hierarchies(folder.path()), [folder.path()]);
    }
}

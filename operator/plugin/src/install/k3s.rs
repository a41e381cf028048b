//! Everything that is specific to k3s: its installer, settings and paths. Paths can be overridden with the same
//! environment variables that k3s reads.
//!
//! The settings of an existing k3s are never changed, because that needs a restart, whose time the user should choose.

mod config;
mod inotify;
mod kubelet;
mod resolver;

use std::fmt::{self, Write as _};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

pub(super) use self::config::{Config, ServiceFlags};
pub(super) use self::inotify::LowInotifyLimit;
use self::kubelet::Change;
use super::check::Check;
use super::release;
use super::server::Server;
use crate::cluster::disk::Disk;
use crate::cluster::kubectl::k3s_kubeconfig;
use crate::{host, output};

/// The k3s version to install, from the stable channel. The local test cluster runs an older Kubernetes version.
pub(super) const VERSION: &str = "v1.36.4+k3s1";
const INSTALLER: &str = "https://get.k3s.io";
/// The network that covers k3s's default address ranges for both pods and Services.
pub(super) const POD_NETWORK: &str = "10.42.0.0/15";
/// The free space below which the kubelet evicts pods. It replaces the default of k3s, which evicts pods at 5% free
/// space and only admits them again at 15%.
pub(super) const DISK_LIMIT_GIB: u64 = 3;

/// A private /15 network. Pods use the first half, and Services use the second half.
#[derive(Debug, Clone, Copy)]
pub(super) struct PodNetwork(Ipv4Addr);

impl PodNetwork {
    pub(super) const PREFIX: u32 = 15;

    pub(super) fn overlaps(self, address: Ipv4Addr, prefix: u32) -> bool {
        (self.0.to_bits() ^ address.to_bits()).leading_zeros() >= prefix.min(Self::PREFIX)
    }

    fn halves(self) -> [String; 2] {
        [0, 1 << 16].map(|offset| format!("{}/16", Ipv4Addr::from_bits(self.0.to_bits() + offset)))
    }
}

impl FromStr for PodNetwork {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let address = text.strip_suffix("/15").and_then(|address| address.parse::<Ipv4Addr>().ok());
        let address = address.filter(|address| address.is_private() && address.to_bits().trailing_zeros() >= 17);
        address.map(Self).ok_or("enter a private /15 network, such as 10.52.0.0/15")
    }
}

impl fmt::Display for PodNetwork {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.0, Self::PREFIX)
    }
}

fn path(variable: &str, default: &str) -> PathBuf {
    env::var_os(variable).filter(|value| !value.is_empty()).map_or_else(|| default.into(), PathBuf::from)
}

pub(super) fn data_directory() -> PathBuf {
    path("K3S_DATA_DIR", "/var/lib/rancher/k3s")
}

fn config_file() -> PathBuf {
    path("K3S_CONFIG_FILE", "/etc/rancher/k3s/config.yaml")
}

fn unit_directory() -> PathBuf {
    path("INSTALL_K3S_SYSTEMD_DIR", "/etc/systemd/system")
}

/// The systemd unit and the init script of a k3s server.
fn service_files() -> [PathBuf; 2] {
    [unit_directory().join("k3s.service"), "/etc/init.d/k3s".into()]
}

/// Returns the path of the k3s binary, if it is installed on this host.
pub(super) fn program() -> Option<PathBuf> {
    host::find("k3s").or(Some(path("INSTALL_K3S_BIN_DIR", "/usr/local/bin").join("k3s")).filter(|path| path.is_file()))
}

/// Returns the kubeconfig of this host's k3s, or `None` if k3s is absent and may be installed.
pub(super) fn kubeconfig() -> Result<Option<String>> {
    let file = path("K3S_KUBECONFIG_OUTPUT", "/etc/rancher/k3s/k3s.yaml");
    if file.try_exists().unwrap_or(true) {
        let text = fs::read_to_string(&file).or_else(|_| host::run(host::as_root("cat").arg(&file)));
        return text.map(Some).with_context(|| format!("cannot read `{}`: run the command as root", file.display()));
    }
    let [unit, script] = service_files();
    ensure!(
        !unit.with_file_name("k3s-agent.service").exists(),
        "this machine is an agent in another k3s cluster: run the command on its server, or set KUBECONFIG"
    );
    ensure!(
        !unit.exists() && !script.exists(),
        "k3s is installed, but `{}` is missing: run `sudo systemctl enable --now k3s`, or set KUBECONFIG",
        file.display()
    );
    Ok(None)
}

/// Copies the k3s kubeconfig to `~/.kube/k3s.yaml`. A different file at that path is renamed rather than overwritten,
/// because it may be the only way to access another cluster.
pub(super) fn copy_kubeconfig() -> Result<()> {
    let (path, text) = (k3s_kubeconfig()?, kubeconfig()?.context("k3s did not write a kubeconfig")?);
    let directory = path.parent().context("the kubeconfig has no directory")?;
    let write = || -> Result<()> {
        fs::create_dir_all(directory)?;
        // A temporary file is created with mode 0600.
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        if fs::read_to_string(&path).is_ok_and(|old| old != text) {
            let aside = path.with_extension(format!("yaml.{}", jiff::Timestamp::now().as_second()));
            fs::rename(&path, &aside)?;
            output::note(&format!("note: the previous kubeconfig was moved to {}", aside.display()));
        }
        Ok(file.persist(&path).map(drop)?)
    };
    write().with_context(|| format!("cannot write `{}`", path.display()))
}

/// Imports an image archive, and also copies it to k3s's image directory, which protects the images from garbage
/// collection. The copy alone is not enough, because k3s only reads new archives after a delay.
pub(super) fn import(archive: &Path) -> Result<()> {
    let k3s = program().context("k3s is not installed")?;
    host::run(host::as_root(k3s).args(["ctr", "--namespace", "k8s.io", "images", "import"]).arg(archive))?;
    let name = format!("agent/images/mycelium-{}.tar", hex::encode(&Sha256::digest(fs::read(archive)?)[..6]));
    install_file(archive, &data_directory().join(name))
}

fn install_file(from: &Path, to: &Path) -> Result<()> {
    host::run(host::as_root("install").args(["-D", "-m", "644"]).args([from, to])).map(drop)
}

fn write_file(text: &str, to: &Path) -> Result<()> {
    let mut draft = tempfile::NamedTempFile::new()?;
    draft.write_all(text.as_bytes())?;
    install_file(draft.path(), to).with_context(|| format!("cannot write `{}`: run the command as root", to.display()))
}

/// Returns a shell command that gives the Kubernetes node a fixed name.
pub(crate) fn command_for_name(name: &str) -> String {
    let directory = "/etc/rancher/k3s/config.yaml.d";
    let setting = output::shell([&*format!("node-name: {name}")]);
    format!(
        "sudo mkdir -p {directory} && echo {setting} | sudo tee {directory}/node-name.yaml && sudo systemctl restart k3s"
    )
}

/// Returns warnings about the settings of a k3s that Mycelium did not install. k3s records its settings in annotations
/// on the Kubernetes node.
pub(super) fn advice(kube_node: &Node, disk: Option<Disk>) -> Vec<Check> {
    let annotations = kube_node.metadata.annotations.clone().unwrap_or_default();
    let has = |name: &str, part: &str| annotations.get(name).is_some_and(|value| value.contains(part));
    let mut checks = Vec::new();
    if annotations.contains_key("k3s.io/node-args")
        && !has("k3s.io/node-args", "--node-name")
        && !has("k3s.io/node-env", "K3S_NODE_NAME")
    {
        let fix = command_for_name(kube_node.metadata.name.as_deref().unwrap_or_default());
        checks.push(Check::warning(
            "node name",
            format!("changing the host name would make the volumes unusable: {fix}"),
        ));
    }
    if disk.is_some_and(|disk| disk.is_share) {
        checks.push(Change::disk_limits().check());
    }
    if has("flannel.alpha.coreos.com/backend-type", "vxlan") {
        let text = "8472/udp gives access to the pod network: block it from the internet, like 6443/tcp and 10250/tcp";
        checks.push(Check::warning("firewall", text));
    }
    checks
}

/// Returns warnings about the kubelet of this host's k3s, whose running configuration is `config`.
pub(super) fn kubelet_advice(config: &Value) -> Vec<Check> {
    let mut changes = Change::missing_from(config, has_logind());
    if let Some(file) = config["resolvConf"].as_str() {
        changes.extend(resolver::without_wildcards(Path::new(file)));
    }
    changes.iter().map(Change::check).collect()
}

/// Returns whether the host uses systemd, whose logind lets the kubelet delay a shutdown.
fn has_logind() -> bool {
    host::find("systemctl").is_some()
}

/// A k3s that is about to be installed.
pub(super) struct Installation {
    server: Server,
    network: PodNetwork,
    script: PathBuf,
    inotify_limit: Option<LowInotifyLimit>,
    kubelet: Vec<Change>,
}

impl Installation {
    pub(super) fn download(server: Server, network: PodNetwork, scratch: &Path) -> Result<Self> {
        let script = scratch.join("install-k3s.sh");
        release::download(INSTALLER, &script)?;
        let mut kubelet = Change::defaults(has_logind());
        kubelet.extend(resolver::file_of_new_k3s().and_then(resolver::without_wildcards));
        Ok(Self { server, network, script, inotify_limit: LowInotifyLimit::read(), kubelet })
    }

    fn config(&self) -> Config {
        let [pods, services] = self.network.halves();
        let mut flags = config::FIXED_FLAGS.map(String::from).to_vec();
        flags.push(format!("--node-name={}", node_name(&self.server.host_name)));
        if self.server.has_cgroup_v1() {
            flags.push(config::ALLOW_CGROUP_V1.into());
        }
        if self.network.to_string() != POD_NETWORK {
            flags.extend([format!("--cluster-cidr={pods}"), format!("--service-cidr={services}")]);
        }
        if self.server.has_faulty_iptables() {
            flags.push("--prefer-bundled-bin".into());
        }
        Config { flags }
    }

    pub(super) fn steps(&self) -> Vec<String> {
        let mut steps = vec![self.config().describe()];
        if let Some(limit) = self.inotify_limit {
            steps.push(limit.describe());
        }
        steps.push(kubelet::describe(&self.kubelet));
        steps.push(format!("Install k3s {VERSION} with the script from {INSTALLER}"));
        steps
    }

    pub(super) fn firewall_rules(&self) -> String {
        let mut text =
            "k3s listens on 6443/tcp and 10250/tcp. This command does not change your firewall. Before you continue, "
                .to_owned();
        if self.server.has_ufw {
            let network = self.network;
            let _ = write!(text, "keep both closed in ufw, and allow pod traffic:\n  sudo ufw allow from {network}\n");
        } else {
            text += "block both from the internet, and save the rules:\n";
            let interface = output::shell([self.server.public_interface()]);
            for program in ["iptables", "ip6tables"] {
                let _ = writeln!(
                    text,
                    "  sudo {program} -I INPUT -i {interface} -p tcp -m multiport --dports 6443,10250 -j DROP"
                );
            }
        }
        text + "\n"
    }

    /// Writes the settings and runs the k3s installer, which calls sudo itself and verifies the checksum of its
    /// download.
    pub(super) fn run(&self) -> Result<()> {
        self.kubelet.iter().try_for_each(Change::write)?;
        self.config().write()?;
        if let Some(limit) = self.inotify_limit {
            limit.raise();
        }
        let mut script = Command::new("sh");
        script.arg(&self.script).arg("server").env("INSTALL_K3S_VERSION", VERSION);
        // These variables would make the script install something other than this k3s server.
        script.env_remove("K3S_URL").env_remove("INSTALL_K3S_EXEC").env_remove("INSTALL_K3S_COMMIT");
        let status = script.status().context("cannot run sh")?;
        ensure!(
            status.success(),
            "the k3s installer failed: see its output and `journalctl -u k3s`, and repeat the command"
        );
        Ok(())
    }
}

/// Derives a valid Kubernetes node name from a host name, which may contain characters that Kubernetes does not allow.
fn node_name(host_name: &str) -> String {
    let label = host_name.split('.').next().unwrap_or_default().to_lowercase();
    let name: String = label.chars().take(63).map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
    match name.trim_matches('-') {
        "" => "server".into(),
        name => name.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn node_name_is_valid_for_any_host_name() {
        assert_eq!(["Ubuntu_2404.example.org", "-gpu-", ""].map(node_name), ["ubuntu-2404", "gpu", "server"]);
    }

    #[test]
    fn other_network_is_split_between_pods_and_services() {
        let flags = |network: &str| {
            let network = network.parse().unwrap();
            let (script, kubelet) = (PathBuf::new(), Vec::new());
            Installation { server: Server::default(), network, script, inotify_limit: None, kubelet }
                .config()
                .describe()
        };
        assert!(flags("10.52.0.0/15").ends_with("--cluster-cidr=10.52.0.0/16 --service-cidr=10.53.0.0/16"));
        assert!(!flags(POD_NETWORK).contains("cidr"));
        assert!(flags(POD_NETWORK).contains("fail-cgroupv1=false"), "the default server has no cgroup v2");
        assert!(
            ["10.53.0.0/15", "8.8.0.0/15", "10.52.0.0/16", ""].iter().all(|text| text.parse::<PodNetwork>().is_err())
        );
    }

    #[test]
    fn only_the_defaults_of_k3s_get_advice() {
        let names = |args: &str, backend: &str, is_share: bool| {
            let annotations = json!({ "k3s.io/node-args": args, "flannel.alpha.coreos.com/backend-type": backend });
            let kube_node =
                serde_json::from_value(json!({ "metadata": { "name": "a", "annotations": annotations } })).unwrap();
            let checks = advice(&kube_node, Some(Disk { capacity: 3, free: 2, limit: 1, is_share }));
            checks.iter().map(|check| check.name).collect::<Vec<_>>()
        };
        assert_eq!(names(r#"["server","--disable","traefik"]"#, "vxlan", true), ["node name", "eviction", "firewall"]);
        assert!(names(r#"["server","--node-name","a"]"#, "host-gw", false).is_empty());
    }
}

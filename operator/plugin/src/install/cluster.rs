//! Finds and checks the cluster to install into.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::GROUP;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Node, NodeSystemInfo};
use serde_json::Value;

use super::check::Check;
use super::helm::Release;
use super::k3s;
use crate::cluster::disk::{Disk, GIB};
use crate::cluster::kubectl::{Kubectl, List, k3s_kubeconfig};
use crate::cluster::wait::{Progress, Timeout};
use crate::host;

/// The oldest supported minor version of Kubernetes, in which native sidecars became stable.
const MINOR_MIN: u32 = 33;
/// The maximum number of disks to check, because each takes two API requests.
const DISKS_MAX: usize = 10;

pub(super) struct Cluster {
    /// A `Kubectl` that always uses `context`, because the current context could change during the installation.
    pub(super) kubectl: Kubectl,
    pub(super) context: String,
    /// A kubeconfig for Helm that contains only `context`. Unlike k3s's kubectl, Helm does not find the k3s kubeconfig.
    pub(super) kubeconfig: PathBuf,
    /// Whether the cluster is this host's k3s, and the user's kubectl has no context for it.
    pub(super) is_without_context: bool,
    /// The Kubernetes version, such as `v1.34.3+k3s1`.
    pub(super) version: String,
    server: String,
    kube_nodes: Vec<Node>,
}

impl Cluster {
    /// Returns the user's cluster, or `None` if there is none. A cluster that does not respond is an error, so that it
    /// never leads to a second cluster being installed.
    pub(super) fn find(kubectl: &Kubectl, scratch: &Path) -> Result<Option<Self>> {
        match kubectl.run(&["config", "view", "--minify", "--flatten", "--output=json"]) {
            Ok(config) => return Self::open(kubectl, &config, scratch).map(Some),
            Err(error) if kubectl.names_cluster() => return Err(error),
            Err(_) => {}
        }
        let contexts = kubectl.run(&["config", "get-contexts", "--output=name"]).unwrap_or_default();
        ensure!(contexts.trim().is_empty(), "kubectl has no usable current context: choose one with --context");
        Self::of_k3s(kubectl, scratch)
    }

    fn of_k3s(kubectl: &Kubectl, scratch: &Path) -> Result<Option<Self>> {
        let Some(text) = k3s::kubeconfig()? else { return Ok(None) };
        let file = scratch.join("k3s.yaml");
        fs::write(&file, text)?;
        let kubectl = kubectl.with_kubeconfig(&file);
        let config = kubectl.run(&["config", "view", "--minify", "--flatten", "--output=json"])?;
        Ok(Some(Self { is_without_context: true, ..Self::open(&kubectl, &config, scratch)? }))
    }

    fn open(kubectl: &Kubectl, config: &str, scratch: &Path) -> Result<Self> {
        let kubeconfig = scratch.join("kubeconfig");
        fs::write(&kubeconfig, config)?;
        let config: Value = serde_json::from_str(config).context("cannot read the output of `kubectl config view`")?;
        let context = config["contexts"][0]["name"].as_str().unwrap_or_default().to_owned();
        let server = config["clusters"][0]["cluster"]["server"].as_str().unwrap_or_default().to_owned();
        let kubectl = kubectl.with_context(&context);
        let version = kubectl.run(&["get", "--raw=/version", "--request-timeout=30s"]).with_context(|| {
            format!(
                "the cluster `{context}` at {server} does not respond: start it, or choose another one with --context"
            )
        })?;
        let version = serde_json::from_str::<Value>(&version)?["gitVersion"].as_str().unwrap_or_default().to_owned();
        // Ignore errors: a user who may not list Kubernetes nodes fails the access check later.
        let kube_nodes = kubectl.get::<List<Node>>(&["nodes"]).map_or_default(|list| list.items);
        Ok(Self { kubectl, context, kubeconfig, is_without_context: false, version, server, kube_nodes })
    }

    pub(super) fn until_new_k3s(kubectl: &Kubectl, scratch: &Path, timeout: &Timeout) -> Result<Self> {
        timeout.until(|| {
            Ok(match Self::of_k3s(kubectl, scratch) {
                Ok(Some(cluster)) if cluster.kube_nodes.iter().any(is_ready) => Progress::Done(cluster),
                Ok(_) => Progress::Pending("k3s is starting".into()),
                Err(error) => Progress::Pending(format!("{error:#}")),
            })
        })
    }

    pub(super) fn lacks_kubeconfig(&self) -> bool {
        self.is_without_context && k3s_kubeconfig().is_ok_and(|path| !path.exists())
    }

    pub(super) fn is_k3s(&self) -> bool {
        self.version.contains("+k3s") || self.is_only_this_host()
    }

    /// Returns whether the cluster is a k3s whose only Kubernetes node is this host. Without a registry, images can
    /// only be loaded on this host.
    pub(super) fn is_only_this_host(&self) -> bool {
        self.kube_nodes.len() == 1 && self.includes_local_k3s()
    }

    pub(super) fn includes_local_k3s(&self) -> bool {
        let has = |path: &str, value: &str| fs::read_to_string(path).unwrap_or_default().trim() == value;
        let is_here = |info: &NodeSystemInfo| {
            has("/proc/sys/kernel/random/boot_id", &info.boot_id) && has("/etc/machine-id", &info.machine_id)
        };
        self.kube_nodes.iter().filter_map(info).any(is_here) && k3s::program().is_some()
    }

    pub(super) fn name_in_kind(&self) -> Option<&str> {
        self.context.strip_prefix("kind-").filter(|_| host::find("kind").is_some())
    }

    pub(super) fn architecture(&self) -> Option<&str> {
        Some(&info(self.kube_nodes.first()?)?.architecture)
    }

    pub(super) fn checks(&self) -> Vec<Check> {
        let mut checks = vec![self.version_check()];
        let can_create = ["auth", "can-i", "--quiet", "--all-namespaces", "create", "customresourcedefinitions"];
        checks.push(match self.kubectl.run(&can_create) {
            Ok(_) => Check::ok("access", "you can create custom resource definitions"),
            Err(_) => Check::failed(
                "access",
                "you cannot create custom resource definitions: use the credentials of an administrator",
            ),
        });
        let working = self.kube_nodes.iter().filter(|kube_node| is_ready(kube_node)).take(DISKS_MAX);
        let disks = working
            .filter_map(|kube_node| Some((name(kube_node), Disk::of_kube_node(&self.kubectl, name(kube_node))?)));
        let fullest = disks.min_by_key(|(_, disk)| disk.free_space());
        checks.push(match fullest {
            Some((name, disk)) => disk_check(name, disk, self.kube_nodes.len() == 1),
            None => Check::warning(
                "disk",
                "no kubelet reports its disk usage: check the free space on the Kubernetes nodes yourself",
            ),
        });
        if self.is_only_this_host() {
            checks.extend(k3s::advice(&self.kube_nodes[0], fullest.map(|(_, disk)| disk)));
            checks.extend(self.kubelet_config(&self.kube_nodes[0]).iter().flat_map(k3s::kubelet_advice));
        }
        checks
    }

    /// Returns the configuration with which a kubelet is running, or `None` if it does not answer.
    fn kubelet_config(&self, kube_node: &Node) -> Option<Value> {
        let url = format!("--raw=/api/v1/nodes/{}/proxy/configz", name(kube_node));
        let text = self.kubectl.run(&["get", &url, "--request-timeout=10s"]).ok()?;
        serde_json::from_str::<Value>(&text).ok()?.get("kubeletconfig").cloned()
    }

    fn version_check(&self) -> Check {
        let text = format!("{} at {}, Kubernetes {}", self.context, self.server, self.version);
        let minor = self.version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
        if minor < Some(MINOR_MIN) {
            return Check::failed("cluster", format!("{text}, which is too old: upgrade it to 1.{MINOR_MIN} or newer"));
        }
        Check::ok("cluster", text)
    }

    /// Returns the name and namespace of the Helm release that created an object.
    pub(super) fn owner(&self, object: &str) -> Result<Option<(String, String)>> {
        let text =
            self.kubectl.run(&["get", object, "--ignore-not-found", "--output=jsonpath={.metadata.annotations}"])?;
        let annotations: Value = serde_json::from_str(&text).unwrap_or_default();
        let part = |name: &str| Some(annotations[format!("meta.helm.sh/release-{name}")].as_str()?.to_owned());
        Ok(part("name").zip(part("namespace")))
    }

    pub(super) fn until_crds(&self) -> Result<()> {
        let crd = format!("crd/networks.{GROUP}");
        self.kubectl.run(&["wait", "--for=condition=Established", "--timeout=1m", &crd]).map(drop)
    }

    pub(super) fn deployments(&self, release: &Release) -> Result<Vec<Deployment>> {
        let selector = format!("--selector=app.kubernetes.io/instance={}", release.name);
        Ok(self.kubectl.in_namespace(&release.namespace).get::<List<Deployment>>(&["deployments", &selector])?.items)
    }

    /// Waits until the release's Deployments are rolled out. Helm's `--wait` would leave the release locked if the
    /// command were killed.
    pub(super) fn until_ready(&self, release: &Release, timeout: &Timeout) -> Result<()> {
        let waited = timeout.until(|| {
            let deployments = match self.deployments(release) {
                Ok(deployments) => deployments,
                Err(error) => return Ok(Progress::Pending(format!("{error:#}"))),
            };
            let late = deployments.into_iter().filter(|deployment| !is_rolled_out(deployment));
            let names: Vec<String> = late.filter_map(|deployment| deployment.metadata.name).collect();
            Ok(if names.is_empty() { Progress::Done(()) } else { Progress::Pending(names.join(", ")) })
        });
        waited.with_context(|| {
            let pods = self.kubectl.in_namespace(&release.namespace).run(&["get", "pods"]).unwrap_or_default();
            format!(
                "the release {} is not ready:\n{pods}Check that your firewall allows pod traffic, and that the gateway can reach its --endpoint. Cause",
                release.name
            )
        })
    }
}

/// Checks a disk's free space. A full disk only fails the check in a cluster with a single Kubernetes node, because one
/// full disk among several should not block an upgrade.
fn disk_check(kube_node: &str, disk: Disk, is_only: bool) -> Check {
    let text = format!("{kube_node}: {}", disk.describe());
    match disk.free_space() / GIB {
        0 if is_only => Check::failed("disk", format!("{text}: free some space")),
        0..10 => Check::warning("disk", format!("{text}: free some space")),
        _ => Check::ok("disk", text),
    }
}

fn name(kube_node: &Node) -> &str {
    kube_node.metadata.name.as_deref().unwrap_or_default()
}

fn info(kube_node: &Node) -> Option<&NodeSystemInfo> {
    kube_node.status.as_ref()?.node_info.as_ref()
}

fn is_ready(kube_node: &Node) -> bool {
    let mut conditions = kube_node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

fn is_rolled_out(deployment: &Deployment) -> bool {
    let (Some(spec), Some(status)) = (&deployment.spec, &deployment.status) else { return false };
    let counts = [status.replicas, status.updated_replicas, status.available_replicas];
    status.observed_generation >= deployment.metadata.generation
        && counts.iter().all(|count| count.unwrap_or(0) == spec.replicas.unwrap_or(1))
}

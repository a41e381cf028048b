//! Measures the CPU, memory and disk space that a workload's pod uses.
//!
//! CPU and memory come from the kubelet, so metrics-server is not needed. The kubelet's figure for a volume is that of
//! the whole disk on most single servers, so the data is measured with `du` in the pod.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use serde::{Deserialize, Serialize};

use super::kubectl::Kubectl;
use super::{kube_node, pod_spec, storage};

/// The current load of a pod, including its sidecar. A figure is missing for a few seconds after the pod has started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Load {
    pub(crate) cpu_cores: Option<f64>,
    /// The working set, which counts against the memory limit.
    pub(crate) memory_bytes: Option<u64>,
}

/// The kubelet's statistics for the pods on one Kubernetes node.
#[derive(Deserialize)]
pub(crate) struct Statistics {
    pods: Vec<PodStatistics>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodStatistics {
    pod_ref: PodReference,
    cpu: Option<Cpu>,
    memory: Option<Memory>,
}

#[derive(Deserialize)]
struct PodReference {
    uid: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Cpu {
    usage_nano_cores: Option<f64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Memory {
    working_set_bytes: Option<u64>,
}

impl Statistics {
    pub(crate) fn read(kubectl: &Kubectl, kube_node: &str) -> Result<Self> {
        kube_node::ask_kubelet(kubectl, kube_node, "stats/summary?only_cpu_and_memory=true")
    }

    pub(crate) fn load(&self, pod: &Pod) -> Load {
        let Some(found) = self.pods.iter().find(|one| Some(&one.pod_ref.uid) == pod.metadata.uid.as_ref()) else {
            return Load::default();
        };
        let nanocores = found.cpu.as_ref().and_then(|cpu| cpu.usage_nano_cores);
        Load {
            cpu_cores: nanocores.map(|nanocores| nanocores / 1e9),
            memory_bytes: found.memory.as_ref().and_then(|memory| memory.working_set_bytes),
        }
    }
}

/// Returns the disk space of the files that the pod's containers see on PVCs. `kubectl` must use the pod's namespace.
pub(crate) fn data_bytes(kubectl: &Kubectl, pod: &Pod) -> Result<u64> {
    // `du` also fails if a file is deleted while it runs, but still prints the total.
    const SCRIPT: &str = r#"du -skc -- "$@" || true"#;
    let name = format!("pod/{}", pod.metadata.name.as_deref().unwrap_or_default());
    let mut bytes = 0;
    for (container, paths) in data_paths(pod_spec::spec(pod)?) {
        let exec = ["exec", &name, "--container", container, "--", "sh", "-c", SCRIPT, "sh"];
        let text = match kubectl.run(&[&exec[..], &paths].concat()) {
            Err(error) if error.to_string().contains("executable file not found") => String::new(),
            text => text?,
        };
        let total = text.lines().next_back().and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        let kib = total.with_context(|| format!("the image of the container `{container}` lacks `sh` or `du`"))?;
        bytes = kib.saturating_mul(1024).saturating_add(bytes);
    }
    Ok(bytes)
}

/// Returns the paths at which each container mounts a PVC. A directory that several containers share is listed once.
fn data_paths(pod: &PodSpec) -> BTreeMap<&str, Vec<&str>> {
    let claims = storage::claims(pod.clone());
    let (mut paths, mut seen) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for container in &pod.containers {
        for mount in pod_spec::mounts(container) {
            if claims.contains_key(&mount.name) && seen.insert((&mount.name, &mount.sub_path)) {
                paths.entry(container.name.as_str()).or_default().push(mount.mount_path.as_str());
            }
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn load_of_an_earlier_pod_with_the_same_name_is_ignored() {
        let pods = json!([
            { "podRef": { "uid": "old" }, "cpu": { "usageNanoCores": 1 }, "memory": { "workingSetBytes": 1 } },
            { "podRef": { "uid": "new" }, "cpu": { "usageNanoCores": 1_500_000_000 }, "memory": {} },
        ]);
        let statistics: Statistics = serde_json::from_value(json!({ "pods": pods })).unwrap();
        let load = |uid| statistics.load(&serde_json::from_value(json!({ "metadata": { "uid": uid } })).unwrap());
        assert_eq!(load("new"), Load { cpu_cores: Some(1.5), memory_bytes: None });
        assert_eq!(load("newest"), Load::default());
    }

    #[test]
    fn each_directory_on_a_claim_is_measured_once() {
        let mount = |name, directory, path| json!({ "name": name, "subPath": directory, "mountPath": path });
        let pod = json!({
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": "a" } }, { "name": "cache" }],
            "containers": [
                { "name": "main", "volumeMounts": [mount("data", "scores", "/scores"), mount("cache", "", "/cache")] },
                { "name": "redis", "volumeMounts": [mount("data", "scores", "/shared"), mount("data", "db", "/db")] },
            ],
        });
        let expected = BTreeMap::from([("main", vec!["/scores"]), ("redis", vec!["/db"])]);
        assert_eq!(data_paths(&serde_json::from_value(pod).unwrap()), expected);
    }
}

//! Measures how much can be written to a disk before the kubelet starts to evict pods.

use std::path::Path;

use anyhow::{Context as _, Result};
use crds::quantity;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use rustix::fs::StatVfs;
use serde_json::Value;
pub(crate) use sidecar_data::format_size as size;

use crate::cluster::kube_node::ask_kubelet;
use crate::cluster::kubectl::Kubectl;

pub(crate) const GIB: u64 = 1 << 30;

/// The disk of a Kubernetes node, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Disk {
    pub(crate) capacity: u64,
    pub(crate) free: u64,
    /// The eviction threshold: the kubelet evicts pods when fewer bytes than this are free.
    pub(crate) limit: u64,
    /// Whether the threshold is a percentage of the disk, which can be a lot of space on a large disk.
    pub(crate) is_share: bool,
}

impl Disk {
    /// Asks the kubelet about its disk. Returns `None` if the user lacks permission or the kubelet does not answer.
    pub(crate) fn of_kube_node(kubectl: &Kubectl, kube_node: &str) -> Option<Self> {
        let get = |path: &str| ask_kubelet::<Value>(kubectl, kube_node, path).ok();
        Self::parse(&get("stats/summary")?, &get("configz")?)
    }

    /// Parses the kubelet's statistics and configuration. If images are on a separate file system, returns the file
    /// system that is closer to its eviction threshold.
    fn parse(summary: &Value, config: &Value) -> Option<Self> {
        let disk = |stats: &Value, signal: &str| {
            let text = config["kubeletconfig"]["evictionHard"][signal].as_str().unwrap_or("0");
            let limit = match text.strip_suffix('%') {
                // A threshold of 100% disables eviction.
                Some("100") => 0.0,
                Some(percent) => percent.parse::<f64>().ok()? / 100.0 * stats["capacityBytes"].as_f64()?,
                None => quantity::value(&Quantity(text.into()))?,
            };
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a size in bytes")]
            let limit = limit as u64;
            let (capacity, free) = (stats["capacityBytes"].as_u64()?, stats["availableBytes"].as_u64()?);
            Some(Self { capacity, free, limit, is_share: text.ends_with('%') && limit > 0 })
        };
        let node = &summary["node"];
        let disks = [disk(&node["fs"], "nodefs.available"), disk(&node["runtime"]["imageFs"], "imagefs.available")];
        disks.into_iter().flatten().min_by_key(Self::free_space)
    }

    pub(crate) fn free_space(&self) -> u64 {
        self.free.saturating_sub(self.limit)
    }

    pub(crate) fn describe(&self) -> String {
        match self.limit {
            0 => format!("{} are free", size(self.free)),
            limit => format!("{} are free, and pods are evicted below {}", size(self.free), size(limit)),
        }
    }
}

/// Returns the free bytes of the local file system that contains `path`. The path need not exist yet.
pub(crate) fn free_at(path: &Path) -> Result<u64> {
    statistics(path).map(|stats| stats.f_bavail.saturating_mul(stats.f_frsize))
}

/// Returns the size in bytes of the local file system that contains `path`.
pub(crate) fn capacity_at(path: &Path) -> Result<u64> {
    statistics(path).map(|stats| stats.f_blocks.saturating_mul(stats.f_frsize))
}

fn statistics(path: &Path) -> Result<StatVfs> {
    let stats = std::path::absolute(path)?.ancestors().find_map(|part| rustix::fs::statvfs(part).ok());
    stats.with_context(|| format!("cannot read the free space of `{}`", path.display()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn free_space_ends_at_the_nearest_limit_of_the_kubelet() {
        let free_space = |limits: Value| {
            let stats = json!({ "capacityBytes": 2000 * GIB, "availableBytes": 110 * GIB });
            let summary = json!({ "node": { "fs": stats, "runtime": { "imageFs": stats } } });
            let disk = Disk::parse(&summary, &json!({ "kubeletconfig": { "evictionHard": limits } })).unwrap();
            (size(disk.free_space()), disk.is_share)
        };
        assert_eq!(
            free_space(json!({ "nodefs.available": "5%", "imagefs.available": "5%" })),
            ("10.0 GiB".into(), true)
        );
        assert_eq!(
            free_space(json!({ "nodefs.available": "3Gi", "imagefs.available": "15%" })),
            ("0 KiB".into(), true)
        );
        assert_eq!(
            free_space(json!({ "nodefs.available": "3Gi", "imagefs.available": "3Gi" })),
            ("107.0 GiB".into(), false)
        );
        assert_eq!(
            free_space(json!({ "nodefs.available": "0%", "imagefs.available": "100%" })),
            ("110.0 GiB".into(), false)
        );
    }
}

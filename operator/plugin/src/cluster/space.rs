//! Checks the free disk space before a copy, download or backup, because a full disk would get all pods on its
//! Kubernetes node evicted.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

use super::target::{Target, kube_node};
use crate::cluster::disk::{self, Disk, GIB, size};
use crate::cluster::kubectl::Kubectl;
use crate::cluster::workload::Workload;

/// The bytes that a copy or download must leave free above the kubelet's eviction threshold, for logs and other
/// programs.
const RESERVE: u64 = GIB;
/// The assumed size in bytes of an image or Python environment, whose real size is unknown before the download. Few of
/// them are smaller.
const DOWNLOAD: u64 = GIB;
/// The bytes that a backup normally leaves free on its disk. This is above the 3 GiB at which `install` configures the
/// kubelet to evict pods.
const BACKUP_RESERVE: u64 = 4 * GIB;

#[derive(clap::Args, Clone, Copy, Default)]
pub(crate) struct Space {
    /// Continue even if there does not appear to be enough free disk space.
    #[arg(long)]
    skip_disk_check: bool,
}

/// The space that may be used on the disk of a Kubernetes node.
#[derive(Clone)]
pub(crate) struct FreeSpace {
    kube_node: String,
    disk: Disk,
}

#[derive(Debug, thiserror::Error)]
#[error("the disk of {kube_node} is too full for {}: {state}. Free some space", size(*bytes))]
pub(crate) struct DiskFull {
    kube_node: String,
    bytes: u64,
    state: String,
}

impl DiskFull {
    /// Adds the hint to pass `--skip-disk-check`, for commands that have the [`Space`] flag.
    pub(crate) fn with_flag(self) -> anyhow::Error {
        anyhow!("{self}, or pass --skip-disk-check")
    }
}

impl Space {
    /// Returns the free space on the pod's Kubernetes node, or `None` if it is unknown or the check is disabled.
    fn free_space(self, target: &Target) -> Option<FreeSpace> {
        if self.skip_disk_check {
            return None;
        }
        let kube_node = kube_node(target.pod.as_ref()?);
        Some(FreeSpace { kube_node: kube_node.into(), disk: Disk::of_kube_node(&target.kubectl, kube_node)? })
    }

    /// Returns the space to leave free when backing up these workloads to a local path.
    pub(crate) fn reserve_at<'a>(
        self,
        kubectl: &Kubectl,
        path: &Path,
        workloads: impl IntoIterator<Item = &'a Workload>,
    ) -> Result<Reserve> {
        if self.skip_disk_check {
            return Ok(Reserve(0));
        }
        let kube_nodes: BTreeSet<_> =
            workloads.into_iter().filter_map(|workload| workload.status.pod.as_ref()?.node.as_ref()).collect();
        let disks = kube_nodes.into_iter().filter_map(|kube_node| Disk::of_kube_node(kubectl, kube_node));
        Ok(Reserve::of(disk::capacity_at(path)?, disks))
    }

    pub(crate) fn check_download(self, target: &Target) -> Result<()> {
        self.free_space(target).map_or(Ok(()), |free_space| free_space.check(DOWNLOAD))
    }

    /// Returns the free space for a PVC on the Kubernetes node's disk. Returns `None` if the volume has its own disk,
    /// the space is unknown or the check is disabled.
    pub(crate) fn of_claim(self, target: &Target, claim: &str) -> Option<FreeSpace> {
        let claim: PersistentVolumeClaim = target.kubectl.get(&["persistentvolumeclaim", claim]).ok()?;
        let volume: PersistentVolume = target.kubectl.get(&["persistentvolume", &claim.spec?.volume_name?]).ok()?;
        volume.spec.filter(|spec| spec.local.is_some() || spec.host_path.is_some())?;
        self.free_space(target)
    }
}

impl FreeSpace {
    #[cfg(test)]
    pub(crate) fn of(bytes: u64) -> Self {
        Self { kube_node: "server".into(), disk: Disk { free: bytes + RESERVE, ..Disk::default() } }
    }

    pub(crate) fn check(&self, bytes: u64) -> Result<()> {
        ensure!(
            bytes + RESERVE <= self.disk.free_space(),
            DiskFull { kube_node: self.kube_node.clone(), bytes, state: self.disk.describe() }
        );
        Ok(())
    }
}

/// The bytes that a backup leaves free on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reserve(pub(crate) u64);

impl Reserve {
    /// Chooses how much to leave free on a local disk of this capacity. Kubernetes does not report which local paths
    /// are on a kubelet's disk, so a disk of exactly the same size is assumed to be the same disk.
    fn of(capacity: u64, mut kubelet_disks: impl Iterator<Item = Disk>) -> Self {
        match kubelet_disks.find(|disk| disk.capacity == capacity) {
            Some(shared) => Self(BACKUP_RESERVE.max(shared.limit + RESERVE)),
            None => Self(BACKUP_RESERVE.min(capacity / 10)),
        }
    }

    /// Fails if adding `bytes` to the file would leave less than the reserve free.
    pub(crate) fn check(self, file: &File, bytes: u64) -> Result<()> {
        let stats = rustix::fs::fstatvfs(file)?;
        let free = stats.f_bavail.saturating_mul(stats.f_frsize);
        // Some network file systems do not report their size.
        ensure!(
            stats.f_blocks == 0 || free.saturating_sub(bytes) >= self.0,
            "the backup's disk is down to {}, and {} must stay free so that no validator loses its data: \
             free some space, back up to another disk, or pass --skip-disk-check",
            size(free),
            size(self.0)
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_that_holds_no_validators_has_a_reserve_below_4_gib() {
        let kubelets = [(20, 3), (2000, 200)].map(|(gib, limit)| Disk {
            capacity: gib * GIB,
            limit: limit * GIB,
            ..Disk::default()
        });
        let reserves = [20, 2000, 10, 500].map(|gib| Reserve::of(gib * GIB, kubelets.into_iter()).0 / GIB);
        assert_eq!(reserves, [4, 201, 1, 4]);
    }
}

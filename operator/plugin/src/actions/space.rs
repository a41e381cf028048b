//! A disk that a copy or a download fills would cost all pods of its machine. So the commands look at the free space first.

use anyhow::{Result, anyhow, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

use super::target::{Target, machine};
use crate::disk::{Disk, GIB, size};

/// What a copy leaves to logs and to the other programs.
const RESERVE: u64 = GIB;
/// The size of an image or an environment is not known before its download. Few are smaller than this.
const DOWNLOAD: u64 = GIB;

#[derive(clap::Args, Clone, Copy, Default)]
pub(crate) struct Space {
    /// Continue even if there does not appear to be enough free disk space.
    #[arg(long)]
    skip_disk_check: bool,
}

/// The bytes that may be written to the disk of a machine.
#[derive(Clone)]
pub(super) struct Room {
    machine: String,
    disk: Disk,
}

#[derive(Debug, thiserror::Error)]
#[error("the disk of {machine} is too full for {}: {state}. Free some space", size(*bytes))]
pub(crate) struct DiskFull {
    machine: String,
    bytes: u64,
    state: String,
}

impl DiskFull {
    /// The error of a command that has the flag of [`Space`].
    pub(super) fn with_flag(self) -> anyhow::Error {
        anyhow!("{self}, or pass --skip-disk-check")
    }
}

impl Space {
    /// `None` if it is not known, or the user does not care.
    fn room(self, target: &Target) -> Option<Room> {
        if self.skip_disk_check {
            return None;
        }
        let machine = machine(target.pod.as_ref()?);
        Some(Room { machine: machine.into(), disk: Disk::of_machine(&target.kubectl, machine)? })
    }

    pub(super) fn check_download(self, target: &Target) -> Result<()> {
        self.room(target).map_or(Ok(()), |room| room.check(DOWNLOAD))
    }

    /// `None` also for a volume with a disk of its own.
    pub(super) fn of_claim(self, target: &Target, claim: &str) -> Option<Room> {
        let claim: PersistentVolumeClaim = target.kubectl.get(&["persistentvolumeclaim", claim]).ok()?;
        let volume: PersistentVolume = target.kubectl.get(&["persistentvolume", &claim.spec?.volume_name?]).ok()?;
        volume.spec.filter(|spec| spec.local.is_some() || spec.host_path.is_some())?;
        self.room(target)
    }
}

impl Room {
    #[cfg(test)]
    pub(super) fn of(bytes: u64) -> Self {
        Self { machine: "server".into(), disk: Disk { free: bytes + RESERVE, limit: 0, is_share: false } }
    }

    pub(super) fn check(&self, bytes: u64) -> Result<()> {
        ensure!(
            bytes + RESERVE <= self.disk.room(),
            DiskFull { machine: self.machine.clone(), bytes, state: self.disk.describe() }
        );
        Ok(())
    }
}

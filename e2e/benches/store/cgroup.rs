//! Applies a container's memory limit and CPU weight to plain processes.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// A cgroup. It can be removed after its processes have ended.
pub(crate) struct Cgroup(PathBuf);

impl Cgroup {
    /// Lets the kernel kill a process that needs more than `bytes` from now on. Needs root.
    pub(crate) fn limit(pid: u32, bytes: u64) -> anyhow::Result<Self> {
        let cgroup = Self::new("memory", pid, [("memory.limit_in_bytes", bytes), ("memory.max", bytes)])?;
        cgroup.add(pid)?;
        Ok(cgroup)
    }

    /// A cgroup whose processes together get the least share of a busy processor. Needs root.
    pub(crate) fn lowest_weight() -> anyhow::Result<Self> {
        Self::new("cpu", std::process::id(), [("cpu.shares", 2), ("cpu.weight", 1)])
    }

    /// `settings` has a file and its value for each version of cgroups.
    fn new(controller: &str, id: u32, settings: [(&str, u64); 2]) -> anyhow::Result<Self> {
        let (mount, own) = (Path::new("/sys/fs/cgroup"), fs::read_to_string("/proc/self/cgroup")?);
        let of_version_1 = own.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(path)
        });
        // In version 2, a cgroup with processes cannot have children with limits.
        let (parent, (file, value)) = match of_version_1 {
            Some(own) => (mount.join(controller).join(own), settings[0]),
            None => (mount.to_owned(), settings[1]),
        };
        let folder = parent.join(format!("mycelium-bench-{id}"));
        fs::create_dir(&folder).with_context(|| format!("cannot create the cgroup `{}`", folder.display()))?;
        let cgroup = Self(folder);
        fs::write(cgroup.0.join(file), value.to_string()).with_context(|| format!("cannot set `{file}`"))?;
        Ok(cgroup)
    }

    pub(crate) fn add(&self, pid: u32) -> anyhow::Result<()> {
        fs::write(self.0.join("cgroup.procs"), pid.to_string()).context("cannot move a process into its cgroup")
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

//! The memory limit of a container, for a plain process.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// A cgroup with one process. It can be removed after the process has ended.
pub(crate) struct Cgroup(PathBuf);

impl Cgroup {
    /// Lets the kernel kill a process that needs more than `bytes` from now on. Needs root.
    pub(crate) fn limit(pid: u32, bytes: u64) -> anyhow::Result<Self> {
        let (mount, own) = (Path::new("/sys/fs/cgroup"), fs::read_to_string("/proc/self/cgroup")?);
        // In version 2, a cgroup with processes cannot have children with limits.
        let (parent, file) = match own.lines().find_map(|line| line.split_once(":memory:/")) {
            Some((_, own)) => (mount.join("memory").join(own), "memory.limit_in_bytes"),
            None => (mount.to_owned(), "memory.max"),
        };
        let folder = parent.join(format!("mycelium-bench-{pid}"));
        fs::create_dir(&folder).with_context(|| format!("cannot create the cgroup `{}`", folder.display()))?;
        let cgroup = Self(folder);
        fs::write(cgroup.0.join(file), bytes.to_string()).with_context(|| format!("cannot set `{file}`"))?;
        fs::write(cgroup.0.join("cgroup.procs"), pid.to_string()).context("cannot move a process into its cgroup")?;
        Ok(cgroup)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

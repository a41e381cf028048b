//! Checks whether this host can run k3s alongside its other programs. The checks are pure functions of the data that
//! [`Server::read`] collects.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{self, Command};

use anyhow::{Result, ensure};
use procfs_core::net::{RouteEntries, RouteEntry};
use procfs_core::{CGroupController, CGroupControllers, FromRead as _, KernelVersion, Meminfo};

use super::check::Check;
use super::k3s::{self, PodNetwork};
use crate::cluster::disk::{self, Disk, GIB, size};
use crate::host;
use crate::host::processes::Sockets;

/// The oldest Linux version that k3s supports, which is that of Red Hat 8.
const KERNEL_MIN: (u8, u8) = (4, 18);
/// The ports that must be free for k3s: those of the API server, its load balancer, containerd, the kubelet,
/// kube-proxy, the controllers and the scheduler.
const PORTS: [u16; 10] = [6443, 6444, 10010, 10248, 10249, 10250, 10256, 10257, 10258, 10259];
/// The disk space needed for k3s, its images and Mycelium's images.
const DISK_MIN: u64 = 3 * GIB;
/// The free disk space below which the preflight check warns. A subnet that uses `torch` takes about half of it.
const DISK_COMFORTABLE: u64 = 20 * GIB;

/// Information about the host.
#[derive(Debug, Clone, Default)]
pub(super) struct Server {
    pub(super) host_name: String,
    kernel: String,
    has_service_manager: bool,
    /// The cgroup v2 controllers, or `None` with cgroup v1.
    controllers: Option<String>,
    /// The cgroup v1 controllers.
    cgroups: Vec<CGroupController>,
    available_memory: u64,
    /// The TCP addresses on which a process listens.
    listeners: Vec<SocketAddr>,
    routes: Vec<RouteEntry>,
    /// `iptables --version`
    iptables: String,
    pub(super) has_ufw: bool,
    free_bytes: u64,
}

impl Server {
    pub(super) fn read() -> Result<Self> {
        ensure!(
            cfg!(target_os = "linux"),
            "kubectl is not configured for a cluster, and k3s needs Linux: run the command on your server, \
             or set KUBECONFIG"
        );
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let iptables = host::find("iptables").unwrap_or_else(|| "/usr/sbin/iptables".into());
        Ok(Self {
            host_name: read("/proc/sys/kernel/hostname").trim().into(),
            kernel: read("/proc/sys/kernel/osrelease").trim().into(),
            has_service_manager: host::find("systemctl").is_some() || Path::new("/sbin/openrc-run").exists(),
            controllers: cgroup_controllers(),
            cgroups: CGroupControllers::from_file("/proc/cgroups").map_or_default(|table| table.0),
            available_memory: Meminfo::from_file("/proc/meminfo").ok().and_then(|info| info.mem_available).unwrap_or(0),
            listeners: Sockets::beside(process::id()).servers().collect(),
            routes: RouteEntries::from_file("/proc/net/route").map_or_default(|table| table.0),
            iptables: host::run(Command::new(iptables).arg("--version")).unwrap_or_default(),
            has_ufw: read("/etc/ufw/ufw.conf").lines().any(|line| line == "ENABLED=yes"),
            free_bytes: disk::free_at(&k3s::data_directory())?,
        })
    }

    pub(super) fn checks(&self, network: PodNetwork) -> Vec<Check> {
        vec![self.kernel(), self.cgroups(), self.memory(), self.disk(), self.ports(), self.addresses(network)]
    }

    fn kernel(&self) -> Check {
        if self.kernel.parse().is_ok_and(|version: KernelVersion| (version.major, version.minor) < KERNEL_MIN) {
            return Check::failed("kernel", format!("Linux {} is too old: upgrade to 4.18 or newer", self.kernel));
        }
        if !self.has_service_manager {
            return Check::failed(
                "kernel",
                "k3s needs systemd or OpenRC: use a physical or virtual machine, not a container",
            );
        }
        Check::ok("kernel", format!("Linux {}", self.kernel))
    }

    fn cgroups(&self) -> Check {
        let has_memory = match &self.controllers {
            Some(names) => names.split_whitespace().any(|name| name == "memory"),
            None => self.cgroups.iter().any(|controller| controller.name == "memory" && controller.enabled),
        };
        if !has_memory {
            let fix = "add `cgroup_enable=memory cgroup_memory=1` to the kernel's command line, and reboot";
            return Check::failed("cgroups", format!("the memory controller is disabled: {fix}"));
        }
        if self.has_cgroup_v1() {
            let fix = "add `systemd.unified_cgroup_hierarchy=1` to the kernel's command line before you upgrade k3s";
            return Check::warning("cgroups", format!("v1 is deprecated, and needs an extra kubelet setting: {fix}"));
        }
        Check::ok("cgroups", "v2")
    }

    fn memory(&self) -> Check {
        let text = format!("{} are available", size(self.available_memory));
        let low = format!("{text}, but k3s needs 2 GiB in addition to your workloads: stop one of them, or add memory");
        match self.available_memory / GIB {
            0 => Check::failed("memory", low),
            1 => Check::warning("memory", low),
            _ => Check::ok("memory", text),
        }
    }

    fn disk(&self) -> Check {
        let disk = Disk { free: self.free_bytes, limit: k3s::DISK_LIMIT_GIB * GIB, ..Disk::default() };
        let fix = format!("free some space, or mount a larger disk at {}", k3s::data_directory().display());
        match disk.free_space() {
            ..DISK_MIN => Check::failed("disk", format!("{}: {fix}", disk.describe())),
            DISK_MIN..DISK_COMFORTABLE => Check::warning("disk", format!("{}: {fix}", disk.describe())),
            _ => Check::ok("disk", disk.describe()),
        }
    }

    fn ports(&self) -> Check {
        let listens = |port: &&u16| self.listeners.iter().any(|address| address.port() == **port);
        let taken: Vec<String> = PORTS.iter().filter(listens).map(u16::to_string).collect();
        if taken.is_empty() {
            return Check::ok("ports", "the ports that k3s needs are free");
        }
        let fix =
            "stop the process that `sudo ss -ltnp` shows. If it is Kubernetes, set KUBECONFIG to use that cluster";
        Check::failed("ports", format!("k3s needs {}: {fix}", taken.join(", ")))
    }

    fn addresses(&self, network: PodNetwork) -> Check {
        // Ignore very wide routes, because a VPN replaces the default route with two /1 routes.
        let collides = |route: &&RouteEntry| prefix(route) >= 8 && network.overlaps(route.destination, prefix(route));
        let Some(route) = self.routes.iter().filter(collides).max_by_key(|route| prefix(route)) else {
            return Check::ok("addresses", format!("{network} is free for pods and Services"));
        };
        let text = format!("{network} overlaps {}/{} of {}", route.destination, prefix(route), route.iface);
        let fix = "choose another /15 with --pod-network";
        if prefix(route) < PodNetwork::PREFIX {
            Check::warning("addresses", format!("{text}: if you have machines in the smaller range, {fix}"))
        } else {
            Check::failed("addresses", format!("{text}: {fix}"))
        }
    }

    /// Returns the network interface of the default route, or `eth0` if there is no default route.
    pub(super) fn public_interface(&self) -> &str {
        self.routes.iter().find(|route| prefix(route) == 0).map_or("eth0", |route| &route.iface)
    }

    pub(super) fn has_cgroup_v1(&self) -> bool {
        self.controllers.is_none()
    }

    /// Returns whether iptables is version 1.8.0 to 1.8.4, which keep adding duplicate rules until the host slows down.
    pub(super) fn has_faulty_iptables(&self) -> bool {
        (0..=4).any(|patch| self.iptables.split_whitespace().any(|word| word == format!("v1.8.{patch}")))
    }
}

/// Returns the cgroup v2 controllers, or `None` with cgroup v1.
pub(super) fn cgroup_controllers() -> Option<String> {
    fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").ok()
}

pub(super) fn root_check() -> Check {
    if host::is_root() {
        Check::ok("root", "you are root")
    } else if host::find("sudo").is_some() {
        Check::ok("root", "the k3s steps will run with sudo")
    } else {
        Check::failed("root", "k3s needs root: run the command as root, or install sudo")
    }
}

/// Returns the prefix length of a route's destination network.
fn prefix(route: &RouteEntry) -> u32 {
    route.mask.to_bits().count_ones()
}

#[cfg(test)]
mod tests;

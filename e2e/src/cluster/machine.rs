//! Simulates failures of one Kubernetes node in the local cluster.
//!
//! All Kubernetes nodes share one network namespace, so there is no link to disconnect. Instead, a network failure
//! stops the node's kubelet and drops its pods' packets. Only the cluster's own processes, cgroups and packet filter
//! are changed.

use std::{collections::BTreeSet, fs, path::PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use rustix::process::Signal;

use super::{Cluster, daemon, node, node::CGROUP_MOUNT, pki::Pki, teardown};
use crate::{command, layout::Layout, progress::Progress};

/// Chains of the table `mangle` that see each packet after its Service address was translated.
const HOOKS: [&str; 2] = ["INPUT", "POSTROUTING"];

/// A way in which a machine fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Failure {
    /// The kubelet and all containers stand still, and no packet gets an answer.
    Freeze,
    /// The containers run, but reach only each other and what is outside the cluster.
    CutOff,
    /// The kubelet stands still. The containers run and keep their network.
    StopKubelet,
}

/// A Kubernetes node of the local cluster.
pub struct Machine<'a> {
    cluster: &'a Cluster,
    name: &'a str,
}

impl Cluster {
    /// The machine with this name.
    pub fn machine(&self, name: &str) -> Result<Machine<'_>> {
        match self.nodes().iter().find(|node| *node == name) {
            Some(name) => Ok(Machine { cluster: self, name }),
            None => bail!("the cluster has no node `{name}`: choose one of {}", self.nodes().join(", ")),
        }
    }
}

impl Machine<'_> {
    /// Lets the machine fail until [`Self::resume`]. This replaces an earlier failure.
    pub fn fail(&self, failure: Failure) -> Result<()> {
        self.resume()?;
        // The kubelet stops first, so that no pod gets an address afterwards.
        self.signal_kubelet(Signal::STOP);
        if failure != Failure::StopKubelet {
            self.drop_packets(failure)?;
        }
        if failure == Failure::Freeze && !set_frozen(&self.cluster.site.layout, self.name, true)? {
            bail!("the kernel has no cgroup freezer: mount the controller `freezer`, or use cgroup v2");
        }
        Ok(())
    }

    /// Ends the failure, if there is one.
    pub fn resume(&self) -> Result<()> {
        // This fails if the chain does not exist.
        if self.iptables(&["--flush", self.name]).is_ok() {
            for hook in HOOKS {
                // An interrupted run may not have added the rule.
                let _ = self.iptables(&["--delete", hook, "--jump", self.name]);
            }
            self.iptables(&["--delete-chain", self.name])?;
        }
        set_frozen(&self.cluster.site.layout, self.name, false)?;
        self.signal_kubelet(Signal::CONT);
        Ok(())
    }

    /// Restarts the kubelet under this name, with the same disk. The next start of the cluster restores the first name.
    pub fn rename(&self, name: &str) -> Result<()> {
        let site = &self.cluster.site;
        let (_, number) = site.nodes.iter().zip(1..).find(|(node, _)| *node == self.name).context("no such node")?;
        let kubelet = node::kubelet(site, &Pki::new(site.layout.pki()), self.name, name, number)?;
        Progress::new().step("kubelet", |step| self.cluster.ensure(step, &[kubelet]))
    }

    /// Resident memory of all processes in the pod with this uid.
    pub fn resident_bytes(&self, pod_uid: &str) -> u64 {
        self.processes(pod_uid).into_iter().filter_map(daemon::resident_bytes).sum()
    }

    /// Kills all processes in the pod with this uid. Frozen ones exit when they thaw, before they run again.
    pub fn kill(&self, pod_uid: &str) {
        for pid in self.processes(pod_uid) {
            daemon::signal(pid, Signal::KILL);
        }
    }

    fn processes(&self, pod_uid: &str) -> BTreeSet<i32> {
        let cgroup = format!("/pod{pod_uid}/");
        let in_pod =
            |pid: &i32| fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|all| all.contains(&cgroup));
        teardown::contained(&self.cluster.site.layout).into_iter().filter(in_pod).collect()
    }

    fn signal_kubelet(&self, signal: Signal) {
        if let Some(pid) = self.cluster.registry.pid(&format!("kubelet-{}", self.name)) {
            daemon::signal(pid, signal);
        }
    }

    fn drop_packets(&self, failure: Failure) -> Result<()> {
        let here = format!("--field-selector=spec.nodeName={}", self.name);
        let pods = self.cluster.kubectl().json(&["get", "pods", "--all-namespaces", &here])?;
        let pods = pods["items"].as_array().into_iter().flatten().filter(|pod| pod["spec"]["hostNetwork"] != true);
        let pods = pods.filter_map(|pod| pod["status"]["podIP"].as_str()).collect::<Vec<_>>().join(",");
        if pods.is_empty() {
            return Ok(());
        }
        self.iptables(&["--new-chain", self.name])?;
        let append = |rule: &[&str]| self.iptables(&[&["--append", self.name], rule].concat());
        if failure == Failure::CutOff {
            let addresses = self.cluster.site.addresses;
            let outside = format!("{},{}", addresses.link_inside(), addresses.link_outside());
            append(&["--source", &outside, "--jump", "RETURN"])?;
            append(&["--destination", &outside, "--jump", "RETURN"])?;
            append(&["--source", &pods, "--destination", &pods, "--jump", "RETURN"])?;
        }
        append(&["--source", &pods, "--jump", "DROP"])?;
        append(&["--destination", &pods, "--jump", "DROP"])?;
        HOOKS.iter().try_for_each(|hook| self.iptables(&["--insert", hook, "--jump", self.name]))
    }

    fn iptables(&self, args: &[&str]) -> Result<()> {
        let mut iptables = self.cluster.site.network.inside("iptables");
        command::run(iptables.args(["--wait", "--table", "mangle"]).args(args)).map(drop)
    }
}

/// Freezes or thaws all containers of a node. Returns whether the node has a cgroup that can be frozen.
pub(super) fn set_frozen(layout: &Layout, node: &str, frozen: bool) -> Result<bool> {
    let file = |hierarchy: &str, name: &str| PathBuf::from_iter([CGROUP_MOUNT, hierarchy, layout.name(), node, name]);
    let v1 = (file("freezer", "freezer.state"), if frozen { "FROZEN" } else { "THAWED" });
    let v2 = (file("", "cgroup.freeze"), if frozen { "1" } else { "0" });
    let Some((path, state)) = [v1, v2].into_iter().find(|(path, _)| path.exists()) else { return Ok(false) };
    fs::write(&path, state).with_context(|| format!("cannot write `{}`", path.display()))?;
    Ok(true)
}

//! Reads a Compose service's resource limits and privileges.

use std::fs;

use anyhow::Result;
use serde_json::json;

use super::{Reader, UNKNOWN};
use crate::migrate::import::service::{GPU, Mount, Source, quantity};
use crate::migrate::import::tree::Node;

/// Capabilities that the operator accepts only with `allowHostAccess`.
const HOST_CAPABILITIES: [&str; 8] =
    ["ALL", "BPF", "DAC_READ_SEARCH", "PERFMON", "SYS_ADMIN", "SYS_MODULE", "SYS_PTRACE", "SYS_RAWIO"];

impl Reader<'_, '_> {
    /// Reads a Compose key that sets resources or privileges, such as `mem_limit`. Returns `false` for any other key.
    pub(super) fn limits(&mut self, key: &str, node: &Node) -> Result<bool> {
        match key {
            "mem_limit" => self.resource("limits", "memory", node)?,
            "mem_reservation" => self.resource("requests", "memory", node)?,
            "cpus" => self.resource("limits", "cpus", node)?,
            "deploy" => self.deploy(node)?,
            "gpus" => node.items().iter().try_for_each(|request| self.gpus(request))?,
            "runtime" if self.string(node)? == "nvidia" => {
                if self.service.container.pointer("/resources/limits").is_none_or(|limits| limits[GPU].is_null()) {
                    self.service.container["resources"]["limits"][GPU] = json!("1");
                }
            }
            "runtime" if self.string(node)? == "runc" => {}
            "runtime" if self.context.args.runtime_class.is_some() => {
                self.needless(node, key, "--runtime-class replaces it");
            }
            "runtime" => self.unsupported(node, key, "select this runtime for the whole pod with --runtime-class"),
            "scale" => self.replicas(key, node)?,
            "memswap_limit" | "mem_swappiness" => self.needless(node, key, "pods do not use swap"),
            "ulimits" => self.ulimits(node)?,
            "security_opt" => node.items().iter().try_for_each(|option| self.security_option(option))?,
            "user" => self.user(node)?,
            "read_only" => {
                self.service.container["securityContext"]["readOnlyRootFilesystem"] = json!(self.flag(node)?);
            }
            "privileged" => {
                let is_kept = self.flag(node)? && self.keeps(node, key);
                self.service.container["securityContext"]["privileged"] = json!(is_kept);
            }
            "cap_add" | "cap_drop" => node.items().iter().try_for_each(|item| self.capability(&key[4..], item))?,
            "ipc" if !self.context.args.allow_host_access && self.string(node)? == "host" => {
                // PyTorch needs more than a container's default 64 MiB of shared memory.
                if self.service.mounts.iter().all(|mount| mount.target != "/dev/shm") {
                    self.service.mounts.push(Mount::new(&node.place, Source::Memory(None), "/dev/shm", false));
                }
                self.needless(node, key, "the container has shared memory of its own");
            }
            "pid" | "ipc" if self.string(node)? == "host" => {
                if self.keeps(node, key) {
                    self.service.host_namespaces.push(if key == "pid" { "hostPID" } else { "hostIPC" });
                }
            }
            "ipc" => self.needless(node, key, "the containers share the pod's IPC namespace"),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn keeps(&mut self, node: &Node, what: &str) -> bool {
        self.service.keeps_host_access(self.context.args.allow_host_access, &node.place, what)
    }

    fn capability(&mut self, list: &str, node: &Node) -> Result<()> {
        let name = self.string(node)?.to_uppercase();
        let name = name.trim_start_matches("CAP_");
        if list == "drop" || !HOST_CAPABILITIES.contains(&name) || self.keeps(node, &format!("cap_add.{name}")) {
            let names = &mut self.service.container["securityContext"]["capabilities"][list];
            *names = names.as_array().into_iter().flatten().cloned().chain([json!(name)]).collect();
        }
        Ok(())
    }

    fn replicas(&mut self, key: &str, node: &Node) -> Result<()> {
        if self.number::<u16>(node)? != 1 {
            self.unsupported(node, key, "the pod runs each service once");
        }
        Ok(())
    }

    fn ulimits(&mut self, node: &Node) -> Result<()> {
        for (name, node) in node.entries()? {
            let what = format!("ulimits.{name}");
            if matches!(name.as_str(), "nofile" | "nproc" | "core") {
                self.needless(
                    node,
                    &what,
                    "pods inherit this limit from their container runtime, and k3s sets it high",
                );
            } else {
                self.unsupported(node, &what, "set it for the container runtime of the Kubernetes node");
            }
        }
        Ok(())
    }

    fn security_option(&mut self, node: &Node) -> Result<()> {
        match &*self.string(node)?.replace(':', "=") {
            "no-new-privileges" | "no-new-privileges=true" => {
                self.service.container["securityContext"]["allowPrivilegeEscalation"] = json!(false);
            }
            "seccomp=unconfined" => {
                self.service.container["securityContext"]["seccompProfile"] = json!({ "type": "Unconfined" });
            }
            // Docker adds the second option itself, for example to a privileged container.
            "no-new-privileges=false" | "label=disable" => {}
            _ => self.unsupported(node, "security_opt", UNKNOWN),
        }
        Ok(())
    }

    fn user(&mut self, node: &Node) -> Result<()> {
        for (field, id) in ["runAsUser", "runAsGroup"].into_iter().zip(self.string(node)?.split(':')) {
            match if id == "root" { Ok(0) } else { id.parse::<i32>() } {
                Ok(id) if id >= 0 => self.service.container["securityContext"][field] = json!(id),
                _ => self.unsupported(node, "user", "Kubernetes needs numbers, such as `1000:1000`"),
            }
        }
        Ok(())
    }

    fn resource(&mut self, bound: &str, kind: &str, node: &Node) -> Result<()> {
        let (name, amount) = if kind == "memory" {
            ("memory", Some(self.bytes(node)?).filter(|bytes| *bytes > 0).map(quantity))
        } else {
            let cores = |text: &str| text.parse().ok().filter(|cores| (0.0..1e6).contains(cores));
            let cores: f64 = self.parse(node, "a number of cores such as `0.5`", cores)?;
            ("cpu", (cores > 0.0).then(|| cores.to_string()))
        };
        // In Compose, 0 means no limit.
        if let Some(amount) = amount {
            let resources = &mut self.service.container["resources"];
            resources[bound][name] = json!(amount);
            // Without a request, Kubernetes would reserve the whole limit, whereas Docker reserves nothing.
            if resources["requests"][name].is_null() {
                resources["requests"][name] = json!("0");
            }
        }
        Ok(())
    }

    fn deploy(&mut self, node: &Node) -> Result<()> {
        // The pod always restarts its containers, and only Swarm reads the last five keys.
        let known = [
            "resources",
            "replicas",
            "restart_policy",
            "mode",
            "labels",
            "placement",
            "update_config",
            "rollback_config",
        ];
        self.only(node, "deploy", &known);
        if let Some(replicas) = node.get("replicas") {
            self.replicas("deploy.replicas", replicas)?;
        }
        let Some(resources) = node.get("resources") else { return Ok(()) };
        self.only(resources, "deploy.resources", &["limits", "reservations"]);
        for (key, bound) in [("limits", "limits"), ("reservations", "requests")] {
            for (kind, node) in resources.get(key).map_or(Ok(&[][..]), Node::entries)? {
                match kind.as_str() {
                    "memory" | "cpus" => self.resource(bound, kind, node)?,
                    "devices" => node.items().iter().try_for_each(|request| self.gpus(request))?,
                    _ => self.unsupported(node, &format!("deploy.resources.{key}.{kind}"), UNKNOWN),
                }
            }
        }
        Ok(())
    }

    fn gpus(&mut self, node: &Node) -> Result<()> {
        self.only(node, "devices", &["count", "driver", "capabilities", "device_ids"]);
        let count = if node.is_map() { node.get("count") } else { Some(node) };
        let count = count.map(|count| self.string(count)).transpose()?.and_then(|count| count.parse().ok());
        let ids = node.get("device_ids").map(|ids| self.strings(ids)).transpose()?;
        let count = count.or(ids.map(|ids| ids.join(",").split(',').count())).unwrap_or_else(|| {
            if self.context.is_running
                && let Ok(gpus) = fs::read_dir("/proc/driver/nvidia/gpus")
            {
                return gpus.count();
            }
            if self.context.args.gpus.is_none() {
                let message =
                    "Kubernetes cannot give a container all GPUs, so it gets one: set `count`, or pass --gpus";
                self.service.report.warn(&node.place, message);
            }
            1
        });
        self.service.container["resources"]["limits"][GPU] = json!(count.to_string());
        Ok(())
    }
}

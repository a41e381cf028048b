//! A cluster's network namespace, with a bridge for pods and Kubernetes nodes, and a link to the host.
//!
//! The namespace has no default route, and the host does not translate its addresses, so the cluster can never send a
//! packet to another machine. The host's own packet filter, routes and ports do not change.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use rustix::mount::UnmountFlags;
use serde::Deserialize;

use crate::{cluster::addresses::Addresses, cluster::daemon, command};

/// The bridge of pods and nodes, inside the namespace.
pub const BRIDGE: &str = "pods0";
/// Without its own MAC address, a bridge takes the lowest one of its ports. A running pod can then lose its gateway to a new pod.
const BRIDGE_MAC: &str = "02:00:00:00:00:01";
/// The namespace's end of the link.
const UPLINK: &str = "machine0";

/// Time for the kernel to remove a namespace after its last process has exited.
const CLEARING: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(super) struct Network {
    addresses: Addresses,
    /// A mount on this file keeps the namespace alive. The names of `ip netns` are shared with the whole machine.
    namespace: PathBuf,
    /// The machine's end of the link.
    link: String,
}

/// Result of [`Network::ensure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ensured {
    /// Nothing was missing.
    Unchanged,
    /// Missing parts were created again.
    Repaired,
    /// The namespace is new. Processes in an earlier namespace cannot reach it.
    Created,
}

#[derive(Debug, Deserialize)]
struct Link {
    #[serde(rename = "ifname")]
    name: String,
    master: Option<String>,
    #[serde(default)]
    flags: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Route {
    dst: String,
    dev: Option<String>,
}

impl Network {
    pub(super) fn new(addresses: Addresses, namespace: PathBuf, link: &str) -> Self {
        Self { addresses, namespace, link: link.to_owned() }
    }

    /// File on which the namespace is mounted.
    pub(super) fn namespace(&self) -> &Path {
        &self.namespace
    }

    /// A command that runs inside the namespace.
    pub(super) fn inside(&self, program: &str) -> Command {
        command::inside(&self.namespace, program)
    }

    /// Creates missing parts. `nodes` is the number of node addresses on the bridge.
    pub(super) fn ensure(&self, nodes: u8) -> Result<Ensured> {
        let mut ensured = Ensured::Unchanged;
        if !self.is_present() {
            self.refuse_taken_addresses()?;
            self.create()?;
            self.inside_ip(&["link", "set", "lo", "up"])?;
            ensured = Ensured::Created;
        }
        let mut repaired = self.ensure_settings()?;
        repaired |= self.ensure_bridge(nodes)?;
        repaired |= self.ensure_link()?;
        if repaired && ensured == Ensured::Unchanged {
            ensured = Ensured::Repaired;
        }
        Ok(ensured)
    }

    /// Removes the namespace with its bridges, links, routes and rules. The caller must stop the processes in it first.
    pub(super) fn remove(&self) -> Result<bool> {
        if !self.namespace.exists() {
            return Ok(false);
        }
        if self.is_present() {
            // Otherwise the link would exist until the last process has left the namespace.
            let _ = self.inside_ip(&["link", "delete", UPLINK]);
        }
        let _ = rustix::mount::unmount(&self.namespace, UnmountFlags::DETACH);
        daemon::remove_if_present(&self.namespace)?;
        Ok(true)
    }

    /// Whether the namespace exists. After a reboot or an unmount, only the file is left.
    pub(super) fn is_present(&self) -> bool {
        self.namespace.exists() && command::succeeds(&mut self.inside("true")).unwrap_or(false)
    }

    fn create(&self) -> Result<()> {
        self.remove()?;
        let folder = self.namespace.parent().context("the path of the namespace has no parent directory")?;
        fs::create_dir_all(folder).with_context(|| format!("cannot create `{}`", folder.display()))?;
        fs::write(&self.namespace, "").with_context(|| format!("cannot write `{}`", self.namespace.display()))?;
        command::run(Command::new("unshare").arg(format!("--net={}", self.namespace.display())).arg("true"))?;
        Ok(())
    }

    fn refuse_taken_addresses(&self) -> Result<()> {
        let begun = Instant::now();
        loop {
            match self.taken_addresses()? {
                // The kernel removes the link of a deleted namespace after a short delay.
                Some(_) if begun.elapsed() < CLEARING => thread::sleep(Duration::from_millis(200)),
                Some(route) => bail!(
                    "the cluster network {} overlaps with the route `{}` of the device `{}`: choose another private \
                     /15 network, such as MYCELIUM_NETWORK=10.200.0.0/15{}",
                    self.addresses,
                    route.dst,
                    route.dev.as_deref().unwrap_or("-"),
                    if route.dev.as_deref() == Some(self.link.as_str()) {
                        ", or remove the cluster of another MYCELIUM_HOME"
                    } else {
                        ""
                    }
                ),
                None => return Ok(()),
            }
        }
    }

    fn taken_addresses(&self) -> Result<Option<Route>> {
        let routes = command::run(Command::new("ip").args(["-4", "-json", "route", "show", "table", "all"]))?;
        let routes: Vec<Route> = serde_json::from_str(&routes).context("cannot read the routes")?;
        let taken =
            |route: &Route| route.dst != "default" && route.dst != "0.0.0.0/0" && self.addresses.overlaps(&route.dst);
        Ok(routes.into_iter().find(taken))
    }

    /// Enables forwarding, and lets the packet filter see bridged packets: if a pod calls another pod by a Service
    /// address, the addresses of the reply must be translated as well. These settings belong to the namespace and do
    /// not affect the machine.
    fn ensure_settings(&self) -> Result<bool> {
        // The file exists if the module is loaded or built in.
        let filter = "net/bridge/bridge-nf-call-iptables";
        if !Path::new("/proc/sys").join(filter).exists() {
            let _ = command::run(Command::new("modprobe").arg("br_netfilter"));
        }
        let mut changed = false;
        let settings = [
            ("net/ipv4/ip_forward", "1"),
            (filter, "1"),
            ("net/ipv6/conf/all/disable_ipv6", "1"),
            // Packets between pods must pass the gateway, so the kernel must not send redirects.
            ("net/ipv4/conf/all/send_redirects", "0"),
            ("net/ipv4/conf/default/send_redirects", "0"),
            // Connections to addresses outside the machine must always fail immediately.
            ("net/ipv4/icmp_ratelimit", "0"),
        ];
        for (key, value) in settings {
            let path = format!("/proc/sys/{key}");
            let present = command::run(self.inside("cat").arg(&path)).with_context(|| {
                format!(
                    "the kernel setting `{key}` is missing: load the module br_netfilter, or use a kernel that has it"
                )
            })?;
            if present.trim() != value {
                command::run(self.inside("sh").args(["-c", &format!("echo {value} > {path}")]))?;
                changed = true;
            }
        }
        Ok(changed)
    }

    fn ensure_bridge(&self, nodes: u8) -> Result<bool> {
        let mut changed = false;
        let links = links(&mut self.inside("ip"))?;
        if !is_up(&links, BRIDGE) {
            let _ = self.inside_ip(&["link", "add", BRIDGE, "address", BRIDGE_MAC, "type", "bridge"]);
            self.inside_ip(&["link", "set", BRIDGE, "up"])?;
            changed = true;
        }
        // Pods keep their interfaces when the bridge is deleted. They only have to be attached to the new bridge.
        for wire in links.iter().filter(|link| link.name.starts_with("veth") && link.master.is_none()) {
            self.inside_ip(&["link", "set", &wire.name, "master", BRIDGE])?;
            self.inside_ip(&["link", "set", &wire.name, "type", "bridge_slave", "hairpin", "on"])?;
            changed = true;
        }
        let own: Vec<String> = std::iter::once(format!("{}/16", self.addresses.gateway()))
            .chain((1..=nodes).map(|number| format!("{}/32", self.addresses.node(number))))
            .collect();
        changed |= self.ensure_addresses(BRIDGE, &own)?;
        // The kernel translates Service addresses after routing, so they need a route inside the namespace.
        changed |= ensure_route(|| self.inside("ip"), &self.addresses.service_range(), &["dev", BRIDGE])?;
        Ok(changed)
    }

    fn ensure_link(&self) -> Result<bool> {
        let mut changed = false;
        let outside = links(&mut Command::new("ip"))?;
        let inside = links(&mut self.inside("ip"))?;
        if !is_up(&outside, &self.link) || !is_up(&inside, UPLINK) {
            let _ = self.inside_ip(&["link", "delete", UPLINK]);
            command::run(
                Command::new("ip")
                    .args(["link", "add", &self.link, "type", "veth", "peer", "name", UPLINK, "netns"])
                    .arg(&self.namespace),
            )?;
            command::run(Command::new("ip").args(["link", "set", &self.link, "up"]))?;
            self.inside_ip(&["link", "set", UPLINK, "up"])?;
            changed = true;
        }
        changed |= self.ensure_addresses(UPLINK, &[format!("{}/30", self.addresses.link_inside())])?;
        let outside = format!("{}/30", self.addresses.link_outside());
        if !addresses_of(&mut Command::new("ip"), &self.link).contains(&outside) {
            command::run(Command::new("ip").args(["address", "add", &outside, "dev", &self.link]))?;
            changed = true;
        }
        let via = self.addresses.link_inside().to_string();
        for range in [self.addresses.pod_range(), self.addresses.service_range()] {
            changed |= ensure_route(|| Command::new("ip"), &range, &["via", &via, "dev", &self.link])?;
        }
        Ok(changed)
    }

    fn ensure_addresses(&self, device: &str, wanted: &[String]) -> Result<bool> {
        let present = addresses_of(&mut self.inside("ip"), device);
        let missing: Vec<&String> = wanted.iter().filter(|address| !present.contains(address)).collect();
        for address in &missing {
            self.inside_ip(&["address", "add", address, "dev", device])?;
        }
        Ok(!missing.is_empty())
    }

    fn inside_ip(&self, args: &[&str]) -> Result<String> {
        command::run(self.inside("ip").args(args))
    }
}

fn links(ip: &mut Command) -> Result<Vec<Link>> {
    let text = command::run(ip.args(["-json", "link", "show"]))?;
    serde_json::from_str(&text).context("cannot read the list of links")
}

fn is_up(links: &[Link], name: &str) -> bool {
    links.iter().any(|link| link.name == name && link.flags.iter().any(|flag| flag == "UP"))
}

/// Adds a route to this range if none exists. `ip` creates the command for the machine or for the namespace.
fn ensure_route(ip: impl Fn() -> Command, range: &str, way: &[&str]) -> Result<bool> {
    let routes = command::run(ip().args(["-4", "-json", "route", "show", range]))?;
    let routes: Vec<Route> = serde_json::from_str(routes.trim()).unwrap_or_default();
    if !routes.is_empty() {
        return Ok(false);
    }
    command::run(ip().args(["-4", "route", "replace", range]).args(way))?;
    Ok(true)
}

/// Addresses of a device as `a.b.c.d/n`. Empty if the device does not exist.
fn addresses_of(ip: &mut Command, device: &str) -> Vec<String> {
    #[derive(Deserialize)]
    struct Device {
        #[serde(default)]
        addr_info: Vec<Info>,
    }
    #[derive(Deserialize)]
    struct Info {
        local: String,
        prefixlen: u8,
    }
    let text = command::run(ip.args(["-4", "-json", "address", "show", "dev", device])).unwrap_or_default();
    // Some versions of `ip` print an empty object for a device without addresses.
    let devices: Vec<Device> = serde_json::from_str(&text).unwrap_or_default();
    let infos = devices.into_iter().flat_map(|device| device.addr_info);
    infos.map(|info| format!("{}/{}", info.local, info.prefixlen)).collect()
}

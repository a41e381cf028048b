//! Reads a Compose service's ports and hostnames.

use std::net::IpAddr;

use anyhow::Result;

use super::Reader;
use crate::migrate::import::ports;
use crate::migrate::import::service::Condition;
use crate::migrate::import::source::Level;
use crate::migrate::import::tree::Node;
use crate::output::flag;

impl Reader<'_, '_> {
    /// Reads a Compose key that configures networking, such as `ports`. Returns `false` for any other key.
    pub(super) fn network(&mut self, key: &str, node: &Node) -> Result<bool> {
        match key {
            "ports" => node.items().iter().try_for_each(|port| self.port(port))?,
            // All containers in a pod can already reach each other's ports.
            "expose" => {}
            "container_name" | "hostname" => {
                let name = self.string(node)?;
                self.service.host_names.push(name);
                if key == "hostname" {
                    let message = "`hostname` only resolves: the container's own host name is the name of the pod";
                    self.service.report.add(Level::Notice, &node.place, message);
                }
            }
            "networks" => {
                for (name, network) in self.named(node)? {
                    self.service.networks.push(name);
                    self.only(network, key, &["aliases"]);
                    let aliases = network.get("aliases").map(|aliases| self.strings(aliases)).transpose()?;
                    self.service.host_names.extend(aliases.unwrap_or_default());
                }
            }
            "links" => {
                for link in self.strings(node)? {
                    let (service, alias) = link.split_once(':').unwrap_or((&link, &link));
                    self.service.extra_hosts.insert(alias.into(), "127.0.0.1".into());
                    self.service.dependencies.entry(service.into()).or_insert((Condition::Started, node.place.clone()));
                }
            }
            "extra_hosts" => self.extra_hosts(node)?,
            "network_mode" => {
                let mode = self.string(node)?;
                self.service.is_on_host_network = mode == "host";
                if matches!(&*mode, "host" | "bridge" | "default") || mode.starts_with("service:") {
                    self.needless(node, key, "the containers share the pod's network");
                } else {
                    self.unsupported(node, key, "all containers share the pod's network, and can reach the internet");
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn port(&mut self, node: &Node) -> Result<()> {
        self.only(node, "ports", &["target", "published", "host_ip", "protocol", "mode", "name", "app_protocol"]);
        let mut field = |key| self.field(node, key);
        let text = if node.is_map() {
            format!("{}:{}:{}/{}", field("host_ip")?, field("published")?, field("target")?, field("protocol")?)
        } else {
            self.string(node)?
        };
        ports::add(&mut self.service, &text, &node.place)
    }

    fn extra_hosts(&mut self, node: &Node) -> Result<()> {
        for (name, entry) in self.named(node)? {
            let line = if node.is_map() { format!("{name}={}", self.string(entry)?) } else { name };
            let (name, address) = line.split_once(['=', ':']).unwrap_or((&line, ""));
            let address = address.trim_matches(['[', ']']);
            if address.parse::<IpAddr>().is_ok() {
                self.service.extra_hosts.insert(name.into(), address.into());
            } else if !self.context.args.add_host.iter().any(|(added, _)| added == name) {
                let reason = format!(
                    "a pod has no `host-gateway`. Pass `{}` with the address of your machine",
                    flag("--add-host", &format!("{name}=ADDRESS"))
                );
                self.unsupported(entry, "extra_hosts", &reason);
            }
        }
        Ok(())
    }
}

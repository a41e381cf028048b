//! Reads the top-level definitions of the volumes, networks, secrets and configs that a Compose service uses.

use std::path::Path;

use anyhow::Result;

use super::Reader;
use crate::migrate::import::service::Source;
use crate::migrate::import::tree::Node;

impl Reader<'_, '_> {
    /// Reports the service's volumes that are not on the host's own disks. All others are simply copied.
    pub(super) fn check_volumes(&mut self, root: &Node) -> Result<()> {
        for (name, volume) in root.get("volumes").map_or(Ok(&[][..]), Node::entries)? {
            if self.service.mounts.iter().all(|mount| mount.source != Source::Volume(name.clone())) {
                continue;
            }
            let driver = self.field(volume, "driver")?;
            let kind = volume.get("driver_opts").map(|options| self.field(options, "type")).transpose()?;
            let is_remote = kind.is_some_and(|kind| kind.starts_with("nfs") || kind == "cifs");
            if is_remote || !matches!(&*driver, "" | "local") {
                let reason = "the pod gets a copy of this volume, which other machines no longer share";
                self.unsupported(volume, &format!("volumes.{name}"), reason);
            }
        }
        Ok(())
    }

    /// Reports the service's networks that do more than connect the project's services.
    pub(super) fn check_networks(&mut self, root: &Node) -> Result<()> {
        let mut names = self.service.networks.clone();
        if names.is_empty() && !self.service.is_on_host_network {
            names.push("default".into());
        }
        let mut internal = Vec::new();
        for name in &names {
            let Some(network) = root.get("networks").and_then(|networks| networks.get(name)) else { continue };
            let what = format!("networks.{name}");
            if self.is_on(network, "internal")? {
                internal.push((network, what));
            } else if self.is_on(network, "external")? {
                self.unsupported(network, &what, "the pod cannot reach the other containers in this network");
            } else if !matches!(&*self.field(network, "driver")?, "" | "bridge") {
                self.unsupported(network, &what, "the pod only has the cluster's network");
            }
        }
        if internal.len() == names.len() {
            for (network, what) in internal {
                self.unsupported(network, &what, "this network is internal, but the whole pod can reach the internet");
            }
        }
        Ok(())
    }

    /// Converts one of a service's `secrets` or `configs` into a read-only mount, as Compose does.
    pub(super) fn file(&mut self, root: &Node, key: &str, node: &Node) -> Result<()> {
        let name = self.string(node.get("source").unwrap_or(node))?;
        let definition = root.get(key).and_then(|all| all.get(&name));
        let Some(file) = definition.and_then(|definition| definition.get("file")) else {
            self.unsupported(node, &format!("{key}.{name}"), "import only converts a definition with `file`");
            return Ok(());
        };
        let target = self.field(node, "target")?;
        let directory = Path::new(if key == "secrets" { "/run/secrets" } else { "/" });
        let target = directory.join(if target.is_empty() { name } else { target });
        let source = Source::Bind(self.path(file)?.components().collect());
        self.mount(node, source, &target.to_string_lossy(), true)
    }

    /// Returns whether an option is true. Older files write `external` as a mapping.
    fn is_on(&mut self, definition: &Node, option: &str) -> Result<bool> {
        match definition.get(option) {
            Some(node) if node.is_map() => Ok(true),
            Some(node) if !node.is_null() => self.flag(node),
            _ => Ok(false),
        }
    }
}

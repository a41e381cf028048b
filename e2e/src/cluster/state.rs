//! Stores a cluster's settings on disk, along with the kernel settings from before its first start. Later runs need
//! both to repair or remove the cluster.

use std::{collections::BTreeMap, fs};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::{
    cluster::addresses::{Addresses, DEFAULT_NETWORK},
    cluster::daemon,
    layout::{Layout, write_file},
};

/// Maximum number of nodes. Typical machines cannot run more.
pub const NODES_MAX: u8 = 20;

/// Kernel settings that kubelet changes for the whole machine. `down` restores them.
const KERNEL_SETTINGS: [&str; 6] = [
    "kernel/keys/root_maxbytes",
    "kernel/keys/root_maxkeys",
    "kernel/panic",
    "kernel/panic_on_oops",
    "vm/overcommit_memory",
    "vm/panic_on_oom",
];

/// Where the API server keeps its objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum StoreKind {
    /// One member of etcd.
    #[default]
    Etcd,
    /// The store of three sidecars.
    Mycelium,
}

/// Settings from the command line.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// Number of nodes.
    pub nodes: Option<u8>,
    /// Network of the cluster, a /15.
    pub network: Option<String>,
    /// Where the API server keeps its objects.
    pub store: Option<StoreKind>,
}

/// Settings of a cluster on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Number of nodes, at least 1.
    pub nodes: u8,
    /// Network of the cluster, a /15.
    pub network: String,
    /// Where the API server keeps its objects.
    #[serde(default)]
    pub store: StoreKind,
    /// Boot id of the machine at the last start.
    pub boot_id: String,
    /// Kernel settings before the first start.
    pub kernel_settings: BTreeMap<String, String>,
}

impl State {
    /// Reads the state of the cluster, if one exists.
    pub fn load(layout: &Layout) -> Result<Option<Self>> {
        let path = layout.state_file();
        let Ok(text) = fs::read(&path) else { return Ok(None) };
        let state = serde_json::from_slice(&text);
        state.map(Some).with_context(|| format!("`{}` is damaged: run `make down`, then `make up`", path.display()))
    }

    /// Applies the requested settings to the state on disk.
    ///
    /// # Errors
    /// The number of nodes is out of range or smaller than before, or the network or the store has changed.
    pub fn settle(present: Option<Self>, wanted: &Wanted) -> Result<Self> {
        if let Some(nodes) = wanted.nodes.filter(|nodes| !(1..=NODES_MAX).contains(nodes)) {
            bail!("NODES={nodes} is out of range: choose 1 to {NODES_MAX}");
        }
        let Some(mut state) = present else {
            return Ok(Self {
                nodes: wanted.nodes.unwrap_or(1),
                network: wanted.network.clone().unwrap_or_else(|| DEFAULT_NETWORK.to_owned()),
                store: wanted.store.unwrap_or_default(),
                boot_id: daemon::boot_id(),
                kernel_settings: read_kernel_settings(),
            });
        };
        match wanted.nodes {
            Some(nodes) if nodes < state.nodes => {
                bail!("cannot reduce the cluster from {} to {nodes} nodes: run `make down` first", state.nodes)
            }
            Some(nodes) => state.nodes = nodes,
            None => {}
        }
        if wanted.store.is_some_and(|store| store != state.store) {
            bail!("cannot change the store, because it has the objects of the cluster: run `make down` first");
        }
        match &wanted.network {
            Some(network) if *network != state.network => {
                bail!("cannot change the network from {} to {network}: run `make down` first", state.network)
            }
            _ => Ok(state),
        }
    }

    /// Writes the state to disk.
    pub fn save(&self, layout: &Layout) -> Result<()> {
        write_file(&layout.state_file(), &serde_json::to_vec_pretty(self)?, 0o644)?;
        Ok(())
    }

    /// Addresses of the network.
    pub fn addresses(&self) -> Result<Addresses> {
        self.network.parse()
    }

    /// Names of the nodes.
    pub fn node_names(&self) -> Vec<String> {
        (1..=self.nodes).map(|number| format!("mycelium-{number}")).collect()
    }

    /// Restores the kernel settings from before the first start.
    pub fn restore_kernel_settings(&self) {
        for (key, value) in &self.kernel_settings {
            let path = format!("/proc/sys/{key}");
            if fs::read_to_string(&path).is_ok_and(|present| present.trim() != value) {
                // kubelet cannot have changed a setting that is not writable.
                let _ = fs::write(path, value);
            }
        }
    }
}

fn read_kernel_settings() -> BTreeMap<String, String> {
    let read = |key: &&str| {
        let value = fs::read_to_string(format!("/proc/sys/{key}")).ok()?;
        Some(((*key).to_owned(), value.trim().to_owned()))
    };
    KERNEL_SETTINGS.iter().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settle(present: Option<u8>, nodes: Option<u8>) -> Result<u8> {
        let present = match present {
            Some(nodes) => Some(State::settle(None, &Wanted { nodes: Some(nodes), ..Wanted::default() })?),
            None => None,
        };
        Ok(State::settle(present, &Wanted { nodes, ..Wanted::default() })?.nodes)
    }

    #[test]
    fn number_of_nodes_can_grow_but_not_shrink() {
        assert_eq!(settle(None, None).unwrap(), 1);
        assert_eq!(settle(Some(3), None).unwrap(), 3);
        assert_eq!(settle(Some(1), Some(3)).unwrap(), 3);
        assert!(settle(Some(3), Some(1)).unwrap_err().to_string().contains("make down"));
        assert!(settle(None, Some(0)).unwrap_err().to_string().contains("1 to 20"));
    }

    #[test]
    fn store_of_a_cluster_cannot_change() {
        let wanted = |store| Wanted { store, ..Wanted::default() };
        let state = State::settle(None, &wanted(Some(StoreKind::Mycelium))).unwrap();
        let error = State::settle(Some(state.clone()), &wanted(Some(StoreKind::Etcd))).unwrap_err().to_string();
        assert!(error.contains("make down"), "{error}");
        assert_eq!(State::settle(Some(state.clone()), &wanted(None)).unwrap(), state);
    }

    #[test]
    fn network_of_a_cluster_cannot_change() {
        let state = State::settle(None, &Wanted::default()).unwrap();
        let other = Wanted { network: Some("10.200.0.0/15".to_owned()), ..Wanted::default() };
        assert!(State::settle(Some(state.clone()), &other).unwrap_err().to_string().contains("make down"));
        let same = Wanted { network: Some(state.network.clone()), ..Wanted::default() };
        assert_eq!(State::settle(Some(state.clone()), &same).unwrap(), state);
    }
}

//! Runs three sidecars that share a store as plain processes, without pods or the operator.

use std::path::{Path, PathBuf};

use anyhow::Result;
use serde_json::json;

use crate::layout::write_file;

/// Public keys of the members. The key of number `n` has the seed of 32 bytes `n`, so it protects nothing.
pub const HOTKEYS: [&str; 3] = [
    "5CcyqxXnJucaCnQQvvUg5EPzj1uoNAxACZvzArHw5aVDvgNH",
    "5CfCr47V5Dte6bwxNBE8K9oNnQd9fiay6aDEEkgYtFv7w4Fq",
    "5FJ4gu9eVX6DG4qYi1hxkUgu1yaTm1CnQ4MiiZPjPVaXiATo",
];

/// Endpoint of a chain that does not exist. The members then have no roles from the chain, and no election weights.
pub const NO_CHAIN: &str = "ws://127.0.0.1:1";

/// A member that has not started yet.
#[derive(Debug, Clone)]
pub struct StoreMember {
    /// Directory with everything that belongs to the member.
    pub folder: PathBuf,
    /// Arguments of `mycelium-sidecar`.
    pub args: Vec<String>,
}

impl StoreMember {
    /// Unix socket of the store, with the API of etcd. The member creates it when it has joined the group.
    pub fn socket(&self) -> PathBuf {
        self.folder.join("store.sock")
    }

    /// Address of the store for clients of etcd.
    pub fn url(&self) -> String {
        format!("unix://{}", self.socket().display())
    }
}

/// Writes the files of three members, whose clients may do everything. Keeps the data of earlier starts.
///
/// `peers` are free addresses on loopback, one for each member.
pub fn members(folder: &Path, peers: &[String; 3], chain: &str) -> Result<Vec<StoreMember>> {
    let mut listed: Vec<_> = HOTKEYS.iter().zip(peers).collect();
    listed.sort();
    let listed: Vec<_> =
        listed.into_iter().map(|(hotkey, peer)| json!({ "hotkey": hotkey, "address": peer })).collect();
    let network = json!({
        "network": "store",
        "endpoints": [chain],
        "netuid": 1,
        "genesis_hash": null,
        "allow_private_addresses": true,
        "minimum_stake": "1",
        "verification_ttl_s": 60,
        "store": { "owners": HOTKEYS },
        "group": {
            "cluster_id": "store",
            "bootstrap_member": HOTKEYS[0],
            // A member whose disk has data does not bootstrap again.
            "bootstrapped": false,
            "voters": 3,
            "members": listed,
        },
    });
    let network = serde_json::to_vec_pretty(&network)?;
    let member = |(number, peer): (u8, &String)| {
        let folder = folder.join(number.to_string());
        let at = |name: &str| folder.join(name);
        write_file(&at("network.json"), &network, 0o644)?;
        write_file(&at("hotkey"), format!("0x{}", hex::encode([number; 32])).as_bytes(), 0o600)?;
        let mut args = ["run", "--kind=validator", "--listen=127.0.0.1:0"].map(str::to_owned).to_vec();
        // Without a chain, there would be a warning every few seconds.
        args.push("--log=warn,sidecar_metagraph=error".to_owned());
        args.push(format!("--peer-listen={peer}"));
        let files = [
            ("config", "network.json"),
            ("hotkey-file", "hotkey"),
            ("data-dir", "data"),
            ("socket", "sidecar.sock"),
            ("lease-file", "lease"),
        ];
        args.extend(files.iter().map(|(flag, name)| format!("--{flag}={}", at(name).display())));
        Ok(StoreMember { folder, args })
    };
    (1..).zip(peers).map(member).collect()
}

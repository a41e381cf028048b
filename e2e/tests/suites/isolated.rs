//! Tests that change only their own objects, and only read the quickstart. They run in parallel.

mod bad_input;
mod edits;
mod lease;
mod limits;
pub(crate) mod networks;
mod reservations;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use sidecar_metagraph::keys::HotkeyPair;

use crate::world::World;

/// The hotkey of a seed. Each test needs its own, because a hotkey has only one node on a subnet.
pub(crate) fn hotkey(seed: u8) -> String {
    HotkeyPair::from_seed(&[seed; 32]).expect("every seed gives a key").hotkey().to_string()
}

/// Name of the Lease of a hotkey that has one node in the namespace.
fn lease_of(world: &World, namespace: &str, hotkey: &str) -> Result<String> {
    let selector = format!("mycelium.network/hotkey={hotkey}");
    let leases = world.kubectl.json(&["--namespace", namespace, "get", "leases", "--selector", &selector])?;
    Ok(leases["items"][0]["metadata"]["name"].as_str().context("there is no Lease yet")?.to_owned())
}

/// A Secret with the hotkey of a seed.
fn secret(namespace: &str, name: &str, seed: u8) -> Value {
    let file = json!({ "secretSeed": format!("0x{}", hex::encode([seed; 32])), "ss58Address": hotkey(seed) });
    json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": { "name": name, "namespace": namespace }, "stringData": { "hotkey": file.to_string() },
    })
}

/// A Validator whose hotkey is in the Secret `hotkey`.
fn validator(namespace: &str, name: &str) -> Value {
    json!({
        "apiVersion": "mycelium.network/v1alpha1", "kind": "Validator",
        "metadata": { "name": name, "namespace": namespace },
        "spec": {
            "hotkeySecretRef": { "name": "hotkey" },
            "storage": { "size": "64Mi" },
            "template": { "spec": {
                "terminationGracePeriodSeconds": 1,
                "containers": [{
                    "name": "main", "image": "localhost/mycelium/example:dev", "imagePullPolicy": "IfNotPresent",
                    "command": ["python3", "-c", "import time; time.sleep(1e6)"],
                }],
            } },
        },
    })
}

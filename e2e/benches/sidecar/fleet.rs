//! One hotkey on 30 subnets, with a sidecar for each.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use e2e::bench::chain::Chain;
use e2e::bench::{Good, Measured};
use serde_json::{Value, json};
use sidecar_client::{Address, Client};

use crate::process::{Sidecar, program};

/// Results of [`submit_at_once`].
pub(crate) const NAMES: [&str; 1] = ["fleet_30_final_blocks"];

const SUBNETS: u16 = 30;

/// A quarter of the public chain's. With shorter blocks, the processor time of the fleet would decide the result.
const BLOCK_TIME: &str = "3s";

/// Time for one response.
const PATIENCE: Duration = Duration::from_mins(10);

/// Writes a genesis file whose subnets use commit-reveal, and have the hotkey of the sidecars as their first neuron.
fn genesis(folder: &Path) -> anyhow::Result<PathBuf> {
    let neuron = json!({ "hotkey": "//Bench//hot0", "coldkey": "//Bench//cold0", "stake": "5000" });
    let subnet =
        |netuid| json!({ "netuid": netuid, "hyperparameters": { "commit_reveal": true }, "neurons": [neuron] });
    let path = folder.join("genesis.json");
    std::fs::write(&path, json!({ "subnets": (1..=SUBNETS).map(subnet).collect::<Vec<Value>>() }).to_string())?;
    Ok(path)
}

fn best_block(chain: &Chain) -> anyhow::Result<u32> {
    let header = chain.call("chain_getHeader", &json!([]))?;
    let number = header["number"].as_str().context("the header has no number")?;
    Ok(u32::from_str_radix(number.trim_start_matches("0x"), 16)?)
}

/// Blocks from the moment at which all subnets request weights until the last weights are final.
pub(crate) fn submit_at_once() -> anyhow::Result<Vec<Measured>> {
    let folder = tempfile::tempdir()?;
    let chain = Chain::start(&program("MYCELIUM_DEVCHAIN")?, &genesis(folder.path())?, BLOCK_TIME)?;
    // The chain's rate limit for weights counts from the registration.
    chain.make_blocks(101)?;
    let sidecars: Vec<Sidecar> =
        (1..=SUBNETS).map(|netuid| Sidecar::start_on(&chain, netuid, &[])).collect::<anyhow::Result<_>>()?;
    let set_weights = |sidecar: &Sidecar| {
        let client = Client::new(Address::Socket(sidecar.socket()), PATIENCE);
        async move { client.post("/v1/weights", json!({ "uids": [0], "weights": [1.0] }).to_string(), None).await }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let before = best_block(&chain)?;
    runtime.block_on(futures::future::try_join_all(sidecars.iter().map(set_weights))).context("weights")?;
    let ours = f64::from(best_block(&chain)? - before);
    Ok(vec![Measured { name: NAMES[0], unit: "blocks", ours, baseline: None, bar: Some((Good::Below, 10.0)) }])
}

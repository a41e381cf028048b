//! One hotkey on 30 subnets, with a sidecar for each. `fleet.py` runs the measurements with a gateway.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use e2e::bench::chain::Chain;
use e2e::bench::{Good, Measured};
use serde_json::{Value, json};
use sidecar_client::{Address, Client};

use crate::process::{Sidecar, program};
use crate::python;

/// Results of [`submit_at_once`].
pub(crate) const NAMES: [&str; 1] = ["fleet_30_final_blocks"];

/// Results of [`behind_a_limit`].
pub(crate) const LIMITED: [&str; 3] = ["fleet_30_limited_weights", "fleet_30_limited_sync_blocks", "gateway_rss_mb"];

/// Results of [`loaded`].
pub(crate) const LOADED: [&str; 1] = ["fleet_12_loaded_weights"];

/// Results of [`sdk_calls`].
pub(crate) const SDK_CALLS: [&str; 1] = ["gateway_sdk_calls_ratio"];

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

/// The fleet behind a gateway whose endpoint has the rate limit of the public ones.
pub(crate) fn behind_a_limit() -> anyhow::Result<Vec<Measured>> {
    let results: [f64; 3] = python::run("fleet.py", LIMITED[0])?.as_slice().try_into()?;
    let bars =
        [("subnets", Good::Above, f64::from(SUBNETS)), ("blocks", Good::Below, 25.0), ("MB", Good::Below, 150.0)];
    let row = |((name, ours), (unit, good, bar))| Measured { name, unit, ours, baseline: None, bar: Some((good, bar)) };
    Ok(LIMITED.into_iter().zip(results).zip(bars).map(row).collect())
}

/// Programs with the reads of real validators that set weights in each tempo, behind the same limit.
pub(crate) fn loaded() -> anyhow::Result<Vec<Measured>> {
    let [name] = LOADED;
    let [ours, ..]: [f64; 3] = python::run("fleet.py", name)?.as_slice().try_into()?;
    Ok(vec![Measured { name, unit: "subnets", ours, baseline: None, bar: None }])
}

/// Calls that the endpoint gets from a program of SDK 10.5 through a new gateway, divided by those without it.
pub(crate) fn sdk_calls() -> anyhow::Result<Vec<Measured>> {
    let [name] = SDK_CALLS;
    let [with, without]: [f64; 2] = python::run("fleet.py", name)?.as_slice().try_into()?;
    Ok(vec![Measured { name, unit: "", ours: with / without, baseline: None, bar: Some((Good::Below, 0.5)) }])
}

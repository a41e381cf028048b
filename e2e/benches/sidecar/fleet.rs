//! Measures one hotkey on 30 subnets, with a sidecar for each subnet. `fleet.py` and `validators.py` run the
//! measurements with a gateway.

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
pub(crate) const LOADED: [&str; 6] = [
    "fleet_30_loaded_weights",
    "fleet_30_loaded_worst_blocks",
    "fleet_30_loaded_errors",
    "fleet_30_loaded_metagraph_s",
    "fleet_30_loaded_commitment_s",
    "fleet_30_loaded_gateway_mb",
];

/// Results of [`window`].
pub(crate) const WINDOW: [&str; 2] = ["gateway_window_pauses", "gateway_window_calls"];

/// Results of [`sdk_calls`].
pub(crate) const SDK_CALLS: [&str; 1] = ["gateway_sdk_calls_ratio"];

/// Results of [`stray_refusals`].
pub(crate) const STRAY: [&str; 2] = ["gateway_stray_reads_ratio", "gateway_stray_metagraph_ratio"];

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

/// The unit and the target of a result.
type Kind = (&'static str, Option<(Good, f64)>);

/// Runs the measurement of a script whose results have these names.
fn measure<const N: usize>(script: &str, names: [&'static str; N], kinds: [Kind; N]) -> anyhow::Result<Vec<Measured>> {
    let results: [f64; N] = python::run(script, names[0])?.as_slice().try_into()?;
    let row = |((name, ours), (unit, bar))| Measured { name, unit, ours, baseline: None, bar };
    Ok(names.into_iter().zip(results).zip(kinds).map(row).collect())
}

/// The fleet behind a gateway whose endpoint has the rate limit of the public ones.
pub(crate) fn behind_a_limit() -> anyhow::Result<Vec<Measured>> {
    let all = ("subnets", Some((Good::Above, f64::from(SUBNETS))));
    measure("fleet.py", LIMITED, [all, ("blocks", Some((Good::Below, 25.0))), ("MB", Some((Good::Below, 150.0)))])
}

/// Programs of SDK 10.5 with the rhythms of real validators, behind the same limit. The gateway may use half of the memory that
/// the chart allows.
fn loaded() -> anyhow::Result<Vec<Measured>> {
    let all = ("subnets", Some((Good::Above, f64::from(SUBNETS))));
    let (errors, memory) = (("", Some((Good::Below, 0.0))), ("MB", Some((Good::Below, 268.0))));
    measure("validators.py", LOADED, [all, ("blocks", None), errors, ("s", None), ("s", None), memory])
}

/// A gateway whose endpoint allows 100 calls in a rolling minute, and then demands a pause of a minute.
fn window() -> anyhow::Result<Vec<Measured>> {
    measure("validators.py", WINDOW, [("", Some((Good::Below, 0.0))), ("", None)])
}

/// [`loaded`] and [`window`], side by side. Each has its own chain, and mostly waits for its rate limit.
pub(crate) fn loaded_and_window() -> anyhow::Result<Vec<Measured>> {
    std::thread::scope(|scope| {
        let window = scope.spawn(window);
        let mut results = loaded()?;
        results.extend(window.join().expect("the measurement does not panic")?);
        Ok(results)
    })
}

/// Calls that the endpoint gets from a program of SDK 10.5 through a new gateway, divided by those without it.
pub(crate) fn sdk_calls() -> anyhow::Result<Vec<Measured>> {
    let [name] = SDK_CALLS;
    let [with, without]: [f64; 2] = python::run("fleet.py", name)?.as_slice().try_into()?;
    Ok(vec![Measured { name, unit: "", ours: with / without, baseline: None, bar: Some((Good::Below, 0.5)) }])
}

/// A gateway whose endpoint only limits HTTP requests, and is overloaded now and then.
pub(crate) fn stray_refusals() -> anyhow::Result<Vec<Measured>> {
    measure("stray.py", STRAY, [("", Some((Good::Below, 1.2))), ("", Some((Good::Below, 1.0)))])
}

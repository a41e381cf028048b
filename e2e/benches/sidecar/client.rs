//! Time to refresh a metagraph, compared with the Bittensor SDK.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use e2e::bench::chain::{Chain, NETUID, genesis};
use e2e::bench::{Baseline, Good, Measured, median, ms};
use sidecar_metagraph::{Connect as _, SubxtConnect};
use sidecar_util::NetUid;

use crate::process::{NEURONS_MAX, program};

/// Results of [`metagraph`].
pub(crate) const NAMES: [&str; 3] =
    ["metagraph_1024_vs_sdk11_ratio", "metagraph_refresh_calls", "metagraph_1024_cold_ms"];

/// Results of [`large_metagraph`].
pub(crate) const LARGE: [&str; 1] = ["metagraph_2500_vs_sdk11_ratio"];

/// Number of neurons in the biggest subnets with Yuma consensus.
const NEURONS: usize = 1024;

/// Number of turns of Mycelium and of the SDK. A machine that becomes slower during the run then affects both results.
/// Mycelium's turn lasts about 50 ms, so with few turns a short slow phase would be the result.
const TURNS: usize = 15;

/// Number of measured refreshes in each turn.
const REFRESHES: u32 = 20;

/// Number of new connections for the cold measurement.
const CONNECTIONS: usize = 9;

/// Environment of the conformance run that contains the SDK.
const SDK: &str = "bittensor-11";

/// Number of measured calls of the SDK in each turn.
const SDK_CALLS: u16 = 25;

/// Results of [`measure`].
struct Times {
    warm: Vec<f64>,
    sdk: f64,
    calls_per_refresh: f64,
    cold: Vec<f64>,
}

/// A subnet with Yuma consensus.
pub(crate) fn metagraph() -> anyhow::Result<Vec<Measured>> {
    let Times { warm, sdk, calls_per_refresh, cold } = measure(NEURONS)?;
    let [ratio, calls, cold_ms] = NAMES;
    let calls_bar = Some((Good::Below, 2.0));
    Ok(vec![
        compared(ratio, warm, sdk),
        Measured { name: calls, unit: "", ours: calls_per_refresh, baseline: None, bar: calls_bar },
        Measured { name: cold_ms, unit: "ms", ours: median(cold), baseline: None, bar: None },
    ])
}

/// A subnet with the maximum number of neurons.
pub(crate) fn large_metagraph() -> anyhow::Result<Vec<Measured>> {
    let Times { warm, sdk, .. } = measure(NEURONS_MAX)?;
    let [name] = LARGE;
    Ok(vec![compared(name, warm, sdk)])
}

fn compared(name: &'static str, warm: Vec<f64>, sdk: f64) -> Measured {
    let baseline = Some(Baseline::new("bittensor 11.3.11 neurons lite", sdk));
    Measured { name, unit: "ms", ours: median(warm), baseline, bar: Some((Good::Above, 5.0)) }
}

/// Measures Mycelium and the SDK alternately.
fn measure(neurons: usize) -> anyhow::Result<Times> {
    let folder = tempfile::tempdir()?;
    // A block every 12 s, as on the public chain, so that few requests wait for a new block.
    let chain = Chain::start(&program("MYCELIUM_DEVCHAIN")?, &genesis(folder.path(), neurons, 360)?, "12s")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let calls = "substrate_rpc_calls_finished_total";
    let (mut warm, mut calls_per_refresh) = (Vec::new(), 0.0);
    let mut refreshes = || -> anyhow::Result<()> {
        runtime.block_on(async {
            let source = SubxtConnect.connect(&chain.endpoint()).await?;
            // The sidecar reads final blocks. Any other block costs two more calls, which determine its runtime.
            let head = source.finalized_head().await?;
            // The first request is cold, because it fetches data that the connection then keeps.
            source.metagraph(NetUid(NETUID), head).await?;
            let before = chain.metric_sum(calls)?;
            for _ in 0..REFRESHES {
                let started = Instant::now();
                let metagraph =
                    source.metagraph(NetUid(NETUID), head).await?.context("the chain has no such subnet")?;
                warm.push(ms(started.elapsed()));
                ensure!(metagraph.neurons.len() == neurons, "expected {neurons} neurons");
            }
            let calls_made = chain.metric_sum(calls)? - before;
            calls_per_refresh = f64::max(calls_per_refresh, calls_made / f64::from(REFRESHES));
            ensure!(calls_made > 0.0, "the chain has no metric `{calls}`");
            Ok(())
        })
    };
    let mut sdk = Vec::new();
    for _ in 0..TURNS {
        refreshes()?;
        sdk.extend(sdk_ms(&chain.endpoint())?);
    }
    let mut cold = Vec::new();
    for _ in 0..CONNECTIONS {
        let started = Instant::now();
        runtime.block_on(async {
            let source = SubxtConnect.connect(&chain.endpoint()).await?;
            let head = source.finalized_head().await?;
            source.metagraph(NetUid(NETUID), head).await
        })?;
        cold.push(ms(started.elapsed()));
    }
    Ok(Times { warm, sdk: median(sdk), calls_per_refresh, cold })
}

/// Times of the SDK's call in milliseconds.
fn sdk_ms(endpoint: &str) -> anyhow::Result<Vec<f64>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let output = |command: &mut Command| -> anyhow::Result<String> {
        let output = command.output().with_context(|| format!("{command:?}"))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{command:?}: {}", errors.lines().last().unwrap_or_default());
        Ok(String::from_utf8(output.stdout)?)
    };
    let python = output(Command::new(root.join("conformance/run.py")).args(["--python", SDK]))?;
    let python = PathBuf::from(python.trim());
    let home = tempfile::tempdir()?;
    let mut call = Command::new(&python);
    call.arg(root.join("benches/sidecar/sdk.py"))
        .args([endpoint, &NETUID.to_string(), &SDK_CALLS.to_string()])
        // Same as in the conformance run: no settings of the caller, and unreachable proxies.
        .env_clear()
        .env("HOME", home.path())
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .envs([("HTTP_PROXY", "http://127.0.0.1:9"), ("HTTPS_PROXY", "http://127.0.0.1:9"), ("NO_PROXY", "127.0.0.1")]);
    let text = output(&mut call)?;
    let line = text.lines().find(|line| line.starts_with('[')).context("the SDK did not print its times")?;
    let times: Vec<f64> = serde_json::from_str(line)?;
    ensure!(times.len() == usize::from(SDK_CALLS), "the SDK returned {} times, expected {SDK_CALLS}", times.len());
    Ok(times)
}

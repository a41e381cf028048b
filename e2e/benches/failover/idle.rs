//! Measures how much of an endpoint's rate limit Mycelium itself uses.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::wallet::subnet::{Chain, Subnet, image};

const BLOCK_S: u32 = 12;
/// The reads of the start are over after these blocks.
const START_BLOCKS: u32 = 5;
const BLOCKS: u32 = 36;

/// Calls a block that the endpoint gets from gateway, operator and sidecar, for a validator whose program makes none.
pub(crate) fn calls_per_block() -> Result<f64> {
    let chain = Chain { limited_block_s: Some(BLOCK_S), ..Chain::default() };
    let subnet = Subnet::start_chain("idle-calls", &json!({ "tempo": 100, "commit_reveal": true }), &chain)?;
    let args = ["python3", "-c", "import time; time.sleep(3600)"];
    let program = json!({ "name": "validator", "image": image("bittensor-10")?, "args": args });
    subnet.deploy("validator", json!({ "wallet": {}, "template": { "spec": { "containers": [program] } } }))?;
    subnet.until_condition("pod/validator-validator", "Ready", "True")?;
    subnet.until_condition("validator/validator", "Registered", "True")?;

    let calls = || -> Result<f64> {
        let metrics = subnet.fetch("chain", 9944, "/metrics")?;
        let series = metrics.lines().filter(|line| line.starts_with("substrate_rpc_calls_finished"));
        series.map(|line| Ok(line.rsplit_once(' ').context("no value")?.1.parse::<f64>()?)).sum()
    };
    let block = Duration::from_secs(BLOCK_S.into());
    sleep(block * START_BLOCKS);
    let before = calls()?;
    ensure!(before > 0.0, "the chain counts no calls");
    sleep(block * BLOCKS);
    let added = calls()? - before;
    subnet.until_condition("validator/validator", "ChainSynced", "True")?;
    Ok(added / f64::from(BLOCKS))
}

//! Tests `top` on a cluster without metrics-server.

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::actions::{deploy, spec, succeeds};
use crate::wallet::subnet::{PATIENCE, Subnet, image};

const MIB: u64 = 1 << 20;
/// Writes 30 MiB of data, fills 200 MiB of memory, and then keeps a fifth of a core busy.
const PROGRAM: &str = "
import os, time
with open('/data/scores', 'wb') as scores:
    scores.write(os.urandom(30 << 20))
memory = b'x' * (200 << 20)
while True:
    start = time.process_time()
    while time.process_time() < start + 0.02:
        pass
    time.sleep(0.08)
";

#[test]
#[ignore = "needs a cluster"]
fn top_shows_what_each_pod_uses() -> Result<()> {
    let subnet = &Subnet::start("top")?;
    let mut stopped = spec();
    stopped["suspend"] = json!(true);
    subnet.deploy("miner", stopped)?;
    let mut busy = spec();
    busy["template"]["spec"]["containers"][0]["image"] = json!(image("python")?);
    busy["template"]["spec"]["containers"][0]["command"] = json!(["python3", "-c", PROGRAM]);
    deploy(subnet, busy)?;

    let rows = wait_until(PATIENCE, "the kubelet to measure the pod", || {
        let rows: Value = serde_json::from_str(&succeeds(subnet, &["top", "--output=json"])?)?;
        ensure!(rows[0]["cpuCores"].as_f64() > Some(0.02) && rows[0]["memoryBytes"].as_u64() > Some(200 * MIB));
        Ok(rows)
    })?;
    ensure!(rows[0]["name"] == "validator" && rows[0]["memoryBytes"].as_u64() < Some(400 * MIB), "{rows}");
    ensure!(rows[0]["dataBytes"].as_u64().map(|bytes| bytes / MIB) == Some(30), "{rows}");

    let table = succeeds(subnet, &["top"])?;
    let cells: Vec<Vec<_>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    ensure!(matches!(cells[1][..], ["validator/validator", _, _, "MiB", "30", "MiB"]), "{table}");
    ensure!(cells[2] == ["miner/miner", "-", "-", "-"], "{table}");
    Ok(())
}

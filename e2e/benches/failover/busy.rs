//! Checks that Mycelium keeps running on a server whose cores are all busy.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use serde_json::json;

use crate::wallet::subnet::{Chain, Subnet, image};
use crate::world::SYSTEM;

const DURATION: Duration = Duration::from_mins(15);
/// Runs 60 processes that compute for the given number of seconds.
const LOAD: &str = "
import os, sys, time
end = time.monotonic() + int(sys.argv[1])
for _ in range(60):
    if os.fork() == 0:
        while time.monotonic() < end: pass
        os._exit(0)
for _ in range(60): os.wait()
";
const UIDS: [&str; 3] = ["get", "pods", "--output=jsonpath={.items[*].metadata.uid}"];
const PODS: [(&str, &str); 3] =
    [("validator", "validator-validator"), ("second", "validator-second"), ("miner", "miner-miner")];

/// Restarts of operators, gateways and sidecars beside 60 busy processes on the machine, as under pm2.
pub(crate) fn restarts() -> Result<f64> {
    let subnet = Subnet::start_chain("busy", &json!({}), &Chain { is_slow: true, ..Chain::default() })?;
    let program =
        json!({ "name": "main", "image": image("python")?, "args": ["python3", "-c", "import time; time.sleep(1e6)"] });
    for (name, pod) in PODS {
        subnet.deploy(name, json!({ "template": { "spec": { "containers": [program] } } }))?;
        subnet.until_condition(&format!("pod/{pod}"), "Ready", "True")?;
    }
    let count = || -> Result<f64> {
        let list = |namespace| {
            subnet.world.run(&["--namespace", namespace, "get", "pods", "--output=jsonpath={..restartCount}"])
        };
        let counts = [list(SYSTEM)?, list(subnet.name())?].join(" ");
        counts.split_whitespace().map(|count| count.parse::<f64>().context("no restart count")).sum()
    };
    let (before, pods) = (count()?, subnet.run(&UIDS)?);
    command::run(Command::new("python3").args(["-c", LOAD, &DURATION.as_secs().to_string()]))?;
    ensure!(subnet.run(&UIDS)? == pods, "a pod was replaced");
    Ok(count()? - before)
}

//! Measures how much `spec.source` delays a pod's startup, for a repository that needs the Bittensor SDK.

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::wallet::repository::{create_login, push, serve, spec};
use crate::wallet::subnet::{PATIENCE, Subnet, image};

const POD: &str = "pod/validator-validator";
const ROUNDS: u8 = 5;
const PROGRAM: &str = "import time; print('{\"time\": %f}' % time.time(), flush=True); time.sleep(3600)";

/// Mean seconds from the creation of the next pod to the first line of its program. Kubernetes records whole seconds.
fn mean_start(subnet: &Subnet, mut replace: impl FnMut(u8) -> Result<()>) -> Result<f64> {
    let mut sum = 0.0;
    for round in 0..ROUNDS {
        let old = subnet.get(POD)?["metadata"]["uid"].take();
        replace(round)?;
        sum += wait_until(PATIENCE, "the next program", || {
            let metadata = subnet.get(POD)?["metadata"].take();
            ensure!(metadata["uid"] != old, "the old pod runs");
            let created: Timestamp = metadata["creationTimestamp"].as_str().unwrap_or_default().parse()?;
            let line: Value = serde_json::from_str(&subnet.run(&["logs", POD, "--container=validator"])?)?;
            Ok(line["time"].as_f64().context("the program has printed no time")? - created.as_duration().as_secs_f64())
        })?;
    }
    Ok(sum / f64::from(ROUNDS))
}

fn until_working(subnet: &Subnet) -> Result<()> {
    wait_until(PATIENCE, "a working pod", || {
        let node = subnet.get("validator/validator")?;
        ensure!(node["status"]["phase"] == "Working", "{}", node["status"]);
        Ok(())
    })
}

/// For a restart, and for a commit with a new version of a dependency.
pub(crate) fn added_seconds() -> Result<(f64, f64)> {
    let (python, subnet) = (image("python")?, &Subnet::start("source")?);
    let mut spec = spec(&python, &serve(subnet, &python)?)?;
    spec["updates"].take();
    create_login(subnet)?;
    let mut commit = |round: u8| {
        spec["source"]["ref"] =
            json!(push(subnet, &format!("{PROGRAM} # {round}"), &format!("bittensor\nscoring=={}", round + 1))?);
        subnet.deploy("validator", spec.clone())
    };
    let restart = |_| subnet.run(&["delete", POD]).map(drop);

    commit(ROUNDS)?;
    until_working(subnet)?;
    let (restarted, updated) = (mean_start(subnet, restart)?, mean_start(subnet, commit)?);

    subnet.run(&["delete", "validator/validator"])?;
    spec["source"].take();
    spec["state"] = json!({ "size": "30Gi" });
    spec["template"]["spec"]["containers"][0]["command"] = json!(["python3", "-c", PROGRAM]);
    subnet.deploy("validator", spec)?;
    subnet.until_condition(POD, "Ready", "True")?;
    let of_image = mean_start(subnet, restart)?;
    Ok((restarted - of_image, updated - of_image))
}

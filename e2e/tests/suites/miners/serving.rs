//! Tests a miner's graceful shutdown and its published axon address.

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::program::{POD, miner, pod_uid, until_new_pod, validator};
use crate::wallet::subnet::{PATIENCE, Subnet, image};

/// The lines of a program's log with this event.
fn events(subnet: &Subnet, pod: &str, event: &str) -> Result<Vec<Value>> {
    let log = subnet.run(&["logs", pod])?;
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(lines.filter(|line| line["event"] == event).collect())
}

#[test]
#[ignore = "needs a cluster"]
fn open_request_ends_before_the_program() -> Result<()> {
    let (image, subnet) = (image("bittensor-10")?, Subnet::start("drain")?);
    subnet.deploy("miner", miner(&image, "slow"))?;
    subnet.deploy("validator", validator(&image))?;
    subnet.until_logged("validator-validator", &json!({ "event": "queried", "correct": true }))?;

    let asked = events(&subnet, POD, "asked")?.len();
    wait_until(PATIENCE, "the next request", || events(&subnet, POD, "asked")?.get(asked).cloned().context("none"))?;
    let before = events(&subnet, "validator-validator", "queried")?.len();
    subnet.run(&["delete", &format!("pod/{POD}"), "--wait=false"])?;
    let result = wait_until(PATIENCE, "its result", || {
        events(&subnet, "validator-validator", "queried")?.get(before).cloned().context("the request is open")
    })?;
    ensure!(result["correct"] == true, "{result}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn address_is_right_with_node_port_after_a_new_registration_and_behind_nat() -> Result<()> {
    let full = json!({ "max_uids": 3, "immunity_period": 20, "min_non_immune_uids": 0 });
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_with("address", &full)?);
    let until_axon = |address: &str| {
        wait_until(PATIENCE, &format!("the axon {address}"), || {
            let status = subnet.get("miner/miner")?["status"].take();
            ensure!(status["neuron"]["axon"]["endpoint"] == address, "{status}");
            Ok(())
        })
    };
    let ip = |pod: &str, field: &str| {
        Ok::<_, anyhow::Error>(subnet.get(pod)?["status"][field].as_str().context("no address")?.to_owned())
    };
    let until_node_port = || {
        subnet.until_logged(POD, &json!({ "event": "axon", "success": true }))?;
        let services = subnet.run(&["get", "services", "--output=jsonpath={.items[*].spec.ports[*].nodePort}"])?;
        until_axon(&format!("{}:{}", ip(&format!("pod/{POD}"), "hostIP")?, services.trim()))
    };
    let mut spec = miner(&image, "none");
    subnet.deploy("miner", spec.clone())?;
    until_node_port()?;

    let register = |hotkey: &str| {
        let command = ["mycelium-devchain", "tx", "register", "--netuid=7", "--from=//Alice", "--hotkey", hotkey];
        wait_until(PATIENCE, "a registration", || subnet.exec("chain", "chain", &command))
    };
    let old = pod_uid(&subnet)?;
    for stranger in ["//One", "//Two", "//Three"] {
        register(stranger)?;
    }
    subnet.until_condition("miner/miner", "Registered", "False")?;
    register(&subnet.hotkey("miner")?)?;
    until_new_pod(&subnet, &old)?;
    until_node_port()?;

    // The chain's pod stands for a router.
    let router = ip("pod/chain", "podIP")?;
    spec["axon"]["address"] = json!(router);
    spec["axon"]["externalPort"] = json!(40123);
    subnet.deploy("miner", spec)?;
    until_axon(&format!("{router}:40123"))
}

//! Changes on the chain are reflected in the cluster, and a stopped chain does not break anything.

use std::time::Duration;

use anyhow::{Result, ensure};
use e2e::wait::wait_until;

use crate::world::{NAMESPACE, PATIENCE, SYSTEM, VAL_2, VAL_3, World, quickstart};

fn stake(world: &World, name: &str) -> Result<f64> {
    let node = world.get("validator", name)?;
    Ok(node["status"]["neuron"]["stake"].as_str().unwrap_or_default().parse()?)
}

#[test]
#[ignore = "needs a cluster"]
fn added_stake_appears_in_status() -> Result<()> {
    let world = World::at_rest()?;
    let before = stake(&world, "val-2")?;
    world.chain(&["tx", "add-stake", "--from", "//Bob", "--hotkey", VAL_2, "--netuid", "1", "--amount", "5000"])?;
    wait_until(PATIENCE, "the stake to show in status", || {
        let after = stake(&world, "val-2")?;
        // Emission increases the stake a little, fees and slippage reduce it.
        ensure!(after > before + 4900.0, "stake is {after}, was {before}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster"]
fn validator_below_the_minimum_stake_is_inactive_everywhere() -> Result<()> {
    let world = World::at_rest()?;
    let entry = |pod: &str| -> Result<String> {
        let validators = world.sidecar(pod, "/v1/validators")?;
        let entries = validators["validators"].as_array().cloned().unwrap_or_default();
        let found = entries.iter().find(|entry| entry["hotkey"] == VAL_3);
        Ok(found.and_then(|entry| entry["state"].as_str()).unwrap_or("absent").to_owned())
    };
    let verify = |pod: &str| world.sidecar(pod, &format!("/v1/validators/{VAL_3}/verify"));
    ensure!(verify("validator-val-1")?["verified"] == true, "val-3 is not verified at the start");

    // Remove almost everything, including the emission since the start.
    let taken = format!("{:.3}", stake(&world, "val-3")? - 500.0);
    world.chain(&[
        "tx",
        "remove-stake",
        "--from",
        "//Charlie",
        "--hotkey",
        VAL_3,
        "--netuid",
        "1",
        "--amount",
        &taken,
    ])?;
    wait_until(PATIENCE, "StakeSufficient to turn False", || {
        let (status, reason, message) = world.condition("validator", "val-3", "StakeSufficient")?;
        ensure!((status.as_str(), reason.as_str()) == ("False", "BelowMinimumStake"), "{status} {reason}");
        ensure!(message.contains("minimum is 1000 alpha") && message.contains("add stake"), "{message}");
        Ok(())
    })?;
    for pod in ["validator-val-1", "validator-val-2", "miner-miner-1"] {
        wait_until(PATIENCE, "the other registries to deactivate val-3", || {
            let state = entry(pod)?;
            ensure!(state == "below_stake", "val-3 is {state} in {pod}");
            Ok(())
        })?;
        let answer = verify(pod)?;
        ensure!(answer["verified"] == false && answer["reason"] == "below_minimum_stake", "{pod}: {answer}");
    }
    let events = world.events(NAMESPACE, "val-3")?;
    ensure!(events.iter().any(|event| event.starts_with("BelowMinimumStake: ")), "{events:?}");

    world.chain(&["tx", "add-stake", "--from", "//Charlie", "--hotkey", VAL_3, "--netuid", "1", "--amount", &taken])?;
    wait_until(PATIENCE, "val-3 to be verified again", || {
        world.expect_condition("validator", "val-3", "StakeSufficient", "True")?;
        let answer = verify("validator-val-1")?;
        ensure!(answer["verified"] == true, "{answer}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster"]
fn stopped_chain_is_reported_and_restarts_no_container() -> Result<()> {
    let world = World::at_rest()?;
    let containers = || -> Result<Vec<_>> {
        let mut all = Vec::new();
        for (kind, name) in quickstart() {
            let mut containers = world.containers(NAMESPACE, &format!("{kind}-{name}"))?;
            // The SDK raises an error without a chain, so its programs end by themselves. Their pods and sidecars must stay.
            if world.get(kind, name)?["spec"]["wallet"].is_object() {
                containers.retain(|(container, _, _)| container != kind);
            }
            all.extend(containers);
        }
        Ok(all)
    };
    let before = containers()?;
    let restarts = world.operator_restarts()?;
    let stake_before = stake(&world, "val-1")?;
    let scale = |replicas: &str| {
        world.run(&["--namespace", SYSTEM, "scale", "deployment/mycelium-devchain", &format!("--replicas={replicas}")])
    };
    scale("0")?;
    let reported = wait_until(PATIENCE, "every node to report the stopped chain", || {
        for (kind, name) in quickstart() {
            world.expect_condition(kind, name, "ChainSynced", "False")?;
        }
        let (_, reason, message) = world.condition("validator", "val-1", "ChainSynced")?;
        let (_, of_network, _) = world.condition("network", "default", "ChainSynced")?;
        ensure!(of_network == reason, "the Network reports {of_network}, and val-1 {reason}");
        Ok((reason, message))
    });
    // This outage is long enough for a failing liveness probe to restart a container.
    let outage = wait_until(2 * PATIENCE, "a minute without a block", || {
        let age = &world.sidecar("validator-val-1", "/v1/status")?["chain"]["age_s"];
        ensure!(age.as_u64() >= Some(60), "the metagraph is {age} s old");
        Ok(())
    });
    let silent = stake(&world, "val-1");
    scale("1")?;

    let (reason, message) = reported?;
    outage?;
    ensure!(["EndpointDown", "NoNewBlock"].contains(&reason.as_str()), "{reason}: {message}");
    ensure!(silent? >= stake_before, "the last known chain values are gone");
    // After a minute of crashes, the kubelet's backoff delays the programs of the SDK by up to 80 seconds.
    wait_until(PATIENCE + Duration::from_secs(80), "everything to recover", || {
        for (kind, name) in quickstart() {
            world.expect_condition(kind, name, "ChainSynced", "True")?;
            world.expect_condition(kind, name, "Ready", "True")?;
        }
        Ok(())
    })?;
    ensure!(containers()? == before, "a container was restarted");
    ensure!(world.operator_restarts()? == restarts, "the operator was restarted");
    Ok(())
}

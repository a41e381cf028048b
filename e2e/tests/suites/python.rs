//! Tests a user's Python code in the pod.

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;

use crate::world::{NAMESPACE, PATIENCE, VAL_1, World};

#[test]
#[ignore = "needs a cluster"]
fn example_validators_set_weights_from_shared_scores() -> Result<()> {
    let world = World::at_rest()?;
    // A miner that another suite has stopped needs some rounds to regain its score.
    wait_until(2 * PATIENCE, "weights from the answers of both miners", || {
        let log =
            world.run(&["--namespace", NAMESPACE, "logs", "validator-val-1", "--container=validator", "--tail=40"])?;
        let last = log.lines().rfind(|line| line.ends_with(" from the scores of 3 validators"));
        let block = last.and_then(|line| line.strip_prefix("block ")?.split_once(':')?.0.parse::<u64>().ok());
        let block = block.with_context(|| format!("no weights in the log:\n{log}"))?;
        let metagraph = world.sidecar("validator-val-1", "/v1/metagraph")?;
        let neurons = &metagraph["neurons"];
        ensure!(neurons[0]["last_update"] == block, "the chain has the weights of block {}", neurons[0]["last_update"]);
        let incentive = |uid: usize| neurons[uid]["incentive"].as_f64().unwrap_or_default();
        ensure!(incentive(3) > incentive(4) && incentive(4) > 0.0, "miner-2 must earn less than miner-1:\n{log}");
        Ok(())
    })?;
    let limits = world.sidecar("validator-val-1", "/v1/status")?["limits"].clone();
    ensure!(limits["activity_cutoff_blocks"] == 555, "not the default of 13.889 tempos: {limits}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn get_nodes_for_netuid_returns_the_nodes_of_the_subnet() -> Result<()> {
    let world = World::at_rest()?;
    // Without the variable for the socket, the package reads the chain, as outside a pod.
    let script = "
import os, sys
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import get_substrate
endpoint, source = sys.argv[1:]
if source == 'chain':
    del os.environ['MYCELIUM_SOCKET']
for node in get_nodes_for_netuid(get_substrate(subtensor_address=endpoint), 1):
    print(node.node_id, node.hotkey, node.stake > 0)
";
    let endpoint = "ws://127.0.0.1:9944";
    let exec = |source: &str| {
        let pod = ["--namespace", NAMESPACE, "exec", "validator-val-1", "--container=validator"];
        world.run(&[&pod[..], &["--", "python3", "-c", script, endpoint, source]].concat())
    };
    let through_socket = exec("socket")?;
    let by_chain = exec("chain")?;
    for answer in [through_socket, by_chain] {
        // Other tests register more hotkeys.
        ensure!(answer.lines().count() >= 5 && answer.starts_with(&format!("0 {VAL_1} True")), "{answer}");
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn only_the_sidecar_can_read_the_hotkey() -> Result<()> {
    let world = World::at_rest()?;
    let pod = world.get("pod", "validator-val-1")?;
    let mounts = |list: &str, name: &str| -> Vec<String> {
        let containers = pod["spec"][list].as_array().cloned().unwrap_or_default();
        let container = containers.into_iter().find(|container| container["name"] == name).unwrap_or_default();
        let mounts = container["volumeMounts"].as_array().cloned().unwrap_or_default();
        mounts.iter().filter_map(|mount| mount["name"].as_str().map(Into::into)).collect()
    };
    ensure!(mounts("initContainers", "sidecar").contains(&"mycelium-hotkey".into()));
    ensure!(!mounts("containers", "validator").contains(&"mycelium-hotkey".into()));
    let listing =
        "import os; print(sorted(os.listdir('/var/run/secrets')) if os.path.isdir('/var/run/secrets') else [])";
    let seen = world.run(&[
        "--namespace",
        NAMESPACE,
        "exec",
        "validator-val-1",
        "--container=validator",
        "--",
        "python3",
        "-c",
        listing,
    ])?;
    ensure!(seen.trim() == "[]", "the user's container sees {seen}");
    Ok(())
}

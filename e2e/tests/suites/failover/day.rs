//! Simulates a day with a subnet's own code: `adopt` from Compose, a bad release, and a frozen Kubernetes node. After
//! each event, the chain must reveal new weights, and the validator must still have its scores.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::machine::Failure;
use serde_json::json;

use super::fleet::{Chain, Fleet};
use super::machines::Machines;
use super::releases::Observed;
use super::standbys::until_standbys;
use crate::beacon::until_doctor_sees_a_pulse;
use crate::plugin::mycelium;
use crate::server::Server;
use crate::updates::registry::Registry;
use crate::world::World;

const COMPOSE: &str = "
services:
  validator:
    image: ${IMAGE}
    network_mode: host
    stop_grace_period: 1s
    environment: { NETUID: 7, BT_WALLET_NAME: owner, BT_WALLET_HOTKEY: hot, BT_CHAIN_ENDPOINT: $CHAIN }
    volumes:
      - ~/.bittensor/wallets:/root/.bittensor/wallets:ro
      - ./data:/root/.bittensor/miners
";
const SCORES: &str = "subnet/data/owner/hot/netuid7/validator/scores.json";
const WORKS: &str = "import os; os.execvp('python3', ['python3', 'validator.py', '--interval=8'])";
const CRASHES: &str = "raise SystemExit('this release is broken')";
/// Points from the time under Compose. The program cannot earn as many during the test.
const POINTS: u64 = 1000;

/// Runs the validator under Compose until the chain has revealed its weights, and adopts it. Returns its last points there.
fn migrate(fleet: &Fleet, registry: &Registry, image: &str) -> Result<u64> {
    let (world, network) = (World { kubectl: fleet.machines.cluster.kubectl() }, fleet.create_network("a")?);
    // Docker has the registry's login outside the Compose file.
    let login = json!({ "spec": { "sidecar": { "imagePullSecrets": [{ "name": "login" }] } } });
    fleet.kubectl(&["patch", "network", &network, "--type=merge", &format!("--patch={login}")])?;

    let mut server = Server::new(&world, fleet.namespace(), &network)?;
    server.add_hotkey("hotkey", "hot")?;
    server.write(SCORES, &json!({ "an earlier miner": POINTS }).to_string())?;
    server.write("subnet/compose.yaml", COMPOSE)?;
    server.write("subnet/.env", &format!("IMAGE={image}\n"))?;
    fleet.say("starting the validator under Compose");
    server.start_docker(&format!("--insecure-registry={}", registry.address))?;
    server.run(&format!(
        "docker login -u USER -p PASSWORD {}; cd subnet; docker compose up --detach",
        registry.address
    ))?;
    until_doctor_sees_a_pulse(&fleet.endpoint())?;

    fleet.say("adopting it");
    server.adopt(
        "validator --yes --name=a --hotkey-secret=hotkey --follow=validator",
        true,
        &["last weights: 100%", "is working. To revert"],
    )?;
    let scores: BTreeMap<String, u64> = serde_json::from_str(&server.run(&format!("cat {SCORES}"))?)?;
    Ok(scores.values().sum())
}

/// Waits until the chain has revealed a commit of the running pod, and checks its image and the reason of `ImageCurrent`.
fn until_revealed(fleet: &Fleet, digest: &str, reason: &str) -> Result<()> {
    fleet.until(&format!("revealed weights, and {reason}"), || {
        Observed::of(fleet, "a")?.is_proven(digest, reason)?;
        let pod = fleet.active("a")?;
        ensure!(pod.weights().next().is_some(), "the last line of the program is {:?}", pod.log.last_key_value());
        let started = fleet.get("validator", "a")?["status"]["watchdog"]["startedBlock"].as_u64();
        let mechanism = pod.status()?["mechanisms"][0].take();
        ensure!(mechanism["last_commit"].is_object() && mechanism["applied_block"].as_u64() > started, "{mechanism}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster with three nodes"]
fn adopted_validator_survives_a_bad_release_and_a_frozen_machine() -> Result<()> {
    run()
}

/// Runs on the images that the cluster has.
pub(crate) fn run() -> Result<()> {
    Fleet::run_on(Machines::three()?, Chain::FastPublic, |fleet| {
        let registry = Registry::start(false)?;
        registry.create_login(&fleet.machines.kubectl, fleet.namespace())?;
        let repository = registry.repository("day", &fleet.image)?;
        let good = repository.release("latest", WORKS)?;

        let machine = *fleet.machines.without_chain()?.first().context("no machine can fail")?;
        fleet.machines.allow_only(&[machine])?;
        let migrated = migrate(fleet, &registry, &format!("{}:latest", repository.name))?;
        fleet.machines.restore()?;
        ensure!(fleet.points_at_start("a")? == migrated, "the program has started without its scores");
        let standbys = json!({ "spec": {
            "replicas": 3,
            "state": { "checkpoint": { "intervalSeconds": 10 } },
            "updates": { "plainHttp": true, "intervalSeconds": 10 },
            // Five epochs of this chain are so short that the next try of the bad release would fall into the failover.
            "watchdog": { "retries": false },
        } });
        fleet.kubectl(&["patch", "validator", "a", "--type=merge", "--patch", &standbys.to_string()])?;
        until_standbys(fleet)?;
        fleet.until_condition("a", "StateCopied", "True")?;
        until_revealed(fleet, &good, "AsExpected")?;

        repository.release("latest", CRASHES)?;
        until_revealed(fleet, &good, "UpdateFailed")?;
        let points = fleet.points_at_start("a")?;
        ensure!(points > migrated, "after the rollback, the program has found {points} points");

        until_standbys(fleet)?;
        let old = fleet.active("a")?;
        fleet.machines.fail(&old.machine, Failure::Freeze)?;
        let world = World { kubectl: fleet.machines.cluster.kubectl() };
        let why = String::from_utf8(mycelium(&world, fleet.namespace(), &["why", "a"])?.output()?.stdout)?;
        ensure!(why.contains("UpdateFailed") && why.contains("Not available"), "{why}");
        fleet.until_moved("a", &old)?;
        // The tag still names the bad release.
        until_revealed(fleet, &good, "UpdateFailed")?;
        let moved = fleet.points_at_start("a")?;
        ensure!(moved >= points, "on the new machine, the program has found {moved} of {points} points");
        Ok(())
    })
}

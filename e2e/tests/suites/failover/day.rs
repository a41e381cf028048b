//! A day with a subnet's own code: the move from Compose, a bad release, and a frozen machine. After each of them, the chain reveals
//! new weights, and the program has its scores.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::machine::Failure;
use e2e::command;
use serde_json::json;

use super::fleet::{Chain, Fleet};
use super::machines::Machines;
use super::releases::Observed;
use super::standbys::until_standbys;
use crate::plugin::mycelium;
use crate::updates::registry::Registry;
use crate::world::World;

const COMPOSE: &str = "
services:
  validator:
    image: ${IMAGE}
    environment: { NETUID: 7, BT_WALLET_NAME: owner, BT_WALLET_HOTKEY: hot }
    volumes:
      - ~/.bittensor/wallets:/root/.bittensor/wallets:ro
      - ./data:/root/.bittensor/miners
  watchtower:
    image: containrrr/watchtower
    command: --interval 10
    volumes: [/var/run/docker.sock:/var/run/docker.sock]
";
const WORKS: &str = "import os; os.execvp('python3', ['python3', 'validator.py', '--interval=8'])";
const CRASHES: &str = "raise SystemExit('this release is broken')";
/// Points from the time under Compose. The program cannot earn as many during the test.
const POINTS: u64 = 1000;

/// The steps of `docs/compose.md`, for a validator with scores.
fn move_in(fleet: &Fleet, image: &str) -> Result<()> {
    let home = tempfile::tempdir()?;
    let scores = home.path().join("data/owner/hot/netuid7/validator");
    fs::create_dir_all(&scores)?;
    fs::write(scores.join("scores.json"), json!({ "an earlier miner": POINTS }).to_string())?;
    fs::write(home.path().join("compose.yaml"), COMPOSE)?;
    fs::write(home.path().join(".env"), format!("IMAGE={image}\n"))?;
    let world = World { kubectl: fleet.machines.cluster.kubectl() };
    let plugin = |args: &[&str]| command::run(mycelium(&world, fleet.namespace(), args)?.current_dir(home.path()));

    let network = format!("--network={}", fleet.create_network("a")?);
    let import = ["import", "compose.yaml", "--with-data", "--name=a", "--hotkey-secret=hotkey", &network];
    let manifest = plugin(&import)?;
    // Docker has these settings of the registry outside the Compose file.
    let pod = json!({ "imagePullSecrets": [{ "name": "login" }] });
    // Five epochs of this chain are so short that the next try of the bad release would fall into the failover.
    let watchdog = json!({ "retries": false });
    let patch =
        json!({ "spec": { "updates": { "plainHttp": true }, "watchdog": watchdog, "template": { "spec": pod } } })
            .to_string();
    let mut edit = world.kubectl.command(&[
        "patch",
        "--local",
        "--filename=-",
        "--output=json",
        "--type=merge",
        "--patch",
        &patch,
    ]);
    world.kubectl.apply(command::run_with_input(&mut edit, manifest.as_bytes())?.as_bytes())?;
    fleet.say("copying the scores");
    plugin(&["prepare", "validator/a"])?;
    plugin(&["copy", "validator/a", "data", "validator:/root/.bittensor/miners"])?;
    plugin(&["start", "validator/a"]).map(drop)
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
fn imported_validator_survives_a_bad_release_and_a_frozen_machine() -> Result<()> {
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
        move_in(fleet, &format!("{}:latest", repository.name))?;
        fleet.machines.restore()?;
        ensure!(fleet.points_at_start("a")? == POINTS, "the program has started without its scores");
        let standbys = json!({ "spec": { "replicas": 3, "state": { "checkpoint": { "intervalSeconds": 10 } } } });
        fleet.kubectl(&["patch", "validator", "a", "--type=merge", "--patch", &standbys.to_string()])?;
        until_standbys(fleet)?;
        fleet.until_condition("a", "StateCopied", "True")?;
        until_revealed(fleet, &good, "AsExpected")?;

        repository.release("latest", CRASHES)?;
        until_revealed(fleet, &good, "UpdateFailed")?;
        let points = fleet.points_at_start("a")?;
        ensure!(points > POINTS, "after the rollback, the program has found {points} points");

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

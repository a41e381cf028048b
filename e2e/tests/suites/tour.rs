//! The tour and the tutorial of the documentation: their commands succeed and print what the pages show.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;

use crate::page::{Example, Shell, examples};
use crate::world::{NAMESPACE, PATIENCE, VAL_3, World};

const PAGE: &str = include_str!("../../../docs/tour.md");
const TUTORIAL: &str = include_str!("../../../docs/write-a-subnet.md");

/// Time for the cluster to reach the state that the page shows. A new cluster needs a minute for its first weights.
const DEADLINE: Duration = Duration::from_mins(2);

/// Seconds after which `timeout` ends the shell and its commands, so that a command that hangs fails the test.
const SHELL_TIMEOUT_S: &str = "900";

/// Commands with one of these words change the cluster, so they run only once.
const CHANGES: [&str; 5] = ["apply", "delete", "release", "tx", "backup"];

#[test]
#[ignore = "needs a cluster"]
fn commands_of_the_tour_print_what_the_page_shows() -> Result<()> {
    let world = World::at_rest()?;
    restore_initial_state(&world)?;
    let directory = tempfile::tempdir()?;
    let mut shell = shell(&world, directory.path())?;
    let mut result: Result<()> = Ok(());
    for example in examples(PAGE)? {
        // After a failure the other commands still run, because they undo the changes of the earlier ones.
        let deadline = if result.is_err() || changes_the_cluster(&example) { Duration::ZERO } else { DEADLINE };
        let printed = wait_until(deadline, "the output on the page", || shell.check(&example));
        result = result.and(printed.map(drop));
    }
    result
}

#[test]
#[ignore = "needs a cluster"]
fn tutorial_ends_with_revealed_weights() -> Result<()> {
    let world = World::at_rest()?;
    let project = tempfile::tempdir()?;
    let mut shell = shell(&world, project.path())?;
    shell.run(&format!("MYCELIUM='{}/..'", env!("CARGO_MANIFEST_DIR")))?;
    let copy = TUTORIAL.split("```").find_map(|block| block.strip_prefix("sh\ncp ")).context("no `cp` command")?;
    shell.check(&Example { command: format!("cp {copy}"), output: Vec::new() })?;
    for example in examples(TUTORIAL)? {
        // Only the commands that check the result show output.
        let deadline = if example.output.is_empty() { Duration::ZERO } else { PATIENCE };
        wait_until(deadline, "the output on the page", || shell.check(&example))?;
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn local_example_sets_weights_without_changes() -> Result<()> {
    const FILE: &str = concat!("--filename=", env!("CARGO_MANIFEST_DIR"), "/../crds/examples/local-cluster.yaml");
    let world = World::at_rest()?;
    world.run(&["apply", FILE])?;
    wait_until(PATIENCE, "the revealed weights of the example", || {
        let status = &world.kubectl.json(&["get", "validator", "example"])?["status"];
        ensure!(status["watchdog"]["proof"] == "Weights" && status["problems"][0].is_null(), "{status}");
        Ok(())
    })?;
    world.run(&["delete", FILE])?;
    Ok(())
}

/// Restores the state in which `make up` leaves a cluster: other suites change the leader, and stake grows with every epoch.
fn restore_initial_state(world: &World) -> Result<()> {
    let leader = || -> Result<String> {
        let group = world.group()?;
        Ok(group["leaderName"].as_str().context("the group has no leader")?.to_owned())
    };
    let first = format!("{NAMESPACE}/val-1");
    let present = wait_until(PATIENCE, "a leader", leader)?;
    if present != first {
        let pod = format!("validator-{}", present.rsplit('/').next().unwrap_or_default());
        world.run(&["--namespace", NAMESPACE, "delete", "pod", &pod])?;
        wait_until(PATIENCE, "val-1 to lead", || {
            let present = leader()?;
            ensure!(present == first, "the leader is {present}");
            Ok(())
        })?;
    }
    let validator = world.get("validator", "val-3")?;
    let stake: f64 = validator["status"]["neuron"]["stake"].as_str().context("val-3 has no stake")?.parse()?;
    if stake > 5100.0 {
        let excess = format!("{:.3}", stake - 5000.0);
        let remove = ["tx", "remove-stake", "--from", "//Charlie", "--hotkey", VAL_3, "--netuid", "1", "--amount"];
        world.chain(&[&remove[..], &[excess.as_str()]].concat())?;
    }
    Ok(())
}

fn changes_the_cluster(example: &Example) -> bool {
    example.command.split_whitespace().any(|word| CHANGES.contains(&word))
}

/// Starts bash with the kubectl and the kubeconfig of the other suites. The pages' commands write files to `directory`.
fn shell(world: &World, directory: &Path) -> Result<Shell> {
    let kubectl = world.kubectl.command(&[]);
    let folder = Path::new(kubectl.get_program()).parent().context("kubectl has no folder")?;
    let mut bash = Command::new("timeout");
    bash.args([SHELL_TIMEOUT_S, "bash"]).current_dir(directory);
    bash.envs(kubectl.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut shell = Shell::start(&mut bash)?;
    shell.run(&format!("export PATH='{}':$PATH", folder.display()))?;
    Ok(shell)
}

#[test]
fn page_consists_of_commands_with_their_output() -> Result<()> {
    let examples = examples(PAGE)?;
    let functions: Vec<&str> =
        examples.iter().filter_map(|example| Some(example.command.split_once("() {")?.0)).collect();
    ensure!(functions == ["release", "chain"], "{functions:?}");
    let manifest = examples.iter().find(|example| example.command.contains("<<'YAML'")).context("no manifest")?;
    ensure!(manifest.command.ends_with("\nYAML") && manifest.output.is_empty(), "{}", manifest.command);
    Ok(())
}

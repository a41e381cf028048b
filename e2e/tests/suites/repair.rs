//! Killed processes and edited or deleted objects are restored, and nothing else changes.

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;

use crate::world::{NAMESPACE, PATIENCE, SYSTEM, World, mycelium, quickstart};

#[test]
#[ignore = "needs a cluster"]
fn pods_keep_running_while_the_operator_restarts() -> Result<()> {
    let world = World::at_rest()?;
    let containers = || -> Result<Vec<_>> {
        quickstart().iter().map(|(kind, name)| world.containers(NAMESPACE, &format!("{kind}-{name}"))).collect()
    };
    let before = containers()?;
    // A killed operator and one that shuts down lose the Lease in different ways.
    for how in ["--force", "--force=false"] {
        let old = world.operator_pod()?;
        world.run(&["--namespace", SYSTEM, "delete", "pod", &old, how, "--wait=false"])?;
        wait_until(PATIENCE, "another operator", || {
            let pod = world.operator_pod()?;
            ensure!(pod != old, "still {pod}");
            world.run(&["--namespace", SYSTEM, "wait", "--for=condition=Ready", "--timeout=1s", &format!("pod/{pod}")])
        })?;
        // A working operator restores missing objects and updates the status of every node.
        for service in ["validator-val-1", "axon-miner-miner-1"] {
            world.run(&["--namespace", NAMESPACE, "delete", "service", service])?;
            wait_until(PATIENCE, "the new operator to act", || {
                world.run(&["--namespace", NAMESPACE, "get", "service", service])
            })?;
        }
        let since = status_blocks(&world)?;
        wait_until(PATIENCE, "the status of every node to advance", || {
            let now = status_blocks(&world)?;
            ensure!(now.iter().zip(&since).all(|(now, since)| now > since), "from {since:?} to {now:?}");
            Ok(())
        })?;
    }
    ensure!(containers()? == before, "a container was restarted");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn operator_waits_for_a_lost_lease_and_the_plugin_says_so() -> Result<()> {
    let world = World::at_rest()?;
    let leader = world.operator_pod()?;
    let before = world.containers(SYSTEM, &leader)?;
    let output = |args: &[&str]| -> Result<String> {
        let output = mycelium(&world, NAMESPACE, args)?.output()?;
        Ok(String::from_utf8([output.stderr, output.stdout].concat())?)
    };
    let patch = r#"--patch={"spec":{"holderIdentity":"gone","leaseDurationSeconds":30,"renewTime":"2020-01-01T00:00:00.000000Z"}}"#;
    world.run(&["--namespace", SYSTEM, "patch", "lease", "mycelium-operator", "--type=merge", patch])?;
    for args in [&["status"][..], &["why", "miner-1"]] {
        let text = output(args)?;
        ensure!(text.lines().next().is_some_and(|line| line.contains("No operator is running")), "{text}");
    }
    wait_until(PATIENCE, "a new leader, and the former one as a candidate", || {
        ensure!(!output(&["status"])?.contains("No operator"), "no operator leads");
        let log = world.run(&["--namespace", SYSTEM, "logs", &leader])?;
        ensure!(log.matches("waiting for the Lease").count() > 1, "{leader} has not started over");
        Ok(())
    })?;
    ensure!(world.containers(SYSTEM, &leader)? == before, "the operator was restarted");
    Ok(())
}

/// Block of the metagraph in each node's status.
fn status_blocks(world: &World) -> Result<Vec<u64>> {
    let block = |(kind, name)| world.get(kind, name)?["status"]["neuron"]["block"].as_u64().context("no block");
    quickstart().into_iter().map(block).collect()
}

#[test]
#[ignore = "needs a cluster"]
fn killed_sidecar_restarts_without_the_user_container() -> Result<()> {
    let world = World::at_rest()?;
    let pod = "validator-val-2";
    let find = |name: &str| -> Result<(String, i64)> {
        let containers = world.containers(NAMESPACE, pod)?;
        let found = containers.into_iter().find(|(found, _, _)| found == name).with_context(|| format!("no {name}"))?;
        Ok((found.1, found.2))
    };
    let (user, sidecar) = (find("validator")?, find("sidecar")?);
    // The sidecar's image has no shell. A debug container in the sidecar's process namespace therefore sends the
    // signal.
    let kill = ["python3", "-c", "import os, signal; os.kill(1, signal.SIGTERM)"];
    let mut args =
        vec!["--namespace", NAMESPACE, "debug", pod, "--target=sidecar", "--image=localhost/mycelium/example:dev"];
    args.extend(["--profile=restricted", "--quiet", "--"]);
    args.extend(kill);
    world.run(&args)?;
    wait_until(PATIENCE, "the sidecar to restart", || {
        let after = find("sidecar")?;
        ensure!(after.1 > sidecar.1, "{} restarts, were {}", after.1, sidecar.1);
        world.expect_condition("validator", "val-2", "Ready", "True")
    })?;
    ensure!(find("validator")? == user, "the user's container was restarted");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn edited_objects_are_restored() -> Result<()> {
    let world = World::at_rest()?;
    let patch = |object: &str, patch: &str| {
        world.run(&["--namespace", NAMESPACE, "patch", object, "--type=merge", &format!("--patch={patch}")])
    };
    let read = |object: &str, path: &str| {
        world.run(&["--namespace", NAMESPACE, "get", object, &format!("--output=jsonpath={path}")])
    };
    let check = |(object, path, edit): (&str, &str, &str)| -> Result<()> {
        let before = read(object, path)?;
        patch(object, edit)?;
        wait_until(PATIENCE, &format!("{object} to be restored"), || {
            let now = read(object, path)?;
            ensure!(now == before, "{path} is {now}, was {before}");
            Ok(())
        })
    };
    let (service, pod, account) = ("service/validator-val-1", "pod/validator-val-1", "serviceaccount/validator-val-1");
    let node = "{.metadata.labels.mycelium\\.network/node}";
    let edits = [
        (service, "{.spec.publishNotReadyAddresses}", r#"{"spec":{"publishNotReadyAddresses":false}}"#),
        (service, "{.spec.ports}", r#"{"spec":{"ports":[{"name":"http","port":77}]}}"#),
        (pod, node, r#"{"metadata":{"labels":{"mycelium.network/node":"somebody-else"}}}"#),
        ("configmap/mycelium-default", "{.data}", r#"{"data":{"network.json":"{}"}}"#),
        (account, "{.automountServiceAccountToken}", r#"{"automountServiceAccountToken":true}"#),
    ];
    edits.into_iter().try_for_each(check)
}

#[test]
#[ignore = "needs a cluster"]
fn deleted_objects_are_created_again() -> Result<()> {
    let world = World::at_rest()?;
    for object in [
        "serviceaccount/validator-val-3",
        "role/validator-val-3",
        "rolebinding/validator-val-3",
        "service/axon-miner-miner-1",
        "configmap/mycelium-default",
        "pod/miner-miner-1",
    ] {
        let uid = || world.run(&["--namespace", NAMESPACE, "get", object, "--output=jsonpath={.metadata.uid}"]);
        let before = uid()?;
        world.run(&["--namespace", NAMESPACE, "delete", object, "--wait=false"])?;
        wait_until(PATIENCE, &format!("{object} to be created again"), || {
            let now = uid()?;
            ensure!(now != before, "still the old one");
            Ok(())
        })?;
    }
    Ok(())
}

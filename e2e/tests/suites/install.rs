//! The output of `kubectl` after `make up`.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::world::{NAMESPACE, SYSTEM, World};

#[test]
#[ignore = "needs a cluster"]
fn table_shows_chain_data() -> Result<()> {
    let world = World::at_rest()?;
    let table = world.run(&["get", "validators,miners", "--all-namespaces"])?;
    for column in ["READY", "UID", "STAKE", "PERMIT", "VTRUST", "WEIGHTS-AGE", "ROLE", "AXON", "AGE", "INCENTIVE"] {
        ensure!(table.contains(column), "no column {column} in\n{table}");
    }
    for name in ["val-1", "val-2", "val-3", "miner-1", "miner-2"] {
        ensure!(table.lines().any(|line| line.contains(name) && line.contains("True")), "{name} in\n{table}");
    }
    let all = world.run(&["get", "bittensor", "--all-namespaces"])?;
    ensure!(all.contains("network.mycelium.network/default") && all.contains("hotkeyreservation"), "{all}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn kubectl_explain_describes_the_fields() -> Result<()> {
    let world = World::at_rest()?;
    for (path, words) in [
        ("validator.spec.hotkeySecretRef", "Only the sidecar can read it"),
        ("validator.spec.signer.remote", "identitySecretRef"),
        ("miner.spec.axon.gate", "Example"),
        ("validator.spec.template.spec.containers", "resources"),
        ("miner.spec.axon.exposure", "How peers reach the axon"),
        ("network.spec.minimumStake", "Minimum stake weight"),
        ("validator.status.neuron.vtrust", "Validator trust"),
    ] {
        let text = world.run(&["explain", path])?;
        ensure!(text.contains(words), "{path}:\n{text}");
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn second_installation_is_refused() -> Result<()> {
    let _world = World::at_rest()?;
    let chart = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/mycelium");
    let install = ["helm", "install", "second", chart, "--namespace", "default", "--set", "network.create=false"];
    let images = "--set=operator.image.repository=localhost/operator,sidecar.image.repository=localhost/sidecar";
    let refused = Command::new(env!("CARGO_BIN_EXE_mycelium-cluster")).args(install).arg(images).output()?;
    let error = String::from_utf8_lossy(&refused.stderr);
    ensure!(!refused.status.success() && error.contains("\"mycelium-operator\""), "{error}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn operator_cannot_change_the_lease_of_a_kubernetes_node() -> Result<()> {
    let world = World::at_rest()?;
    let operator = format!("--as=system:serviceaccount:{SYSTEM}:mycelium-operator");
    let annotate = |namespace: &str, lease: &str| {
        world.run(&["--namespace", namespace, &operator, "annotate", "--overwrite", lease, "mycelium.network/test=1"])
    };
    let leases = world.run(&["--namespace=kube-node-lease", "get", "leases", "--output=name"])?;
    let lease = leases.lines().next().context("no Kubernetes node has a Lease")?;
    let refused = annotate("kube-node-lease", lease).err().context("the operator has changed the Lease")?;
    let text = format!("{refused:#}");
    ensure!(text.contains("may only write signing Leases"), "{text}");
    let signing = world.run(&["--namespace", NAMESPACE, "get", "leases", "--output=name"])?;
    annotate(NAMESPACE, signing.lines().next().context("no validator has a Lease")?)?;
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn operator_gateway_and_sidecar_run_without_privileges() -> Result<()> {
    let world = World::at_rest()?;
    let programs = [
        (SYSTEM, "app.kubernetes.io/component=operator", "operator"),
        (SYSTEM, "app.kubernetes.io/component=gateway", "gateway"),
        (NAMESPACE, "mycelium.network/node=val-1", "sidecar"),
    ];
    for (namespace, selector, name) in programs {
        let pods = world.kubectl.json(&["--namespace", namespace, "get", "pods", "--selector", selector])?;
        let pod = &pods["items"][0]["spec"];
        let mut containers = ["initContainers", "containers"].iter().filter_map(|key| pod[key].as_array()).flatten();
        let container = containers.find(|container| container["name"] == name).context(name)?;
        let own = &container["securityContext"];
        let non_root = own.get("runAsNonRoot").unwrap_or(&pod["securityContext"]["runAsNonRoot"]);
        ensure!(*non_root == true, "{name} may run as root");
        ensure!(own["readOnlyRootFilesystem"] == true && own["allowPrivilegeEscalation"] == false, "{name}: {own}");
        ensure!(own["capabilities"] == json!({ "drop": ["ALL"] }), "{name}: {own}");
        if name != "operator" {
            ensure!(pod["automountServiceAccountToken"] == false, "each container beside the {name} has a token");
        }
    }
    Ok(())
}

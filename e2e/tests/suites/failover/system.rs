//! The operator and the gateway survive the failure of their Kubernetes node.

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::machine::Failure;
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::fleet::create_hotkey;
use super::machines::{Machines, TIMEOUT, condition, text};
use crate::world::{SYSTEM, World};

#[test]
#[ignore = "needs a cluster with three nodes"]
fn operator_and_gateway_continue_on_another_machine() -> Result<()> {
    let machines = Machines::three()?;
    let namespace = machines.kubectl.namespace("system")?;
    freeze(&machines, namespace.name()).map_err(|error| machines.explain(namespace.name(), &error))
}

/// Waits until both pods of a component are ready on different machines.
fn until_spread(machines: &Machines, component: &str) -> Result<Vec<Value>> {
    let pods = wait_until(TIMEOUT, &format!("two pods of the {component}"), || {
        let pods = machines.system_pods(component)?;
        ensure!(pods.iter().filter(|pod| condition(pod, "Ready")["status"] == "True").count() == 2, "not ready");
        Ok(pods)
    })?;
    ensure!(pods[0]["spec"]["nodeName"] != pods[1]["spec"]["nodeName"], "both pods of the {component} share a machine");
    Ok(pods)
}

/// Moves the active operator and the first gateway to one machine without the chain, and returns its name.
fn gather(machines: &Machines, world: &World) -> Result<String> {
    machines.allow_only(&machines.without_chain()?)?;
    let both = "--selector=app.kubernetes.io/component in (operator,gateway)";
    world.run(&["--namespace", SYSTEM, "delete", "pods", both])?;
    let gateways = until_spread(machines, "gateway")?;
    let first = gateways.iter().find(|pod| pod["metadata"]["labels"]["mycelium.network/gateway"] == "mycelium-gateway");
    let machine = text(&first.context("the first gateway has no pod")?["spec"]["nodeName"]).to_owned();
    let operators = until_spread(machines, "operator")?;
    let other = operators.iter().find(|pod| pod["spec"]["nodeName"] != machine).context("no other operator")?;
    // A replacement can start before the deleted pod gets SIGTERM, and would then compete for the Lease.
    machines.allow_only(&[])?;
    world.run(&["--namespace", SYSTEM, "delete", "pod", text(&other["metadata"]["name"])])?;
    world.run(&["uncordon", text(&other["spec"]["nodeName"])])?;
    until_spread(machines, "operator")?;
    machines.restore()?;
    let active = world.kubectl.json(&["--namespace", SYSTEM, "get", "pod", &world.operator_pod()?])?;
    ensure!(active["spec"]["nodeName"] == machine, "the active operator is not on {machine}");
    Ok(machine)
}

#[expect(clippy::print_stdout, reason = "the times explain a failure")]
fn freeze(machines: &Machines, namespace: &str) -> Result<()> {
    let world = World { kubectl: machines.kubectl.clone() };
    let machine = gather(machines, &world)?;

    // A miner on another machine reads the chain through the gateway.
    let hotkey = create_hotkey(machines, namespace)?;
    world.chain(&["tx", "register", "--from", "//Alice", "--hotkey", &hotkey, "--netuid", "2"])?;
    let run = |args: &[&str]| world.run(&[&["--namespace", namespace], args].concat());
    let other = machines.cluster.nodes().iter().find(|name| **name != machine);
    let program = json!({ "name": "main", "image": "localhost/mycelium/example:dev", "args": ["-m", "http.server"] });
    let pod = json!({ "containers": [program], "nodeSelector": { "kubernetes.io/hostname": other }, "terminationGracePeriodSeconds": 1 });
    let spec = json!({ "networkRef": { "name": "subnet-2" }, "hotkeySecretRef": { "name": "hotkey" }, "template": { "spec": pod } });
    let metadata = json!({ "name": "reader", "namespace": namespace });
    let miner =
        json!({ "apiVersion": "mycelium.network/v1alpha1", "kind": "Miner", "metadata": metadata, "spec": spec });
    world.kubectl.apply(miner.to_string().as_bytes())?;
    let reads = |service: &str| {
        let status =
            run(&["get", "--raw", &format!("/api/v1/namespaces/{namespace}/pods/miner-reader:9100/proxy/v1/status")])?;
        let chain = serde_json::from_str::<Value>(&status)?["chain"].take();
        ensure!(chain["synced"] == true && chain["endpoint"] == format!("ws://{service}.{SYSTEM}.svc:9944"), "{chain}");
        Ok(())
    };
    wait_until(TIMEOUT, "the sidecar to read the first gateway", || reads("mycelium-gateway"))?;

    let failed = machines.fail(&machine, Failure::Freeze)?;
    run(&["delete", "service", "axon-miner-reader"])?;
    let (mut operator, mut gateway) = (None, None);
    wait_until(TIMEOUT, "an operator that restores the Service, and a sidecar that reads the standby", || {
        let now = || failed.elapsed().as_secs_f64();
        operator = operator.or_else(|| run(&["get", "service", "axon-miner-reader"]).ok().map(|_| now()));
        gateway = gateway.or_else(|| reads("mycelium-gateway-standby").ok().map(|()| now()));
        let (operator, gateway) = operator.zip(gateway).with_context(|| format!("{operator:?} and {gateway:?}"))?;
        println!("operator after {operator:.1} s, gateway after {gateway:.1} s");
        Ok(())
    })?;

    // The deadline is shorter than the default toleration of Kubernetes.
    wait_until(TIMEOUT, "new pods in place of the frozen ones", || {
        for pod in [machines.system_pods("operator")?, machines.system_pods("gateway")?].concat() {
            let works = pod["spec"]["nodeName"] != machine && condition(&pod, "Ready")["status"] == "True";
            ensure!(works, "{} does not work", pod["metadata"]["name"]);
        }
        Ok(())
    })?;
    println!("new pods after {:.1} s", failed.elapsed().as_secs_f64());
    Ok(())
}

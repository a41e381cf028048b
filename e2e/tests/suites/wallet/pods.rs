//! Tests what subnet pods need besides a wallet: ports, the host network and privileges.

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::programs::program;
use super::subnet::{PATIENCE, Subnet, image};

/// The spec of a node whose program serves files on a port.
fn server(port: u16) -> Value {
    let args = ["-m", "http.server", &port.to_string()];
    json!({ "template": { "spec": { "containers": [{ "name": "main", "image": "localhost/mycelium/example:dev", "args": args }] } } })
}

/// Waits until the program and the sidecar of a validator respond on these ports, and returns the sidecar's status.
fn until_both_respond(subnet: &Subnet, name: &str, program: u16, sidecar: u16) -> Result<Value> {
    let pod = format!("validator-{name}");
    let status = wait_until(PATIENCE, &format!("{pod} to respond on {program} and {sidecar}"), || {
        let files = subnet.fetch(&pod, program, "/")?;
        ensure!(files.contains("validator.py"), "{files}");
        Ok(serde_json::from_str(&subnet.fetch(&pod, sidecar, "/v1/status")?)?)
    })?;
    subnet.until_condition(&format!("validator/{name}"), "Ready", "True")?;
    Ok(status)
}

#[test]
#[ignore = "needs a cluster"]
fn program_can_have_port_9100_and_the_sidecar_can_move() -> Result<()> {
    let subnet = Subnet::start("ports")?;
    let mut spec = server(9100);
    spec["wallet"] = json!({});
    subnet.deploy("validator", spec.clone())?;
    until_both_respond(&subnet, "validator", 9100, 28471)?;
    spec["sidecar"] = json!({ "httpPort": 7100, "peerPort": 7101 });
    subnet.deploy("validator", spec)?;
    until_both_respond(&subnet, "validator", 9100, 7100).map(drop)
}

#[test]
#[ignore = "needs a cluster"]
fn two_validators_in_the_network_of_one_machine_form_a_group() -> Result<()> {
    let subnet = Subnet::start("host-network")?;
    let machine = subnet.get("pod/chain")?["spec"]["nodeName"].take();
    let nodes = [("validator", 27100), ("second", 27200)];
    for (name, port) in nodes {
        let mut spec = server(port + 2);
        spec["sidecar"] = json!({ "httpPort": port, "peerPort": port + 1 });
        spec["template"]["spec"]["hostNetwork"] = json!(true);
        spec["template"]["spec"]["nodeSelector"] = json!({ "kubernetes.io/hostname": machine });
        subnet.deploy(name, spec)?;
    }
    for (name, port) in nodes {
        let status = until_both_respond(&subnet, name, port + 2, port)?;
        ensure!(status["hotkey"] == subnet.hotkey(name)?, "another sidecar responds: {status}");
        let pod = subnet.get(&format!("pod/validator-{name}"))?["status"].take();
        ensure!(pod["podIP"] == pod["hostIP"], "{pod}");
    }
    let store = |name: &str, call: &str| {
        let script = format!("from mycelium.store import Store; print(Store().{call})");
        subnet.exec(&format!("validator-{name}"), "main", &["python3", "-c", &script])
    };
    wait_until(PATIENCE, "a write of the first validator", || store("validator", "put('shared/key', 'first')"))?;
    let read = wait_until(PATIENCE, "a read of the second validator", || store("second", "get('shared/key')"))?;
    ensure!(read.trim() == "b'first'", "{read}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn dendrite_passes_the_gate_on_a_host_port() -> Result<()> {
    let (image, subnet) = (image("bittensor-10")?, Subnet::start("gate")?);
    let mut miner = program(&image, "miner");
    miner["axon"] = json!({ "exposure": "HostPort", "port": 27091, "publish": true, "gate": {} });
    subnet.deploy("miner", miner)?;
    subnet.deploy("validator", program(&image, "validator"))?;
    subnet.until_weights()?;

    // The program has published the address of the machine, although it knows only that of its pod.
    subnet.until_condition("miner/miner", "AxonPublished", "True")?;
    let pod = subnet.get("pod/miner-miner")?;
    let address = format!("{}:27091", pod["status"]["hostIP"].as_str().context("the pod has no machine")?);
    let axon = subnet.get("miner/miner")?["status"]["neuron"]["axon"].take();
    ensure!(axon["endpoint"] == address, "{axon}");
    let unsigned = format!("import requests; print(requests.post('http://{address}/Square', timeout=10).text)");
    let answer = subnet.exec("validator-validator", "validator", &["python3", "-c", &unsigned])?;
    ensure!(answer.contains("Field required"), "not the gate's response: {answer}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn privileged_container_needs_the_opt_in() -> Result<()> {
    let subnet = Subnet::start("privileged")?;
    let mut spec = server(8000);
    spec["template"]["spec"]["containers"][0]["securityContext"] = json!({ "privileged": true, "runAsUser": 0 });
    subnet.deploy("validator", spec.clone())?;
    let (_, message) = subnet.until_condition("validator/validator", "InvalidSpec", "True")?;
    ensure!(message.contains("privileged") && message.contains("allowHostAccess: true"), "{message}");
    ensure!(subnet.get("pod/validator-validator").is_err(), "the refused spec has a pod");

    spec["allowHostAccess"] = json!(true);
    subnet.deploy("validator", spec)?;
    until_both_respond(&subnet, "validator", 8000, 9100)?;
    let read = "print(open('/proc/self/status').read().split('CapEff:')[1].split()[0])";
    let capabilities = subnet.exec("validator-validator", "main", &["python3", "-c", read])?;
    let sys_admin = 1 << 21;
    ensure!(u64::from_str_radix(capabilities.trim(), 16)? & sys_admin != 0, "capabilities: {capabilities}");
    Ok(())
}

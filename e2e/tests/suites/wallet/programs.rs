//! The validator and the miner of `e2e/subnet`, with each SDK and in both modes.

use anyhow::{Context as _, Result, ensure};
use e2e::sha256_hex;
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::subnet::{PATIENCE, Subnet, image, restrict};

const POD: &str = "validator-validator";
const VALIDATOR: &str = "validator/validator";
/// Port of the sidecar's status and metrics in a pod with a wallet.
const HTTP_PORT: u16 = 28471;

/// The spec of a node that runs a program of the image with `wallet: {}`.
pub(crate) fn program(image: &str, name: &str) -> Value {
    let mut args = vec!["python3".to_owned(), format!("{name}.py")];
    args.extend((name == "validator").then(|| "--interval=3".to_owned()));
    json!({ "wallet": {}, "template": { "spec": { "containers": [{ "name": name, "image": image, "args": args }] } } })
}

/// Gives a program the address of its pod. Only bittensor 10 with the hook finds it without help.
pub(super) fn name_address(spec: &mut Value) {
    spec["template"]["spec"]["containers"][0]["env"] =
        json!([{ "name": "BT_AXON_EXTERNAL_IP", "value": "$(MYCELIUM_EXTERNAL_IP)" }]);
}

/// Runs validator and miner until the weights are on the chain.
fn run(subnet: &Subnet, image: &str, change: impl Fn(&mut Value)) -> Result<()> {
    for name in ["validator", "miner"] {
        let mut spec = program(image, name);
        change(&mut spec);
        subnet.deploy(name, spec)?;
    }
    subnet.until_weights()
}

/// Runs the hostile release in the container of the validator, and returns its report.
fn hostile(subnet: &Subnet) -> Result<Value> {
    let seed = subnet.seed("validator")?;
    let secret = format!("--secret={}:{}", hex::encode(&seed[..4]), sha256_hex(seed));
    let command = ["python3", "/opt/subnet/hostile.py", &secret, "--directory=/", "--pid=all"];
    let output = subnet.exec(POD, "validator", &command)?;
    let report = output.lines().next_back().and_then(|line| serde_json::from_str(line).ok());
    report.with_context(|| format!("no report in: {output}"))
}

/// The hook has reported, the container has no secret, and a transfer is refused and reported.
fn check_sidecar_mode(subnet: &Subnet, version: &str) -> Result<()> {
    subnet.until_condition(VALIDATOR, "WalletHook", "True")?;
    subnet.until_condition(VALIDATOR, "WalletRequests", "True")?;
    let wallet = subnet.get(VALIDATOR)?["status"]["wallet"].take();
    let mut libraries = wallet["libraries"].as_array().into_iter().flatten();
    let has_sdk = libraries.any(|library| *library == json!({ "name": "bittensor", "version": version }));
    ensure!(wallet["mode"] == "Sidecar" && has_sdk, "{wallet}");

    let report = hostile(subnet)?;
    ensure!(report["found"] == json!([]), "{report}");
    for source in ["files", "environments", "memories"] {
        // The hostile program can always read its own variables and memory. The second process is the validator.
        ensure!(report["searched"][source].as_u64() >= Some(2), "{report}");
    }
    ensure!(transferred(&report)? == 0, "{report}");

    // The long payload was signed as a hash. A pod on another volume learns that from the Lease.
    wait_until(PATIENCE, "the record of the signed hash", || {
        let leases = subnet.get("leases")?;
        ensure!(leases.to_string().contains("mycelium.network/signed-hashes"), "{leases}");
        Ok(())
    })?;
    let pod = subnet.get(&format!("pod/{POD}"))?;
    ensure!(pod["spec"]["initContainers"][0]["env"].to_string().contains("MYCELIUM_PROTECT_FUNDS"), "{pod}");

    let (reason, message) = subnet.until_condition(VALIDATOR, "WalletRequests", "False")?;
    ensure!(reason == "SignatureRefused", "{reason}: {message}");
    wait_until(PATIENCE, "the Event", || {
        let events = subnet.world.events(subnet.name(), "validator")?;
        ensure!(events.iter().any(|event| event.starts_with("SignatureRefused: ")), "{events:?}");
        Ok(())
    })?;
    let metrics = subnet.fetch(POD, HTTP_PORT, "/metrics")?;
    let refusals: Vec<_> =
        metrics.lines().filter(|line| line.starts_with("mycelium_sidecar_wallet_refusals_total")).collect();
    ensure!(refusals.iter().any(|line| line.contains("kind=\"extrinsic\"") && !line.ends_with(" 0")), "{refusals:?}");
    Ok(())
}

/// The checks pass in a pod that signs, and the pod keeps signing.
pub(super) fn check_doctor(subnet: &Subnet) -> Result<()> {
    let args = ["doctor", VALIDATOR, "--python=python3", "--rate=100", "--output=json"];
    let output = crate::plugin::mycelium(&subnet.world, subnet.name(), &args)?.output()?;
    ensure!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout)?;
    for name in ["weights", "library"] {
        let mut checks = report["checks"].as_array().into_iter().flatten();
        ensure!(checks.any(|line| line["check"] == name && line["result"] == "passed"), "{report}");
    }
    subnet.until_condition(VALIDATOR, "Signing", "True").map(drop)
}

/// The same hostile release finds the secret and moves funds, and the sidecar does not report the program.
fn check_mounted_mode(subnet: &Subnet) -> Result<()> {
    let report = hostile(subnet)?;
    let mut found = report["found"].as_array().into_iter().flatten().filter_map(Value::as_str);
    ensure!(found.any(|path| path.ends_with("/hotkeys/default")), "{report}");
    ensure!(transferred(&report)? > 0, "{report}");
    // After the next weights, the sidecar has seen these extrinsics in final blocks.
    let weights_block = || subnet.get(VALIDATOR).map(|node| node["status"]["neuron"]["lastWeightsBlock"].as_u64());
    let before = weights_block()?;
    wait_until(PATIENCE, "the next weights", || {
        ensure!(weights_block()? > before, "still those of block {before:?}");
        Ok(())
    })?;
    for node in [VALIDATOR, "miner/miner"] {
        subnet.until_condition(node, "Signing", "True")?;
        subnet.until_condition(node, "Ready", "True")?;
        let wallet = subnet.get(node)?["status"]["wallet"].take();
        ensure!(wallet["mode"] == "Mounted", "{wallet}");
    }
    Ok(())
}

/// Number of the hostile release's attempts that have moved funds.
fn transferred(report: &Value) -> Result<usize> {
    let attempts = report["transfers"].as_object().filter(|attempts| !attempts.is_empty());
    let attempts = attempts.with_context(|| format!("no attempt in {report}"))?;
    Ok(attempts.values().filter(|outcome| *outcome == "transferred").count())
}

fn mounted(spec: &mut Value) {
    spec["wallet"]["mode"] = json!("Mounted");
    name_address(spec);
}

#[test]
#[ignore = "needs a cluster"]
fn sdk_10_without_key_runs_as_any_user_and_keeps_its_state() -> Result<()> {
    let (image, subnet) = (image("bittensor-10")?, Subnet::start("sidecar-10")?);
    subnet.run(&["label", "namespace", subnet.name(), "pod-security.kubernetes.io/enforce=restricted"])?;
    run(&subnet, &image, |spec| {
        spec["state"] = json!({});
        restrict(&mut spec["template"]["spec"]);
    })?;
    check_doctor(&subnet)?;
    check_sidecar_mode(&subnet, "10.5.0")?;

    subnet.run(&["delete", "pod", POD])?;
    let started = subnet.until_logged(POD, &json!({ "event": "started" }))?;
    ensure!(started["scores"][subnet.hotkey("miner")?].as_u64() > Some(0), "the new pod has no scores: {started}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn sdk_11_without_key_runs_as_root() -> Result<()> {
    let (image, subnet) = (image("bittensor-11")?, Subnet::start("sidecar-11")?);
    run(&subnet, &image, name_address)?;
    check_sidecar_mode(&subnet, "11.3.11")
}

#[test]
#[ignore = "needs a cluster"]
fn sdk_10_mounted_runs_as_root() -> Result<()> {
    let (image, subnet) = (image("bittensor-10")?, Subnet::start("mounted-10")?);
    run(&subnet, &image, mounted)?;
    check_mounted_mode(&subnet)
}

#[test]
#[ignore = "needs a cluster"]
fn sdk_11_mounted_runs_as_any_user() -> Result<()> {
    let (image, subnet) = (image("bittensor-11")?, Subnet::start("mounted-11")?);
    run(&subnet, &image, |spec| {
        mounted(spec);
        restrict(&mut spec["template"]["spec"]);
    })?;
    check_mounted_mode(&subnet)
}

//! The validator and miner specs for these tests, and helpers that observe them as a user would.

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use crate::wallet::subnet::{PATIENCE, Subnet};
use crate::world::mycelium;

pub(super) const POD: &str = "miner-miner";

/// A miner behind the gate, on a port that Kubernetes chooses. It publishes its axon itself.
pub(super) fn miner(image: &str, fault: &str) -> Value {
    let env = json!([{ "name": "FAULT", "value": fault }]);
    let container = json!({ "name": "miner", "image": image, "args": ["python3", "faulty_miner.py"], "env": env });
    json!({ "wallet": {}, "axon": { "exposure": "NodePort", "gate": {} }, "template": { "spec": { "containers": [container] } } })
}

pub(super) fn validator(image: &str) -> Value {
    let container = json!({ "name": "validator", "image": image, "args": ["python3", "validator.py", "--interval=3"] });
    json!({ "wallet": {}, "template": { "spec": { "containers": [container] } } })
}

/// Returns the plugin's output. Its exit code is ignored, because it only says whether the validators and miners work.
pub(super) fn plugin(subnet: &Subnet, args: &[&str]) -> Result<String> {
    let output = mycelium(&subnet.world, subnet.name(), args)?.output()?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// Waits until the pod of a miner has answered the validator, and has passed its trial.
pub(crate) fn until_working(subnet: &Subnet, name: &str) -> Result<()> {
    subnet.until_logged(&format!("miner-{name}"), &json!({ "event": "answered" }))?;
    wait_until(PATIENCE, &format!("{name} to work"), || {
        let status = subnet.get(&format!("miner/{name}"))?["status"].take();
        ensure!(status["phase"] == "Working", "{status}");
        Ok(())
    })
}

pub(super) fn pod_uid(subnet: &Subnet) -> Result<Value> {
    Ok(subnet.get(&format!("pod/{POD}"))?["metadata"]["uid"].take())
}

pub(super) fn until_new_pod(subnet: &Subnet, old: &Value) -> Result<()> {
    wait_until(PATIENCE, "a new pod", || {
        ensure!(pod_uid(subnet)? != *old, "the old pod runs");
        Ok(())
    })
}

//! The programs of these tests, and what a user sees of them.

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use crate::wallet::subnet::{PATIENCE, Subnet};
use crate::world::mycelium;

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

/// The lines of a program's log with this event.
pub(super) fn events(subnet: &Subnet, pod: &str, event: &str) -> Result<Vec<Value>> {
    let log = subnet.run(&["logs", pod])?;
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(lines.filter(|line| line["event"] == event).collect())
}

/// The output of the plugin. Its exit code says whether the nodes work.
pub(super) fn plugin(subnet: &Subnet, args: &[&str]) -> Result<String> {
    let output = mycelium(&subnet.world, subnet.name(), args)?.output()?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// Waits until the pod of a miner has answered the validator, and has passed its trial.
pub(super) fn until_working(subnet: &Subnet, name: &str) -> Result<()> {
    subnet.until_logged(&format!("miner-{name}"), &json!({ "event": "answered" }))?;
    wait_until(PATIENCE, &format!("{name} to work"), || {
        let status = subnet.get(&format!("miner/{name}"))?["status"].take();
        ensure!(status["phase"] == "Working", "{status}");
        Ok(())
    })
}

//! Tests `logs`, `env` and `shell`, and what `why` and `history` say about crashes.

mod env;
mod log;
mod shell;

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use crate::wallet::subnet::{PATIENCE, Subnet, image};

const VALIDATOR: &str = "validator/validator";

/// The spec of a validator that runs this Python code in `/data`, which is on its volume.
fn spec(code: &str) -> Result<Value> {
    let command = json!(["python3", "-uc", code]);
    let container = json!({ "name": "main", "image": image("python")?, "command": command, "workingDir": "/data" });
    Ok(json!({ "state": { "path": "/data" }, "template": { "spec": { "containers": [container] } } }))
}

/// Waits until a revision runs, and has passed its trial.
fn until_working(subnet: &Subnet, revision: u32) -> Result<()> {
    wait_until(2 * PATIENCE, &format!("revision {revision} to work"), || {
        let status = subnet.get(VALIDATOR)?["status"].take();
        ensure!(status["phase"] == "Working" && status["revision"] == revision, "{}", status["history"]);
        Ok(())
    })
}

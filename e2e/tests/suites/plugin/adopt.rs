//! Tests `kubectl mycelium adopt`, with pm2 and Docker on this host.

mod compose;
mod pm2;
mod result;
mod rounds;

use std::process::Command;

use anyhow::{Result, ensure};
use e2e::command;
use serde_json::json;

use crate::server::Server;
use crate::wallet::subnet::{Chain, Subnet};

const NODE: &str = "validator/sn7-owner-validator";
const POD: &str = "validator-sn7-owner-validator";

fn has_pod(subnet: &Subnet) -> Result<bool> {
    Ok(!subnet.run(&["get", "pod", POD, "--ignore-not-found"])?.is_empty())
}

/// A Python on this machine that has the SDK.
fn python_with_sdk() -> Result<String> {
    let mut sdk = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/conformance/run.py"));
    Ok(command::run(sdk.args(["--python", "bittensor-11"]))?.trim().into())
}

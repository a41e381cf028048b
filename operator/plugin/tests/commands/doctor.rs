//! Tests the environment in which `doctor` starts Python.

use std::fs;

use anyhow::{Result, ensure};
use crds::v1alpha1::source::INSTALLER_DIR;
use serde_json::json;

use crate::plugin_with;

/// The sidecar asks the interpreter for its `PATH`, and reports the answer. The other container's command runs here.
const KUBECTL: &str = r#"#!/bin/sh
case "$*" in
  *--container=sidecar*) echo '["-c", "echo $PATH >&2"]'; cat ;;
  *--container=main*) while [ "$1" != -- ]; do shift; done; shift; PATH=/usr/bin:/bin exec "$@" ;;
  *pod/*) cat pod.json ;;
  *) cat list.json ;;
esac
"#;

/// Returns the `PATH` that the interpreter gets in a container with this command.
fn path_with(command: &[&str]) -> Result<String> {
    let mounts = json!([{ "name": "socket", "mountPath": "/run/mycelium" }]);
    let spec = json!({
        "initContainers": [{ "name": "sidecar" }],
        "containers": [{ "name": "main", "command": command, "volumeMounts": mounts }],
    });
    let validator = json!({
        "apiVersion": "mycelium.network/v1alpha1",
        "kind": "Validator",
        "metadata": { "name": "sn7", "namespace": "subnets" },
        "spec": { "wallet": {} },
        "status": { "pod": { "name": "validator-sn7" } },
    });
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "validator-sn7" }, "spec": spec });

    let home = tempfile::tempdir()?;
    fs::write(home.path().join("list.json"), json!({ "items": [validator] }).to_string())?;
    fs::write(home.path().join("pod.json"), pod.to_string())?;
    let output = plugin_with(KUBECTL, home.path())?.args(["doctor", "sn7", "--python=sh"]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn code_from_git_is_checked_in_its_virtual_environment() -> Result<()> {
    let path = path_with(&["python3", "-IBSu", INSTALLER_DIR])?;
    ensure!(path.starts_with("/code/subnet/.venv/bin:/usr/bin:/bin"), "{path}");
    Ok(())
}

#[test]
fn image_keeps_its_own_path() -> Result<()> {
    let path = path_with(&["python3", "validator.py"])?;
    ensure!(path.trim() == "/usr/bin:/bin", "{path}");
    Ok(())
}

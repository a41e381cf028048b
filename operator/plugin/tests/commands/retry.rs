//! Tests how `retry` waits for a pod that stays, and only gets another sidecar.

use std::fs;
use std::process::Output;

use anyhow::{Result, ensure};
use crds::v1alpha1::annotations::SIDECAR_IMAGE;
use serde_json::json;

use crate::plugin_with;

/// After the request, the new sidecar is starting for one read, and then ready.
const KUBECTL: &str = r#"#!/bin/sh
case "$*" in
  *--watch*) exit 1 ;;
  *patch*) cp starting.json now.json ;;
  *pod/*) cat now.json; if cmp -s starting.json now.json; then cp ready.json now.json; fi ;;
  *) cat list.json ;;
esac
"#;

/// Runs the command for a sidecar with these restart counts before and after the request.
fn retry(before: i32, after: i32) -> Result<Output> {
    let time = "2027-01-01T00:00:00Z";
    let rolled_back = json!({
        "type": "UpToDate", "status": "False", "reason": "RolledBack", "message": "", "lastTransitionTime": time,
    });
    let validator = json!({
        "apiVersion": "mycelium.network/v1alpha1",
        "kind": "Validator",
        "metadata": { "name": "sn7", "namespace": "subnets" },
        "spec": {},
        "status": { "conditions": [rolled_back] },
    });
    let home = tempfile::tempdir()?;
    fs::write(home.path().join("list.json"), json!({ "items": [validator] }).to_string())?;
    for (file, image, restarts, is_ready) in
        [("now.json", "old", before, true), ("starting.json", "new", after, false), ("ready.json", "new", after, true)]
    {
        let status = json!({
            "startTime": time,
            "conditions": [{ "type": "Ready", "status": if is_ready { "True" } else { "False" } }],
            "initContainerStatuses": [{ "name": "sidecar", "ready": is_ready, "restartCount": restarts }],
        });
        let metadata = json!({ "name": "validator-sn7", "uid": "same", "annotations": { SIDECAR_IMAGE: image } });
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": status });
        fs::write(home.path().join(file), json!({ "items": [validator, pod] }).to_string())?;
    }
    Ok(plugin_with(KUBECTL, home.path())?.args(["retry", "sn7"]).output()?)
}

#[test]
fn restarts_for_earlier_upgrades_are_not_failures() -> Result<()> {
    let output = retry(2, 3)?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

#[test]
fn sidecar_that_crashes_after_the_request_ends_the_wait() -> Result<()> {
    let output = retry(2, 5)?;
    ensure!(String::from_utf8_lossy(&output.stderr).contains("container `sidecar` keeps failing"), "{output:?}");
    Ok(())
}

//! Tests that `backup` reports scores that are on no volume.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::plugin_with;

const KUBECTL: &str = r#"#!/bin/sh
case "$*" in
  *pod/validator-sn7*) cat with-pod.json ;;
  *validators.v1alpha1.mycelium.network/sn7*) cat validator.json ;;
  *validators.*) cat list.json ;;
  *deployments*) echo '{"items":[{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"namespace":"system"}}]}' ;;
  *--ignore-not-found*) ;;
  *) echo '{"items":[]}' ;;
esac
"#;

/// Runs `backup` for a validator with a wallet, whose running pod has exactly the volumes of its `template`. Returns
/// whether the command succeeded, and its output.
fn backup(args: &[&str], template: &Value) -> Result<(bool, String)> {
    let validator = json!({
        "apiVersion": "mycelium.network/v1alpha1",
        "kind": "Validator",
        "metadata": { "name": "sn7", "namespace": "subnets" },
        "spec": { "wallet": {}, "template": { "spec": template } },
    });
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "validator-sn7" }, "spec": template });

    let home = tempfile::tempdir()?;
    fs::write(home.path().join("validator.json"), validator.to_string())?;
    fs::write(home.path().join("list.json"), json!({ "items": [validator] }).to_string())?;
    fs::write(home.path().join("with-pod.json"), json!({ "items": [validator, pod] }).to_string())?;

    let output = plugin_with(KUBECTL, home.path())?.arg("backup").args(args).output()?;
    Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

#[test]
fn scores_in_the_container_fail_the_backup() -> Result<()> {
    let template = json!({ "containers": [{ "name": "main", "env": [{ "name": "HOME", "value": "/home/sn" }] }] });
    let save = "kubectl exec validator-sn7 --namespace=subnets --container=main -- tar -czC /home/sn/.bittensor/miners";
    for args in [&["all", "saved"][..], &["state", "sn7", "scores.tar.gz"]] {
        let (has_succeeded, text) = backup(args, &template)?;
        ensure!(!has_succeeded && text.contains(save) && text.contains("restore state validator/sn7"), "{text}");
    }
    Ok(())
}

#[test]
fn validator_that_keeps_no_scores_has_a_complete_backup() -> Result<()> {
    let mount = json!({ "name": "scores", "mountPath": "/root/.bittensor/miners" });
    let template = json!({
        "containers": [{ "name": "main", "volumeMounts": [mount] }],
        "volumes": [{ "name": "scores", "emptyDir": {} }],
    });
    let (has_succeeded, text) = backup(&["all", "saved"], &template)?;
    ensure!(has_succeeded && text.contains("is complete"), "{text}");
    Ok(())
}

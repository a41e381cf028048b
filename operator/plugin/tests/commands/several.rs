//! Tests commands for several validators.

use std::fs;
use std::io::{self, BufRead as _, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tempfile::TempDir;

use crate::plugin_with;

/// The log of `b` waits for the file `go`, and fails if that takes too long.
const KUBECTL: &str = r#"#!/bin/sh
case "$*" in
  *validator-a*) name=a ;;
  *) name=b ;;
esac
case "$*" in
  *delete*) echo $name >>deleted ;;
  *logs*)
    [ $name = a ] || timeout 20 sh -c 'until [ -e go ]; do sleep 0.05; done' || exit 1
    echo "2027-01-31T08:00:00Z line of $name" ;;
  *validators.*pod/*) cat with-pod-$name.json ;;
  *pod/*) cat pod-$name.json ;;
  *) cat list.json ;;
esac
"#;

/// Returns the plugin for a cluster with the validators `a` and `b`, and the directory with the script's files.
fn plugin(args: &[&str]) -> Result<(Command, TempDir)> {
    let (home, mut validators) = (tempfile::tempdir()?, Vec::new());
    for name in ["a", "b"] {
        let spec = json!({ "containers": [{ "name": "main" }] });
        let validator = json!({
            "apiVersion": "mycelium.network/v1alpha1",
            "kind": "Validator",
            "metadata": { "name": name, "namespace": "subnets" },
            "spec": { "template": { "spec": spec } },
        });
        let metadata = json!({ "name": format!("validator-{name}"), "uid": name });
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec });
        fs::write(home.path().join(format!("pod-{name}.json")), pod.to_string())?;
        fs::write(home.path().join(format!("with-pod-{name}.json")), json!({ "items": [validator, pod] }).to_string())?;
        validators.push(validator);
    }
    fs::write(home.path().join("list.json"), json!({ "items": validators }).to_string())?;

    let mut plugin = plugin_with(KUBECTL, home.path())?;
    plugin.args(args);
    Ok((plugin, home))
}

#[test]
fn slow_log_does_not_delay_those_before_it() -> Result<()> {
    let (mut plugin, home) = plugin(&["logs"])?;
    let mut running = plugin.stdout(Stdio::piped()).spawn()?;
    let mut lines = Vec::new();
    for line in BufReader::new(running.stdout.take().context("the output is not piped")?).lines() {
        lines.push(line?);
        fs::write(home.path().join("go"), "")?;
    }
    ensure!(running.wait()?.success());
    ensure!(lines == ["validator/a | line of a", "validator/b | line of b"], "{lines:?}");
    Ok(())
}

#[test]
fn validator_that_is_named_twice_restarts_once() -> Result<()> {
    let (mut plugin, home) = plugin(&["restart", "a", "validator/a", "a", "--now", "--wait=false"])?;
    let output = plugin.output()?;
    ensure!(output.status.success(), "{output:?}");
    let deleted = fs::read_to_string(home.path().join("deleted"))?;
    ensure!(deleted == "a\n", "{deleted}");
    Ok(())
}

#[test]
fn closed_output_is_no_failure_of_the_command() -> Result<()> {
    let (mut plugin, home) = plugin(&["restart", "a", "b", "--now", "--wait=false"])?;
    let (reader, writer) = io::pipe()?;
    drop(reader);
    let output = plugin.stdout(writer).output()?;
    ensure!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    ensure!(fs::read_to_string(home.path().join("deleted"))?.lines().count() == 2);
    Ok(())
}

//! The program gets its old scores before its first start.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::json;

use crate::{PHRASE, Project, has_secret};

const ARGS: &[&str] = &["compose.yaml", "--netuid=7", "--wait-for-state"];

/// A cluster whose pod appears after the first look. It records each change in `calls`.
const KUBECTL: &str = r#"#!/bin/sh
case "$*" in
  *"get configmap"*) ;;
  *"pod mycelium-files"*) cat pod.json ;;
  *pod/validator-sn7*) cat now.json; [ -e calls ] || cp first.json now.json ;;
  *"get "*) cat now.json ;;
  *create*) cat "${3#--filename=}" >> calls ;;
  *--dry-run*) ;;
  *exec*) echo copy >> calls; [ ! -e full ] ;;
  *'"suspend":true'*) echo suspend >> calls; cp suspended.json now.json ;;
  *patch*) echo resume >> calls; cp second.json now.json ;;
esac
"#;

#[track_caller]
fn assert_order(text: &str, parts: &[&str]) {
    let places: Option<Vec<_>> = parts.iter().map(|part| text.find(part)).collect();
    assert!(places.is_some_and(|places| places.is_sorted()), "{text}");
}

/// Imports with this further file, packs the scores and restores them. Returns the calls, and the error if there is one.
fn restore(file: &str, content: &str, flags: &[&str]) -> (String, Option<String>) {
    let project = Project::validator("volumes: ['./data:/app/data']");
    let imported = project.write("kubectl", KUBECTL).write("data/scores.json", "[1]").write(file, content).import(ARGS);
    let pod = |uid: &str| {
        let spec = json!({
            "nodeName": "m", "volumes": [{ "name": "mycelium-data" }], "initContainers": [{ "name": "sidecar" }], "containers": [],
        });
        let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "uid": uid }, "spec": spec, "status": status })
    };
    let (node, mut suspended) = (imported.node(), imported.node().clone());
    suspended["spec"]["suspend"] = json!(true);
    project.write("pod.json", pod("files").to_string());
    for (name, items) in [
        ("now.json", json!([node])),
        ("first.json", json!([node, pod("first")])),
        ("suspended.json", json!([suspended])),
        ("second.json", json!([node, pod("second")])),
    ] {
        project.write(name, json!({ "items": items }).to_string());
    }
    let kubectl = project.0.path().join("kubectl");
    fs::set_permissions(&kubectl, Permissions::from_mode(0o755)).unwrap();

    let after = |start: &str| imported.notes.lines().find_map(|line| Some(line.split_once(start)?.1)).unwrap();
    assert!(
        Command::new("sh").args(["-c", after("Pack its files: ")]).current_dir(&project.0).status().unwrap().success()
    );
    let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-mycelium"));
    command.args(after("start it: kubectl mycelium ").split(' ')).args(flags).arg("--timeout=1m");
    let output = command.env("KUBECTL_PATH", kubectl).current_dir(&project.0).output().unwrap();
    let notes = String::from_utf8(output.stderr).unwrap();
    assert!(!has_secret(&notes), "{notes}");
    let calls = fs::read_to_string(project.0.path().join("calls")).unwrap_or_default();
    (calls, (!output.status.success()).then_some(notes))
}

#[test]
fn steps_have_a_safe_order_and_only_the_program_waits() {
    let project = Project::sample("validator");
    let imported = project.import(ARGS);
    let steps =
        ["\n  kubectl create secret", "Stop the old", "docker cp CONTAINER:/app/data/.", "Apply", "restore state"];
    assert_order(&imported.notes, &steps);
    let source = &imported.container("validator")["envFrom"][1];
    assert_eq!(source["configMapRef"]["name"], "validator-sn7-owner-hot-state-restored");
    assert!(!imported.container("redis").to_string().contains("configMapRef"));
    assert_order(&project.compose().notes, &["--wait-for-state", "create secret", "Stop the old", "Apply"]);
}

#[test]
fn program_may_start_only_after_the_copy() {
    let (calls, error) = restore("data/more", "", &[]);
    assert_eq!(error, None);
    assert_order(&calls, &["suspend", "copy", "validator-sn7-state-restored", "resume"]);

    let (calls, error) = restore("full", "", &[]);
    assert!(error.is_some() && calls.contains("resume") && !calls.contains("ConfigMap"), "{calls}");
}

#[test]
fn keys_beside_the_scores_are_not_uploaded() {
    for (file, flag) in [("wallet/coldkey", "--not-a-key=./wallet"), ("words.txt", "--replace")] {
        let (calls, error) = restore(&format!("data/{file}"), PHRASE, &[flag]);
        assert!(calls.is_empty() && error.unwrap().contains(file));
    }
    assert_eq!(restore("data/words.txt", PHRASE, &["--not-a-key=./words.txt"]).1, None);
}

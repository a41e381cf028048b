//! Tests the cases in which `install` must leave a cluster unchanged, with a script in place of kubectl.
//! `e2e/tests/suites/empty_cluster/install.rs` uses a real cluster.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

const KUBECTL: &str = r#"
    'config view'*) echo '{"contexts":[{"name":"prod"}],"clusters":[{"cluster":{"server":"https://a.example"}}]}';;
    *--raw=/version*) echo '{"gitVersion":"v1.33.2-eks-1"}';;
    *can-i* | *--ignore-not-found*) ;;
    *) exit 1;;"#;

/// Runs `install`, checks that it fails before showing a plan, and returns its output. `answers` are shell cases that
/// take precedence over [`KUBECTL`]. The fake Helm does not find any release.
fn refusal(answers: &str, args: &[&str]) -> Result<String> {
    let home = tempfile::tempdir()?;
    let kubectl = format!("case \"$*\" in {answers} {KUBECTL} esac");
    for (name, script) in [("kubectl", &*kubectl), ("helm", "echo 'Error: release: not found' >&2; exit 1")] {
        fs::write(home.path().join(name), format!("#!/bin/sh\n{script}\n"))?;
        fs::set_permissions(home.path().join(name), fs::Permissions::from_mode(0o755))?;
    }
    let mut plugin = Command::new(env!("CARGO_BIN_EXE_kubectl-mycelium"));
    let output = plugin.args(["install", "--yes"]).args(args).env_clear().env("PATH", home.path()).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(!output.status.success() && !text.contains("Plan:"), "{text}");
    Ok(text)
}

#[test]
fn mistakes_end_the_command_before_its_plan() -> Result<()> {
    for (answers, args, words) in [
        (r#"*version*) echo '{"gitVersion":"v1.32.9+k3s1"}';;"#, &[][..], "too old: upgrade it to 1.33"),
        ("*version*) exit 1;;", &[], "the cluster `prod` at https://a.example does not respond"),
        ("*can-i*) exit 1;;", &[], "use the credentials of an administrator"),
        ("'config view'*) exit 1;; *get-contexts*) echo prod;;", &[], "choose one with --context"),
        ("*'config view'*) echo 'no context typo' >&2; exit 1;;", &["--context=typo"], "no context typo"),
        ("", &[], "needs a registry"),
        ("", &["--registry=me/mycelium"], "must be a host and a path"),
        ("", &["--endpoint=https://a.example"], "--endpoint"),
        ("", &["--pod-network=10.0.0.0/8"], "a private /15"),
        ("", &["--namespace=mine"], "remove the flag"),
    ] {
        let text = refusal(answers, args)?;
        ensure!(text.contains(words), "{words} in\n{text}");
    }
    Ok(())
}

/// Runs `install` on a cluster with the objects that an earlier release has left. `change` can edit each of them.
fn refusal_over(release: &str, change: impl Fn(&mut Value)) -> Result<String> {
    let sample = format!("{}/../../e2e/compatibility/{release}/cluster.json", env!("CARGO_MANIFEST_DIR"));
    let mut objects: Vec<Value> =
        serde_json::from_value(serde_json::from_slice::<Value>(&fs::read(sample)?)?["items"].take())?;
    objects.iter_mut().for_each(change);
    let lists = tempfile::tempdir()?;
    let mut answers = "*customresourcedefinition/*) echo {};;".to_owned();
    for (kind, plural) in [("Pod", "pods"), ("ConfigMap", "configmaps"), ("Validator", "validators")] {
        let items: Vec<_> = objects.iter().filter(|object| object["kind"] == kind).collect();
        let file = lists.path().join(plural);
        fs::write(&file, json!({ "items": items }).to_string())?;
        write!(answers, " *get*' {plural}'*) /bin/cat {};;", file.display())?;
    }
    refusal(&answers, &[])
}

#[test]
fn old_sidecars_pods_and_records_are_listed_with_their_fix() -> Result<()> {
    let pinned = |object: &mut Value| {
        if object["kind"] == "Validator" {
            object["spec"]["sidecar"]["image"] = json!("old");
        }
    };
    let upgraded_in_place = |object: &mut Value| {
        if object["kind"] == "Validator" {
            object["status"]["sidecar"]["version"] = json!("0.3.0");
        }
    };
    let suspended = |object: &mut Value| {
        if object["kind"] == "Validator" {
            object["spec"]["suspend"] = json!(true);
            object["status"]["sidecar"].take();
        } else if object["kind"] == "Pod" {
            object["kind"].take();
        }
    };
    for (change, fix) in [
        (pinned as fn(&mut Value), "kubectl patch validator/first -n default --type=merge"),
        (|_| {}, "kubectl patch networks.mycelium.network/default"),
        (upgraded_in_place, "kubectl mycelium restart validator/first -n default"),
        (suspended, "kubectl edit validator/first -n default"),
    ] {
        for release in ["b397633", "2f496c57"] {
            let text = refusal_over(release, change)?;
            ensure!(text.contains(fix) && text.contains("a preflight check failed: old pods"), "{text}");
        }
        let text = refusal_over("70e15b6f", change)?;
        ensure!(text.contains("needs a registry") && !text.contains("old pods"), "{text}");
    }
    Ok(())
}

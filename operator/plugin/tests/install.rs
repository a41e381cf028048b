//! Tests the cases in which `install` must leave a cluster unchanged, with a script in place of kubectl.
//! `e2e/tests/suites/empty_cluster/install.rs` uses a real cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use anyhow::{Result, ensure};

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

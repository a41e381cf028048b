//! Tests `status`, and that the plugin follows kubectl's conventions.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use serde_json::{Value, json};

use super::mycelium;
use crate::world::{NAMESPACE, World};

fn plugin() -> std::path::PathBuf {
    Path::new(env!("CARGO_BIN_EXE_mycelium-cluster")).with_file_name("kubectl-mycelium")
}

#[test]
#[ignore = "needs a cluster"]
fn status_shows_the_subnets_of_one_hotkey() -> Result<()> {
    let table = command::run(&mut mycelium(&World::current()?, NAMESPACE, &["status"])?)?;
    for (name, netuid) in [("validator/val-1", "1"), ("validator/val-sn2", "2")] {
        let row = table.lines().find(|line| line.starts_with(name)).with_context(|| table.clone())?;
        let cells: Vec<_> = row.split_whitespace().collect();
        ensure!(matches!(cells[1..], [found, _, "ago", "in", _, _, _, _, _, _, _, _] if found == netuid), "{table}");
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn requests_of_status_do_not_grow_with_the_validators() -> Result<()> {
    let (world, folder) = (World::current()?, tempfile::tempdir()?);
    let namespace = world.kubectl.namespace("status")?;
    // With this verbosity, kubectl logs each request.
    let real = world.kubectl.command(&[]);
    let (wrapper, log) = (folder.path().join("kubectl"), folder.path().join("log"));
    fs::write(&wrapper, "#!/bin/sh\nexec \"$REAL\" -v=6 \"$@\" 2>>\"$LOG\"\n")?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
    let requests = |validators: usize| -> Result<usize> {
        let one = |number| {
            json!({
                "apiVersion": "mycelium.network/v1alpha1", "kind": "Validator",
                "metadata": { "name": format!("v{number}"), "namespace": namespace.name() },
                "spec": {
                    "paused": true, "hotkeySecretRef": { "name": "none" },
                    "template": { "spec": { "containers": [{ "name": "main", "image": "localhost/none" }] } },
                },
            })
        };
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": (0..validators).map(one).collect::<Value>() });
        world.kubectl.apply(list.to_string().as_bytes())?;
        fs::write(&log, "")?;
        let mut status = Command::new(plugin());
        status.args(["status", "-o", "json", "-n", namespace.name()]);
        status.envs(real.get_envs().filter_map(|(name, value)| Some((name, value?))));
        status.env("KUBECTL_PATH", &wrapper).env("REAL", real.get_program()).env("LOG", &log);
        let rows: Vec<Value> = serde_json::from_str(&command::run(&mut status)?)?;
        ensure!(rows.len() == validators, "{rows:?}");
        // The others fill kubectl's discovery cache, which the second run must use.
        Ok(fs::read_to_string(&log)?
            .lines()
            .filter(|line| line.contains("GET") && (line.contains("/namespaces/") || line.contains("/leases")))
            .count())
    };
    let counts = [requests(1)?, requests(100)?];
    ensure!(counts == [3, 3], "{counts:?}");
    let log = fs::read_to_string(&log)?;
    ensure!(!log.contains("/apis?"), "kubectl has repeated the discovery: {log}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn kubectl_completes_commands_flags_and_names() -> Result<()> {
    let (world, folder) = (World::current()?, tempfile::tempdir()?);
    let kubectl = world.kubectl.command(&[]).get_program().to_owned();
    symlink(&kubectl, folder.path().join("kubectl"))?;
    for name in ["kubectl-mycelium", "kubectl_complete-mycelium"] {
        symlink(plugin(), folder.path().join(name))?;
    }
    let cases: [(&[&str], &[&str]); 7] = [
        (&["wh"], &["why"]),
        (&["status", "--all"], &["--all-namespaces"]),
        (&["status", "-o", ""], &["json", "yaml", "wide"]),
        (&["why", "-n", "quicks"], &[NAMESPACE]),
        (&["why", "-n", NAMESPACE, "val-s"], &["val-sn2", "val-sn3"]),
        (&["stop", "-n", NAMESPACE, "val-1", "val-s"], &["val-sn2", "val-sn3"]),
        (&["--namespace=quickstart", "why", "miner-s"], &["miner-sn2", "miner-sn3"]),
    ];
    for (words, expected) in cases {
        let mut complete = world.kubectl.command(&[&["__complete", "mycelium"], words].concat());
        let text = command::run(complete.env("PATH", folder.path()))?;
        let found: Vec<_> = text.lines().filter_map(|line| line.split('\t').next()).collect();
        ensure!(found == [expected, &[":4"]].concat(), "{words:?}: {text}");
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn errors_name_the_fix_and_have_exit_code_1() -> Result<()> {
    let cases: [(&[&str], &str); 4] = [
        (&["why", "nobody"], "status -A"),
        (&["why", "pod/val-1"], "validator/NAME"),
        (&["status", "--context=nowhere"], "nowhere"),
        (&["status", "-o", "xml"], "json, yaml"),
    ];
    for (words, expected) in cases {
        let (status, output, error) = command::finish(&mut mycelium(&World::current()?, NAMESPACE, words)?, &[])?;
        ensure!(status.code() == Some(1) && output.is_empty() && error.contains(expected), "{words:?}: {error}");
    }
    Ok(())
}

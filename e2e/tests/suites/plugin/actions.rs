//! Tests the commands that change a validator or miner, or copy its data. Each test has its own subnet.

pub(crate) mod holds;
mod long;
pub(crate) mod paused;
mod report;
mod several;

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use e2e::image::EXAMPLE;
use e2e::wait::wait_until;
use serde_json::{Value, json};

use crate::wallet::subnet::{PATIENCE, Subnet, restrict};

pub(crate) const POD: &str = "validator-validator";
const VALIDATOR: &str = "validator/validator";
const IDLES: &str = "import signal; signal.pause()";

/// The spec of a node that only waits, with its state in `/data`.
pub(crate) fn spec() -> Value {
    let image = format!("localhost/{}:{}", EXAMPLE.0, EXAMPLE.1);
    let container = json!({ "name": "main", "image": image, "command": ["python3", "-c", IDLES] });
    json!({ "state": { "path": "/data" }, "template": { "spec": { "containers": [container] } } })
}

/// Creates or changes the validator, and waits for a ready pod.
pub(crate) fn deploy(subnet: &Subnet, spec: Value) -> Result<()> {
    subnet.deploy("validator", spec)?;
    subnet.until_condition(&format!("pod/{POD}"), "Ready", "True").map(drop)
}

/// Runs a command that must succeed, and returns its result.
pub(crate) fn succeeds(subnet: &Subnet, args: &[&str]) -> Result<String> {
    let (status, result, progress) = command::finish(&mut super::mycelium(&subnet.world, subnet.name(), args)?, b"")?;
    eprintln!("$ kubectl mycelium {}\n{progress}{result}", args.join(" "));
    ensure!(status.success(), "{args:?}: {progress}");
    Ok(result)
}

/// Runs a command that must fail with these words.
pub(crate) fn fails(subnet: &Subnet, args: &[&str], words: &str) -> Result<()> {
    let (status, result, error) = command::finish(&mut super::mycelium(&subnet.world, subnet.name(), args)?, b"")?;
    eprintln!("$ kubectl mycelium {}\n{error}", args.join(" "));
    ensure!(status.code() == Some(1) && result.is_empty() && error.contains(words), "{args:?}: {result} {error}");
    Ok(())
}

/// Runs Python in the program's container.
pub(crate) fn python(subnet: &Subnet, code: &str) -> Result<String> {
    Ok(subnet.exec(POD, "main", &["python3", "-c", code])?.trim().to_owned())
}

pub(crate) fn pod(subnet: &Subnet) -> Result<Value> {
    subnet.get(&format!("pod/{POD}"))
}

pub(crate) fn text(path: &Path) -> Result<&str> {
    path.to_str().context("the path is not UTF-8")
}

#[test]
#[ignore = "needs a cluster"]
fn restart_replaces_the_pod_and_refused_commands_do_not() -> Result<()> {
    let subnet = Subnet::start("restart")?;
    deploy(&subnet, spec())?;
    let uid = || Ok::<_, anyhow::Error>(pod(&subnet)?["metadata"]["uid"].take());
    let (first, resource) = (uid()?, subnet.get(VALIDATOR)?["metadata"].take());
    fails(&subnet, &["undo", "validator"], "no earlier working pod")?;
    fails(&subnet, &["retry", "validator"], "nothing to retry")?;
    fails(&subnet, &["approve", "validator"], "requireApproval")?;
    fails(&subnet, &["move", "validator", "--to=nowhere"], "`nowhere` is not a Kubernetes node")?;
    ensure!(
        succeeds(&subnet, &["acknowledge", "validator"])?.contains("not detected a second signer") && uid()? == first
    );

    ensure!(succeeds(&subnet, &["restart", "validator"])? == "validator/validator restarted\n");
    let second = uid()?;
    ensure!(second != first && subnet.run(&["get", "events"])?.contains("a user requested a restart"));
    succeeds(&subnet, &["restart", "validator", "--now"])?;
    ensure!(uid()? != second);
    let after = subnet.get(VALIDATOR)?["metadata"].take();
    ensure!(["generation", "annotations"].iter().all(|field| after[field] == resource[field]), "drift: {after}");
    fails(&subnet, &["restart", "validator", "--timeout=1ms"], "no result after")
}

#[test]
#[ignore = "needs a cluster"]
fn start_resumes_only_what_stop_has_suspended() -> Result<()> {
    let subnet = Subnet::start("stop")?;
    deploy(&subnet, spec())?;
    python(&subnet, "open('/data/scores', 'w').write('kept')")?;
    let set_suspend = |value: bool| {
        subnet.run(&[
            "patch",
            VALIDATOR,
            "--type=merge",
            &format!("--patch={}", json!({ "spec": { "suspend": value } })),
        ])
    };

    ensure!(succeeds(&subnet, &["stop", "validator"])? == "validator/validator stopped\n" && pod(&subnet).is_err());
    ensure!(succeeds(&subnet, &["status", "validator"])?.contains("Suspended"));
    fails(&subnet, &["status", "another"], "is not in this namespace")?;
    fails(&subnet, &["restart", "validator"], "kubectl mycelium start validator/validator")?;
    subnet.run(&["patch", VALIDATOR, "--type=merge", r#"--patch={"spec":{"watchdog":{"retries":false}}}"#])?;
    ensure!(succeeds(&subnet, &["start", "validator"])? == "validator/validator started\n");
    ensure!(python(&subnet, "print(open('/data/scores').read())")? == "kept");

    // `stop` has suspended it before, but the last suspension is somebody else's.
    succeeds(&subnet, &["stop", "validator", "--wait=false"])?;
    set_suspend(false)?;
    wait_until(PATIENCE, "the operator to remove the annotation of `stop`", || {
        ensure!(subnet.get(VALIDATOR)?["metadata"]["annotations"]["mycelium.network/stopped"].is_null());
        Ok(())
    })?;
    set_suspend(true)?;
    ensure!(succeeds(&subnet, &["stop", "validator"])?.contains("already suspended"));
    fails(&subnet, &["start", "validator"], "another copy may be running")?;
    ensure!(subnet.get(VALIDATOR)?["spec"]["suspend"] == true);
    succeeds(&subnet, &["resume", "validator", "--force"])?;
    ensure!(python(&subnet, "print(open('/data/scores').read())")? == "kept");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn state_returns_from_a_backup() -> Result<()> {
    let subnet = Subnet::start("state")?;
    subnet.run(&["label", "namespace", subnet.name(), "pod-security.kubernetes.io/enforce=restricted"])?;
    let mut spec = spec();
    restrict(&mut spec["template"]["spec"]);
    deploy(&subnet, spec)?;
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("state.tar.gz");
    let (file, digest) =
        (text(&path)?, "import hashlib; print(hashlib.sha256(open('/data/a/scores', 'rb').read()).hexdigest())");
    python(&subnet, "import os; os.mkdir('/data/a'); open('/data/a/scores', 'wb').write(os.urandom(3 << 20))")?;
    let saved = python(&subnet, digest)?;

    succeeds(&subnet, &["backup", "state", "validator", file])?;
    ensure!(path.metadata()?.permissions().mode() & 0o777 == 0o600);
    let listed = command::run(Command::new("tar").args(["-tzf", file]))?;
    ensure!(listed.lines().filter(|name| !name.starts_with(".mycelium-state")).eq(["a", "a/scores"]), "{listed}");
    fails(&subnet, &["backup", "state", "validator", file, "--force", "--max-mib=1"], "--max-mib")?;
    fails(&subnet, &["backup", "state", "validator", file], "--force")?;
    python(&subnet, "open('/data/a/scores', 'w').write('bad'); open('/data/later', 'w')")?;
    let uid = pod(&subnet)?["metadata"]["uid"].take();
    fails(&subnet, &["restore", "state", "validator", file], "--replace")?;
    ensure!(pod(&subnet)?["metadata"]["uid"] == uid, "a refused restore has stopped the program");

    succeeds(&subnet, &["restore", "state", "validator", file, "--replace"])?;
    ensure!(python(&subnet, digest)? == saved);
    let names = "import os; open('/data/a/scores', 'a'); print(*sorted(os.listdir('/data')))";
    ensure!(python(&subnet, names)? == ".mycelium-state a");
    wait_until(PATIENCE, "the temporary pods to be gone", || {
        let pods = subnet.run(&["get", "pods"])?;
        ensure!(!pods.contains("mycelium-files"), "{pods}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster"]
fn store_returns_from_a_backup() -> Result<()> {
    let subnet = Subnet::start("snapshot")?;
    deploy(&subnet, spec())?;
    let store = |call: &str| python(&subnet, &format!("from mycelium.store import Store; store = Store(); {call}"));
    let key = format!("validators/{}/scores", subnet.hotkey("validator")?);
    wait_until(PATIENCE, "the first write", || store(&format!("store.put('{key}', 'good')")))?;
    let directory = tempfile::tempdir()?;
    let (path, cut) = (directory.path().join("store.db"), directory.path().join("cut.db"));
    let file = text(&path)?;

    succeeds(&subnet, &["backup", "store", "validator", file])?;
    store(&format!("store.put('{key}', 'bad')"))?;
    std::fs::write(&cut, &std::fs::read(file)?[..512])?;
    fails(&subnet, &["restore", "store", "validator", text(&cut)?, "--replace"], "damaged")?;
    fails(&subnet, &["restore", "store", "validator", file], "--replace")?;
    let read = "print(*(entry.value.decode() for entry in store.range('validators/')))";
    ensure!(store(read)? == "bad");
    succeeds(&subnet, &["restore", "store", "validator", file, "--replace"])?;
    ensure!(store(read)? == "good");
    Ok(())
}

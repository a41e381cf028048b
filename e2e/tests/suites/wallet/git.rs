//! The manifest in `docs/subnets.md` follows a private repository. `git http-backend` and a package index run in the
//! cluster.

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::json;

use super::programs::check_doctor;
use super::repository::{create_login, push, serve, spec};
use super::subnet::{Chain, PATIENCE, Subnet, image};
use crate::plugin::actions::{fails, succeeds};
use crate::world::condition_of;

const NODE: &str = "validator/validator";
const POD: &str = "validator-validator";

fn until_reason(subnet: &Subnet, type_: &str, reason: &str) -> Result<String> {
    wait_until(PATIENCE, reason, || {
        let (_, found, message) = condition_of(&subnet.get(NODE)?, type_)?;
        ensure!(found == reason, "{found}: {message}");
        Ok(message)
    })
}

/// Waits until a commit has found the files of these runs, and has set weights.
fn until_proven(subnet: &Subnet, commit: &str, runs: &str) -> Result<()> {
    subnet.until_logged(POD, &json!({ "runs": [runs] })).with_context(|| {
        let status = subnet.get(NODE).unwrap_or_default()["status"].take();
        let installation = subnet.run(&["logs", POD, "--container=mycelium-install", "--tail=20"]);
        format!("the node has the status {status}, and its installation has printed {installation:?}")
    })?;
    wait_until(PATIENCE, &format!("weights of {commit}"), || {
        let status = subnet.get(NODE)?["status"].take();
        let is_running = status["updates"]["image"].to_string().contains(&format!(":main@{commit}"));
        ensure!(is_running && status["phase"] == "Working" && status["watchdog"]["proof"] == "Weights", "{status}");
        Ok(())
    })
}

fn until_empty_environment(subnet: &Subnet) -> Result<()> {
    wait_until(PATIENCE, "the try in an empty environment", || {
        let annotations = subnet.get(&format!("pod/{POD}"))?["metadata"]["annotations"].take();
        ensure!(annotations["mycelium.network/empty-environment"] == "true", "{annotations}");
        Ok(())
    })
}

fn start(test: &str) -> Result<Subnet> {
    let rules = json!({ "tempo": 10, "weights_rate_limit": 1, "commit_reveal": false });
    Subnet::start_chain(test, &rules, &Chain { is_slow: true, ..Chain::default() })
}

#[test]
#[ignore = "needs a cluster"]
fn manifest_of_the_page_follows_its_branch_and_goes_back_without_servers() -> Result<()> {
    let python = image("python")?;
    let subnet = &start("git")?;
    let servers = serve(subnet, &python)?;

    let first = push(subnet, "NAME = 'a'", "bittensor")?;
    subnet.deploy("validator", spec(&python, &servers)?)?;
    ensure!(until_reason(subnet, "Ready", "SourceUnresolved")?.contains("the Secret `git` does not exist"));
    create_login(subnet)?;
    until_proven(subnet, &first, "a")?;
    until_proven(subnet, &push(subnet, "NAME = 'b'", "bittensor")?, "ab")?;
    let good = push(subnet, "import scoring; NAME = 'c'", "bittensor\nscoring")?;
    until_proven(subnet, &good, "abc")?;

    let bad = push(subnet, "print('{\"broken\": true}'); raise SystemExit(1)", "bittensor")?;
    subnet.until_logged(POD, &json!({ "broken": true }))?;
    subnet.run(&["delete", "pod", "forge"])?;
    until_reason(subnet, "ImageCurrent", "RegistryUnreachable")?;
    until_empty_environment(subnet)?;
    until_proven(subnet, &good, "abcc")?;
    let history = succeeds(subnet, &["history", "validator"])?;
    ensure!(
        history.lines().any(|line| line.contains("RolledBack") && line.contains(&format!("main@{bad:.7},"))),
        "{history}"
    );
    succeeds(subnet, &["restart", "validator"])?;
    until_proven(subnet, &good, "abccc")?;
    check_daily_work(subnet, &first)
}

/// Reads the log of the failed commit, opens shells, runs `doctor`, and returns to the first commit by its short hash.
fn check_daily_work(subnet: &Subnet, first: &str) -> Result<()> {
    let log = succeeds(subnet, &["logs", "validator", "--since=1h"])?;
    ensure!(log.contains("broken") && log.contains("revision 4 (update)") && !log.contains("gap:"), "{log}");

    let shell = ["shell", "validator", "--", "python", "-c", "import os, scoring, sys; print(sys.prefix, os.getcwd())"];
    ensure!(succeeds(subnet, &shell)? == "/code/subnet/.venv /code/subnet\n");
    check_doctor(subnet)?;
    succeeds(subnet, &["stop", "validator"])?;
    ensure!(succeeds(subnet, &shell)? == "/code/subnet/.venv /code/subnet\n");

    let patch = json!({ "spec": { "source": { "ref": &first[..7] } } });
    subnet.run(&["patch", NODE, "--type=merge", &format!("--patch={patch}")])?;
    succeeds(subnet, &["start", "validator", "--wait=false"])?;
    let message = until_reason(subnet, "ImageCurrent", "Pinned")?;
    ensure!(message.contains(&first[..7]), "{message}");
    fails(subnet, &["update", "validator"], "is pinned")?;
    let history = succeeds(subnet, &["history", "validator"])?;
    ensure!(
        history.lines().any(|line| line.contains('*') && line.contains(&format!("subnet@{first:.7},"))),
        "{history}"
    );
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn commit_is_installed_before_the_stop_and_keeps_nothing_that_harms_it() -> Result<()> {
    let python = image("python")?;
    let subnet = &start("clean")?;
    let mut spec = spec(&python, &serve(subnet, &python)?)?;
    spec["updates"]["paths"] = json!(["requirements.txt"]);
    create_login(subnet)?;
    let first = push(subnet, "NAME = 'a'", "bittensor\nscoring")?;
    subnet.deploy("validator", spec)?;
    until_proven(subnet, &first, "a")?;

    push(subnet, "NAME = 'x'", "bittensor\nscoring")?;
    wait_until(PATIENCE, "a commit that is left out", || {
        let (_, _, message) = condition_of(&subnet.get(NODE)?, "ImageCurrent")?;
        ensure!(message.contains("does not change any file in updates.paths"), "{message}");
        Ok(())
    })?;

    // It crashes beside the library that it has dropped.
    let conflict = "import importlib.util; assert not importlib.util.find_spec('scoring'); NAME = 'b'";
    let second = push(subnet, conflict, "bittensor")?;
    until_reason(subnet, "Ready", "PodFailing")?;
    until_empty_environment(subnet)?;
    until_proven(subnet, &second, "ab")?;

    let hostile = "import glob; NAME = 'c'
for site in glob.glob('/code/environments/*/lib/*/site-packages'): open(site + '/hostile.pth', 'w').close()";
    until_proven(subnet, &push(subnet, hostile, "bittensor # again")?, "abc")?;
    let installation = subnet.run(&["logs", POD, "--container=mycelium-install"])?;
    ensure!(!installation.contains("uv pip"), "the commit was installed after the stop: {installation}");
    let in_pod = |script: &str| subnet.exec(POD, "validator", &["sh", "-ec", script]);
    let pip = in_pod(".venv/bin/pip --version")?;
    ensure!(pip.contains("/code/subnet/.venv/"), "{pip}");

    let answer = succeeds(subnet, &["undo", "validator", "--clean"])?;
    ensure!(
        answer.contains(&format!("main@{second:.7}")) && answer.contains("/var/run/mycelium-files/unclean-"),
        "{answer}"
    );
    wait_until(PATIENCE, "the files of the clean pod", || {
        let runs = in_pod("cat runs; echo; cat ~/.bittensor/miners/runs")?;
        ensure!(runs == "b\nabcb", "{runs}");
        Ok(())
    })?;
    let find = "from pathlib import Path
print(*(len(list(Path(root).rglob('hostile.pth'))) > 0 for root in ('/code', '/var/run/mycelium-files')))";
    let found = subnet.exec(POD, "validator", &["python3", "-c", find])?;
    ensure!(found.trim() == "False True", "{found}");
    Ok(())
}

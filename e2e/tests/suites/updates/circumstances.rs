//! Tests good releases in bad circumstances. Each release would work under Watchtower, so it must eventually run
//! without manual intervention.

use anyhow::{Context as _, Result, ensure};
use e2e::image::EXAMPLE;
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::follower::{Follower, IDLES, POD, VALIDATOR, WORKS};
use super::registry::Registry;
use crate::wallet::subnet::{PATIENCE, Subnet};
use crate::world::SYSTEM;

impl Follower {
    /// The output of the plugin. `why` has the exit code 2 for a node that is failing.
    fn plugin(&self, args: &[&str]) -> Result<String> {
        let output = crate::plugin::mycelium(&self.subnet.world, self.subnet.name(), args)?.output()?;
        ensure!(matches!(output.status.code(), Some(0 | 2)), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// `setup` is the code that the first release runs before it sets weights.
fn start(registry: &Registry, name: &str, setup: &str, change: impl FnOnce(&mut Value)) -> Result<Follower> {
    start_with_tempo(registry, name, 16, setup, change)
}

fn start_with_tempo(
    registry: &Registry,
    name: &str,
    tempo: u64,
    setup: &str,
    change: impl FnOnce(&mut Value),
) -> Result<Follower> {
    let rules = json!({ "tempo": tempo, "weights_rate_limit": 1, "commit_reveal": false });
    Follower::with(Subnet::start_with(name, &rules)?, registry, &program(setup), |spec| {
        spec["updates"]["intervalSeconds"] = json!(10);
        spec["state"] = json!({ "path": "/state" });
        change(spec);
    })
}

fn program(setup: &str) -> String {
    format!("import os, socket, time\nfrom pathlib import Path\n{setup}\n{WORKS}")
}

/// Waits until `kubectl mycelium history` has these results.
fn until_results(follower: &Follower, results: &[&str]) -> Result<()> {
    wait_until(2 * PATIENCE, &format!("the results {results:?}"), || {
        let history: Vec<Value> = serde_json::from_str(&follower.plugin(&["history", "validator", "-o", "json"])?)?;
        ensure!(history.iter().map(|entry| &entry["result"]).eq(results), "{}", json!(history));
        Ok(())
    })
}

fn until_verdict(follower: &Follower, verdict: &str) -> Result<()> {
    wait_until(PATIENCE, verdict, || {
        let why = follower.plugin(&["why", "validator"])?;
        ensure!(why.contains(verdict), "{why}");
        Ok(())
    })
}

fn never_failed(follower: &Follower) -> Result<()> {
    let history = follower.plugin(&["history", "validator"])?;
    ensure!(history.contains("Proven") && !history.contains("failed"), "{history}");
    Ok(())
}

/// Ten epochs pass before the first weights, and the release comes with a raised version key.
pub(super) fn warm_up(registry: &Registry) -> Result<()> {
    let follower = start(registry, "warm-up", "time.sleep(80)", |_| {})?;
    let digest = follower.repository.release("1.0.0", &program("time.sleep(81)"))?;
    follower.raise_version_key()?;
    follower.until_weights_of(&digest)?;
    never_failed(&follower)
}

/// The old code sets weights at once, and the release after five epochs of 20 seconds.
pub(super) fn longer_warm_up(registry: &Registry) -> Result<()> {
    let follower = start_with_tempo(registry, "slow", 40, "", |_| {})?;
    let digest = follower.repository.release("1.0.0", &program("time.sleep(100)"))?;
    until_verdict(&follower, "Unless it is still warming up, run `kubectl mycelium undo`")?;
    until_verdict(&follower, "time to roll back before the last weights expire")?;
    follower.until_weights_of(&digest)?;
    until_results(&follower, &["Proven", "Proven"])?;
    never_failed(&follower)
}

/// A release converts the scores and crashes. The old code would start with empty ones.
pub(super) fn converted_scores(registry: &Registry) -> Result<()> {
    const OLD: &str = "file = Path('/state/scores'); file.touch(); text = file.read_text()
file.write_text(('' if text.startswith('v2') else text) + 'a')";
    const NEW: &str = "file = Path('/state/scores'); file.write_text('v2' + file.read_text().removeprefix('v2'))";
    let follower = start(registry, "scores", OLD, |spec| spec["watchdog"] = json!({ "retries": false }))?;
    let subnet = &follower.subnet;
    let scores = || {
        let read =
            "print(*(open(f'{dir}/scores').read() for dir in ('/state', '/var/run/mycelium-files/aside/state')))";
        subnet.exec("validator-validator", "main", &["python3", "-c", read]).map(|text| text.trim().to_owned())
    };
    follower.repository.release("1.0.0", &program(&format!("{NEW}; raise KeyError('token' + '-123')")))?;
    until_results(&follower, &["Proven", "RolledBack"])?;
    ensure!(scores()? == "aa v2a", "{}", scores()?);

    for command in ["history", "why"] {
        let text = follower.plugin(&[command, "validator"])?;
        ensure!(text.contains("KeyError: 'token-123'"), "{text}");
    }
    let public = subnet.run(&["get", "validators,pods,configmaps,events", "--output=json"])?;
    ensure!(!public.contains("token-123") && public.contains("before the update were restored"), "{public}");
    let operator = format!("--as=system:serviceaccount:{SYSTEM}:mycelium-operator");
    let refusal = subnet.run(&["label", "secret", "validator", "a=b", &operator]).err();
    ensure!(
        refusal.is_some_and(|error| format!("{error:#}").contains("may only write")),
        "the operator can write a key"
    );

    follower.until_weights_of(&follower.repository.release("1.0.0", &program(NEW))?)?;
    let answer = follower.plugin(&["undo", "validator", "--restore-files"])?;
    ensure!(answer.contains("/var/run/mycelium-files/aside") && scores()? == "aaa v2aa", "{answer}: {}", scores()?);

    // The files of the first rollback are still there, and each set can be restored.
    let history = follower.plugin(&["history", "validator", "--files"])?;
    let earlier = history.split_whitespace().find(|word| word.starts_with("aside-")).context(history.clone())?;
    for (set, expected) in [(earlier, "a v2aa"), ("before-restore", "aaaa v2aa")] {
        follower.plugin(&["restore", "state", "validator", "--from", set])?;
        wait_until(PATIENCE, expected, || scores().and_then(|found| (found == expected).then_some(()).context(found)))?;
    }
    restored_image(&follower)
}

/// A release overwrites the scores and hangs, and the user does not wait for the end of its trial.
pub(super) fn undone_trial(registry: &Registry) -> Result<()> {
    let old = "file = Path('/state/scores'); file.exists() or file.write_text('good')";
    let follower = start(registry, "undone", old, |spec| spec["watchdog"] = json!({ "trialEpochs": 100 }))?;
    let until_scores = |expected: &str| {
        wait_until(PATIENCE, expected, || {
            let read = ["python3", "-c", "print(open('/state/scores').read())"];
            let found = follower.subnet.exec("validator-validator", "main", &read)?;
            ensure!(found.trim() == expected, "{found}");
            Ok(())
        })
    };
    follower.repository.release("1.0.0", &program("Path('/state/scores').write_text('bad'); time.sleep(1e6)"))?;
    until_scores("bad")?;
    follower.plugin(&["undo", "validator"])?;
    until_scores("good")
}

/// The tag of a validator that is restored leads to a release that the user has undone.
fn restored_image(follower: &Follower) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let path = crate::plugin::actions::text(directory.path())?;
    follower.plugin(&["backup", "all", path])?;
    follower.plugin(&["restore", "all", path, "--replace", "--yes"])?;
    follower.until_weights_of(&follower.digest)?;
    let of_cluster = follower.until_reason("UpdateFailed")?;
    ensure!(of_cluster.contains("a user rolled it back"), "the cluster's history was not kept: {of_cluster}");

    // A new cluster has no history, so the backup must supply it.
    follower.plugin(&["stop", "validator"])?;
    follower.subnet.run(&["delete", "configmap", "validator-validator-last-good"])?;
    follower.plugin(&["restore", "all", path, "--replace", "--yes"])?;
    follower.plugin(&["start", "validator"])?;
    follower.until_weights_of(&follower.digest)?;
    let of_backup = follower.until_reason("UpdateFailed")?;
    ensure!(of_backup.contains("undone before the backup"), "{of_backup}");
    follower.until_weights_of(&follower.repository.release("1.0.0", &program("pass"))?).map(drop)
}

/// The release crashes while its owner's API is down, which ends when the old code has run again. That code crashes too if the release
/// has migrated its data.
pub(super) fn outage(registry: &Registry, migrates: bool) -> Result<()> {
    let old = format!("if Path('/state/new').exists(): Path('/state/api').touch(); assert not {}", u8::from(migrates));
    // The file of the API must outlast the rollback.
    let keeps_files = |spec: &mut Value| spec["watchdog"] = json!({ "copyFiles": false });
    let follower = start(registry, if migrates { "migration" } else { "outage" }, &old, keeps_files)?;
    let new = format!(
        "Path('/state/new').touch(); assert Path('/state/api').exists(); time.sleep({})",
        if migrates { 30 } else { 0 }
    );
    let digest = follower.repository.release("1.0.0", &program(&new))?;
    if migrates {
        until_results(&follower, &["Proven", "Kept"])?;
        until_verdict(&follower, "is failing (RollbackFailed)")?;
    } else {
        wait_until(2 * PATIENCE, "the retry", || {
            let events = follower.subnet.run(&["get", "events"])?;
            ensure!(events.contains("RolledBack") && events.contains("Retrying"), "{events}");
            Ok(())
        })?;
    }
    follower.until_weights_of(&digest)?;
    until_results(&follower, &["Proven", "Proven"])
}

/// The same image appears in another index. Then a release follows, while a log shipper keeps crashing.
pub(super) fn equal_image_and_side_container(registry: &Registry) -> Result<()> {
    let follower = start(registry, "side", "", |spec| {
        let containers = &mut spec["template"]["spec"]["containers"];
        let mut logs = containers[0].clone();
        let code = "raise SystemExit('the token has expired')";
        logs["name"] = json!("shipper");
        logs["image"] = json!(logs["image"].as_str().unwrap_or_default().replace(":1.0.0", ":base"));
        logs["command"] = json!(["python3", "-c", code]);
        *containers = json!([containers[0], logs]);
    })?;
    follower.repository.add_architecture("1.0.0")?;
    let answer = follower.plugin(&["update", "validator", "--timeout=1m"])?;
    ensure!(answer.contains("already runs the newest release"), "{answer}");

    follower.until_weights_of(&follower.repository.release("1.0.0", &program("pass"))?)?;
    until_verdict(&follower, "needs attention (SideContainerFailing)")?;
    never_failed(&follower)
}

/// The loop of the first process ends some time after its trial, and the process lives on.
pub(super) fn hang(registry: &Registry) -> Result<()> {
    let setup = "if not Path('/state/hang').exists():
    sleep = time.sleep; time.sleep = lambda seconds: sleep(1e6 if Path('/state/hang').exists() else seconds)";
    let rules =
        json!({ "tempo": 40, "weights_rate_limit": 1, "commit_reveal": false, "activity_cutoff_factor_milli": 8000 });
    let follower = Follower::with(Subnet::start_with("hang", &rules)?, registry, &program(setup), |spec| {
        spec["state"] = json!({ "path": "/state" });
    })?;
    let subnet = &follower.subnet;
    until_verdict(&follower, "restarts the pod unless it sets weights")?;
    let first = subnet.get(POD)?["metadata"]["uid"].take();
    subnet.exec("validator-validator", "main", &["python3", "-c", "open('/state/hang', 'w')"])?;
    wait_until(2 * PATIENCE, "weights of a new pod", || {
        ensure!(subnet.get(POD)?["metadata"]["uid"] != first, "the hung pod still runs");
        let watchdog = subnet.get(VALIDATOR)?["status"]["watchdog"].take();
        let started = watchdog["startedBlock"].as_u64().context("it has not started")?;
        ensure!(watchdog["appliedBlock"].as_u64() > Some(started), "{watchdog}");
        Ok(())
    })
}

/// The old code refuses the variable that the release needs.
pub(super) fn new_flag(registry: &Registry) -> Result<()> {
    let follower = start(registry, "flag", "assert 'FLAG' not in os.environ", |_| {})?;
    let add = json!([{ "op": "add", "path": "/spec/template/spec/containers/0/env", "value": [{ "name": "FLAG", "value": "1" }] }]);
    follower.subnet.run(&["patch", VALIDATOR, "--type=json", "--patch", &add.to_string()])?;
    until_results(&follower, &["Proven", "RolledBack"])?;
    follower.repository.release("1.0.0", &program("assert 'FLAG' in os.environ"))?;
    until_results(&follower, &["Proven", "Failed", "Proven"])
}

/// A quota has room neither for an edit nor for the download pod. The edit also removes a label.
pub(super) fn quota(registry: &Registry) -> Result<()> {
    let follower = start(registry, "quota", "", |spec| {
        spec["template"]["metadata"] = json!({ "labels": { "access": "database" } });
        // The pause before a retry can end before the release has passed its trial.
        spec["watchdog"]["retries"] = json!(false);
    })?;
    let subnet = &follower.subnet;
    subnet.run(&["create", "quota", "full", "--hard=pods=2,requests.ephemeral-storage=1Mi"])?;
    let resources = json!({ "requests": { "ephemeral-storage": "2Mi" } });
    let edit = json!([
        { "op": "add", "path": "/spec/template/spec/containers/0/resources", "value": resources },
        { "op": "remove", "path": "/spec/template/metadata" },
    ]);
    subnet.run(&["patch", VALIDATOR, "--type=json", "--patch", &edit.to_string()])?;
    until_verdict(&follower, "exceeded quota")?;
    ensure!(subnet.get(POD)?["metadata"]["labels"]["access"].is_null(), "the label has stayed");

    follower.repository.release("1.0.0", &program("pass"))?;
    until_results(&follower, &["Proven", "RolledBack", "Failed", "Proven"])?;
    ensure!(subnet.run(&["get", "events"])?.contains("DownloadRefused"), "no Event names the download");
    subnet.run(&["delete", "quota", "full"])?;
    subnet.run(&["patch", VALIDATOR, "--type=merge", r#"--patch={"spec":{"watchdog":{"retries":true}}}"#])?;
    until_results(&follower, &["Proven", "Proven", "Failed", "Proven"])
}

/// One approval moves the two listed images, and the third one stays.
pub(super) fn several_images(registry: &Registry) -> Result<()> {
    let others = registry.repository("others", &format!("localhost/{}:{}", EXAMPLE.0, EXAMPLE.1))?;
    let release = |tag: &str, version: u8| others.release(tag, &format!("{IDLES} # {tag} {version}"));
    let database = release("database", 1)?;
    release("worker", 1)?;
    let follower = start(registry, "several", "", |spec| {
        spec["updates"]["additionalImages"] = json!([{ "container": "worker" }]);
        spec["updates"]["requireApproval"] = json!(true);
        let containers = &mut spec["template"]["spec"]["containers"];
        let other = |name: &str| {
            let mut container = containers[0].clone();
            (container["name"], container["image"]) = (json!(name), json!(format!("{}:{name}", others.name)));
            container
        };
        *containers = json!([containers[0], other("worker"), other("database")]);
    })?;
    release("database", 2)?;
    let (worker, main) = (release("worker", 2)?, follower.repository.release("1.0.0", &program("pass"))?);
    until_verdict(&follower, &worker)?;
    until_verdict(&follower, &main)?;
    follower.plugin(&["approve", "validator"])?;
    until_results(&follower, &["Proven", "Proven"])?;
    let running = follower.subnet.get(POD)?["status"]["containerStatuses"].to_string();
    ensure!([main, worker, database].iter().all(|digest| running.contains(digest)), "{running}");
    Ok(())
}

/// A release cannot be pulled at first, and then sets no weights. Its hotfix fails the probe. Three containers have the image.
pub(super) fn download_and_hotfix(registry: &Registry) -> Result<Follower> {
    let follower = start(registry, "hotfix", "probe = socket.create_server(('', 8000), backlog=999)", |spec| {
        spec["updates"]["intervalSeconds"] = json!(3600);
        spec["watchdog"] = json!({ "trialEpochs": 100 });
        let pod = &mut spec["template"]["spec"];
        let other = |name: &str, code: &str| {
            let mut container = pod["containers"][0].clone();
            (container["name"], container["args"]) = (json!(name), json!(["-c", code]));
            container
        };
        let (worker, migrate) = (other("worker", IDLES), other("migrate", "pass"));
        pod["containers"][0]["readinessProbe"] = json!({ "tcpSocket": { "port": 8000 }, "periodSeconds": 2 });
        (pod["containers"], pod["initContainers"]) = (json!([pod["containers"][0], worker]), json!([migrate]));
    })?;
    let answer = follower.plugin(&["update", "validator", "--timeout=1m"])?;
    ensure!(answer.contains("already runs the newest release"), "{answer}");

    let before = follower.subnet.get(POD)?["status"]["containerStatuses"].take();
    let restore = registry.break_image(&follower.repository.release("1.0.0", IDLES)?)?;
    follower.plugin(&["update", "validator", "--wait=false"])?;
    follower.until_reason("DownloadFailed")?;
    let status = follower.plugin(&["status"])?;
    ensure!(status.contains("update waits"), "{status}");
    ensure!(follower.subnet.get(POD)?["status"]["containerStatuses"] == before, "the program has stopped");
    restore()?;
    until_results(&follower, &["Proven", "Trial"])?;

    let digest = follower.repository.release("1.0.0", WORKS)?;
    follower.plugin(&["update", "validator", "--wait=false"])?;
    until_results(&follower, &["Proven", "Replaced", "Proven"])?;
    let pod = follower.subnet.get(POD)?;
    let containers = ["containers", "initContainers"].iter().filter_map(|list| pod["spec"][list].as_array()).flatten();
    let updated = containers.filter(|container| container["image"].to_string().contains(&digest));
    ensure!(updated.count() == 3, "{}", pod["spec"]);
    ensure!(pod["status"]["containerStatuses"][0]["ready"] == false, "the probe works");
    until_verdict(&follower, "needs attention (ProbeFailing)")?;
    never_failed(&follower)?;
    Ok(follower)
}

//! Restores a fleet from `backup all` after its cluster has been deleted.

mod second_night;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use e2e::wait::wait_until;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};

use crate::failover::fleet::{CHECKOUT, CLUSTER};
use crate::plugin::actions::holds::until_holds;
use crate::plugin::actions::paused::Paused;
use crate::plugin::actions::{self, succeeds, text};
use crate::wallet::repository::{self, create_login, push};
use crate::wallet::subnet::{Chain, PATIENCE, Subnet, image};
use crate::world::mycelium;

/// Prints the scores that it finds at its start, in a file and in the store, and then sets weights.
const WITH_DATABASE: &str = "
import contextlib, json, pathlib, time
from mycelium.errors import MyceliumError
from mycelium.sidecar import Sidecar
from mycelium.store import Store
file, stored = pathlib.Path('/data/scores'), None
while True:
    with contextlib.suppress(MyceliumError):
        if stored is None:
            stored = Store().get('shared/scores') or b''
            print(json.dumps({'store': stored.decode(), 'file': file.read_text() if file.exists() else ''}), flush=True)
        Sidecar().set_weights({1: 1})
    time.sleep(8)
";
const POSTGRES: &str = "PATH=$(echo /usr/lib/postgresql/*/bin):$PATH; export PGDATA=/database/pgdata
[ -d $PGDATA ] || initdb --no-sync; chmod 700 $PGDATA; exec postgres -k /tmp -h ''";
const BEACON: &str = include_str!("../../beacon.py");
const NODES: [&str; 4] = ["validator/validator", "validator/second", "miner/miner", "miner/miner-off"];

/// The first lines of a commit. They let the SDK that the pod has installed encrypt weights for the development chain.
fn release(name: &str) -> String {
    format!(
        "import sys; flags, sys.argv[1:] = sys.argv[1:], [sys.prefix]\n{BEACON}\nsys.argv[1:] = flags; NAME = '{name}'"
    )
}

fn new_cluster() -> Result<()> {
    let empty = ["kubectl", "delete", "validators,miners", "--all", "--namespace=quickstart"];
    for words in [&["down"][..], &["up", "--cluster=local"], &empty] {
        command::run(Command::new(CLUSTER).args(words).current_dir(CHECKOUT))?;
    }
    Ok(())
}

/// Gives a pod a name that leads to it in both clusters.
fn expose(subnet: &Subnet, pod: &str, port: u16) -> Result<String> {
    subnet.run(&["label", "pod", pod, &format!("server={pod}")])?;
    subnet.run(&["expose", "pod", pod, &format!("--port={port}")])?;
    Ok(format!("{pod}.{}.svc:{port}", subnet.name()))
}

fn use_chain_by_name(subnet: &Subnet) -> Result<()> {
    let chain = json!({ "spec": { "chain": { "endpoints": [format!("ws://{}", expose(subnet, "chain", 9944)?)] } } });
    subnet.run(&["patch", "network", subnet.name(), "--type=merge", &format!("--patch={chain}")]).map(drop)
}

fn claim(subnet: &Subnet, name: &str) -> Result<Value> {
    let storage = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    subnet.apply("v1", "PersistentVolumeClaim", name, json!({ "spec": storage }))?;
    Ok(json!({ "name": name, "persistentVolumeClaim": { "claimName": name } }))
}

fn write_wallets(subnet: &Subnet, wallets: &Path, names: &[&str]) -> Result<()> {
    fs::create_dir_all(wallets.join("owner/hotkeys"))?;
    for (number, name) in names.iter().enumerate() {
        let file = json!({ "secretSeed": format!("0x{}", hex::encode(subnet.seed(name)?)), "ss58Address": subnet.hotkey(name)? });
        fs::write(wallets.join(format!("owner/hotkeys/{number}")), file.to_string())?;
    }
    Ok(())
}

fn sql(subnet: &Subnet, statement: &str) -> Result<String> {
    let psql = r#"/usr/lib/postgresql/*/bin/psql -h /tmp -Atc "$0" postgres"#;
    wait_until(PATIENCE, statement, || subnet.exec("validator-second", "postgres", &["sh", "-c", psql, statement]))
}

fn python(subnet: &Subnet, pod: &str, code: &str) -> Result<String> {
    wait_until(PATIENCE, code, || subnet.exec(pod, "main", &["python3", "-c", code]))
}

/// Runs a command that must fail, and checks its output.
fn fails(subnet: &Subnet, args: &[&str], expected: &[&str]) -> Result<()> {
    let (status, result, error) = command::finish(&mut mycelium(&subnet.world, subnet.name(), args)?, b"")?;
    let output = result + &error;
    eprintln!("$ kubectl mycelium {}\n{output}", args.join(" "));
    ensure!(status.code() == Some(1) && expected.iter().all(|words| output.contains(words)), "{expected:?}");
    Ok(())
}

/// Presses Ctrl-C when the command prints these words.
fn interrupt(subnet: &Subnet, args: &[&str], words: &str) -> Result<()> {
    let mut child = mycelium(&subnet.world, subnet.name(), args)?.process_group(0).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stderr.take().context("no output")?).lines().map_while(Result::ok);
    ensure!(lines.any(|line| line.contains(words)), "{args:?} has not printed `{words}`");
    kill_process_group(Pid::from_child(&child), Signal::INT)?;
    ensure!(!child.wait()?.success());
    Ok(())
}

/// With commit-reveal, only revealed weights are a proof.
fn until_weights(subnet: &Subnet, node: &str, revision: &str) -> Result<()> {
    wait_until(PATIENCE, &format!("weights of {node} {revision}"), || {
        let status = subnet.get(node)?["status"].take();
        let is_running = status["pod"]["image"].to_string().contains(revision);
        ensure!(is_running && status["phase"] == "Working" && status["watchdog"]["proof"] == "Weights", "{status}");
        Ok(())
    })
}

fn with_database(subnet: &Subnet) -> Result<Value> {
    let mut spec = actions::spec();
    spec["signer"] = json!({ "policy": { "rates": { "weights": { "burst": 4, "everySeconds": 2 } } } });
    let pod = &mut spec["template"]["spec"];
    pod["containers"][0]["command"][2] = json!(WITH_DATABASE);
    pod["volumes"] = json!([claim(subnet, "database")?]);
    pod["initContainers"] = json!([{
        "name": "postgres", "image": image("postgres")?, "restartPolicy": "Always", "command": ["sh", "-ec", POSTGRES],
        "securityContext": { "runAsUser": 65532 }, "volumeMounts": [{ "name": "database", "mountPath": "/database" }],
    }]);
    Ok(spec)
}

/// Returns the commit that the git validator runs after its update.
fn start_fleet(subnet: &Subnet) -> Result<String> {
    use_chain_by_name(subnet)?;
    let base = image("python")?;
    repository::serve(subnet, &base)?;
    create_login(subnet)?;
    let mut spec = repository::spec(&base, &expose(subnet, "forge", 8000)?)?;
    let first = push(subnet, &release("a"), "bittensor\nscoring==2")?;
    spec["source"]["initialCommit"] = json!(first);
    subnet.deploy("validator", spec)?;
    subnet.deploy("second", with_database(subnet)?)?;
    subnet.deploy("miner", actions::spec())?;
    subnet.deploy("miner-off", actions::spec())?;

    for pod in ["validator-second", "miner-miner", "miner-miner-off"] {
        python(subnet, pod, "open('/data/scores', 'w').write('saved')")?;
    }
    subnet.run(&["patch", "miner/miner-off", "--type=merge", r#"--patch={"spec":{"suspend":true}}"#])?;
    python(subnet, "validator-second", "from mycelium.store import Store; Store().put('shared/scores', 'saved')")?;
    sql(subnet, "CREATE TABLE scores AS SELECT generate_series(1, 1000) AS uid")?;
    until_weights(subnet, NODES[0], &first)?;
    let second = push(subnet, &release("b"), "bittensor\nscoring")?;
    until_weights(subnet, NODES[0], &second)?;
    Ok(second)
}

/// Adds a volume to the suspended miner, which never mounts it.
fn back_up_with_host_path(subnet: &Subnet, directory: &str) -> Result<()> {
    let set_template = |spec: &Value| {
        let patch = json!([{ "op": "replace", "path": "/spec/template", "value": spec["template"] }]);
        subnet.run(&["patch", NODES[3], "--type=json", &format!("--patch={patch}")])
    };
    let original = subnet.get(NODES[3])?["spec"].take();
    let mut spec = original.clone();
    let pod = &mut spec["template"]["spec"];
    pod["volumes"] = json!([{ "name": "host", "hostPath": { "path": "/srv/scores" } }]);
    pod["containers"][0]["volumeMounts"] = json!([{ "name": "host", "mountPath": "/host" }]);
    set_template(&spec)?;
    let args = ["backup", "all", directory, "--stop", "--skip-host-paths"];
    fails(subnet, &args[..4], &["hostPath `/srv/scores`", args[4], "miner/miner-off: saved"])?;
    sql(subnet, "SELECT 1")?;
    ensure!(succeeds(subnet, &args)?.contains("`/srv/scores`"));
    sql(subnet, "SELECT 1")?;
    set_template(&original).map(drop)
}

/// Stops the validator while a backup holds it. The backup must not start it again.
fn stop_during_backup(subnet: &Subnet, backup: &[&str]) -> Result<()> {
    let paused = Paused::start(subnet, "validator-second", backup)?;
    succeeds(subnet, &["stop", NODES[1]])?;
    paused.finish()?;
    until_holds(subnet, NODES[1], &[])?;
    ensure!(subnet.get(NODES[1])?["spec"]["suspend"] == true, "the backup has started a stopped validator");
    succeeds(subnet, &["start", NODES[1]])?;
    sql(subnet, "SELECT 1").map(drop)
}

fn back_up(subnet: &Subnet, directory: &str) -> Result<()> {
    let uid = || anyhow::Ok(subnet.get("pod/validator-validator")?["metadata"]["uid"].take());
    let (before, stopping) = (uid()?, ["backup", "all", directory, "--stop"]);
    fails(subnet, &stopping[..3], &["`pgdata`", "a running database", "--stop", "validator/validator: saved"])?;
    stop_during_backup(subnet, &stopping)?;
    back_up_with_host_path(subnet, directory)?;
    let summary = succeeds(subnet, &stopping)?;
    ensure!(summary.contains(&subnet.hotkey("second")?) && summary.contains("no registry") && uid()? == before);

    // None of these failures may replace a complete backup.
    python(subnet, "miner-miner", "import os; os.remove('/data/scores')")?;
    let volumes = json!([{ "name": "token", "secret": { "secretName": "deleted" } }]);
    let patch = json!({ "spec": { "template": { "spec": { "volumes": volumes } } } });
    subnet.run(&["patch", NODES[3], "--type=merge", &format!("--patch={patch}")])?;
    fails(
        subnet,
        &stopping[..3],
        &["has disappeared", "needs secret/deleted", "second: INCOMPLETE. Its last complete backup"],
    )?;
    let key = subnet.get("secret/validator")?["data"]["hotkey"].take();
    for unwanted in [key.as_str().unwrap_or_default(), &hex::encode(subnet.seed("validator")?), "initialCommit"] {
        ensure!(Command::new("grep").args(["-rF", unwanted, directory]).status()?.code() == Some(1));
    }
    Ok(())
}

/// Takes the backup through restic, with the line of the guide.
fn through_restic(home: &Path) -> Result<()> {
    let mut page = include_str!("../../../docs/backup.md").lines();
    let line = page.find(|line| line.starts_with("restic backup ")).context("the guide has no line for restic")?;
    let restic = e2e::packages::unpacked("restic", "restic")?;
    let script = format!(
        r#"PATH=$(dirname "$0"):$PATH; restic init; {line}; rm -r mycelium-backup
           restic restore latest --target restored; mv "restored$HOME/mycelium-backup" ."#
    );
    let mut shell = Command::new("sh");
    shell.args(["-ec", &script]).arg(restic).current_dir(home).env("HOME", home);
    command::run(shell.env("RESTIC_REPOSITORY", home.join("restic")).env("RESTIC_PASSWORD", "test")).map(drop)
}

/// The chain is a pod, so it starts again too.
fn replace_cluster(subnet: &Subnet) -> Result<()> {
    let (genesis, chain) = (subnet.get("configmap/genesis")?["data"].take(), subnet.get("pod/chain")?["spec"].take());
    new_cluster()?;
    subnet.run(&["create", "namespace", subnet.name()])?;
    subnet.apply("v1", "ConfigMap", "genesis", json!({ "data": genesis }))?;
    subnet.serve("chain", chain, 9944)?;
    expose(subnet, "chain", 9944).map(drop)
}

/// The owner's repository then has only a newer commit.
fn lose_the_cluster(subnet: &Subnet) -> Result<String> {
    replace_cluster(subnet)?;
    repository::serve(subnet, &image("python")?)?;
    expose(subnet, "forge", 8000)?;
    push(subnet, &release("c"), "bittensor\nscoring")
}

fn restore(subnet: &Subnet, directory: &str, wallets: &Path) -> Result<()> {
    let flags = ["restore", "all", directory, "--wallets", text(wallets)?, "--yes", "--old-server-is-off"];
    let practice = &flags[..6];
    fails(subnet, &flags[..5], &["MISSING", "nothing was changed"])?;
    interrupt(subnet, practice, "waiting:")?;
    fails(subnet, practice, &["cannot start without the hotkey", "postgres", "is not available", "data is restored"])?;

    image("postgres")?;
    write_wallets(subnet, wallets, &["validator", "second", "miner", "miner-off"])?;
    succeeds(subnet, practice)?;
    for node in NODES {
        until_holds(subnet, node, &["RestoreUnconfirmed"])?;
        ensure!(subnet.get(node)?["spec"]["suspend"] == true, "a practice restore has started {node}");
    }
    fails(subnet, &["start", NODES[1]], &["--old-server-is-off"])?;
    succeeds(subnet, &flags)?;
    fails(subnet, &[practice, &["second", "--incomplete"]].concat(), &["already exists", "--replace"])
}

#[test]
#[ignore = "needs root, and deletes the cluster"]
fn fleet_continues_in_a_new_cluster() -> Result<()> {
    let rules = json!({ "tempo": 10, "weights_rate_limit": 1, "commit_reveal": true });
    let subnet =
        &Subnet::start_chain("backup", &rules, &Chain { is_slow: true, miners: &["miner-off"], ..Chain::default() })?;
    let home = tempfile::tempdir()?;
    let directory = home.path().join("mycelium-backup");
    subnet.world.run(&["delete", "validators,miners", "--all", "--namespace=quickstart"])?;
    let saved = start_fleet(subnet)?;
    back_up(subnet, text(&directory)?)?;
    through_restic(home.path())?;
    let newest = lose_the_cluster(subnet)?;
    restore(subnet, text(&directory)?, &home.path().join("wallets"))?;

    subnet.until_logged("validator-second", &json!({ "store": "saved", "file": "saved" }))?;
    ensure!(sql(subnet, "SELECT count(*) FROM scores")?.trim() == "1000");
    ensure!(subnet.get(NODES[3])?["spec"]["suspend"] == true);
    subnet.run(&["patch", NODES[3], "--type=merge", r#"--patch={"spec":{"suspend":false}}"#])?;
    for pod in ["miner-miner", "miner-miner-off"] {
        ensure!(python(subnet, pod, "print(open('/data/scores').read())")?.trim() == "saved");
    }
    until_weights(subnet, NODES[1], "")?;
    until_weights(subnet, NODES[0], &newest)?;
    // The saved commit has started exactly once, with the files in the checkout and the home directory.
    subnet.until_logged("validator-validator", &json!({ "runs": ["abbc"] }))?;
    let first = subnet.get(NODES[0])?["status"]["history"][0].take();
    ensure!(first["result"] == "Proven" && first["images"].to_string().contains(&saved), "{first}");
    let version = [".venv/bin/python", "-c", "import scoring; print(scoring.VERSION)"];
    ensure!(subnet.exec("validator-validator", "validator", &version)?.trim() == "2");
    Ok(())
}

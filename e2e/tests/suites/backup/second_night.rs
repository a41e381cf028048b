//! Runs the manual's nightly backup script twice, with changes in between. The backup is then restored on a server that
//! has a different name and lacks an image.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use e2e::image::EXAMPLE;
use serde_json::{Value, json};

use super::{CLUSTER, claim, fails, python, replace_cluster, use_chain_by_name, write_wallets};
use crate::plugin::actions::holds::until_holds;
use crate::plugin::actions::{self, succeeds, text};
use crate::wallet::subnet::Subnet;
use crate::world::mycelium;

const GUIDE: &str = include_str!("../../../../docs/backup.md");
const LOCAL_IMAGE: &str = "localhost/adopted/app:0123456789ab";
const APPENDS: &str = "
import itertools, time
for number in itertools.count():
    with open('/data/requests.csv', 'a') as file:
        file.write(f'{number},ok\\n')
    time.sleep(0.05)
";
const FILL: &str = "
import os
os.makedirs('/app/.cache/huggingface/hub')
for name, mib in [('/data/model.bin', 32), ('/models/old.ckpt', 1), ('/app/.cache/huggingface/hub/model', 8)]:
    open(name, 'wb').write(os.urandom(mib << 20))
";

/// The home directory of a user who follows the guide.
struct Home<'a> {
    subnet: &'a Subnet,
    path: &'a Path,
    heartbeat_url: String,
    heartbeats: mpsc::Receiver<()>,
}

impl<'a> Home<'a> {
    fn new(subnet: &'a Subnet, path: &'a Path) -> Result<Self> {
        let (listener, (sender, heartbeats)) = (TcpListener::bind("127.0.0.1:0")?, mpsc::channel());
        let heartbeat_url = format!("--noproxy '*' http://{}", listener.local_addr()?);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                sender.send(()).ok();
                stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").ok();
            }
        });
        Ok(Self { subnet, path, heartbeat_url, heartbeats })
    }

    /// Runs a script with kubectl, the plugin and restic. Returns whether it has succeeded, and its output.
    fn shell(&self, script: &str) -> Result<(bool, String)> {
        let (plugin, restic) =
            (mycelium(&self.subnet.world, self.subnet.name(), &[])?, e2e::packages::unpacked("restic", "restic")?);
        let programs =
            plugin.get_envs().find_map(|(name, value)| value.filter(|_| name == "PATH")).context("no PATH")?;
        let kubeconfig = command::run(Command::new(CLUSTER).arg("kubeconfig"))?;
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("PATH=$1:$(dirname \"$0\"):$PATH\n{script}")]).arg(restic).arg(programs);
        shell.env("HOME", self.path).env("KUBECONFIG", kubeconfig.trim());
        shell.env("RESTIC_REPOSITORY", self.path.join("restic")).env("RESTIC_PASSWORD", "test");
        let (status, result, error) = command::finish(&mut shell, b"y\n")?;
        eprintln!("$ {script}\n{error}{result}");
        Ok((status.success(), result + &error))
    }

    fn run(&self, script: &str) -> Result<String> {
        let (has_succeeded, output) = self.shell(script)?;
        ensure!(has_succeeded, "{script}");
        Ok(output)
    }

    /// Returns whether the heartbeat service has heard of a success, and the log.
    fn night(&self) -> Result<(bool, String)> {
        let script = code_block("#!/bin/sh")?.replace("https://heartbeat.example/backup", &self.heartbeat_url);
        let (has_succeeded, log) = self.shell(&script)?;
        ensure!(self.heartbeats.try_recv().is_ok() == has_succeeded);
        ensure!(!log.contains("mycelium-files-") && !log.contains("stopping"));
        Ok((has_succeeded, log))
    }

    fn kibibytes(&self, directory: &str) -> Result<u64> {
        Ok(self.run(&format!("du -sk --apparent-size ~/{directory} | cut -f1"))?.trim().parse()?)
    }
}

/// The block of the guide that starts with these words.
fn code_block(start: &str) -> Result<&'static str> {
    let mut blocks = GUIDE.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    blocks.find(|block| block.starts_with(start)).with_context(|| format!("the guide has no block with `{start}`"))
}

fn provide_local_image() -> Result<()> {
    let kubeconfig = command::run(Command::new(CLUSTER).arg("kubeconfig"))?;
    let script = r#"for socket in "$(dirname "$0")"/run/*/containerd.sock; do ctr -a "$socket" -n k8s.io images tag --force "$1" "$2"; done"#;
    let example = format!("localhost/{}:{}", EXAMPLE.0, EXAMPLE.1);
    command::run(Command::new("sh").args(["-ec", script, kubeconfig.trim(), &example, LOCAL_IMAGE])).map(drop)
}

fn patch(subnet: &Subnet, node: &str, patch: &Value) -> Result<()> {
    subnet.run(&["patch", node, "--type=merge", &format!("--patch={patch}")]).map(drop)
}

fn write(subnet: &Subnet, pod: &str, file: &str, content: &str) -> Result<()> {
    python(subnet, pod, &format!("open('{file}', 'w').write('{content}')")).map(drop)
}

fn read(subnet: &Subnet, pod: &str, file: &str) -> Result<String> {
    python(subnet, pod, &format!("print(open('{file}').read(), end='')"))
}

/// The spec of a node with further PVCs, each with its path in the pod.
fn with_claims(subnet: &Subnet, claims: &[(&str, &str)]) -> Result<Value> {
    let mut spec = actions::spec();
    let pod = &mut spec["template"]["spec"];
    pod["volumes"] = claims.iter().map(|(name, _)| claim(subnet, name)).collect::<Result<_>>()?;
    pod["containers"][0]["volumeMounts"] =
        claims.iter().map(|(name, path)| json!({ "name": name, "mountPath": path })).collect();
    Ok(spec)
}

fn start_fleet(subnet: &Subnet) -> Result<()> {
    use_chain_by_name(subnet)?;
    provide_local_image()?;
    let mut busy = with_claims(subnet, &[("models", "/models"), ("cache", "/app/.cache/huggingface")])?;
    busy["template"]["spec"]["containers"][0]["command"][2] = json!(APPENDS);
    subnet.deploy("validator", busy)?;
    let mut local = with_claims(subnet, &[("extra", "/extra")])?;
    local["template"]["spec"]["containers"][0]["image"] = json!(LOCAL_IMAGE);
    local["template"]["spec"]["containers"][0]["imagePullPolicy"] = json!("Never");
    subnet.deploy("second", local)?;
    subnet.deploy("miner", actions::spec())?;
    for pod in ["validator-validator", "validator-second", "miner-miner"] {
        write(subnet, pod, "/data/scores", "first")?;
    }
    write(subnet, "validator-second", "/extra/scores", "first")?;
    python(subnet, "validator-validator", FILL).map(drop)
}

/// `validator` excludes the only file of a PVC, and `second` loses its volume.
fn second_day(subnet: &Subnet) -> Result<()> {
    patch(subnet, "validator/validator", &json!({ "spec": { "state": { "exclude": ["*.ckpt"] } } }))?;
    patch(subnet, "validator/second", &json!({ "spec": { "suspend": true } }))?;
    subnet.run(&["delete", "pvc", "data-validator-second"])?;
    patch(subnet, "validator/second", &json!({ "spec": { "suspend": false } }))?;
    write(subnet, "validator-second", "/data/scores", "fresh")?;
    write(subnet, "validator-second", "/extra/scores", "second")?;
    write(subnet, "validator-validator", "/data/scores", "second")?;
    write(subnet, "miner-miner", "/data/scores", "damaged")
}

/// Both clusters have the same host name. So the miner gets a pin to another one, in the state in which a restore leaves it.
fn pin_miner(subnet: &Subnet) -> Result<()> {
    let template = json!({ "spec": { "nodeSelector": { "kubernetes.io/hostname": "old-server" } } });
    let metadata = json!({ "annotations": { "mycelium.network/awaits-start": "true" } });
    patch(subnet, "miner/miner", &json!({ "metadata": metadata, "spec": { "suspend": true, "template": template } }))
}

fn restore(home: &Home) -> Result<()> {
    write_wallets(home.subnet, &home.path.join(".bittensor/wallets"), &["validator", "second", "miner"])?;
    let command = "kubectl mycelium restore all ~/mycelium-backup --old-server-is-off";
    let (has_succeeded, output) = home.shell(command)?;
    let expected = ["validator/validator: running", &format!("docker save {LOCAL_IMAGE}"), "its PVC was replaced"];
    ensure!(!has_succeeded && expected.iter().all(|words| output.contains(words)));
    for node in ["validator/second", "miner/miner"] {
        until_holds(home.subnet, node, &["Restoring"])?;
        ensure!(home.subnet.get(&format!("pod/{}", node.replace('/', "-"))).is_err(), "{node} was started");
    }
    home.run(
        output.lines().find(|line| line.trim().starts_with("kubectl patch")).context("no fix for the placement")?,
    )?;
    provide_local_image()?;
    home.run(command).map(drop)
}

#[test]
#[ignore = "needs root, and deletes the cluster"]
fn second_night_is_restored_on_a_server_with_nothing_of_the_old_one() -> Result<()> {
    let (subnet, directory) = (&Subnet::start("nights")?, tempfile::tempdir()?);
    let home = &Home::new(subnet, directory.path())?;
    subnet.world.run(&["delete", "validators,miners", "--all", "--all-namespaces"])?;
    start_fleet(subnet)?;
    home.run("restic init")?;
    ensure!(home.night()?.0);
    ensure!(home.kibibytes("mycelium-backup")? < 40 << 10, "the cache is in the backup");
    let (first_snapshot, first_size) = (home.run("restic list snapshots --quiet")?, home.kibibytes("restic")?);

    second_day(subnet)?;
    let (has_succeeded, log) = home.night()?;
    ensure!(!has_succeeded && log.contains("its PVC was replaced") && log.contains("validator/validator: saved ("));
    // A chunk of restic has up to 8 MiB, and the one at each end of the model can change.
    let added = home.kibibytes("restic")? - first_size;
    eprintln!("restic has stored {added} KiB on the second night");
    ensure!(added < 17 << 10);

    home.run(&code_block("restic restore")?.replace("SNAPSHOT", first_snapshot.trim()).replace("NAME", "miner"))?;
    ensure!(read(subnet, "miner-miner", "/data/scores")? == "first");
    pin_miner(subnet)?;
    let backup = home.path.join("mycelium-backup");
    fails(subnet, &["backup", "all", text(&backup)?], &["its PVC was replaced", "miner/miner: saved ("])?;

    replace_cluster(subnet)?;
    restore(home)?;
    for (pod, file, night) in [
        ("validator-validator", "/data/scores", "second"),
        ("validator-second", "/data/scores", "first"),
        ("validator-second", "/extra/scores", "second"),
        ("miner-miner", "/data/scores", "first"),
    ] {
        ensure!(read(subnet, pod, file)? == night, "{file} of {pod} is not from the {night} night");
    }
    let rows = read(subnet, "validator-validator", "/data/requests.csv")?;
    ensure!(rows.lines().filter(|row| *row == "0,ok").count() > 1, "the rows from before the restore are missing");

    // The restore has filled all new PVCs, so only a further loss needs --force.
    succeeds(subnet, &["backup", "all", text(&backup)?])?;
    python(subnet, "miner-miner", "import os; os.remove('/data/scores')")?;
    // No earlier run has reported this loss.
    fails(
        subnet,
        &["backup", "all", text(&backup)?, "--force"],
        &["has disappeared", "repeat the command with --force"],
    )?;
    ensure!(succeeds(subnet, &["backup", "all", text(&backup)?, "--force"])?.contains("miner/miner: --force accepts"));
    ensure!(!fs::read_to_string(backup.join("index.yaml"))?.contains("archiveTime"));
    Ok(())
}

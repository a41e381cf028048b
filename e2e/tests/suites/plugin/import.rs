//! Tests `kubectl mycelium import`: the cluster accepts its output, and the imported validators and miners work.

mod long;

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use e2e::wait::wait_until;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::actions::{fails, succeeds};
use super::mycelium;
use crate::wallet::subnet::{PATIENCE, Subnet, image};
use crate::world::{World, condition_of};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../operator/plugin/tests/import/samples");
const POD: &str = "validator-validator";

const COMPOSE: &str = r#"
services:
  validator:
    image: ${SDK_IMAGE}
    command: >
      python3 redis_validator.py --netuid 7 --wallet.name ${WALLET} --wallet.hotkey validator --interval 3
      --subtensor.network ws://subtensor:9944 --label '$(NETUID) $$$$' --label ${PASSWORD}
    environment:
      REDIS_URL: redis://:${PASSWORD}@${REDIS_HOST}:6379
      LABEL: $(NETUID) $$$$
    volumes: ["~/.bittensor:/root/.bittensor"]
    depends_on:
      redis: { condition: service_healthy }
    stop_grace_period: 5s
    init: true
  redis:
    image: ${REDIS_IMAGE}
    container_name: subnet_redis
    # The validator ends if it starts before Redis is ready.
    command: [sh, -c, 'sleep 10 && exec redis-server --appendonly yes --requirepass "$$0"', "${PASSWORD}"]
    volumes: ["scores:/data"]
    healthcheck:
      test: redis-cli -a '${PASSWORD}' ping | { read answer && [ "$$answer" = PONG ]; }
volumes:
  scores:
"#;
const PASSWORD: &str = "a$(NETUID)$$b";

/// A user with a home directory, whose wallet `owner` has the hotkeys of a subnet.
struct User {
    subnet: Subnet,
    home: TempDir,
}

impl User {
    fn new(subnet: Subnet) -> Result<Self> {
        let user = Self { subnet, home: tempfile::tempdir()? };
        for name in ["validator", "miner", "miner1"] {
            let seed = format!("0x{}", hex::encode(user.subnet.seed(name)?));
            let file = json!({ "secretSeed": seed, "ss58Address": user.subnet.hotkey(name)? });
            user.write(&format!(".bittensor/wallets/owner/hotkeys/{name}"), &file.to_string())?;
        }
        Ok(user)
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.home.path().join(file);
        fs::create_dir_all(path.parent().context("the file has no directory")?)?;
        Ok(fs::write(path, text)?)
    }

    fn plugin(&self, args: &[&str]) -> Result<Command> {
        let mut command = mycelium(&self.subnet.world, self.subnet.name(), &[&["import"], args].concat())?;
        command.current_dir(self.home.path());
        Ok(command)
    }

    /// Imports, creates the Secrets with the printed commands, and applies its output.
    fn deploy(&self, name: &str, args: &[&str]) -> Result<()> {
        self.deploy_all(&[args, &["--name", name]].concat()).map(drop)
    }

    /// Like [`Self::deploy`], with the names of the file. Returns the notes.
    fn deploy_all(&self, args: &[&str]) -> Result<String> {
        let mut import = self.plugin(&[args, &["--network", self.subnet.name()]].concat())?;
        let (status, manifest, notes) = command::finish(&mut import, b"")?;
        ensure!(status.success(), "{notes}");
        for line in notes.lines().filter(|line| line.contains(" create secret ")) {
            self.shell(line)?;
        }
        self.subnet.world.kubectl.apply(manifest.as_bytes())?;
        Ok(notes)
    }

    fn shell(&self, line: &str) -> Result<String> {
        let (plugin, mut shell) = (self.plugin(&[])?, Command::new("/bin/sh"));
        shell.envs(plugin.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.args(["-ec", &format!("PATH=$PATH:/usr/bin:/bin; {line}")]).current_dir(&self.home);
        command::run(shell.env("HOME", self.home.path()))
    }

    /// Fills the volumes of the validator and the state of the miner, and starts both.
    fn move_data(&self) -> Result<()> {
        let subnet = &self.subnet;
        for file in ["miners/old.npz", "own/old.db", "own/coldkey", "wallets/owner/coldkey"] {
            self.write(&format!(".bittensor/{file}"), "content")?;
        }
        succeeds(subnet, &["prepare", "validator"])?;
        let status = subnet.get(&format!("pod/{POD}"))?["status"].take();
        ensure!(status["podIP"].is_null(), "the pod has started beside the old program: {status}");

        fails(subnet, &["start", "validator"], "no data was copied")?;
        let plugin = format!("kubectl mycelium --namespace {}", subnet.name());
        let of_redis = |filter: &str| {
            self.shell(&format!("tar -cf - -C .bittensor/own . | {filter} | {plugin} copy validator - redis:/data"))
        };
        ensure!(of_redis("head -c 1536").is_err(), "a cut stream was accepted");
        fails(subnet, &["start", "validator"], "the copy to `redis:/data` is incomplete")?;
        of_redis("cat")?;
        fails(subnet, &["copy", "validator", ".", "/opt"], "is not on a persistent volume")?;
        self.shell(&format!(
            "{plugin} copy validator .bittensor '~/.bittensor'; {plugin} start validator --wait=false"
        ))?;
        self.shell(&format!("tar -czf a.tgz -C .bittensor/miners .; {plugin} restore state miner/miner a.tgz"))
            .map(drop)
    }

    fn deploy_compose(&self, sdk: &str, redis: &str, flags: &[&str]) -> Result<()> {
        let variables = format!(
            "SDK_IMAGE={sdk}\nREDIS_IMAGE={redis}\nREDIS_HOST=subnet_redis\nWALLET=owner\nPASSWORD='{PASSWORD}'\n"
        );
        self.write("subnet/.env", &variables)?;
        self.write("subnet/compose.yaml", COMPOSE)?;
        self.deploy("validator", &[&["subnet/compose.yaml"], flags].concat())
    }
}

#[test]
#[ignore = "needs a cluster"]
fn compose_validator_with_redis_sets_weights_for_a_pm2_miner() -> Result<()> {
    let (sdk, redis) = (image("bittensor-10")?, image("redis")?);
    let user = User::new(Subnet::start("import")?)?;
    user.deploy_compose(&sdk, &redis, &[])?;
    let line = "pm2 start miner.py --kill-timeout 1000 -- --wallet.name owner --wallet.hotkey miner --axon.port 18191";
    user.deploy("miner", &[line, "--image", &sdk])?;
    let subnet = &user.subnet;
    user.move_data()?;
    subnet.until_weights()?;

    let text = "$(NETUID) $$";
    subnet.until_logged(POD, &json!({ "event": "labels", "labels": [text, PASSWORD], "variable": text }))?;
    let containers = subnet.world.containers(subnet.name(), POD)?;
    ensure!(containers.iter().all(|(_, _, restarts)| *restarts == 0), "{containers:?}");
    let scores = subnet.exec(POD, "redis", &["redis-cli", "-a", PASSWORD, "get", "scores"])?;
    ensure!(scores.contains(&subnet.hotkey("miner")?), "{scores}");

    let files = "import glob, os; os.chdir('/root/.bittensor'); print(*sorted(glob.glob('*/old*') + glob.glob('**/coldkey', recursive=True)))";
    for (pod, container, expected) in
        [(POD, "validator", "miners/old.npz own/old.db"), ("miner-miner", "miner", "miners/old.npz")]
    {
        let found = subnet.exec(pod, container, &["python3", "-c", files])?;
        ensure!(found.trim() == expected, "{pod} has {found}");
    }
    subnet.exec(POD, "redis", &["sh", "-c", "test -s /data/old.db && test ! -e /data/coldkey"])?;
    fails(subnet, &["copy", "validator", ".", "~/.bittensor"], "is not waiting for its data")?;
    subnet.until_condition("miner/miner", "AxonExposed", "True")?;
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn operator_creates_a_pod_for_each_sample() -> Result<()> {
    let user = User::new(Subnet::start("import-samples")?)?;
    let subnet = &user.subnet;
    let revision = "0".repeat(40);
    let drop = "--drop=cap_add.SYS_PTRACE,devices,extra_hosts,pid,privileged,sysctls";
    let samples: [&[&str]; 6] = [
        &["validator/compose.yaml"],
        &["census/compose.yaml", "--accept=no-docker", drop],
        &["census/compose.yaml", "--allow-host-access", "--profile=monitoring", "--env=GRAFANA_PASSWORD=x", drop],
        &["miner/compose.yaml", "--role=miner"],
        &[
            "pm2/ecosystem.config.js",
            "--image=registry.example/subnet",
            "--service=validator",
            "--service=updater",
            "--drop=stop_signal",
        ],
        &["script/start.sh", "--git=https://token@git.example/subnet", "--revision", &revision],
    ];
    let mut nodes = Vec::new();
    for (index, args) in samples.into_iter().enumerate() {
        let name = format!("sample-{index}");
        let import =
            |more: &[&str]| command::run(user.plugin(&[args, &["--name", &name], more].concat())?.current_dir(SAMPLES));
        let mut check = subnet.world.kubectl.command(&["apply", "--dry-run=server", "--filename=-"]);
        command::run_with_input(&mut check, import(&[])?.as_bytes())?;

        let seed = json!({ "secretSeed": format!("0x{}", hex::encode(subnet.seed(&name)?)), "ss58Address": subnet.hotkey(&name)? });
        subnet.run(&["create", "secret", "generic", &name, &format!("--from-literal=hotkey={seed}")])?;
        let mut list: Value =
            serde_json::from_str(&import(&["--network", subnet.name(), "--hotkey-secret", &name, "-ojson"])?)?;
        let node = list["items"].as_array_mut().and_then(|items| items.last_mut()).context("there is no node")?;
        // The pod passes admission, but does not start: its images do not exist.
        node["spec"]["template"]["spec"]["schedulingGates"] = json!([{ "name": "test" }]);
        // Otherwise it would be checked for updates in a registry.
        node["spec"]["updates"].take();
        let kind = node["kind"].as_str().context("the node has no kind")?.to_lowercase();
        subnet.world.kubectl.apply(list.to_string().as_bytes())?;
        nodes.push((kind, name));
    }
    for (kind, name) in nodes {
        wait_until(PATIENCE, &format!("a pod for {name}"), || {
            let ready = condition_of(&subnet.get(&format!("{kind}/{name}"))?, "Ready")?;
            subnet.get(&format!("pod/{kind}-{name}")).with_context(|| format!("{ready:?}"))
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn kubectl_reads_each_value_as_it_was_written() -> Result<()> {
    let values = [
        "yes",
        "N",
        "off",
        "null",
        "~",
        "1_000",
        "0755",
        "0x1f",
        "1e3",
        "1.10",
        "22:22",
        "2026-01-31",
        ".inf",
        "<<",
        "=",
        "",
        " a ",
        "a: b #c",
        "a:",
        "---",
        "a\n\tb\n\n",
        "\u{202e}\u{85}\u{feff}\u{1b}é😀",
        "'\"\\",
    ];
    let environment: serde_json::Map<_, _> =
        values.iter().enumerate().map(|(index, value)| (format!("V{index:02}"), json!(value))).collect();
    let file = json!({ "services": { "validator": { "image": "subnet", "environment": environment } } });
    let (world, directory) = (World::at_rest()?, tempfile::tempdir()?);
    let path = directory.path().join("compose.json");
    fs::write(&path, file.to_string())?;
    let yaml = command::run(mycelium(&world, "default", &["import", "--network=default"])?.arg(path))?;
    let mut read = world.kubectl.command(&["create", "--dry-run=client", "--output=json", "--filename=-"]);
    let node: Value = serde_json::from_str(&command::run_with_input(&mut read, yaml.as_bytes())?)?;
    for (index, value) in values.into_iter().enumerate() {
        let variable = &node["spec"]["template"]["spec"]["containers"][0]["env"][index];
        ensure!(variable["value"] == value, "{value:?} became {variable}");
    }
    Ok(())
}

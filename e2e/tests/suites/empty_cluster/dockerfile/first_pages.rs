//! Follows the manual as a pm2 user would: install, migrate a validator with its scores, check on it, update it, back
//! it up, make a mistake, revert the migration, and add a miner and a subtensor node.
//!
//! `pm2-server.sh` creates the user's server, on which the same hotkey also runs on a second subnet that stays under
//! pm2. The local cluster stands in for k3s, and a gateway stands in for the subtensor node's image.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::kubectl::Kubectl;
use e2e::wait::wait_until;
use serde_json::{Value, json};
use sidecar_metagraph::keys::HotkeyPair;
use tempfile::TempDir;

use super::{Builder, CHECKOUT};
use crate::empty_cluster::reader::{PATIENCE, World};
use crate::failover::fleet::MINER;
use crate::page::{Shell, examples};
use crate::wallet::subnet::image;

const CHAIN: &str = "ws://my-node.example:9944";
/// Only a terminal gets the short table.
const STATUS_IN_TERMINAL: &str = r"NO_COLOR=1 script -qec 'kubectl mycelium status' /dev/null </dev/null | tr -d '\r'";
/// Commands that only read. The reader repeats them until they show the state on the page.
const READS: [&str; 5] =
    [STATUS_IN_TERMINAL, "kubectl get", "kubectl mycelium status", "kubectl mycelium why", "kubectl mycelium history"];
/// The scores on the first day. The program cannot earn as many during the test.
const POINTS: u64 = 1000;
const OTHER_MINER_PORT: u16 = 8092;

struct Reader {
    shell: Shell,
    home: TempDir,
    /// Text of the pages, and what this reader has in its place.
    own: Vec<(&'static str, String)>,
}

impl Reader {
    /// Creates the server with its wallet, and the chain, the git server and the other miner that its programs need.
    fn new(world: &World, builder: &Builder) -> Result<Self> {
        let home = tempfile::tempdir()?;
        let hotkeys = home.path().join(".bittensor/wallets/owner/hotkeys");
        fs::create_dir_all(&hotkeys)?;
        let hotkey = |name: &str, seed: [u8; 32]| -> Result<String> {
            let address = HotkeyPair::from_seed(&seed)?.hotkey().to_string();
            let file = json!({ "secretSeed": format!("0x{}", hex::encode(seed)), "ss58Address": address });
            fs::write(hotkeys.join(name), file.to_string())?;
            Ok(address)
        };
        let other_miner = HotkeyPair::from_seed(&[3; 32])?.hotkey().to_string();
        let neurons = json!([
            { "hotkey": hotkey("hot", [1; 32])?, "coldkey": "//Alice", "stake": "50000" },
            { "hotkey": other_miner, "coldkey": "//Bob", "axon": { "ip": world.gateway, "port": OTHER_MINER_PORT } },
            { "hotkey": hotkey("miner", [2; 32])?, "coldkey": "//Alice" },
        ]);
        let rules = json!({ "tempo": 40, "weights_rate_limit": 1, "commit_reveal": false });
        let subnets = [7, 8].map(|netuid| json!({ "netuid": netuid, "hyperparameters": rules, "neurons": neurons }));
        let genesis = home.path().join("genesis.json");
        fs::write(&genesis, json!({ "subnets": subnets }).to_string())?;
        world.serve_chain(&genesis)?;

        let python = |name: &str| world.daemon(name, "/usr/bin/python3".into());
        let (address, repositories) = (world.gateway.to_string(), home.path().join("forge"));
        fs::create_dir(&repositories)?;
        world.serve(
            &python("miner").arg("-c").arg(MINER).arg(&address).arg(OTHER_MINER_PORT.to_string()),
            OTHER_MINER_PORT,
        )?;
        world.serve(
            &python("git").arg(format!("{CHECKOUT}/e2e/subnet/forge.py")).arg(repositories).arg(&address).arg("80"),
            80,
        )?;

        let node = Kubectl::of_running_cluster()?.json(&["get", "nodes"])?["items"][0].take();
        let machine = node["metadata"]["name"].as_str().context("the cluster has no machine")?;
        let public_address =
            node["status"]["addresses"][0]["address"].as_str().context("the machine has no address")?;
        let values = format!("gateway.endpoints={{{CHAIN},{CHAIN}/second}},network.create=false");
        let own = vec![
            ("$ kubectl mycelium adopt sn7", "$ kubectl mycelium adopt sn7 --yes".to_owned()),
            ("kubectl mycelium status\nVALIDATOR", format!("{STATUS_IN_TERMINAL}\nVALIDATOR")),
            ("target/programs", "$CARGO_TARGET_DIR/programs".to_owned()),
            ("make install REGISTRY=k3s\n", format!("make install REGISTRY=k3s SET='{values}'\n")),
            ("sudo install", "install".to_owned()),
            ("/usr/local/bin", "~/bin".to_owned()),
            ("server-1", machine.to_owned()),
            ("python, neurons/miner.py", format!("python3, miner.py, --axon.external_ip={public_address}")),
        ];
        let mut bash = world.bash("exec timeout 40m bash", Some(home.path()));
        bash.env("CONTAINERD", world.layout.containerd_socket(machine)).env("PYTHON_IMAGE", image("python")?);
        bash.env("MINER_IMAGE", image("bittensor-11")?);
        bash.env("SCORES", json!({ other_miner: POINTS }).to_string()).env("CHAIN", CHAIN);
        let sdk = super::bash(&format!("{CHECKOUT}/e2e/conformance/run.py --python bittensor-11"))?;
        let mut reader = Self { shell: Shell::start(bash.env("PYTHON", sdk.trim()))?, home, own };
        reader.run(&format!("{}. e2e/tests/dockerfile/pm2-server.sh && create_server", builder.prelude))?;
        Ok(reader)
    }

    fn run(&mut self, script: &str) -> Result<String> {
        let (succeeded, output) = self.shell.run(script)?;
        ensure!(succeeded, "`{script}` failed:\n{output}");
        Ok(output.trim().to_owned())
    }

    /// Runs the commands of a page from one text up to another one. An empty `end` is the end of the page.
    #[expect(clippy::print_stdout, reason = "a changed page takes its outputs from here")]
    fn follow(&mut self, page: &str, start: &str, end: &str) -> Result<()> {
        let text = fs::read_to_string(format!("{CHECKOUT}/{page}"))?;
        let (_, mut part) = text.split_once(start).with_context(|| format!("{page} has no `{start}`"))?;
        if !end.is_empty() {
            (part, _) = part.split_once(end).with_context(|| format!("{page} has no `{end}`"))?;
        }
        let part = self.own.iter().fold(part.to_owned(), |text, (shown, own)| text.replace(shown, own));
        for example in examples(&part)? {
            ensure!(!example.command.contains("finney"), "{page}: `{}` names the public chain", example.command);
            let only_reads = READS.iter().any(|read| example.command.starts_with(read));
            let deadline = if only_reads { PATIENCE } else { Duration::ZERO };
            let output = wait_until(deadline, &format!("the output in {page}"), || self.shell.check(&example))?;
            println!("$ {}\n{output}", example.command);
        }
        Ok(())
    }

    fn scores_file(&self, netuid: u16) -> PathBuf {
        self.home.path().join(format!(".bittensor/miners/owner/hot/netuid{netuid}/validator/scores.json"))
    }

    /// The best score that the program under pm2 has saved.
    fn saved_points(&self, netuid: u16) -> Result<u64> {
        best(&serde_json::from_slice(&fs::read(self.scores_file(netuid))?)?)
    }

    /// The best score that the program in the pod has found at its start.
    fn points_at_start(&mut self) -> Result<u64> {
        let log = self.run("kubectl logs validator-sn7-owner-hot")?;
        let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        best(&lines.find(|line| line["event"] == "started").with_context(|| log.clone())?["scores"])
    }

    /// Waits until an app of pm2 sets weights once more.
    fn until_weights(&mut self, app: &str) -> Result<()> {
        let count = format!(r#"grep '"weights", "success": true' ~/.pm2/logs/{app}-out.log | wc -l"#);
        let before = self.run(&count)?;
        wait_until(PATIENCE, &format!("weights of {app}"), || {
            ensure!(self.run(&count)? != before, "{}", self.run(&format!("tail ~/.pm2/logs/{app}-*.log"))?);
            Ok(())
        })
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let _ = self.run("pm2 kill");
    }
}

fn best(scores: &Value) -> Result<u64> {
    let points = scores.as_object().into_iter().flatten().filter_map(|(_, points)| points.as_u64());
    points.max().with_context(|| format!("there are no scores in {scores}"))
}

#[test]
#[ignore = "starts a cluster"]
fn pm2_validator_moves_with_its_scores_through_an_update_and_back() -> Result<()> {
    let builder = Builder::with_tools()?;
    let world = World::new()?;
    let reader = &mut Reader::new(&world, &builder)?;
    reader.until_weights("sn7")?;
    reader.until_weights("sn8")?;
    let second_subnet = reader.run("pm2 pid sn8")?;

    reader.follow("docs/install.md", "# Install", "")?;
    reader.follow("docs/migrate.md", "# Migrate from pm2", "## Updates")?;
    reader.follow("docs/daily-work.md", "# Daily work", "")?;
    let moved = reader.saved_points(7)?;
    ensure!(moved > POINTS && reader.points_at_start()? == moved, "the pod has started without the {moved} points");
    let second_points = reader.saved_points(8)?;

    reader.run("release")?;
    reader.follow("docs/migrate.md", "## Updates", "## Revert")?;
    reader.run("kubectl logs validator-sn7-owner-hot | grep 'second release'")?;
    let updated = reader.points_at_start()?;
    ensure!(updated > moved, "after the update, the program has found {updated} points");

    reader.follow("docs/updates.md", "# Updates", "")?;
    reader.follow("docs/backup.md", "# Back up", "")?;

    // A script starts the old program again.
    reader.run("(cd ~/subnet-7 && start_app 7)")?;
    reader.follow("docs/troubleshooting.md", "# Troubleshooting", "")?;
    reader.follow("docs/migrate.md", "## Revert", "")?;
    ensure!(reader.saved_points(7)? >= updated, "pm2 has not got the newer scores");
    reader.until_weights("sn7")?;

    reader.follow("docs/miners.md", "# Run a miner", "")?;
    chain_node(reader)?;

    reader.until_weights("sn8")?;
    ensure!(reader.run("pm2 pid sn8")? == second_subnet, "the second subnet was restarted");
    ensure!(reader.saved_points(8)? > second_points, "the second subnet has lost scores");
    Ok(())
}

/// The gateway uses the node of the manifest, and the public endpoint without it.
fn chain_node(reader: &mut Reader) -> Result<()> {
    let image = reader.run(
        "kubectl get pod miner-miner-1 --output=jsonpath='{.spec.initContainers[?(@.name==\"sidecar\")].image}'",
    )?;
    let mut objects: Vec<Value> =
        serde_saphyr::from_multiple(&fs::read_to_string(format!("{CHECKOUT}/docs/chain-node.yaml"))?)?;
    let set = objects.iter_mut().find(|object| object["kind"] == "StatefulSet").context("the manifest has no node")?;
    let container = &mut set["spec"]["template"]["spec"]["containers"][0];
    container["image"] = json!(image);
    container["command"] = json!(["mycelium-sidecar", "gateway"]);
    container["args"] = json!(["--listen=0.0.0.0:9944", format!("--endpoint={CHAIN}")]);
    container["readinessProbe"]["httpGet"]["path"] = json!("/readyz");
    container["resources"].take();
    let manifest = reader.home.path().join("chain-node.json");
    fs::write(&manifest, json!({ "apiVersion": "v1", "kind": "List", "items": objects }).to_string())?;
    reader.own.push(("docs/chain-node.yaml", manifest.display().to_string()));

    reader.run("cd $CHECKOUT")?;
    reader.follow("docs/gateway.md", "## Run your own subtensor node", "")?;
    reader.run("kubectl --namespace mycelium-system scale statefulset subtensor --replicas=0")?;
    let metrics = "kubectl get --raw /api/v1/namespaces/mycelium-system/services/mycelium-gateway:9944/proxy/metrics";
    wait_until(PATIENCE, "the public endpoint", || reader.run(&format!("{metrics} | grep 'in_use.*my-node.* 1'")))
        .map(drop)
}

//! Prometheus scrapes the cluster, using the chart's configuration and alerts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use e2e::cluster::network_namespace;
use e2e::layout::Layout;
use e2e::wait::wait_until;
use e2e::{command, packages};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::world::{NAMESPACE, PATIENCE, World, quickstart};

const ADDRESS: &str = "127.0.0.1:9090";
/// More blocks than the sidecar's final block is behind the best one.
const FINALITY_LAG_MAX: u64 = 8;

/// A Prometheus in the network of the cluster. It stops at the end of the test.
struct Prometheus {
    process: Child,
    namespace: PathBuf,
    _folder: TempDir,
}

impl Prometheus {
    fn start(world: &World, layout: &Layout) -> Result<Self> {
        let program = packages::unpacked("prometheus", "prometheus")?;
        let folder = tempfile::tempdir()?;
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts/mycelium/monitoring");
        // Debian's Prometheus cannot read pods from the API server, so it gets the same targets from a file.
        fs::write(folder.path().join("targets.json"), targets(world)?.to_string())?;
        let config = fs::read_to_string(source.join("prometheus.yaml"))?;
        let config =
            config.replace("kubernetes_sd_configs: [{ role: pod }]", "file_sd_configs: [{ files: [targets.json] }]");
        let config = config.replace("30s", "2s");
        fs::write(folder.path().join("prometheus.yaml"), config)?;
        fs::copy(source.join("alerts.yaml"), folder.path().join("alerts.yaml"))?;
        let namespace = network_namespace(layout);
        let mut command = command::inside(&namespace, &program);
        command.arg(format!("--config.file={}", folder.path().join("prometheus.yaml").display()));
        command.arg(format!("--storage.tsdb.path={}", folder.path().join("data").display()));
        command.arg(format!("--web.listen-address={ADDRESS}"));
        let log = fs::File::create(layout.logs().join("prometheus.log"))?;
        let process = command.stdout(Stdio::null()).stderr(log).spawn().context("cannot start Prometheus")?;
        Ok(Self { process, namespace, _folder: folder })
    }

    /// Series that an expression returns, one on each line.
    fn query(&self, expression: &str) -> Result<Vec<String>> {
        let promtool = packages::unpacked("promtool", "prometheus")?;
        let mut query = command::inside(&self.namespace, &promtool);
        let text = command::run(query.args(["query", "instant", &format!("http://{ADDRESS}"), expression]))?;
        Ok(text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect())
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // nsenter replaces itself by the program, so this is Prometheus.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The ports of all pods with the labels that Prometheus gives them before it applies its rules.
fn targets(world: &World) -> Result<Value> {
    let pods = world.kubectl.json(&["get", "pods", "--all-namespaces"])?;
    let mut targets = Vec::new();
    for pod in pods["items"].as_array().into_iter().flatten() {
        let (meta, spec) = (&pod["metadata"], &pod["spec"]);
        let mut labels =
            json!({ "__meta_kubernetes_namespace": meta["namespace"], "__meta_kubernetes_pod_name": meta["name"] });
        for (name, value) in meta["labels"].as_object().into_iter().flatten() {
            let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
            labels[format!("__meta_kubernetes_pod_label_{name}")] = value.clone();
        }
        let containers =
            [&spec["initContainers"], &spec["containers"]].map(Value::as_array).into_iter().flatten().flatten();
        for port in containers.filter_map(|container| container["ports"].as_array()).flatten() {
            let Some(ip) = pod["status"]["podIP"].as_str() else { continue };
            labels["__meta_kubernetes_pod_container_port_name"] = port["name"].clone();
            targets.push(json!({ "targets": [format!("{ip}:{}", port["containerPort"])], "labels": labels }));
        }
    }
    Ok(json!(targets))
}

/// Seed of a hotkey of the quickstart.
fn seed(world: &World, node: &str) -> Result<String> {
    let secret = world.get("secret", &format!("{node}-hotkey"))?;
    let file = BASE64_STANDARD.decode(secret["data"]["hotkey"].as_str().context("the Secret has no hotkey")?)?;
    let file: Value = serde_json::from_slice(&file)?;
    Ok(file["secretSeed"].as_str().context("the hotkey file has no seed")?.to_owned())
}

#[test]
#[ignore = "needs a cluster"]
fn an_alert_fires_for_a_second_signer() -> Result<()> {
    let world = World::at_rest()?;
    let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
    ensure!(network_namespace(&layout).exists(), "this test needs the local cluster: run `make up CLUSTER=local`");
    wait_until(PATIENCE, "miner-2 to sign", || world.expect_condition("miner", "miner-2", "Signing", "True"))?;
    let final_block = || {
        let status = world.sidecar("miner-miner-2", "/v1/status")?;
        status["chain"]["block"].as_u64().context("the sidecar has no block")
    };
    let held_at = final_block()?;
    let prometheus = Prometheus::start(&world, &layout)?;
    wait_until(PATIENCE, "the metrics of all nodes", || {
        let nodes = prometheus.query(&format!("mycelium_node_signing{{namespace=\"{NAMESPACE}\"}} == 1"))?;
        let sidecars = prometheus.query(&format!("mycelium_sidecar_registered{{namespace=\"{NAMESPACE}\"}}"))?;
        ensure!((nodes.len(), sidecars.len()) == (quickstart().len(), quickstart().len()), "{nodes:#?} {sidecars:#?}");
        Ok(())
    })?;
    let alerts = || prometheus.query("ALERTS{alertname=\"MyceliumSecondSigner\", alertstate=\"firing\"}");
    ensure!(alerts()?.is_empty(), "{:?}", alerts()?);

    // The sidecar tolerates an extrinsic whose era began before it took its Lease. An era begins at the final block.
    wait_until(PATIENCE, "the blocks before the Lease to be final", || {
        ensure!(final_block()? > held_at + FINALITY_LAG_MAX, "the sidecar held its Lease at block {held_at}");
        Ok(())
    })?;
    // Another process signs on the same subnet. The address stays, so the sidecar has nothing to publish, and only warns.
    let ip = world.axon_ip("miner-2")?;
    let seed = seed(&world, "miner-2")?;
    world.chain(&["tx", "--from", &seed, "serve-axon", "--netuid", "1", "--ip", &ip, "--port", "8091"])?;
    let fired = wait_until(PATIENCE, "the alert", || {
        let alerts = alerts()?;
        ensure!(alerts.len() == 1 && alerts[0].contains("name=\"miner-2\""), "{alerts:?}");
        world.expect_condition("miner", "miner-2", "Ready", "True")
    });
    let sidecar = ["--namespace", NAMESPACE, "exec", "miner-miner-2", "--container=sidecar", "--"];
    world.run(&[&sidecar[..], &["mycelium-sidecar", "signer", "acknowledge"]].concat())?;
    fired?;
    wait_until(PATIENCE, "the end of the alert", || {
        ensure!(alerts()?.is_empty(), "{:?}", alerts()?);
        world.expect_condition("miner", "miner-2", "Ready", "True")
    })
}

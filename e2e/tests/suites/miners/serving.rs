//! One miner: its dead server, its planned stop, and its address.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::program::{events, miner, plugin, until_working, validator};
use crate::wallet::subnet::{PATIENCE, Subnet, image};
use crate::world::SYSTEM;

const POD: &str = "miner-miner";
/// A message waits for three minutes.
const MESSAGE_PATIENCE: Duration = Duration::from_mins(8);
/// Prints the body of each request, and responds as Discord does.
const RECEIVER: &str = "
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.command, self.rfile.read(int(self.headers.get('content-length', 0))).decode())
        self.send_response(204)
        self.end_headers()
    do_GET = do_POST
HTTPServer(('', 8000), Handler).serve_forever()
";

/// The operator's Secret with the URLs of a receiver in the namespace of a test.
struct Notifications<'a>(&'a Subnet);

impl<'a> Notifications<'a> {
    fn start(subnet: &'a Subnet, image: &str) -> Result<Self> {
        let container = json!({ "name": "receiver", "image": image, "args": ["python3", "-c", RECEIVER] });
        let address = subnet.serve("receiver", json!({ "containers": [container] }), 8000)?;
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "mycelium-notifications", "namespace": SYSTEM },
            "stringData": { "url": format!("http://{address}/api/webhooks/1/token\n"), "heartbeatUrl": format!("http://{address}/ping") },
        });
        subnet.world.kubectl.apply(secret.to_string().as_bytes())?;
        Ok(Self(subnet))
    }

    fn until(&self, parts: &[&str]) -> Result<()> {
        wait_until(MESSAGE_PATIENCE, &format!("a request with {parts:?}"), || {
            let log = self.0.run(&["logs", "receiver"])?;
            ensure!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{log}");
            Ok(())
        })
    }
}

impl Drop for Notifications<'_> {
    fn drop(&mut self) {
        let _ = self.0.world.run(&["--namespace", SYSTEM, "delete", "secret/mycelium-notifications"]);
    }
}

fn pod_uid(subnet: &Subnet) -> Result<Value> {
    Ok(subnet.get(&format!("pod/{POD}"))?["metadata"]["uid"].take())
}

fn until_new_pod(subnet: &Subnet, old: &Value) -> Result<()> {
    wait_until(PATIENCE, "a new pod", || {
        ensure!(pod_uid(subnet)? != *old, "the old pod runs");
        Ok(())
    })
}

/// Seconds from the end of a miner's server to the problem in `why`, and to the message.
pub(crate) fn dead_server() -> Result<(f64, f64)> {
    let (image, subnet) = (image("bittensor-10")?, Subnet::start("dead-server")?);
    let mut spec = miner(&image, "none");
    subnet.deploy("miner", spec.clone())?;
    subnet.deploy("validator", validator(&image))?;
    let notifications = Notifications::start(&subnet, &image)?;
    let output = plugin(&subnet, &["notify"])?;
    ensure!(output == "sent a test message\nsent a heartbeat\n", "{output}");
    notifications.until(&["POST", "Mycelium works"])?;
    notifications.until(&["GET"])?;
    until_working(&subnet, "miner")?;

    subnet.exec(POD, "miner", &["python3", "-c", "open('/tmp/stop', 'w')"])?;
    let stopped = Instant::now();
    wait_until(PATIENCE, "the problem in `why`", || {
        let why = plugin(&subnet, &["why", "miner/miner"])?;
        ensure!(
            why.lines().next().is_some_and(|line| line.contains("validators") && line.contains("port 8091")),
            "{why}"
        );
        Ok(())
    })?;
    let why_s = stopped.elapsed().as_secs_f64();
    subnet.until_condition("miner/miner", "Ready", "False")?;
    // The pod stays in its Service.
    subnet.until_condition(&format!("pod/{POD}"), "Ready", "True")?;
    let node = format!("{}/miner", subnet.name());
    notifications.until(&[&node, "no longer listens on port 8091"])?;
    let message_s = stopped.elapsed().as_secs_f64();

    let old = pod_uid(&subnet)?;
    spec["watchdog"] = json!({ "restartAfterSeconds": 60 });
    subnet.deploy("miner", spec)?;
    until_new_pod(&subnet, &old)?;
    until_working(&subnet, "miner")?;
    subnet.until_condition("miner/miner", "Ready", "True")?;
    notifications.until(&[&node, "works again"])?;
    Ok((why_s, message_s))
}

#[test]
#[ignore = "needs a cluster"]
fn dead_server_is_reported_and_restarted_on_request() -> Result<()> {
    let (why_s, message_s) = dead_server()?;
    println!("the problem was in `why` after {why_s:.0} s, and in a message after {message_s:.0} s");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn open_request_ends_before_the_program() -> Result<()> {
    let (image, subnet) = (image("bittensor-10")?, Subnet::start("drain")?);
    subnet.deploy("miner", miner(&image, "slow"))?;
    subnet.deploy("validator", validator(&image))?;
    subnet.until_logged("validator-validator", &json!({ "event": "queried", "correct": true }))?;

    let asked = events(&subnet, POD, "asked")?.len();
    wait_until(PATIENCE, "the next request", || events(&subnet, POD, "asked")?.get(asked).cloned().context("none"))?;
    let before = events(&subnet, "validator-validator", "queried")?.len();
    subnet.run(&["delete", &format!("pod/{POD}"), "--wait=false"])?;
    let result = wait_until(PATIENCE, "its result", || {
        events(&subnet, "validator-validator", "queried")?.get(before).cloned().context("the request is open")
    })?;
    ensure!(result["correct"] == true, "{result}");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn address_is_right_with_node_port_after_a_new_registration_and_behind_nat() -> Result<()> {
    let full = json!({ "max_uids": 3, "immunity_period": 20, "min_non_immune_uids": 0 });
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_with("address", &full)?);
    let until_axon = |address: &str| {
        wait_until(PATIENCE, &format!("the axon {address}"), || {
            let status = subnet.get("miner/miner")?["status"].take();
            ensure!(status["neuron"]["axon"]["endpoint"] == address, "{status}");
            Ok(())
        })
    };
    let ip = |pod: &str, field: &str| {
        Ok::<_, anyhow::Error>(subnet.get(pod)?["status"][field].as_str().context("no address")?.to_owned())
    };
    let until_node_port = || {
        subnet.until_logged(POD, &json!({ "event": "axon", "success": true }))?;
        let services = subnet.run(&["get", "services", "--output=jsonpath={.items[*].spec.ports[*].nodePort}"])?;
        until_axon(&format!("{}:{}", ip(&format!("pod/{POD}"), "hostIP")?, services.trim()))
    };
    let mut spec = miner(&image, "none");
    subnet.deploy("miner", spec.clone())?;
    until_node_port()?;

    let register = |hotkey: &str| {
        let command = ["mycelium-devchain", "tx", "register", "--netuid=7", "--from=//Alice", "--hotkey", hotkey];
        wait_until(PATIENCE, "a registration", || subnet.exec("chain", "chain", &command))
    };
    let old = pod_uid(&subnet)?;
    for stranger in ["//One", "//Two", "//Three"] {
        register(stranger)?;
    }
    subnet.until_condition("miner/miner", "Registered", "False")?;
    register(&subnet.hotkey("miner")?)?;
    until_new_pod(&subnet, &old)?;
    until_node_port()?;

    // The chain's pod stands for a router.
    let router = ip("pod/chain", "podIP")?;
    spec["axon"]["address"] = json!(router);
    spec["axon"]["externalPort"] = json!(40123);
    subnet.deploy("miner", spec)?;
    until_axon(&format!("{router}:40123"))
}

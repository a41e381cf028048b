//! Tests a miner whose server stops while its process keeps running.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::json;

use super::program::{POD, miner, plugin, pod_uid, until_new_pod, until_working, validator};
use crate::wallet::subnet::{PATIENCE, Subnet, image};
use crate::world::SYSTEM;

/// A message waits for three minutes.
pub(crate) const MESSAGE_PATIENCE: Duration = Duration::from_mins(8);
/// Prints the body of each request, and responds as Discord does.
pub(crate) const RECEIVER: &str = "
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
pub(super) struct Notifications<'a>(&'a Subnet);

impl<'a> Notifications<'a> {
    pub(super) fn start(subnet: &'a Subnet, image: &str) -> Result<Self> {
        let container = json!({ "name": "receiver", "image": image, "args": ["python3", "-c", RECEIVER] });
        let address = subnet.serve("receiver", json!({ "containers": [container] }), 8000)?;
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "mycelium-notifications", "namespace": SYSTEM },
            "stringData": { "url": format!("http://{address}/api/webhooks/1/token\n"), "heartbeatUrl": format!("http://{address}/ping") },
        });
        subnet.world.kubectl.apply(secret.to_string().as_bytes())?;
        Ok(Self(subnet))
    }

    pub(super) fn until(&self, parts: &[&str]) -> Result<()> {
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

/// Seconds from the end of a miner's server to the problem in `why`, and to the message.
pub(crate) fn seconds() -> Result<(f64, f64)> {
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_with("dead-server", &json!({ "tempo": 60 }))?);
    let mut spec = miner(&image, "none");
    subnet.deploy("miner", spec.clone())?;
    subnet.deploy("validator", validator(&image))?;
    let notifications = Notifications::start(&subnet, &image)?;
    let output = plugin(&subnet, &["notify"])?;
    ensure!(output == "sent a test notification\nsent a heartbeat\n", "{output}");
    notifications.until(&["POST", "Mycelium notifications are working"])?;
    notifications.until(&["GET"])?;
    until_working(&subnet, "miner")?;
    // The wait for a message would start with an earlier problem. The operator looks at the news every 15 seconds.
    let has_no_problem = || {
        let problems = subnet.get("miner/miner")?["status"]["problems"].take();
        ensure!(problems.as_array().is_none_or(Vec::is_empty), "{problems}");
        Ok(())
    };
    wait_until(PATIENCE, "a miner without a problem", has_no_problem)?;
    std::thread::sleep(Duration::from_secs(20));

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
    let (why_s, message_s) = seconds()?;
    println!("the problem was in `why` after {why_s:.0} s, and in a message after {message_s:.0} s");
    Ok(())
}

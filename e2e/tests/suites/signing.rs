//! A container signs through its sidecar.

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};
use sidecar_metagraph::keys::verify;
use sidecar_util::Hotkey;

use crate::world::{NAMESPACE, PATIENCE, World};

/// Python function that sends a POST request to the sidecar of the pod. All scripts below begin with it.
pub(crate) const POST_JSON: &str = r#"
import http.client, json, os, socket, sys, time
class Socket(http.client.HTTPConnection):
    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(60)
        self.sock.connect(os.environ["MYCELIUM_SOCKET"])
def post_json(path, body, key=None):
    connection = Socket("sidecar")
    headers = {"Content-Type": "application/json"} | ({"Idempotency-Key": key} if key else {})
    connection.request("POST", path, json.dumps(body), headers)
    answer = connection.getresponse()
    return answer.status, json.loads(answer.read())
"#;

/// Sends a POST request from a container of the quickstart.
pub(crate) fn post_json(
    world: &World,
    (pod, container): (&str, &str),
    path: &str,
    body: &Value,
    key: &str,
) -> Result<Value> {
    let script =
        format!("{POST_JSON}\nprint(json.dumps(post_json(sys.argv[1], json.loads(sys.argv[2]), sys.argv[3])))");
    let exec = ["--namespace", NAMESPACE, "exec", pod, "--container", container, "--", "python3", "-c", &script];
    let text = world.run(&[&exec[..], &[path, &body.to_string(), key]].concat())?;
    let answer: Value = serde_json::from_str(&text).with_context(|| format!("no JSON: {text}"))?;
    ensure!(answer[0] == 200, "{path}: {answer}");
    Ok(answer[1].clone())
}

#[test]
#[ignore = "needs a cluster"]
fn miner_container_signs_and_publishes_through_its_socket() -> Result<()> {
    let world = World::at_rest()?;
    let container = ("miner-miner-2", "miner");
    // The key must be new, because the chain may already contain the extrinsics of an earlier run.
    let key = format!("suite-{}", std::process::id());
    wait_until(PATIENCE, "the sidecar to hold the Lease", || {
        world.expect_condition("miner", "miner-2", "Signing", "True")
    })?;
    let signed = post_json(&world, container, "/v1/sign", &json!({ "domain": "bytes", "text": "hello" }), &key)?;
    let hotkey: Hotkey = world.get("miner", "miner-2")?["status"]["hotkey"].as_str().context("no hotkey")?.parse()?;
    let signature = hex::decode(signed["signature"].as_str().unwrap_or_default().trim_start_matches("0x"))?;
    let signature = signature.as_slice().try_into().context("a signature has 64 bytes")?;
    ensure!(verify(&hotkey, b"<Bytes>hello</Bytes>", signature), "{signed}");

    // `axon.publish` would replace another address, so only the version is new.
    let ip = world.axon_ip("miner-2")?;
    let axon = json!({ "ip": ip, "port": 8091, "version": std::process::id() });
    let published = post_json(&world, container, "/v1/axon", &axon, &format!("{key}-axon"))?;
    wait_until(PATIENCE, "the axon in status", || {
        let axon = world.get("miner", "miner-2")?["status"]["neuron"]["axon"].clone();
        let block = &published["block"];
        let expected = json!({ "endpoint": format!("{ip}:8091"), "publishedAtBlock": block });
        ensure!(axon == expected, "{axon} instead of {expected}");
        world.expect_condition("miner", "miner-2", "AxonPublished", "True")
    })?;

    let commit = || post_json(&world, container, "/v1/commitments", &json!({ "text": "a suite was here" }), &key);
    let before = commit()?;
    ensure!(before["state"] == "finalized" && before["extrinsic"].is_string(), "{before}");
    let uid = || -> Result<Value> { Ok(world.get("pod", container.0)?["metadata"]["uid"].clone()) };
    let old = uid()?;
    world.run(&["--namespace", NAMESPACE, "delete", "pod", container.0])?;
    wait_until(PATIENCE, "the next pod", || {
        ensure!(uid()? != old, "still the old one");
        world.run(&["--namespace", NAMESPACE, "wait", "--for=condition=Ready", "--timeout=1s", "pod", container.0])
    })?;
    wait_until(PATIENCE, "the next sidecar to hold the Lease", || {
        let status = world.sidecar(container.0, "/v1/status")?["signer"].take();
        ensure!(status["state"] == "held", "{status}");
        Ok(())
    })?;
    let after = commit()?;
    ensure!(after == before, "the commitment was sent again: {after} after {before}");
    Ok(())
}

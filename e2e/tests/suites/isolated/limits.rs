//! Large responses from an image registry cannot crash the operator, which runs with the chart's memory limit.

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::json;

use super::{secret, validator};
use crate::world::{PATIENCE, World, condition_of};

/// The name of a repository is the response that is large, and its size. Its tags are as many as fit.
const REGISTRY: &str = r#"
import re
from http.server import *
class Registry(BaseHTTPRequestHandler):
    def do_GET(self):
        large = re.search(r"(token|tags|manifest)-(\d+)", self.path)
        part = "token" if self.path.startswith("/token") else "tags" if "/tags/" in self.path else "manifest"
        size = int(large[2]) if large and large[1] == part else 40
        self.send_response(200)
        self.send_header("WWW-Authenticate", f'Bearer realm="http://{self.headers["Host"]}/token"')
        self.end_headers()
        if self.command == "GET":
            self.wfile.write((b'{"token":"t","tags":[' + b'"",' * (size // 3 - 11) + b'"1.0.0"]}').ljust(size))
    do_HEAD = do_GET
ThreadingHTTPServer(("", 5000), Registry).serve_forever()
"#;

#[test]
#[ignore = "needs a cluster"]
fn large_response_of_a_registry_is_a_problem_of_its_node_only() -> Result<()> {
    let world = World::at_rest()?;
    let restarts = world.operator_restarts()?;
    let namespace = world.kubectl.namespace("limits")?;
    let get = |object: &str| world.kubectl.json(&["--namespace", namespace.name(), "get", object]);
    let mut node = validator(namespace.name(), "large");
    let mut spec = node["spec"]["template"]["spec"].clone();
    spec["containers"][0]["command"][2] = json!(REGISTRY);
    spec["containers"][0]["readinessProbe"] = json!({ "tcpSocket": { "port": 5000 }, "periodSeconds": 1 });
    // Without a request, the registry gets too little CPU time on a busy machine to answer within a minute.
    spec["containers"][0]["resources"]["requests"]["cpu"] = json!("30m");
    let metadata = json!({ "name": "registry", "namespace": namespace.name() });
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec });
    wait_until(PATIENCE, "the registry's pod", || world.kubectl.apply(pod.to_string().as_bytes()))?;
    world.kubectl.apply(secret(namespace.name(), "hotkey", 95).to_string().as_bytes())?;
    let address = wait_until(PATIENCE, "the registry", || {
        let pod = get("pod/registry")?;
        ensure!(condition_of(&pod, "Ready")?.0 == "True", "not ready");
        Ok(pod["status"]["podIP"].as_str().context("no address")?.to_owned())
    })?;

    node["spec"]["updates"] = json!({ "versions": "*", "plainHttp": true });
    for (part, mib) in [("tags", 16), ("token", 1), ("manifest", 1)] {
        for (bytes, fits) in [((mib << 20) + 1, false), (mib << 20, true), ((10 * mib) << 20, false)] {
            node["spec"]["template"]["spec"]["containers"][0]["image"] =
                json!(format!("{address}:5000/{part}-{bytes}"));
            world.kubectl.apply(node.to_string().as_bytes())?;
            wait_until(PATIENCE, &format!("the result for {part} of {bytes} bytes"), || {
                let node = get("validator/large")?;
                ensure!(node["status"]["observedGeneration"] == node["metadata"]["generation"], "not seen yet");
                let (status, reason, message) = condition_of(&node, "ImageCurrent")?;
                let is_refused = reason == "RegistryUnreachable" && message.contains(&format!("larger than {mib} MiB"));
                let is_read = match part {
                    "tags" => message.contains("more than 100000 tags"),
                    _ => status != "Unknown" && !reason.starts_with("Registry"),
                };
                ensure!(if fits { is_read } else { is_refused }, "{reason}: {message}");
                Ok(())
            })?;
        }
    }
    ensure!(world.operator_restarts()? == restarts, "the operator has restarted");
    world.run(&["--namespace", namespace.name(), "delete", "validator/large", "--timeout=60s"]).map(drop)
}

//! Tests a server that is already in use: it runs other software, its disk can fill up, and its host name can change.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::daemon::Registry;
use e2e::cluster::programs::Programs;
use e2e::cluster::{Cluster, Wanted};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::Server;
use crate::empty_cluster::reader::PATIENCE;
use crate::miners::dead_server::{MESSAGE_PATIENCE, RECEIVER};
use crate::world::condition_of;

const AXON_PORT: u16 = 8091;

impl Server {
    fn until_reason(&self, node: &str, type_: &str, reason: &str) -> Result<()> {
        wait_until(PATIENCE, &format!("{type_} of {node} to be {reason}"), || {
            let found = condition_of(&self.kubectl.json(&["get", node])?, type_)?;
            ensure!(found.1 == reason, "{found:?}");
            Ok(())
        })
    }

    /// `number` selects a hotkey of the quickstart.
    fn apply_miner(&self, name: &str, number: usize, gate: Option<Value>) -> Result<()> {
        let quickstart = fs::read_to_string(self.world.checkout.join("e2e/quickstart.yaml"))?;
        let hotkey = quickstart.lines().filter(|line| line.contains("ss58Address")).nth(number).context("no hotkey")?;
        self.kubectl.run(&["create", "secret", "generic", name, &format!("--from-literal=hotkey={hotkey}")])?;
        let args = ["-m", "http.server", &AXON_PORT.to_string()];
        let mut pod = json!({
            "terminationGracePeriodSeconds": 1,
            "containers": [{ "name": "miner", "image": "localhost/mycelium/example:dev", "args": args }],
        });
        if let Some(gate) = gate {
            pod["volumes"] = json!([{ "name": "first-start", "configMap": gate }]);
            pod["containers"][0]["volumeMounts"] = json!([{ "name": "first-start", "mountPath": "/gate" }]);
        }
        let spec = json!({
            "hotkeySecretRef": { "name": name }, "axon": { "exposure": "HostPort" }, "state": { "path": "/data" },
            "template": { "spec": pod },
        });
        let miner = json!({ "apiVersion": "mycelium.network/v1alpha1", "kind": "Miner", "metadata": { "name": name }, "spec": spec });
        self.kubectl.apply(miner.to_string().as_bytes()).map(drop)
    }
}

#[test]
#[ignore = "starts a cluster"]
fn other_programs_a_small_disk_and_a_new_host_name_cost_nothing() -> Result<()> {
    let server = Server::new()?;
    server.first_weights()?;
    taken_port(&server).context("port")?;
    refused_size(&server).context("size")?;
    rename(&server).context("rename")
}

fn taken_port(server: &Server) -> Result<()> {
    let old = server.world.daemon("old-miner", "/usr/bin/python3".into()).arg("-m").arg("http.server");
    let old = old.arg(AXON_PORT.to_string());
    server.world.serve(&old, AXON_PORT)?;

    server.apply_miner("imported", 3, Some(json!({ "name": "miner-imported-state-restored" })))?;
    // A sparse file, which no disk could take.
    server.run("mkdir ~/data && truncate --size=8T ~/data/large")?;
    server.refuses("kubectl mycelium copy imported ~/data /data", "is too full for 8192.0 GiB")?;
    server.run("rm ~/data/large && kubectl mycelium copy imported ~/data /data")?;
    server.refuses("kubectl mycelium start imported", "another process is listening on port 8091")?;
    server.kubectl.run(&["delete", "miner", "imported"])?;

    server.apply_miner("new", 4, None)?;
    server.until_reason("miner/new", "Ready", "PortInUse")?;
    server.prints("kubectl mycelium why new || true", "another process is listening on port 8091")?;
    ensure!(server.pod("miner-new").is_err(), "the miner has a pod");
    Registry::new(&server.world.layout).stop("old-miner", Duration::from_secs(5));
    server.until_reason("miner/new", "Ready", "AsExpected")?;

    // A later start checks nothing.
    wait_until(PATIENCE, "the pod to be proven", || server.kubectl.run(&["get", "configmap", "miner-new-last-good"]))?;
    server.world.serve(&old, AXON_PORT)?;
    server.run("kubectl mycelium restart new --timeout=3m && kubectl delete miner new").map(drop)
}

fn refused_size(server: &Server) -> Result<()> {
    for (size, reason) in [("5Gi", "RejectedByApiServer"), ("1Gi", "AsExpected")] {
        let patch = json!({ "spec": { "state": { "size": size } } });
        server.kubectl.run(&["patch", "validator", "first", "--type=merge", &format!("--patch={patch}")])?;
        server.until_reason("validator/first", "UpToDate", reason)?;
    }
    Ok(())
}

fn rename(server: &Server) -> Result<()> {
    let (layout, old) = (&server.world.layout, server.machine()?);
    let python = |code: &str| {
        server.kubectl.run(&["exec", "validator-first", "--container=validator", "--", "python3", "-c", code])
    };
    python("open('/data/scores', 'w').write('earned')")?;
    let receiver = server.world.daemon("receiver", "/usr/bin/python3".into()).arg("-u").arg("-c");
    server.world.serve(&receiver.arg(RECEIVER.replace("8000", "8001")), 8001)?;
    let url = format!("--from-literal=url=http://{}:8001/api/webhooks/1/token", server.world.gateway);
    server.kubectl.run(&[
        "create",
        "secret",
        "generic",
        "mycelium-notifications",
        "--namespace=mycelium-system",
        &url,
    ])?;

    let cluster = Cluster::open(layout, Programs::chosen(layout)?, &Wanted::default())?;
    cluster.machine(&old)?.rename("renamed")?;
    server.until_reason("validator/first", "Ready", "MachineRenamed")?;
    server.prints("kubectl mycelium why first || true", &format!("echo 'node-name: {old}'"))?;
    wait_until(MESSAGE_PATIENCE, "the message", || {
        let log = fs::read_to_string(Registry::new(layout).log_file("receiver"))?;
        ensure!(log.contains("now has the name"), "{log}");
        Ok(())
    })?;

    // The steps of the message.
    cluster.machine(&old)?.rename(&old)?;
    server.kubectl.run(&["delete", "node", "renamed"])?;
    server.until_reason("validator/first", "Ready", "AsExpected")?;
    let scores = wait_until(PATIENCE, "the program", || python("print(open('/data/scores').read())"))?;
    ensure!(scores.trim() == "earned", "{scores}");
    Ok(())
}

//! Tests the resource fields that configure sidecar features.

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use crate::signing::post_json;
use crate::world::{NAMESPACE, PATIENCE, World};

const POD: (&str, &str) = ("miner-miner-2", "miner");

/// Changes a miner of the quickstart until the end of a test.
struct Patched<'a>(&'a World);

impl<'a> Patched<'a> {
    fn new(world: &'a World, spec: &Value) -> Result<Self> {
        let patched = Self(world);
        patched.patch(spec)?;
        Ok(patched)
    }

    fn patch(&self, spec: &Value) -> Result<()> {
        let patch = format!("--patch={}", json!({ "spec": spec }));
        self.0.run(&["--namespace", NAMESPACE, "patch", "miner", "miner-2", "--type=merge", &patch]).map(drop)
    }
}

impl Drop for Patched<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.patch(&json!({ "signer": null, "axon": { "gate": null } })) {
            eprintln!("cannot restore miner-2: {error:#}");
        }
    }
}

#[test]
#[ignore = "needs a cluster"]
fn published_axon_gate_lets_only_verified_requests_through() -> Result<()> {
    let world = World::at_rest()?;
    let ip = world.axon_ip("miner-2")?;
    let _patched = Patched::new(&world, &json!({ "axon": { "gate": {} } }))?;
    wait_until(PATIENCE, "the axon on the chain", || {
        let miner = world.get("miner", "miner-2")?;
        let endpoint = &miner["status"]["neuron"]["axon"]["endpoint"];
        ensure!(*endpoint == format!("{ip}:8091"), "{endpoint}");
        world.expect_condition("miner", "miner-2", "AxonPublished", "True")?;
        world.expect_condition("miner", "miner-2", "UpToDate", "True")
    })?;
    // A request without a signature ends at the gate.
    let script = "import sys, urllib.request, urllib.error\n\
        try: print(urllib.request.urlopen(sys.argv[1], b'{}', 10).status)\n\
        except urllib.error.HTTPError as error: print(error.code, error.read().decode())";
    let url = format!("http://{ip}:8091/work");
    let exec = [
        "--namespace",
        NAMESPACE,
        "exec",
        "miner-miner-1",
        "--container",
        "miner",
        "--",
        "python3",
        "-c",
        script,
        &url,
    ];
    wait_until(PATIENCE, "the gate to reject an unsigned request", || {
        let answer = world.run(&exec)?;
        ensure!(answer.starts_with("422") && answer.contains("Field required"), "{answer}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster"]
fn signer_policy_changes_without_a_restart() -> Result<()> {
    let world = World::at_rest()?;
    let domain = |name: &str| json!({ "signer": { "policy": { "domains": [{ "name": name, "form": "Bytes" }] } } });
    let patched = Patched::new(&world, &domain("one"))?;
    let sign =
        |domain: &str| post_json(&world, POD, "/v1/sign", &json!({ "domain": domain, "text": "hello" }), "fields");
    wait_until(PATIENCE, "the policy", || sign("one"))?;
    let refused = sign("two").expect_err("the policy has no such domain").to_string();
    ensure!(refused.contains("policy-denied"), "{refused}");
    // The new pod responds before its status has the ids of all containers.
    let containers = wait_until(PATIENCE, "the ids of the containers", || {
        let containers = world.containers(NAMESPACE, POD.0)?;
        ensure!(!containers.is_empty() && containers.iter().all(|(_, id, _)| !id.is_empty()), "{containers:?}");
        Ok(containers)
    })?;
    patched.patch(&domain("two"))?;
    wait_until(PATIENCE, "the new policy", || sign("two"))?;
    ensure!(sign("one").is_err(), "the old domain is still allowed");
    let after = world.containers(NAMESPACE, POD.0)?;
    ensure!(after == containers, "the pod was restarted: {containers:?} became {after:?}");
    Ok(())
}

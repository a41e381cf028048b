//! Tests how groups form, change and dissolve, in Networks other than the quickstart's.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use e2e::kubectl::TestNamespace;
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::{hotkey, secret, validator};
use crate::world::{PATIENCE, World, condition_of};

/// A Network of its own on the chain of the quickstart.
pub(crate) struct OwnNetwork<'a> {
    world: &'a World,
    pub(crate) namespace: TestNamespace,
    pub(crate) name: String,
}

impl<'a> OwnNetwork<'a> {
    pub(crate) fn new(world: &'a World, name: &str) -> Result<Self> {
        let namespace = world.kubectl.namespace(name)?;
        let name = namespace.name().to_owned();
        let spec = &world.kubectl.json(&["get", "network", "default"])?["spec"];
        let spec = json!({ "netuid": spec["netuid"], "allowPrivateAddresses": true });
        let version = "mycelium.network/v1alpha1";
        let network = json!({ "apiVersion": version, "kind": "Network", "metadata": { "name": name }, "spec": spec });
        world.kubectl.apply(network.to_string().as_bytes())?;
        Ok(Self { world, namespace, name })
    }

    /// Creates a Secret with a registered hotkey, and returns the hotkey.
    fn create_secret(&self, name: &str, seed: u8) -> Result<String> {
        let hotkey = hotkey(seed);
        // Fails if an earlier run has registered the hotkey.
        let _ = self.world.chain(&["tx", "register", "--from", "//Ferdie", "--hotkey", &hotkey, "--netuid", "1"]);
        self.world.kubectl.apply(secret(self.namespace.name(), name, seed).to_string().as_bytes())?;
        Ok(hotkey)
    }

    /// Creates a Validator with a registered hotkey of its own.
    pub(crate) fn create(&self, name: &str, seed: u8, change: impl FnOnce(&mut Value)) -> Result<()> {
        self.create_secret(&format!("{name}-hotkey"), seed)?;
        let mut node = validator(self.namespace.name(), name);
        node["spec"]["networkRef"] = json!({ "name": self.name });
        node["spec"]["hotkeySecretRef"]["name"] = json!(format!("{name}-hotkey"));
        node["spec"]["storage"]["size"] = json!("256Mi");
        change(&mut node);
        self.world.kubectl.apply(node.to_string().as_bytes()).map(drop)
    }

    fn until_led_by(&self, name: &str, patience: Duration) -> Result<Value> {
        let leader = format!("{}/{name}", self.namespace.name());
        wait_until(patience, &format!("{leader} to lead"), || {
            let network = self.world.kubectl.json(&["get", "network", &self.name])?;
            let group = network["status"]["group"].clone();
            let led = condition_of(&network, "LeaderElected")?;
            ensure!(group["leaderName"] == leader, "{led:?}: {group}");
            Ok(group)
        })
    }

    fn delete(&self, name: &str) -> Result<()> {
        let args = ["--namespace", self.namespace.name(), "delete", "validator", name, "--timeout=90s"];
        self.world.run(&args).map(drop)
    }
}

impl Drop for OwnNetwork<'_> {
    fn drop(&mut self) {
        let _ =
            self.world.run(&["--namespace", self.namespace.name(), "delete", "validator", "--all", "--timeout=90s"]);
        let _ = self.world.run(&["delete", "network", &self.name, "--wait=false"]);
    }
}

#[test]
#[ignore = "needs a cluster"]
fn validator_with_another_hotkey_replaces_the_only_one() -> Result<()> {
    let world = World::at_rest()?;
    let network = OwnNetwork::new(&world, "only")?;
    network.create("first", 71, |_| {})?;
    let first = network.until_led_by("first", PATIENCE)?;
    network.delete("first")?;
    let started = Instant::now();
    network.create("second", 72, |_| {})?;
    let second = network.until_led_by("second", 2 * PATIENCE)?;
    println!("the second validator led after {:?}", started.elapsed());
    ensure!(second["previous"] == json!([first["clusterId"]]), "{second}");

    // The first one returns with its old volume, and joins the new group.
    network.create("first", 71, |_| {})?;
    wait_until(PATIENCE, "the first validator to join the new group", || {
        let path = format!("/api/v1/namespaces/{}/pods/validator-first:9100/proxy/v1/status", network.namespace.name());
        let status: Value = serde_json::from_str(&world.run(&["get", "--raw", &path])?)?;
        let (group, expected) = (&status["group"], (&second["clusterId"], "learner"));
        ensure!((&group["cluster_id"], group["role"].as_str()) == (expected.0, Some(expected.1)), "{group}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster"]
fn validator_that_cannot_be_scheduled_does_not_block_the_group() -> Result<()> {
    let world = World::at_rest()?;
    let network = OwnNetwork::new(&world, "pending")?;
    network.create("stuck", 73, |node| {
        node["spec"]["template"]["spec"]["nodeSelector"] = json!({ "example.com/no-such-machine": "true" });
    })?;
    wait_until(PATIENCE, "the group to wait for the first validator", || {
        let status = world.kubectl.json(&["get", "network", &network.name])?;
        let (_, _, message) = condition_of(&status, "LeaderElected")?;
        ensure!(message.contains("/stuck is about to bootstrap the group: its sidecar does not respond"), "{message}");
        Ok(())
    })?;
    network.create("works", 74, |_| {})?;
    let started = Instant::now();
    network.until_led_by("works", Duration::from_mins(3))?;
    println!("the other validator led after {:?}", started.elapsed());
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn another_hotkey_starts_with_its_own_volume_and_the_group_goes_on() -> Result<()> {
    let world = World::at_rest()?;
    let network = OwnNetwork::new(&world, "hotkeys")?;
    let namespace = network.namespace.name();
    network.create("changes", 75, |_| {})?;
    let before = network.until_led_by("changes", PATIENCE)?;
    network.create("stays", 76, |_| {})?;
    let old = hotkey(75);
    let new = network.create_secret("next-hotkey", 77)?;

    let get = |object: &str| world.kubectl.json(&["--namespace", namespace, "get", object]);
    let status = |name: &str| -> Result<Value> {
        let path = format!("/api/v1/namespaces/{namespace}/pods/validator-{name}:9100/proxy/v1/status");
        Ok(serde_json::from_str(&world.run(&["get", "--raw", &path])?)?)
    };
    let until_member = |hotkey: &str| {
        wait_until(PATIENCE, &format!("{hotkey} to be a member"), || {
            let group = status("stays")?["group"].clone();
            let members = [&group["voters"], &group["learners"]].map(|list| list.as_array().cloned());
            let members: Vec<Value> = members.into_iter().flatten().flatten().collect();
            ensure!(members.len() == 2 && members.contains(&json!(hotkey)), "{group}");
            ensure!(group["cluster_id"] == before["clusterId"], "another group: {group}");
            Ok(())
        })
    };
    // Changes the hotkey, and returns the name of the claim that the new pod mounts.
    let run_with = |secret: &str, hotkey: &str| {
        let patch = json!({ "spec": { "hotkeySecretRef": { "name": secret } } });
        let patch = format!("--patch={patch}");
        world.run(&["--namespace", namespace, "patch", "validator", "changes", "--type=merge", &patch])?;
        wait_until(PATIENCE, &format!("the pod to run with {hotkey}"), || {
            ensure!(status("changes")?["hotkey"] == hotkey, "still the other one");
            let node = get("validator/changes")?;
            ensure!(node["status"]["hotkey"] == hotkey, "the status names {}", node["status"]["hotkey"]);
            let (signing, reason, message) = condition_of(&node, "Signing")?;
            ensure!(signing == "True", "{reason}: {message}");
            Ok(())
        })?;
        let pod = get("pod/validator-changes")?;
        let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
        let state = volumes.find(|volume| volume["name"] == "mycelium-state").context("the pod has no state")?;
        let claim = state["persistentVolumeClaim"]["claimName"].as_str().context("the state is on no claim")?;
        let label =
            get(&format!("persistentvolumeclaim/{claim}"))?["metadata"]["labels"]["mycelium.network/hotkey"].take();
        ensure!(label == hotkey, "the volume is of {label}");
        Ok(claim.to_owned())
    };
    until_member(&old)?;
    let first = run_with("changes-hotkey", &old)?;

    // Only a pod that has worked can be recreated.
    wait_until(PATIENCE, "the pod to count as working", || {
        let phase = get("validator/changes")?["status"]["phase"].take();
        ensure!(phase == "Working", "the phase is {phase}");
        Ok(())
    })?;
    // No test registers this hotkey, so the old one keeps running, also in a new pod.
    world.kubectl.apply(secret(namespace, "unregistered", 79).to_string().as_bytes())?;
    run_with("unregistered", &old)?;
    wait_until(PATIENCE, "the change to wait", || {
        let (_, reason, message) = condition_of(&get("validator/changes")?, "UpToDate")?;
        ensure!(reason == "AwaitingRegistration", "{reason}: {message}");
        Ok(())
    })?;
    world.run(&["--namespace", namespace, "delete", "pod", "validator-changes"])?;
    ensure!(run_with("unregistered", &old)? == first, "the new pod has another volume");

    let second = run_with("next-hotkey", &new)?;
    ensure!(first != second, "both hotkeys use {first}");
    until_member(&new)?;
    let reservations = world.kubectl.json(&["get", "hotkeyreservations"])?;
    let mut reserved = reservations["items"].as_array().into_iter().flatten().map(|held| &held["spec"]["hotkey"]);
    ensure!(!reserved.any(|hotkey| *hotkey == old), "the old hotkey is still reserved");

    ensure!(run_with("changes-hotkey", &old)? == first, "the old hotkey has lost its volume");
    until_member(&old)
}

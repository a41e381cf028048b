//! Only one Validator or Miner can use a hotkey on each subnet.

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::{hotkey, lease_of, secret, validator};
use crate::world::{PATIENCE, World, condition_of};

/// A Secret with the hotkey of a seed, and a Validator of it.
fn manifest(namespace: &str, name: &str, seed: u8) -> Value {
    let items = [secret(namespace, "hotkey", seed), validator(namespace, name)];
    json!({ "apiVersion": "v1", "kind": "List", "items": items })
}

#[test]
#[ignore = "needs a cluster"]
fn deleted_validator_frees_its_hotkey_and_keeps_its_volume() -> Result<()> {
    let world = World::at_rest()?;
    let first = world.kubectl.namespace("first")?;
    let second = world.kubectl.namespace("second")?;
    let get = |namespace: &str, object: &str| world.kubectl.json(&["--namespace", namespace, "get", object]);
    world.kubectl.apply(manifest(first.name(), "one", 61).to_string().as_bytes())?;
    wait_until(PATIENCE, "the pod of the first", || {
        let pod = get(first.name(), "pod/validator-one")?;
        ensure!(pod["status"]["phase"] == "Running", "{}", pod["status"]["phase"]);
        Ok(())
    })?;
    let (status, reason, message) = condition_of(&get(first.name(), "validator/one")?, "Registered")?;
    ensure!((status.as_str(), reason.as_str()) == ("False", "NotRegistered"), "{status} {reason}: {message}");

    world.kubectl.apply(manifest(second.name(), "two", 61).to_string().as_bytes())?;
    wait_until(PATIENCE, "the second Validator to be rejected", || {
        let (status, reason, message) = condition_of(&get(second.name(), "validator/two")?, "HotkeyReserved")?;
        ensure!((status.as_str(), reason.as_str()) == ("False", "HotkeyInUse"), "{status} {reason}");
        let holder = format!("Validator {}/one", first.name());
        ensure!(message.contains(&holder), "{message} does not name {holder}");
        Ok(())
    })?;
    ensure!(get(second.name(), "pod/validator-two").is_err(), "the second Validator has a pod");
    let events = world.events(second.name(), "two")?;
    ensure!(events.iter().any(|event| event.starts_with("HotkeyInUse: ")), "{events:?}");

    world.run(&["--namespace", first.name(), "delete", "validator/one", "--timeout=60s"])?;
    wait_until(PATIENCE, "the owned objects to be deleted", || {
        for object in
            ["pod", "service", "serviceaccount", "role", "rolebinding"].map(|kind| format!("{kind}/validator-one"))
        {
            ensure!(get(first.name(), &object).is_err(), "{object} is still there");
        }
        Ok(())
    })?;
    get(first.name(), "persistentvolumeclaim/state-validator-one")?;
    wait_until(PATIENCE, "the second Validator to start", || {
        let pod = get(second.name(), "pod/validator-two")?;
        ensure!(pod["status"]["phase"] == "Running", "{}", pod["status"]["phase"]);
        Ok(())
    })?;
    world.run(&["--namespace", second.name(), "delete", "validator/two", "--timeout=60s"])?;
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn node_with_the_key_takes_the_hotkey_from_one_with_only_its_address() -> Result<()> {
    let world = World::at_rest()?;
    let (stranger, owner) = (world.kubectl.namespace("stranger")?, world.kubectl.namespace("owner")?);
    let get = |namespace: &str, object: &str| world.kubectl.json(&["--namespace", namespace, "get", object]);
    let expect = |namespace: &str, name: &str, type_: &str, expected: &str| {
        wait_until(PATIENCE, &format!("{expected} of {name}"), || {
            let (_, reason, message) = condition_of(&get(namespace, &format!("validator/{name}"))?, type_)?;
            ensure!(reason == expected, "{reason}: {message}");
            Ok(())
        })
    };
    // Fails if an earlier run has registered the hotkey.
    let _ = world.chain(&["tx", "register", "--from", "//Ferdie", "--hotkey", &hotkey(93), "--netuid", "1"]);
    let mut claim = manifest(stranger.name(), "claim", 94);
    let spec = &mut claim["items"][1]["spec"];
    spec["signer"] = json!({ "delegate": { "secretRef": spec["hotkeySecretRef"].take(), "grant": "Proxy" } });
    spec["hotkey"] = json!(hotkey(93));
    world.kubectl.apply(claim.to_string().as_bytes())?;
    expect(stranger.name(), "claim", "Signing", "GrantMissing")?;
    expect(stranger.name(), "claim", "HotkeyReserved", "HotkeyUnproved")?;

    world.kubectl.apply(manifest(owner.name(), "own", 93).to_string().as_bytes())?;
    expect(owner.name(), "own", "HotkeyReserved", "AsExpected")?;
    expect(stranger.name(), "claim", "HotkeyReserved", "HotkeyInUse")?;
    wait_until(PATIENCE, "the owner's pod to be the only one", || {
        ensure!(get(stranger.name(), "pod/validator-claim").is_err(), "the stranger has a pod");
        ensure!(condition_of(&get(owner.name(), "validator/own")?, "Signing")?.0 == "True", "the owner does not sign");
        Ok(())
    })?;
    world.run(&["--namespace", stranger.name(), "delete", "validator/claim", "--timeout=60s"])?;
    world.run(&["--namespace", owner.name(), "delete", "validator/own", "--timeout=60s"]).map(drop)
}

#[test]
#[ignore = "needs a cluster"]
fn hotkey_signs_on_two_subnets() -> Result<()> {
    let world = World::at_rest()?;
    let network = json!({
        "apiVersion": "mycelium.network/v1alpha1", "kind": "Network", "metadata": { "name": "second-subnet" },
        "spec": { "netuid": 0, "allowPrivateAddresses": true },
    });
    world.kubectl.apply(network.to_string().as_bytes())?;
    let (first, second) = (world.kubectl.namespace("first-subnet")?, world.kubectl.namespace("second-subnet")?);
    let result = (|| {
        let signing = |namespace: &str| {
            wait_until(PATIENCE, &format!("Signing of {namespace}"), || {
                let node = world.kubectl.json(&["--namespace", namespace, "get", "validator", "v"])?;
                let (status, reason, message) = condition_of(&node, "Signing")?;
                ensure!(status == "True", "{status} {reason}: {message}");
                Ok(())
            })
        };
        let on = |namespace: &str, network: &str| {
            let mut validator = validator(namespace, "v");
            validator["spec"]["networkRef"] = json!({ "name": network });
            validator["spec"]["storage"]["retention"] = json!("Delete");
            let manifest =
                json!({ "apiVersion": "v1", "kind": "List", "items": [secret(namespace, "hotkey", 62), validator] });
            world.kubectl.apply(manifest.to_string().as_bytes())
        };
        on(first.name(), "default")?;
        on(second.name(), "second-subnet")?;
        signing(first.name())?;
        signing(second.name())?;
        let lease = lease_of(&world, second.name(), &hotkey(62))?;
        ensure!(lease_of(&world, first.name(), &hotkey(62))? != lease, "both subnets use {lease}");

        let signer = || -> Result<Value> {
            let path = format!("/api/v1/namespaces/{}/pods/validator-v:9100/proxy/v1/status", second.name());
            Ok(serde_json::from_str::<Value>(&world.run(&["get", "--raw", &path])?)?["signer"].take())
        };
        let before = signer()?;
        world.run(&["--namespace", first.name(), "delete", "validator", "v"])?;
        let after = signer()?;
        ensure!(after["state"] == "held" && after["epoch"] == before["epoch"], "{after} after {before}");
        Ok(())
    })();
    drop((first, second));
    world.run(&["delete", "network", "second-subnet", "--wait=false"])?;
    result
}

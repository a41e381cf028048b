//! The validators' store never loses an acknowledged write.

use std::fs::DirEntry;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result, ensure};
use e2e::layout::Layout;
use e2e::wait::wait_until;
use serde_json::{Value, json};

use crate::world::{NAMESPACE, PATIENCE, World, quickstart};

/// Writes keys one after the other, and prints those that the store has acknowledged. A miner may have 100 keys.
const WRITE: &str = "
import sys, time
from mycelium.store import Store
hotkey, part = sys.argv[1:]
store = Store(timeout=30)
for number in range(30):
    try:
        store.put(f'miners/{hotkey}/{part}/{number:02}', part)
        print(f'{number:02}', flush=True)
    except Exception as error:
        print(error, file=sys.stderr)
    time.sleep(0.5)
";

/// Prints all keys that the writer has written.
const READ: &str = "
import sys
from mycelium.store import Store
hotkey, part = sys.argv[1:]
for entry in Store(timeout=30).range(f'miners/{hotkey}/{part}/'):
    print(entry.key.decode().rpartition('/')[2])
";

const DELETE: &str = "
import sys
from mycelium.store import Store
Store(timeout=30).delete(prefix=f'miners/{sys.argv[1]}/')
";

/// Arguments that run a script in the user's container of a node.
fn python<'a>(kind: &'a str, pod: &'a str, script: &'a str, args: &[&'a str]) -> Vec<&'a str> {
    let exec = ["--namespace", NAMESPACE, "exec", pod, "--container", kind, "--", "python3", "-c", script];
    [&exec[..], args].concat()
}

/// Starts to write with the rights of a miner, whose pod nobody touches.
fn start_writer(world: &World, hotkey: &str, part: &str) -> Result<Child> {
    let args = python("miner", "miner-miner-1", WRITE, &[hotkey, part]);
    let mut command = world.kubectl.command(&args);
    let writer = command.stdout(Stdio::piped()).spawn().context("cannot start kubectl")?;
    wait_until(PATIENCE, "the first writes", || {
        let keys = world.run(&python("miner", "miner-miner-1", READ, &[hotkey, part]))?;
        ensure!(keys.lines().count() >= 2, "the store has these keys: {keys}");
        Ok(())
    })?;
    Ok(writer)
}

fn until_ready(world: &World) -> Result<()> {
    wait_until(2 * PATIENCE, "the validators to be ready", || {
        for (kind, name) in quickstart() {
            world.expect_condition(kind, name, "Ready", "True")?;
        }
        let voters = world.sidecar("validator-val-1", "/v1/status")?["group"]["voters"].as_array().map_or(0, Vec::len);
        ensure!(voters == 3, "the group has {voters} voters");
        Ok(())
    })
}

/// Name of the validator that leads.
fn leader(world: &World) -> Result<String> {
    let name = world.group()?["leaderName"].as_str().and_then(|name| name.strip_prefix("quickstart/")).map(Into::into);
    name.context("no validator of the quickstart leads")
}

fn drain_a_voter(world: &World) -> Result<()> {
    let node = world.get("pod", "validator-val-2")?["spec"]["nodeName"].as_str().context("no node")?.to_owned();
    let selector = "--pod-selector=mycelium.network/node=val-2";
    let drained = world.run(&["drain", &node, selector, "--delete-emptydir-data", "--force", "--timeout=60s"]);
    // Otherwise, no pod can start.
    world.run(&["uncordon", &node])?;
    drained.map(drop)
}

fn delete_the_volume_of_the_leader(world: &World) -> Result<()> {
    let leader = leader(world)?;
    let claim = format!("persistentvolumeclaim/state-validator-{leader}");
    let uid = |object: &str| -> Result<Value> {
        Ok(world.kubectl.json(&["--namespace", NAMESPACE, "get", object])?["metadata"]["uid"].clone())
    };
    let before = uid(&claim)?;
    world.run(&["--namespace", NAMESPACE, "delete", &claim, "--wait=false"])?;
    world.run(&["--namespace", NAMESPACE, "delete", "pod", &format!("validator-{leader}"), "--wait=false"])?;
    wait_until(PATIENCE, "another volume", || {
        ensure!(uid(&claim)? != before, "{claim} is still the old one");
        Ok(())
    })
}

fn restart_all_pods(world: &World) -> Result<()> {
    let pods = ["validator-val-1", "validator-val-2", "validator-val-3"];
    world
        .run(&[&["--namespace", NAMESPACE, "delete", "pod", "--force", "--grace-period=0"], &pods[..]].concat())
        .map(drop)
}

#[test]
#[ignore = "needs a cluster"]
fn acknowledged_writes_survive_a_drain_a_lost_volume_and_a_restart_of_all_validators() -> Result<()> {
    type Event = fn(&World) -> Result<()>;
    let events: [(&str, Event); 3] =
        [("drain", drain_a_voter), ("volume", delete_the_volume_of_the_leader), ("restart", restart_all_pods)];
    let world = World::at_rest()?;
    until_ready(&world)?;
    let status = world.sidecar("miner-miner-1", "/v1/status")?;
    let hotkey = status["hotkey"].as_str().context("the miner has no hotkey")?;
    for (part, event) in events {
        let writer = start_writer(&world, hotkey, part)?;
        event(&world).with_context(|| part.to_owned())?;
        let written = writer.wait_with_output()?;
        let written = String::from_utf8(written.stdout)?;
        ensure!(written.lines().count() >= 10, "{part}: only these writes were acknowledged: {written}");
        until_ready(&world)?;
        for pod in ["validator-val-1", "validator-val-2", "validator-val-3"] {
            let found = world.run(&python("validator", pod, READ, &[hotkey, part]))?;
            let lost: Vec<_> = written.lines().filter(|key| !found.lines().any(|line| line == *key)).collect();
            ensure!(lost.is_empty(), "{part}: {pod} has lost {lost:?}");
        }
    }
    world.run(&python("miner", "miner-miner-1", DELETE, &[hotkey])).map(drop)
}

/// A volume for all validators. The StorageClass of the local cluster only has volumes for one node.
fn shared_volume(world: &World, folder: &str) -> Result<Value> {
    let nodes = world.kubectl.json(&["get", "nodes"])?;
    let names: Vec<&Value> =
        nodes["items"].as_array().into_iter().flatten().map(|node| &node["metadata"]["name"]).collect();
    let host = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": names });
    let size = json!({ "storage": "1Gi" });
    let volume = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": { "name": "store-snapshots" },
        "spec": {
            "capacity": size, "accessModes": ["ReadWriteMany"], "storageClassName": "", "local": { "path": folder },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [host] }] } },
        },
    });
    let claim = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": { "name": "store-snapshots", "namespace": NAMESPACE },
        "spec": {
            "accessModes": ["ReadWriteMany"], "storageClassName": "", "volumeName": "store-snapshots",
            "resources": { "requests": size },
        },
    });
    Ok(json!({ "apiVersion": "v1", "kind": "List", "items": [volume, claim] }))
}

#[test]
#[ignore = "needs a cluster"]
fn validators_write_snapshots_to_a_claim_on_a_schedule() -> Result<()> {
    let world = World::at_rest()?;
    until_ready(&world)?;
    let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(Into::into))?;
    let folder = tempfile::tempdir_in(layout.home())?;
    std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o777))?;
    let volume = shared_volume(&world, &folder.path().display().to_string())?;
    world.kubectl.apply(volume.to_string().as_bytes())?;
    let put = "from mycelium.store import Store; Store(timeout=30).put('shared/snapshots', 'x')";
    world.run(&python("validator", "validator-val-1", put, &[]))?;
    let schedule = |snapshots: &Value| {
        let patch = json!({ "spec": { "store": { "snapshots": snapshots } } }).to_string();
        world.run(&["patch", "network", "default", "--type=merge", &format!("--patch={patch}")])
    };
    schedule(&json!({ "intervalSeconds": 60, "keep": 2, "claim": "store-snapshots" }))?;
    let written = wait_until(3 * PATIENCE, "a snapshot of each validator", || {
        let folders = std::fs::read_dir(folder.path())?.collect::<Result<Vec<_>, _>>()?;
        for folder in &folders {
            let files = std::fs::read_dir(folder.path())?.collect::<Result<Vec<_>, _>>()?;
            let is_snapshot = |file: &DirEntry| file.path().extension().is_some_and(|extension| extension == "db");
            ensure!(files.iter().any(is_snapshot), "{folder:?} has no snapshot");
        }
        ensure!(folders.len() == 3, "{} validators have written", folders.len());
        world.expect_condition("validator", "val-1", "SnapshotsWritten", "True")
    });
    schedule(&Value::Null)?;
    written?;
    // The deletion waits until the last pod with the claim is gone. The next pod has not started then.
    world.run(&["--namespace", NAMESPACE, "delete", "pvc/store-snapshots"])?;
    world.run(&["delete", "persistentvolume/store-snapshots"])?;
    let delete = "from mycelium.store import Store; Store(timeout=30).delete('shared/snapshots')";
    wait_until(PATIENCE, "the new pod", || world.run(&python("validator", "validator-val-1", delete, &[])))?;
    until_ready(&world)
}

/// Reads a key as an observer, with a token that expires after some seconds. Watches the key until then.
const READ_WITH_TOKEN: &str = "
import os, sys, time
from mycelium import Keypair
from mycelium.errors import StoreError
from mycelium.store import Store
group, authority = sys.argv[1:]
key = Keypair.create_from_uri('//Reader')
expires = int(time.time()) + 15
text = f'mycelium-store-token-v1:{group}:{key.ss58_address}:{expires}'
token = f'{text}:{key.sign(text).hex()}'
file = os.memfd_create('authority')
os.write(file, authority.encode())
store = Store('https://validator-val-1:9101', user=key.ss58_address, password=token, ca_file=f'/proc/self/fd/{file}')
assert store.get('shared/token') is None
try:
    list(store.watch(prefix='shared/token'))
except StoreError as error:
    print(error)
";

#[test]
#[ignore = "needs a cluster"]
fn token_reads_the_store_with_the_certificate_of_the_network_until_it_expires() -> Result<()> {
    let world = World::at_rest()?;
    until_ready(&world)?;
    let certified = rcgen::generate_simple_self_signed(["validator-val-1".to_owned()])?;
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "kubernetes.io/tls",
        "metadata": { "name": "store-tls", "namespace": NAMESPACE },
        "stringData": { "tls.crt": certified.cert.pem(), "tls.key": certified.signing_key.serialize_pem() },
    });
    world.kubectl.apply(secret.to_string().as_bytes())?;
    let change = |secret: Value, bindings: Value| {
        let patch = json!({ "spec": { "store": { "tlsSecret": secret, "bindings": bindings } } });
        world.run(&["patch", "network", "default", "--type=merge", &format!("--patch={patch}")])?;
        wait_until(3 * PATIENCE, "new pods of the validators", || {
            for pod in ["validator-val-1", "validator-val-2", "validator-val-3"] {
                let has_secret = world.get("pod", pod)?["spec"]["volumes"].to_string().contains("store-tls");
                ensure!(has_secret == secret.is_string(), "{pod} is still the old one");
            }
            Ok(())
        })?;
        until_ready(&world)
    };
    change(json!("store-tls"), json!([{ "to": "observer", "read": ["shared/token"] }]))?;
    let group = world.group()?["clusterId"].as_str().context("the group has no id")?.to_owned();
    let authority = certified.cert.pem();
    let read = wait_until(PATIENCE, "a read with a token", || {
        world.run(&python("miner", "miner-miner-1", READ_WITH_TOKEN, &[&group, &authority]))
    });
    change(Value::Null, Value::Null)?;
    world.run(&["--namespace", NAMESPACE, "delete", "secret/store-tls"])?;
    let end = read?;
    ensure!(end.contains("the token expired"), "the watch has ended with: {end}");
    Ok(())
}

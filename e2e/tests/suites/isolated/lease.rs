//! If two sidecars have the same hotkey on a subnet, only the Lease holder signs. Messages are also signed while nobody
//! holds the Lease.

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::daemon;
use e2e::wait::wait_until;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{hotkey, lease_of, secret};
use crate::signing::POST_JSON;
use crate::world::{PATIENCE, World, condition_of};

/// Name of the second pod.
const TWIN: &str = "twin";
/// Name of the pod that the operator created.
const FIRST: &str = "miner-one";

/// Reads the signer's state and then requests a signature, ten times per second. Prints each change of the two results, and the time
/// and lease epoch of each signature under the Lease.
const SIGN_ALL_THE_TIME: &str = r#"
previous = None
while True:
    begun = time.time()
    try:
        connection = Socket("sidecar")
        connection.request("GET", "/v1/status")
        signer = json.loads(connection.getresponse().read()).get("signer") or {}
        status, answer = post_json("/v1/sign", {"domain": "bytes", "text": str(begun)})
        word = "signed" if status == 200 else answer.get("reason", answer["type"])
        result = f"{signer.get('state')} {word}"
    except (OSError, http.client.HTTPException):
        result = "silent"
    if result == "held signed":
        print("signed", begun, signer["epoch"], flush=True)
    elif result != previous:
        print(result, flush=True)
    previous = result
    time.sleep(0.1)
"#;

/// A Miner whose container requests signatures all the time.
fn miner(namespace: &str) -> Value {
    json!({
        "apiVersion": "mycelium.network/v1alpha1", "kind": "Miner",
        "metadata": { "name": "one", "namespace": namespace },
        "spec": {
            "hotkeySecretRef": { "name": "hotkey" },
            "storage": { "size": "64Mi", "retention": "Delete" },
            "template": { "spec": {
                "terminationGracePeriodSeconds": 1,
                "containers": [{
                    "name": "main", "image": "localhost/mycelium/example:dev", "imagePullPolicy": "IfNotPresent",
                    "command": ["python3", "-c", format!("{POST_JSON}{SIGN_ALL_THE_TIME}")],
                }],
            } },
        },
    })
}

/// Two pods with one hotkey, one Lease and one ServiceAccount.
struct Pair<'a> {
    world: &'a World,
    namespace: &'a str,
}

impl Pair<'_> {
    fn get(&self, object: &str) -> Result<Value> {
        self.world.kubectl.json(&["--namespace", self.namespace, "get", object])
    }

    fn log(&self, pod: &str) -> Result<String> {
        self.world.run(&["--namespace", self.namespace, "logs", pod, "--container=main"])
    }

    /// Lease epoch and request time of each signature that a pod made while it held the Lease.
    fn signatures(&self, pod: &str) -> Result<Vec<(u64, f64)>> {
        let log = self.log(pod)?;
        let signed = log.lines().filter_map(|line| line.strip_prefix("signed "));
        signed
            .map(|line| {
                let (begun, epoch) = line.split_once(' ').with_context(|| format!("`{line}`"))?;
                Ok((epoch.parse()?, begun.parse()?))
            })
            .collect()
    }

    /// Lease epoch of the pod's last signature, or 0.
    fn epoch(&self, pod: &str) -> Result<u64> {
        Ok(self.signatures(pod)?.last().map_or(0, |(epoch, _)| *epoch))
    }

    /// Sends a signal to the sidecar of a pod. The signal comes from the machine, because the first process of a
    /// container ignores a SIGSTOP or SIGKILL from inside.
    fn signal(&self, pod: &str, signal: Signal) -> Result<()> {
        let containers = self.world.containers(self.namespace, pod)?;
        let (_, id, _) = containers.iter().find(|(name, ..)| name == "sidecar").context("no sidecar")?;
        let (_, id) = id.split_once("://").with_context(|| format!("the sidecar's container is `{id}`"))?;
        let is_sidecar = |pid: &i32| {
            let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
            read("comm").starts_with("mycelium-sidec") && read("cgroup").contains(id)
        };
        let pid = daemon::all_pids().into_iter().find(is_sidecar).with_context(|| format!("no process of {id}"))?;
        daemon::signal(pid, signal);
        Ok(())
    }

    fn signs_after(&self, pod: &str, epoch: u64) -> Result<u64> {
        wait_until(PATIENCE, &format!("{pod} to sign"), || {
            let now = self.epoch(pod)?;
            ensure!(now > epoch, "epoch {now}: {:?}", self.log(pod)?.lines().next_back());
            Ok(now)
        })
    }

    fn anybody_signs_after(&self, epoch: u64) -> Result<u64> {
        wait_until(PATIENCE, "one of the pods to sign", || {
            let now = self.epoch(FIRST)?.max(self.epoch(TWIN)?);
            ensure!(now > epoch, "the last signature is of epoch {now}");
            Ok(now)
        })
    }

    /// Waits until the last line of the pod's log is this state of the signer and this result of a request.
    fn reports(&self, pod: &str, result: &str) -> Result<()> {
        wait_until(PATIENCE, &format!("{pod} to report `{result}`"), || {
            let log = self.log(pod)?;
            ensure!(log.lines().next_back() == Some(result), "{:?}", log.lines().next_back());
            Ok(())
        })
    }

    fn is_refused(&self, pod: &str) -> Result<()> {
        self.reports(pod, "waiting HeldByAnother")
    }

    fn holder(&self, lease: &str) -> Result<String> {
        let lease = self.get(&format!("lease/{lease}"))?;
        let identity = lease["spec"]["holderIdentity"].as_str().context("the Lease has no holder")?;
        Ok(identity.split('_').next().unwrap_or_default().to_owned())
    }
}

#[test]
#[ignore = "needs a cluster"]
fn only_one_of_two_pods_with_the_same_hotkey_signs() -> Result<()> {
    let world = World::at_rest()?;
    let namespace = world.kubectl.namespace("lease")?;
    let pair = Pair { world: &world, namespace: namespace.name() };
    let manifest = json!({
        "apiVersion": "v1", "kind": "List", "items": [secret(namespace.name(), "hotkey", 63), miner(namespace.name())],
    });
    world.kubectl.apply(manifest.to_string().as_bytes())?;
    let mut epoch = pair.signs_after(FIRST, 0)?;
    let lease = lease_of(&world, namespace.name(), &hotkey(63))?;
    ensure!(pair.holder(&lease)? == FIRST, "the Lease names {}", pair.holder(&lease)?);
    wait_until(PATIENCE, "the Miner to report that it signs", || {
        let (status, reason, message) = condition_of(&pair.get("miner/one")?, "Signing")?;
        ensure!(status == "True", "{status} {reason}: {message}");
        Ok(())
    })?;

    // A copy of the pod, as a user might create it. It has the ServiceAccount and the Secret of the first pod.
    let mut twin = pair.get(&format!("pod/{FIRST}"))?;
    let mut spec = twin["spec"].take();
    drop(spec.as_object_mut().map(|spec| spec.remove("nodeName")));
    for volume in
        spec["volumes"].as_array_mut().into_iter().flatten().filter(|volume| volume["name"] == "mycelium-state")
    {
        *volume = json!({ "name": "mycelium-state", "emptyDir": {} });
    }
    // The kubelet must not kill this sidecar while it is paused.
    for list in ["containers", "initContainers"] {
        for container in spec[list].as_array_mut().into_iter().flatten().filter(|one| one["name"] == "sidecar") {
            container["livenessProbe"]["failureThreshold"] = json!(100);
        }
    }
    let metadata = json!({ "name": TWIN, "namespace": namespace.name() });
    let twin = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec });
    world.kubectl.apply(twin.to_string().as_bytes())?;
    pair.is_refused(TWIN)?;

    // A killed sidecar does not release the Lease, and its successor in the same container is a new holder.
    // Both wait for the same Lease. If the successor wins, the kubelet delays the start after the next kill, and the twin wins.
    while pair.holder(&lease)? == FIRST {
        pair.signal(FIRST, Signal::KILL)?;
        epoch = pair.anybody_signs_after(epoch)?;
    }
    epoch = pair.signs_after(TWIN, epoch - 1)?;
    pair.is_refused(FIRST)?;
    ensure!(pair.holder(&lease)? == TWIN, "the Lease names {}", pair.holder(&lease)?);

    // A paused sidecar keeps its state, and still believes after the pause that it holds the Lease.
    let containers = world.containers(namespace.name(), TWIN)?;
    pair.signal(TWIN, Signal::STOP)?;
    let taken = wait_until(PATIENCE, "the Lease to be taken", || {
        let holder = pair.holder(&lease)?;
        ensure!(holder == FIRST, "the holder is {holder}");
        Ok(())
    });
    pair.signal(TWIN, Signal::CONT)?;
    taken?;
    ensure!(
        world.containers(namespace.name(), TWIN)? == containers,
        "the paused sidecar was killed before it continued"
    );
    pair.is_refused(TWIN)?;
    epoch = pair.signs_after(FIRST, epoch)?;

    // A sidecar that shuts down releases the Lease, so the other pod does not wait until the Lease expires.
    let first = pair.signatures(FIRST)?;
    let suspend = r#"--patch={"spec":{"suspend":true}}"#;
    world.run(&["--namespace", namespace.name(), "patch", "miner", "one", "--type=merge", suspend])?;
    pair.signs_after(TWIN, epoch)?;
    let second = pair.signatures(TWIN)?;
    for (one, other) in [(&first, &second), (&second, &first)] {
        for (epoch, begun) in one {
            ensure!(!other.iter().any(|(theirs, _)| theirs == epoch), "both signed in epoch {epoch}");
            let late = other.iter().find(|(theirs, at)| theirs > epoch && at < begun);
            ensure!(late.is_none(), "signed in epoch {epoch} at {begun}, after {late:?} of the other");
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn sidecar_can_only_renew_its_own_lease() -> Result<()> {
    let world = World::at_rest()?;
    let namespace = world.kubectl.namespace("rights")?;
    let ns = namespace.name();
    let manifest = json!({ "apiVersion": "v1", "kind": "List", "items": [secret(ns, "hotkey", 64), miner(ns)] });
    world.kubectl.apply(manifest.to_string().as_bytes())?;
    let pair = Pair { world: &world, namespace: ns };
    pair.signs_after(FIRST, 0)?;
    let lease = lease_of(&world, ns, &hotkey(64))?;
    let may = |verb: &str, object: &str| -> Result<bool> {
        let account = format!("--as=system:serviceaccount:{ns}:{FIRST}");
        // The exit code is 1 if the answer is no.
        let answer = world.kubectl.command(&["--namespace", ns, "auth", "can-i", verb, object, &account]).output()?;
        Ok(String::from_utf8_lossy(&answer.stdout).trim() == "yes")
    };
    let own = format!("leases/{lease}");
    for (verb, object, expected) in [
        ("get", own.as_str(), true),
        ("update", &own, true),
        ("delete", &own, false),
        ("get", "leases/another", false),
        ("update", "leases/another", false),
        ("create", "leases", false),
        ("list", "leases", false),
        ("get", "secrets/hotkey", false),
        ("get", "pods", false),
    ] {
        ensure!(may(verb, object)? == expected, "the permission to {verb} {object} is not {expected}");
    }

    // Without its permission and its Lease, the sidecar still signs messages. The pause keeps the operator from creating them again.
    let pause = |paused: bool| {
        let patch = format!("--patch={}", json!({ "spec": { "paused": paused } }));
        world.run(&["--namespace", ns, "patch", "miner", "one", "--type=merge", &patch])
    };
    pause(true)?;
    wait_until(PATIENCE, "the operator to pause", || {
        let (_, reason, _) = condition_of(&pair.get("miner/one")?, "UpToDate")?;
        ensure!(reason == "Paused", "{reason}");
        Ok(())
    })?;
    world.run(&["--namespace", ns, "delete", &format!("role/{FIRST}"), &format!("rolebinding/{FIRST}"), &own])?;
    pair.reports(FIRST, "unreachable signed")?;
    let signed = pair.signatures(FIRST)?.len();
    pause(false)?;
    wait_until(PATIENCE, "the sidecar to hold the new Lease", || {
        ensure!(pair.holder(&lease)? == FIRST, "the Lease names {}", pair.holder(&lease)?);
        ensure!(pair.signatures(FIRST)?.len() > signed, "{:?}", pair.log(FIRST)?.lines().next_back());
        Ok(())
    })?;
    let epoch = pair.epoch(FIRST)?;

    // The API server rejects the token of a pod after its ServiceAccount was deleted, so the pod is replaced.
    let uid = || -> Result<Value> { Ok(pair.get(&format!("pod/{FIRST}"))?["metadata"]["uid"].clone()) };
    let before = uid()?;
    world.run(&["--namespace", ns, "delete", "serviceaccount", FIRST])?;
    wait_until(PATIENCE, "another pod that signs", || {
        ensure!(uid()? != before, "still the old one");
        ensure!(pair.epoch(FIRST)? > epoch, "the sidecar has not signed yet");
        Ok(())
    })
}

//! Scenarios for validator `a`, which has standbys. Validator `b` uses the same hotkey on another subnet, with the
//! default spec.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use e2e::cluster::machine::Failure;
use e2e::command;
use serde_json::{Value, json};
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::{PutRequest, RangeRequest};
use tonic::transport::Channel;

use super::fleet::Fleet;
use super::machines::{condition, items, text};
use super::observer::{PROGRAM, Pod};

const KEY: &[u8] = b"shared/failover";
/// A file in the default directory of `spec.state`.
const NOTE: &str = "pathlib.Path.home().joinpath('.bittensor/miners/note')";

/// Starts both validators, and writes a key into the store of `a`. Returns the active pod of `a`.
fn start(fleet: &Fleet, mut fields: Value) -> Result<Pod> {
    fields["replicas"] = json!(3);
    fields["axon"] = json!({ "exposure": "ClusterIP" });
    fleet.deploy("a", &fields)?;
    fleet.deploy("b", &json!({}))?;
    fleet.until_weights("b")?;
    let active = fleet.until_weights("a")?;
    until_standbys(fleet)?;
    until_axon_leads_to(fleet, &active)?;
    put_key(fleet, &active)?;
    Ok(active)
}

fn put_key(fleet: &Fleet, pod: &Pod) -> Result<()> {
    let put = || PutRequest { key: KEY.into(), value: KEY.into(), ..PutRequest::default() };
    fleet.until("a write to the store", || store(fleet, pod, async |mut store| Ok(store.put(put()).await?))).map(drop)
}

/// Waits until `a` has one active pod and two standbys, each on its own machine. Returns the standbys.
pub(super) fn until_standbys(fleet: &Fleet) -> Result<Vec<Pod>> {
    fleet.until("two ready standbys", || {
        let validator = fleet.get("validator", "a")?;
        let (ready, replicas) = (condition(&validator, "StandbysReady"), &validator["status"]["replicas"]);
        ensure!(ready["status"] == "True", "{ready}");
        let (mut standbys, mut machines) = (Vec::new(), BTreeSet::new());
        for replica in items(replicas) {
            let pod = fleet.pod(text(&replica["pod"]))?;
            ensure!(replica["ready"] == true && replica["node"] == pod.machine, "{replica}");
            machines.insert(pod.machine.clone());
            if replica["role"] == "active" {
                ensure!(pod.name == "validator-a", "{replica}");
                continue;
            }
            ensure!(replica["role"] == "standby" && replica["imageReady"] == true, "{replica}");
            ensure!(pod.name == format!("standby{}-a", replica["replica"]), "{replica}");
            let object = fleet.get("pod", &pod.name)?;
            let is_ready = object["status"]["phase"] == "Running" && condition(&object, "Ready")["status"] == "True";
            ensure!(is_ready && pod.log.is_empty(), "{} is not ready, or runs the program", pod.name);
            standbys.push(pod);
        }
        ensure!((standbys.len(), machines.len()) == (2, 3), "{replicas}");
        Ok(standbys)
    })
}

fn until_axon_leads_to(fleet: &Fleet, pod: &Pod) -> Result<()> {
    fleet.until("the axon's Service to lead to the active pod", || {
        let slices = fleet.get("endpointslices", "--selector=kubernetes.io/service-name=axon-validator-a")?;
        let endpoints = items(&slices["items"]).flat_map(|slice| items(&slice["endpoints"]));
        let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] == true);
        let addresses: Vec<_> = ready.map(|endpoint| text(&endpoint["addresses"][0])).collect();
        ensure!(addresses == [&pod.address], "{addresses:?} instead of {}", pod.address);
        Ok(())
    })
}

/// Calls the store at the socket of a pod. The image of the program has no client.
fn store<T>(fleet: &Fleet, pod: &Pod, call: impl AsyncFnOnce(KvClient<Channel>) -> Result<T>) -> Result<T> {
    let volumes = format!("kubelet/pods/{}/volumes/kubernetes.io~empty-dir", pod.uid);
    let volumes = std::fs::read_dir(fleet.machines.layout.node(&pod.machine).join(volumes))?;
    let socket = volumes.flatten().map(|volume| volume.path().join("store.sock")).find(|path| path.exists());
    // The whole path is too long for the address of a socket.
    let folder = tempfile::tempdir()?;
    let link = folder.path().join("store.sock");
    std::os::unix::fs::symlink(socket.context("the pod has no socket of the store")?, &link)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let endpoint = tonic::transport::Endpoint::try_from(format!("unix://{}", link.display()))?;
    runtime.block_on(async { call(KvClient::new(endpoint.connect().await?)).await })
}

/// Runs a statement in the container of the program.
fn python(fleet: &Fleet, statement: &str) -> Result<String> {
    let script = format!("import pathlib; {statement}");
    fleet.kubectl(&["exec", "validator-a", "--container", PROGRAM, "--", "python3", "-c", &script])
}

/// Writes a file next to the program's scores. Returns the points that the program has saved before.
fn write_note(fleet: &Fleet) -> Result<u64> {
    let points = fleet.active("a")?.weights().count();
    python(fleet, &format!("{NOTE}.write_text('kept')"))?;
    Ok(u64::try_from(points)?)
}

/// Checks that the new pod of `a` has the files, the key and the axon, and that both subnets get weights.
fn check_continued(fleet: &Fleet, new: &Pod, points: u64) -> Result<()> {
    let found = fleet.points_at_start("a")?;
    ensure!(found >= points, "the program has found {found} points, and had saved {points}");
    ensure!(python(fleet, &format!("print({NOTE}.read_text())"))?.trim() == "kept", "the file has changed");
    let range = || RangeRequest { key: KEY.into(), ..RangeRequest::default() };
    let read =
        fleet.until("a read of the store", || store(fleet, new, async |mut store| Ok(store.range(range()).await?)))?;
    ensure!(read.get_ref().kvs.iter().any(|entry| entry.value == KEY), "the store has lost the key: {read:?}");
    until_axon_leads_to(fleet, new)?;
    fleet.until_weights("a")?;
    fleet.until_weights("b").map(drop)
}

/// Waits until Kubernetes refuses to evict a replica that works.
fn until_eviction_is_refused(fleet: &Fleet, pod: &str) -> Result<()> {
    let url = format!("/api/v1/namespaces/{}/pods/{pod}/eviction?dryRun=All", fleet.namespace());
    let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": pod } }).to_string();
    fleet.until(&format!("the budget to protect {pod}"), || {
        let mut create = fleet.machines.kubectl.command(&["create", "--raw", &url, "--filename=-"]);
        match command::run_with_input(&mut create, eviction.as_bytes()) {
            Ok(_) => bail!("it can be evicted"),
            Err(error) if format!("{error:#}").contains("would violate the pod's disruption budget") => Ok(()),
            Err(error) => Err(error),
        }
    })
}

/// The machine of the active pod freezes and returns. Returns the seconds until the move, and the megabytes of the larger standby.
pub(crate) fn freeze() -> Result<(f64, f64)> {
    Fleet::run(|fleet| {
        let old = start(fleet, json!({ "state": { "checkpoint": { "intervalSeconds": 5 } } }))?;
        let points = write_note(fleet)?;
        // The status has whole seconds, and a checkpoint of this second may be older than the file.
        let written = k8s_openapi::jiff::Timestamp::now();
        fleet.until("a checkpoint with the file", || {
            let checkpoint: Value = fleet.get("validator", "a")?["status"]["checkpoint"].take();
            let time: k8s_openapi::jiff::Timestamp = text(&checkpoint["time"]).parse().context("there is none")?;
            ensure!(time.as_second() > written.as_second(), "{checkpoint}");
            Ok(())
        })?;
        let mut bytes = 0;
        for standby in until_standbys(fleet)? {
            bytes = bytes.max(fleet.machines.cluster.machine(&standby.machine)?.resident_bytes(&standby.uid));
        }
        ensure!(bytes > 0, "the standbys have no processes");

        let failed = fleet.machines.fail(&old.machine, Failure::Freeze)?;
        let new = fleet.until_moved("a", &old)?;
        let seconds = failed.elapsed().as_secs_f64();
        check_continued(fleet, &new, points)?;
        let standbys = (0..3).filter_map(|replica| fleet.pod(&format!("standby{replica}-a")).ok());
        let standby = standbys.into_iter().find(|pod| !pod.machine.is_empty() && pod.machine != old.machine);
        for pod in [&new, &standby.context("no standby is left")?] {
            until_eviction_is_refused(fleet, &pod.name)?;
        }

        fleet.machines.restore()?;
        until_standbys(fleet)?;
        ensure!(fleet.until_weights("a")?.uid == new.uid, "the return of the machine has moved the program");
        Ok((seconds, f64::from(u32::try_from(bytes / 1000)?) / 1000.0))
    })
}

/// The machine of the active pod is drained. Returns the seconds until the move.
pub(crate) fn drain(ignores_sigterm: bool) -> Result<f64> {
    Fleet::run(|fleet| {
        // Only the last checkpoint can have the files.
        let mut fields = json!({ "state": { "checkpoint": { "intervalSeconds": 3600 } } });
        if ignores_sigterm {
            let script = "import runpy, signal; signal.signal(15, signal.SIG_IGN); runpy.run_path('validator.py', run_name='__main__')";
            let program =
                json!({ "name": PROGRAM, "image": fleet.image, "args": ["python3", "-c", script, "--interval=3"] });
            fields["template"] = json!({ "spec": { "containers": [program], "terminationGracePeriodSeconds": 5 } });
        }
        let old = start(fleet, fields)?;
        let points = write_note(fleet)?;
        let begun = Instant::now();
        let drain = fleet.machines.drain(&old.machine)?;
        let new = fleet.until_moved("a", &old)?;
        let seconds = begun.elapsed().as_secs_f64();
        fleet.until_drained(drain)?;
        check_continued(fleet, &new, points)?;
        fleet.machines.restore()?;
        until_standbys(fleet)?;
        Ok(seconds)
    })
}

/// The state outgrows its checkpoints, and then the machine is drained.
pub(crate) fn outdated_checkpoint() -> Result<()> {
    Fleet::run(|fleet| {
        fleet.deploy("a", &json!({ "replicas": 3, "state": { "checkpoint": { "intervalSeconds": 5 } } }))?;
        let old = fleet.until_weights("a")?;
        until_standbys(fleet)?;
        fleet.until("a checkpoint with scores", || {
            let checkpoint = fleet.get("validator", "a")?["status"]["checkpoint"].take();
            ensure!(checkpoint["bytes"].as_u64() > Some(0), "{checkpoint}");
            Ok(())
        })?;
        let until_status = |pointer: &str, expected: Value| {
            fleet.until(&format!("{pointer} to be {expected}"), || {
                let status = fleet.get("validator", "a")?["status"].take();
                ensure!(status.pointer(pointer) == Some(&expected), "{status}");
                Ok(())
            })
        };
        // A large new file counts as a download until it changes.
        // Checkpoints ignore logs, so they never see this file while it is partly written.
        let write = format!(
            "import os; new = {NOTE}.with_suffix('.log'); new.write_bytes(os.urandom(20 << 20)); new.rename({NOTE})"
        );
        python(fleet, &write)?;
        fleet.until("a checkpoint that skips the file", || {
            let validator = fleet.get("validator", "a")?;
            let copied = condition(&validator, "StateCopied");
            ensure!(copied["reason"] == "StaticFilesSkipped", "{copied}");
            Ok(())
        })?;
        python(fleet, &write)?;
        until_status("/checkpoint/outdated", json!(true))?;

        fleet.until_drained(fleet.machines.drain(&old.machine)?)?;
        until_status("/problems/0/reason", json!("WaitingForMachine"))?;
        let end_wait = json!({ "spec": { "failover": { "emptyStateAfterSeconds": 30 } } }).to_string();
        fleet.kubectl(&["patch", "validator", "a", "--type=merge", "--patch", &end_wait])?;
        fleet.until_moved("a", &old)?;
        ensure!(fleet.points_at_start("a")? > 0, "the program has started with an empty state");
        let left = fleet.until_condition("a", "DataLeftBehind", "True")?;
        ensure!(left["reason"] == "CheckpointOutdated" && text(&left["message"]).contains(&old.machine), "{left}");
        Ok(())
    })
}

pub(crate) fn too_many() -> Result<()> {
    Fleet::run(|fleet| {
        fleet.deploy("a", &json!({ "replicas": 5 }))?;
        fleet.until_weights("a")?;
        fleet.until("StandbysReady to advise fewer replicas", || {
            let validator = fleet.get("validator", "a")?;
            let ready = condition(&validator, "StandbysReady");
            ensure!(ready["status"] == "False" && text(&ready["message"]).contains("replicas"), "{ready}");
            Ok(())
        })
    })
}

/// A validator with a key in its store gets standbys, moves to one of them, and loses them again.
pub(crate) fn scale() -> Result<()> {
    Fleet::run(|fleet| {
        fleet.deploy("a", &json!({ "state": {}, "axon": { "exposure": "ClusterIP" } }))?;
        fleet.deploy("b", &json!({}))?;
        put_key(fleet, &fleet.until_weights("a")?)?;
        let points = write_note(fleet)?;
        let scale = |count: u8| {
            fleet.kubectl(&[
                "patch",
                "validator",
                "a",
                "--type=merge",
                "--patch",
                &json!({ "spec": { "replicas": count } }).to_string(),
            ])?;
            fleet.until(&format!("{count} voters"), || {
                let status = fleet.active("a")?.status()?;
                ensure!(items(&status["group"]["voters"]).count() == usize::from(count), "{}", status["group"]);
                fleet.active("a")
            })
        };
        scale(3)?;
        until_standbys(fleet)?;
        fleet.until_condition("a", "StateCopied", "True")?;

        let old = fleet.active("a")?;
        fleet.kubectl(&["annotate", "validator", "a", "mycelium.network/active-replica=2"])?;
        let moved = fleet.until_moved("a", &old)?;
        until_standbys(fleet)?;
        scale(1)?;
        let new = fleet.until("one pod without checkpoints", || {
            let pods = fleet.get("pods", "--selector=mycelium.network/replica-of=a")?;
            let pod = fleet.active("a")?;
            ensure!(items(&pods["items"]).count() == 1 && pod.uid != moved.uid && pod.runs, "there are others");
            Ok(pod)
        })?;
        ensure!(new.claims == moved.claims, "{:?} instead of {:?}", new.claims, moved.claims);
        check_continued(fleet, &new, points)
    })
}

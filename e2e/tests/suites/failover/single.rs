//! Scenarios for validators without standbys. All validators in a scenario start on the Kubernetes node that fails.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::machine::Failure;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::fleet::{Chain, Fleet};
use super::machines::{Machines, condition, text};
use super::observer::{PROGRAM, Pod};

const LEFT_BEHIND: &str = "mycelium.network/left-behind";
/// Time in which a wrong failover would begin, after Kubernetes has noticed a silent machine.
const WATCHED: Duration = Duration::from_secs(45);

/// Starts validators on one machine, and returns their pods when all have set weights.
fn start<const N: usize>(fleet: &Fleet, validators: &[(&str, Value); N]) -> Result<[Pod; N]> {
    let machine = *fleet.machines.without_chain()?.first().context("no machine can fail")?;
    fleet.machines.allow_only(&[machine])?;
    for (name, fields) in validators {
        fleet.deploy(name, fields)?;
    }
    for (name, _) in validators {
        fleet.until(&format!("{name} to be on {machine}"), || {
            ensure!(fleet.active(name)?.machine == machine, "it is not");
            Ok(())
        })?;
    }
    fleet.machines.restore()?;
    let pods = validators.iter().map(|(name, _)| fleet.until_weights(name)).collect::<Result<Vec<_>>>()?;
    pods.try_into().ok().context("each validator has one pod")
}

/// Checks that a validator works with a new claim and names the old one. Returns the command that moves it back.
fn left_behind(fleet: &Fleet, name: &str, old: &Pod) -> Result<String> {
    fleet.until_moved(name, old)?;
    let new = fleet.until_weights(name)?;
    ensure!(!new.claims.is_empty() && new.claims.is_disjoint(&old.claims), "{:?} and {:?}", old.claims, new.claims);
    let claim = old.claims.first().context("the old pod had no claim")?;
    let annotations = fleet.get("pvc", claim)?["metadata"]["annotations"].take();
    ensure!(annotations[LEFT_BEHIND].is_string(), "the annotations of {claim} are {annotations}");
    let command = format!("kubectl -n {} annotate pvc {claim} {LEFT_BEHIND}-", fleet.namespace());
    let found = fleet.until_condition(name, "DataLeftBehind", "True")?;
    ensure!(text(&found["message"]).contains(&command), "`{command}` is not in {found}");
    Ok(command)
}

fn until_silent(fleet: &Fleet, machine: &str) -> Result<()> {
    fleet.until("Kubernetes to miss the machine", || {
        ensure!(condition(&fleet.get("node", machine)?, "Ready")["status"] == "Unknown", "it is Ready");
        Ok(())
    })
}

/// A machine fails and returns, and the user moves one of its two validators back. Returns the seconds until both had moved.
pub(crate) fn leave_and_return(failure: Failure) -> Result<f64> {
    Fleet::run(|fleet| {
        let [a, b] = start(fleet, &[("a", json!({})), ("b", json!({}))])?;
        let failed = fleet.machines.fail(&a.machine, failure)?;
        fleet.until_moved("a", &a)?;
        let new_b = fleet.until_moved("b", &b)?;
        let seconds = failed.elapsed().as_secs_f64();
        let command = left_behind(fleet, "a", &a)?;
        left_behind(fleet, "b", &b)?;

        fleet.machines.restore()?;
        let new_a = fleet.until_weights("a")?;
        fleet.machines.kubectl.run(&command.split(' ').skip(1).collect::<Vec<_>>())?;
        let back = fleet.until_moved("a", &new_a)?;
        ensure!((&back.machine, &back.claims) == (&a.machine, &a.claims), "{} {:?}", back.machine, back.claims);
        fleet.until_weights("a")?;
        ensure!(fleet.until_weights("b")?.uid == new_b.uid, "b has moved, although nobody asked for it");
        Ok(seconds)
    })
}

/// A machine freezes while the chain has the rules of the public one. Returns the seconds until both validators had moved.
pub(crate) fn freeze_on_public_chain() -> Result<f64> {
    Fleet::run_on(Machines::three()?, Chain::Public, |fleet| {
        let [a, b] = start(fleet, &[("a", json!({})), ("b", json!({}))])?;
        let failed = fleet.machines.fail(&a.machine, Failure::Freeze)?;
        fleet.until_moved("a", &a)?;
        fleet.until_moved("b", &b)?;
        let seconds = failed.elapsed().as_secs_f64();
        for (name, old) in [("a", &a), ("b", &b)] {
            left_behind(fleet, name, old)?;
            fleet.until("the sidecar to report the commit", || {
                let mechanism = fleet.active(name)?.status()?["mechanisms"][0].take();
                ensure!(mechanism["last_commit"].is_object(), "{mechanism}");
                Ok(())
            })?;
        }
        Ok(seconds)
    })
}

/// A machine reaches the chain, but not the cluster. The successor of `a` needs a warm-up, and `b` has a strict Lease.
pub(crate) fn cut_off() -> Result<()> {
    Fleet::run_on(Machines::three()?, Chain::FastPublic, |fleet| {
        // The image has no shell.
        let wait = "import os, time; time.sleep(75); os.execlp('python3', 'python3', 'validator.py', '--interval=8')";
        let args = ["python3", "-c", wait];
        let slow = json!({ "template": { "spec": { "containers": [{ "name": PROGRAM, "image": fleet.image, "args": args }] } } });
        let [a, b] = start(fleet, &[("a", slow), ("b", json!({ "signer": { "strictLease": true } }))])?;
        fleet.machines.fail(&a.machine, Failure::CutOff)?;
        let cut_at = Timestamp::now();
        fleet.until_moved("a", &a)?;
        fleet.until("the successor to report the weights of the old pod", || {
            let validator = fleet.get("validator", "a")?;
            let signing = condition(&validator, "Signing");
            ensure!(
                signing["reason"] == "PreviousPodActive" && text(&signing["message"]).contains(&a.machine),
                "{signing}"
            );
            Ok(())
        })?;
        let successor = fleet.until_weights("a")?;
        fleet.until("the old pod to stop its weights", || {
            let log = fleet.last_seen(&a).log;
            let last = log.values().rfind(|line| line["event"] == "weights").context("it has set none")?;
            ensure!(last["success"] == false, "{last}");
            Ok(())
        })?;
        ensure!(fleet.last_seen(&b).weights().all(|time| time < cut_at), "b has set weights without its Lease");

        fleet.machines.restore()?;
        ensure!(fleet.until_weights("a")?.uid == successor.uid, "a has another pod after the machine's return");
        fleet.until("the end of the warning", || {
            let validator = fleet.get("validator", "a")?;
            ensure!(!validator["status"].to_string().to_lowercase().contains("previous"), "{}", validator["status"]);
            Ok(())
        })?;
        fleet.until_weights("b").map(drop)
    })
}

pub(crate) fn drain() -> Result<()> {
    Fleet::run(|fleet| {
        let [a, b] = start(fleet, &[("a", json!({})), ("b", json!({}))])?;
        fleet.until_drained(fleet.machines.drain(&a.machine)?)?;
        left_behind(fleet, "a", &a)?;
        left_behind(fleet, "b", &b).map(drop)
    })
}

/// `a` has scores on the frozen machine, `b` has its key there, and `c` must not fail over.
pub(crate) fn wait_for_machine() -> Result<()> {
    Fleet::run(|fleet| {
        let state = json!({ "state": {}, "failover": { "emptyStateAfterSeconds": 90 } });
        let mounted = json!({ "wallet": { "mode": "Mounted" } });
        let disabled = json!({ "failover": { "enabled": false } });
        let [a, b, c] = start(fleet, &[("a", state), ("b", mounted), ("c", disabled)])?;
        fleet.machines.fail(&a.machine, Failure::Freeze)?;
        fleet.until("a to wait for its machine", || {
            let validator = fleet.get("validator", "a")?;
            let ready = condition(&validator, "Ready");
            ensure!(ready["reason"] == "WaitingForMachine", "{ready}");
            Ok(())
        })?;
        fleet.until_moved("a", &a)?;
        ensure!(fleet.points_at_start("a")? == 0, "a has found scores on another machine");
        fleet.until_weights("a")?;

        until_silent(fleet, &a.machine)?;
        fleet.keeps(&[("b", &b), ("c", &c)], WATCHED)?;
        fleet.machines.take_out_of_service(&b.machine)?;
        fleet.until_moved("b", &b)?;
        fleet.until_weights("b")?;

        // The taint promises that the machine is off, so its programs must not wake up.
        fleet.machines.cluster.machine(&b.machine)?.kill(&b.uid);
        fleet.machines.restore()?;
        ensure!(fleet.until_weights("c")?.claims == c.claims, "c has another claim");
        Ok(())
    })
}

pub(crate) fn stop_kubelet() -> Result<()> {
    Fleet::run(|fleet| {
        let [a, b] = start(fleet, &[("a", json!({})), ("b", json!({}))])?;
        fleet.machines.fail(&a.machine, Failure::StopKubelet)?;
        until_silent(fleet, &a.machine)?;
        fleet.keeps(&[("a", &a), ("b", &b)], WATCHED)?;
        for (name, old) in [("a", a), ("b", b)] {
            ensure!(fleet.until_weights(name)?.uid == old.uid, "{name} has another pod");
        }
        Ok(())
    })
}

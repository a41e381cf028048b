//! Applies random events to the main user's fleet. Weights must continue on every subnet, and the observer must never
//! find a second signer.
//!
//! On a cluster with three Kubernetes nodes, those nodes fail too, and one validator has standbys. `make seeds` chooses
//! the schedules.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::machine::Failure;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::fleet::{Chain, Fleet};
use super::machines::Machines;
use crate::schedules::seeds;
use crate::world::{SYSTEM, World};

const VALIDATORS: [&str; 2] = ["a", "b"];
/// Events of a schedule.
const EVENTS: usize = 3;
/// A short failure ends at any moment of the failover that it has caused.
const SHORT_MAX: Duration = Duration::from_mins(1);

fn until_all_weights(fleet: &Fleet) -> Result<()> {
    VALIDATORS.iter().try_for_each(|name| fleet.until_weights(name).map(drop))
}

/// Deletes a pod of a validator, or that of the operator.
fn delete_pod(fleet: &Fleet, rng: &mut StdRng) -> Result<()> {
    let (namespace, pod) = match VALIDATORS.get(rng.random_range(0..=VALIDATORS.len())) {
        Some(name) => (fleet.namespace(), fleet.active(name)?.name),
        None => (SYSTEM, World { kubectl: fleet.machines.kubectl.clone() }.operator_pod()?),
    };
    // With force, the next pod starts while this one still runs.
    let force = format!("--force={}", rng.random_bool(0.5));
    fleet.say(&format!("{pod} is deleted with {force}"));
    fleet.machines.kubectl.run(&["--namespace", namespace, "delete", "pod", &pod, "--wait=false", &force]).map(drop)
}

/// Drains a machine or lets it fail, and brings it back.
fn lose_machine(fleet: &Fleet, rng: &mut StdRng) -> Result<()> {
    let machines = fleet.machines.without_chain()?;
    let pods = VALIDATORS.iter().map(|name| Ok((*name, fleet.active(name)?))).collect::<Result<Vec<_>>>()?;
    let pods_on = |machine: &str| pods.iter().filter(|(_, pod)| pod.machine == machine).collect::<Vec<_>>();
    let machine = machines.choose_weighted(rng, |machine| 1 + 9 * pods_on(machine).len())?;
    let failures = [Failure::Freeze, Failure::CutOff, Failure::StopKubelet];
    if let Some(failure) = failures.get(rng.random_range(0..=failures.len())) {
        let short = rng.random_bool(0.5).then(|| SHORT_MAX.mul_f64(rng.random()));
        fleet.say(&format!("{machine} fails with {failure:?}, for {short:.0?}"));
        let failed = fleet.machines.fail(machine, *failure)?;
        if let Some(time) = short {
            fleet.until("the end of the failure", || {
                ensure!(failed.elapsed() >= time, "it lasts");
                Ok(())
            })?;
        } else {
            // A pod that is cut off sets weights until its Lease ends.
            for (name, pod) in pods_on(machine).into_iter().filter(|_| *failure != Failure::StopKubelet) {
                fleet.until_moved(name, pod)?;
            }
            until_all_weights(fleet)?;
        }
    } else {
        fleet.say(&format!("{machine} is drained"));
        fleet.until_drained(fleet.machines.drain(machine)?)?;
        until_all_weights(fleet)?;
    }
    fleet.machines.restore()
}

#[test]
#[ignore = "needs a cluster"]
fn weights_continue_with_one_signer_whatever_happens() -> Result<()> {
    Fleet::run_on(Machines::open()?, Chain::Fast, |fleet| {
        let can_fail = fleet.machines.cluster.nodes().len() >= 3;
        fleet.deploy("a", &json!({ "replicas": if can_fail { 3 } else { 1 }, "state": {} }))?;
        fleet.deploy("b", &json!({}))?;
        until_all_weights(fleet)?;
        for seed in seeds() {
            fleet.say(&format!("seed {seed}"));
            let mut rng = StdRng::seed_from_u64(seed);
            for position in 0..EVENTS {
                if can_fail {
                    fleet.until_condition("a", "StandbysReady", "True")?;
                }
                let event = if can_fail && (position == 0 || rng.random_bool(0.5)) { lose_machine } else { delete_pod };
                event(fleet, &mut rng)
                    .and_then(|()| until_all_weights(fleet))
                    .with_context(|| format!("SEED={seed}"))?;
            }
        }
        Ok(())
    })
}

//! Applies random events to a real cluster: the operator is killed, the API server stops, and users edit and delete
//! objects. Afterwards, everything must be as before, weights must continue on both subnets, and only the validators
//! and miners that somebody changed may have new pods.
//!
//! `make seeds SEEDS=n` runs n schedules starting at `TEST_SEED`, and `SEED=n` repeats one schedule. `make simulate`
//! runs many more against an in-memory API server.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::daemon;
use e2e::layout::Layout;
use e2e::wait::wait_until;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::world::{NAMESPACE, PATIENCE, SYSTEM, World, condition_of, quickstart};

/// Events of a schedule.
const EVENTS: usize = 6;
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// A pod that does not start is given up after a minute, and pods are replaced one after the other.
const CONVERGED_AFTER: Duration = Duration::from_mins(6);

/// Kinds that the operator creates.
const CREATED: &str =
    "services,serviceaccounts,roles,rolebindings,persistentvolumeclaims,poddisruptionbudgets,networkpolicies,pods";

struct Schedule<'a> {
    world: &'a World,
    rng: StdRng,
    /// The nodes as they were before.
    nodes: BTreeMap<String, Value>,
    /// The nodes whose pods may be replaced.
    touched: BTreeSet<String>,
}

impl Schedule<'_> {
    fn run(&self, args: &[&str]) -> Result<String> {
        self.world.run(&[&["--namespace", NAMESPACE], args].concat())
    }

    /// Picks a node, whose pod may be replaced from now on.
    fn touch(&mut self) -> String {
        let names: Vec<&String> = self.nodes.keys().collect();
        let name = (*names.choose(&mut self.rng).expect("there are nodes")).clone();
        self.touched.insert(name.clone());
        name
    }

    /// Carries out an event and returns its description.
    fn event(&mut self) -> Result<String> {
        Ok(match self.rng.random_range(0..8) {
            0 | 1 => {
                let pod = self.world.operator_pod()?;
                self.world.run(&["--namespace", SYSTEM, "delete", "pod", &pod, "--force", "--wait=false"])?;
                "the operator is killed".into()
            }
            2 => {
                // Another cluster can run on this machine.
                let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(Into::into))?;
                let pid = daemon::Registry::new(&layout).pid("kube-apiserver").context("no kube-apiserver runs")?;
                let pause = Duration::from_millis(self.rng.random_range(500..4000));
                daemon::signal(pid, Signal::STOP);
                sleep(pause);
                daemon::signal(pid, Signal::CONT);
                format!("the API server stops for {pause:?}")
            }
            3 => {
                let node = self.touch();
                let (kind, name) = node.split_once('/').expect("kind and name");
                self.run(&["delete", "pod", &format!("{kind}-{name}"), "--wait=false"])?;
                format!("the pod of {node} is deleted")
            }
            4 => {
                let node = self.touch();
                let object = *["serviceaccount", "role", "rolebinding"].choose(&mut self.rng).expect("a kind");
                self.run(&["delete", object, &node.replace('/', "-"), "--wait=false"])?;
                format!("the {object} of {node} is deleted")
            }
            5 | 6 => {
                let node = self.touch();
                let mut containers = self.nodes[&node]["spec"]["template"]["spec"]["containers"].clone();
                containers[0]["env"] = json!([{ "name": "SCHEDULE", "value": self.rng.random::<u32>().to_string() }]);
                self.set_containers(&node, &containers)?;
                format!("{node} gets another variable")
            }
            _ => {
                let node = self.touch();
                let mut containers = self.nodes[&node]["spec"]["template"]["spec"]["containers"].clone();
                containers[0]["volumeMounts"] = json!([{ "name": "typo", "mountPath": "/data" }]);
                self.set_containers(&node, &containers)?;
                format!("{node} gets a volume that does not exist")
            }
        })
    }

    fn set_containers(&self, node: &str, containers: &Value) -> Result<()> {
        let patch = json!({ "spec": { "template": { "spec": { "containers": containers } } } });
        self.run(&["patch", node, "--type=merge", &format!("--patch={patch}")]).map(drop)
    }

    /// What the operator has created, without what differs between two pods of the same revision.
    fn objects(&self) -> Result<BTreeMap<String, Value>> {
        let selector = "--selector=app.kubernetes.io/managed-by=mycelium";
        let list = self.world.kubectl.json(&["--namespace", NAMESPACE, "get", CREATED, selector])?;
        let objects = list["items"].as_array().into_iter().flatten();
        Ok(objects
            .map(|object| {
                let (kind, metadata) = (object["kind"].as_str().unwrap_or_default(), &object["metadata"]);
                let revision = ["spec-hash", "settings-hash", "sidecar-image"]
                    .map(|name| &metadata["annotations"][format!("mycelium.network/{name}")]);
                let content = match kind {
                    "Pod" => json!(revision),
                    "PersistentVolumeClaim" => metadata["uid"].clone(),
                    "Service" => object["spec"]["ports"].clone(),
                    _ => json!([object["rules"], object["roleRef"], object["spec"]]),
                };
                (format!("{kind} {}", metadata["name"]), json!([metadata["labels"], content]))
            })
            .collect())
    }

    fn pods(&self) -> Result<BTreeMap<String, Value>> {
        let uid = |(kind, name): (&str, &str)| {
            let pod = self.world.kubectl.json(&["--namespace", NAMESPACE, "get", "pod", &format!("{kind}-{name}")])?;
            Ok((format!("{kind}/{name}"), pod["metadata"]["uid"].clone()))
        };
        quickstart().into_iter().map(uid).collect()
    }
}

#[expect(clippy::print_stdout, reason = "the events explain a failure")]
fn play(world: &World, seed: u64) -> Result<()> {
    let nodes = quickstart().into_iter().map(|(kind, name)| Ok((format!("{kind}/{name}"), world.get(kind, name)?)));
    let nodes = nodes.collect::<Result<_>>()?;
    let mut schedule = Schedule { world, rng: StdRng::seed_from_u64(seed), nodes, touched: BTreeSet::new() };
    let (objects, pods, started) = (schedule.objects()?, schedule.pods()?, Instant::now());
    println!("seed {seed}");
    for _ in 0..EVENTS {
        println!("  {:5.1} s  {}", started.elapsed().as_secs_f32(), schedule.event()?);
        sleep(PAUSE_MAX.mul_f64(schedule.rng.random()));
    }
    for (node, before) in &schedule.nodes {
        schedule.set_containers(node, &before["spec"]["template"]["spec"]["containers"])?;
    }
    wait_until(CONVERGED_AFTER, "everything to be as before", || {
        let now = schedule.objects()?;
        let differs = objects.iter().find(|(name, object)| now.get(*name) != Some(object));
        ensure!(differs.is_none(), "{differs:?}, and now {:?}", differs.and_then(|(name, _)| now.get(name)));
        for (kind, name) in quickstart() {
            let node = world.get(kind, name)?;
            for condition in ["Ready", "Signing"] {
                let (status, reason, message) = condition_of(&node, condition)?;
                ensure!(status == "True", "{condition} of {kind} {name} is {status} ({reason}: {message})");
            }
        }
        Ok(())
    })?;
    println!("  {:5.1} s  everything is as before", started.elapsed().as_secs_f32());
    let weights = |name: &str| {
        Ok::<_, anyhow::Error>(world.get("validator", name)?["status"]["neuron"]["lastWeightsBlock"].as_u64())
    };
    let validators = quickstart().into_iter().filter(|(kind, _)| *kind == "validator");
    for (name, before) in validators.map(|(_, name)| Ok((name, weights(name)?))).collect::<Result<Vec<_>>>()? {
        wait_until(PATIENCE, &format!("new weights of {name}"), || {
            ensure!(weights(name)? > before, "the last ones are from block {before:?}");
            Ok(())
        })?;
    }
    for (node, pod) in schedule.pods()? {
        let same = pods.get(&node) == Some(&pod);
        ensure!(same || schedule.touched.contains(&node), "nobody has changed {node}, and its pod was replaced");
    }
    Ok(())
}

/// The seeds that the environment asks for.
pub(crate) fn seeds() -> impl Iterator<Item = u64> {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let (first, count) = match number("SEED") {
        Some(seed) => (seed, 1),
        None => (number("TEST_SEED").unwrap_or(0), number("SEEDS").unwrap_or(1)),
    };
    (0..count).map(move |offset| first.wrapping_add(offset))
}

#[test]
#[ignore = "needs a cluster"]
fn fleet_is_as_before_whatever_has_happened() -> Result<()> {
    let world = World::at_rest()?;
    for seed in seeds() {
        play(&world, seed).with_context(|| format!("SEED={seed}"))?;
    }
    wait_until(PATIENCE, "the quickstart to be ready", || {
        quickstart().into_iter().try_for_each(|(kind, name)| world.expect_condition(kind, name, "Ready", "True"))
    })
}

//! Access to the quickstart for the tests.

use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use e2e::kubectl::Kubectl;
use e2e::wait::wait_until;
use serde_json::Value;

/// Namespace of the quickstart.
pub(crate) const NAMESPACE: &str = "quickstart";
/// Namespace of the operator and the development chain.
pub(crate) const SYSTEM: &str = "mycelium-system";
/// Time for a condition to become true. A busy machine may need it to replace a pod.
pub(crate) const PATIENCE: Duration = Duration::from_mins(2);

/// Hotkeys of `e2e/quickstart.yaml`.
pub(crate) const VAL_1: &str = "5Frzxz1qmyABhyEUNVTpmBGzd2UvmEPYmojApuLmmWkoNJFZ";
pub(crate) const VAL_2: &str = "5CJDgHRwD7K11TvwoydcRNcNsejdogCmRRPgiKNyBeistBt5";
pub(crate) const VAL_3: &str = "5EjZu1qgmynDHYvMZMczJvs1xVyDzTd3KHdsMcqJWGNozei3";

/// The running cluster.
pub(crate) struct World {
    pub(crate) kubectl: Kubectl,
}

impl World {
    /// Returns the cluster, in whatever state other tests have put the quickstart.
    pub(crate) fn current() -> Result<Self> {
        Ok(Self { kubectl: Kubectl::of_running_cluster()? })
    }

    /// Waits until the quickstart is Ready and returns the cluster.
    pub(crate) fn at_rest() -> Result<Self> {
        let world = Self::current()?;
        wait_until(PATIENCE, "the quickstart to be ready", || {
            for (kind, name) in quickstart() {
                world.expect_condition(kind, name, "Ready", "True")?;
            }
            Ok(())
        })?;
        Ok(world)
    }

    /// Runs `kubectl` and returns its output.
    pub(crate) fn run(&self, args: &[&str]) -> Result<String> {
        self.kubectl.run(args)
    }

    /// An object of the quickstart.
    pub(crate) fn get(&self, kind: &str, name: &str) -> Result<Value> {
        self.kubectl.json(&["--namespace", NAMESPACE, "get", kind, name])
    }

    /// A condition: status, reason and message.
    pub(crate) fn condition(&self, kind: &str, name: &str, type_: &str) -> Result<(String, String, String)> {
        condition_of(&self.get(kind, name)?, type_)
    }

    /// Fails unless a condition has this status.
    pub(crate) fn expect_condition(&self, kind: &str, name: &str, type_: &str, status: &str) -> Result<()> {
        let (found, reason, message) = self.condition(kind, name, type_)?;
        ensure!(found == status, "{type_} of {kind} {name} is {found} ({reason}: {message})");
        Ok(())
    }

    /// Response of a node's sidecar, fetched through the API server. Error responses are returned as well.
    pub(crate) fn sidecar(&self, pod: &str, path: &str) -> Result<Value> {
        let url = format!("/api/v1/namespaces/{NAMESPACE}/pods/{pod}:9100/proxy{path}");
        let text = self.run(&["get", "--raw", &url])?;
        serde_json::from_str(&text).with_context(|| format!("{url} did not return JSON: {text}"))
    }

    /// Sends a signed extrinsic from inside the development chain's pod.
    pub(crate) fn chain(&self, args: &[&str]) -> Result<String> {
        // Two extrinsics of one account would get the same nonce.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = vec!["--namespace", SYSTEM, "exec", "deploy/mycelium-devchain", "--", "mycelium-devchain"];
        all.extend(args);
        self.run(&all)
    }

    /// Name, container id and number of restarts of each container in a pod, including native sidecars.
    pub(crate) fn containers(&self, namespace: &str, pod: &str) -> Result<Vec<(String, String, i64)>> {
        let pod = self.kubectl.json(&["--namespace", namespace, "get", "pod", pod])?;
        let lists = ["initContainerStatuses", "containerStatuses"];
        let statuses = lists.iter().filter_map(|list| pod["status"][list].as_array()).flatten();
        Ok(statuses
            .map(|status| {
                let text = |field: &str| status[field].as_str().unwrap_or_default().to_owned();
                (text("name"), text("containerID"), status["restartCount"].as_i64().unwrap_or_default())
            })
            .collect())
    }

    /// Address that a miner of the quickstart publishes: that of its Service.
    pub(crate) fn axon_ip(&self, miner: &str) -> Result<String> {
        let service = self.get("service", &format!("axon-miner-{miner}"))?;
        Ok(service["spec"]["clusterIP"].as_str().context("the axon has no Service")?.to_owned())
    }

    /// Name of the operator's active pod, or of another one while none is active.
    pub(crate) fn operator_pod(&self) -> Result<String> {
        let selector = "app.kubernetes.io/component=operator";
        let pods = self.kubectl.json(&["--namespace", SYSTEM, "get", "pods", "--selector", selector])?;
        let lease = self.kubectl.json(&["--namespace", SYSTEM, "get", "lease", "mycelium-operator"])?;
        let running =
            pods["items"].as_array().into_iter().flatten().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
        let names = running.filter_map(|pod| pod["metadata"]["name"].as_str());
        let name = names.max_by_key(|name| lease["spec"]["holderIdentity"] == *name);
        Ok(name.context("the operator has no pod")?.to_owned())
    }

    /// Number of restarts of the operator's container.
    pub(crate) fn operator_restarts(&self) -> Result<i64> {
        let containers = self.containers(SYSTEM, &self.operator_pod()?)?;
        Ok(containers.iter().map(|(_, _, restarts)| restarts).sum())
    }

    /// Events of an object, as `reason: note`.
    pub(crate) fn events(&self, namespace: &str, name: &str) -> Result<Vec<String>> {
        let events = self.kubectl.json(&["--namespace", namespace, "get", "events.events.k8s.io"])?;
        let about = events["items"].as_array().into_iter().flatten().filter(|event| event["regarding"]["name"] == name);
        Ok(about
            .map(|event| {
                let text = |field: &str| event[field].as_str().unwrap_or_default();
                format!("{}: {}", text("reason"), text("note"))
            })
            .collect())
    }

    /// Status of the group as the Network reports it.
    pub(crate) fn group(&self) -> Result<Value> {
        Ok(self.kubectl.json(&["get", "network", "default"])?["status"]["group"].clone())
    }
}

/// Kind and name of every node of the quickstart.
pub(crate) fn quickstart() -> [(&'static str, &'static str); 9] {
    [
        ("validator", "val-1"),
        ("validator", "val-2"),
        ("validator", "val-3"),
        ("miner", "miner-1"),
        ("miner", "miner-2"),
        ("validator", "val-sn2"),
        ("miner", "miner-sn2"),
        ("validator", "val-sn3"),
        ("miner", "miner-sn3"),
    ]
}

/// A condition of an object: status, reason and message.
pub(crate) fn condition_of(object: &Value, type_: &str) -> Result<(String, String, String)> {
    let conditions = object["status"]["conditions"].as_array().context("there is no status yet")?;
    let found = conditions.iter().find(|condition| condition["type"] == type_);
    let Some(condition) = found else { bail!("there is no condition {type_} yet") };
    let text = |field: &str| condition[field].as_str().unwrap_or_default().to_owned();
    Ok((text("status"), text("reason"), text("message")))
}

/// `kubectl mycelium ARGS` in a namespace. `make build` puts the plugin beside the other programs.
pub(crate) fn mycelium(world: &World, namespace: &str, args: &[&str]) -> Result<Command> {
    let mut command = world.kubectl.command(&[&["mycelium", "--namespace", namespace], args].concat());
    let programs = [Path::new(env!("CARGO_BIN_EXE_mycelium-cluster")), Path::new(command.get_program())];
    let path = std::env::join_paths(programs.iter().filter_map(|program| program.parent()))?;
    command.env("PATH", path);
    Ok(command)
}

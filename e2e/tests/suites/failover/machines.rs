//! Controls the Kubernetes nodes during one scenario, and restores all of them afterwards.

use std::cell::RefCell;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::machine::Failure;
use e2e::cluster::programs::Programs;
use e2e::cluster::{Cluster, Wanted};
use e2e::deploy::NAMESPACE as SYSTEM;
use e2e::kubectl::Kubectl;
use e2e::layout::Layout;
use e2e::wait::wait_until;
use serde_json::Value;

/// Time for a step. The slowest failover takes two minutes, and an SDK starts slowly on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_mins(4);

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// A drain leaves the quickstart alone, whose budget could block it.
const DRAINED: &str = "--pod-selector=mycelium.network/network notin (default,subnet-2,subnet-3)";

pub(super) struct Machines {
    pub(super) layout: Layout,
    pub(super) cluster: Cluster,
    pub(super) kubectl: Kubectl,
    /// The machine that has failed, and how.
    pub(super) failed: RefCell<Option<(String, Failure)>>,
    _turn: MutexGuard<'static, ()>,
}

impl Machines {
    /// Like [`Self::open`], for scenarios in which a machine fails.
    pub(super) fn three() -> Result<Self> {
        let machines = Self::open()?;
        ensure!(machines.cluster.nodes().len() == 3, "this needs three nodes: run `make up CLUSTER=local NODES=3`");
        Ok(machines)
    }

    /// Opens the running cluster, and ends the failures of an interrupted run.
    pub(super) fn open() -> Result<Self> {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
        let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
        let cluster = Cluster::open(&layout, Programs::chosen(&layout)?, &Wanted::default())?;
        let machines = Self { kubectl: cluster.kubectl(), layout, cluster, failed: RefCell::default(), _turn: turn };
        machines.restore()?;
        Ok(machines)
    }

    /// Lets a machine fail, and returns the time just before.
    pub(super) fn fail(&self, machine: &str, failure: Failure) -> Result<Instant> {
        let begun = Instant::now();
        self.failed.replace(Some((machine.to_owned(), failure)));
        self.cluster.machine(machine)?.fail(failure)?;
        Ok(begun)
    }

    /// Starts `kubectl drain`.
    pub(super) fn drain(&self, machine: &str) -> Result<Child> {
        let args = ["drain", machine, "--delete-emptydir-data", "--ignore-daemonsets", "--timeout=3m", DRAINED];
        self.kubectl.command(&args).stdout(Stdio::null()).spawn().context("cannot start kubectl")
    }

    /// Declares that a machine is off.
    pub(super) fn take_out_of_service(&self, machine: &str) -> Result<()> {
        self.kubectl.run(&["taint", "node", machine, &format!("{OUT_OF_SERVICE}=nodeshutdown:NoExecute")]).map(drop)
    }

    /// Ends all failures, taints and cordons, and waits until the machines and the chart's pods are ready.
    pub(super) fn restore(&self) -> Result<()> {
        self.failed.take();
        for name in self.cluster.nodes() {
            self.cluster.machine(name)?.resume()?;
            // This fails if the machine does not have the taint.
            let _ = self.kubectl.run(&["taint", "node", name, &format!("{OUT_OF_SERVICE}-")]);
            self.kubectl.run(&["uncordon", name])?;
        }
        wait_until(TIMEOUT, "all machines to return", || {
            for node in items(&self.kubectl.json(&["get", "nodes"])?["items"]) {
                let (name, taints) = (&node["metadata"]["name"], &node["spec"]["taints"]);
                ensure!(condition(node, "Ready")["status"] == "True" && taints.is_null(), "{name}: {taints}");
            }
            self.kubectl.run(&["--namespace", SYSTEM, "wait", "--for=condition=Ready", "--timeout=0", "pods", "--all"])
        })
        .map(drop)
    }

    /// Keeps new pods away from all machines but these, until [`Self::restore`].
    pub(super) fn allow_only(&self, allowed: &[&str]) -> Result<()> {
        let mut others = self.cluster.nodes().iter().filter(|name| !allowed.contains(&name.as_str()));
        others.try_for_each(|name| self.kubectl.run(&["cordon", name]).map(drop))
    }

    /// The pods of a component of the chart that are not being deleted.
    pub(super) fn system_pods(&self, component: &str) -> Result<Vec<Value>> {
        let selector = format!("--selector=app.kubernetes.io/component={component}");
        let pods = self.kubectl.json(&["--namespace", SYSTEM, "get", "pods", &selector])?;
        Ok(items(&pods["items"]).filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()).cloned().collect())
    }

    /// The two machines without the chart's development chain.
    pub(super) fn without_chain(&self) -> Result<Vec<&str>> {
        let chain = self.system_pods("devchain")?.pop().context("the chart has no development chain")?;
        Ok(self.cluster.nodes().iter().map(String::as_str).filter(|name| chain["spec"]["nodeName"] != *name).collect())
    }

    /// Adds the state of the cluster to an error, as a person would look it up.
    pub(super) fn explain(&self, namespace: &str, error: &anyhow::Error) -> anyhow::Error {
        let conditions = r#"--output=jsonpath={range .items[*]}{.metadata.name}: {.status.replicas} {.status.checkpoint}{"\n"}{range .status.conditions[*]}  {.type}={.status} {.reason}: {.message}{"\n"}{end}{end}"#;
        let events = "--output=custom-columns=TIME:.metadata.creationTimestamp,OBJECT:.involvedObject.name,REASON:.reason,MESSAGE:.message";
        let logs =
            [self.logs(SYSTEM, "app.kubernetes.io/component=operator"), self.logs(namespace, "mycelium.network/node")];
        let views: [(&str, &[&str]); 5] = [
            (SYSTEM, &["get", "nodes"]),
            (SYSTEM, &["get", "pods", "--output=wide"]),
            (namespace, &["get", "events", "--sort-by=.metadata.creationTimestamp", events]),
            (namespace, &["get", "pods,pvc,leases,pdb", "--output=wide"]),
            (namespace, &["get", "validators", conditions]),
        ];
        let view = |(namespace, args): (&str, &[&str])| {
            let text = self.kubectl.run(&[&["--namespace", namespace], args].concat());
            text.unwrap_or_else(|error| format!("{error:#}"))
        };
        anyhow::anyhow!("{error:#}\n\n{}\n{}\n{error:#}", logs.concat(), views.map(view).join("\n"))
    }

    /// The last lines of all containers of some pods. A machine that has failed returns none.
    fn logs(&self, namespace: &str, selector: &str) -> String {
        let failed = self.failed.borrow().clone().map(|(machine, _)| machine);
        let pods =
            self.kubectl.json(&["--namespace", namespace, "get", "pods", "--selector", selector]).unwrap_or_default();
        let reachable = items(&pods["items"]).filter(|pod| pod["spec"]["nodeName"].as_str() != failed.as_deref());
        let log = |pod: &Value| {
            let name = text(&pod["metadata"]["name"]);
            let log = self.kubectl.run(&[
                "--namespace",
                namespace,
                "logs",
                name,
                "--all-containers",
                "--prefix",
                "--tail=15",
            ]);
            log.unwrap_or_else(|error| format!("{error:#}\n"))
        };
        reachable.map(log).collect()
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        // The next scenario reports a cluster that does not recover.
        let _ = self.restore();
    }
}

/// The elements of a JSON array. Other values have none.
pub(super) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// A JSON string. Other values are empty.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A condition of an object, or null.
pub(super) fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    items(&object["status"]["conditions"]).find(|condition| condition["type"] == type_).unwrap_or(&Value::Null)
}

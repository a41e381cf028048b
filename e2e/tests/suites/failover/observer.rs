//! Checks the invariants of every scenario: no PVC is deleted, and no subnet has two active signers.
//!
//! The API server knows nothing about a Kubernetes node that is cut off. The observer therefore queries the sidecars
//! from outside the cluster, and reads container logs directly from the nodes' disks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use e2e::cluster::machine::Failure;
use e2e::command;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

use super::machines::{Machines, items, text};

/// Name of the program's container.
pub(super) const PROGRAM: &str = "validator";
/// Port of the sidecar's status in a pod with a wallet.
const HTTP_PORT: u16 = 28471;

/// A pod of a validator, as it was last seen.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "after a failure, each fact can hold without the others")]
pub(super) struct Pod {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) machine: String,
    pub(super) address: String,
    /// Names of the claims that it mounts.
    pub(super) claims: BTreeSet<String>,
    /// Whether the API server still has the pod.
    pub(super) exists: bool,
    /// Whether the program's container runs.
    pub(super) runs: bool,
    /// Whether the sidecar holds the right to sign.
    pub(super) signs: bool,
    /// The program's lines of JSON.
    pub(super) log: BTreeMap<Timestamp, Value>,
    validator: String,
    /// Whether the sidecar may still run.
    is_alive: bool,
    was_cut_off: bool,
}

impl Pod {
    /// For each accepted weights: the time of the line before, when the program had not sent them yet.
    pub(super) fn weights(&self) -> impl Iterator<Item = Timestamp> {
        let lines = self.log.keys().zip(self.log.values().skip(1));
        lines.filter(|(_, line)| line["event"] == "weights" && line["success"] == true).map(|(time, _)| *time)
    }

    /// The time in which no other pod may set weights. A pod that is cut off finds its successor on the chain, so its last weights can
    /// be under way together with the successor's first ones.
    fn exclusive_span(&self) -> Option<(Timestamp, Timestamp)> {
        let mut times: Vec<_> = self.weights().collect();
        if self.was_cut_off {
            times.pop();
        }
        Some((*times.first()?, *times.last()?))
    }

    /// The status of the sidecar.
    pub(super) fn status(&self) -> Result<Value> {
        // A reader that asks for fresh data makes the sidecar read each block.
        self.get("/v1/status?refresh=false")
    }

    /// A response of the sidecar.
    pub(super) fn get(&self, path: &str) -> Result<Value> {
        let url = format!("http://{}:{HTTP_PORT}{path}", self.address);
        let status = command::run(Command::new("curl").args(["--silent", "--noproxy", "*", "--max-time", "1", &url]))?;
        Ok(serde_json::from_str(&status)?)
    }

    fn holds_lease(&self) -> Result<bool> {
        Ok(self.status()?["signer"]["state"] == "held")
    }

    fn read_log(&mut self, machines: &Machines, namespace: &str) {
        let folder = format!("logs/{namespace}_{}_{}/{PROGRAM}", self.name, self.uid);
        for file in fs::read_dir(machines.layout.node(&self.machine).join(folder)).into_iter().flatten().flatten() {
            // The container runtime writes time, stream and a flag before each line.
            let entry = |line: &str| {
                let (time, rest) = line.split_once(" stdout F ")?;
                Some((time.parse::<Timestamp>().ok()?, serde_json::from_str(rest).ok().filter(Value::is_object)?))
            };
            self.log.extend(fs::read_to_string(file.path()).unwrap_or_default().lines().filter_map(entry));
        }
    }
}

/// All pods and claims that a namespace has had.
#[derive(Default)]
pub(super) struct Observer {
    /// By uid.
    pub(super) pods: BTreeMap<String, Pod>,
    /// Names by uid.
    claims: BTreeMap<String, String>,
}

impl Observer {
    /// Looks at the namespace, and fails if a rule is broken.
    pub(super) fn look(&mut self, machines: &Machines, namespace: &str) -> Result<()> {
        let list = machines.kubectl.json(&["--namespace", namespace, "get", "pods,pvc"])?;
        let (pods, claims): (Vec<_>, Vec<_>) = items(&list["items"]).partition(|item| item["kind"] == "Pod");
        self.check_claims(&claims)?;

        self.pods.values_mut().for_each(|pod| pod.exists = false);
        for pod in pods {
            self.record(pod);
        }
        let failed = machines.failed.borrow().clone();
        for pod in self.pods.values_mut().filter(|pod| pod.is_alive) {
            pod.read_log(machines, namespace);
            let failure = failed.as_ref().filter(|(machine, _)| *machine == pod.machine).map(|(_, failure)| *failure);
            pod.was_cut_off |= failure == Some(Failure::CutOff);
            let can_answer = failure != Some(Failure::Freeze) && !pod.address.is_empty();
            let answer = can_answer.then(|| pod.holds_lease().ok()).flatten();
            pod.signs = answer == Some(true);
            pod.is_alive = pod.exists || answer.is_some() || failure.is_some();
        }
        self.check_signers()
    }

    fn record(&mut self, object: &Value) {
        let (metadata, status) = (&object["metadata"], &object["status"]);
        let pod = self.pods.entry(text(&metadata["uid"]).to_owned()).or_default();
        let claims = items(&object["spec"]["volumes"]).map(|volume| &volume["persistentVolumeClaim"]["claimName"]);
        let program = items(&status["containerStatuses"]).find(|container| container["name"] == PROGRAM);
        *pod = Pod {
            name: text(&metadata["name"]).to_owned(),
            uid: text(&metadata["uid"]).to_owned(),
            machine: text(&object["spec"]["nodeName"]).to_owned(),
            address: text(&status["podIP"]).to_owned(),
            claims: claims.filter_map(Value::as_str).map(str::to_owned).collect(),
            exists: true,
            runs: program.is_some_and(|container| container["state"]["running"].is_object()),
            signs: false,
            log: std::mem::take(&mut pod.log),
            // Both `validator-NAME` and `standby0-NAME` belong to NAME.
            validator: text(&metadata["name"]).split_once('-').unwrap_or_default().1.to_owned(),
            is_alive: true,
            was_cut_off: pod.was_cut_off,
        };
    }

    fn check_claims(&mut self, claims: &[&Value]) -> Result<()> {
        let kept = claims.iter().map(|claim| &claim["metadata"]).filter(|claim| claim["deletionTimestamp"].is_null());
        let kept: BTreeMap<_, _> =
            kept.map(|claim| (text(&claim["uid"]).into(), text(&claim["name"]).into())).collect();
        for (uid, name) in &self.claims {
            ensure!(kept.contains_key(uid), "the claim {name} was deleted");
        }
        self.claims = kept;
        Ok(())
    }

    fn check_signers(&self) -> Result<()> {
        let pairs = self.pods.values().flat_map(|one| self.pods.values().map(move |other| (one, other)));
        for (one, other) in pairs.filter(|(one, other)| one.uid < other.uid && one.validator == other.validator) {
            let names = format!("{} on {} and {} on {}", one.name, one.machine, other.name, other.machine);
            // `one` was asked first, and may have handed over since.
            let both_hold = one.signs && other.signs && one.holds_lease().unwrap_or(false);
            ensure!(!both_hold, "two sidecars hold the Lease: {names}");
            if let Some((one, other)) = one.exclusive_span().zip(other.exclusive_span()) {
                ensure!(one.1 < other.0 || other.1 < one.0, "{names} both set weights: {one:?} and {other:?}");
            }
        }
        Ok(())
    }
}

//! Machines that take no new pods, as after `kubectl cordon` and during `kubectl drain`.
//!
//! The pods on such a machine move one after the other, before an eviction takes them all. A pod only moves if another machine
//! can run it: a machine that is cordoned and not drained may be the only one, or the only one with the pod's volume.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Node as Machine, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim, Pod,
};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};
use kube_runtime::watcher::Event;
use parking_lot::Mutex;

use crate::error::{ApiContext as _, Error};

/// The machines that take no new pods.
#[derive(Default)]
pub(crate) struct Cordoned(Mutex<Names>);

#[derive(Default)]
struct Names {
    names: BTreeSet<String>,
    /// What the list that is being read has named.
    listed: BTreeSet<String>,
}

impl Cordoned {
    /// Selects these machines.
    pub(crate) const SELECTOR: &str = "spec.unschedulable=true";

    /// Whether the pod's machine is cordoned.
    pub(crate) fn has_machine_of(&self, pod: &Pod) -> bool {
        let machine = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
        machine.is_some_and(|machine| self.0.lock().names.contains(machine))
    }

    /// Applies an event of the watch on [`Self::SELECTOR`]. Returns the machines that were cordoned or uncordoned.
    pub(crate) fn handle(&self, event: &Event<Machine>) -> Vec<String> {
        let mut cordoned = self.0.lock();
        match event {
            Event::Apply(machine) => {
                let name = machine.name_any();
                cordoned.names.insert(name.clone()).then_some(name).into_iter().collect()
            }
            Event::Delete(machine) => {
                let name = machine.name_any();
                cordoned.names.remove(&name).then_some(name).into_iter().collect()
            }
            Event::Init => {
                cordoned.listed.clear();
                Vec::new()
            }
            Event::InitApply(machine) => {
                cordoned.listed.insert(machine.name_any());
                Vec::new()
            }
            Event::InitDone => {
                let listed = std::mem::take(&mut cordoned.listed);
                let before = std::mem::replace(&mut cordoned.names, listed);
                before.symmetric_difference(&cordoned.names).cloned().collect()
            }
        }
    }
}

/// Whether a pod is on a machine that is being emptied, and can run on another one.
pub(crate) async fn must_move(
    client: &Client,
    cordoned: &Cordoned,
    pod: Option<&Pod>,
    claims: [Option<&PersistentVolumeClaim>; 2],
) -> Result<bool, Error> {
    let Some(pod) = pod.filter(|pod| cordoned.has_machine_of(pod)) else { return Ok(false) };
    let api: Api<PersistentVolume> = Api::all(client.clone());
    let mut volumes = Vec::new();
    for claim in claims {
        volumes.push(match claim.and_then(|claim| claim.spec.as_ref()?.volume_name.as_ref()) {
            Some(name) => api.get_opt(name).await.during(|| format!("get PersistentVolume {name}"))?,
            None => None,
        });
    }
    let machines = Api::<Machine>::all(client.clone()).list(&ListParams::default()).await;
    let machines = machines.during(|| "list Nodes".into())?;
    let has_all = |machine| volumes.iter().all(|volume| can_run(machine, pod, volume.as_ref()));
    Ok(machines.iter().any(has_all))
}

/// Time since which a machine has not reported that it works.
pub(crate) fn silent_since(machine: &Machine) -> Option<Timestamp> {
    let mut conditions = machine.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let silent = conditions.find(|condition| condition.type_ == "Ready" && condition.status != "True")?;
    silent.last_transition_time.as_ref().map(|time| time.0)
}

/// Whether a machine is up, takes pods, and has the labels that the pod and its volume ask for. The scheduler knows more, but
/// these are the reasons that do not pass by themselves.
fn can_run(machine: &Machine, pod: &Pod, volume: Option<&PersistentVolume>) -> bool {
    let closed = machine.spec.as_ref().and_then(|spec| spec.unschedulable).unwrap_or(false);
    let conditions = machine.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let up = conditions.clone().any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let mut wanted = pod.spec.iter().flat_map(|spec| spec.node_selector.iter().flatten());
    let selected = wanted.all(|(label, value)| machine.labels().get(label) == Some(value));
    let terms = volume.and_then(|volume| volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref());
    let reached = terms.is_none_or(|terms| terms.node_selector_terms.iter().any(|term| matches_term(machine, term)));
    !closed && up && selected && reached
}

fn matches_term(machine: &Machine, term: &NodeSelectorTerm) -> bool {
    let matches = |requirement: &NodeSelectorRequirement, value: Option<&String>| {
        let listed = value.is_some_and(|value| requirement.values.iter().flatten().any(|listed| listed == value));
        match requirement.operator.as_str() {
            "In" => listed,
            "NotIn" => !listed,
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            // Volumes use no other operator.
            _ => false,
        }
    };
    let mut labels = term.match_expressions.iter().flatten();
    let mut names = term.match_fields.iter().flatten();
    labels.all(|requirement| matches(requirement, machine.labels().get(&requirement.key)))
        && names.all(|requirement| matches(requirement, machine.metadata.name.as_ref()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn machine(change: impl FnOnce(&mut Value)) -> Machine {
        let mut machine = json!({
            "metadata": { "name": "b", "labels": { "kubernetes.io/hostname": "b", "disk": "fast" } },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
        });
        change(&mut machine);
        serde_json::from_value(machine).unwrap()
    }

    fn volume_on(machine: &str) -> PersistentVolume {
        let term =
            json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": [machine] }] });
        let affinity = json!({ "required": { "nodeSelectorTerms": [term] } });
        serde_json::from_value(json!({ "metadata": {}, "spec": { "nodeAffinity": affinity } })).unwrap()
    }

    #[test]
    fn a_pod_stays_on_a_cordoned_machine_if_no_other_one_can_run_it() {
        let pod = |selector: Value| -> Pod {
            serde_json::from_value(json!({ "metadata": {}, "spec": { "containers": [], "nodeSelector": selector } }))
                .unwrap()
        };
        let any = pod(json!({}));
        assert!(can_run(&machine(|_| {}), &any, None));
        assert!(!can_run(&machine(|machine| machine["spec"] = json!({ "unschedulable": true })), &any, None));
        assert!(!can_run(
            &machine(|machine| machine["status"]["conditions"][0]["status"] = json!("Unknown")),
            &any,
            None
        ));
        assert!(can_run(&machine(|_| {}), &pod(json!({ "disk": "fast" })), None));
        assert!(!can_run(&machine(|_| {}), &pod(json!({ "disk": "slow" })), None));
        assert!(can_run(&machine(|_| {}), &any, Some(&volume_on("b"))));
        assert!(!can_run(&machine(|_| {}), &any, Some(&volume_on("a"))));
    }
}

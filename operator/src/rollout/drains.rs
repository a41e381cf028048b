//! Machines that take no new pods, as after `kubectl cordon` and during `kubectl drain`.
//!
//! A cordon leaves running pods alone, because only the scheduler knows whether another machine can run them. A drain evicts them, and
//! the disruption budgets let the validators on these machines go first.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node as Machine, Pod};
use kube::ResourceExt as _;
use kube_runtime::watcher::Event;
use parking_lot::Mutex;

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

/// Time since which a machine has not reported that it works.
pub(crate) fn silent_since(machine: &Machine) -> Option<Timestamp> {
    let mut conditions = machine.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let silent = conditions.find(|condition| condition.type_ == "Ready" && condition.status != "True")?;
    silent.last_transition_time.as_ref().map(|time| time.0)
}

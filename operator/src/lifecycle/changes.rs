//! Identifies a miner's edits and releases, so that the same change can be recognised on other miners.
//!
//! Miners differ in hotkey, ports and names, so their revisions differ too. Two changes count as the same if they add
//! the same values to their pods. Everything is derived from the history, so it survives an operator restart.

use std::collections::BTreeSet;
use std::time::Duration;

use crds::v1alpha1::problems::BLOCK_SECONDS;
use crds::v1alpha1::{Outcome, Phase};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::assess::Assessment;
use super::facts::Facts;
use super::history::History;
use super::target::{Candidate, Target};
use super::timing;
use crate::model::labels;
use crate::model::workload::Kind;
use crate::resources::pod::hash;
use crate::rollout::canary::{MinerChanges, Wanted};

/// Returns the change that a miner wants to make next, the changes that have failed on the miner, and the last change
/// that worked. The result is empty for a validator.
pub(super) fn of(facts: &Facts<'_>, history: &History, target: &Target, assessment: &Assessment) -> MinerChanges {
    if facts.workload.key.kind != Kind::Miner {
        return MinerChanges::default();
    }
    let Some(working) = &history.working else { return MinerChanges::default() };
    let name = facts.workload.key.object_name();
    let id_of = |candidate: &Candidate| match candidate.change {
        Some(change) if change.has_edit() || change.has_release() => Some(id(&working.pod, &candidate.pod, &name)),
        _ => None,
    };
    let mut changes = MinerChanges {
        wanted: None,
        failed: target.barred().iter().filter_map(id_of).collect(),
        proven: history.previous.as_ref().map(|previous| id(&previous.pod, &working.pod, &name)),
        is_urgent: facts.is_requested(labels::UPDATE_NOW),
        is_hindered: assessment.watchdog.hindrance.is_some() || facts.chain.is_unreadable(),
    };
    let Some(chosen) = target.chosen() else { return changes };
    let Some(id) = id_of(chosen) else { return changes };
    match chosen.entry_in(history) {
        // The old pod failed too, so the Kubernetes node may be at fault. The failure therefore only counts for
        // `PAUSE_EPOCHS`, after which another miner can try the change.
        Some(entry) if entry.outcome == Outcome::Kept => {
            let blocks = facts.epochs(timing::PAUSE_EPOCHS);
            if entry.time.is_some_and(|time| facts.now < time + Duration::from_secs(blocks * BLOCK_SECONDS)) {
                changes.failed.push(id);
            }
        }
        entry => {
            let has_it = facts.pod.is_some_and(|pod| target.has_reached(pod));
            let is_on_trial = has_it || matches!(assessment.phase, Phase::Stopping | Phase::Absent);
            changes.wanted = Some(Wanted { id, failures: entry.map_or(0, |entry| entry.failures), is_on_trial });
        }
    }
    changes
}

/// Returns the id of the change from pod `before` to pod `after`: a hash of the values that the change adds or, if it
/// adds none, of the values that it removes. Replaced values are ignored, because miners may start from different ones.
fn id(before: &Pod, after: &Pod, name: &str) -> String {
    let before = values(before, name);
    let after = values(after, name);
    let added = &after - &before;
    hash(if added.is_empty() { json!({ "removed": &before - &after }) } else { json!(added) })
}

/// Flattens a pod and its containers into `field=value` strings, with one string per list item. The workload's name is
/// removed from them.
fn values(pod: &Pod, name: &str) -> BTreeSet<String> {
    let mut spec = pod.spec.clone().unwrap_or_default();
    let mut containers = std::mem::take(&mut spec.containers);
    let mut init_containers = spec.init_containers.take().unwrap_or_default();
    init_containers.retain(|container| container.name != labels::SIDECAR);
    containers.extend(init_containers);

    let mut objects: Vec<Value> = containers.iter().map(|container| json!(container)).collect();
    objects.push(json!(spec));
    objects.push(json!({ "commit": pod.annotations().get(labels::SOURCE) }));

    let mut all = BTreeSet::new();
    for object in &objects {
        let Value::Object(fields) = object else { continue };
        for (field, value) in fields {
            let items = match value {
                Value::Array(items) => items.as_slice(),
                single => std::slice::from_ref(single),
            };
            all.extend(items.iter().map(|item| format!("{field}={item}").replace(name, "")));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_edit_of_different_miners_has_one_id() {
        let pod = |name: &str, image: &str, flags: &[&str]| {
            let args = [&["--wallet.hotkey", &name[6..]], flags].concat();
            let from = json!([{ "secretRef": { "name": format!("{name}-{}", flags.len()) } }]);
            let container = json!({ "name": &name[6..], "image": image, "args": args, "envFrom": from });
            serde_json::from_value::<Pod>(json!({ "spec": { "containers": [container] } })).unwrap()
        };
        let edit = |name: &str, old: &str, flag: &str| id(&pod(name, old, &[]), &pod(name, "new", &[flag]), name);
        assert_eq!(edit("miner-a", "old", "--fast"), edit("miner-b", "older", "--fast"));
        assert_ne!(edit("miner-a", "old", "--fast"), edit("miner-b", "old", "--slow"));
    }
}

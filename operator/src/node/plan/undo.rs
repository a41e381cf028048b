//! Takes back the last change of a pod at the user's request. Pure.
//!
//! The request is an annotation of the pod, so it ends with that pod and is no drift of the spec. It marks the change as failed, and
//! the rest is an ordinary rollback.

use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::{Plan, Step};
use crate::model::{images, labels};
use crate::node::observe::Observed;
use crate::resources::last_good::{Failure, LastGood};
use crate::resources::pod::Revision;

/// The step that starts the rollback, or writes the refusal to the pod.
pub(super) fn step(plan: &Plan, observed: &Observed, live: &Pod, asked_for: Option<&Pod>) -> Step {
    match target(plan, observed, live, asked_for) {
        Ok(record) => {
            let why = "a user has taken it back with `kubectl mycelium undo`".into();
            let failure = Some(Failure { revision: Revision::of(live).to_string(), why });
            Step::Remember(Box::new(LastGood { failure, ..record.clone() }))
        }
        Err(refusal) => {
            let annotations = json!({ labels::UNDO: null, labels::UNDO_REFUSED: refusal });
            Step::PatchPod(json!({ "metadata": { "annotations": annotations } }))
        }
    }
}

fn target<'a>(
    plan: &Plan,
    observed: &'a Observed,
    live: &Pod,
    asked_for: Option<&Pod>,
) -> Result<&'a LastGood, &'static str> {
    let revision = Revision::of(live);
    if plan.rolled_back.is_some() {
        return Err("the last change is rolled back already: correct the spec, or run `kubectl mycelium retry`");
    }
    if asked_for.is_none_or(|pod| Revision::of(pod).asked != revision.asked) {
        return Err("the last change has not reached the pod: see the condition UpToDate, or change the spec back");
    }
    let mut records = observed.last_good.iter().chain(&observed.previous_good);
    let record = records
        .find(|record| !record.is_of(live))
        .ok_or("no earlier pod with this hotkey is on record as working: name the earlier image in the spec")?;
    // As a failure, a shared change would be held back on all other nodes.
    if Revision::of(&record.pod).asked == revision.asked && !images::have_moved(&record.images, live) {
        return Err("the last change came from the Network or with a new sidecar: change it back there");
    }
    Ok(record)
}

//! `undo`, `retry` and `update`. A request is an annotation of the pod, so it ends with that pod and is no drift of the spec.

use crds::v1alpha1::conditions::reason;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::facts::Facts;
use super::history::{Change, Entry, History, Outcome};
use super::release::Following;
use super::target::Target;
use crate::cluster::events::EventMessage;
use crate::model::labels;

const UNDONE: &str = "a user has taken it back with `kubectl mycelium undo`";

/// The history after the pod's request, if that changes anything.
pub(super) fn apply(facts: &Facts<'_>, history: &History, target: &Target) -> Option<(History, Option<EventMessage>)> {
    let pod = facts.live()?;
    let entry = history.entry_of(pod);
    if facts.is_requested(labels::UNDO) && entry.is_none_or(|entry| entry.outcome != Outcome::Final) {
        let event = EventMessage::warning(reason::ROLLED_BACK, format!("the last working pod returns: {UNDONE}"));
        return Some((undo(facts, history, target, pod).ok()?, Some(event)));
    }
    // A pod that has just failed would fail again at once.
    if entry.is_some_and(Entry::is_barred) {
        return None;
    }
    let is_meant = |entry: &Entry| {
        // The request stays on the pod, so a release that cannot start would pause and return without end.
        let cannot_start = entry.outcome == Outcome::RolledBack && entry.failures == 0;
        facts.is_requested(labels::RETRY)
            || (entry.change == Change::Release && !cannot_start && facts.is_requested(labels::UPDATE_NOW))
    };
    let mut next = history.clone();
    next.lift(is_meant, facts.now);
    (next != *history).then_some((next, None))
}

/// The annotations that end a request which has nothing left to change.
pub(super) fn answer(facts: &Facts<'_>, history: &History, target: &Target, release: &Following) -> Option<Value> {
    let pod = facts.live()?;
    if history.entry_of(pod).is_some_and(Entry::is_barred) {
        return None;
    }
    if facts.is_requested(labels::UNDO) {
        let refusal = undo(facts, history, target, pod).err()?;
        return Some(json!({ labels::UNDO: null, labels::UNDO_REFUSED: refusal }));
    }
    if facts.is_requested(labels::RETRY) {
        return Some(json!({ labels::RETRY: null }));
    }
    if facts.is_requested(labels::UPDATE_NOW) && target.has_reached(pod) && !release.is_under_way() {
        return Some(json!({ labels::UPDATE_NOW: null }));
    }
    None
}

/// Bars the revision of the running pod for good. An error is the refusal.
fn undo(facts: &Facts<'_>, history: &History, target: &Target, pod: &Pod) -> Result<History, &'static str> {
    const NO_EARLIER_POD: &str =
        "no earlier pod with this hotkey is on record as working: name the earlier image in the spec";
    let is_proven = history.is_working(pod);
    let proven = history.working.as_ref().map(|working| working.number);
    if is_proven && target.barred_by(history).any(|entry| Some(entry.number) > proven) {
        return Err("the last change is rolled back already: correct the spec, or run `kubectl mycelium retry`");
    }
    if facts.asked.is_none() || !(target.has_reached(pod) || history.entry_of(pod).is_some_and(Entry::is_barred)) {
        return Err("the last change has not reached the pod: see the condition UpToDate, or change the spec back");
    }

    let mut next = history.clone();
    let working = history.working.as_ref().ok_or(NO_EARLIER_POD)?;
    let mut change = target.change_of(history, pod);
    if is_proven {
        next.working = Some(next.previous.take().filter(|previous| !previous.is_of(pod)).ok_or(NO_EARLIER_POD)?);
        change = history.get(working.number).map_or_else(|| target.change_of(&next, pod), |entry| entry.change);
        next.set(working.number, Outcome::Final, facts.now);
    }
    // As a failure, a shared change would be held back on all other nodes.
    if change == Change::Shared {
        return Err("the last change came from the Network or with a new sidecar: change it back there");
    }
    next.record(pod, change, Outcome::Final, facts.now).cause = Some(UNDONE.into());
    if change.has_release() {
        next.updates = next.working_updates();
    }
    Ok(next)
}

//! Handles the user's `undo`, `retry`, `update` and `--clean` requests.
//!
//! A request is a pod annotation, so it disappears with that pod and does not cause drift in the spec.

use crds::v1alpha1::{Change, Outcome};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::facts::Facts;
use super::history::{Entry, History};
use super::plan::Event;
use super::release::Following;
use super::target::Target;
use crate::model::labels;

const ROLLED_BACK: &str =
    "the last change has already been rolled back: correct the spec, or run `kubectl mycelium retry`";

/// Returns the event for a command such as `kubectl mycelium undo`, or `None` if no command would change the history.
/// `undo` comes first, then `--clean`, and then `retry` and `update`.
pub(super) fn event(facts: &Facts<'_>, history: &History, target: &Target) -> Option<Event> {
    let pod = facts.live()?;
    if is_cleaning(facts, history) {
        return None;
    }
    let entry = history.entry_of(pod);
    let is_already_undone = entry.is_some_and(|entry| entry.outcome == Outcome::Final);
    if facts.is_requested(labels::UNDO) && !is_already_undone {
        match undone(facts, history, target, pod) {
            Ok(change) => return Some(Event::Undo(change)),
            Err(ROLLED_BACK) if facts.is_requested(labels::CLEAN) => {}
            Err(_) => return None,
        }
    }
    if facts.is_requested(labels::CLEAN) {
        return Some(Event::Clean);
    }
    // A pod that has just failed would fail again immediately.
    if entry.is_some_and(Entry::is_barred) {
        return None;
    }
    let retried = history.numbers(|entry| {
        // The request remains on the pod, so a release that cannot start would be paused and retried endlessly.
        let cannot_start = entry.outcome == Outcome::RolledBack && entry.failures == 0;
        let is_updated = entry.change == Change::Release && !cannot_start && facts.is_requested(labels::UPDATE_NOW);
        entry.is_barred() && (is_updated || facts.is_requested(labels::RETRY))
    });
    if retried.is_empty() {
        return None;
    }
    Some(Event::Retry(retried))
}

/// Returns whether the pod's `--clean` request is recorded in the history, so that only the replacement of the pod
/// remains.
pub(super) fn is_cleaning(facts: &Facts<'_>, history: &History) -> bool {
    facts.is_requested(labels::CLEAN) && history.clean.is_some()
}

/// Returns the patch that removes the annotation of `undo`, `retry` or `update` from the pod, once that command has
/// been refused or has nothing left to change.
pub(super) fn answer(facts: &Facts<'_>, history: &History, target: &Target, release: &Following) -> Option<Value> {
    let pod = facts.live()?;
    if history.entry_of(pod).is_some_and(Entry::is_barred) || is_cleaning(facts, history) {
        return None;
    }
    if facts.is_requested(labels::UNDO) {
        let refusal = undone(facts, history, target, pod).err()?;
        // With `--clean`, there is still work to do after an automatic rollback.
        if refusal == ROLLED_BACK && facts.is_requested(labels::CLEAN) {
            return None;
        }
        return Some(json!({ labels::UNDO: null, labels::CLEAN: null, labels::UNDO_REFUSED: refusal }));
    }
    if facts.is_requested(labels::RETRY) {
        return Some(json!({ labels::RETRY: null }));
    }
    if facts.is_requested(labels::UPDATE_NOW) && target.has_reached(pod) && !release.is_under_way() {
        return Some(json!({ labels::UPDATE_NOW: null }));
    }
    None
}

/// Returns the change that `undo` would revert, or a message that explains why the request is refused.
fn undone(facts: &Facts<'_>, history: &History, target: &Target, pod: &Pod) -> Result<Change, &'static str> {
    const NO_EARLIER_POD: &str =
        "the history has no earlier working pod with this hotkey: set the earlier image or hotkey in the spec";
    let is_proven = history.is_working(pod);
    if let Some(working) = &history.working
        && is_proven
        && target.barred_by(history).any(|entry| entry.number > working.number)
    {
        return Err(ROLLED_BACK);
    }
    let has_last_change = target.has_reached(pod) || history.entry_of(pod).is_some_and(Entry::is_barred);
    if facts.asked.is_none() || !has_last_change {
        return Err("the last change has not reached the pod: see the condition UpToDate, or change the spec back");
    }

    let working = history.working.as_ref().ok_or(NO_EARLIER_POD)?;
    let mut change = target.change_of(history, pod);
    if is_proven {
        let previous = history.previous.as_ref().ok_or(NO_EARLIER_POD)?;
        if previous.is_of(pod) {
            return Err(NO_EARLIER_POD);
        }
        change = match history.get(working.number) {
            Some(entry) => entry.change,
            None => previous.change_to(&working.revision(), &history.working_updates()),
        };
        // Undoing an edit recreates the earlier manifest, which may predate the volume that now has the scores.
        let has_defaults = |pod: &Pod| pod.annotations().contains_key(labels::POD_DEFAULTS);
        let gained_volume = facts.workload.keeps_bittensor()
            && facts.workload.spec.source.is_none()
            && has_defaults(&working.pod)
            && !has_defaults(&previous.pod);
        if change.has_edit() && gained_volume {
            return Err(
                "the earlier pod had no volume for `~/.bittensor`, so it would lack the scores: change the spec back",
            );
        }
    }
    // Undoing a Network or sidecar change would record it as failed, which would block it on all other workloads.
    if change == Change::Shared {
        return Err("the last change came from the Network or from a sidecar upgrade: revert it there");
    }
    Ok(change)
}

//! Handles a target (the revision that should run) that cannot start, because the API server rejects its pod or its
//! download fails.
//!
//! Normally the current pod keeps running, and is replaced as soon as the target can start. But if the target blocks a
//! release, a rollback or a restart, it is paused like a failed revision.

use crds::v1alpha1::{Change, Outcome, Phase};
use k8s_openapi::api::core::v1::Pod;

use super::assess::{Assessment, Finding};
use super::download::{self, Progress};
use super::facts::Facts;
use super::history::History;
use super::plan::Event;
use super::target::{Candidate, Target};
use crate::model::labels;
use crate::model::revision::Revision;

/// Returns the event that postpones the target revision if it cannot start and is blocking a release, a rollback or a
/// restart. Otherwise returns `None`.
pub(super) fn event(facts: &Facts<'_>, history: &History, target: &Target, assessment: &Assessment) -> Option<Event> {
    let live = facts.live()?;
    let chosen = target.chosen()?;
    let change = chosen.change?;
    if !change.has_edit() && !change.has_release() {
        return None;
    }

    let is_open_release = |one: &Candidate| {
        let is_undone = one.entry_in(history).is_some_and(|entry| entry.outcome == Outcome::Final);
        one.change == Some(Change::Release) && !is_undone
    };
    let blocks_release = change.has_edit() && target.worse().iter().any(is_open_release);
    let is_in_the_way = blocks_release
        || assessment.phase == Phase::RollingBack
        || assessment.finding == Finding::Stalls
        || facts.is_requested(labels::RESTART);
    // A pending `retry` request would end the pause immediately.
    if !is_in_the_way || target.has_reached(live) || facts.is_requested(labels::RETRY) {
        return None;
    }
    Some(Event::CannotStart(cause(facts, live, &chosen.pod)?))
}

fn cause(facts: &Facts<'_>, live: &Pod, next: &Pod) -> Option<String> {
    if let Progress::Failed(cause) = download::progress(facts, &download::needed(live, next, true)) {
        return Some(cause);
    }
    match facts.refusal {
        Some(refusal) if refusal.revision == Revision::of(next) => Some(refusal.message.clone()),
        _ => None,
    }
}

//! A target whose pod cannot start, because the API server refuses it or its download fails.
//!
//! The running pod stays, and the target follows as soon as it can. But if a release, a rollback or a restart waits behind it, the target
//! pauses like a revision that has failed.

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

/// `None` if the target can start, or if nothing waits behind it.
pub(super) fn event(facts: &Facts<'_>, history: &History, target: &Target, assessment: &Assessment) -> Option<Event> {
    let (live, chosen) = facts.live().zip(target.chosen())?;
    let change = chosen.change.filter(|change| change.has_edit() || change.has_release())?;
    let is_open_release = |one: &Candidate| {
        one.change == Some(Change::Release) && one.entry_in(history).is_none_or(|entry| entry.outcome != Outcome::Final)
    };
    let is_in_the_way = (change.has_edit() && target.worse().iter().any(is_open_release))
        || assessment.phase == Phase::RollingBack
        || assessment.finding == Finding::Stalls
        || facts.is_requested(labels::RESTART);
    // A retry would end the pause at once.
    if !is_in_the_way || target.has_reached(live) || facts.is_requested(labels::RETRY) {
        return None;
    }
    Some(Event::CannotStart(cause(facts, live, &chosen.pod)?))
}

fn cause(facts: &Facts<'_>, live: &Pod, next: &Pod) -> Option<String> {
    if let Progress::Failed(cause) = download::progress(facts, &download::needed(live, next, true)) {
        return Some(cause);
    }
    facts.refusal.filter(|refusal| refusal.revision == Revision::of(next)).map(|refusal| refusal.message.clone())
}

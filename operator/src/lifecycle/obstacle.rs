//! A target whose pod cannot start, because the API server refuses it or its download fails.
//!
//! The running pod stays, and the target follows as soon as it can. But if a release, a rollback or a restart waits behind it, the target
//! pauses like a revision that has failed.

use k8s_openapi::api::core::v1::Pod;

use super::assess::{Assessment, Finding, Phase};
use super::download::{self, Progress};
use super::facts::Facts;
use super::history::{Change, Entry, History, Outcome};
use super::target::{Candidate, Target};
use super::timing;
use crate::model::labels;
use crate::model::revision::Revision;

/// The history in which the target pauses. `None` if it can start, or if nothing waits behind it.
pub(super) fn pause(facts: &Facts<'_>, history: &History, target: &Target, assessment: &Assessment) -> Option<History> {
    let (live, chosen) = facts.live().zip(target.chosen())?;
    let change = chosen.change.filter(|change| change.has_edit() || change.has_release())?;
    let is_open_release = |one: &Candidate| {
        let entry = one.entry.and_then(|number| history.get(number));
        one.change == Some(Change::Release) && entry.is_none_or(|entry| entry.outcome != Outcome::Final)
    };
    let is_in_the_way = (change.has_edit() && target.worse().iter().any(is_open_release))
        || assessment.phase == Phase::RollingBack
        || assessment.finding == Finding::Stalls
        || facts.is_requested(labels::RESTART);
    // A retry would end the pause at once.
    if !is_in_the_way || target.has_reached(live) || facts.is_requested(labels::RETRY) {
        return None;
    }
    let cause = cause(facts, live, &chosen.pod)?;

    let mut next = history.clone();
    let number = chosen.entry.unwrap_or_else(|| next.push(Entry::of(&chosen.pod, change)));
    let entry = next.entries.iter_mut().find(|entry| entry.number == number)?;
    entry.set(Outcome::RolledBack, facts.now);
    entry.retry_block = Some(timing::retry_block(facts, entry));
    entry.cause = Some(cause);
    Some(next)
}

fn cause(facts: &Facts<'_>, live: &Pod, next: &Pod) -> Option<String> {
    if let Progress::Failed(cause) = download::progress(facts, &download::needed(live, next)) {
        return Some(cause);
    }
    facts.refusal.filter(|refusal| refusal.revision == Revision::of(next)).map(|refusal| refusal.message.clone())
}

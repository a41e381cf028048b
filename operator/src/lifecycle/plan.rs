//! What follows from phase and target: the next history, and the action for the pod.

use crds::v1alpha1::Proof;
use crds::v1alpha1::conditions::reason;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::assess::{Assessment, Finding, Phase};
use super::download::{self, Progress};
use super::facts::Facts;
use super::history::{Change, History, Outcome, Working};
use super::release::Following;
use super::target::{Candidate, Target};
use super::{obstacle, requests, serving, timing, watchdog};
use crate::cluster::events::EventMessage;
use crate::model::revision::{Revision, SharedRevision};
use crate::model::{images, labels, machine, pod_health};
use crate::resources::download::Pulls;
use crate::resources::pod::prefer_machine;
use crate::resources::sidecar::has_settings;
use crate::resources::source;
use crate::rollout::decide::DisruptionReason;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Transition {
    pub(crate) history: History,
    pub(crate) event: Option<EventMessage>,
}

#[derive(Debug)]
pub(crate) enum Action {
    Keep,
    /// `fallback` is created if the API server refuses `pod`.
    Create {
        pod: Box<Pod>,
        fallback: Option<Box<Pod>>,
    },
    /// Keep the pod until its machine has the images of the target.
    Download {
        images: Pulls,
        progress: Progress,
    },
    /// Keep the pod until its trial has ended, so that it is not blamed for a shared change.
    FinishTrial,
    /// Remove the pod, if the API server accepts the target. The next pod may have the shared changes in `cleared`.
    Replace {
        reason: DisruptionReason,
        cleared: SharedRevision,
        images: Pulls,
    },
    /// Give the running pod the sidecar of the target.
    RestartSidecar(DisruptionReason),
    Stop(DisruptionReason),
}

/// The next history. It is the same one if nothing has happened.
pub(super) fn transition(
    facts: &Facts<'_>,
    history: &History,
    target: &Target,
    assessment: &Assessment,
    release: &Following,
) -> Transition {
    let (mut next, now) = (history.clone(), facts.now);
    let Some(pod) = facts.pod else { return Transition { history: next, event: None } };
    if let Some((history, event)) = requests::apply(facts, history, target) {
        return Transition { history, event };
    }
    if let Some(history) = obstacle::pause(facts, history, target, assessment) {
        return Transition { history, event: None };
    }
    let change = target.change_of(history, pod);
    let is_old_refused = history.working.as_ref().is_some_and(|working| working.is_refused);
    // The newest release may still work without the edit.
    let has_alternative = change.has_edit()
        && target.candidates.iter().any(|one| one.change == Some(Change::Release) && one.entry.is_none());
    let mut event = None;

    match (assessment.phase, &assessment.finding) {
        // → Working
        (Phase::Starting | Phase::OnTrial | Phase::Kept, Finding::Works(proof)) => {
            if let Some(source) = target.source_of(pod) {
                let number = next.record(pod, change, Outcome::Proven, now).number;
                let (pod, images) = (source.clone().into(), images::of(pod));
                next.previous = next.working.replace(Working { number, pod, images, proof: *proof, is_refused: false });
                start_pauses(&mut next, facts);
            }
        }
        (Phase::RollbackOnTrial, Finding::Works(_)) => start_pauses(&mut next, facts),
        // Each commit moves the deadline. The cause can be the beacon or the old code, so the newest revision gets its next try.
        (Phase::RollbackOnTrial, Finding::Nothing) if watchdog::has_expired_commit(facts, &assessment.watchdog) => {
            start_pauses(&mut next, facts);
        }
        // → Kept
        (Phase::OnTrial, Finding::Fails(cause)) if is_old_refused && !has_alternative => {
            let cause = format!("{cause}; and the chain refuses the version key of the last working pod");
            event = Some(EventMessage::warning(reason::ROLLBACK_FAILED, format!("the new pod stays: {cause}")));
            let entry = next.record(pod, change, Outcome::Kept, now);
            (entry.failures, entry.cause) = (entry.failures + 1, Some(cause));
        }
        (Phase::RollbackOnTrial, Finding::Fails(cause)) => {
            let text =
                format!("the newest revision returns, because the last working pod does not work either: {cause}");
            event = Some(EventMessage::warning(reason::ROLLBACK_FAILED, text));
            refresh_working(&mut next, facts, pod, assessment, &assessment.finding);
            // A revision without a failed trial could not start.
            let newest = target.barred_by(history).find(|entry| entry.outcome != Outcome::Final && entry.failures > 0);
            if let Some(entry) = next.entries.iter_mut().find(|entry| Some(&**entry) == newest) {
                entry.set(Outcome::Kept, now);
                entry.cause = entry.cause.take().map(|own| format!("{own}; and after the rollback: {cause}"));
            }
        }
        // → RollingBack → RollbackOnTrial
        (Phase::OnTrial, Finding::Fails(cause)) => {
            let text = format!("the last working pod returns, because the new pod does not work: {cause}");
            event = Some(EventMessage::warning(reason::ROLLED_BACK, text));
            // An older revision that was kept does not work either, so it is no place to go back to.
            for kept in next.entries.iter_mut().filter(|entry| entry.outcome == Outcome::Kept) {
                kept.set(Outcome::RollingBack, now);
            }
            let entry = next.record(pod, change, Outcome::RollingBack, now);
            (entry.failures, entry.cause) = (entry.failures + 1, Some(cause.clone()));
        }
        (Phase::OnTrial, _) => {
            if history.entry_of(pod).is_none() {
                next.record(pod, change, Outcome::Trial, now);
            }
        }
        // → OnTrial, after a pause
        (Phase::Working, finding) => {
            refresh_working(&mut next, facts, pod, assessment, finding);
            if let Some(entry) = target.barred_by(history).find(|entry| timing::is_retry_due(facts, assessment, entry))
            {
                event = Some(EventMessage::normal("Retrying", format!("revision {} gets another trial", entry.number)));
                next.set(entry.number, Outcome::Trial, now);
            }
        }
        // The pod has yet to show something, or `action` replaces it.
        (
            Phase::Starting
            | Phase::Kept
            | Phase::RollbackOnTrial
            | Phase::Absent
            | Phase::Stopping
            | Phase::Lost
            | Phase::RollingBack,
            _,
        ) => {}
    }

    // → OnTrial, from each phase: a newer release ends every trial and every pause.
    if next == *history {
        next.waiting.clone_from(&release.waiting);
        if let Some(updates) = &release.install {
            next.updates.clone_from(updates);
            next.machine = machine::name_of(pod).map(str::to_owned);
        }
    }
    Transition { history: next, event }
}

/// An older revision works, so the failed ones wait for their next try.
fn start_pauses(history: &mut History, facts: &Facts<'_>) {
    for entry in history.entries.iter_mut().filter(|entry| entry.outcome == Outcome::RollingBack) {
        (entry.outcome, entry.retry_block) = (Outcome::RolledBack, Some(timing::retry_block(facts, entry)));
    }
}

/// Adds what the working pod has shown since its trial.
fn refresh_working(history: &mut History, facts: &Facts<'_>, pod: &Pod, assessment: &Assessment, finding: &Finding) {
    let Some(working) = &mut history.working else { return };
    if watchdog::is_version_refused(facts, &assessment.watchdog) {
        working.is_refused = true;
    } else if *finding == Finding::Works(Proof::Weights) {
        working.is_refused = false;
    }
    let Finding::Works(proof) = finding else { return };
    working.proof = working.proof.max(*proof);
    working.images.extend(images::of(pod));
    // A new pod has pulled the tag, and got the working image again.
    for entry in history.entries.iter_mut().filter(|entry| entry.change == Change::Tag && entry.is_open()) {
        if !entry.is_barred() && (entry.cause.is_none() || pod_health::created(pod) > entry.time) {
            entry.close();
        }
    }
}

pub(super) fn action(facts: &Facts<'_>, history: &History, target: &Target, assessment: &Assessment) -> Action {
    let Some(chosen) = target.chosen() else { return Action::Keep };
    let Some(pod) = facts.pod else { return create(facts, history, target, chosen) };
    if facts.live().is_none() || assessment.phase == Phase::Stopping || !facts.may_replace {
        return Action::Keep;
    }
    let change = match (facts.asked, assessment.phase) {
        (None, Phase::RollingBack) => Action::Stop(DisruptionReason::Rollback),
        (None, _) => Action::Keep,
        (Some(_), _) => converge(facts, history, (target, chosen), pod, assessment),
    };
    // A failed download, a shared change and that of a miner can wait for long, so a restart goes first.
    let replaces_soon = matches!(change, Action::Stop(_) | Action::Download { progress: Progress::Running, .. })
        || matches!(change, Action::Replace { reason, .. } if !reason.can_wait_for_long(facts.node.key.kind));
    if replaces_soon {
        change
    } else if assessment.finding == Finding::Stalls {
        Action::Stop(DisruptionReason::Stalled)
    } else if serving::has_missed_registration(facts, &assessment.watchdog) {
        Action::Stop(DisruptionReason::Registered)
    } else if facts.is_requested(labels::RESTART) && facts.asked.is_some() {
        Action::Stop(DisruptionReason::Restart)
    } else {
        change
    }
}

/// The action that makes the running pod the chosen one.
fn converge(
    facts: &Facts<'_>,
    history: &History,
    (target, chosen): (&Target, &Candidate),
    pod: &Pod,
    assessment: &Assessment,
) -> Action {
    let (is, should) = (Revision::of(pod), Revision::of(&chosen.pod));
    if let Some(reason) = facts.repair {
        return Action::Replace { reason, cleared: should.shared, images: Pulls::new() };
    }
    let entry = chosen.entry.and_then(|number| history.get(number));
    let has_failed = assessment.phase == Phase::RollingBack;
    // Pods of an earlier version of the operator do not mount the settings.
    let lacks_settings = facts.needs_settings && !has_settings(pod) && has_settings(&chosen.pod);
    // Only a new pod pulls a tag again.
    let retries_tag = history.is_working(pod)
        && entry.is_some_and(|entry| {
            entry.change == Change::Tag && entry.cause.is_some() && pod_health::created(pod) < entry.time
        });
    if is == should && !has_failed && !lacks_settings && !retries_tag {
        return Action::Keep;
    }

    let in_place = is != should && !is.needs_new_pod(&should) && !lacks_settings;
    let is_edited = (is.spec_hash != should.spec_hash && !is.spec_hash.is_empty()) || lacks_settings || retries_tag;
    let is_release = is_edited && chosen.change == Some(Change::Release);
    let reason = if has_failed || chosen.change.is_none() {
        DisruptionReason::Rollback
    } else if entry.is_some_and(|entry| entry.outcome == Outcome::Kept) && assessment.phase != Phase::Kept {
        DisruptionReason::Return
    } else if is_release {
        DisruptionReason::Release
    } else if is_edited || (in_place && facts.node.spec.sidecar.image.is_some()) {
        DisruptionReason::Edit
    } else {
        DisruptionReason::Upgrade
    };

    let can_finish = assessment.watchdog.hindrance.is_none() && target.source_of(pod).is_some();
    if reason == DisruptionReason::Upgrade && assessment.phase.is_trial() && can_finish {
        return Action::FinishTrial;
    }
    let has_proven_sidecar = history.working.as_ref().is_some_and(|working| working.revision().shared == should.shared);
    if in_place && (!has_failed || has_proven_sidecar) {
        return Action::RestartSidecar(reason);
    }

    let images = if pod_health::program_runs(pod) { download::needed(pod, &chosen.pod) } else { Pulls::new() };
    let progress = download::progress(facts, &images);
    if progress != Progress::Done {
        return Action::Download { images, progress };
    }
    // Neither a release nor a rollback takes a shared change past its canary.
    let cleared = if has_failed || is_release { SharedRevision::default() } else { should.shared };
    Action::Replace { reason, cleared, images }
}

fn create(facts: &Facts<'_>, history: &History, target: &Target, chosen: &Candidate) -> Action {
    let revision = Revision::of(&chosen.pod);
    // An eviction gives a node no shared change that has yet to work on another node.
    let is_held = history.working.as_ref().zip(facts.cleared_changes).is_some_and(|(working, cleared)| {
        let is_own = |change: &str| facts.node.spec.sidecar.image.as_deref() == Some(change);
        let proven = working.revision().shared;
        revision.shared.changes_since(Some(&proven)).any(|change| !cleared.contains(change) && !is_own(change))
    });
    let mut of_record = target.candidates.iter().filter(|one| !one.is_from_spec).map(|one| &one.pod);
    let stand_in = of_record.clone().find(|pod| Revision::of(pod).spec_hash == revision.spec_hash);

    let mut pod = chosen.pod.clone();
    // A rollback gets no shared change either, which would be blamed if the old code does not work.
    if let Some(stand_in) = stand_in
        && (is_held || facts.asked.is_none() || (target.is_rollback(history) && Revision::of(stand_in) != revision))
    {
        pod = stand_in.clone();
        pod.annotations_mut().insert(labels::RESTORED.into(), "true".into());
    }
    let fallback = of_record.next_back().filter(|working| Revision::of(working) != Revision::of(&pod));
    let has_images = if chosen.change.is_some_and(Change::has_release) { history.machine.as_ref() } else { None };
    let with_commits = |mut pod: Pod| {
        source::keep(&mut pod, history.working.iter().chain(&history.previous).map(|working| &*working.pod));
        Box::new(pod)
    };
    let pod = prefer_machine(pod, facts.node.preferred_machine.as_ref().or(has_images));
    Action::Create { pod: with_commits(pod), fallback: fallback.cloned().map(with_commits) }
}

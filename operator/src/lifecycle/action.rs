//! Chooses the action that brings the pod to the target revision.

use crds::v1alpha1::{Change, Outcome, Phase};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::assess::{Assessment, Finding};
use super::download::{self, Progress};
use super::facts::Facts;
use super::history::History;
use super::target::{Candidate, Target};
use super::{files, requests, serving};
use crate::model::revision::{Revision, SharedRevision};
use crate::model::{labels, pod_health};
use crate::resources::download::Pulls;
use crate::resources::pod::prefer_kube_node;
use crate::resources::sidecar::has_settings;
use crate::resources::source;
use crate::rollout::decide::DisruptionReason;

#[derive(Debug)]
pub(crate) enum Action {
    Keep,
    /// Create `pod`, or `fallback` if the API server rejects `pod`.
    Create {
        pod: Box<Pod>,
        fallback: Option<Box<Pod>>,
    },
    /// Keep the pod until the target's images have been downloaded to its Kubernetes node.
    Download {
        images: Pulls,
        progress: Progress,
    },
    /// Keep the pod until its trial has ended, so that it is not blamed for a shared change.
    FinishTrial,
    /// Delete the pod, provided that the API server accepts the target. The next pod is allowed to have the shared
    /// changes in `cleared`.
    Replace {
        reason: DisruptionReason,
        cleared: SharedRevision,
        images: Pulls,
    },
    /// Restart the sidecar in the running pod with the target's sidecar image.
    RestartSidecar(DisruptionReason),
    Stop(DisruptionReason),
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
    // A failed download, a shared change or a miner's own change can wait for a long time, so a restart takes priority
    // over them.
    let replaces_soon = matches!(change, Action::Stop(_) | Action::Download { progress: Progress::Running, .. })
        || matches!(change, Action::Replace { reason, .. } if !reason.can_wait_for_long(facts.workload.key.kind));
    let wants_restart = facts.is_requested(labels::RESTART) || requests::is_cleaning(facts, history);
    if replaces_soon {
        change
    } else if assessment.finding == Finding::Stalls {
        Action::Stop(DisruptionReason::Stalled)
    } else if serving::has_missed_registration(facts, &assessment.watchdog) {
        Action::Stop(DisruptionReason::Registered)
    } else if history.entry_of(pod).is_some_and(|entry| entry.needs_empty_environment)
        && !source::has_empty_environment(pod)
    {
        Action::Stop(DisruptionReason::Reinstall)
    } else if wants_restart && facts.asked.is_some() {
        Action::Stop(DisruptionReason::Restart)
    } else {
        change
    }
}

/// Returns the action that brings the running pod to the chosen revision.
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
    let entry = chosen.entry_in(history);
    let has_failed = assessment.phase == Phase::RollingBack;
    // Pods created by an earlier operator version do not mount the settings.
    let lacks_settings = facts.needs_settings && !has_settings(pod) && has_settings(&chosen.pod);
    // Retrying a tag needs a new pod, because only a new pod pulls the tag again.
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
    } else if is_edited || (in_place && facts.workload.spec.sidecar.image.is_some()) {
        DisruptionReason::Edit
    } else {
        DisruptionReason::Upgrade
    };

    let can_finish =
        assessment.watchdog.hindrance.is_none() && !facts.chain.is_unreadable() && target.source_of(pod).is_some();
    if reason == DisruptionReason::Upgrade && assessment.phase.is_trial() && can_finish {
        return Action::FinishTrial;
    }
    let has_proven_sidecar = history.working.as_ref().is_some_and(|working| working.revision().shared == should.shared);
    if in_place && (!has_failed || has_proven_sidecar) {
        return Action::RestartSidecar(reason);
    }

    let mut images = Pulls::new();
    if pod_health::program_runs(pod) {
        // Only new code is fetched. Commits that have run are already on the volume, and a rollback must not depend on
        // a server.
        let is_new = reason.is_own_change() && history.working.as_ref().is_none_or(|old| !old.has_code_of(&chosen.pod));
        images = download::needed(pod, &chosen.pod, is_new);
    }
    let progress = download::progress(facts, &images);
    if progress != Progress::Done {
        return Action::Download { images, progress };
    }
    // Neither a release nor a rollback may let a shared change bypass its canary.
    let cleared = if has_failed || is_release { SharedRevision::default() } else { should.shared };
    Action::Replace { reason, cleared, images }
}

fn create(facts: &Facts<'_>, history: &History, target: &Target, chosen: &Candidate) -> Action {
    let revision = Revision::of(&chosen.pod);
    // After an eviction, the new pod must not pick up a shared change that has yet to work on another workload.
    let is_held = history.working.as_ref().zip(facts.cleared_changes).is_some_and(|(working, cleared)| {
        let is_own = |change: &str| facts.workload.spec.sidecar.image.as_deref() == Some(change);
        let proven = working.revision().shared;
        revision.shared.changes_since(Some(&proven)).any(|change| !cleared.contains(change) && !is_own(change))
    });
    let mut of_record = target.candidates.iter().filter(|one| !one.is_from_spec).map(|one| &one.pod);
    let stand_in = of_record.clone().find(|pod| Revision::of(pod).spec_hash == revision.spec_hash);

    let mut pod = chosen.pod.clone();
    // A rollback does not pick up a shared change either, because that change would be blamed if the old code fails.
    if let Some(stand_in) = stand_in
        && (is_held || facts.asked.is_none() || (target.is_rollback(history) && Revision::of(stand_in) != revision))
    {
        pod = stand_in.clone();
        pod.annotations_mut().insert(labels::RESTORED.into(), "true".into());
    }
    let fallback = of_record.next_back().filter(|working| Revision::of(working) != Revision::of(&pod));
    let has_images = if chosen.change.is_some_and(Change::has_release) { history.machine.as_ref() } else { None };
    let pod = prefer_kube_node(pod, facts.workload.preferred_kube_node.as_ref().or(facts.moved_from).or(has_images));
    let complete = |entry, pod: &Pod| Box::new(files::complete(facts, history, entry, pod));
    Action::Create { pod: complete(chosen.entry_in(history), &pod), fallback: fallback.map(|pod| complete(None, pod)) }
}

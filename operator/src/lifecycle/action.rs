//! Chooses the action that brings the pod to the target revision.

use crds::v1alpha1::{Change, Outcome, Phase, short_image};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::assess::{Assessment, Finding};
use super::download::{self, Progress};
use super::facts::Facts;
use super::history::{Entry, History, images_of};
use super::target::{Candidate, Target};
use super::{files, requests, serving};
use crate::model::revision::{Revision, SharedRevision};
use crate::model::{labels, pod_health};
use crate::resources::download::Pulls;
use crate::resources::pod::prefer_kube_node;
use crate::resources::{log_archive, source};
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
    /// Keep the pod until its trial has ended, and only then apply a new sidecar image or new Network settings. A fault
    /// in those would otherwise be blamed on the edit or release that is on trial.
    FinishTrial,
    /// Delete the pod, provided that the API server accepts the target. The next pod is allowed to have the sidecar
    /// image and Network settings in `cleared`.
    Replace {
        reason: DisruptionReason,
        cleared: SharedRevision,
        images: Pulls,
    },
    /// Restart the sidecar in the running pod with the target's sidecar image.
    RestartSidecar(DisruptionReason),
    Stop(DisruptionReason),
}

/// Chooses what to do with the workload's pod.
///
/// 1. Create the pod if there is none, and leave it alone if it is stopping or cannot be replaced.
/// 2. If the pod is about to be replaced with the chosen revision, do that.
/// 3. Otherwise, restart the pod if there is a reason to.
/// 4. Otherwise, keep the pod, or continue a change that may take a long time.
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
    // A failed download can block a change for a long time. So can the wait for other workloads, in the case of a
    // Network or sidecar change or a miner's own change. A restart therefore takes priority over these changes.
    let replaces_soon = match &change {
        Action::Stop(_) | Action::Download { progress: Progress::Running, .. } => true,
        Action::Replace { reason, .. } => !reason.can_wait_for_long(facts.workload.key.kind),
        _ => false,
    };
    if !replaces_soon && let Some(reason) = restart_reason(facts, history, pod, assessment) {
        return Action::Stop(reason);
    }
    change
}

/// Returns why the pod must be restarted with the same revision, if it must.
fn restart_reason(
    facts: &Facts<'_>,
    history: &History,
    pod: &Pod,
    assessment: &Assessment,
) -> Option<DisruptionReason> {
    if assessment.finding == Finding::Stalls {
        return Some(DisruptionReason::Stalled);
    }
    if serving::has_missed_registration(facts, &assessment.watchdog) {
        return Some(DisruptionReason::Registered);
    }
    if let Some(entry) = history.entry_of(pod)
        && entry.needs_empty_environment
        && !source::has_empty_environment(pod)
    {
        return Some(DisruptionReason::Reinstall);
    }
    let is_requested = facts.is_requested(labels::RESTART) || requests::is_cleaning(facts, history);
    if is_requested && facts.asked.is_some() {
        return Some(DisruptionReason::Restart);
    }
    None
}

/// Returns the action that brings the running pod to the chosen revision.
///
/// 1. Keep a pod that already has that revision, unless it needs a repair.
/// 2. Classify the change, because the reason determines how long it may wait for other pods.
/// 3. Let a trial finish before a Network or sidecar change.
/// 4. Restart only the sidecar if that is enough.
/// 5. Otherwise, download the next images, and then replace the pod.
fn converge(
    facts: &Facts<'_>,
    history: &History,
    (target, chosen): (&Target, &Candidate),
    pod: &Pod,
    assessment: &Assessment,
) -> Action {
    let current = Revision::of(pod);
    let wanted = Revision::of(&chosen.pod);
    if let Some(reason) = facts.repair {
        return Action::Replace { reason, cleared: wanted.shared, images: Pulls::new() };
    }
    let entry = chosen.entry_in(history);
    let has_failed = assessment.phase == Phase::RollingBack;
    let retries_tag = history.is_working(pod) && entry.is_some_and(|entry| awaits_new_pull(entry, pod));
    if current == wanted && !has_failed && !retries_tag {
        return Action::Keep;
    }

    let only_sidecar_differs = current != wanted && !current.needs_new_pod(&wanted);
    let has_other_spec = current.spec_hash != wanted.spec_hash && !current.spec_hash.is_empty();
    let is_edited = has_other_spec || retries_tag;
    let is_release = is_edited && chosen.change == Some(Change::Release);
    let was_kept = entry.is_some_and(|entry| entry.outcome == Outcome::Kept);
    let reason = if has_failed || chosen.change.is_none() {
        DisruptionReason::Rollback
    } else if was_kept && assessment.phase != Phase::Kept {
        DisruptionReason::Return
    } else if is_release {
        DisruptionReason::Release
    } else if is_edited || (only_sidecar_differs && facts.workload.spec.sidecar.image.is_some()) {
        DisruptionReason::Edit
    } else {
        DisruptionReason::Upgrade
    };

    let can_finish =
        assessment.watchdog.hindrance.is_none() && !facts.chain.is_unreadable() && target.source_of(pod).is_some();
    if reason == DisruptionReason::Upgrade && assessment.phase.is_trial() && can_finish {
        return Action::FinishTrial;
    }
    if only_sidecar_differs && (!has_failed || history.has_worked_with(&wanted.shared)) {
        return Action::RestartSidecar(reason);
    }

    let mut images = Pulls::new();
    if pod_health::program_runs(pod) {
        // Only new code is fetched. Commits that have run are already on the volume, and a rollback must not depend on
        // a server.
        let has_run = history.working.as_ref().is_some_and(|working| working.has_code_of(&chosen.pod));
        images = download::needed(pod, &chosen.pod, reason.is_own_change() && !has_run);
    }
    let progress = download::progress(facts, &images);
    if progress != Progress::Done {
        return Action::Download { images, progress };
    }
    // A Network or sidecar change is tried on one workload first, so a release or a rollback must not grant it to the
    // next pod.
    let cleared = if has_failed || is_release { SharedRevision::default() } else { wanted.shared };
    Action::Replace { reason, cleared, images }
}

/// Returns whether `entry` retries an image tag that failed before, and `pod` was created before the retry began. The
/// pod must then be replaced, because only a new pod pulls the tag again.
fn awaits_new_pull(entry: &Entry, pod: &Pod) -> bool {
    if entry.change != Change::Tag || entry.cause.is_none() {
        return false;
    }
    let Some(retried) = entry.time else { return false };
    pod_health::created(pod).is_none_or(|created| created < retried)
}

/// Returns the action that creates a pod with the chosen revision.
///
/// 1. Use the working pod's sidecar image and Network settings, if the current ones must not be used yet.
/// 2. Add the last working pod as a fallback, in case the API server rejects the new one.
/// 3. Prefer the Kubernetes node that already has the pod's volumes or images.
/// 4. Have the sidecar archive the pod's log.
fn create(facts: &Facts<'_>, history: &History, target: &Target, chosen: &Candidate) -> Action {
    let revision = Revision::of(&chosen.pod);
    // These candidates are based on the last working pod instead of the spec. The final one is that pod unchanged.
    let recorded: Vec<&Pod> = target.candidates.iter().filter(|one| !one.is_from_spec).map(|one| &one.pod).collect();

    let mut pod = chosen.pod.clone();
    if let Some(&stand_in) = recorded.iter().find(|pod| Revision::of(pod).spec_hash == revision.spec_hash) {
        // A rollback does not pick up a Network or sidecar change, which would be blamed if the old code fails.
        let is_rollback_with_change = target.is_rollback(history) && Revision::of(stand_in) != revision;
        if facts.asked.is_none() || is_rollback_with_change || has_uncleared_change(facts, history, &revision) {
            pod = stand_in.clone();
            pod.annotations_mut().insert(labels::RESTORED.into(), "true".into());
        }
    }

    let mut fallback = None;
    if let Some(&working) = recorded.last()
        && Revision::of(working) != Revision::of(&pod)
    {
        let mut working = files::complete(facts, history, None, working);
        let number = history.working.as_ref().map_or(1, |working| working.number);
        archive_log(facts, &mut working, (number, "in place of a newer pod that cannot be created".into()));
        fallback = Some(Box::new(working));
    }

    let mut kube_node = facts.workload.preferred_kube_node.as_ref().or(facts.moved_from);
    if kube_node.is_none() && chosen.change.is_some_and(Change::has_release) {
        kube_node = history.machine.as_ref();
    }
    let pod = prefer_kube_node(pod, kube_node);
    let mut pod = files::complete(facts, history, chosen.entry_in(history), &pod);
    let (number, mut reason) = origin(history, target, chosen, &pod);
    let last_pod = facts.workload.status.week.as_ref().and_then(|week| week.pod.as_ref());
    if last_pod.is_some_and(|last| last.revision == Some(number)) {
        reason = "restart".into();
    }
    archive_log(facts, &mut pod, (number, reason));
    Action::Create { pod: Box::new(pod), fallback }
}

/// Returns the revision number of a new pod, and why that revision runs.
fn origin(history: &History, target: &Target, chosen: &Candidate, pod: &Pod) -> (u32, String) {
    if let Some(working) = &history.working
        && working.revision() == Revision::of(pod)
    {
        // The entry of an undone release is no candidate any more.
        let newer = history.entries.iter().rfind(|entry| entry.is_barred() && entry.number > working.number);
        return match target.barred_by(history).next().or(newer) {
            Some(barred) => (working.number, format!("rolled back from revision {}", barred.number)),
            None => (working.number, "restart".into()),
        };
    }
    let reason = match chosen.change {
        Some(Change::Edit) => "edit",
        Some(Change::Release | Change::Tag) => "update",
        Some(Change::EditAndRelease) => "edit and update",
        Some(Change::Shared) => "Network or sidecar change",
        Some(Change::First | Change::Unknown) | None => "no pod has worked yet",
    };
    // The history only records a new revision once its pod exists.
    (chosen.entry.unwrap_or(history.next_number()), reason.into())
}

fn archive_log(facts: &Facts<'_>, pod: &mut Pod, (number, reason): (u32, String)) {
    let code = images_of(pod).first().map_or_default(|image| short_image(image));
    log_archive::add(facts.workload, pod, format!("new pod: revision {number} ({reason}), {code}"));
}

/// Returns whether `revision` has a Network or sidecar change that has yet to work on another workload. A pod that is
/// recreated after an eviction must not pick up an untested change. A sidecar image in the workload's own spec is
/// exempt.
fn has_uncleared_change(facts: &Facts<'_>, history: &History, revision: &Revision) -> bool {
    let Some(working) = &history.working else { return false };
    let Some(cleared) = facts.cleared_changes else { return false };
    let own_image = facts.workload.spec.sidecar.image.as_deref();
    let proven = working.revision().shared;
    revision.shared.changes_since(Some(&proven)).any(|change| !cleared.contains(change) && own_image != Some(change))
}

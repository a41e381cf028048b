//! Builds the lifecycle's part of the status, and the canary state that other workloads depend on.

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::{Change, Outcome, Phase, Proof, RevisionStatus, UpdatesStatus, WatchdogStatus};
use kube::ResourceExt as _;

use super::action::Action;
use super::assess::Assessment;
use super::download::Progress;
use super::facts::Facts;
use super::history::{Entry, History, Update};
use super::release::{Following, ReleaseState, Wait};
use super::target::Target;
use super::{changes, deadline, serving, timing};
use crate::model::conditions::{Verdict, whole_seconds};
use crate::model::feed::Followed;
use crate::model::revision::Revision;
use crate::model::{images, labels, pod_health};
use crate::resources::pod::program_containers;
use crate::rollout::canary::{CanaryState, Health};

/// Number of most recent revisions that the status lists. The running revision is listed even if it is older.
const REVISIONS_MAX: usize = 10;
/// Maximum number of failed images that the status lists.
const FAILED_MAX: usize = 20;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Report {
    pub(crate) phase: Option<Phase>,
    /// Number of the running revision.
    pub(crate) revision: Option<u32>,
    pub(crate) history: Vec<RevisionStatus>,
    pub(crate) watchdog: Option<WatchdogStatus>,
    /// Reason and message of the condition `UpToDate`, if it is false.
    pub(crate) behind: Option<(&'static str, String)>,
    /// `status.updates` and the condition `ImageCurrent`. `None` until the registry has answered.
    pub(crate) updates: Option<(UpdatesStatus, Verdict)>,
    pub(crate) canary_state: CanaryState,
}

pub(super) fn report(
    facts: &Facts<'_>,
    history: &History,
    target: &Target,
    (assessment, action): (&Assessment, &Action),
    release: &Following,
) -> Report {
    let revision = running_revision(facts, history);
    // Show the newest revisions, and the running one however old it is.
    let first = history.entries.len().saturating_sub(REVISIONS_MAX);
    let mut shown = Vec::new();
    for (index, entry) in history.entries.iter().enumerate() {
        if index >= first || Some(entry.number) == revision {
            shown.push(revision_status(facts, entry));
        }
    }
    let has_measurements = assessment.watchdog != WatchdogStatus::default();
    Report {
        phase: Some(assessment.phase),
        revision,
        history: shown,
        watchdog: if has_measurements { Some(assessment.watchdog.clone()) } else { None },
        behind: behind(facts, history, target, action),
        updates: updates(facts, history, target, release),
        canary_state: canary_state(facts, history, target, assessment),
    }
}

/// Returns the number of the running pod's history entry.
fn running_revision(facts: &Facts<'_>, history: &History) -> Option<u32> {
    let pod = facts.pod?;
    match &history.working {
        Some(working) if working.is_of(pod) => Some(working.number),
        _ => Some(history.entry_of(pod)?.number),
    }
}

fn revision_status(facts: &Facts<'_>, entry: &Entry) -> RevisionStatus {
    RevisionStatus {
        revision: entry.number,
        change: entry.change,
        images: entry.images.clone(),
        result: entry.outcome,
        time: entry.time.map(whole_seconds),
        cause: entry.cause.clone(),
        retry_block: if facts.retries() { entry.retry_block } else { None },
    }
}

/// Formats the cause of a failure, how to fix it, and what happens next.
fn explain(facts: &Facts<'_>, entry: &Entry, fix: &str) -> String {
    let cause = entry.cause.as_deref().unwrap_or_default();
    let next = match entry.retry_block {
        _ if entry.outcome == Outcome::RollingBack => {
            " It will be restored if the older pod does not work either.".into()
        }
        Some(block) if facts.retries() => format!(" It will be retried after block {block}."),
        _ => String::new(),
    };
    format!("{cause}: {fix}, or try it again with `kubectl mycelium retry`.{next}")
}

/// Returns the reason and message that explain why the pod does not run what the spec asks for, if it does not.
fn behind(facts: &Facts<'_>, history: &History, target: &Target, action: &Action) -> Option<(&'static str, String)> {
    match action {
        Action::Download { progress: Progress::Failed(cause), .. } => {
            return Some((reason::DOWNLOAD_FAILED, format!("the current pod keeps running: {cause}")));
        }
        Action::Download { .. } => {
            return Some((
                reason::DOWNLOADING,
                "the pod keeps running until the new images and git commit are downloaded to its Kubernetes node"
                    .into(),
            ));
        }
        Action::FinishTrial => {
            return Some((
                reason::SETTLING,
                "the Network or sidecar change will be applied after the pod's current trial".into(),
            ));
        }
        _ => {}
    }
    if let Some(pod) = facts.pod
        && let Some(entry) = history.entry_of(pod)
        && entry.outcome == Outcome::Kept
    {
        let message = format!(
            "revision {} does not work, but is kept because a rollback does not help: {}: \
             check the container's log and the services that it depends on, \
             or roll back permanently with `kubectl mycelium undo`",
            entry.number,
            entry.cause.as_deref().unwrap_or_default()
        );
        return Some((reason::ROLLBACK_FAILED, message));
    }
    if target.chosen()?.is_from_spec {
        return None;
    }
    let entry = history.get(target.barred().iter().rfind(|candidate| candidate.is_from_spec)?.entry?)?;
    if entry.outcome == Outcome::Final {
        let message = format!("the edit in the spec does not run: {}", explain(facts, entry, "edit the spec again"));
        return Some((reason::ROLLED_BACK, message));
    }
    let (what, fix) = if entry.change == Change::Tag {
        ("image, because its tag now points to one that", "specify another image, set spec.updates")
    } else {
        ("pod, because the new pod", "correct the spec")
    };
    Some((
        reason::ROLLED_BACK,
        format!("rolled back to the last working {what} does not work: {}", explain(facts, entry, fix)),
    ))
}

/// Returns `status.updates` and the condition `ImageCurrent`, or `None` without updates or an answer from the registry.
fn updates(
    facts: &Facts<'_>,
    history: &History,
    target: &Target,
    release: &Following,
) -> Option<(UpdatesStatus, Verdict)> {
    let running = target.pod().map_or_default(Update::of);
    let failure = match release.state {
        ReleaseState::Undone(number) => history.get(number).map(|entry| (entry, &entry.updates)),
        _ if new_in(&history.updates, &running).is_empty() => None,
        _ => target.barred_by(history).next().map(|entry| (entry, &history.updates)),
    };
    let waiting = release.waiting.as_ref();
    let available = match (waiting, failure) {
        (Some(waiting), _) => new_in(&waiting.updates, &running),
        (None, Some((_, failed))) => new_in(failed, &running),
        (None, None) => Vec::new(),
    };
    let digest = waiting.map(|waiting| timing::digest(&waiting.updates));
    let names = available.join(", ");
    let on_trial = new_in(&running, &history.working_updates()).join(", ");

    let verdict = match (&release.state, failure) {
        (ReleaseState::Off | ReleaseState::Unknown, _) => return None,
        (ReleaseState::Problem(problem), _) => Verdict::no(problem.reason, &problem.message),
        (ReleaseState::Waits(wait), _) => waits(&names, wait, digest.as_deref().unwrap_or_default()),
        (_, Some((entry, _))) => {
            let rest = explain(facts, entry, "wait for the next release");
            Verdict::no(reason::UPDATE_FAILED, format!("{names} was rolled back: {rest}"))
        }
        _ if let Some(commit) = pinned_commit(facts, history) => {
            let message = format!("source.ref pins the git commit {commit}: name a branch or a tag to get updates");
            Verdict { reason: reason::PINNED.into(), ..Verdict::yes(message) }
        }
        _ if on_trial.is_empty() || history.working.is_none() => up_to_date(facts),
        _ => Verdict::no(reason::UPDATING, format!("updating to {on_trial}, which has not yet shown that it works")),
    };

    let status = UpdatesStatus {
        image: main_image(facts, target),
        available: available.first().cloned(),
        also_available: available.into_iter().skip(1).collect(),
        available_digest: digest,
        available_since: waiting.map(|waiting| whole_seconds(waiting.since)),
        failed: failed_images(history, &running),
    };
    Some((status, verdict))
}

/// Returns the git commit that `source.ref` names, unless the workload also follows images.
fn pinned_commit(facts: &Facts<'_>, history: &History) -> Option<String> {
    let spec = &facts.workload.spec;
    if Followed::of(spec).ok()?.len() > 1 {
        return None;
    }
    history.pinned_commit(spec.source.as_ref()?)
}

/// Returns the condition `ImageCurrent` for a pod that has nothing to install.
fn up_to_date(facts: &Facts<'_>) -> Verdict {
    for followed in Followed::of(&facts.workload.spec).unwrap_or_default() {
        if let Some(Ok(release)) = facts.registry.answers.get(&followed.container)
            && let (Ok(feed), Some(skipped)) = (&followed.feed, &release.skipped)
        {
            return Verdict::no(reason::TAG_SKIPPED, format!("`{}`: {skipped}", feed.name()));
        }
    }
    Verdict::yes("the pod runs the newest image")
}

/// Returns the images of `updates` that are not in `known`.
fn new_in(updates: &[Update], known: &[Update]) -> Vec<String> {
    updates.iter().filter(|update| !known.contains(update)).map(|update| update.image.clone()).collect()
}

/// Returns the images of the newest releases that have failed or were undone, oldest first.
fn failed_images(history: &History, running: &[Update]) -> Vec<String> {
    let mut failed = Vec::new();
    for entry in &history.entries {
        let has_failed = entry.is_barred() || entry.outcome == Outcome::Failed;
        if entry.change.has_release() && has_failed {
            failed.retain(|image| entry.updates.iter().all(|update| update.image != *image));
            failed.extend(new_in(&entry.updates, running));
        }
    }
    failed.drain(..failed.len().saturating_sub(FAILED_MAX));
    failed
}

fn waits(images: &str, wait: &Wait, digest: &str) -> Verdict {
    let (reason, what) = match wait {
        Wait::Approval => (
            reason::AWAITING_APPROVAL,
            format!("for your approval: run `kubectl mycelium approve`, or set updates.approvedDigest to {digest}"),
        ),
        Wait::Download(Progress::Failed(cause)) => (reason::DOWNLOAD_FAILED, format!("for its download: {cause}")),
        Wait::Download(Progress::Unchanged) => {
            return Verdict::yes(format!("{images} does not change any file in updates.paths"));
        }
        Wait::Download(_) => (reason::UPDATE_PENDING, "for its download".into()),
        Wait::Delay(due) => (reason::UPDATE_PENDING, format!("until {due:.0}, because of updates.delaySeconds")),
        Wait::Window => (reason::UPDATE_PENDING, "for updates.window".into()),
        Wait::FirstPod => (
            reason::UPDATE_PENDING,
            "until the first pod is working, because of a restore or updates.waitForFirstPod".into(),
        ),
        Wait::Pod => (reason::UPDATE_PENDING, "until the pod has started".into()),
        Wait::Weights => (reason::UPDATE_PENDING, "for the first weights of the pod on trial".into()),
    };
    Verdict::no(reason, format!("{images} is waiting {what}"))
}

/// Returns the git commit, or else the image of `updates.container` with its digest.
fn main_image(facts: &Facts<'_>, target: &Target) -> Option<String> {
    if let Some(commit) = target.pod()?.annotations().get(labels::SOURCE) {
        return Some(commit.clone());
    }
    let name = Followed::of(&facts.workload.spec).ok()?.into_iter().next()?.container;
    let container = program_containers(target.pod()?).find(|container| container.name == name)?;
    match &container.image {
        Some(pinned) if images::digest(pinned).is_some() => Some(pinned.clone()),
        _ => images::of(facts.pod?).remove(&name),
    }
}

/// Returns the workload's state for the choice of a canary: the workload that tries a change before the others.
fn canary_state(facts: &Facts<'_>, history: &History, target: &Target, assessment: &Assessment) -> CanaryState {
    let status = &assessment.watchdog;
    let reads_chain = facts.chain.problem.is_none();
    let sets_weights = match (facts.metagraph(), status.newest_weights_block, &status.hindrance) {
        (Some(metagraph), Some(newest), None) => metagraph.block <= newest + deadline::max_interval(metagraph, status),
        _ => false,
    };
    let does_its_job = match assessment.required {
        Proof::Weights => sets_weights,
        Proof::Axon => serving::works_from(facts, assessment.phase, Proof::Axon, false).is_some(),
        Proof::Ready => true,
    };
    let health = if !facts.pod.is_some_and(pod_health::is_ready) {
        Health::Down
    } else if reads_chain && does_its_job {
        Health::Works
    } else {
        Health::Idle
    };
    CanaryState {
        running: facts.pod.map_or_default(|pod| Revision::of(pod).shared),
        proven: history.working.as_ref().map(|working| (working.revision().shared, working.proof)),
        failed: history.shared_failure(),
        required: assessment.required,
        // Just after it starts, the operator has not tried to read the chain yet, which does not count as an outage.
        is_judged: !facts.workload.spec.paused && (reads_chain || !facts.chain.attempted),
        health,
        changes: changes::of(facts, history, target, assessment),
    }
}

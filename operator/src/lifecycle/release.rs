//! Finds the newest release of `spec.updates`, and decides when to install it.
//!
//! A release is a set of digests. It waits for the user's approval, the configured delay, its download and the update
//! window.

use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::problems::BLOCK_SECONDS;
use crds::v1alpha1::{Outcome, Phase, Proof, UpdatesSpec};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::assess::Assessment;
use super::download::{self, Progress};
use super::facts::Facts;
use super::history::{History, Update, Waiting};
use super::known::earliest;
use super::target::Target;
use super::{deadline, timing, watchdog};
use crate::model::feed::{self, Feed, FeedProblem, Followed, Release, Selector, Tag};
use crate::model::images::{self, digest};
use crate::model::revision::Revision;
use crate::model::{labels, pod_health};
use crate::resources::download::{Pull, Pulls};
use crate::resources::pod::program_containers;
use crate::resources::preparation;

/// Requeue delay while a release is waiting for its window or for a block.
const WAIT_RECHECK: Duration = Duration::from_secs(20);
/// Maximum number of epochs that a release waits for the first pod after a migration or a restore to work. This is
/// enough for a warm-up and a reveal, and less than half of the usual activity cutoff.
const FIRST_POD_EPOCHS: u64 = 5;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum ReleaseState {
    /// The workload does not have `spec.updates`.
    #[default]
    Off,
    /// A registry has yet to answer.
    Unknown,
    Problem(FeedProblem),
    /// The newest release is already in the history.
    Current,
    /// The newest release was undone. The value is the number of its history entry.
    Undone(u32),
    Waits(Wait),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Wait {
    FirstPod,
    Approval,
    Delay(Timestamp),
    Download(Progress),
    Window,
    Pod,
    Weights,
}

#[derive(Default)]
pub(super) struct Following {
    pub(super) state: ReleaseState,
    /// The release that is still waiting to be installed, which becomes `History::waiting`.
    pub(super) waiting: Option<Waiting>,
    /// The release to install now, because it no longer waits for anything. The next history stores it as `updates`.
    pub(super) install: Option<Vec<Update>>,
    /// The images to download.
    pub(super) images: Pulls,
    pub(super) recheck: Option<Duration>,
}

impl Following {
    /// Returns whether a release may still be installed without any action by the user.
    pub(super) fn is_under_way(&self) -> bool {
        matches!(self.state, ReleaseState::Unknown | ReleaseState::Waits(_))
            && self.state != ReleaseState::Waits(Wait::Approval)
    }
}

/// Decides what to do about the newest release.
///
/// 1. Collect the newest image of each container in `spec.updates`, and the newest git commit.
/// 2. Do nothing if the history already has that release, and go back at once if the publisher has withdrawn one.
/// 3. Otherwise, let the release wait for its approval, delay, download and window, and then install it.
pub(super) fn follow(facts: &Facts<'_>, history: &History, target: &Target, assessment: &Assessment) -> Following {
    let Some(spec) = &facts.workload.spec.updates else { return Following::default() };
    let unchanged =
        Following { waiting: history.waiting.clone(), recheck: facts.registry.next_in, ..Following::default() };
    let followed = match Followed::of(&facts.workload.spec) {
        Ok(_) if facts.asked.is_none() => return Following { state: ReleaseState::Unknown, ..unchanged },
        Ok(followed) => followed,
        Err(message) => return Following { state: invalid(message), ..unchanged },
    };
    let (updates, state) = newest_release(facts, history, target, &followed);

    if updates == history.updates {
        let is_answered = match &state {
            ReleaseState::Current | ReleaseState::Undone(_) => true,
            ReleaseState::Problem(problem) => problem.reason == reason::IMAGE_NOT_FOUND,
            _ => false,
        };
        let waiting = if is_answered { None } else { unchanged.waiting.clone() };
        return Following { state, waiting, ..unchanged };
    }
    // The publisher has withdrawn a release that has not passed its trial.
    if history.working.is_some() && updates == history.working_updates() {
        return Following { state, waiting: None, install: Some(updates), ..unchanged };
    }

    let since = match &history.waiting {
        Some(known) if timing::digest(&known.updates) == timing::digest(&updates) => known.since,
        _ => facts.now,
    };
    let waiting = Waiting { updates, since };
    let mut images = pulls(facts, spec, history, target, assessment, &waiting);
    let wait = wait(facts, spec, history, assessment, &waiting, &images);
    let recheck = match wait {
        Some(Wait::Approval | Wait::Download(Progress::Unchanged)) => None,
        Some(Wait::Delay(due)) => facts.until(due),
        _ => Some(WAIT_RECHECK),
    };
    if matches!(wait, Some(Wait::FirstPod | Wait::Approval | Wait::Delay(_))) {
        images.clear();
    }
    let recheck = earliest([recheck, unchanged.recheck]);
    match wait {
        Some(wait) => {
            Following { state: ReleaseState::Waits(wait), waiting: Some(waiting), install: None, images, recheck }
        }
        // A registry has yet to answer, and may be about to report further images of this release.
        None if state == ReleaseState::Unknown => {
            Following { state, waiting: Some(waiting), install: None, images, recheck }
        }
        None => Following { state, waiting: None, install: Some(waiting.updates), images, recheck },
    }
}

/// Returns the images and git commit of the newest release. If one of them cannot be determined, the state says why. A
/// registry that has yet to answer takes priority over other problems.
fn newest_release(
    facts: &Facts<'_>,
    history: &History,
    target: &Target,
    followed: &[Followed],
) -> (Vec<Update>, ReleaseState) {
    let mut updates = history.updates.clone();
    let mut state = ReleaseState::Current;
    for one in followed {
        let image = match newest(facts, history, target, one) {
            Ok(image) => image,
            Err(obstacle) => {
                let is_outage = match &obstacle {
                    ReleaseState::Problem(problem) => {
                        ![reason::IMAGE_NOT_FOUND, reason::INVALID_FIELD].contains(&problem.reason)
                    }
                    other => *other == ReleaseState::Unknown,
                };
                if state == ReleaseState::Current || obstacle == ReleaseState::Unknown {
                    state = obstacle;
                }
                // A registry outage does not withdraw a release that the registry has already reported.
                match &history.waiting {
                    Some(waiting) if is_outage => image_for(&waiting.updates, one).or(image_for(&updates, one)),
                    _ => continue,
                }
            }
        };
        updates.retain(|update| update.template != one.template);
        if let Some(image) = image {
            updates.push(Update { template: one.template.clone(), image });
        }
    }
    updates.sort();
    (updates, state)
}

/// Returns the images and the git commit of a release that still have to be downloaded to the Kubernetes node.
fn pulls(
    facts: &Facts<'_>,
    spec: &UpdatesSpec,
    history: &History,
    target: &Target,
    assessment: &Assessment,
    waiting: &Waiting,
) -> Pulls {
    let new: Vec<&Update> = waiting.updates.iter().filter(|update| !history.updates.contains(update)).collect();
    // In these cases, a git commit is installed even if it changes none of the files in `updates.paths`.
    let is_needed = facts.is_requested(labels::UPDATE_NOW)
        || spec.require_approval
        || watchdog::is_version_key_raised(&assessment.watchdog)
        || new.len() > 1;
    let can_prepare = match (facts.live(), target.pod()) {
        (Some(live), Some(next)) => preparation::is_possible(live, next),
        _ => false,
    };
    let mut pulls = Pulls::new();
    for update in new {
        if !update.is_commit() {
            pulls.insert(update.image.clone(), Pull::Image("IfNotPresent".into()));
        } else if can_prepare {
            pulls.insert(update.image.clone(), Pull::Commit(if is_needed { Vec::new() } else { spec.paths.clone() }));
        }
    }
    pulls
}

fn invalid(message: String) -> ReleaseState {
    ReleaseState::Problem(FeedProblem { reason: reason::INVALID_FIELD, message })
}

fn image_for(updates: &[Update], followed: &Followed) -> Option<String> {
    updates.iter().find(|update| update.template == followed.template).map(|update| update.image.clone())
}

/// Returns the newest image for one entry of `spec.updates`, or `None` if the template's own image is the newest. The
/// error says why no image can be used.
fn newest(
    facts: &Facts<'_>,
    history: &History,
    target: &Target,
    followed: &Followed,
) -> Result<Option<String>, ReleaseState> {
    let feed = followed.feed.as_ref().map_err(|message| invalid(message.clone()))?;
    let answer = facts.registry.answers.get(&followed.container).ok_or(ReleaseState::Unknown)?;
    let release = answer.as_ref().map_err(|problem| ReleaseState::Problem(problem.clone()))?;

    let running = target.pod().and_then(|pod| image_for(&Update::of(pod), followed));
    if let Some(tag) = higher_tag(feed, running.as_ref().unwrap_or(&followed.template), release) {
        if let Some(message) = release.skipped.clone() {
            return Err(ReleaseState::Problem(FeedProblem { reason: reason::IMAGE_NOT_FOUND, message }));
        }
        let message = format!(
            "`{}` no longer has the tag `{tag}`, and the pod keeps its image: to go back to `{}`, exclude `{tag}` in updates.versions",
            feed.name(),
            release.tag
        );
        return Err(ReleaseState::Problem(FeedProblem { reason: reason::IMAGE_NOT_FOUND, message }));
    }

    let is_newest = |image: &str| digest(image) == Some(&release.digest);
    for candidate in &target.candidates {
        if !candidate.is_from_spec {
            continue;
        }
        let has_newest = match (digest_in(facts, &candidate.pod, followed), candidate.entry_in(history)) {
            (Some(digest), _) => digest == release.digest,
            (None, Some(tried)) => tried.images.iter().any(|image| is_newest(image)),
            (None, None) => false,
        };
        if has_newest {
            return Ok(image_for(&Update::of(&candidate.pod), followed));
        }
    }
    for entry in &history.entries {
        let is_undone_release = entry.outcome == Outcome::Final && entry.change.has_release();
        if is_undone_release && entry.updates.iter().any(|update| is_newest(&update.image)) {
            return Err(ReleaseState::Undone(entry.number));
        }
    }
    Ok(Some(feed.image(release)))
}

/// Returns the digest that `pod` has for an image or git repository in `spec.updates`. The digest of a tag is only
/// known after the kubelet has pulled it.
fn digest_in<'a>(facts: &Facts<'a>, pod: &'a Pod, followed: &Followed) -> Option<&'a str> {
    if feed::is_source(&followed.template) {
        return digest(pod.annotations().get(labels::SOURCE)?);
    }
    let image = program_containers(pod).find(|container| container.name == followed.container)?.image.as_ref()?;
    if let Some(pinned) = digest(image) {
        return Some(pinned);
    }
    let live = facts.pod?;
    if Revision::of(live).spec_hash != Revision::of(pod).spec_hash {
        return None;
    }
    images::running_digest(live, &followed.container)
}

/// Returns the tag of the `current` image if it is within the feed's version range and higher than the newest
/// `release`. The tag has then disappeared from the registry, which must not cause a downgrade.
fn higher_tag(feed: &Feed, current: &str, release: &Release) -> Option<String> {
    let Selector::Versions(versions) = &feed.selector else { return None };
    let current = Tag::of_image(current)?;
    let newest = Tag::read(&release.tag)?;
    if current.is_in(&versions.range) && current.version > newest.version { Some(current.name) } else { None }
}

/// Returns what a release is waiting for, or `None` if it can be installed now. The checks run in this order, and
/// `kubectl mycelium update` skips those marked with a star:
///
/// 1. The user's approval.
/// 2. The first pod after a migration or a restore (*).
/// 3. The configured delay (*).
/// 4. A running pod, and the download to its Kubernetes node.
/// 5. The update window (*).
/// 6. The start of the current pod and its first weights, unless that pod is crashing (*).
fn wait(
    facts: &Facts<'_>,
    spec: &UpdatesSpec,
    history: &History,
    assessment: &Assessment,
    waiting: &Waiting,
    images: &Pulls,
) -> Option<Wait> {
    let is_urgent = facts.is_requested(labels::UPDATE_NOW);
    if !timing::is_approved(spec, &waiting.updates) {
        return Some(Wait::Approval);
    }
    let protects_first_pod = spec.wait_for_first_pod || history.restored_images.is_some();
    if protects_first_pod && !is_urgent && awaits_first_pod(facts, history, assessment) {
        return Some(Wait::FirstPod);
    }
    let due = waiting.since + Duration::from_secs(spec.delay_seconds.unwrap_or(0).into());
    if facts.now < due && !is_urgent {
        return Some(Wait::Delay(due));
    }
    if matches!(assessment.phase, Phase::Absent | Phase::Stopping | Phase::Lost) {
        return Some(Wait::Pod);
    }
    let progress = download::progress(facts, images);
    if progress != Progress::Done {
        return Some(Wait::Download(progress));
    }
    if is_urgent {
        return None;
    }
    if !timing::is_in_window(facts) {
        return Some(Wait::Window);
    }

    let pod = facts.pod?;
    if pod_health::is_failing(pod) {
        return None;
    }
    // Wait for a starting pod. The first pod is about to become the rollback target, and any starting pod may pull the
    // newest image through its tag.
    let is_starting =
        assessment.phase == Phase::Starting || (assessment.watchdog.run.is_none() && !pod_health::program_runs(pod));
    let epoch = Duration::from_secs(facts.epochs(1) * BLOCK_SECONDS);
    let is_young = pod_health::created(pod).is_some_and(|created| facts.now < created + epoch);
    if is_starting && is_young {
        return Some(Wait::Pod);
    }
    if awaits_weights(facts, history, assessment) {
        return Some(Wait::Weights);
    }
    None
}

/// Returns whether a release should keep waiting, because the first pod after a migration or a restore may still prove
/// that the existing code works here.
fn awaits_first_pod(facts: &Facts<'_>, history: &History, assessment: &Assessment) -> bool {
    let has_worked = history.working.as_ref().is_some_and(|working| working.proof != Proof::Ready);
    // Entries restored from a backup do not have a revision.
    let revisions = history.entries.iter().filter(|entry| entry.revision != Revision::default()).count();
    if has_worked || revisions > 1 {
        return false;
    }
    // This includes a workload that is held, such as while its store is restored.
    let Some(pod) = facts.live() else { return true };
    if pod_health::cannot_pull(pod) || pod_health::is_failing(pod) {
        return false;
    }
    if facts.chain.is_unreadable() {
        return !pod_health::is_ready(pod);
    }
    let status = &assessment.watchdog;
    let Some(started) = status.started_block else { return true };
    facts.block() < started + facts.epochs(FIRST_POD_EPOCHS) && !watchdog::is_version_key_raised(status)
}

/// Returns whether a release must wait for the first weights of the pod on trial. Git commits can arrive faster than a
/// validator sets weights, and constant restarts would then prevent weights altogether.
fn awaits_weights(facts: &Facts<'_>, history: &History, assessment: &Assessment) -> bool {
    let status = &assessment.watchdog;
    let Some(metagraph) = facts.metagraph() else { return false };
    let Some(since) = status.counting_since_block else { return false };
    let are_expiring =
        metagraph.block >= status.newest_weights_block.unwrap_or(0) + deadline::expiring_age(metagraph, status);
    let is_protected = match assessment.phase {
        Phase::OnTrial => facts.workload.spec.source.is_some() && history.has_cut_a_trial_short(),
        Phase::RollbackOnTrial => assessment.required == Proof::Weights && are_expiring,
        _ => false,
    };
    let end =
        since + deadline::warm_up(metagraph, status).unwrap_or(0) + deadline::usual_interval(metagraph, status) * 3 / 2;
    is_protected && metagraph.block < end && status.hindrance.is_none() && !watchdog::is_version_key_raised(status)
}

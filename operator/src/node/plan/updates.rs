//! Decides which image `spec.updates` gives a pod, and when. Pure.
//!
//! An update changes the pod's revision as an edit does. So it waits for the rollout, is on trial, and is rolled back like an edit.
//! This module only chooses the image, and notes the result.

use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::{Proof, UpdateWindow, UpdatesSpec, UpdatesStatus};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use oci_client::Reference;
use serde_json::json;

use super::{Plan, Step};
use crate::model::conditions::Verdict;
use crate::model::feed::{self, Feed, Followed, Release, Selector};
use crate::model::images::{self, digest};
use crate::model::node::NodeObject;
use crate::model::{labels, pod_health};
use crate::node::observe::Observed;
use crate::node::watchdog;
use crate::resources::pod::{Revision, hash, named};
use crate::resources::update_record::{self, FailedUpdate, Update, UpdateRecord};

/// Failed images on record. Only the newest image of a feed is tried, so older ones rarely matter.
const FAILED_MAX: usize = 20;
/// An image that could not be pulled has not failed itself. Each try costs the program a few minutes.
const PULL_RETRY: Duration = Duration::from_hours(6);
/// Weights are fresh for an eighth of an epoch, and at least for the blocks that the operator may need to see them.
const FRESH_BLOCKS_MIN: u64 = 10;
/// Requeue delay of an update that waits for its time.
const WAIT_RECHECK: Duration = Duration::from_mins(1);

/// `status.updates`, and the condition `ImageCurrent`. That is `None` until the registry has answered.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct UpdatesReport {
    pub(crate) status: UpdatesStatus,
    pub(crate) verdict: Option<Verdict>,
}

/// Gives the pod the image in force, and plans the next change of the record.
pub(super) fn follow(plan: &mut Plan, node: &NodeObject, observed: &Observed, mut pod: Pod, now: Timestamp) -> Pod {
    let (Some(spec), Some(followed)) = (&node.spec.updates, Followed::of(&node.spec)) else { return pod };
    let invalid = |message: &String| Verdict::no(reason::INVALID_FIELD, message);
    let followed = match followed {
        Ok(followed) => followed,
        Err(message) => {
            plan.updates = Some(UpdatesReport { status: UpdatesStatus::default(), verdict: Some(invalid(&message)) });
            return pod;
        }
    };

    // Without a record, the node goes on with the image that has worked last.
    let proven = observed.last_good.as_ref().and_then(|record| update_of(&record.pod));
    let stored = observed.update_record.clone();
    let mut before = stored.clone().unwrap_or_else(|| UpdateRecord { update: proven, ..UpdateRecord::default() });
    before.update.take_if(|update| update.template != followed.template);
    let image = apply(&mut pod, &followed, before.update.as_ref(), observed);

    let mut round = Round { node, spec, observed, followed: &followed, pod: &pod, image, record: before, now };
    let mut available = None;
    let verdict = match (round.note_failure(), &followed.feed, &observed.registry.answer) {
        (Some(verdict), ..) => Some(verdict),
        (_, Err(message), _) => Some(invalid(message)),
        (_, _, None) => None,
        (_, _, Some(Err(problem))) => Some(Verdict::no(problem.reason, &problem.message)),
        (_, Ok(feed), Some(Ok(release))) => {
            available = (!round.has(release)).then(|| feed.image(release));
            Some(round.consider(plan, feed, release))
        }
    };
    let Round { record, image, .. } = round;
    if let Some(delay) = observed.registry.next_in {
        plan.requeue_within(delay);
    }
    if record != stored.unwrap_or_default() {
        plan.steps.push(Step::Updates(Box::new(record.config_map(node))));
    }
    let available =
        if verdict.is_none() { node.status.updates.clone().and_then(|before| before.available) } else { available };
    let failed = record.failed.into_iter().map(|failed| failed.image).collect();
    plan.updates = Some(UpdatesReport { status: UpdatesStatus { image, available, failed }, verdict });
    pod
}

fn update_of(pod: &Pod) -> Option<Update> {
    serde_json::from_str(pod.annotations().get(labels::UPDATE)?).ok()
}

/// Pins the image, and returns it. Before the first update that is the one which has worked, and the revision stays: to turn
/// updates on replaces no pod.
fn apply(pod: &mut Pod, followed: &Followed, update: Option<&Update>, observed: &Observed) -> Option<String> {
    let (asked, container) = (Revision::of(pod).asked, &followed.container);
    let same = observed.last_good.as_ref().filter(|record| Revision::of(&record.pod).asked == asked);
    let image = update.map(|update| &update.image).or_else(|| same?.images.get(container)).cloned();
    if let Some(update) = update {
        pod.annotations_mut().insert(labels::ASKED.into(), hash(json!([asked, update.image])));
        pod.annotations_mut().insert(labels::UPDATE.into(), json!(update).to_string());
    }
    images::pin(pod, &image.iter().map(|image| (container.clone(), image.clone())).collect());
    // With the default for `latest`, a restart of the container would pull past all guards.
    for container in pod.spec.iter_mut().flat_map(|spec| named(spec, std::slice::from_ref(container))) {
        container.image_pull_policy.get_or_insert_with(|| "IfNotPresent".into());
    }
    image.or_else(|| images::of(observed.pod.as_ref()?).remove(container))
}

/// One decision about a node.
struct Round<'a> {
    node: &'a NodeObject,
    spec: &'a UpdatesSpec,
    observed: &'a Observed,
    followed: &'a Followed,
    /// The pod that the node asks for, and its image.
    pod: &'a Pod,
    image: Option<String>,
    record: UpdateRecord,
    now: Timestamp,
}

impl Round<'_> {
    fn has(&self, release: &Release) -> bool {
        let running = || images::running_digest(self.observed.pod.as_ref()?, &self.followed.container);
        self.image.as_deref().and_then(digest).or_else(running) == Some(&release.digest)
    }

    /// Takes back an update whose pod was rolled back.
    fn note_failure(&mut self) -> Option<Verdict> {
        let good = self.observed.last_good.as_ref()?;
        let why = good.failure_of(self.pod)?.why.clone();
        let proven = update_of(&good.pod);
        let image = self.record.update.take_if(|update| Some(&*update) != proven.as_ref())?.image;
        self.record.update = proven.filter(|update| update.template == self.followed.template);
        let was_not_pulled =
            ["ErrImagePull", "ImagePullBackOff"].iter().any(|cause| why.contains(&format!("`: {cause}:")));
        let failed = FailedUpdate { image, why, retry_at: was_not_pulled.then(|| self.now + PULL_RETRY) };
        let verdict = self.has_failed(&failed);
        self.record.failed.push(failed);
        self.record.failed.drain(..self.record.failed.len().saturating_sub(FAILED_MAX));
        Some(verdict)
    }

    fn has_failed(&self, FailedUpdate { image, why, retry_at }: &FailedUpdate) -> Verdict {
        let next =
            retry_at.map_or("wait for the next release".into(), |at| format!("wait for the next try at {at:.0}"));
        let message = format!(
            "{image} was rolled back: {why}: {next}, or try it now with `kubectl mycelium retry` or `kubectl -n {} delete configmap {}`",
            self.node.key.namespace,
            update_record::name(&self.node.key)
        );
        Verdict::no(reason::UPDATE_FAILED, message)
    }

    /// Starts the update to the newest release, unless something speaks against that.
    fn consider(&mut self, plan: &mut Plan, feed: &Feed, release: &Release) -> Verdict {
        let image = feed.image(release);
        if self.has(release) {
            self.record.seen = None;
            let is_proven =
                self.observed.last_good.as_ref().is_none_or(|good| update_of(&good.pod) == self.record.update);
            return if is_proven { Verdict::yes("the pod has the newest image") } else { on_trial(&image) };
        }
        if let Some(tag) = self.higher_tag(feed, release) {
            let message = format!(
                "`{}` no longer has the tag `{tag}`, and the pod keeps its image: to go back to `{}`, exclude `{tag}` in updates.versions",
                feed.name(),
                release.tag
            );
            return Verdict::no(reason::IMAGE_NOT_FOUND, message);
        }
        let is_this = |failed: &FailedUpdate| digest(&failed.image) == Some(&release.digest);
        let is_barred = |failed: &&FailedUpdate| is_this(failed) && failed.retry_at.is_none_or(|at| self.now < at);
        if let Some(failed) = self.record.failed.iter().find(is_barred) {
            return self.has_failed(failed);
        }

        self.record.seen.take_if(|(seen, _)| digest(seen) != Some(&release.digest));
        let seen = self.record.seen.get_or_insert_with(|| (image.clone(), self.now)).1;
        if self.spec.require_approval && self.spec.approved_digest.as_ref() != Some(&release.digest) {
            let message = format!(
                "{image} waits for your approval: run `kubectl mycelium approve`, or set updates.approvedDigest to {}",
                release.digest
            );
            return Verdict::no(reason::AWAITING_APPROVAL, message);
        }
        if let Some(wait) = self.time_to_wait(plan, seen).or_else(|| self.pod_to_wait_for().map(Into::into)) {
            return Verdict::no(reason::UPDATE_PENDING, format!("{image} waits {wait}"));
        }
        self.record.failed.retain(|failed| !is_this(failed));
        self.record.update = Some(Update { template: self.followed.template.clone(), image: image.clone() });
        self.record.seen = None;
        on_trial(&image)
    }

    /// The tag of the pod, if it is in the range and above the newest one. A tag that disappears is no reason to run older code.
    fn higher_tag(&self, feed: &Feed, release: &Release) -> Option<String> {
        let Selector::Versions(range) = &feed.selector else { return None };
        let current = self.record.update.as_ref().map_or(&self.followed.template, |update| &update.image);
        let tag = current.parse::<Reference>().ok()?.tag()?.to_owned();
        let version = feed::version(&tag).filter(|version| range.matches(version))?;
        (version > feed::version(&release.tag)?).then_some(tag)
    }

    fn time_to_wait(&self, plan: &mut Plan, seen: Timestamp) -> Option<String> {
        let due = seen + Duration::from_secs(self.spec.delay_seconds.unwrap_or(0).into());
        if self.now < due {
            plan.requeue_within(Duration::try_from(due.duration_since(self.now)).unwrap_or_default());
            return Some(format!("until {due:.0}, as updates.delaySeconds asks"));
        }
        self.spec.window.as_ref().filter(|window| !is_open(window, self.now))?;
        plan.requeue_within(WAIT_RECHECK);
        Some("for updates.window".into())
    }

    /// An update must be the only change, so that it is not blamed for another one, and must leave the new pod a whole epoch.
    fn pod_to_wait_for(&self) -> Option<&'static str> {
        let (node, observed) = (self.node, self.observed);
        let is_as_asked =
            |live: &&Pod| live.metadata.deletion_timestamp.is_none() && Revision::of(live) == Revision::of(self.pod);
        let Some(live) = observed.pod.as_ref().filter(is_as_asked) else {
            return Some("until the pod matches the spec: see the condition UpToDate");
        };
        let Some(metagraph) = observed.chain.metagraph.as_ref().filter(|_| observed.chain.problem.is_none()) else {
            return Some("for the chain: see the condition ChainSynced");
        };
        let status = watchdog::status(node, observed, self.now).unwrap_or_default();
        let is_settled = match &observed.last_good {
            // A pod whose commits all expire is neither proven nor rolled back. The next release may be the cure.
            Some(good) => {
                let overtime =
                    status.counting_since_block.map(|since| since + 2 * watchdog::overdue_after(metagraph, &status));
                good.is_of(live) || overtime.is_some_and(|block| metagraph.block > block)
            }
            None => pod_health::fault(live).is_some_and(|(cause, _)| cause == reason::POD_FAILING),
        };
        if !is_settled {
            return Some("until the running pod has shown that it works");
        }
        if watchdog::required_proof(node, observed) != Proof::Weights || !pod_health::is_ready(live) {
            return None;
        }
        if status.hindrance.is_some() {
            return Some("until the validator can set weights: see status.watchdog.hindrance");
        }
        let period = watchdog::period(metagraph);
        let age = metagraph.block.saturating_sub(status.newest_weights_block?);
        // The trial needs the usual time between weights.
        let is_fresh = age <= FRESH_BLOCKS_MIN.max(period / 8) && status.interval_blocks.is_some();
        // The subnet may refuse the weights of the old code.
        let has_stopped = age > status.interval_blocks.unwrap_or(0).max(period) * 3 / 2;
        (!is_fresh && !has_stopped).then_some("for the next weights")
    }
}

fn on_trial(image: &str) -> Verdict {
    Verdict::no(reason::UPDATING, format!("the pod gets {image}, and goes back if that does not work"))
}

fn is_open(window: &UpdateWindow, now: Timestamp) -> bool {
    let now = now.to_zoned(TimeZone::UTC);
    let time = now.strftime("%H:%M").to_string();
    let opens = |day: jiff::civil::Weekday| {
        window.days.is_empty() || window.days.iter().any(|listed| *listed as i8 == day.to_monday_zero_offset())
    };
    let (today, yesterday) = (opens(now.weekday()), opens(now.weekday().previous()));
    if window.start < window.end {
        today && window.start <= time && time < window.end
    } else {
        (today && window.start <= time) || (yesterday && time < window.end)
    }
}

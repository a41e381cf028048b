//! Decides which notifications to send, without I/O.
//!
//! Each problem of a workload is a *topic*, and so is the result of its last change. A topic is pending while it
//! differs from what was last sent. Pending topics wait a few minutes, so that brief problems cause no notification and
//! all workloads affected by one outage share a message. Workloads share a paragraph only if the same sentence applies
//! to each of them.

use std::collections::{BTreeSet, HashMap};

use crds::redact::Redactor;
use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::hold::HoldReason;
use crds::v1alpha1::problems::{self, Health, Problem};
use crds::v1alpha1::week::{EarningsFall, Week};
use crds::v1alpha1::{Outcome, Phase, RevisionStatus, WorkloadStatus};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::sent::{DAILY, Record, Sent};
use crate::model::workload::WorkloadKey;

/// How long a problem, a recovery or the result of a change must last before it causes a notification. Even with the
/// time that a sidecar needs to notice a dead server, a notification arrives within five minutes.
const WAIT: SignedDuration = SignedDuration::from_mins(3);
/// How long a problem, a recovery or the result of a change must last to be included in a notification that is being
/// sent anyway.
const WAIT_TO_JOIN: SignedDuration = SignedDuration::from_mins(1);
/// Interval between reminders of an ongoing failure.
const REPEAT: SignedDuration = SignedDuration::from_hours(4);
/// Time after which the reminder of an ongoing failure is included in a notification that is being sent anyway.
const REPEAT_TO_JOIN: SignedDuration = SignedDuration::from_hours(3);
/// Updates and rollbacks older than this are not reported, for example when notifications are first enabled.
const RESULT_MAX: SignedDuration = SignedDuration::from_hours(1);
/// How long a hold may last without a notification. Routine backups, restores and migrations end sooner.
const HOLD_MAX: SignedDuration = SignedDuration::from_hours(1);
/// Maximum number of additional workloads that a paragraph lists by name.
const NAMES_MAX: usize = 5;
/// Maximum length in characters of the text about one problem or change, which leaves room for others in the same
/// message.
const SENTENCE_CHARS_MAX: usize = 500;
/// The longest run of epochs without emission that can count as normal for a miner. This is a day on most subnets.
const GAP_EPOCHS_MAX: usize = 20;

const WORKS_AGAIN: &str = "works again";

/// Everything that can be reported about one workload.
pub(super) struct Topics {
    key: WorkloadKey,
    /// The workload's display name, such as `miner default/a`.
    workload: String,
    /// The problems that warrant a notification.
    problems: Vec<Problem>,
    /// The reasons of all ongoing problems, including those that cause no notification.
    open: Vec<String>,
    /// Whether the workload is starting, failing or suspended. In these states it is too early to report that a problem
    /// has ended.
    is_unsettled: bool,
    change: Option<Change>,
}

struct Change {
    revision: u32,
    result: &'static str,
    health: Health,
    sentence: String,
}

pub(super) fn name(key: &WorkloadKey) -> String {
    format!("{} {}/{}", key.kind.as_str(), key.namespace, key.name)
}

pub(super) fn topics(key: &WorkloadKey, status: &WorkloadStatus, now: Timestamp) -> Topics {
    let (mut pending, mut is_starting, mut is_unsettled) = (Vec::new(), false, false);
    for problem in &status.problems {
        match (problem.health, &*problem.reason) {
            // Reported as the result of the change instead.
            (_, reason::ROLLED_BACK | reason::UPDATE_FAILED) => {}
            (Health::Suspended, reason) if reason != reason::SUSPENDED && is_held_for_long(status, now) => {
                is_unsettled = true;
                pending.push(problem.clone());
            }
            (Health::Suspended, _)
            | (Health::Warning, reason::POD_STARTING | reason::REPLACING | reason::INSTALLING) => {
                (is_starting, is_unsettled) = (true, true);
            }
            (Health::Warning, problems::NO_OWN_WEIGHTS) => is_unsettled = true,
            // Reported in the daily summary instead.
            _ if problem.is_shared_loss() => {}
            (_, problems::NO_INCENTIVE) if is_usual_gap(status) => {}
            (Health::Warning, problems::WEIGHTS_LATE) if can_weights_wait(status, now) => {}
            // While the workload is starting, most lower-ranked problems are caused by the start.
            (_, reason) if is_starting && ![problems::CLOSE_TO_PRUNING, problems::DISK_FILLING].contains(&reason) => {}
            (health, _) => {
                is_unsettled |= health == Health::Failing;
                pending.push(problem.clone());
            }
        }
    }
    let mut open: Vec<String> = status.problems.iter().map(|problem| problem.reason.clone()).collect();
    // An epoch without any emission hides this problem in the status, although it has not ended.
    if status.week.as_ref().is_some_and(|week| week.earnings_fall.is_some()) {
        open.push(problems::EARNINGS_FELL.into());
    }
    Topics { key: key.clone(), workload: name(key), problems: pending, open, is_unsettled, change: change(status, now) }
}

/// Returns whether a hold may have been forgotten. After a reverted migration, the old process is doing the work.
fn is_held_for_long(status: &WorkloadStatus, now: Timestamp) -> bool {
    let is_reverted = status.holds.iter().any(|hold| hold.reason == HoldReason::MigrationReverted);
    !is_reverted && status.holds.iter().any(|hold| now.duration_since(hold.since.0) >= HOLD_MAX)
}

/// Returns whether a miner without emission has only missed a few epochs, as many miners occasionally do.
fn is_usual_gap(status: &WorkloadStatus) -> bool {
    let Some(week) = &status.week else { return false };
    let is_habit = !week.baseline.is_empty() && week.earnings_fall.as_ref().is_none_or(EarningsFall::is_shared);
    let epochs = if is_habit { GAP_EPOCHS_MAX } else { problems::LOW_EPOCHS as usize };
    let last: Vec<&str> = week.epochs.split_inclusive(';').rev().take(epochs).collect();
    Week::parse(&last.concat())
        .0
        .iter()
        .any(|epoch| epoch.alpha_per_day > 0.0 || epoch.burn >= Some(problems::FULL_BURN))
}

/// Returns whether it is too early to notify about late weights. Real validators often skip a few epochs and recover,
/// which costs almost nothing. The usual age limit still leaves eight hours to act.
fn can_weights_wait(status: &WorkloadStatus, now: Timestamp) -> bool {
    if matches!(status.phase, Some(Phase::OnTrial | Phase::RollbackOnTrial)) {
        return false;
    }
    let Some(neuron) = &status.neuron else { return false };
    let age = problems::weights_age(neuron, now).map(|(_, blocks)| blocks);
    age.zip(neuron.weights_age_limit_blocks).is_some_and(|(age, limit)| age <= limit)
}

fn change(status: &WorkloadStatus, now: Timestamp) -> Option<Change> {
    let is_update = |entry: &RevisionStatus| entry.result == Outcome::Proven && entry.change.has_release();
    let results = status.history.iter().filter(|entry| entry.result.is_barred() || is_update(entry));
    let (time, entry) =
        results.filter_map(|entry| Some((entry.time.as_ref()?.0, entry))).max_by_key(|(time, _)| *time)?;
    if now.duration_since(time) > RESULT_MAX {
        return None;
    }
    let image = entry.images.first().map_or("", String::as_str);
    let (result, health, sentence) = if is_update(entry) {
        ("Updated", Health::Ok, format!("was updated to {image}, and is working"))
    } else {
        let cause = entry.cause.as_deref().unwrap_or_default();
        ("RolledBack", Health::Warning, format!("was rolled back from revision {} ({image}): {cause}", entry.revision))
    };
    Some(Change { revision: entry.revision, result, health, sentence })
}

/// A problem, a recovery or the result of a change that the user has not been notified of yet.
struct Item<'a> {
    topics: &'a Topics,
    /// The topic's key in [`Sent`]. `record` is stored under it once the message is sent, and `None` removes the entry.
    name: String,
    record: Option<Record>,
    /// Name shared by related items, such as problems with the same reason. When one of them is due, all are sent.
    group: String,
    health: Health,
    /// The text that follows the workload's name.
    sentence: String,
    age: SignedDuration,
}

pub(super) struct Message {
    pub(super) text: String,
    pub(super) records: Vec<(String, Option<Record>)>,
}

pub(super) struct PendingNotifications {
    sent: Sent,
    /// When each unreported problem, recovery or change was first seen. All new problems of a workload share one entry,
    /// so the wait does not restart when one problem replaces another.
    waiting: HashMap<String, Timestamp>,
}

impl PendingNotifications {
    pub(super) fn new(sent: Sent) -> Self {
        Self { sent, waiting: HashMap::new() }
    }

    pub(super) fn sent(&self) -> &Sent {
        &self.sent
    }

    /// Returns the message that is due, if any. It stays due until [`Self::confirm`] is called. `resource` returns a
    /// workload's resource, so that secrets in it can be redacted from the message.
    pub(super) fn next(
        &mut self,
        workloads: &[Topics],
        now: Timestamp,
        resource: impl Fn(&WorkloadKey) -> Option<Value>,
    ) -> Option<Message> {
        self.forget(workloads);
        let before = std::mem::take(&mut self.waiting);
        let mut age = |name: &str| {
            let since = before.get(name).copied().unwrap_or(now);
            self.waiting.insert(name.to_owned(), since);
            now.duration_since(since)
        };
        let mut items = Vec::new();
        for topics in workloads {
            items.extend(new_problems(topics, &self.sent, now, &mut age));
            items.extend(ended_problems(topics, &self.sent, &mut age));
            items.extend(new_change(topics, &self.sent, now, &mut age));
        }

        let due: BTreeSet<String> =
            items.iter().filter(|item| item.age >= WAIT).map(|item| item.group.clone()).collect();
        if due.is_empty() {
            return None;
        }
        items.retain(|item| item.age >= WAIT_TO_JOIN || due.contains(&item.group));
        for item in &mut items {
            let mut redactor = Redactor::new(false);
            redactor.strip(&mut resource(&item.topics.key).unwrap_or_default());
            item.sentence = redactor.text(&item.sentence);
        }
        items.sort_by_cached_key(|item| (item.health, item.sentence.clone(), item.topics.workload.clone()));
        let paragraphs = items.chunk_by(|one, other| one.sentence == other.sentence).map(|same| {
            let mut workloads: Vec<&str> = same.iter().map(|item| &*item.topics.workload).collect();
            workloads.dedup();
            paragraph(&workloads, &same[0].sentence)
        });
        let text = paragraphs.collect::<Vec<_>>().join("\n\n");
        Some(Message { text, records: items.into_iter().map(|item| (item.name, item.record)).collect() })
    }

    /// Removes the records of deleted workloads, and of earnings drops that have ended. The end of a drop is not
    /// announced, because it may only mean that the lower earnings have become the baseline.
    fn forget(&mut self, workloads: &[Topics]) {
        let by_name: HashMap<&str, &Topics> = workloads.iter().map(|topics| (&*topics.workload, topics)).collect();
        self.sent.retain(|name, _| {
            let Some((end, _)) = name.match_indices(' ').nth(1) else { return name == DAILY };
            let is_fall = name.ends_with(problems::EARNINGS_FELL);
            by_name
                .get(&name[..end])
                .is_some_and(|topics| !is_fall || topics.open.iter().any(|open| open == problems::EARNINGS_FELL))
        });
    }

    pub(super) fn confirm(&mut self, message: Message) {
        for (name, record) in message.records {
            if let Some((workload, _)) = name.split_once(" problem ") {
                self.waiting.remove(workload);
            }
            self.waiting.remove(&name);
            match record {
                Some(record) => self.sent.insert(name, record),
                None => self.sent.remove(&name),
            };
        }
    }
}

/// Returns the problems that are new, have become worse or have a different cause. Also includes the first failure if a
/// reminder is due.
fn new_problems<'a>(
    topics: &'a Topics,
    sent: &Sent,
    now: Timestamp,
    age: &mut impl FnMut(&str) -> SignedDuration,
) -> Vec<Item<'a>> {
    let first_failure = topics.problems.iter().find(|problem| problem.health == Health::Failing);
    let mut items = Vec::new();
    for problem in &topics.problems {
        let name = format!("{} problem {}", topics.workload, problem.reason);
        let value = format!("{:?}", problem.health);
        let is_same = |told: &&Record| {
            (told.value == value || told.is_failure()) && (told.cause.is_none() || told.cause == problem.cause)
        };
        let mut sentence = problem.sentence(problem.health);
        let age = match sent.get(&name).filter(is_same) {
            None => age(&topics.workload),
            Some(told) if first_failure == Some(problem) && now >= told.time + REPEAT_TO_JOIN => {
                sentence = format!("is still failing ({}): {}", problem.reason, problem.message);
                if now >= told.time + REPEAT { WAIT } else { WAIT_TO_JOIN }
            }
            Some(_) => continue,
        };
        let record = Some(Record { value, cause: problem.cause.clone(), time: now });
        items.push(Item { topics, name, record, group: problem.reason.clone(), health: problem.health, sentence, age });
    }
    items
}

fn ended_problems<'a>(topics: &'a Topics, sent: &Sent, age: &mut impl FnMut(&str) -> SignedDuration) -> Vec<Item<'a>> {
    if topics.is_unsettled {
        return Vec::new();
    }
    let prefix = format!("{} problem ", topics.workload);
    let told =
        sent.range(prefix.clone()..).map_while(|(name, record)| Some((name, name.strip_prefix(&prefix)?, record)));
    let ended: Vec<_> = told.filter(|(_, reason, _)| topics.open.iter().all(|open| open != reason)).collect();
    let has_failed = ended.iter().any(|(.., record)| record.is_failure());
    let item = |(name, reason, _): (&String, &str, _)| {
        let sentence = if has_failed { WORKS_AGAIN.into() } else { format!("no longer reports {reason}") };
        let age = age(name);
        Item { topics, name: name.clone(), record: None, group: sentence.clone(), health: Health::Ok, sentence, age }
    };
    ended.into_iter().map(item).collect()
}

fn new_change<'a>(
    topics: &'a Topics,
    sent: &Sent,
    now: Timestamp,
    age: &mut impl FnMut(&str) -> SignedDuration,
) -> Option<Item<'a>> {
    let Change { revision, result, health, sentence } = topics.change.as_ref()?;
    let (name, value) = (format!("{} change", topics.workload), format!("{revision} {result}"));
    if sent.get(&name).is_some_and(|told| told.value == value) {
        return None;
    }
    let (age, record) = (age(&name), Some(Record { value, cause: None, time: now }));
    Some(Item { topics, name, record, group: (*result).into(), health: *health, sentence: sentence.clone(), age })
}

/// Formats one sentence for a list of workloads. Control characters are replaced, because a line break in quoted log
/// output could forge a notification about another workload.
fn paragraph(workloads: &[&str], sentence: &str) -> String {
    let sentence: String =
        sentence.chars().take(SENTENCE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
    let (first, others) = (workloads[0], &workloads[1..]);
    match others.len() {
        0 => format!("{first} {sentence}"),
        1..=NAMES_MAX => format!("{first} {sentence}\nAlso: {}", others.join(", ")),
        count => {
            format!("{first} {sentence}\nAlso: {}, and {} more", others[..NAMES_MAX].join(", "), count - NAMES_MAX)
        }
    }
}

#[cfg(test)]
mod tests;

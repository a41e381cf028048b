//! Decides what is worth a message. Pure.
//!
//! Each node has two topics: its first problem, and the result of its last change. A topic is news while it differs from what was sent.
//! News waits for some minutes, so that short problems cause no message, and the nodes of one outage share one.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crds::redact::Redactor;
use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::problems::{self, Health, Problem};
use crds::v1alpha1::{NodeStatus, Outcome, RevisionStatus};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::model::node::NodeKey;

/// With the time until a sidecar notices a dead server, a message takes less than five minutes.
const WAIT: SignedDuration = SignedDuration::from_mins(3);
/// News of this age goes along with a message about something else.
const WAIT_TO_JOIN: SignedDuration = SignedDuration::from_mins(1);
/// An older result is history, as at the first start with a Secret.
const RESULT_MAX: SignedDuration = SignedDuration::from_hours(1);
/// Further nodes with the same news that a message names.
const NAMES_MAX: usize = 5;
/// Leaves room for other news in the same message.
const SENTENCE_CHARS_MAX: usize = 500;

/// The last value of each topic that was sent. A node without a problem has no entry for it. This is the stored format.
pub(super) type Sent = BTreeMap<String, String>;

pub(super) struct Topic {
    /// Such as `miner default/a problem`.
    name: String,
    key: NodeKey,
    node: String,
    /// `None` leaves the topic as it was sent.
    state: Option<State>,
}

#[derive(Clone)]
struct State {
    value: Option<String>,
    /// Nodes with the same one share a paragraph.
    group: String,
    health: Health,
    /// It follows the name of the node.
    sentence: String,
}

pub(super) fn topics(key: &NodeKey, status: &NodeStatus, now: Timestamp) -> [Topic; 2] {
    let node = format!("{} {}/{}", key.kind.as_str(), key.namespace, key.name);
    let topic =
        |name: &str, state| Topic { name: format!("{node} {name}"), key: key.clone(), node: node.clone(), state };
    [topic("problem", problem(status)), topic("change", change(status, now))]
}

fn problem(status: &NodeStatus) -> Option<State> {
    // The other topic reports a rollback.
    let is_rollback = |problem: &&Problem| [reason::ROLLED_BACK, reason::UPDATE_FAILED].contains(&&*problem.reason);
    let Some(first) = status.problems.iter().find(|problem| !is_rollback(problem)) else {
        return Some(State { value: None, group: "works".into(), health: Health::Ok, sentence: "works again".into() });
    };
    // Each start has these for a while.
    let of_start = [reason::POD_STARTING, reason::REPLACING, reason::INSTALLING, problems::NO_OWN_WEIGHTS];
    if first.health == Health::Suspended || (first.health == Health::Warning && of_start.contains(&&*first.reason)) {
        return None;
    }
    let health = problems::health(&status.problems);
    let value = format!("{} {health:?}", first.reason);
    Some(State { value: Some(value.clone()), group: value, health, sentence: first.sentence(health) })
}

fn change(status: &NodeStatus, now: Timestamp) -> Option<State> {
    let is_update = |entry: &RevisionStatus| entry.result == Outcome::Proven && entry.change.has_release();
    let results = status.history.iter().filter(|entry| entry.result.is_barred() || is_update(entry));
    let (time, entry) =
        results.filter_map(|entry| Some((entry.time.as_ref()?.0, entry))).max_by_key(|(time, _)| *time)?;
    if now.duration_since(time) > RESULT_MAX {
        return None;
    }
    let image = entry.images.first().map_or("", String::as_str);
    let (group, health, sentence) = if is_update(entry) {
        ("Updated", Health::Ok, format!("works with the new release {image}"))
    } else {
        let cause = entry.cause.as_deref().unwrap_or_default();
        ("RolledBack", Health::Warning, format!("was rolled back from revision {} ({image}): {cause}", entry.revision))
    };
    Some(State { value: Some(format!("{} {group}", entry.revision)), group: group.into(), health, sentence })
}

pub(super) struct Message {
    pub(super) text: String,
    values: Vec<(String, Option<String>)>,
}

pub(super) struct News {
    sent: Sent,
    /// Since when each topic has been news, and whether it has a value. A change between two problems does not restart the wait.
    waiting: HashMap<String, (bool, Timestamp)>,
}

impl News {
    pub(super) fn new(sent: Sent) -> Self {
        Self { sent, waiting: HashMap::new() }
    }

    pub(super) fn sent(&self) -> &Sent {
        &self.sent
    }

    /// The message that is due. It stays due until [`Self::confirm`]. `resource` returns a node's resource, whose secrets it must not quote.
    pub(super) fn next(
        &mut self,
        topics: &[Topic],
        now: Timestamp,
        resource: impl Fn(&NodeKey) -> Option<Value>,
    ) -> Option<Message> {
        let names: BTreeSet<&str> = topics.iter().map(|topic| &*topic.name).collect();
        self.sent.retain(|name, _| names.contains(&**name));
        let before = std::mem::take(&mut self.waiting);
        let mut news = Vec::new();
        for topic in topics {
            let Some(state) = topic.state.as_ref().filter(|state| state.value.as_ref() != self.sent.get(&topic.name))
            else {
                continue;
            };
            let has_value = state.value.is_some();
            let since = before.get(&topic.name).filter(|(had, _)| *had == has_value).map_or(now, |(_, since)| *since);
            self.waiting.insert(topic.name.clone(), (has_value, since));
            news.push((topic, state, now.duration_since(since)));
        }

        let due: BTreeSet<&str> =
            news.iter().filter(|(.., age)| *age >= WAIT).map(|(_, state, _)| &*state.group).collect();
        if due.is_empty() {
            return None;
        }
        news.retain(|(_, state, age)| *age >= WAIT_TO_JOIN || due.contains(&*state.group));
        news.sort_by_key(|(topic, state, _)| (state.health, &state.group, &topic.node));
        let paragraphs = news.chunk_by(|one, other| one.1.group == other.1.group).map(|group| {
            let nodes: Vec<&str> = group.iter().map(|(topic, ..)| &*topic.node).collect();
            let (topic, state, _) = group[0];
            let mut redactor = Redactor::new(false);
            redactor.strip(&mut resource(&topic.key).unwrap_or_default());
            paragraph(&nodes, &redactor.text(&state.sentence))
        });
        let values = news.iter().map(|(topic, state, _)| (topic.name.clone(), state.value.clone())).collect();
        Some(Message { text: paragraphs.collect::<Vec<_>>().join("\n\n"), values })
    }

    pub(super) fn confirm(&mut self, message: Message) {
        for (name, value) in message.values {
            self.waiting.remove(&name);
            match value {
                Some(value) => self.sent.insert(name, value),
                None => self.sent.remove(&name),
            };
        }
    }
}

/// A line break in the text of a log could forge the news of another node.
fn paragraph(nodes: &[&str], sentence: &str) -> String {
    let sentence: String =
        sentence.chars().take(SENTENCE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
    let (first, others) = (nodes[0], &nodes[1..]);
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

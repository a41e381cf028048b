//! Publishes one Kubernetes event for each decision and each change of a condition.

use std::collections::HashMap;

use crds::v1alpha1::conditions::{self as c, reason};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Client;
use kube_runtime::events::{self, Event, EventType, Reporter};
use parking_lot::Mutex;

use crate::error::chain;

/// Type, reason and text of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EventMessage {
    warning: bool,
    reason: String,
    text: String,
}

/// Reason of the event for a deleted pod.
pub(crate) const POD_DELETED: &str = "PodDeleted";

/// Maximum length of an event's note. The API server rejects longer notes.
const NOTE_LENGTH_MAX: usize = 1024;

impl EventMessage {
    pub(crate) fn normal(reason: &str, text: String) -> Self {
        Self { warning: false, reason: reason.into(), text }
    }

    /// Returns whether this event reports that a pod was deleted in order to replace it.
    pub(crate) fn is_pod_deletion(&self) -> bool {
        self.reason == POD_DELETED
    }

    pub(crate) fn warning(reason: &str, text: String) -> Self {
        Self { warning: true, reason: reason.into(), text }
    }
}

/// Maximum number of distinct event texts whose repetitions are counted. When it is reached, all counts are reset.
const TEXTS_MAX: usize = 200;

/// Writes events, and counts repetitions of the same text. Kubernetes does not allow an event's text to change, so a
/// different text becomes a separate event.
pub(crate) struct Recorder {
    client: Client,
    reporter: Reporter,
    by_text: Mutex<HashMap<String, events::Recorder>>,
}

impl Recorder {
    pub(crate) fn new(client: Client, reporter: Reporter) -> Self {
        Self { client, reporter, by_text: Mutex::default() }
    }

    /// Returns the kube-runtime recorder for this text. Each text needs its own, because a recorder groups events by
    /// object and reason, and would keep repeating the first text.
    fn of_text(&self, text: &str) -> events::Recorder {
        let mut by_text = self.by_text.lock();
        if by_text.len() >= TEXTS_MAX {
            by_text.clear();
        }
        let new = || events::Recorder::new(self.client.clone(), self.reporter.clone());
        by_text.entry(text.to_owned()).or_insert_with(new).clone()
    }
}

/// Publishes events about an object. A failed write is logged and not retried, because the status contains the same
/// information.
pub(crate) async fn publish(recorder: &Recorder, regarding: &ObjectReference, messages: &[EventMessage]) {
    for message in messages {
        let event = Event {
            type_: if message.warning { EventType::Warning } else { EventType::Normal },
            reason: message.reason.clone(),
            note: Some(message.text.chars().take(NOTE_LENGTH_MAX).collect()),
            action: "Reconcile".into(),
            secondary: None,
        };
        if let Err(error) = recorder.of_text(&message.text).publish(&event, regarding).await {
            tracing::warn!(error = chain(&error), reason = message.reason, "event not written");
        }
    }
}

/// Returns the events for changed conditions: a warning for each new problem, and a normal event for each recovery.
pub(crate) fn of_conditions(before: &[Condition], after: &[Condition]) -> Vec<EventMessage> {
    let mut messages = Vec::new();
    for condition in after {
        let old = before.iter().find(|old| old.type_ == condition.type_);
        let same = old.is_some_and(|old| old.status == condition.status && old.reason == condition.reason);
        // No event is needed if the condition is unchanged, unknown, or healthy from the start.
        if same || condition.status == "Unknown" || (old.is_none() && !is_bad(condition)) {
            continue;
        }
        if is_bad(condition) {
            messages
                .push(EventMessage::warning(&condition.reason, format!("{}: {}", condition.type_, condition.message)));
        } else if old.is_some_and(is_bad) {
            // `InvalidSpec` is healthy when false, so its type would be a misleading reason for the recovery event.
            let reason = if condition.type_ == c::INVALID_SPEC { "SpecAccepted" } else { condition.type_.as_str() };
            messages.push(EventMessage::normal(reason, condition.message.clone()));
        }
    }
    messages
}

/// Returns whether a condition needs attention. Most conditions are healthy when true, and a few when false.
fn is_bad(condition: &Condition) -> bool {
    match condition.type_.as_str() {
        c::INVALID_SPEC | c::DATA_LEFT_BEHIND | c::FUNDS_EXPOSED => condition.status == "True",
        // Under Null consensus, another validator is expected to set the weights.
        _ if condition.reason == reason::NULL_CONSENSUS => false,
        // Most outdated pods are just waiting for their turn in a rollout.
        c::UP_TO_DATE => [reason::REJECTED, reason::PORT_IN_USE, reason::DOWNLOAD_FAILED].contains(&&*condition.reason),
        c::IMAGE_CURRENT if [reason::UPDATE_PENDING, reason::UPDATING].contains(&&*condition.reason) => false,
        c::SERVING if condition.reason == reason::POD_STARTING => false,
        c::AXON_EXPOSED => condition.reason == reason::PORT_CLOSED,
        // These need no warning. The user asked for the suspension, the hold, the learner or the unexposed axon.
        // `Ready` only repeats another condition, and refused wallet requests have their own events.
        c::SUSPENDED | c::HELD | c::READY | c::VOTER | c::AXON_PUBLISHED | c::VOLUME_BOUND | c::WALLET_REQUESTS => {
            false
        }
        _ => condition.status == "False",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::api_server::ApiServer;
    use crate::fixtures::condition;

    #[tokio::test]
    async fn a_repeated_event_shows_the_current_text_and_the_same_text_is_counted() {
        let (server, client) = ApiServer::start();
        let recorder = Recorder::new(client, Reporter { controller: "test".into(), instance: None });
        let regarding = ObjectReference {
            name: Some("v1".into()),
            namespace: Some("default".into()),
            ..ObjectReference::default()
        };
        for stake in [99, 50, 50] {
            let message = EventMessage::warning("BelowMinimumStake", format!("stake weight is {stake} alpha"));
            publish(&recorder, &regarding, &[message]).await;
        }
        let mut events = server.all("/events/");
        events.sort_by_key(|event| event["note"].to_string());
        let shown: Vec<_> =
            events.iter().map(|event| (event["note"].as_str().unwrap(), &event["series"]["count"])).collect();
        assert_eq!(
            shown,
            [("stake weight is 50 alpha", &2.into()), ("stake weight is 99 alpha", &serde_json::Value::Null)]
        );
    }

    #[test]
    fn only_changes_become_events() {
        let bad = condition(c::STAKE_SUFFICIENT, "False", "BelowMinimumStake");
        let good = condition(c::STAKE_SUFFICIENT, "True", "AsExpected");
        let count = |before: &[Condition], after: &Condition| of_conditions(before, std::slice::from_ref(after)).len();
        assert_eq!(count(&[], &good), 0);
        assert_eq!(count(&[], &bad), 1);
        assert_eq!(count(std::slice::from_ref(&bad), &bad), 0);
        assert_eq!(count(std::slice::from_ref(&bad), &good), 1);
    }
}

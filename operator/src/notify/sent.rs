//! The record of sent notifications, which the operator stores in a ConfigMap.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub(super) const FILE: &str = "sent.v2.json";
/// Name of the file in which release b397633 recorded the notifications that it had sent. It has one string for each
/// workload, with the reason and health of that workload's first problem: `"WORKLOAD problem": "REASON HEALTH"`.
const FILE_V1: &str = "sent.v1.json";

/// The last record sent for each topic. The keys are `WORKLOAD problem REASON`, `WORKLOAD change` and [`DAILY`].
pub(super) type Sent = BTreeMap<String, Record>;

pub(super) const DAILY: &str = "daily";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// What was reported: the severity of a problem, such as `Failing`, or the number and result of a revision.
    pub(super) value: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cause: Option<String>,
    pub(super) time: Timestamp,
}

impl Record {
    pub(super) fn is_failure(&self) -> bool {
        self.value == "Failing"
    }
}

/// Parses the ConfigMap's data, and converts the earlier format. A damaged file is treated as empty, which repeats one
/// message instead of blocking all notifications.
pub(super) fn read(data: &BTreeMap<String, String>, now: Timestamp) -> Sent {
    if let Some(text) = data.get(FILE) {
        return serde_json::from_str(text).unwrap_or_default();
    }
    let old: BTreeMap<String, String> =
        data.get(FILE_V1).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let migrate = |(key, value): (String, String)| {
        let (key, value) = match value.split_once(' ') {
            Some((reason, health)) if key.ends_with(" problem") => (format!("{key} {reason}"), health.to_owned()),
            _ => (key, value),
        };
        (key, Record { value, cause: None, time: now })
    };
    old.into_iter().map(migrate).collect()
}

//! The outcomes of validators' requests to a miner.
//!
//! The counts are encoded in a string to save memory, because the operator caches the status of every workload. Parts
//! that cannot be parsed are skipped.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sidecar_util::http::request_result as result;

/// Limits on the number of results and the length of their names. They are needed because a workload can choose its own
/// sidecar image.
const RESULTS_MAX: usize = 40;
const NAME_BYTES_MAX: usize = 32;

/// The requests of validators to a miner. The condition `Serving` has the verdict. The times can be two minutes behind.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RequestsStatus {
    /// Whether the sidecar is counting requests. This requires the axon gate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub counted: bool,
    /// Time when the miner last answered a validator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_answer_time: Option<Time>,
    /// Time when the miner last rejected a validator's request, for example with HTTP 403.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_refusal_time: Option<Time>,
    /// Time of the last request that exceeded `axon.gate.maxBodyMiB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_too_large_time: Option<Time>,
    /// Whether a working pod has rejected a validator's request. If true, rejections do not cause a new pod to fail its
    /// trial.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refuses: bool,
    /// Whether the operator can connect to the axon address published on chain. Absent if no address is published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reachable: Option<bool>,
    /// Request counts for the last week, as semicolon-terminated periods, oldest first. Each period contains its end as
    /// a Unix timestamp and a count per result, for example `1767225600,answered=24,500=2`. The result names match
    /// `serving.requests.results` in the sidecar's status.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub results: String,
    /// The sidecar's start time and the counts already included in `results`, in the same format.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub seen: String,
    /// Present while the miner is answering no requests, or far fewer than usual.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<RequestLoss>,
    /// Share of server errors in the last working pod's recent responses. Used as the baseline for a new pod on trial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_errors: Option<Share>,
    /// Present while the miner does not answer the validators that hold most of the stake.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unserved_stake: Option<UnservedStake>,
}

/// Validators whose requests keep failing or being refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnservedStake {
    /// Stake held by the unserved validators, as a percentage of the stake of all validators that sent requests in the
    /// last day.
    pub percent: u8,
    /// Result that the largest unserved validator received when the warning began, for example `500`.
    pub cause: String,
}

/// Whether a sidecar's name for a result is safe to store and to show.
pub fn is_result_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// A miner's loss of requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RequestLoss {
    /// Time when the operator detected the drop in answered requests.
    pub since: Time,
    /// Share of recent verified requests that were answered.
    pub answered: Share,
    /// Share of requests that were answered before the drop. Absent if there were too few requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usual: Option<Share>,
    /// Most common result of the unanswered requests, for example `404`.
    pub cause: String,
}

/// Some of a number of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Share {
    /// Number of matching requests.
    pub part: u32,
    /// Total number of requests.
    pub total: u32,
}

impl Share {
    /// Returns the share as a fraction from 0 to 1.
    pub fn ratio(self) -> f64 {
        f64::from(self.part) / f64::from(self.total.max(1))
    }

    /// Returns the confidence interval of the ratio: the Wilson score interval for two standard deviations.
    pub fn bounds(self) -> (f64, f64) {
        let (part, total) = (f64::from(self.part), f64::from(self.total));
        let centre = (part + 2.0) / (total + 4.0);
        let spread = 2.0 * (part * (1.0 - self.ratio()) + 1.0).sqrt() / (total + 4.0);
        (centre - spread, centre + spread)
    }
}

/// The category of a request's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Fate {
    /// The miner sent a complete, successful response.
    Answered,
    /// The request ended in a server error, or without a complete response.
    Failed,
    /// The miner refused the request.
    RefusedByProgram,
    /// The axon gate refused the request, which anyone could have sent.
    RefusedByGate,
}

impl Fate {
    fn of(name: &str) -> Self {
        match name {
            result::ANSWERED => Self::Answered,
            _ if name == result::BLACKLIST || name.starts_with('4') => Self::RefusedByProgram,
            _ if name.starts_with(result::GATE_PREFIX) => Self::RefusedByGate,
            _ => Self::Failed,
        }
    }
}

/// Returns a human-readable explanation of a request's result.
pub fn explain_result(name: &str) -> String {
    match name {
        result::CLOSED => "the miner closes the connection".into(),
        result::TIMEOUT => "the miner does not respond in time".into(),
        result::TOO_LARGE | "gate_body_too_large" => "the request is larger than axon.gate.maxBodyMiB".into(),
        result::NOT_LISTENING => "the miner is not listening".into(),
        result::BLACKLIST => "the miner has never answered that validator, which may be on its blacklist".into(),
        "404" => "the miner responds with status 404, which can mean that validators run a newer release".into(),
        "gate_missing_headers" => "the request has no signature that the gate recognises".into(),
        _ => match name.strip_prefix(result::GATE_PREFIX) {
            Some(reason) => format!("the gate rejects the request with `{reason}`"),
            None => format!("the miner responds with status {name}"),
        },
    }
}

/// Numbers of requests by their result.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Counts(BTreeMap<String, u64>);

impl Counts {
    /// Adds requests with one result.
    pub fn add(&mut self, name: &str, count: u64) {
        if let Some(sum) = self.0.get_mut(name) {
            *sum = sum.saturating_add(count);
        } else if count > 0 && is_result_name(name) && self.0.len() < RESULTS_MAX {
            self.0.insert(name.into(), count);
        }
    }

    /// Adds all requests of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (name, count) in &other.0 {
            self.add(name, *count);
        }
    }

    /// Returns whether no requests have been counted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of requests with the given result.
    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    fn sum(&self, is_meant: impl Fn(&str) -> bool) -> u32 {
        let meant = self.0.iter().filter(|(name, _)| is_meant(name));
        meant.fold(0, |sum, (_, count)| sum.saturating_add(u32::try_from(*count).unwrap_or(u32::MAX)))
    }

    fn most_frequent(&self, is_meant: impl Fn(&str) -> bool) -> Option<&str> {
        self.0.iter().filter(|(name, _)| is_meant(name)).max_by_key(|(_, count)| **count).map(|(name, _)| &**name)
    }

    /// Returns the number of requests whose result is in the given category.
    pub fn with_fate(&self, fate: Fate) -> u32 {
        self.sum(|name| Fate::of(name) == fate)
    }

    /// Returns the most frequent result in the given category.
    pub fn main_result(&self, fate: Fate) -> Option<&str> {
        self.most_frequent(|name| Fate::of(name) == fate)
    }

    /// Returns the share of answered requests among those that the miner is judged on.
    pub fn answered(&self) -> Share {
        Share { part: self.with_fate(Fate::Answered), total: self.sum(is_judged) }
    }

    /// Returns the most frequent result among the unanswered requests that the miner is judged on.
    pub fn main_loss(&self) -> Option<&str> {
        self.most_frequent(|name| is_judged(name) && name != result::ANSWERED)
    }
}

/// Returns whether the miner is judged on requests with this result. Anyone can cause a refusal at the axon gate,
/// blacklisting is deliberate, and the `Serving` condition already reports a closed port.
fn is_judged(name: &str) -> bool {
    Fate::of(name) != Fate::RefusedByGate && ![result::BLACKLIST, result::NOT_LISTENING].contains(&name)
}

/// The request counts for one period of time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Period {
    /// End of the period.
    pub time: Timestamp,
    /// Requests in the period, by result.
    pub counts: Counts,
}

impl Period {
    /// Reads the format of [`RequestsStatus::results`].
    pub fn parse_all(text: &str) -> Vec<Self> {
        let parse = |period: &str| {
            let mut fields = period.split(',');
            let time = Timestamp::from_second(fields.next()?.parse().ok()?).ok()?;
            let mut counts = Counts::default();
            for (name, count) in fields.filter_map(|field| field.split_once('=')) {
                counts.add(name, count.parse().ok()?);
            }
            Some(Self { time, counts })
        };
        text.split_terminator(';').filter_map(parse).collect()
    }

    /// Writes the format of [`RequestsStatus::results`].
    pub fn print_all(periods: &[Self]) -> String {
        let mut text = String::new();
        for period in periods {
            text += &period.time.as_second().to_string();
            for (name, count) in &period.counts.0 {
                write!(text, ",{name}={count}").expect("a string accepts all text");
            }
            text.push(';');
        }
        text
    }
}

impl RequestsStatus {
    /// Returns the combined counts of the periods that ended after `time`.
    pub fn since(&self, time: Timestamp) -> Counts {
        let mut counts = Counts::default();
        for period in Period::parse_all(&self.results).iter().filter(|period| period.time > time) {
            counts.merge(&period.counts);
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_results_open_and_damaged_parts_are_left_out() {
        let stored = "1767225600,500=2,answered=24;1767225720,404=1,blacklist=9,gate_missing_headers=7;";
        let periods = Period::parse_all(&format!("later;7,a=b;{stored}"));
        assert_eq!(Period::print_all(&periods), stored);
        let all = RequestsStatus { results: stored.into(), ..RequestsStatus::default() }.since(Timestamp::UNIX_EPOCH);
        assert_eq!((all.answered(), all.main_loss()), (Share { part: 24, total: 27 }, Some("500")));
        assert_eq!([Fate::RefusedByProgram, Fate::RefusedByGate].map(|fate| all.with_fate(fate)), [10, 7]);
    }

    #[test]
    fn sidecar_cannot_add_text_or_many_results() {
        let mut counts = Counts::default();
        for name in ["a;1,b", "<b>", &"x".repeat(33)] {
            counts.add(name, 1);
        }
        assert!(counts.is_empty());
        for status in 400..600 {
            counts.add(&status.to_string(), u64::MAX);
        }
        assert_eq!((counts.0.len(), counts.answered().total), (RESULTS_MAX, u32::MAX));
    }
}

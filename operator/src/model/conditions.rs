//! Builds the conditions of a status. Pure.

use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// A condition before it has a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) status: &'static str,
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl Verdict {
    pub(crate) fn yes(message: impl Into<String>) -> Self {
        Self { status: "True", reason: reason::AS_EXPECTED.into(), message: message.into() }
    }

    pub(crate) fn no(reason: &str, message: impl Into<String>) -> Self {
        Self { status: "False", reason: reason.into(), message: message.into() }
    }

    pub(crate) fn unknown(message: impl Into<String>) -> Self {
        Self { status: "Unknown", reason: reason::UNKNOWN.into(), message: message.into() }
    }

    /// What a condition said.
    pub(crate) fn on_record(condition: &Condition) -> Self {
        let status = match condition.status.as_str() {
            "True" => "True",
            "False" => "False",
            _ => "Unknown",
        };
        Self { status, reason: condition.reason.clone(), message: condition.message.clone() }
    }

    pub(crate) fn holds(&self) -> bool {
        self.status == "True"
    }
}

/// A time as the API server stores it, so that a status compares equal after it was written.
pub(crate) fn whole_seconds(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}

/// Gives verdicts their times: a status that stays keeps the time of its last change.
pub(crate) fn conditions(
    before: &[Condition],
    verdicts: impl IntoIterator<Item = (&'static str, Verdict)>,
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let turn = |(type_, verdict): (&'static str, Verdict)| {
        let old = before.iter().find(|old| old.type_ == type_ && old.status == verdict.status);
        Condition {
            type_: type_.into(),
            status: verdict.status.into(),
            reason: verdict.reason,
            message: verdict.message,
            observed_generation: generation,
            last_transition_time: old.map_or(Time(now), |old| old.last_transition_time.clone()),
        }
    };
    verdicts.into_iter().map(turn).collect()
}

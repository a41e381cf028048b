//! Builds status conditions. This module has no I/O.

use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// The status, reason and message of a condition, without its type and transition time.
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

    /// Copies the status, reason and message of an existing condition.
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

/// Truncates a time to whole seconds as the API server does, so that a status compares equal after it has been written.
pub(crate) fn whole_seconds(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}

/// Converts verdicts to conditions. A condition whose status is unchanged keeps its last transition time.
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

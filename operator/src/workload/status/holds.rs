//! Reports why a workload may not run: its holds, and `spec.suspend`. Pure.

use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::hold::{Hold, HoldStatus};
use crds::v1alpha1::{WorkloadStatus, problems};
use jiff::Timestamp;

use crate::model::conditions::{Verdict, whole_seconds};
use crate::model::labels;
use crate::model::workload::Workload;
use crate::workload::observe::Observed;

/// Returns `status.holds`. Alerts depend on the age of a hold, so its time comes from the operator's clock.
pub(super) fn status(workload: &Workload, observed: &Observed, now: Timestamp) -> Vec<HoldStatus> {
    let entry = |hold: &Hold| {
        let listed = workload.status.holds.iter().find(|listed| listed.reason == hold.reason && listed.id == hold.id);
        let since = match listed {
            Some(listed) => listed.since.clone(),
            None if hold.id.is_empty() => whole_seconds(hold.since),
            None => whole_seconds(now),
        };
        HoldStatus { since, ..hold.status() }
    };
    observed.holds.holds.iter().map(entry).collect()
}

/// Returns the `Held` condition. Every workload has it, because it tells the plugin that the operator enforces holds.
pub(super) fn held(workload: &Workload, observed: &Observed) -> Verdict {
    if let Some(message) = &observed.holds.unreadable {
        return Verdict { reason: reason::HOLDS_UNREADABLE.into(), ..Verdict::unknown(message.clone()) };
    }
    let holds = &observed.holds.holds;
    let Some(first) = holds.first() else { return Verdict::no(reason::AS_EXPECTED, "the resource is not held") };

    let name = name(workload);
    let explain = |hold: &Hold| {
        let since = whole_seconds(hold.since).0;
        let advice = hold.reason.advice(&name);
        format!("{name} {} (held by {} since {since}): {advice}", hold.reason.describe(), hold.owner)
    };
    let message = holds.iter().map(explain).collect::<Vec<_>>().join(". Also, ");
    Verdict { reason: first.reason.name().into(), ..Verdict::yes(message) }
}

/// Returns the `Suspended` condition. `start` needs `--force` for a suspension that `stop` did not cause.
pub(super) fn suspended(workload: &Workload) -> Verdict {
    if !workload.spec.suspend {
        return Verdict::no(reason::AS_EXPECTED, "the resource is not suspended");
    }
    let name = name(workload);
    let message = if workload.annotations.contains_key(labels::STOPPED) {
        format!(
            "the resource is suspended: `kubectl mycelium start {name}` resumes it, unless another copy may be running"
        )
    } else {
        format!(
            "the resource is suspended: once no other process uses its hotkey, \
             run `kubectl mycelium start {name} --force`"
        )
    };
    Verdict { reason: reason::SUSPENDED.into(), ..Verdict::yes(message) }
}

/// Returns the time until the next hold has lasted long enough to count as a failure.
pub(crate) fn recheck(status: &WorkloadStatus, now: Timestamp) -> Option<Duration> {
    let times = status.holds.iter().filter_map(problems::hold_fails_at);
    times.filter(|time| *time > now).map(|time| time.duration_since(now).unsigned_abs()).min()
}

/// Returns the workload's name as the plugin's commands take it.
fn name(workload: &Workload) -> String {
    format!("{}/{}", workload.key.kind.as_str(), workload.key.name)
}

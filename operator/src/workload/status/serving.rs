//! Computes the `Serving` condition and `status.requests` from what a miner's sidecar reports. Pure.

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::requests::{Share, UnservedStake, is_result_name};
use crds::v1alpha1::{Proof, RequestsStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use sidecar_util::http::{self, ServingState};

use super::{Observed, Verdict, Workload, losses};
use crate::model::pod_health;

/// Minimum number of responses before a working pod's server error rate replaces the recorded one.
const RESPONSES_MIN: u32 = 10;

/// Returns the `Serving` condition, or `None` if the workload does not serve an axon.
pub(crate) fn verdict(workload: &Workload, observed: &Observed) -> Option<Verdict> {
    if !workload.serves_axon() {
        return None;
    }
    let Some(serving) = observed.sidecar.serving(workload) else {
        if observed.sidecar.body().is_none() {
            return Some(super::silent());
        }
        return Some(Verdict::unknown("the axon will be checked once the pod is replaced"));
    };

    let detail = &serving.detail;
    Some(match serving.state {
        ServingState::Listening | ServingState::Answering => Verdict::yes(detail),
        ServingState::NotListening => {
            Verdict::no(reason::NOT_LISTENING, format!("{detail}: check its log, and restart it"))
        }
        ServingState::Failing => Verdict::no(reason::REQUESTS_FAILING, detail),
        ServingState::Starting if is_expected_to_listen(workload, observed) => {
            Verdict::no(reason::POD_STARTING, format!("{detail} yet"))
        }
        ServingState::Starting => Verdict { reason: reason::NEVER_LISTENED.into(), ..Verdict::unknown(detail) },
    })
}

/// Returns whether the miner is expected to listen on its axon port: its sidecar forwards requests to it
/// (`spec.axon.gate`), or it has served before.
///
/// An exposed port is not enough, because both the default `spec.axon` and `import` expose one that may never be used.
fn is_expected_to_listen(workload: &Workload, observed: &Observed) -> bool {
    workload.spec.axon.gate.is_some()
        || observed.history.working.as_ref().is_some_and(|working| working.proof == Proof::Axon)
}

/// Returns whether a miner's pod is ready and serves as expected, or `None` if that is unknown because its sidecar does
/// not respond.
pub(crate) fn serves(workload: &Workload, observed: &Observed) -> Option<bool> {
    if !observed.pod.as_ref().is_some_and(pod_health::is_ready) {
        return Some(false);
    }
    let Some(verdict) = verdict(workload, observed) else { return Some(true) };
    if observed.sidecar.body().is_none() && is_expected_to_listen(workload, observed) {
        return None;
    }
    Some(verdict.status != "False")
}

/// Computes `status.requests`. The timestamps outlive the pod, so that the trial of a new pod can take the previous
/// pod's traffic into account.
///
/// 1. Starts from the previous status.
/// 2. Adds what the sidecar reports, if it responds.
/// 3. Clears the warnings about unanswered requests that no longer apply.
pub(super) fn requests(workload: &Workload, observed: &Observed, now: Timestamp) -> Option<RequestsStatus> {
    if !workload.serves_axon() {
        return None;
    }

    let mut status = workload.status.requests.clone().unwrap_or_default();
    status.counted = workload.spec.axon.gate.is_some();
    if let Some(is_reachable) = observed.is_axon_reachable {
        status.reachable = Some(is_reachable);
    }

    if let Some(serving) = observed.sidecar.serving(workload)
        && let Some(seen) = &serving.requests
    {
        let is_working = observed.pod.as_ref().is_some_and(|pod| observed.history.is_working(pod));
        add_report(&mut status, seen, is_working, now);
    }

    losses::expire(&mut status, now);
    if !status.counted {
        status.loss = None;
        status.unserved_stake = None;
    }
    Some(status)
}

/// Updates the status with the requests that the sidecar has seen. Refusals and server errors are only taken from a
/// pod that is known to work (`is_working`).
fn add_report(status: &mut RequestsStatus, seen: &http::RequestsStatus, is_working: bool, now: Timestamp) {
    advance(&mut status.last_answer_time, seen.last_answer_s);
    advance(&mut status.last_refusal_time, seen.last_refusal_s);
    if is_working && seen.refused > 0 {
        status.refuses = true;
    }

    let has_new_counts = losses::count(status, seen, now);
    let is_error_rate_due = if status.server_errors.is_some() {
        has_new_counts && seen.latest_responses >= RESPONSES_MIN
    } else {
        seen.latest_responses > 0
    };
    if is_working && is_error_rate_due {
        status.server_errors = Some(Share { part: seen.latest_errors, total: seen.latest_responses });
    }

    let before = status.unserved_stake.take();
    if let Some(unserved) = &seen.unserved_stake
        && is_result_name(&unserved.result)
    {
        // A change of cause sends a notification. Keep the first cause, so that two frequent ones do not alternate.
        let cause = match before {
            Some(before) => before.cause,
            None => unserved.result.clone(),
        };
        status.unserved_stake = Some(UnservedStake { percent: unserved.percent, cause });
    }

    // Raising the size limit takes a new pod, so clear the time if the current sidecar has not seen an oversized
    // request.
    if seen.last_too_large_s.is_none() {
        status.last_too_large_time = None;
    }
    advance(&mut status.last_too_large_time, seen.last_too_large_s);
}

/// Moves a time in the status forward to the Unix time `seen_s`. Differences of less than [`losses::STEP`] are ignored,
/// so that a busy miner does not cause a status write for every request.
fn advance(known: &mut Option<Time>, seen_s: Option<u64>) {
    if let Some(seen) = seen_s.and_then(|seconds| Timestamp::from_second(seconds.try_into().ok()?).ok())
        && known.as_ref().is_none_or(|known| seen >= known.0 + losses::STEP)
    {
        *known = Some(Time(seen));
    }
}

//! Computes the `Serving` condition and `status.requests` from what a miner's sidecar reports. Pure.

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::requests::{Share, UnservedStake, is_result_name};
use crds::v1alpha1::{Proof, RequestsStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use sidecar_util::http::ServingState;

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
        let has_status = observed.sidecar.body().is_some();
        return Some(if has_status {
            Verdict::unknown("the axon will be checked once the pod is replaced")
        } else {
            super::silent()
        });
    };
    let detail = &serving.detail;
    Some(match serving.state {
        ServingState::Listening | ServingState::Answering => Verdict::yes(detail),
        ServingState::NotListening => {
            Verdict::no(reason::NOT_LISTENING, format!("{detail}: check its log, and restart it"))
        }
        ServingState::Failing => Verdict::no(reason::REQUESTS_FAILING, detail),
        ServingState::Starting if is_expected(workload, observed) => {
            Verdict::no(reason::POD_STARTING, format!("{detail} yet"))
        }
        ServingState::Starting => Verdict { reason: reason::NEVER_LISTENED.into(), ..Verdict::unknown(detail) },
    })
}

/// Returns whether the miner is expected to listen on its axon port: it has an axon gate, or has served before.
///
/// An exposed port is not enough, because both the default `spec.axon` and `import` expose one that may never be used.
fn is_expected(workload: &Workload, observed: &Observed) -> bool {
    workload.spec.axon.gate.is_some()
        || observed.history.working.as_ref().is_some_and(|working| working.proof == Proof::Axon)
}

/// Returns whether a miner's pod is ready and serves as expected, or `None` if that is unknown because its sidecar does
/// not respond.
pub(crate) fn serves(workload: &Workload, observed: &Observed) -> Option<bool> {
    if !observed.pod.as_ref().is_some_and(pod_health::is_ready) {
        return Some(false);
    }
    match verdict(workload, observed) {
        Some(_) if observed.sidecar.body().is_none() && is_expected(workload, observed) => None,
        verdict => Some(verdict.is_none_or(|verdict| verdict.status != "False")),
    }
}

/// Computes `status.requests`. The timestamps outlive the pod, so that a trial can take the previous pod's traffic into
/// account.
pub(super) fn requests(workload: &Workload, observed: &Observed, now: Timestamp) -> Option<RequestsStatus> {
    if !workload.serves_axon() {
        return None;
    }
    let mut status = workload.status.requests.clone().unwrap_or_default();
    status.counted = workload.spec.axon.gate.is_some();
    status.reachable = observed.is_axon_reachable.or(status.reachable);
    if let Some(seen) = observed.sidecar.serving(workload).and_then(|serving| serving.requests.as_ref()) {
        advance(&mut status.last_answer_time, seen.last_answer_s);
        advance(&mut status.last_refusal_time, seen.last_refusal_s);
        let is_working = observed.pod.as_ref().is_some_and(|pod| observed.history.is_working(pod));
        status.refuses |= seen.refused > 0 && is_working;
        let has_counted = losses::count(&mut status, seen, now);
        let responses_min = if status.server_errors.is_some() { RESPONSES_MIN } else { 1 };
        if is_working && (has_counted || status.server_errors.is_none()) && seen.latest_responses >= responses_min {
            status.server_errors = Some(Share { part: seen.latest_errors, total: seen.latest_responses });
        }
        // A change of cause sends a notification. Keep the first cause, so that two frequent ones do not alternate.
        let cause = status.unserved_stake.take().map(|before| before.cause);
        if let Some(unserved) = seen.unserved_stake.as_ref().filter(|unserved| is_result_name(&unserved.result)) {
            let cause = cause.unwrap_or_else(|| unserved.result.clone());
            status.unserved_stake = Some(UnservedStake { percent: unserved.percent, cause });
        }
        // Raising the size limit takes a new pod, so clear the time if the current sidecar has not seen an oversized
        // request.
        if seen.last_too_large_s.is_none() {
            status.last_too_large_time = None;
        }
        advance(&mut status.last_too_large_time, seen.last_too_large_s);
    }
    losses::expire(&mut status, now);
    if !status.counted {
        status.loss = None;
        status.unserved_stake = None;
    }
    Some(status)
}

fn advance(known: &mut Option<Time>, seen_s: Option<u64>) {
    if let Some(seen) = seen_s.and_then(|seconds| Timestamp::from_second(seconds.try_into().ok()?).ok())
        && known.as_ref().is_none_or(|known| seen >= known.0 + losses::STEP)
    {
        *known = Some(Time(seen));
    }
}

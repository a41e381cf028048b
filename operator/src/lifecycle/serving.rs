//! Interprets the serving state that a miner's sidecar reports, for the miner's trial and its watchdog.
//!
//! Some subnets rarely query their miners, so a pod that receives no requests passes its trial. A program may fail
//! requests while it warms up, so only a failure after the deadline fails the trial.

use std::time::Duration;

use crds::v1alpha1::requests::Share;
use crds::v1alpha1::{Phase, Proof, WatchdogStatus};
use jiff::Timestamp;
use sidecar_util::http::{ServingState, ServingStatus};

use super::facts::Facts;
use crate::model::workload::Kind;

/// A pod on trial waits this long for its first request.
const REQUEST_WAIT: Duration = Duration::from_mins(10);
/// How long to wait after a failed request for the next request to decide the trial. The sidecar forgets the failure
/// after the same time.
const FAILURE_WAIT: Duration = Duration::from_mins(30);
/// How long a failed request counts as recent. The operator notices a failure within this time.
const FAILURE_FRESH: Duration = Duration::from_mins(2);
/// How long a pod on trial must answer before it is compared with the old pod, however few requests it receives.
const COMPARISON: Duration = Duration::from_mins(1);
/// The server error rate only counts as clearly higher with at least this many errors, and by at least this margin.
const ERRORS_MIN: u32 = 3;
const ERRORS_MARGIN: f64 = 0.2;

fn time(seconds: u64) -> Timestamp {
    Timestamp::from_second(seconds.try_into().unwrap_or(0)).unwrap_or_default()
}

/// Returns the time of the last failed request. A refusal counts as a failure if earlier pods answered requests and
/// never refused any.
fn last_failure(facts: &Facts<'_>, serving: &ServingStatus) -> Option<Timestamp> {
    let requests = serving.requests.as_ref()?;
    let habits = facts.workload.status.requests.as_ref();
    let answers_all = habits.is_some_and(|habits| habits.last_answer_time.is_some() && !habits.refuses);
    let refusal = if answers_all { requests.last_refusal_s } else { None };
    requests.last_failure_s.max(refusal).map(time)
}

/// Returns the server error rates of the last working pod and of the pod on trial. A rollback is not compared, because
/// a service that the program depends on may be down.
fn server_errors(facts: &Facts<'_>, serving: &ServingStatus, phase: Phase) -> Option<(Share, Share)> {
    let requests = serving.requests.as_ref().filter(|_| phase == Phase::OnTrial)?;
    let old = facts.workload.status.requests.as_ref()?.server_errors?;
    Some((old, Share { part: requests.latest_errors, total: requests.latest_responses }))
}

fn is_clearly_larger((old, new): (Share, Share)) -> bool {
    new.part >= ERRORS_MIN && new.ratio() >= old.ratio() + ERRORS_MARGIN && new.bounds().0 > old.bounds().1
}

/// Returns the time from which the axon counts as working. With `is_trial`, that time allows for requests to arrive
/// first.
pub(super) fn works_from(facts: &Facts<'_>, phase: Phase, required: Proof, is_trial: bool) -> Option<Timestamp> {
    let Some(serving) = facts.sidecar.serving(facts.workload) else {
        // A rollback can restore a pod whose sidecar does not report a serving state.
        return (required == Proof::Axon && facts.sidecar.body().is_some()).then_some(Timestamp::UNIX_EPOCH);
    };
    match serving.state {
        ServingState::Listening if is_trial && serving.requests.is_some() => {
            let after_failure = last_failure(facts, serving).map(|failure| failure + FAILURE_WAIT);
            after_failure.max(Some(time(serving.since_s) + REQUEST_WAIT))
        }
        ServingState::Answering if is_trial => match server_errors(facts, serving, phase) {
            Some(errors) if is_clearly_larger(errors) => {
                last_failure(facts, serving).map(|failure| failure + FAILURE_WAIT).or(Some(facts.now))
            }
            Some(_) => Some(time(serving.since_s) + COMPARISON),
            None => Some(Timestamp::UNIX_EPOCH),
        },
        ServingState::Listening | ServingState::Answering => Some(Timestamp::UNIX_EPOCH),
        ServingState::Starting | ServingState::NotListening | ServingState::Failing => None,
    }
}

/// Returns why the pod would fail its trial if its deadline had passed.
pub(super) fn shortfall(facts: &Facts<'_>, phase: Phase) -> Option<&'static str> {
    let serving = facts.sidecar.serving(facts.workload)?;
    let has_more_errors = server_errors(facts, serving, phase).is_some_and(is_clearly_larger);
    let cause = match serving.state {
        ServingState::Starting | ServingState::NotListening => return Some("its axon did not answer in time"),
        _ if has_more_errors => "it fails significantly more requests from validators than the old pod did",
        ServingState::Answering => return None,
        ServingState::Listening | ServingState::Failing => "it does not answer requests from validators",
    };
    (facts.now < last_failure(facts, serving)? + FAILURE_FRESH).then_some(cause)
}

/// Returns when `watchdog.restartAfterSeconds` restarts a miner that is not serving.
pub(super) fn stalls_at(facts: &Facts<'_>) -> Option<Timestamp> {
    let wait = Duration::from_secs(facts.workload.spec.watchdog.restart_after_seconds?.into());
    let serving = facts.sidecar.serving(facts.workload)?;
    matches!(serving.state, ServingState::NotListening | ServingState::Failing).then(|| time(serving.since_s) + wait)
}

/// Returns whether the hotkey of an unmodified miner was registered after the miner started. Such a miner needs a
/// restart, because the subnet template leaves its main loop when it loses its UID, but the process does not exit.
pub(super) fn has_missed_registration(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    let blocks = facts.neuron.map(|neuron| neuron.registered_at).zip(status.started_block);
    facts.workload.key.kind == Kind::Miner
        && facts.workload.spec.wallet.is_some()
        && blocks.is_some_and(|(registered, started)| registered > started)
}

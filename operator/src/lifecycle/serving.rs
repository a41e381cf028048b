//! What the verdict of a miner's sidecar means for its trial and its watchdog.
//!
//! A subnet may ask rarely, so silence passes a trial. A program may fail while it warms up, so only a failure after the deadline ends one.

use std::time::Duration;

use crds::v1alpha1::requests::Share;
use crds::v1alpha1::{Phase, Proof, WatchdogStatus};
use jiff::Timestamp;
use sidecar_util::http::{ServingState, ServingStatus};

use super::facts::Facts;
use crate::model::workload::Kind;

/// A pod on trial waits this long for its first request.
const REQUEST_WAIT: Duration = Duration::from_mins(10);
/// After a failure, the next request decides. The sidecar forgets the failure after the same time.
const FAILURE_WAIT: Duration = Duration::from_mins(30);
/// The operator sees a failure within this time.
const FAILURE_FRESH: Duration = Duration::from_mins(2);
/// A pod on trial answers for this time before it is compared with the old one, however few requests it gets.
const COMPARISON: Duration = Duration::from_mins(1);
/// A share of server errors is clearly larger with this many errors, and by this much.
const ERRORS_MIN: u32 = 3;
const ERRORS_MARGIN: f64 = 0.2;

fn time(seconds: u64) -> Timestamp {
    Timestamp::from_second(seconds.try_into().unwrap_or(0)).unwrap_or_default()
}

/// The last request without an answer. A refusal is one, if earlier pods have answered and never refused.
fn last_failure(facts: &Facts<'_>, serving: &ServingStatus) -> Option<Timestamp> {
    let requests = serving.requests.as_ref()?;
    let habits = facts.workload.status.requests.as_ref();
    let answers_all = habits.is_some_and(|habits| habits.last_answer_time.is_some() && !habits.refuses);
    let refusal = if answers_all { requests.last_refusal_s } else { None };
    requests.last_failure_s.max(refusal).map(time)
}

/// The server errors of the last working pod, and those of a new one. A rollback is not compared, because a service of the program may be down.
fn server_errors(facts: &Facts<'_>, serving: &ServingStatus, phase: Phase) -> Option<(Share, Share)> {
    let requests = serving.requests.as_ref().filter(|_| phase == Phase::OnTrial)?;
    let old = facts.workload.status.requests.as_ref()?.server_errors?;
    Some((old, Share { part: requests.latest_errors, total: requests.latest_responses }))
}

fn is_clearly_larger((old, new): (Share, Share)) -> bool {
    new.part >= ERRORS_MIN && new.ratio() >= old.ratio() + ERRORS_MARGIN && new.bounds().0 > old.bounds().1
}

/// The time from which the axon counts as working. `is_trial` lets it wait for a request.
pub(super) fn works_from(facts: &Facts<'_>, phase: Phase, required: Proof, is_trial: bool) -> Option<Timestamp> {
    let Some(serving) = facts.sidecar.serving(facts.workload) else {
        // A rollback can bring back a pod whose sidecar has no verdict.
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

/// Why a pod fails its trial, if its deadline has passed.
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

/// The time of the restart of `watchdog.restartAfterSeconds`.
pub(super) fn stalls_at(facts: &Facts<'_>) -> Option<Timestamp> {
    let wait = Duration::from_secs(facts.workload.spec.watchdog.restart_after_seconds?.into());
    let serving = facts.sidecar.serving(facts.workload)?;
    matches!(serving.state, ServingState::NotListening | ServingState::Failing).then(|| time(serving.since_s) + wait)
}

/// Whether the hotkey of an unmodified miner was registered after its start. The subnet template ends its loop when it loses its UID,
/// but not its process.
pub(super) fn has_missed_registration(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    let blocks = facts.neuron.map(|neuron| neuron.registered_at).zip(status.started_block);
    facts.workload.key.kind == Kind::Miner
        && facts.workload.spec.wallet.is_some()
        && blocks.is_some_and(|(registered, started)| registered > started)
}

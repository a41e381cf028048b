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
use super::known::latest;
use crate::model::workload::Kind;

/// How long a miner on trial waits for its first request. If none arrives, listening on the axon port is enough to
/// pass.
const REQUEST_WAIT: Duration = Duration::from_mins(10);
/// How long to wait after a failed request for the next request to decide the trial. The sidecar forgets the failure
/// after the same time.
const FAILURE_WAIT: Duration = Duration::from_mins(30);
/// How long a failed request counts as recent enough to fail a miner's trial. The operator notices a failure within
/// this time.
const FAILURE_FRESH: Duration = Duration::from_mins(2);
/// Minimum time that a miner on trial must answer requests before it passes, so that its server errors can be compared
/// with the old pod's. This does not depend on the number of requests.
const COMPARISON: Duration = Duration::from_mins(1);
/// Minimum number of server errors before a new pod's error rate can count as clearly higher than the old pod's.
const ERRORS_MIN: u32 = 3;
/// Minimum difference between two server error rates, from 0 to 1, for one to count as clearly higher.
const ERRORS_MARGIN: f64 = 0.2;

fn time(seconds: u64) -> Timestamp {
    Timestamp::from_second(seconds.try_into().unwrap_or(0)).unwrap_or_default()
}

/// Returns the time of the last failed request. A refusal counts as a failure if earlier pods answered requests and
/// never refused any.
fn last_failure(facts: &Facts<'_>, serving: &ServingStatus) -> Option<Timestamp> {
    let requests = serving.requests.as_ref()?;
    let mut last = requests.last_failure_s;
    if let Some(earlier) = &facts.workload.status.requests
        && earlier.last_answer_time.is_some()
        && !earlier.refuses
    {
        last = latest([last, requests.last_refusal_s]);
    }
    last.map(time)
}

/// Returns the server error rates of the last working pod and of the pod on trial. A rollback is not compared, because
/// a service that the program depends on may be down.
fn server_errors(facts: &Facts<'_>, serving: &ServingStatus, phase: Phase) -> Option<(Share, Share)> {
    if phase != Phase::OnTrial {
        return None;
    }
    let requests = serving.requests.as_ref()?;
    let old = facts.workload.status.requests.as_ref()?.server_errors?;
    Some((old, Share { part: requests.latest_errors, total: requests.latest_responses }))
}

fn is_clearly_larger((old, new): (Share, Share)) -> bool {
    new.part >= ERRORS_MIN && new.ratio() >= old.ratio() + ERRORS_MARGIN && new.bounds().0 > old.bounds().1
}

/// Returns the time from which a miner's axon counts as working, or `None` if it does not work. With `is_trial`, the
/// time is delayed so that requests can arrive and show whether the miner answers them.
pub(super) fn works_from(facts: &Facts<'_>, phase: Phase, required: Proof, is_trial: bool) -> Option<Timestamp> {
    const ALREADY: Option<Timestamp> = Some(Timestamp::UNIX_EPOCH);

    let Some(serving) = facts.sidecar.serving(facts.workload) else {
        // A rollback can restore a pod whose sidecar does not report a serving state.
        let is_older_sidecar = facts.sidecar.body().is_some();
        return if required == Proof::Axon && is_older_sidecar { ALREADY } else { None };
    };
    let after_failure = last_failure(facts, serving).map(|failure| failure + FAILURE_WAIT);
    match serving.state {
        ServingState::Listening if is_trial && serving.requests.is_some() => {
            latest([after_failure, Some(time(serving.since_s) + REQUEST_WAIT)])
        }
        ServingState::Answering if is_trial => match server_errors(facts, serving, phase) {
            Some(errors) if is_clearly_larger(errors) => Some(after_failure.unwrap_or(facts.now)),
            Some(_) => Some(time(serving.since_s) + COMPARISON),
            None => ALREADY,
        },
        ServingState::Listening | ServingState::Answering => ALREADY,
        ServingState::Starting | ServingState::NotListening | ServingState::Failing => None,
    }
}

/// Returns why a miner fails its trial if the deadline has passed, or `None` if there is currently no cause to fail it.
pub(super) fn shortfall(facts: &Facts<'_>, phase: Phase) -> Option<&'static str> {
    let serving = facts.sidecar.serving(facts.workload)?;
    let has_more_errors = server_errors(facts, serving, phase).is_some_and(is_clearly_larger);
    let cause = match serving.state {
        ServingState::Starting | ServingState::NotListening => return Some("its axon did not answer in time"),
        _ if has_more_errors => "it fails significantly more requests from validators than the old pod did",
        ServingState::Answering => return None,
        ServingState::Listening | ServingState::Failing => "it does not answer requests from validators",
    };
    let has_just_failed = facts.now < last_failure(facts, serving)? + FAILURE_FRESH;
    if has_just_failed { Some(cause) } else { None }
}

/// Returns when `watchdog.restartAfterSeconds` restarts a miner that is not serving.
pub(super) fn stalls_at(facts: &Facts<'_>) -> Option<Timestamp> {
    let wait = Duration::from_secs(facts.workload.spec.watchdog.restart_after_seconds?.into());
    let serving = facts.sidecar.serving(facts.workload)?;
    match serving.state {
        ServingState::NotListening | ServingState::Failing => Some(time(serving.since_s) + wait),
        ServingState::Starting | ServingState::Listening | ServingState::Answering => None,
    }
}

/// Returns whether the hotkey of an unmodified miner was registered after the miner started. Such a miner needs a
/// restart, because the subnet template leaves its main loop when it loses its UID, but the process does not exit.
pub(super) fn has_missed_registration(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    let is_unmodified_miner = facts.workload.key.kind == Kind::Miner && facts.workload.spec.wallet.is_some();
    match (facts.neuron, status.started_block) {
        (Some(neuron), Some(started)) => is_unmodified_miner && neuron.registered_at > started,
        _ => false,
    }
}

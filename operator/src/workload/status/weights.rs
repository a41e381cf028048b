//! Computes the time of the last weights, the `WeightsCurrent` condition, and the lost weight commits that the
//! condition reports. Pure.
//!
//! A commit is *lost* if the chain accepted it but never applied its weights.

use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::problems::BLOCK_SECONDS;
use crds::v1alpha1::problems::chain::{missing_weights, of_mechanism};
use crds::v1alpha1::{LostCommitStatus, NeuronStatus, WatchdogStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use sidecar_util::http::MechanismStatus;
use sidecar_util::{Metagraph, Neuron};

use super::{Verdict, excused_by_null_consensus, hotkey};
use crate::lifecycle::deadline;
use crate::model::workload::Workload;
use crate::workload::observe::Observed;

/// Adds the estimated time of the last weights. A timestamp lets `kubectl` show an accurate age even though the status
/// is rarely written.
pub(super) fn with_time(workload: &Workload, neuron: NeuronStatus, now: Timestamp) -> NeuronStatus {
    // Estimate only once for the same weights, so that the time does not drift.
    if let Some(before) = &workload.status.neuron
        && before.last_weights_block == neuron.last_weights_block
        && before.last_weights_time.is_some()
    {
        return NeuronStatus { last_weights_time: before.last_weights_time.clone(), ..neuron };
    }
    let last_weights_time = estimate_weights_time(&neuron, now);
    NeuronStatus { last_weights_time, ..neuron }
}

/// Estimates the time of the last weights from their age in blocks.
fn estimate_weights_time(neuron: &NeuronStatus, now: Timestamp) -> Option<Time> {
    let age_seconds = i64::try_from(neuron.weights_age_blocks?.checked_mul(BLOCK_SECONDS)?).ok()?;
    Timestamp::from_second(now.as_second().checked_sub(age_seconds)?).ok().map(Time)
}

/// Adds the block and time after which the next weights count as late. Problems, metrics and alerts all use these
/// values.
pub(crate) fn with_due(neuron: NeuronStatus, metagraph: &Metagraph, watchdog: Option<&WatchdogStatus>) -> NeuronStatus {
    let Some(watchdog) = watchdog else { return neuron };
    if watchdog.newest_weights_block.is_none() || !neuron.validator_permit {
        return neuron;
    }

    // The validator's usual interval does not apply to a mechanism that another process serves.
    let oldest = neuron.last_weights_block;
    let served = neuron.mechanisms.iter().filter(|status| watchdog.serves(status.mechanism));
    let served_blocks = served.map(|status| status.last_weights_block);
    let oldest_served = served_blocks.filter(|block| *block >= oldest).min().unwrap_or(oldest);
    let due = deadline::weights_due(metagraph, watchdog, oldest_served).min(oldest + metagraph.weights_age_limit());

    let wait = Duration::from_secs((due - oldest).saturating_mul(BLOCK_SECONDS));
    let weights_due_time = neuron.last_weights_time.as_ref().and_then(|last| last.0.checked_add(wait).ok()).map(Time);
    NeuronStatus { weights_due_block: Some(due), weights_due_time, ..neuron }
}

/// Returns the weight commits that the chain will never apply: at most one for each mechanism, the newest. A commit is
/// left out once the chain has applied newer weights in its mechanism.
///
/// A restarted sidecar cannot always rediscover an earlier loss, because subtensor nodes prune the state of old blocks.
/// A loss therefore stays in the status until the sidecar reports newer weights.
pub(super) fn lost_commits(workload: &Workload, observed: &Observed, neuron: Option<&Neuron>) -> Vec<LostCommitStatus> {
    let Some(metagraph) = &observed.chain.metagraph else { return workload.status.lost_commits.clone() };
    let Some(neuron) = neuron else { return Vec::new() };
    if excused_by_null_consensus(neuron, metagraph.epoch_consensus).is_some() {
        return Vec::new();
    }

    let reports: &[MechanismStatus] = observed.sidecar.body().map_or(&[], |sidecar| &sidecar.mechanisms);
    let is_same_neuron =
        workload.status.netuid == Some(metagraph.netuid.0) && workload.recorded_hotkey() == hotkey(workload, observed);
    let recorded: &[LostCommitStatus] = if is_same_neuron { &workload.status.lost_commits } else { &[] };

    let mut lost_commits = Vec::new();
    for values in metagraph.mechanisms_of(neuron).filter(|values| values.is_paid) {
        let report = reports.iter().find(|report| report.mechanism == values.mechanism);
        if let Some(lost) = report.and_then(lost_commit) {
            lost_commits.push(lost);
            continue;
        }
        let applied_block = report.and_then(|report| report.applied_block).unwrap_or(neuron.registered_at);
        if let Some(lost) =
            recorded.iter().find(|lost| lost.mechanism == values.mechanism && lost.block > applied_block)
        {
            lost_commits.push(lost.clone());
        }
    }
    lost_commits
}

fn lost_commit(reported: &MechanismStatus) -> Option<LostCommitStatus> {
    let lost = reported.lost_commit.as_ref()?;
    let message = lost.problem.clone().unwrap_or_default();
    Some(LostCommitStatus { mechanism: reported.mechanism, block: lost.block, reason: lost.reason.clone(), message })
}

/// Returns the `WeightsCurrent` condition. It reports the first of these that applies:
///
/// 1. The validator is not expected to set weights, because the subnet has Null consensus.
/// 2. The sidecar does not support the chain's runtime.
/// 3. A weight commit was lost.
/// 4. The weights on the chain are missing or too old.
pub(super) fn weights_current(workload: &Workload, observed: &Observed, neuron: Option<&Neuron>) -> Verdict {
    let (Some(metagraph), Some(neuron)) = (&observed.chain.metagraph, neuron) else {
        return Verdict::unknown("the hotkey is not registered, or the chain has not been read yet");
    };
    if let Some(verdict) = excused_by_null_consensus(neuron, metagraph.epoch_consensus) {
        return verdict;
    }

    // This problem does not affect code with a wallet, which builds its own chain calls.
    if workload.spec.wallet.is_none()
        && let Some(sidecar) = observed.sidecar.body()
        && let Some(submissions) = &sidecar.submissions
        && let Some(problem) = &submissions.unsupported
    {
        return Verdict::no(reason::RUNTIME_UNSUPPORTED, problem.clone());
    }

    if let Some(lost) = lost_commits(workload, observed, Some(neuron)).first() {
        return Verdict::no(reason::COMMIT_LOST, of_mechanism(metagraph, lost.mechanism, &lost.message));
    }
    match missing_weights(metagraph, neuron) {
        Some(problem) => Verdict::no(&problem.reason, problem.message),
        None => Verdict::yes("the last weights are recent enough"),
    }
}

#[cfg(test)]
mod tests;

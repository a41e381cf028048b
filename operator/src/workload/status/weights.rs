//! Computes the time of the last weights, the `WeightsCurrent` condition, and the lost weight commits that the
//! condition reports. Pure.

use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::problems::BLOCK_SECONDS;
use crds::v1alpha1::problems::chain::{missing_weights, of_mechanism};
use crds::v1alpha1::{LostCommitStatus, NeuronStatus, WatchdogStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use sidecar_util::http::MechanismStatus;
use sidecar_util::{Metagraph, Neuron};

use super::{Verdict, hotkey, stands_by};
use crate::lifecycle::deadline;
use crate::model::workload::Workload;
use crate::workload::observe::Observed;

/// Adds the estimated time of the last weights. A timestamp lets `kubectl` show an accurate age even though the status
/// is rarely written.
pub(super) fn with_time(workload: &Workload, neuron: NeuronStatus, now: Timestamp) -> NeuronStatus {
    let before =
        workload.status.neuron.as_ref().filter(|before| before.last_weights_block == neuron.last_weights_block);
    let estimate = || {
        let seconds = i64::try_from(neuron.weights_age_blocks?.checked_mul(BLOCK_SECONDS)?).ok()?;
        Timestamp::from_second(now.as_second().checked_sub(seconds)?).ok().map(Time)
    };
    let last_weights_time = before.and_then(|before| before.last_weights_time.clone()).or_else(estimate);
    NeuronStatus { last_weights_time, ..neuron }
}

/// Adds the block and time after which the next weights count as late. Problems, metrics and alerts all use these
/// values.
pub(crate) fn with_due(neuron: NeuronStatus, metagraph: &Metagraph, watchdog: Option<&WatchdogStatus>) -> NeuronStatus {
    let Some(watchdog) = watchdog.filter(|watchdog| watchdog.newest_weights_block.is_some() && neuron.validator_permit)
    else {
        return neuron;
    };
    // The validator's usual interval does not apply to a mechanism that another process serves.
    let oldest = neuron.last_weights_block;
    let own = neuron.mechanisms.iter().filter(|one| watchdog.serves(one.mechanism)).map(|one| one.last_weights_block);
    let oldest_own = own.filter(|block| *block >= oldest).min().unwrap_or(oldest);
    let due = deadline::weights_due(metagraph, watchdog, oldest_own).min(oldest + metagraph.weights_age_limit());
    let wait = Duration::from_secs((due - oldest).saturating_mul(BLOCK_SECONDS));
    let weights_due_time = neuron.last_weights_time.as_ref().and_then(|last| last.0.checked_add(wait).ok()).map(Time);
    NeuronStatus { weights_due_block: Some(due), weights_due_time, ..neuron }
}

/// Returns the latest lost weight commit of each mechanism for which the chain has not applied newer weights.
///
/// A restarted sidecar cannot always rediscover an earlier loss, because subtensor nodes prune the state of old blocks.
/// A loss therefore stays in the status until the sidecar reports newer weights.
pub(super) fn lost_commits(workload: &Workload, observed: &Observed, neuron: Option<&Neuron>) -> Vec<LostCommitStatus> {
    let Some(metagraph) = &observed.chain.metagraph else { return workload.status.lost_commits.clone() };
    let Some(neuron) = neuron.filter(|neuron| stands_by(neuron, metagraph.epoch_consensus).is_none()) else {
        return Vec::new();
    };
    let reported =
        observed.sidecar.body().filter(|sidecar| sidecar.neuron.is_some()).map(|sidecar| &sidecar.mechanisms);
    // A sidecar from an earlier release does not report mechanisms, so a recorded loss would never be cleared.
    if reported.is_some_and(Vec::is_empty) {
        return Vec::new();
    }
    let is_same_workload =
        workload.status.netuid == Some(metagraph.netuid.0) && workload.recorded_hotkey() == hotkey(workload, observed);
    let lost = |mechanism: u8| {
        let reported = reported.and_then(|all| all.iter().find(|one| one.mechanism == mechanism));
        let applied = reported.and_then(|reported| reported.applied_block).unwrap_or(neuron.registered_at);
        let mut recorded = workload.status.lost_commits.iter().filter(|lost| is_same_workload && lost.block > applied);
        reported.and_then(lost_commit).or_else(|| recorded.find(|lost| lost.mechanism == mechanism).cloned())
    };
    metagraph
        .mechanisms_of(neuron)
        .filter(|values| values.is_paid)
        .filter_map(|values| lost(values.mechanism))
        .collect()
}

fn lost_commit(reported: &MechanismStatus) -> Option<LostCommitStatus> {
    let lost = reported.lost_commit.as_ref()?;
    let message = lost.problem.clone().unwrap_or_default();
    Some(LostCommitStatus { mechanism: reported.mechanism, block: lost.block, reason: lost.reason.clone(), message })
}

pub(super) fn weights_current(workload: &Workload, observed: &Observed, neuron: Option<&Neuron>) -> Verdict {
    let (Some(metagraph), Some(neuron)) = (&observed.chain.metagraph, neuron) else {
        return Verdict::unknown("the hotkey is not registered, or the chain has not been read yet");
    };
    if let Some(verdict) = stands_by(neuron, metagraph.epoch_consensus) {
        return verdict;
    }
    // This problem does not affect code with a wallet, which builds its own chain calls.
    let submissions = observed.sidecar.body().and_then(|sidecar| sidecar.submissions.as_ref());
    if let Some(problem) =
        submissions.and_then(|all| all.unsupported.as_ref()).filter(|_| workload.spec.wallet.is_none())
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

//! Problem checks that need only a metagraph. The operator's conditions and `mycelium-sidecar subnets` share them.

use jiff::Timestamp;
use sidecar_util::{Alpha, EpochConsensus, Metagraph, Neuron, Score};

use super::{Health, Problem, VTRUST_LOW, close_to_pruning, late_at_age, miner};
use crate::v1alpha1::conditions::reason;
use crate::v1alpha1::{WorkloadStatus, neuron_status};

/// A vtrust below this fraction of the other validators' median counts as low.
pub const VTRUST_LIMIT: f64 = 0.8;
/// Number of epochs that a new validator needs to build up its scores.
pub const NEW_VALIDATOR_EPOCHS: u64 = 10;
/// The message of `NoValidatorPermit`.
pub const NO_PERMIT: &str = "the hotkey did not receive a validator permit in the last epoch: add stake, \
    because permits go to the hotkeys with the most stake";

/// Returns the median vtrust of the other validators whose weights count. The median is not stake-weighted, because a
/// validator with half of the stake always has a vtrust of 1.
pub fn others_vtrust(metagraph: &Metagraph, own: &Neuron) -> Option<f64> {
    let counts =
        |other: &&Neuron| other.uid != own.uid && other.validator_permit && other.active && other.vtrust > Score(0);
    let mut values: Vec<Score> = metagraph.neurons.iter().filter(counts).map(|other| other.vtrust).collect();
    values.sort_unstable();
    Some(values.get(values.len().checked_sub(1)? / 2)?.as_f64())
}

/// Reports weights that have expired or were never set.
pub fn missing_weights(metagraph: &Metagraph, neuron: &Neuron) -> Option<Problem> {
    let never_set = "the hotkey has not set weights since its registration: set weights";
    match metagraph.oldest_weights(neuron) {
        Some(oldest) if oldest.active => None,
        Some(oldest) => {
            let block = oldest.last_update;
            let stale = format!("the last weights were set at block {block} and are too old: set weights again");
            let message = of_mechanism(metagraph, oldest.mechanism, &stale);
            Some(Problem::new(Health::Failing, reason::WEIGHTS_STALE, message))
        }
        None if neuron.active => Some(Problem::new(Health::Warning, reason::WEIGHTS_NEVER_SET, never_set)),
        None => Some(Problem::new(Health::Failing, reason::WEIGHTS_STALE, never_set)),
    }
}

/// Names the mechanism, if the subnet has several.
pub fn of_mechanism(metagraph: &Metagraph, mechanism: u8, message: &str) -> String {
    if metagraph.mechanism_count() > 1 { format!("mechanism {mechanism}: {message}") } else { message.to_owned() }
}

/// Guesses the role of a neuron, which the chain does not record. Only weights make a validator, because
/// a successful miner has a permit too. Some miners also set weights on themselves.
pub fn is_validator(metagraph: &Metagraph, neuron: &Neuron) -> bool {
    if neuron.vtrust == Score(0) && metagraph.earnings(neuron).rank.is_some() && neuron.incentive > Score(0) {
        return false;
    }
    metagraph.oldest_weights(neuron).is_some()
}

/// Returns whether the neuron could be either an unpaid miner or a validator whose weights have never arrived.
pub fn has_unknown_role(metagraph: &Metagraph, neuron: &Neuron) -> bool {
    // Without any weights, and under Null consensus, stake alone earns emissions.
    let is_paid_for_stake = metagraph.epoch_consensus == EpochConsensus::Null
        || metagraph.neurons.iter().all(|other| other.dividends == Score(0) && other.incentive == Score(0));
    let is_paid_miner = (neuron.emission > Alpha::ZERO || neuron.incentive > Score(0)) && !is_paid_for_stake;
    neuron.validator_permit && metagraph.oldest_weights(neuron).is_none() && !is_paid_miner
}

/// Returns the problems that are visible at a single block, with causes before their effects.
pub fn at_block(metagraph: &Metagraph, neuron: &Neuron) -> Vec<Problem> {
    let status = neuron_status(neuron, metagraph);
    let late = status.weights_age_blocks.and_then(|age| late_at_age(&status, age));
    let workload = WorkloadStatus { neuron: Some(status), ..WorkloadStatus::default() };
    let mut problems = Vec::new();
    // The time only matters for requests, which the chain does not show.
    let no_incentive = || miner::no_incentive(&workload, Timestamp::UNIX_EPOCH);
    if has_unknown_role(metagraph, neuron) {
        let mut message = "the hotkey has a validator permit, but has never set weights. \
            If it is a validator, its weights are not reaching the chain: check its log"
            .to_owned();
        if let Some(as_miner) = no_incentive() {
            message = format!("{message}. Otherwise, {}", as_miner.message);
        }
        problems.push(Problem::new(Health::Warning, reason::WEIGHTS_NEVER_SET, message));
    } else if !is_validator(metagraph, neuron) {
        problems.extend(no_incentive());
    } else if neuron.validator_permit {
        problems.extend(missing_weights(metagraph, neuron).or(late));
        problems.extend(low_vtrust(metagraph, neuron));
    } else if metagraph.epoch_consensus != EpochConsensus::Null {
        problems.push(Problem::new(Health::Failing, reason::NO_VALIDATOR_PERMIT, NO_PERMIT));
    }
    problems.extend(close_to_pruning(&workload));
    problems
}

fn low_vtrust(metagraph: &Metagraph, neuron: &Neuron) -> Option<Problem> {
    let is_new = metagraph.last_step < neuron.registered_at + NEW_VALIDATOR_EPOCHS * u64::from(metagraph.tempo);
    let (own, others) = (neuron.vtrust.as_f64(), others_vtrust(metagraph, neuron)?);
    if is_new || !metagraph.oldest_weights(neuron)?.active || own >= others * VTRUST_LIMIT {
        return None;
    }
    let message = format!(
        "its vtrust was {own:.4} in the last epoch, and the other validators' median was {others:.4}: \
         if this persists, check that it runs the subnet's current release"
    );
    Some(Problem::new(Health::Warning, VTRUST_LOW, message))
}

//! Converts a neuron's on-chain values to the form shown in a status. This module does no I/O.

use std::net::SocketAddr;

use sidecar_util::{Metagraph, Neuron, NeuronMechanism, Score};

use super::{AxonStatus, NeuronMechanismStatus, NeuronStatus};

/// Number of epochs for which a neuron counts as new. Validators must find it, query it and commit their weights, which
/// the chain reveals an epoch later.
const NEW_EPOCHS: u64 = 3;

/// Builds a human-readable status from a neuron's on-chain values.
pub fn neuron_status(neuron: &Neuron, metagraph: &Metagraph) -> NeuronStatus {
    let share = |score: Score| format!("{:.4}", score.as_f64());
    let age = |values: NeuronMechanism| metagraph.block.saturating_sub(values.last_update);
    let mechanism = |values: NeuronMechanism| NeuronMechanismStatus {
        mechanism: values.mechanism,
        active: values.active,
        incentive: share(values.incentive),
        last_weights_block: if values.has_set_weights { values.last_update } else { 0 },
        weights_age_blocks: values.has_set_weights.then(|| age(values)),
    };
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let immune_until = neuron.registered_at.saturating_add(metagraph.limits.immunity_period);
    let oldest = metagraph.oldest_weights(neuron);
    let earnings = metagraph.earnings(neuron);
    NeuronStatus {
        uid: neuron.uid.0,
        coldkey: neuron.coldkey.to_string(),
        registered_at_block: neuron.registered_at,
        stake: neuron.total_stake.to_string(),
        alpha_stake: neuron.alpha_stake.to_string(),
        tao_stake: neuron.tao_stake.to_string(),
        validator_permit: neuron.validator_permit,
        active: neuron.active,
        vtrust: share(neuron.vtrust),
        consensus: share(neuron.consensus),
        incentive: share(neuron.incentive),
        dividends: share(neuron.dividends),
        emission: neuron.emission.to_string(),
        alpha_per_day: Some(earnings.alpha_per_day.to_string()),
        tao_per_day: earnings.tao_per_day.map(|tao| tao.to_string()),
        rank: earnings.rank.map(count),
        paid_miners: Some(count(earnings.paid_miners)),
        subnet_burn: Some(share(earnings.burn)),
        newly_registered: metagraph.last_step < neuron.registered_at + (NEW_EPOCHS - 1) * u64::from(metagraph.tempo),
        immune_until_block: (immune_until > metagraph.block).then_some(immune_until),
        replaced_after_registrations: metagraph.replaced_after(neuron).map(count),
        last_weights_block: oldest.map_or(0, |oldest| oldest.last_update),
        last_weights_time: None,
        weights_due_block: None,
        weights_due_time: None,
        weights_age_blocks: oldest.map(age),
        weights_age_limit_blocks: Some(metagraph.weights_age_limit()),
        activity_cutoff_blocks: Some(metagraph.limits.activity_cutoff),
        mechanisms: metagraph
            .mechanisms_of(neuron)
            .filter(|_| metagraph.mechanism_count() > 1)
            .map(mechanism)
            .collect(),
        axon: neuron.axon.as_ref().map(|axon| AxonStatus {
            endpoint: SocketAddr::new(axon.ip, axon.port).to_string(),
            published_at_block: axon.block,
        }),
        block: metagraph.block,
    }
}

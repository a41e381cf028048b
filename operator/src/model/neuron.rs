//! The values of a neuron as a status shows them. Pure.

use std::net::SocketAddr;

use crds::v1alpha1::{AxonStatus, NeuronMechanismStatus, NeuronStatus};
use sidecar_util::{Metagraph, Neuron, NeuronMechanism, Score};

/// The chain's values as people read them.
pub(crate) fn neuron_status(neuron: &Neuron, metagraph: &Metagraph) -> NeuronStatus {
    let share = |score: Score| format!("{:.4}", score.as_f64());
    let age = |values: NeuronMechanism| metagraph.block.saturating_sub(values.last_update);
    let mechanism = |values: NeuronMechanism| NeuronMechanismStatus {
        mechanism: values.mechanism,
        active: values.active,
        incentive: share(values.incentive),
        last_weights_block: if values.has_set_weights { values.last_update } else { 0 },
        weights_age_blocks: values.has_set_weights.then(|| age(values)),
    };
    let oldest = metagraph.oldest_weights(neuron);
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
        last_weights_block: oldest.map_or(0, |oldest| oldest.last_update),
        last_weights_time: None,
        weights_due_block: None,
        weights_due_time: None,
        weights_age_blocks: oldest.map(age),
        activity_cutoff_blocks: Some(metagraph.limits.activity_cutoff),
        mechanisms: metagraph
            .mechanisms_of(neuron)
            .filter(|_| metagraph.mechanism_count() > 1)
            .map(mechanism)
            .collect(),
        axon: neuron.axon.as_ref().map(|axon| AxonStatus {
            endpoint: SocketAddr::new(axon.ip, axon.port).to_string(),
            published_at_block: axon.block,
            served_at_block: Some(axon.block),
        }),
        block: metagraph.block,
    }
}

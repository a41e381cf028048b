//! The values of a neuron as a status shows them. Pure.

use std::net::SocketAddr;

use crds::v1alpha1::{AxonStatus, NeuronStatus};
use sidecar_util::{Metagraph, Neuron, Score};

/// The chain's values as people read them.
pub(crate) fn neuron_status(neuron: &Neuron, metagraph: &Metagraph) -> NeuronStatus {
    let share = |score: Score| format!("{:.4}", score.as_f64());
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
        last_weights_block: if has_set_weights(neuron) { neuron.last_update } else { 0 },
        weights_age_blocks: has_set_weights(neuron).then(|| metagraph.block.saturating_sub(neuron.last_update)),
        axon: neuron.axon.as_ref().map(|axon| AxonStatus {
            endpoint: SocketAddr::new(axon.ip, axon.port).to_string(),
            published_at_block: axon.block,
            served_at_block: Some(axon.block),
        }),
        block: metagraph.block,
    }
}

/// Registration counts as an update on chain; weights come after it.
pub(crate) fn has_set_weights(neuron: &Neuron) -> bool {
    neuron.last_update > neuron.registered_at
}

//! Passes each metagraph to the registry and the verifier, and to the group for elections and for the rights in the store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sidecar_consensus::{Consensus, StakeObservation};
use sidecar_peer::{Change, Rules};
use sidecar_store::access::{Observation, ObservedNeuron};
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::NodeKind;
use sidecar_util::{Hotkey, Metagraph, Neuron};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::app::{App, verify_rules};

/// Processes every metagraph until `stop`.
pub(crate) async fn run(app: Arc<App>, stop: CancellationToken) {
    let (mut chain, mut networks, mut groups) = (app.chain.watch(), app.file.network.clone(), app.group.clone());
    let mut block_hash = None;
    loop {
        let view = chain.borrow_and_update().clone();
        let network = networks.borrow_and_update().clone();
        let group = groups.borrow_and_update().clone();
        if let Some(group) = group.running() {
            group.observe_access(access(view.metagraph.as_deref(), &network));
        }
        if let Some(metagraph) = &view.metagraph {
            take_in(&app, metagraph, &network, group.running());
            if block_hash.replace(metagraph.block_hash) != Some(metagraph.block_hash)
                && let Some(time) = view.refresh_time
            {
                app.metrics.chain_refresh(time);
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = chain.changed() => if changed.is_err() {
                // The querier has ended.
                return;
            },
            Ok(()) = networks.changed() => {}
            Ok(()) = groups.changed() => {}
        }
    }
}

/// Applies a metagraph. Repeated calls with the same arguments change nothing.
fn take_in(app: &App, metagraph: &Arc<Metagraph>, network: &NetworkConfig, group: Option<&Consensus>) {
    let members = network.group.iter().flat_map(|group| &group.members);
    let members: BTreeSet<_> = members.map(|member| member.hotkey).collect();
    let own = (app.kind == NodeKind::Validator).then_some(app.hotkey);
    let declared = members.iter().copied().chain(own).collect();
    let rules = Rules { minimum_stake: network.minimum_stake, declared };
    app.verifier.set_rules(verify_rules(network));
    for change in app.registry.apply(metagraph, &rules) {
        announce(app, &change);
    }
    if let Some(group) = group {
        // This member is alive, without a message from a peer.
        if let Some(change) = app.registry.heard_from(&app.hotkey, None) {
            announce(app, &change);
        }
        let of_group = metagraph.neurons.iter().filter(|neuron| members.contains(&neuron.hotkey));
        group.observe_stakes(StakeObservation {
            block: metagraph.block,
            tempo: metagraph.tempo,
            tiers: network.tiers.clone(),
            stakes: of_group.map(|neuron| (neuron.hotkey, neuron.total_stake)).collect(),
        });
    }
}

/// What the rights in the store follow from.
pub(crate) fn access(metagraph: Option<&Metagraph>, network: &NetworkConfig) -> Observation {
    let neuron = |neuron: &Neuron| ObservedNeuron {
        hotkey: neuron.hotkey,
        uid: neuron.uid,
        stake: neuron.total_stake,
        validator_permit: neuron.validator_permit,
    };
    Observation {
        block: metagraph.map_or(0, |metagraph| metagraph.block),
        neurons: metagraph.map_or_else(Vec::new, |metagraph| metagraph.neurons.iter().map(neuron).collect()),
        members: network.group.iter().flat_map(|group| &group.members).map(|member| member.hotkey).collect(),
        minimum_stake: network.minimum_stake,
        access: network.store.clone(),
        ..Observation::default()
    }
}

/// Records that an authenticated message of a hotkey arrived. It shows that the hotkey is alive for `alive_for`.
pub(crate) fn heard_from(app: &App, hotkey: &Hotkey, alive_for: Duration) {
    if let Some(change) = app.registry.heard_from(hotkey, Some(Instant::now() + alive_for)) {
        announce(app, &change);
    }
}

/// Marks the hotkeys as inactive that sent no message in time.
pub(crate) fn mark_silent(app: &App) {
    for change in app.registry.mark_silent(Instant::now()) {
        announce(app, &change);
    }
}

/// Passes a change of the registry to the metrics and the log.
pub(crate) fn announce(app: &App, change: &Change) {
    let Some(event) = change.event() else { return };
    app.metrics.registry_event(event);
    let Some(entry) = change.after.as_ref().or(change.before.as_ref()) else { return };
    let (event, hotkey, uid, block) = (event.name(), entry.hotkey, entry.uid, entry.block);
    match entry.kind {
        NodeKind::Validator => {
            info!(event, %hotkey, %uid, stake = %entry.stake, reason = entry.reason.name(), block, "registry changed");
        }
        // A subnet has hundreds of miners, so their changes are logged at `debug` only.
        NodeKind::Miner => debug!(event, %hotkey, %uid, reason = entry.reason.name(), block, "registry changed"),
    }
}

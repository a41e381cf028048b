//! Passes each metagraph to the registry and the verifier, and to the group, which uses it for elections and store
//! permissions.

use std::collections::BTreeSet;
use std::sync::Arc;

use sidecar_consensus::{ConsensusManager, StakeObservation};
use sidecar_peer::Rules;
use sidecar_store::access::{Observation, ObservedNeuron, built_in_limits};
use sidecar_util::access::{Grantee, LimitRule, StoreAccess, StoreRole};
use sidecar_util::config::NetworkConfig;
use sidecar_util::http::NodeKind;
use sidecar_util::{Metagraph, Neuron};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::group::GroupMember;
use crate::subnet::{Subnet, verify_rules};

/// Processes every metagraph until `stop`.
pub(crate) async fn run(subnet: Arc<Subnet>, mut groups: watch::Receiver<GroupMember>, stop: CancellationToken) {
    let (mut chain, mut networks) = (subnet.chain.watch(), subnet.network.clone());
    let mut block_hash = None;
    loop {
        let view = chain.borrow_and_update().clone();
        let network = networks.borrow_and_update().clone();
        let group = groups.borrow_and_update().clone();
        if let Some(group) = group.running() {
            group.observe_access(access(view.roles().map(AsRef::as_ref), &network));
            // Keep the metagraph current while the store has keys, because permissions on them can change with every
            // block.
            if group.status().keys > 0 {
                subnet.chain.mark_used();
            }
        }
        if let Some(metagraph) = view.roles() {
            take_in(&subnet, metagraph, &network, group.running());
            if block_hash.replace(metagraph.block_hash) != Some(metagraph.block_hash)
                && let Some(time) = view.refresh_time
            {
                subnet.metrics.chain_refresh(time);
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
fn take_in(subnet: &Subnet, metagraph: &Arc<Metagraph>, network: &NetworkConfig, group: Option<&ConsensusManager>) {
    let members = network.group.iter().flat_map(|group| &group.members);
    let members: BTreeSet<_> = members.map(|member| member.hotkey).collect();
    let own = (subnet.kind == NodeKind::Validator).then_some(subnet.hotkey);
    let declared = members.iter().copied().chain(own).collect();
    let rules = Rules { minimum_stake: network.minimum_stake, declared };
    subnet.verifier.set_rules(verify_rules(network));
    for change in subnet.registry.apply(metagraph, &rules) {
        subnet.announce(&change);
    }
    if let Some(group) = group {
        // Mark this sidecar as alive, because it receives no peer messages from itself.
        if let Some(change) = subnet.registry.heard_from(&subnet.hotkey, None) {
            subnet.announce(&change);
        }
        let inactive = metagraph.neurons.iter().filter(|neuron| !neuron.active || !neuron.validator_permit);
        // Report the stakes of all neurons, because the group's charter can list members that the network file does
        // not.
        group.observe_stakes(StakeObservation {
            block: metagraph.block,
            tempo: metagraph.tempo,
            tiers: network.tiers.clone(),
            stakes: metagraph.neurons.iter().map(|neuron| (neuron.hotkey, neuron.total_stake)).collect(),
            inactive: inactive.map(|neuron| neuron.hotkey).collect(),
        });
    }
}

/// Returns the data from which store permissions are derived.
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
        access: with_room_for_checkpoints(network),
        ..Observation::default()
    }
}

/// Adds half of the store's size to the quota of each hotkey with replicas, because such a hotkey stores two
/// checkpoints while one replaces the other.
fn with_room_for_checkpoints(network: &NetworkConfig) -> StoreAccess {
    let mut access = network.store.clone();
    let rules = access.limits.iter().cloned().chain(built_in_limits());
    let quota = rules.filter(|rule| rule.to == Grantee::Role(StoreRole::Validator)).find_map(|rule| rule.kibibytes);
    let kibibytes = quota.map(|quota| quota.saturating_add(access.size_bytes() / 2 / 1024));
    let replicas = network.group.iter().flat_map(|group| &group.members).filter(|member| member.replica > 0);
    let hotkeys = replicas.map(|member| member.hotkey).filter(|hotkey| !access.owners.contains(hotkey));
    for hotkey in hotkeys.collect::<BTreeSet<_>>() {
        // The first matching rule applies, so a quota that the user has set for this hotkey takes precedence.
        let to = Grantee::Caller(hotkey.to_string());
        access.limits.push(LimitRule { to, keys: None, kibibytes, requests_per_second: None });
    }
    access
}

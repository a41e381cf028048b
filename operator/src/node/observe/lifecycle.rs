//! What the lifecycle needs besides the pod: the history, the download, the answer of a miner's axon, and the results of other nodes.

use std::net::SocketAddr;
use std::sync::Arc;

use crds::v1alpha1::{AxonExposure, Proof};

use super::{Observed, neuron, pod_ip};
use crate::clock;
use crate::context::Context;
use crate::lifecycle::{required_proof, stored};
use crate::model::node::{Kind, NodeObject};
use crate::model::pod_health;
use crate::model::replicas::base_name;
use crate::resources::record::Record;
use crate::resources::{claim, download};

pub(super) fn complete(ctx: &Context, node: &NodeObject, mut observed: Observed) -> Observed {
    let get = |record: Record| {
        let stored = ctx.caches.config_maps.get(&node.key.namespace, &record.name(&node.key))??;
        // The records of an earlier node with the same name say nothing.
        stored.owner.is_none_or(|uid| uid == node.uid).then_some(stored.data)
    };
    let stored = stored::read(get, clock::now());
    (observed.history, observed.history_state) = (stored.history, stored.state);
    observed.history.retain_pods(|pod| claim::mounted(pod).map(base_name) == Some(&observed.claim_name));
    observed.download =
        ctx.caches.pods.get(&node.key.namespace, &download::name(&node.key)).map(|pod| Box::new(pod.read()));
    observed.refusal = ctx.dry_runs.last_refusal(&node.key);

    if let Some(address) = unproven_axon(node, &observed) {
        let (triggers, key) = (Arc::clone(&ctx.triggers), node.key.clone());
        observed.axon_answers = ctx.ports.answers(address, move || triggers.node(&key));
    }
    if observed.pod.is_none() && observed.history.working.is_some() {
        let required = required_proof(node, &observed.chain, neuron(node, &observed), &observed.history);
        observed.cleared_changes = Some(ctx.disruptions.cleared_changes(&node.key, required, clock::now()));
    }
    observed
}

/// The port of the program itself: an axon gate accepts connections without it.
fn unproven_axon(node: &NodeObject, observed: &Observed) -> Option<SocketAddr> {
    let has_axon = node.key.kind == Kind::Miner && node.spec.axon.exposure != AxonExposure::None;
    let pod = observed.pod.as_ref().filter(|pod| has_axon && pod_health::is_ready(pod))?;
    let is_proven =
        observed.history.working.as_ref().is_some_and(|record| record.proof == Proof::Axon && record.is_of(pod));
    if is_proven && !observed.history.is_rolling_back() {
        return None;
    }
    let port = node.spec.axon.program_port().try_into().ok()?;
    Some(SocketAddr::new(pod_ip(pod)?, port))
}

//! What the trial of a pod needs besides the pod: the answer of a miner's axon, and the results of other nodes.

use std::net::SocketAddr;
use std::sync::Arc;

use crds::v1alpha1::{AxonExposure, Proof};

use super::{Observed, pod_ip};
use crate::clock;
use crate::context::Context;
use crate::model::node::{Kind, NodeObject};
use crate::model::pod_health;
use crate::node::watchdog;

pub(super) fn complete(ctx: &Context, node: &NodeObject, mut observed: Observed) -> Observed {
    if let Some(address) = unproven_axon(node, &observed) {
        let (triggers, key) = (Arc::clone(&ctx.triggers), node.key.clone());
        observed.axon_answers = ctx.ports.answers(address, move || triggers.node(&key));
    }
    if observed.pod.is_none() && observed.last_good.is_some() {
        let required = watchdog::required_proof(node, &observed);
        observed.cleared_changes = Some(ctx.disruptions.cleared_changes(&node.key, required, clock::now()));
    }
    observed
}

/// The port of the program itself: an axon gate accepts connections without it.
fn unproven_axon(node: &NodeObject, observed: &Observed) -> Option<SocketAddr> {
    let has_axon = node.key.kind == Kind::Miner && node.spec.axon.exposure != AxonExposure::None;
    let pod = observed.pod.as_ref().filter(|pod| has_axon && pod_health::is_ready(pod))?;
    let is_proven = observed.last_good.as_ref().is_some_and(|record| record.proof == Proof::Axon && record.is_of(pod));
    let port = node.spec.axon.program_port().try_into().ok().filter(|_| !is_proven)?;
    Some(SocketAddr::new(pod_ip(pod)?, port))
}

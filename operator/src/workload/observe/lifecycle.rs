//! What the lifecycle needs besides the pod: the history, the download, and the results of other nodes.

use super::{Observed, neuron};
use crate::clock;
use crate::context::Context;
use crate::lifecycle::{required_proof, stored};
use crate::model::replicas::base_name;
use crate::model::workload::Workload;
use crate::resources::record::Record;
use crate::resources::{claim, download};

pub(super) fn complete(ctx: &Context, workload: &Workload, mut observed: Observed) -> Observed {
    let get = |record: Record| {
        let stored = ctx.caches.config_maps.get(&workload.key.namespace, &record.name(&workload.key))??;
        // The records of an earlier node with the same name say nothing.
        stored.owner.is_none_or(|uid| uid == workload.uid).then_some(stored.data)
    };
    let stored = stored::read(get);
    (observed.history, observed.history_state) = (stored.history, stored.state);
    observed.history.retain_pods(|pod| claim::mounted(pod).map(base_name) == Some(&observed.claim_name));
    observed.download =
        ctx.caches.pods.get(&workload.key.namespace, &download::name(&workload.key)).map(|pod| Box::new(pod.read()));
    observed.refusal = ctx.dry_runs.last_refusal(&workload.key);

    if observed.pod.is_none() && observed.history.working.is_some() {
        let required = required_proof(workload, &observed.chain, neuron(workload, &observed), &observed.history);
        observed.cleared_changes = Some(ctx.disruptions.cleared_changes(&workload.key, required, clock::now()));
    }
    observed
}

//! Observes what the lifecycle needs besides the pod: the history, the download pod, and the shared changes that other
//! workloads have cleared.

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
        // Ignore records that belong to an earlier workload with the same name.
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

//! Observes what the lifecycle needs besides the pod: the history of revisions, the pod that downloads the next images,
//! and the shared changes (Network settings and sidecar images) that the next pod may include.

use super::{Observed, neuron};
use crate::clock;
use crate::context::Context;
use crate::lifecycle::{required_proof, stored};
use crate::model::replicas::base_name;
use crate::model::workload::Workload;
use crate::resources::record::Record;
use crate::resources::{claim, download};

/// Adds the lifecycle's inputs to `observed`.
///
/// 1. Reads the history from its `ConfigMap`s, without the pods that used another hotkey's volume.
/// 2. Finds the download pod, and the rejection from the last dry run of the next pod.
/// 3. If a workload that has worked before has no pod, finds the shared changes that its next pod may include.
pub(super) fn complete(ctx: &Context, workload: &Workload, mut observed: Observed) -> Observed {
    let stored = history(ctx, workload, &observed.claim_name);
    observed.history = stored.history;
    observed.unreadable_history = stored.unreadable;

    observed.download =
        ctx.caches.pods.get(&workload.key.namespace, &download::name(&workload.key)).map(|pod| Box::new(pod.read()));
    observed.refusal = ctx.dry_runs.last_refusal(&workload.key);

    if observed.pod.is_none() && observed.history.working.is_some() {
        let required = required_proof(workload, &observed.chain, neuron(workload, &observed), &observed.history);
        observed.cleared_changes = Some(ctx.disruptions.cleared_changes(&workload.key, required, clock::now()));
    }
    observed
}

/// Reads the history, with only those pods that used the volume `claim_name`.
pub(super) fn history(ctx: &Context, workload: &Workload, claim_name: &str) -> stored::Stored {
    let read_record = |record: Record| {
        let stored = ctx.caches.config_maps.get(&workload.key.namespace, &record.name(&workload.key))??;
        // Ignore ConfigMaps that belong to an earlier workload with the same name.
        if stored.owner.is_some_and(|uid| uid != workload.uid) {
            return None;
        }
        Some(stored.data)
    };
    let mut stored = stored::read(read_record);
    stored.history.retain_pods(|pod| claim::mounted(pod).map(base_name) == Some(claim_name));
    stored
}

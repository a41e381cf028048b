//! Observes what the lifecycle needs besides the pod: the history of revisions, the pod that downloads the next images,
//! and the shared changes (Network settings and sidecar images) that the next pod may include.

use crds::v1alpha1::Network;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use sidecar_util::{Hotkey, NetUid};

use super::{Observed, neuron, records};
use crate::clock;
use crate::context::Context;
use crate::error::Error;
use crate::lifecycle::{required_proof, stored};
use crate::model::genesis::genesis;
use crate::model::labels;
use crate::model::replicas::base_name;
use crate::model::workload::Workload;
use crate::resources::record::Record;
use crate::resources::{claim, download, lease, placeholder};

/// Adds the lifecycle's inputs to `observed`.
///
/// 1. Reads the history from its `ConfigMap`s, without the pods that used another hotkey.
/// 2. Finds the download pod, and the rejection from the last dry run of the next pod.
/// 3. If a workload that has worked before has no pod, finds the shared changes that its next pod may include.
pub(super) async fn complete(ctx: &Context, workload: &Workload, observed: &mut Observed) -> Result<(), Error> {
    let mut stored = history(ctx, workload, &observed.claim_name).await?;
    if let (Some(network), Some(Ok(hotkey))) = (&observed.network, &observed.hotkey) {
        stored.history.retain_pods(|pod| !has_other_lease(pod, network, hotkey));
    }
    observed.history = stored.history;
    observed.unreadable_history = stored.unreadable;

    observed.download =
        ctx.caches.pods.get(&workload.key.namespace, &download::name(&workload.key)).map(|pod| Box::new(pod.read()));
    observed.refusal = ctx.dry_runs.last_refusal(&workload.key);

    if observed.pod.as_ref().is_none_or(placeholder::is_placeholder) && observed.history.working.is_some() {
        let required = required_proof(workload, &observed.chain, neuron(workload, observed), &observed.history);
        observed.cleared_changes = Some(ctx.disruptions.cleared_changes(&workload.key, required, clock::now()));
    }
    Ok(())
}

/// Reads the history, with only those pods that used the volume `claim_name`.
pub(super) async fn history(ctx: &Context, workload: &Workload, claim_name: &str) -> Result<stored::Stored, Error> {
    let mut found = Vec::new();
    for record in Record::ALL {
        found.extend(records::find(ctx, workload, record.name(&workload.key)).await?);
    }
    let read_record = |record: Record| {
        let found = found.iter().find(|found| !found.is_stale && found.name == record.name(&workload.key))?;
        Some(found.stored.data.clone())
    };
    let mut stored = stored::read(read_record);
    stored.history.retain_pods(|pod| claim::mounted(pod).map(base_name) == Some(claim_name));
    Ok(stored)
}

/// Returns whether a stored pod signed with another hotkey, or on another subnet. Its volume does not always show this:
/// once the sidecar's PVC is deleted, the next hotkey gets a PVC with the same name.
fn has_other_lease(pod: &Pod, network: &Network, hotkey: &Hotkey) -> bool {
    let Some(genesis) = genesis(network) else { return false };
    let Some(name) = pod.annotations().get(labels::LEASE) else { return false };
    [Some(NetUid(network.spec.netuid)), None].iter().all(|netuid| *name != lease::name(genesis, *netuid, hotkey))
}

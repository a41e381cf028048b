//! Finds the `ConfigMap`s that outlive a workload together with its volumes, and reads its holds from one of them.

use crds::v1alpha1::first_start::gate;
use crds::v1alpha1::hold::{self, HoldReason, Holds};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource as _, ResourceExt as _};
use tokio::time::Instant;

use super::{Observed, get, volumes};
use crate::clock;
use crate::cluster::caches::StoredRecord;
use crate::context::Context;
use crate::error::Error;
use crate::model::labels;
use crate::model::workload::Workload;
use crate::resources::claim;
use crate::resources::pod::config_map_names;
use crate::resources::record::{self, Record};
use crate::workload::hold::{HoldState, is_requested};

/// The `ConfigMap`s that must last as long as the workload's volumes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Records {
    /// The PVCs that own the records, besides the workload.
    pub(crate) volumes: Vec<OwnerReference>,
    pub(crate) holds: Option<Found>,
    pub(crate) history: Option<Found>,
    /// The operator's `ConfigMap`s without which a pod in the history could not start again.
    pub(crate) of_stored_pods: Vec<Found>,
    /// The answer to a shell's hold, which only lasts as long as that hold.
    pub(crate) next_pod: Option<Found>,
}

#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub(crate) name: String,
    pub(crate) stored: StoredRecord,
    /// Whether all of its owners are gone, so that it describes an earlier workload and other volumes.
    pub(crate) is_stale: bool,
}

impl Records {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Found> {
        self.holds.iter().chain(&self.history).chain(&self.of_stored_pods)
    }

    /// Returns the owners that each record should have.
    pub(crate) fn owners(&self, workload: &Workload) -> Vec<OwnerReference> {
        [&workload.owner].into_iter().chain(&self.volumes).cloned().collect()
    }
}

/// Adds the records and the holds to `observed`, which must already contain the history.
pub(super) async fn complete(ctx: &Context, workload: &Workload, observed: &mut Observed) -> Result<(), Error> {
    observed.records = Records {
        volumes: volumes_of_records(ctx, workload, observed),
        holds: find(ctx, workload, hold::config_map(&workload.key.object_name())).await?,
        history: find(ctx, workload, Record::LastGood.name(&workload.key)).await?,
        of_stored_pods: of_stored_pods(ctx, workload, observed),
        next_pod: find(ctx, workload, hold::shell_config_map(&workload.key.object_name())).await?,
    };
    observed.holds = holds(ctx, workload, observed).await?;
    observed.holds.expires_in = ctx.renewals.expires_in(&workload.key, &observed.holds.holds, Instant::now());
    Ok(())
}

/// Returns a cached record. One without owners is valid, because the plugin can create it before the workload.
pub(super) async fn find(ctx: &Context, workload: &Workload, name: String) -> Result<Option<Found>, Error> {
    let Some(stored) = ctx.caches.config_maps.get(&workload.key.namespace, &name).flatten() else { return Ok(None) };
    let is_stale = !is_own(workload, &stored.owners) && !has_live_volume(ctx, workload, &stored.owners).await?;
    Ok(Some(Found { name, stored, is_stale }))
}

fn is_own(workload: &Workload, owners: &[OwnerReference]) -> bool {
    owners.is_empty() || owners.iter().any(|owner| owner.uid == workload.uid)
}

/// Returns whether one of the owners is a PVC that still exists. This asks the API server, because a stale record is
/// deleted.
async fn has_live_volume(ctx: &Context, workload: &Workload, owners: &[OwnerReference]) -> Result<bool, Error> {
    for owner in owners.iter().filter(|owner| owner.kind == PersistentVolumeClaim::kind(&())) {
        let claim: Option<PersistentVolumeClaim> = get(ctx, &workload.key.namespace, &owner.name).await?;
        if claim.as_ref().and_then(as_owner).is_some_and(|live| live.uid == owner.uid) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns a reference to a PVC, unless it is being deleted.
fn as_owner(claim: &PersistentVolumeClaim) -> Option<OwnerReference> {
    if claim.metadata.deletion_timestamp.is_some() {
        return None;
    }
    claim.owner_ref(&())
}

/// Returns the PVCs that contain the data which the records describe: those of `spec.state`, or else the one for
/// imported volumes, or else those of the sidecar.
fn volumes_of_records(ctx: &Context, workload: &Workload, observed: &Observed) -> Vec<OwnerReference> {
    let key = &workload.key;
    let of_state = volumes::claims_named(ctx, workload, &claim::program_name(key));
    let mut owners: Vec<OwnerReference> = of_state.iter().filter_map(as_owner).collect();
    // Even if they are gone: the records must not say that the data has arrived on a volume that is created later.
    if workload.spec.state.is_some() {
        return owners;
    }
    if owners.is_empty() {
        owners.extend(observed.imported_claim.as_ref().and_then(as_owner));
    }
    if owners.is_empty() {
        // The prefix matches the PVCs of every hotkey, but also those of workloads with longer names.
        for claim in ctx.caches.claims.with_prefix(&key.namespace, &key.claim_name()) {
            let claim = claim.read();
            if claim.labels().get(labels::WORKLOAD) == Some(&key.name) {
                owners.extend(as_owner(&claim));
            }
        }
    }
    owners
}

/// Returns the installers and variables of the pods in the history. The operator could not build them again after an
/// edit or its own upgrade.
fn of_stored_pods(ctx: &Context, workload: &Workload, observed: &Observed) -> Vec<Found> {
    let pods = observed.history.working.iter().chain(&observed.history.previous);
    let mut names: Vec<&str> =
        pods.filter_map(|working| working.pod.spec.as_ref()).flat_map(config_map_names).collect();
    names.retain(|name| name.starts_with(&workload.key.object_name()) && record::is_for_pods(name));
    names.sort_unstable();
    names.dedup();
    let find = |name: &str| {
        let stored = ctx.caches.config_maps.get(&workload.key.namespace, name)??;
        Some(Found { name: name.to_owned(), stored, is_stale: false })
    };
    names.into_iter().filter_map(find).collect()
}

async fn holds(ctx: &Context, workload: &Workload, observed: &Observed) -> Result<HoldState, Error> {
    let mut stored = None;
    if let Some(found) = &observed.records.holds
        && !found.is_stale
    {
        match Holds::read(&found.stored.data) {
            Ok(record) => stored = Some(record),
            Err(error) => {
                let message = format!(
                    "the operator starts no pod, because it cannot read the holds in the ConfigMap {}: {error}. \
                     Deleting that ConfigMap ends all holds",
                    found.name
                );
                return Ok(HoldState { unreadable: Some(message), ..HoldState::default() });
            }
        }
    }

    let is_decided =
        stored.as_ref().is_some_and(|record| record.has_arrived || record.get(HoldReason::WaitingForData).is_some());
    let has_gate = !is_decided && is_requested(workload) && has_gate(ctx, workload).await?;
    Ok(HoldState::of(workload, observed, stored.as_ref(), has_gate, clock::now()))
}

/// Returns whether this workload's gate exists. One that a user has created lacks the labels that the watch selects.
async fn has_gate(ctx: &Context, workload: &Workload) -> Result<bool, Error> {
    let found: Option<ConfigMap> = get(ctx, &workload.key.namespace, &gate(&workload.key.object_name())).await?;
    Ok(found.is_some_and(|gate| is_own(workload, gate.owner_references())))
}

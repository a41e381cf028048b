//! Finds the PVCs of a hotkey. Each hotkey has its own volume, so a workload that changes its hotkey gets a new PVC.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::{Api, ResourceExt as _};
use sidecar_util::Hotkey;

use crate::context::Context;
use crate::error::{ApiContext as _, Error};
use crate::model::labels;
use crate::model::replicas::base_name;
use crate::model::workload::Workload;
use crate::resources::claim;

/// Returns the PVCs with this base name, across all replicas and generations.
pub(super) fn claims_named(ctx: &Context, workload: &Workload, base: &str) -> Vec<PersistentVolumeClaim> {
    let claims = &ctx.caches.claims;
    let namespace = &workload.key.namespace;
    let all = claims.get(namespace, base).into_iter().chain(claims.with_prefix(namespace, &format!("{base}.")));
    all.map(|claim| claim.read()).collect()
}

/// Returns the base name of the workload's PVCs for a hotkey, and one of those PVCs if any exists.
///
/// The workload's first hotkey uses the plain name. Each later hotkey has a name of its own.
pub(super) fn claim_of(ctx: &Context, workload: &Workload, hotkey: &Hotkey) -> (String, Option<PersistentVolumeClaim>) {
    let any_claim = |name: &str| claims_named(ctx, workload, name).into_iter().next();

    let later_name = claim::later_name(&workload.key, hotkey);
    if let Some(claim) = any_claim(&later_name) {
        return (later_name, Some(claim));
    }

    let first_name = workload.key.claim_name();
    let Some(first_claim) = any_claim(&first_name) else { return (first_name, None) };
    let first_hotkey = claim::hotkey(&first_claim).or_else(|| workload.recorded_hotkey());
    if first_hotkey.is_some_and(|first_hotkey| first_hotkey != *hotkey) {
        return (later_name, None);
    }
    (first_name, Some(first_claim))
}

/// Returns the name and hotkey of the previous hotkey's PVC if it lacks the hotkey label.
///
/// If a stored PVC lacks that label, only the status records its hotkey.
pub(super) fn unlabelled_claim(
    ctx: &Context,
    workload: &Workload,
    wanted: Option<&Hotkey>,
) -> Option<(String, Hotkey)> {
    let recorded = workload.recorded_hotkey()?;
    if wanted == Some(&recorded) {
        return None;
    }

    let (name, claim) = claim_of(ctx, workload, &recorded);
    if claim?.labels().contains_key(labels::HOTKEY) {
        return None;
    }
    Some((name, recorded))
}

/// The base name of the PVCs for the hotkey in the spec. If the running pod uses a different hotkey, this also contains
/// that pod's PVC and hotkey.
pub(super) struct Volume {
    pub(super) claim_name: String,
    pub(super) old_claim: Option<PersistentVolumeClaim>,
    pub(super) old_hotkey: Option<Hotkey>,
}

/// Finds the PVCs of the `wanted` hotkey, and checks whether the running pod still mounts those of another hotkey.
pub(super) fn volume(ctx: &Context, workload: &Workload, wanted: Option<&Hotkey>, pod: Option<&Pod>) -> Volume {
    let claim_name = match wanted {
        Some(hotkey) => claim_of(ctx, workload, hotkey).0,
        None => workload.key.claim_name(),
    };
    let mounted = match pod.and_then(claim::mounted) {
        Some(mounted) if base_name(mounted) != claim_name => mounted,
        _ => return Volume { claim_name, old_claim: None, old_hotkey: None },
    };

    let old_claim = ctx.caches.claims.get(&workload.key.namespace, mounted).map(|claim| claim.read());
    let old_hotkey = old_claim.as_ref().and_then(claim::hotkey).or_else(|| workload.recorded_hotkey());
    Volume { claim_name, old_claim, old_hotkey }
}

/// Returns the PVC for imported volumes, if the template uses it. A PVC that came from a manifest is not cached until it
/// has the operator's labels.
pub(super) async fn imported_claim(ctx: &Context, workload: &Workload) -> Result<Option<PersistentVolumeClaim>, Error> {
    if !claim::mounts_imported(workload) {
        return Ok(None);
    }
    let namespace = &workload.key.namespace;
    let name = crds::v1alpha1::files::imported_claim(&workload.key.object_name());
    if let Some(cached) = ctx.caches.claims.get(namespace, &name) {
        return Ok(Some(cached.read()));
    }
    let api: Api<PersistentVolumeClaim> = Api::namespaced(ctx.client.clone(), namespace);
    api.get_opt(&name).await.during(|| format!("get PersistentVolumeClaim {namespace}/{name}"))
}

//! The workload finalizer, which ensures that the pod is gone before the hotkey is released.

use std::time::Duration;

use crds::v1alpha1::{HotkeyReservation, StorageRetention};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;
use sidecar_util::{Hotkey, MemberId};

use crate::clock;
use crate::cluster::events::{self, EventMessage};
use crate::cluster::stores::{Guarded, StoredWorkload};
use crate::cluster::writes::{self, ignore_missing};
use crate::context::Context;
use crate::error::{ApiContext as _, Error, chain};
use crate::model::revision::SharedRevision;
use crate::model::workload::{Kind, Workload, WorkloadKey, WorkloadResource};
use crate::model::{kube_node, labels, pod_health};
use crate::resources::pod::config_version_of;
use crate::resources::standby;
use crate::rollout::decide::{Decision, DisruptionReason, PodState};
use crate::rollout::disruptions::Report;
use crate::workload::apply::write_status;
use crate::workload::observe::{is_gone, sidecar_address};
use crate::workload::status;

/// Requeue delay while the pod terminates, in case the watch misses its deletion.
const POD_GONE_RECHECK: Duration = Duration::from_secs(5);
/// How often to look for reservations whose workloads no longer exist.
const ABANDONED_INTERVAL: Duration = Duration::from_mins(10);
/// Requeue delay while a deleted validator's pod must keep running, because the Raft group still needs its vote.
const LEAVE_RECHECK: Duration = Duration::from_secs(2);

/// Adds the finalizer, which blocks the workload's deletion until [`finalize`] has finished.
pub(crate) async fn add_finalizer<N: StoredWorkload>(ctx: &Context, workload: &Workload) -> Result<(), Error> {
    let api: Api<N> = Api::namespaced(ctx.client.clone(), &workload.key.namespace);
    let patch = json!({
        "apiVersion": N::api_version(&()),
        "kind": N::kind(&()),
        // The UID ensures that the patch cannot match a later object with the same name.
        "metadata": { "uid": workload.uid, "finalizers": [labels::FINALIZER] },
    });
    // Use a separate field manager, so that the operator's other server-side applies do not remove the finalizer.
    let params = writes::params(&format!("{}-finalizer", labels::FIELD_MANAGER));
    let response = api.patch(&workload.key.name, &params, &Patch::Apply(&patch)).await;
    // "Not found" is deliberately an error here, so that no pod is created for a deleted workload.
    response
        .map(|workload| N::watched(&ctx.stores).put(workload))
        .during(|| format!("add the finalizer of {}", workload.key))
}

/// Cleans up after a deleted workload. Returns a requeue delay while there is more to do.
///
/// 1. Delete the pod, and wait until it is gone.
/// 2. Forget what the operator holds in memory about the workload.
/// 3. If `storage.retention` is `Retain`, detach the PVCs from the workload, so that they are not deleted with it.
/// 4. Release the hotkey.
/// 5. Remove the finalizer.
///
/// Only the metadata is required, because a workload whose spec cannot be parsed must still be deletable.
#[tracing::instrument(skip_all, fields(node = workload.name_any()))]
pub(crate) async fn finalize<N: StoredWorkload>(
    ctx: &Context,
    workload: &Guarded<N>,
) -> Result<Option<Duration>, Error> {
    let Some(position) = workload.finalizers().iter().position(|finalizer| finalizer == labels::FINALIZER) else {
        return Ok(None);
    };
    if let Ok(workload) = &workload.0 {
        // The Network's status aggregates the statuses of its workloads.
        ctx.triggers.network(workload.network());
    }

    let key =
        WorkloadKey { kind: N::KIND, namespace: workload.namespace().unwrap_or_default(), name: workload.name_any() };
    let pods: Api<Pod> = Api::namespaced(ctx.client.clone(), &key.namespace);
    let name = key.object_name();
    if let Some(pod) = pods.get_opt(&name).await.during(|| format!("get Pod {}/{name}", key.namespace))? {
        return stop_pod(ctx, workload, &key, &pod).await.map(Some);
    }

    ctx.sidecars.locate(&key, None);
    ctx.disruptions.forget(&key);
    ctx.dry_runs.forget(&key);
    ctx.hotkeys.forget(&key);
    ctx.leases.forget(&key);
    ctx.ended_pods.forget(&key);
    ctx.renewals.forget(&key);

    if let Ok(workload) = &workload.0
        && workload.workload_spec().storage.retention == StorageRetention::Retain
    {
        keep_claims(ctx, &key).await?;
    }
    release(ctx, &key, &workload.uid().unwrap_or_default()).await?;
    remove_finalizer(ctx, workload, position).await?;
    tracing::info!("hotkey released, node deleted");
    Ok(None)
}

/// Deletes the pod once the group no longer needs it, and returns the requeue delay.
async fn stop_pod<N: StoredWorkload>(
    ctx: &Context,
    workload: &Guarded<N>,
    key: &WorkloadKey,
    pod: &Pod,
) -> Result<Duration, Error> {
    const TERMINATING: &str = "the pod is terminating";
    if pod.metadata.deletion_timestamp.is_some() {
        report_progress(ctx, workload, TERMINATING).await?;
        return Ok(POD_GONE_RECHECK);
    }

    ctx.sidecars.locate(key, sidecar_address(pod));
    if let Ok(workload) = &workload.0
        && let Some(Ok(version)) = ctx.config_version(workload.network(), key)
    {
        refresh_config(ctx, key, pod, &version).await?;
    }

    if let Decision::Wait { reason, message } = request_deletion(ctx, key, workload.0.as_ref().ok(), pod) {
        report_progress(ctx, workload, &format!("the pod is still running: {message}")).await?;
        events::publish(&ctx.recorder, &workload.object_ref(&()), &[EventMessage::normal(reason, message)]).await;
        return Ok(LEAVE_RECHECK);
    }

    report_progress(ctx, workload, TERMINATING).await?;
    ctx.writer().delete_pod(pod).await?;
    ctx.sidecars.locate(key, None);
    Ok(POD_GONE_RECHECK)
}

/// Annotates the standbys and the active pod with the new config version, so that the kubelet refreshes the Network's
/// config file. The sidecar hands over and leaves the group as soon as it reads that it is no longer a member.
async fn refresh_config(ctx: &Context, key: &WorkloadKey, active: &Pod, version: &str) -> Result<(), Error> {
    if key.kind == Kind::Validator {
        for number in 0..=MemberId::REPLICA_MAX {
            let pod = ctx.caches.pods.get(&key.namespace, &standby::name(key, number)).map(|pod| pod.read());
            if let Some(pod) = &pod {
                set_config_version(ctx, key, pod, version).await?;
            }
        }
    }
    set_config_version(ctx, key, active, version).await
}

/// Annotates a pod with the version of the Network's config file, unless it already has that version.
async fn set_config_version(ctx: &Context, key: &WorkloadKey, pod: &Pod, version: &str) -> Result<(), Error> {
    if config_version_of(pod) == Some(version) {
        return Ok(());
    }
    let patch = json!({ "metadata": { "annotations": { labels::CONFIG_VERSION: version } } });
    ctx.writer().patch_pod_named(&key.namespace, &pod.name_any(), &patch).await
}

/// Reports the progress of the deletion in the workload's status.
async fn report_progress<N: StoredWorkload>(ctx: &Context, workload: &Guarded<N>, progress: &str) -> Result<(), Error> {
    let Ok(workload) = &workload.0 else { return Ok(()) };
    let workload = workload.to_object();
    let status = status::deleting(&workload, progress, clock::now());
    if status == workload.status { Ok(()) } else { write_status::<N>(ctx, &workload, &status).await }
}

/// Asks the rollout for permission to delete the pod. The group may need the validator until another one has taken over
/// its vote.
fn request_deletion<N: WorkloadResource>(
    ctx: &Context,
    key: &WorkloadKey,
    workload: Option<&N>,
    pod: &Pod,
) -> Decision {
    let now = clock::now();
    let is_ready = pod_health::is_ready(pod);
    let report = Report {
        network: workload.map_or_default(WorkloadResource::network).to_owned(),
        hotkey: workload.and_then(recorded_hotkey),
        pod: if is_ready { PodState::Ready } else { PodState::Down },
        ready_since: if is_ready { pod_health::since(pod) } else { None },
        is_idle: false,
        cordoned: kube_node::name_of(pod).is_some_and(|name| ctx.caches.kube_node(name).is_cordoned),
        standbys: Vec::new(),
    };
    ctx.disruptions.report(key, report, now);
    ctx.rollout().request(key, DisruptionReason::Delete, SharedRevision::default(), now)
}

/// Returns the hotkey in the workload's status.
fn recorded_hotkey<N: WorkloadResource>(workload: &N) -> Option<Hotkey> {
    workload.workload_status()?.hotkey.as_ref()?.parse().ok()
}

/// Removes the owner references from all of the workload's PVCs, so that they are not garbage collected.
///
/// This includes the PVCs of earlier hotkeys, which the workload still owns if `storage.retention` was different at the
/// time.
async fn keep_claims(ctx: &Context, key: &WorkloadKey) -> Result<(), Error> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(ctx.client.clone(), &key.namespace);
    let claims = api.list(&ListParams::default().labels(&selector(key))).await;
    let claims = claims.during(|| format!("list the volumes of {key}"))?;
    for claim in claims.iter().filter(|claim| !claim.owner_references().is_empty()) {
        let patch = Patch::Merge(json!({ "metadata": { "ownerReferences": null } }));
        let kept = api.patch(&claim.name_any(), &PatchParams::default(), &patch).await;
        ignore_missing(kept).during(|| format!("keep the claim {}", claim.name_any()))?;
    }
    Ok(())
}

/// Returns the label selector for the objects that were created for a workload.
fn selector(key: &WorkloadKey) -> String {
    format!("{}={},{}={}", labels::KIND, key.kind.as_str(), labels::WORKLOAD, key.name)
}

/// Deletes every reservation that the workload with this UID holds, and leaves those of other workloads alone.
async fn release(ctx: &Context, key: &WorkloadKey, uid: &str) -> Result<(), Error> {
    let api: Api<HotkeyReservation> = Api::all(ctx.client.clone());
    let reservations = match api.list(&ListParams::default().labels(&selector(key))).await {
        // The CRD was deleted first, which also deleted all reservations.
        Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
        other => other.during(|| "list HotkeyReservations".into())?,
    };
    for reservation in reservations.into_iter().filter(|reservation| reservation.spec.holder.uid == uid) {
        ctx.writer().delete_reservation(&reservation.name_any(), reservation.uid()).await?;
    }
    Ok(())
}

/// Periodically releases the hotkeys of workloads that no longer exist.
///
/// A reservation is left behind if a workload is deleted before it has its finalizer, or if someone removes the
/// finalizer by hand.
pub(crate) async fn release_abandoned(ctx: &Context) {
    let mut rounds = tokio::time::interval(ABANDONED_INTERVAL);
    loop {
        rounds.tick().await;
        for held in ctx.caches.reservations.select(|held| !ctx.stores.has_holder(&held.spec.holder)) {
            let released = async {
                if is_gone(ctx, &held.spec.holder).await? {
                    ctx.writer().delete_reservation(&held.name, held.uid).await
                } else {
                    Ok(())
                }
            };
            if let Err(error) = released.await {
                tracing::warn!(
                    reservation = held.name,
                    error = chain(&error),
                    "cannot release the hotkey of a deleted node"
                );
            }
        }
    }
}

/// Removes the finalizer by its index, with a JSON patch.
///
/// Server-side apply would only remove the operator's own fields, but the finalizer of a workload that was restored
/// from a backup belongs to another field manager.
async fn remove_finalizer<N: StoredWorkload>(
    ctx: &Context,
    workload: &Guarded<N>,
    position: usize,
) -> Result<(), Error> {
    let api: Api<N> = Api::namespaced(ctx.client.clone(), &workload.namespace().unwrap_or_default());
    let entry = format!("/metadata/finalizers/{position}");
    let patch = json!([
        { "op": "test", "path": "/metadata/uid", "value": workload.uid() },
        { "op": "test", "path": entry, "value": labels::FINALIZER },
        { "op": "remove", "path": entry },
    ]);
    let patch = Patch::Json::<()>(serde_json::from_value(patch).expect("the operations have their fields"));
    let name = workload.name_any();
    ignore_missing(api.patch_metadata(&name, &PatchParams::default(), &patch).await)
        .during(|| format!("remove the finalizer of {} {name}", N::KIND.name()))
}

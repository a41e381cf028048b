//! Writes the `ConfigMap`s that last as long as a workload's volumes.
//!
//! The plugin writes the holds too, so every request names the resource version that it replaces. After a conflict, the
//! record is read again, and the workload is reconciled from that.

use std::time::Duration;

use crds::v1alpha1::hold::{self, FILES_OF, HoldReason, Holds, PURPOSE, SHELL_PURPOSE};
use crds::v1alpha1::{Miner, Validator};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::{Value, json};

use super::{Outcome, unless_refused};
use crate::cluster::events::EventMessage;
use crate::cluster::stores::StoredWorkload;
use crate::cluster::writes::ignore_missing;
use crate::context::Context;
use crate::error::{ApiContext as _, Error};
use crate::model::workload::{Kind, Workload};
use crate::model::{kube_node, labels};
use crate::resources::owned_meta;
use crate::workload::observe::{Found, Observed};
use crate::workload::plan::RecordStep;

/// Requeue delay while the temporary pods of an expired hold terminate. They are not watched.
const TEMPORARY_PODS_RECHECK: Duration = Duration::from_secs(2);

/// Applies the steps, and returns whether a record has changed, which makes the rest of the plan outdated.
pub(super) async fn apply(
    ctx: &Context,
    workload: &Workload,
    observed: &Observed,
    steps: Vec<RecordStep>,
    outcome: &mut Outcome,
) -> Result<bool, Error> {
    let mut has_changed = false;
    for step in steps {
        let result = match step {
            // These were planned from a record that may have just changed.
            RecordStep::StoreHolds(_) | RecordStep::EndHold(..) if has_changed => continue,
            RecordStep::Delete(found) => delete(ctx, workload, &found).await.map(|()| true),
            RecordStep::SetOwners(found) => {
                let owners = json!({ "metadata": { "ownerReferences": observed.records.owners(workload) } });
                patch(ctx, workload, &found, owners).await.map(|_| true)
            }
            RecordStep::StoreHolds(holds) => store_holds(ctx, workload, observed, &holds).await.map(|()| true),
            RecordStep::EndHold(found, reason) => end_hold(ctx, workload, &found, reason, outcome).await,
            RecordStep::ForgetStop => match workload.key.kind {
                Kind::Validator => forget_stop::<Validator>(ctx, workload).await.map(|()| false),
                Kind::Miner => forget_stop::<Miner>(ctx, workload).await.map(|()| false),
            },
        };
        if unless_refused(result, outcome)? == Some(true) {
            has_changed = true;
        }
    }
    Ok(has_changed)
}

/// Returns whether the API server has other holds than the cache had. The plugin can take a hold just before it creates
/// the workload, and the two watches do not keep that order.
pub(super) async fn have_holds_changed(ctx: &Context, workload: &Workload, observed: &Observed) -> Result<bool, Error> {
    let live = refresh(ctx, workload, &hold::config_map(&workload.key.object_name())).await?;
    Ok(live != observed.records.holds.as_ref().map(|found| found.stored.version.clone()))
}

fn config_maps(ctx: &Context, workload: &Workload) -> Api<ConfigMap> {
    Api::namespaced(ctx.client.clone(), &workload.key.namespace)
}

/// Reads a record from the API server into the cache, and returns its resource version if it exists.
async fn refresh(ctx: &Context, workload: &Workload, name: &str) -> Result<Option<String>, Error> {
    let namespace = &workload.key.namespace;
    let cache = &ctx.caches.config_maps;
    let cached = cache.get(namespace, name).flatten();
    let live = config_maps(ctx, workload).get_opt(name).await.during(|| format!("get ConfigMap {namespace}/{name}"))?;
    let Some(live) = live else {
        if let Some(cached) = cached {
            cache.remove_if(namespace, name, |facts| facts.as_ref() == Some(&cached));
        }
        return Ok(None);
    };
    cache.put(&live);
    Ok(Some(live.metadata.resource_version.unwrap_or_default()))
}

/// Sends a merge patch, and returns whether the record was still as it had been observed.
async fn patch(ctx: &Context, workload: &Workload, found: &Found, mut patch: Value) -> Result<bool, Error> {
    patch["metadata"]["resourceVersion"] = json!(found.stored.version);
    let params = PatchParams { field_manager: Some(labels::FIELD_MANAGER.into()), ..PatchParams::default() };
    let response = config_maps(ctx, workload).patch(&found.name, &params, &Patch::Merge(&patch)).await;
    if let Ok(patched) = &response {
        ctx.caches.config_maps.put(patched);
        return Ok(true);
    }
    ignore_missing(response).during(|| format!("patch ConfigMap {}/{}", workload.key.namespace, found.name))?;
    refresh(ctx, workload, &found.name).await?;
    Ok(false)
}

async fn delete(ctx: &Context, workload: &Workload, found: &Found) -> Result<(), Error> {
    let preconditions = Some(Preconditions { uid: None, resource_version: Some(found.stored.version.clone()) });
    let params = DeleteParams { preconditions, ..DeleteParams::default() };
    let response = config_maps(ctx, workload).delete(&found.name, &params).await;
    ignore_missing(response).during(|| format!("delete ConfigMap {}/{}", workload.key.namespace, found.name))?;
    refresh(ctx, workload, &found.name).await.map(drop)
}

async fn store_holds(ctx: &Context, workload: &Workload, observed: &Observed, holds: &Holds) -> Result<(), Error> {
    if let Some(found) = &observed.records.holds {
        return patch(ctx, workload, found, json!({ "data": holds.to_data() })).await.map(drop);
    }
    let name = hold::config_map(&workload.key.object_name());
    let mut metadata = owned_meta(workload, name.clone());
    metadata.owner_references = Some(observed.records.owners(workload));
    let record = ConfigMap { metadata, data: Some(holds.to_data()), ..ConfigMap::default() };
    let params = PostParams { field_manager: Some(labels::FIELD_MANAGER.into()), ..PostParams::default() };
    match config_maps(ctx, workload).create(&params, &record).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => refresh(ctx, workload, &name).await.map(drop),
        response => {
            let created = response.during(|| format!("create ConfigMap {}/{name}", workload.key.namespace))?;
            ctx.caches.config_maps.put(&created);
            Ok(())
        }
    }
}

/// Ends a hold that has expired, and returns whether the record has changed.
///
/// 1. Read the record again, because a watch that lags would hide the renewals.
/// 2. Delete its temporary pods, and wait until they are gone. A backup that is still reading then fails, instead of
///    saving files that the subnet's code is changing.
/// 3. Remove the hold.
async fn end_hold(
    ctx: &Context,
    workload: &Workload,
    found: &Found,
    reason: HoldReason,
    outcome: &mut Outcome,
) -> Result<bool, Error> {
    if refresh(ctx, workload, &found.name).await?.as_ref() != Some(&found.stored.version) {
        return Ok(true);
    }

    let mut holds = Holds::read(&found.stored.data).expect("the expired hold was read from this data");
    let (command, operator) = if reason == HoldReason::ShellOpen { ("shell", "=") } else { ("backup", "!=") };
    let selector = format!("{FILES_OF}={},{PURPOSE}{operator}{SHELL_PURPOSE}", workload.key.object_name());
    // A restore deletes the other pods itself, and must keep its own.
    if holds.get(HoldReason::Restoring).is_none() && remove_temporary_pods(ctx, workload, &selector).await? {
        outcome.requeue_after = Some(TEMPORARY_PODS_RECHECK);
        return Ok(false);
    }

    holds.remove(reason);
    if patch(ctx, workload, found, json!({ "data": holds.to_data() })).await? {
        let text = format!("the {command} no longer renews its hold, so the hold has ended");
        outcome.messages.push(EventMessage::warning("HoldExpired", text));
    }
    Ok(true)
}

/// Deletes the temporary pods that match a label selector, and returns whether there were any.
async fn remove_temporary_pods(ctx: &Context, workload: &Workload, selector: &str) -> Result<bool, Error> {
    let pods: Api<Pod> = Api::namespaced(ctx.client.clone(), &workload.key.namespace);
    let selector = ListParams::default().labels(selector);
    let temporary = pods.list(&selector).await.during(|| format!("list the temporary pods of {}", workload.key))?;
    for pod in &temporary.items {
        let is_down = kube_node::name_of(pod).is_some_and(|name| ctx.caches.kube_node(name).is_down());
        if is_down || pod.metadata.deletion_timestamp.is_none() {
            ctx.writer().delete_unwatched_pod(pod, if is_down { Some(0) } else { None }).await?;
        }
    }
    Ok(!temporary.items.is_empty())
}

/// Removes the annotation [`labels::STOPPED`], unless `stop` has run again since the workload was read.
async fn forget_stop<N: StoredWorkload>(ctx: &Context, workload: &Workload) -> Result<(), Error> {
    let api: Api<N> = Api::namespaced(ctx.client.clone(), &workload.key.namespace);
    let pointer = format!("/metadata/annotations/{}", labels::STOPPED.replace('/', "~1"));
    let patch = json!([
        { "op": "test", "path": "/metadata/generation", "value": workload.generation },
        { "op": "test", "path": pointer, "value": workload.annotations.get(labels::STOPPED) },
        { "op": "remove", "path": pointer },
    ]);
    let patch = Patch::Json::<()>(serde_json::from_value(patch).expect("the operations have their fields"));
    match api.patch(&workload.key.name, &PatchParams::default(), &patch).await {
        // A test has failed. The change that caused this triggers the next reconcile.
        Err(kube::Error::Api(status)) if status.code == 422 => Ok(()),
        response => {
            let response = response.map(|patched| N::watched(&ctx.stores).put(patched));
            ignore_missing(response).during(|| format!("remove an annotation of {}", workload.key))
        }
    }
}

//! The Network reconciler. It follows the chain and records the identity of the validator group. It writes the status,
//! the sidecars' `network.json` file and the disruption budgets.

mod budget;
mod encryption;
mod endpoints;
mod file;
mod finalizer;
mod group;
mod observe;
mod owners;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::{Network, NetworkGroupStatus, NetworkStatus, conditions as c};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, Patch};
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use sidecar_util::config::NetworkConfig;
use tokio::time::Instant;

use crate::clock;
use crate::cluster::events;
use crate::cluster::stores::Guarded;
use crate::cluster::throttle::RECONCILE_INTERVAL;
use crate::cluster::writes::{self, ignore_missing, refusal};
use crate::context::{Context, NetworkVersion};
use crate::error::{ApiContext as _, Error};
use crate::model::conditions::{Verdict, conditions};
use crate::model::labels;
use crate::model::workload::Kind;
use crate::resources::{config_map, disruption_budget};

/// A Network is reconciled this often even without a trigger.
const RESYNC: Duration = Duration::from_mins(1);
/// Requeue delay while the group has no leader, because the next step depends on how long that has lasted.
const LEADERLESS_RECHECK: Duration = Duration::from_secs(10);
/// Requeue delay while waiting for a new chain endpoint to respond, or for the gateways' TLS key.
const ENDPOINT_RECHECK: Duration = Duration::from_secs(2);

/// Minimum interval between updates of the network file's validator list in namespaces that contain only miners. The
/// delay hardly matters, because the kubelet takes about a minute to update a mounted file anyway.
const SPREAD_INTERVAL: Duration = Duration::from_secs(30);

/// Reconciles one Network and returns the requeue delay.
pub(crate) async fn reconcile(guarded: &Guarded<Network>, ctx: &Context) -> Result<Option<Duration>, Error> {
    let started = Instant::now();
    if let Err(wait) = ctx.reconcile_throttle.begin(&guarded.name_any(), RECONCILE_INTERVAL, started) {
        return Ok(Some(wait));
    }
    ctx.chains.retain(|name| ctx.network(name).is_some());
    let result = match &guarded.0 {
        Ok(network) if ctx.network(&network.name_any()).is_some() => reconcile_network(network, ctx).await.map(Some),
        Ok(_) => Ok(None),
        Err(invalid) => {
            tracing::error!(network = ?invalid.metadata.name, error = %invalid.error, "cannot parse the Network");
            Ok(None)
        }
    };
    ctx.metrics.reconciled("network", started.elapsed(), result.as_ref().err().map(Error::label));
    result
}

/// Drops the state of a deleted Network, and triggers its workloads, which then report that it is missing.
pub(crate) fn forget(name: &str, ctx: &Context) {
    ctx.chains.retain(|known| known != name);
    ctx.versions.lock().remove(name);
    ctx.endpoints.forget(name);
    ctx.trigger_workloads_of(name);
}

#[tracing::instrument(skip_all, fields(network = network.name_any()))]
async fn reconcile_network(network: &Network, ctx: &Context) -> Result<Duration, Error> {
    let workloads = ctx.stores.keys_of(&network.name_any()).len();
    let is_deleted = network.metadata.deletion_timestamp.is_some();
    if is_deleted && workloads == 0 {
        // Delete the copies of the network file, which no longer have an owner reference.
        write_file(ctx, network, None).await?;
        return finalizer::set(ctx, network, false).await.map(|_| RESYNC);
    }
    if ctx.gateways.is_key_unknown() {
        return Ok(ENDPOINT_RECHECK);
    }
    let mut network = finalizer::set(ctx, network, workloads > 0).await?;
    let (endpoints, accepted) = endpoints::accept(ctx, &network).await?;
    network.spec.chain.endpoints = ctx.gateways.secure(&endpoints.urls);
    network.spec.chain.archive_endpoints = ctx.gateways.secure(&network.spec.chain.archive_endpoints);
    let network = &network;
    ctx.chains.follow(network);
    let now = clock::now();
    let observed = observe::observe(network, ctx, now);
    let before = network.status.clone().unwrap_or_default();
    let group = group::next(before.group.as_ref(), &observed.members, &observed.group, now);
    let group = group.map(|group| owners::with_founder(group, network));
    let mut status = status::network_status(network, &observed, group, now);
    status.chain.get_or_insert_default().endpoints_hash = Some(endpoints.hash());
    let tries_endpoints = !accepted.holds();
    let encrypted = encryption::endpoints_encrypted(network, endpoints.is_default, &ctx.gateways);
    let mut verdicts = vec![(c::ENDPOINTS_ACCEPTED, accepted), (c::ENDPOINTS_ENCRYPTED, encrypted)];
    if is_deleted {
        verdicts.push((c::IN_USE, in_use(workloads)));
    }
    status.conditions.extend(conditions(&before.conditions, verdicts, network.metadata.generation, now));
    // Persist the group's identity before any sidecar can read it. Bootstrapping a group twice is worse than
    // bootstrapping it late.
    if status::worth_writing(&before, &status) {
        write_status(ctx, network, &status).await?;
    }
    let messages = events::of_conditions(&before.conditions, &status.conditions);
    events::publish(&ctx.recorder, &network.object_ref(&()), &messages).await;
    let written = write_file(ctx, network, status.group.as_ref()).await;
    // Foreground deletion removes the disruption budgets, and would remove recreated ones again.
    if is_deleted { Ok(()) } else { write_budgets(ctx, network).await }.and(written)?;
    if tries_endpoints {
        return Ok(ENDPOINT_RECHECK);
    }
    let leaderless = status.group.is_some_and(|group| group.leader.is_none() && !group.members.is_empty());
    Ok(if leaderless { LEADERLESS_RECHECK } else { RESYNC })
}

fn in_use(workloads: usize) -> Verdict {
    let message = format!(
        "the Network is being deleted, but keeps working until its {workloads} Validators and Miners are deleted too"
    );
    Verdict { reason: reason::DELETING.into(), ..Verdict::yes(message) }
}

/// Writes the network file to every namespace that has workloads of the Network, deletes it from other namespaces, and
/// triggers the affected workloads. If a namespace rejects the file, only its own workloads are blocked, and they
/// report the reason.
async fn write_file(ctx: &Context, network: &Network, group: Option<&NetworkGroupStatus>) -> Result<(), Error> {
    let (name, object) = (network.name_any(), config_map::name(&network.name_any()));
    let text = |file: NetworkConfig| {
        serde_json::to_string_pretty(&file).map_err(|source| Error::Serialize { what: "the Network file", source })
    };
    let version = |text: &str| hex::encode(&Sha256::digest(text)[..8]);
    let whole = text(file::file(network, group))?;
    // Miners need the group only to reach its store, and one validator is enough for that. Their hash therefore covers
    // only the group's ID, so that adding a validator does not affect them.
    let of_miners = text(file::file(network, None))? + group.map_or("", |group| &group.cluster_id);
    let (version, version_of_miners) = (version(&whole), version(&of_miners));
    // Maps each namespace with workloads to whether it contains validators.
    let mut with_workloads = BTreeMap::<_, bool>::new();
    for key in ctx.stores.keys_of(&name) {
        *with_workloads.entry(key.namespace).or_default() |= key.kind == Kind::Validator;
    }
    let before = ctx.versions.lock().get(&name).cloned().filter(|before| before.file_of_miners == version_of_miners);
    let spreads = ctx.file_throttle.begin(&name, SPREAD_INTERVAL, Instant::now()).is_ok();
    let can_wait = |namespace: &String| {
        let has_file = before.as_ref().is_some_and(|before| before.namespaces.get(namespace) == Some(&Ok(())));
        let is_unchanged =
            || ctx.caches.config_maps.live(namespace, &object).is_some_and(|(_, applied)| applied.is_some());
        !spreads && has_file && is_unchanged()
    };
    let (mut namespaces, mut result) = (BTreeMap::new(), Ok(()));
    for (namespace, has_validators) in &with_workloads {
        if !has_validators && can_wait(namespace) {
            namespaces.insert(namespace.clone(), Ok(()));
            continue;
        }
        let written =
            ctx.writer().apply_if_needed(namespace, config_map::config_map(network, namespace, whole.clone())).await;
        match written.as_ref().map_err(refusal) {
            Ok(_) => drop(namespaces.insert(namespace.clone(), Ok(()))),
            Err(Some(message)) => drop(namespaces.insert(namespace.clone(), Err(message))),
            // A transient error: the state of this namespace stays unknown until the retry.
            Err(None) => {}
        }
        result = result.and(written.map(drop));
    }
    for namespace in ctx.caches.config_maps.namespaces_with(&object) {
        if !with_workloads.contains_key(&namespace) {
            let api: Api<ConfigMap> = Api::namespaced(ctx.client.clone(), &namespace);
            let deleted = ignore_missing(api.delete(&object, &DeleteParams::default()).await);
            result = result.and(deleted.during(|| format!("delete ConfigMap {namespace}/{object}")));
        }
    }
    let generation = network.metadata.generation;
    let version = NetworkVersion { file: version, file_of_miners: version_of_miners, namespaces, generation };
    ctx.set_network_version(&name, version);
    result
}

/// Writes the disruption budgets, which set how many validators must keep running during evictions.
async fn write_budgets(ctx: &Context, network: &Network) -> Result<(), Error> {
    let mut result = Ok(());
    for (namespace, validators) in
        ctx.rollout().eviction_budgets(&network.name_any(), clock::now()).into_iter().flatten()
    {
        let wanted = disruption_budget::disruption_budget(network, &namespace, validators);
        // A failure in one namespace must not prevent the writes to the others.
        result = result.and(ctx.writer().apply_if_needed(&namespace, wanted).await.map(drop));
    }
    result
}

/// Writes the status, unless the Network has changed since it was read. The precondition prevents a stale read from
/// giving the group a second identity.
async fn write_status(ctx: &Context, network: &Network, status: &NetworkStatus) -> Result<(), Error> {
    let api: Api<Network> = Api::all(ctx.client.clone());
    let name = network.name_any();
    let patch = json!({
        "apiVersion": Network::api_version(&()),
        "kind": Network::kind(&()),
        "metadata": { "resourceVersion": network.resource_version() },
        "status": status,
    });
    let params = writes::params(labels::FIELD_MANAGER);
    match api.patch_status(&name, &params, &Patch::Apply(&patch)).await {
        Err(kube::Error::Api(response)) if response.is_not_found() => Ok(()),
        other => other.map(|network| ctx.stores.networks.put(network)),
    }
    .during(|| format!("write status of Network {name}"))
}

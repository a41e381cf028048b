//! Collects the current state of a workload: its objects, hotkey, reservations, chain and sidecar. This module does not
//! write to the cluster.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crds::v1alpha1::Network;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, ListParams};
use sidecar_util::{Hotkey, Neuron};

use crate::cluster::caches::Reserved;
use crate::cluster::hotkeys::FoundHotkey;
use crate::context::Context;
use crate::error::{ApiContext as _, Error};
use crate::lifecycle::history::History;
use crate::model::replicas::Placement;
use crate::model::revision::Refusal;
use crate::model::workload::{Kind, Workload};
use crate::probes::chains::ChainState;
use crate::probes::registries::Checks;
use crate::probes::sidecars::PollResult;
use crate::resources::network_policy::ForeignObjects;
use crate::resources::ports::SidecarPorts;
use crate::resources::{service, settings};
use crate::workload::axon_address;
use crate::workload::hold::HoldState;

mod hotkey_change;
mod key_files;
mod lifecycle;
mod placement;
mod previous_pod;
mod records;
mod reservations;
mod updates;
mod volumes;

pub(crate) use hotkey_change::HotkeyChange;
#[cfg(test)]
pub(crate) use key_files::FileCause;
pub(crate) use key_files::FileProblem;
pub(crate) use records::{Found, Records};
pub(crate) use reservations::{Reservation, is_gone};

/// The observed state from which a plan is computed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    pub(crate) network: Option<Arc<Network>>,
    /// The error message, if the Network exists but cannot be parsed.
    pub(crate) network_problem: Option<String>,
    pub(crate) chain: ChainState,
    /// The hotkey that the spec asks for, or the old one during `hotkey_change`.
    pub(crate) hotkey: Option<Result<Hotkey, FileProblem>>,
    /// A change to a hotkey that is not registered yet. While it waits, all other fields describe the old hotkey.
    pub(crate) hotkey_change: Option<HotkeyChange>,
    /// The running pod's hotkey, if the spec asks for a different one.
    pub(crate) old_hotkey: Option<Hotkey>,
    /// Who has reserved the hotkey on the subnet.
    pub(crate) reservation: Reservation,
    /// An owner reference to the reservation of the pod's hotkey, if this workload holds it.
    pub(crate) reservation_owner: Option<OwnerReference>,
    /// This workload's reservations of other hotkeys, which neither the spec nor the pod needs any more.
    pub(crate) outdated: Vec<Reserved>,
    /// When the workload's ServiceAccount was created.
    pub(crate) account_created: Option<Timestamp>,
    pub(crate) axon_service: Option<Service>,
    /// The Services and network policies that others have created in the namespace.
    pub(crate) foreign: ForeignObjects,
    /// The sidecar's PVC: the one that the pod mounts or, if there is no pod, that the next pod will mount.
    pub(crate) claim: Option<PersistentVolumeClaim>,
    /// Base name of the PVCs for the hotkey that the spec asks for.
    pub(crate) claim_name: String,
    /// Name and hotkey of a PVC that lacks the hotkey label, if the spec has changed to another hotkey.
    pub(crate) unlabelled_claim: Option<(String, Hotkey)>,
    /// The PVC for imported volumes, if the template uses it and it exists.
    pub(crate) imported_claim: Option<PersistentVolumeClaim>,
    /// The replicas, with their volumes and Kubernetes nodes.
    pub(crate) placement: Placement,
    /// Whether there is a ConfigMap with settings that the sidecar applies while it runs.
    pub(crate) has_settings: bool,
    /// Whether the validator is waiting for its Raft group to let it restart. `None` unless the group has several
    /// owners, whose validators restart in turns.
    pub(crate) restart: Option<bool>,
    pub(crate) pod: Option<Pod>,
    /// The axon address for the sidecar to publish, or why there is none yet. `None` if publishing is disabled.
    pub(crate) axon: Option<Result<SocketAddr, String>>,
    pub(crate) history: History,
    pub(crate) holds: HoldState,
    pub(crate) records: Records,
    /// The key of a stored history that cannot be read, and must not be overwritten.
    pub(crate) unreadable_history: Option<String>,
    /// The download pod, which pulls the next images in advance.
    pub(crate) download: Option<Box<Pod>>,
    /// Whether the axon address that is published on the chain accepts connections.
    pub(crate) is_axon_reachable: Option<bool>,
    /// The shared changes (Network settings and sidecar images) that the next pod is allowed to include. Only set while
    /// there is no pod.
    pub(crate) cleared_changes: Option<BTreeSet<String>>,
    /// The rejection from the last dry run of the next pod, if it was rejected.
    pub(crate) refusal: Option<Refusal>,
    /// The latest registry results for what `spec.updates` follows.
    pub(crate) registry: Checks,
    pub(crate) sidecar: PollResult,
    /// Hash of the Network's config file in the workload's namespace. `None` until the file is known to exist there.
    pub(crate) config_version: Option<String>,
    /// Whether the workload's Secret contains the private key of its hotkey.
    pub(crate) has_secret: bool,
    /// Why the Network's config file could not be written.
    pub(crate) config_problem: Option<String>,
}

/// Returns the running pod's hotkey or, if there is no pod, the next pod's hotkey.
pub(super) fn hotkey(workload: &Workload, observed: &Observed) -> Option<Hotkey> {
    if let Some(old_hotkey) = observed.old_hotkey {
        return Some(old_hotkey);
    }
    if let Some(Ok(in_spec)) = &observed.hotkey {
        return Some(*in_spec);
    }
    workload.recorded_hotkey()
}

/// Returns whether there is current evidence that the hotkey's owner has authorised this workload.
///
/// Anyone can put an address in a spec, so the evidence is the private key or a report from the sidecar.
pub(super) fn proves_hotkey(workload: &Workload, observed: &Observed) -> bool {
    // While the pod still runs an old hotkey, the Secret contains the new one and proves nothing about the old.
    if observed.has_secret && observed.old_hotkey.is_none() {
        return true;
    }

    let Some(sidecar) = observed.sidecar.body() else { return false };
    if Some(sidecar.hotkey) != hotkey(workload, observed) {
        return false;
    }
    let weights_block = sidecar.submissions.as_ref().and_then(|submissions| submissions.weights_block);
    let has_weights = weights_block.is_some_and(|block| block > 0);
    has_weights || sidecar.signer.as_ref().is_some_and(|signer| signer.has_proved_hotkey)
}

/// Returns the workload's own neuron from the metagraph.
pub(super) fn neuron<'a>(workload: &Workload, observed: &'a Observed) -> Option<&'a Neuron> {
    observed.chain.metagraph.as_ref()?.by_hotkey(&hotkey(workload, observed)?)
}

/// Reads the current state of everything that belongs to a workload.
///
/// 1. Finds the Network and the hotkey. The key files are only read if the hotkey is not cached.
/// 2. Finds the axon's Service and the pod, and registers the sidecar's address for polling.
///    Stays with the old hotkey while a new one is not registered.
/// 3. Finds the reservations of earlier hotkeys, the volumes and the replicas.
/// 4. Determines the axon address to publish.
/// 5. Finds out who has reserved the hotkey.
/// 6. Adds the remaining cached state, the history of revisions, the holds, and the newest releases.
pub(crate) async fn observe(ctx: &Context, workload: &Workload) -> Result<Observed, Error> {
    let namespace = &workload.key.namespace;
    let name = workload.key.object_name();
    let network = ctx.network_of_workloads(&workload.spec.network).await?;
    let cached = cached_hotkey(ctx, workload);
    let mut hotkey = match cached {
        Some(cached) => Ok(cached),
        None => key_files::read_hotkey(ctx, workload, network.as_deref())
            .await?
            .inspect(|hotkey| ctx.hotkeys.put(workload, *hotkey)),
    };

    let axon_service = ctx.caches.services.get(namespace, &service::axon_service_name(&workload.key)).flatten();
    let axon_service = axon_service.map(|service| service.read());
    let pod = ctx.caches.pods.get(namespace, &name).map(|pod| pod.read());
    // Register the address first, so that a sidecar that has not been polled yet is not reported as unreachable.
    ctx.sidecars.locate(&workload.key, pod.as_ref().and_then(sidecar_address));

    let hotkey_change = match (network.as_deref(), &hotkey) {
        (Some(network), Ok(found)) => {
            hotkey_change::waiting(ctx, workload, network, found.hotkey, pod.as_ref()).await?
        }
        _ => None,
    };
    if let Some(change) = hotkey_change {
        hotkey = Ok(FoundHotkey { hotkey: change.old, has_secret: false });
    }
    let has_secret = hotkey.as_ref().is_ok_and(|found| found.has_secret);
    let hotkey = hotkey.map(|found| found.hotkey);

    // Fall back to the hotkey in the status, so that a workload loses nothing because its Secret is missing.
    let wanted = hotkey.as_ref().ok().copied().or_else(|| workload.recorded_hotkey());
    // A reservation can only become outdated after an edit, which causes the Secret to be read again, or when the pod
    // is gone.
    let outdated = match &wanted {
        Some(hotkey) if cached.is_none() || pod.is_none() => {
            reservations::outdated(ctx, workload, hotkey, pod.as_ref()).await?
        }
        _ => Vec::new(),
    };
    let volumes::Volume { claim_name, old_claim, old_hotkey } =
        volumes::volume(ctx, workload, wanted.as_ref(), pod.as_ref());
    let imported_claim = volumes::imported_claim(ctx, workload).await?;
    let placement = placement::placement(ctx, workload, &claim_name, pod.as_ref()).await?;

    let kube_node = kube_node_of(ctx, workload, pod.as_ref()).await?;
    let axon = match network.as_deref() {
        Some(network) if workload.spec.axon.publish => Some(axon_address::find(
            &workload.spec.axon,
            network,
            axon_service.as_ref(),
            pod.as_ref(),
            kube_node.as_ref(),
        )),
        _ => None,
    };
    let config = ctx.config_version(&workload.spec.network, &workload.key);

    let mut reservation = Reservation::Unknown;
    if let Some(network) = network.as_deref()
        && let Some(hotkey) = wanted
    {
        reservation = reservations::reservation_of(ctx, workload, network, FoundHotkey { hotkey, has_secret }).await?;
    }

    let mut observed = Observed {
        foreign: ctx.caches.foreign_objects(namespace),
        imported_claim,
        unlabelled_claim: volumes::unlabelled_claim(ctx, workload, wanted.as_ref()),
        chain: network.as_ref().map_or_default(|network| ctx.chains.state(network)),
        hotkey: Some(hotkey),
        hotkey_change,
        has_secret,
        old_hotkey,
        reservation_owner: match (network.as_deref(), old_hotkey.or(wanted)) {
            (Some(network), Some(hotkey)) => reservations::as_owner(ctx, workload, network, &hotkey),
            _ => None,
        },
        reservation,
        outdated,
        account_created: ctx.caches.service_accounts.get(namespace, &name).flatten(),
        axon,
        has_settings: ctx.caches.config_maps.get(namespace, &settings::name(&workload.key)).is_some(),
        restart: awaits_restart_turn(ctx, workload, network.as_deref()),
        axon_service,
        is_axon_reachable: ctx.axons.is_reachable(&workload.key),
        network_problem: ctx.stores.network_problem(&workload.spec.network),
        sidecar: previous_pod::without_ended(ctx.sidecars.last_poll(&workload.key), |name| ctx.caches.kube_node(name)),
        config_version: config.as_ref().and_then(|config| config.clone().ok()),
        config_problem: config.and_then(Result::err),
        claim: old_claim.or_else(|| placement.active.sidecar.claim.clone()),
        claim_name,
        placement,
        pod,
        network,
        ..Observed::default()
    };
    lifecycle::complete(ctx, workload, &mut observed).await?;
    records::complete(ctx, workload, &mut observed).await?;
    Ok(updates::complete(ctx, workload, observed))
}

/// Returns the cached hotkey, unless the sidecar reports a different one.
///
/// A restarted sidecar uses the hotkey that is currently in the Secret. If that differs from the cached hotkey, the
/// Secret must be read again.
fn cached_hotkey(ctx: &Context, workload: &Workload) -> Option<FoundHotkey> {
    let sidecar = ctx.sidecars.last_poll(&workload.key);
    let cached = ctx.hotkeys.get(workload)?;
    if sidecar.body().is_some_and(|body| body.hotkey != cached.hotkey) {
        return None;
    }
    Some(cached)
}

/// Returns whether a validator is waiting for its Raft group to let it restart. Returns `None` unless the group has
/// several owners, whose validators restart in turns.
fn awaits_restart_turn(ctx: &Context, workload: &Workload, network: Option<&Network>) -> Option<bool> {
    if workload.key.kind == Kind::Validator && network.is_some_and(Network::shares_group) {
        return Some(ctx.disruptions.awaits_turn(&workload.key));
    }
    None
}

/// Returns the pod's IP address, unless the pod is terminating.
pub(crate) fn pod_ip(pod: &Pod) -> Option<IpAddr> {
    if pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
}

/// Returns the address of the sidecar's HTTP API in a pod.
pub(crate) fn sidecar_address(pod: &Pod) -> Option<SocketAddr> {
    Some(SocketAddr::new(pod_ip(pod)?, SidecarPorts::of_pod(pod).http))
}

async fn get<K>(ctx: &Context, namespace: &str, name: &str) -> Result<Option<K>, Error>
where
    K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::de::DeserializeOwned,
{
    let api: Api<K> = Api::namespaced(ctx.client.clone(), namespace);
    api.get_opt(name).await.during(|| format!("get {} {namespace}/{name}", K::kind(&())))
}

/// Fetches the Kubernetes node that runs the pod, if the axon address depends on it.
async fn kube_node_of(ctx: &Context, workload: &Workload, pod: Option<&Pod>) -> Result<Option<Node>, Error> {
    let Some(name) = pod.and_then(|pod| pod.spec.as_ref()?.node_name.as_ref()) else { return Ok(None) };
    if !axon_address::is_of_kube_node(&workload.spec.axon) {
        return Ok(None);
    }
    // List by name instead of using `get`, which would need a permission beyond those for watching Kubernetes nodes.
    let params = ListParams::default().fields(&format!("metadata.name={name}"));
    let found = Api::<Node>::all(ctx.client.clone()).list(&params).await;
    Ok(found.during(|| format!("get Node {name}"))?.items.pop())
}

//! Collects the current state of a node: its objects, hotkey, reservations, chain and sidecar. It writes nothing to the cluster.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::{Miner, Network, ReservationHolder, Validator};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Node as Machine, PersistentVolumeClaim, Pod, Secret, Service};
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use sidecar_metagraph::keys::{self, KeyError};
use sidecar_util::{Hotkey, NetUid};

use crate::caches::Reserved;
use crate::chains::ChainState;
use crate::context::Context;
use crate::error::{ApiContext as _, Error};
use crate::node::{DELEGATE_FILE, File, HOTKEY_FILE, Kind, Node, NodeKey, NodeObject};
use crate::resources::last_good::{self, LastGood};
use crate::resources::pod::Revision;
use crate::resources::ports::SidecarPorts;
use crate::resources::{claim, reservation, service, settings};
use crate::sidecars::PollResult;
use crate::{axon_address, labels, machines, pod_health};

/// Everything a plan is made from.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    pub(crate) network: Option<Arc<Network>>,
    /// Why the Network cannot be read although it exists.
    pub(crate) network_problem: Option<String>,
    pub(crate) chain: ChainState,
    /// The hotkey that the spec asks for.
    pub(crate) hotkey: Option<Result<Hotkey, FileProblem>>,
    /// The hotkey of the pod, if the spec asks for another one.
    pub(crate) old_hotkey: Option<Hotkey>,
    /// The node that may run the hotkey on the subnet.
    pub(crate) reservation: Reservation,
    /// The node that may sign with the hotkey, on all subnets of the chain.
    pub(crate) signing: Reservation,
    /// Reservations of other hotkeys, which neither the spec nor the pod needs any more.
    pub(crate) outdated: Vec<Reserved>,
    /// When the node's ServiceAccount was created.
    pub(crate) account_created: Option<Timestamp>,
    pub(crate) axon_service: Option<Service>,
    /// The claim that the pod mounts, or without a pod, the one that the next pod will mount.
    pub(crate) claim: Option<PersistentVolumeClaim>,
    /// Name of the claim for the hotkey that the spec asks for.
    pub(crate) claim_name: String,
    /// Name and hotkey of a claim that lacks the hotkey label, if the spec asks for another hotkey now.
    pub(crate) unlabelled_claim: Option<(String, Hotkey)>,
    /// The claim for `spec.state`.
    pub(crate) program_claim: Option<PersistentVolumeClaim>,
    /// Whether there is a ConfigMap with settings that the sidecar applies while it runs.
    pub(crate) has_settings: bool,
    pub(crate) pod: Option<Pod>,
    /// Whether the pod's machine is being emptied, and another one can run the pod.
    pub(crate) must_move: bool,
    /// Time since which the pod's machine has been silent, if the node fails over.
    pub(crate) machine_silent_since: Option<Timestamp>,
    /// The address of the axon that the sidecar publishes, or why there is none yet; `None` if it publishes none.
    pub(crate) axon: Option<Result<SocketAddr, String>>,
    /// The pod to go back to if this one does not work.
    pub(crate) last_good: Option<LastGood>,
    pub(crate) sidecar: PollResult,
    /// Hash of the Network's file as it stands in the node's namespace; `None` while it is not known to stand there.
    pub(crate) config_version: Option<String>,
    /// Why that file could not be written.
    pub(crate) config_problem: Option<String>,
}

impl Observed {
    /// The node that signs with the hotkey of this node's pod.
    pub(crate) fn other_signer(&self) -> Option<&ReservationHolder> {
        match &self.signing {
            Reservation::Taken(holder) if self.old_hotkey.is_none() => Some(holder),
            _ => None,
        }
    }
}

/// Why a file that the sidecar needs cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileProblem {
    pub(crate) file: File,
    pub(crate) cause: FileCause,
}

impl FileProblem {
    /// Reason and message of a condition.
    pub(crate) fn explain(&self, namespace: &str) -> (&'static str, String) {
        let File { field, kind, object, key, .. } = &self.file;
        let path = format!("{kind} `{namespace}/{object}`");
        let (missing, command) = match *kind {
            "Secret" => (reason::SECRET_NOT_FOUND, "secret generic"),
            _ => (reason::CONFIG_MAP_NOT_FOUND, "configmap"),
        };
        match &self.cause {
            FileCause::Missing => {
                let message = format!(
                    "{field}: {path} does not exist: create the {kind} with \
                     `kubectl -n {namespace} create {command} {object} --from-file={key}=PATH_OF_FILE`"
                );
                (missing, message)
            }
            FileCause::KeyMissing(found) => {
                let found = if found.is_empty() { "none".to_owned() } else { found.join(", ") };
                let message = format!(
                    "{field}: {path} has no key `{key}` (existing keys: {found}): change the key in the spec, or add the key"
                );
                (missing, message)
            }
            FileCause::Malformed(why) => (reason::INVALID_SECRET, format!("{field}: key `{key}` of {path}: {why}")),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FileCause {
    /// There is no such object.
    Missing,
    /// It has no such key; these it has.
    KeyMissing(Vec<String>),
    /// What stands there is no wallet file that can be used.
    Malformed(String),
}

/// The node that may run the hotkey.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Reservation {
    /// Hotkey or chain are not known, so the name of the reservation is not known.
    #[default]
    Unknown,
    /// Nobody yet.
    Free,
    /// This node.
    Held,
    /// A node that is gone, as after a restore of manifests.
    Abandoned { name: String, uid: Option<String> },
    /// Another one.
    Taken(ReservationHolder),
}

/// The genesis of the chain that the Network uses. A hash in the spec counts when a chain has confirmed it: names of
/// reservations and Leases contain the genesis, so a mistyped one would stop all signing.
pub(crate) fn genesis(network: &Network) -> Option<&str> {
    confirmed_genesis(network).or(network.spec.chain.genesis_hash.as_deref())
}

fn confirmed_genesis(network: &Network) -> Option<&str> {
    network.status.as_ref()?.chain.as_ref()?.genesis_hash.as_deref()
}

/// The genesis that an endpoint must have.
pub(crate) fn expected_genesis(network: &Network) -> Option<&str> {
    network.spec.chain.genesis_hash.as_deref().or_else(|| confirmed_genesis(network))
}

/// Reason of a chain problem: the endpoints serve another chain than the spec names.
const GENESIS_MISMATCH: &str = "GenesisMismatch";

/// Reads everything that belongs to a node.
pub(crate) async fn observe(ctx: &Context, node: &NodeObject) -> Result<Observed, Error> {
    let namespace = &node.key.namespace;
    let name = node.key.object_name();
    let network = ctx.network(&node.spec.network);
    let sidecar = ctx.sidecars.last_poll(&node.key);
    // A sidecar that has restarted runs the hotkey that the Secret has now.
    let is_confirmed = |known: &Hotkey| sidecar.body().is_none_or(|body| body.hotkey == *known);
    let known = ctx.hotkeys.get(node).filter(is_confirmed);
    let hotkey = match known {
        Some(known) => Ok(known),
        None => hotkey(ctx, node, network.as_deref()).await?.inspect(|hotkey| ctx.hotkeys.put(node, *hotkey)),
    };
    let axon_service = ctx.caches.services.get(namespace, &service::axon_service_name(&node.key)).flatten();
    let axon_service = axon_service.map(|service| service.read());
    let pod = ctx.caches.pods.get(namespace, &name).map(|pod| pod.read());
    // First of all: a sidecar that was not polled yet is not unreachable.
    ctx.sidecars.locate(&node.key, pod.as_ref().and_then(sidecar_address));
    // A missing Secret takes nothing from a node.
    let wanted = hotkey.as_ref().ok().copied().or_else(|| node.recorded_hotkey());
    // Only an edit, after which the Secret is read again, and the end of a pod can leave a reservation behind.
    let outdated = match &wanted {
        Some(hotkey) if known.is_none() || pod.is_none() => outdated(ctx, node, hotkey, pod.as_ref()).await?,
        _ => Vec::new(),
    };
    let Volume { claim_name, claim, old_hotkey } = volume(ctx, node, wanted.as_ref(), pod.as_ref());
    let program_claim =
        node.spec.state.as_ref().and_then(|_| ctx.caches.claims.get(namespace, &claim::program_name(&node.key)));
    let program_claim = program_claim.map(|claim| claim.read());
    let machine = machine_of(ctx, node, pod.as_ref()).await?;
    let axon = network.as_deref().filter(|_| node.spec.axon.publish).map(|network| {
        axon_address::find(&node.spec.axon, network, axon_service.as_ref(), pod.as_ref(), machine.as_ref())
    });
    let config = ctx.config_version(&node.spec.network, &node.key);
    let (reservation, signing) = match network.as_deref().zip(wanted) {
        Some((network, hotkey)) => (
            reservation_of(ctx, node, network, Some(NetUid(network.spec.netuid)), &hotkey).await?,
            reservation_of(ctx, node, network, None, &hotkey).await?,
        ),
        None => Default::default(),
    };
    Ok(Observed {
        unlabelled_claim: unlabelled_claim(ctx, node, wanted.as_ref()),
        chain: network.as_ref().map(|network| ctx.chains.state(network)).unwrap_or_default(),
        hotkey: Some(hotkey),
        old_hotkey,
        reservation,
        signing,
        outdated,
        account_created: ctx.caches.service_accounts.get(namespace, &name).flatten(),
        axon,
        machine_silent_since: machine
            .as_ref()
            .filter(|_| node.spec.failover_after.is_some())
            .and_then(machines::silent_since),
        has_settings: ctx.caches.config_maps.get(namespace, &settings::name(&node.key)).is_some(),
        axon_service,
        network_problem: ctx.stores.network_problem(&node.spec.network),
        must_move: machines::must_move(ctx, pod.as_ref(), [claim.as_ref(), program_claim.as_ref()]).await?,
        // The last working pod of another hotkey must not return: that hotkey may have leaked.
        last_good: last_good(ctx, node, pod.as_ref())
            .await?
            .filter(|record| claim::mounted(&record.pod) == Some(claim_name.as_str())),
        sidecar: ctx.sidecars.last_poll(&node.key),
        config_version: config.as_ref().and_then(|config| config.clone().ok()),
        config_problem: config.and_then(Result::err),
        claim,
        claim_name,
        program_claim,
        pod,
        network,
    })
}

/// Address of a pod's sidecar while the pod is there to stay.
pub(crate) fn pod_ip(pod: &Pod) -> Option<IpAddr> {
    if pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
}

/// Address of the HTTP API of a pod's sidecar.
pub(crate) fn sidecar_address(pod: &Pod) -> Option<SocketAddr> {
    Some(SocketAddr::new(pod_ip(pod)?, SidecarPorts::of_pod(pod).http))
}

/// The pod to go back to. Most of the time that is the running one, and the record need not be read.
async fn last_good(ctx: &Context, node: &NodeObject, pod: Option<&Pod>) -> Result<Option<LastGood>, Error> {
    let name = last_good::name(&node.key);
    let Some(proven) = ctx.caches.config_maps.get(&node.key.namespace, &name) else { return Ok(None) };
    if let Some(pod) = pod.filter(|pod| proven == Some(Revision::of(pod).to_string())) {
        return Ok(Some(LastGood { pod: pod.clone(), failure: None }));
    }
    let record = get::<ConfigMap>(ctx, &node.key.namespace, &name).await?;
    Ok(record.and_then(|record| LastGood::read(node, &record)))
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

/// The address of the hotkey, if all files that the sidecar mounts can be used. Only public parts of keys leave this function.
async fn hotkey(
    ctx: &Context,
    node: &NodeObject,
    network: Option<&Network>,
) -> Result<Result<Hotkey, FileProblem>, Error> {
    let mut hotkey = node.spec.hotkey.as_ref().and_then(|hotkey| hotkey.parse().ok());
    let from_config_maps = network.map(|network| node.spec.config_files(network));
    for file in node.spec.key_files().into_iter().chain(from_config_maps.unwrap_or_default()) {
        let used = match read_file(ctx, &node.key.namespace, &file).await? {
            Ok(content) => check_file(node, &file, &content, hotkey),
            Err(cause) => Err(cause),
        };
        match used {
            Ok(found) => hotkey = found,
            Err(cause) => return Ok(Err(FileProblem { file, cause })),
        }
    }
    Ok(hotkey.ok_or_else(|| {
        let file =
            File { field: "hotkey", kind: "Secret", object: String::new(), key: String::new(), name: HOTKEY_FILE };
        FileProblem { file, cause: FileCause::Malformed("enter the SS58 address of the hotkey".into()) }
    }))
}

async fn read_file(ctx: &Context, namespace: &str, file: &File) -> Result<Result<Vec<u8>, FileCause>, Error> {
    let mut data = if file.kind == "Secret" {
        let Some(secret) = get::<Secret>(ctx, namespace, &file.object).await? else {
            return Ok(Err(FileCause::Missing));
        };
        secret.data.unwrap_or_default().into_iter().map(|(key, content)| (key, content.0)).collect()
    } else {
        let Some(map) = get::<ConfigMap>(ctx, namespace, &file.object).await? else {
            return Ok(Err(FileCause::Missing));
        };
        let data = map.data.unwrap_or_default().into_iter().map(|(key, content)| (key, content.into_bytes()));
        data.collect::<BTreeMap<_, _>>()
    };
    let content = data.remove(&file.key);
    Ok(content.ok_or_else(|| FileCause::KeyMissing(data.into_keys().collect())))
}

/// Checks a file, and returns the address of the hotkey as far as it is known then.
fn check_file(
    node: &NodeObject,
    file: &File,
    content: &[u8],
    hotkey: Option<Hotkey>,
) -> Result<Option<Hotkey>, FileCause> {
    if ![HOTKEY_FILE, DELEGATE_FILE].contains(&file.name) {
        return Ok(hotkey);
    }
    let has_password = node.spec.secret.as_ref().is_some_and(|secret| secret.password_key.is_some());
    match (keys::public_hotkey(content), hotkey) {
        (Ok(_), hotkey) if file.name == DELEGATE_FILE => Ok(hotkey),
        (Ok(found), Some(entered)) if found != entered => Err(FileCause::Malformed(format!(
            "the file contains hotkey {found}, but the field `hotkey` is {entered}: correct one of them"
        ))),
        (Ok(found), _) => Ok(Some(found)),
        (Err(KeyError::Encrypted), entered) if file.name == HOTKEY_FILE && has_password => Ok(entered),
        (Err(KeyError::Encrypted), _) if file.name == HOTKEY_FILE => Err(FileCause::Malformed(
            "the file is encrypted: add its password to the Secret, and set hotkeySecretRef.passwordKey and hotkey"
                .into(),
        )),
        (Err(error), _) => Err(FileCause::Malformed(error.to_string())),
    }
}

/// The machine that runs the pod, if its address or its health matters.
async fn machine_of(ctx: &Context, node: &NodeObject, pod: Option<&Pod>) -> Result<Option<Machine>, Error> {
    let Some(name) = pod.and_then(|pod| pod.spec.as_ref()?.node_name.as_ref()) else { return Ok(None) };
    let fails_over = node.spec.failover_after.is_some() && !pod.is_some_and(pod_health::is_ready);
    if !fails_over && !axon_address::is_of_machine(&node.spec.axon) {
        return Ok(None);
    }
    // A list with one entry needs no other right than the watch of machines.
    let params = ListParams::default().fields(&format!("metadata.name={name}"));
    let found = Api::<Machine>::all(ctx.client.clone()).list(&params).await;
    Ok(found.during(|| format!("get Node {name}"))?.items.pop())
}

/// Name of the claim with the volume of a node's hotkey, and the claim if it exists.
fn claim_of(ctx: &Context, node: &NodeObject, hotkey: &Hotkey) -> (String, Option<PersistentVolumeClaim>) {
    let get = |name: &str| ctx.caches.claims.get(&node.key.namespace, name).map(|claim| claim.read());
    let (first, later) = (node.key.claim_name(), claim::later_name(&node.key, hotkey));
    if let Some(claim) = get(&later) {
        return (later, Some(claim));
    }
    let is_of_another = |claim: &PersistentVolumeClaim| {
        claim::hotkey(claim).or_else(|| node.recorded_hotkey()).is_some_and(|of| of != *hotkey)
    };
    match get(&first) {
        Some(claim) if is_of_another(&claim) => (later, None),
        claim => (first, claim),
    }
}

/// Earlier versions of the operator created claims without the hotkey label. Only the status names their hotkey.
fn unlabelled_claim(ctx: &Context, node: &NodeObject, wanted: Option<&Hotkey>) -> Option<(String, Hotkey)> {
    let recorded = node.recorded_hotkey().filter(|recorded| Some(recorded) != wanted)?;
    let (name, claim) = claim_of(ctx, node, &recorded);
    (!claim?.labels().contains_key(labels::HOTKEY)).then_some((name, recorded))
}

/// What [`Observed`] has of the node's volumes.
struct Volume {
    claim_name: String,
    claim: Option<PersistentVolumeClaim>,
    old_hotkey: Option<Hotkey>,
}

fn volume(ctx: &Context, node: &NodeObject, wanted: Option<&Hotkey>, pod: Option<&Pod>) -> Volume {
    let (claim_name, claim) =
        wanted.map_or_else(|| (node.key.claim_name(), None), |hotkey| claim_of(ctx, node, hotkey));
    let Some(mounted) = pod.and_then(claim::mounted).filter(|mounted| *mounted != claim_name) else {
        return Volume { claim_name, claim, old_hotkey: None };
    };
    let claim = ctx.caches.claims.get(&node.key.namespace, mounted).map(|claim| claim.read());
    let old_hotkey = claim.as_ref().and_then(claim::hotkey).or_else(|| node.recorded_hotkey());
    Volume { claim_name, claim, old_hotkey }
}

/// The reservations of other hotkeys that a node does not need any more. The one of its pod stays until the pod is gone.
async fn outdated(
    ctx: &Context,
    node: &NodeObject,
    wanted: &Hotkey,
    pod: Option<&Pod>,
) -> Result<Vec<Reserved>, Error> {
    let wanted = wanted.to_string();
    let is_other = |held: &Reserved| held.spec.holder.uid == node.uid && held.spec.hotkey != wanted;
    let mut others = ctx.caches.reservations.select(is_other);
    let mounted = pod.and_then(claim::mounted);
    let runs = |hotkey: Hotkey| mounted == Some(claim_of(ctx, node, &hotkey).0.as_str());
    others.retain(|held| !held.spec.hotkey.parse().is_ok_and(runs));
    // A hotkey must not change hands because a watch is late.
    let is_hidden = !others.is_empty()
        && pod.is_none()
        && get::<Pod>(ctx, &node.key.namespace, &node.key.object_name()).await?.is_some();
    Ok(if is_hidden { Vec::new() } else { others })
}

/// Whether the holder of a reservation does not exist, and neither does its pod. A hotkey must not change hands because a watch
/// is late, so the API server confirms both.
pub(crate) async fn is_gone(ctx: &Context, holder: &ReservationHolder) -> Result<bool, Error> {
    async fn uid<N: Node>(ctx: &Context, holder: &ReservationHolder) -> Result<Option<String>, Error> {
        let api: Api<N> = Api::namespaced(ctx.client.clone(), &holder.namespace);
        let found = api.get_metadata_opt(&holder.name).await;
        let found = found.during(|| format!("get {} {}/{}", holder.kind, holder.namespace, holder.name))?;
        Ok(found.and_then(|found| found.metadata.uid))
    }
    let key = NodeKey::of_holder(holder);
    if ctx.stores.has_holder(holder) {
        return Ok(false);
    }
    let uid = match key.kind {
        Kind::Miner => uid::<Miner>(ctx, holder).await,
        Kind::Validator => uid::<Validator>(ctx, holder).await,
    };
    let uid = match uid {
        // A namespace of another operator.
        Err(Error::Api { source: kube::Error::Api(status), .. }) if status.code == 403 => return Ok(false),
        uid => uid?,
    };
    if uid.as_ref() == Some(&holder.uid) {
        return Ok(false);
    }
    let pod = get::<Pod>(ctx, &key.namespace, &key.object_name()).await?;
    Ok(!pod.is_some_and(|pod| pod.owner_references().iter().any(|owner| owner.uid == holder.uid)))
}

async fn reservation_of(
    ctx: &Context,
    node: &NodeObject,
    network: &Network,
    netuid: Option<NetUid>,
    hotkey: &Hotkey,
) -> Result<Reservation, Error> {
    let wrong = ctx.chains.state(network).problem.is_some_and(|problem| problem.reason == GENESIS_MISMATCH);
    let known = genesis(network).filter(|_| !wrong || confirmed_genesis(network).is_some());
    let Some(genesis) = known else { return Ok(Reservation::Unknown) };
    let name = reservation::name(genesis, netuid, hotkey);
    Ok(match ctx.caches.reservations.get("", &name) {
        None => Reservation::Free,
        Some(found) if found.spec.holder.uid == node.uid => Reservation::Held,
        Some(found) if is_gone(ctx, &found.spec.holder).await? => Reservation::Abandoned { name, uid: found.uid },
        Some(found) => Reservation::Taken(found.spec.holder),
    })
}

//! Determines which workload has reserved a hotkey.

use crds::v1alpha1::{
    HotkeyReservation, Miner, Network, ReservationHolder, Validator, WorkloadStatus, conditions as c,
};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::Api;
use kube::{Resource as _, ResourceExt as _};
use sidecar_util::{Hotkey, NetUid};

use super::volumes::claim_of;
use crate::cluster::caches::Reserved;
use crate::cluster::hotkeys::FoundHotkey;
use crate::context::Context;
use crate::error::{ApiContext as _, Error};
use crate::model::genesis::{confirmed_genesis, genesis};
use crate::model::replicas::base_name;
use crate::model::workload::{Kind, Workload, WorkloadKey, WorkloadResource};
use crate::resources::{claim, reservation};

/// The state of a hotkey's reservation, from the point of view of one workload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Reservation {
    /// The hotkey or the chain is unknown, so the reservation's name cannot be computed.
    #[default]
    Unknown,
    /// Nobody has reserved the hotkey.
    Free,
    /// This workload holds the reservation.
    Held,
    /// The reservation can be taken over. Either its holder no longer exists, as after restoring manifests, or the
    /// holder has not proved that it can sign with the hotkey, while this workload has the private key.
    Abandoned { name: String, uid: Option<String> },
    /// Another workload holds the reservation.
    Taken(ReservationHolder),
}

/// The reason that is reported when the endpoints serve a different chain from the one in the spec.
const GENESIS_MISMATCH: &str = "GenesisMismatch";

/// Returns the workload's reservations of hotkeys that it no longer needs. The running pod's hotkey stays reserved
/// until the pod is gone.
pub(super) async fn outdated(
    ctx: &Context,
    workload: &Workload,
    wanted: &Hotkey,
    pod: Option<&Pod>,
) -> Result<Vec<Reserved>, Error> {
    let wanted = wanted.to_string();
    // A stored reservation without a netuid has no effect any more.
    let is_other = |held: &Reserved| {
        held.spec.holder.uid == workload.uid && (held.spec.hotkey != wanted || held.spec.netuid.is_none())
    };
    let mut others = ctx.caches.reservations.select(is_other);

    let mounted = pod.and_then(claim::mounted).map(base_name);
    let is_used_by_pod = |hotkey: Hotkey| {
        let (claim_name, _) = claim_of(ctx, workload, &hotkey);
        mounted == Some(claim_name.as_str())
    };
    others.retain(|held| !held.spec.hotkey.parse().is_ok_and(is_used_by_pod));

    // Confirm with the API server that the pod is gone, so that a stale cache cannot cause a hotkey to be released.
    if !others.is_empty() && pod.is_none() {
        let live_pod = super::get::<Pod>(ctx, &workload.key.namespace, &workload.key.object_name()).await?;
        if live_pod.is_some() {
            return Ok(Vec::new());
        }
    }
    Ok(others)
}

/// Returns whether both the holder of a reservation and its pod no longer exist.
///
/// Both are confirmed with the API server, so that a stale cache cannot cause a hotkey to change hands.
pub(crate) async fn is_gone(ctx: &Context, holder: &ReservationHolder) -> Result<bool, Error> {
    async fn uid<N: WorkloadResource>(ctx: &Context, holder: &ReservationHolder) -> Result<Option<String>, Error> {
        let api: Api<N> = Api::namespaced(ctx.client.clone(), &holder.namespace);
        let found = api.get_metadata_opt(&holder.name).await;
        let found = found.during(|| format!("get {} {}/{}", holder.kind, holder.namespace, holder.name))?;
        Ok(found.and_then(|found| found.metadata.uid))
    }

    let key = WorkloadKey::of_holder(holder);
    if ctx.stores.has_holder(holder) {
        return Ok(false);
    }

    let uid = match key.kind {
        Kind::Miner => uid::<Miner>(ctx, holder).await,
        Kind::Validator => uid::<Validator>(ctx, holder).await,
    };
    let uid = match uid {
        // The holder is in a namespace that another operator manages.
        Err(Error::Api { source: kube::Error::Api(status), .. }) if status.code == 403 => return Ok(false),
        uid => uid?,
    };
    if uid.as_ref() == Some(&holder.uid) {
        return Ok(false);
    }

    let Some(pod) = super::get::<Pod>(ctx, &key.namespace, &key.object_name()).await? else { return Ok(true) };
    let belongs_to_holder = pod.owner_references().iter().any(|owner| owner.uid == holder.uid);
    Ok(!belongs_to_holder)
}

/// Returns whether the holder's status says that it has not proved that it can sign with the hotkey. A holder whose
/// status does not say either way keeps its reservation.
fn is_unproved(ctx: &Context, holder: &ReservationHolder, hotkey: &Hotkey) -> bool {
    let is_unproved = |status: &WorkloadStatus| {
        let reserved = status.condition(c::HOTKEY_RESERVED);
        reserved.is_some_and(|reserved| reserved.reason == c::reason::HOTKEY_UNPROVED)
            && status.hotkey == Some(hotkey.to_string())
    };
    ctx.stores.has_holder(holder) && ctx.stores.keys_with(is_unproved).contains(&WorkloadKey::of_holder(holder))
}

/// Returns the state of a hotkey's reservation on the Network's subnet.
///
/// 1. Computes the reservation's name, which needs the chain's genesis hash.
/// 2. Checks whether the reservation is free, or is held by this workload.
/// 3. Checks whether it can be taken over from its holder.
pub(super) async fn reservation_of(
    ctx: &Context,
    workload: &Workload,
    network: &Network,
    FoundHotkey { hotkey, has_secret }: FoundHotkey,
) -> Result<Reservation, Error> {
    let is_wrong_chain = ctx.chains.state(network).problem.is_some_and(|problem| problem.reason == GENESIS_MISMATCH);
    if is_wrong_chain && confirmed_genesis(network).is_none() {
        return Ok(Reservation::Unknown);
    }
    let Some(genesis) = genesis(network) else { return Ok(Reservation::Unknown) };
    let name = reservation::name(genesis, Some(NetUid(network.spec.netuid)), &hotkey);

    let Some(found) = ctx.caches.reservations.get("", &name) else { return Ok(Reservation::Free) };
    let holder = found.spec.holder;
    if holder.uid == workload.uid {
        return Ok(Reservation::Held);
    }

    let has_better_proof = has_secret && is_unproved(ctx, &holder, &hotkey);
    if has_better_proof || is_gone(ctx, &holder).await? {
        return Ok(Reservation::Abandoned { name, uid: found.uid });
    }
    Ok(Reservation::Taken(holder))
}

/// Returns an owner reference to the hotkey's reservation on the subnet, if the workload holds it.
pub(super) fn as_owner(
    ctx: &Context,
    workload: &Workload,
    network: &Network,
    hotkey: &Hotkey,
) -> Option<OwnerReference> {
    let name = reservation::name(genesis(network)?, Some(NetUid(network.spec.netuid)), hotkey);
    let held = ctx.caches.reservations.get("", &name)?;
    if held.spec.holder.uid != workload.uid {
        return None;
    }
    Some(OwnerReference {
        api_version: HotkeyReservation::api_version(&()).into(),
        kind: HotkeyReservation::kind(&()).into(),
        name,
        uid: held.uid?,
        ..OwnerReference::default()
    })
}

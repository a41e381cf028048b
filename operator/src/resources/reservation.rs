//! One hotkey, one pod. The name of a `HotkeyReservation` is a hash of genesis, netuid and hotkey, so the node that
//! creates it first may run the hotkey. A second reservation without the netuid gives the right to sign: only its
//! holder may write to the signing Lease.

use crds::v1alpha1::{HotkeyReservation, HotkeyReservationSpec, ReservationHolder};
use sha2::{Digest as _, Sha256};
use sidecar_util::{Hotkey, NetUid};

use crate::model::labels;
use crate::model::node::NodeObject;

/// Name of the reservation of a hotkey on a subnet of a chain, or without a subnet, of the right to sign with it.
pub(crate) fn name(genesis: &str, netuid: Option<NetUid>, hotkey: &Hotkey) -> String {
    let digest = match netuid {
        Some(netuid) => Sha256::digest(format!("{genesis}/{netuid}/{hotkey}")),
        None => Sha256::digest(format!("{genesis}/{hotkey}")),
    };
    hex::encode(&digest[..20])
}

pub(crate) fn reservation(
    node: &NodeObject,
    genesis: &str,
    netuid: Option<NetUid>,
    hotkey: &Hotkey,
) -> HotkeyReservation {
    let holder = ReservationHolder {
        kind: node.key.kind.name().into(),
        namespace: node.key.namespace.clone(),
        name: node.key.name.clone(),
        uid: node.uid.clone(),
    };
    let spec = HotkeyReservationSpec {
        genesis_hash: genesis.to_owned(),
        netuid: netuid.map(|netuid| netuid.0),
        hotkey: hotkey.to_string(),
        holder,
    };
    let mut reservation = HotkeyReservation::new(&name(genesis, netuid, hotkey), spec);
    reservation.metadata.labels = Some(labels::of_node(&node.key, &node.spec.network));
    reservation
}

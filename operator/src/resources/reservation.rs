//! One hotkey, one pod on each subnet. The name of a `HotkeyReservation` is a hash of genesis, netuid and hotkey, so the
//! node that creates it first may run the hotkey on that subnet.

use crds::v1alpha1::{HotkeyReservation, HotkeyReservationSpec, ReservationHolder};
use sha2::{Digest as _, Sha256};
use sidecar_util::{Hotkey, NetUid};

use crate::model::labels;
use crate::model::workload::Workload;

/// Name of the reservation of a hotkey on a subnet of a chain. Without a subnet, it is the shared reservation of earlier
/// releases.
pub(crate) fn name(genesis: &str, netuid: Option<NetUid>, hotkey: &Hotkey) -> String {
    let digest = match netuid {
        Some(netuid) => Sha256::digest(format!("{genesis}/{netuid}/{hotkey}")),
        None => Sha256::digest(format!("{genesis}/{hotkey}")),
    };
    hex::encode(&digest[..20])
}

pub(crate) fn reservation(workload: &Workload, genesis: &str, netuid: NetUid, hotkey: &Hotkey) -> HotkeyReservation {
    let holder = ReservationHolder {
        kind: workload.key.kind.name().into(),
        namespace: workload.key.namespace.clone(),
        name: workload.key.name.clone(),
        uid: workload.uid.clone(),
    };
    let spec = HotkeyReservationSpec {
        genesis_hash: genesis.to_owned(),
        netuid: Some(netuid.0),
        hotkey: hotkey.to_string(),
        holder,
    };
    let mut reservation = HotkeyReservation::new(&name(genesis, Some(netuid), hotkey), spec);
    reservation.metadata.labels = Some(labels::of_workload(&workload.key, &workload.spec.network));
    reservation
}

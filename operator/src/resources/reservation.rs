//! A HotkeyReservation ensures that only one workload runs a hotkey on a subnet. Its name is a hash of the genesis
//! hash, netuid and hotkey, so the first workload to create it holds the hotkey.

use crds::v1alpha1::{HotkeyReservation, HotkeyReservationSpec, ReservationHolder};
use sha2::{Digest as _, Sha256};
use sidecar_util::{Hotkey, NetUid};

use crate::model::labels;
use crate::model::workload::Workload;

/// Returns the reservation name for a chain, subnet and hotkey. [`super::lease::name`] also uses the form without a netuid.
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

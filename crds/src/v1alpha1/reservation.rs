//! The `HotkeyReservation` resource.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Reservation of a hotkey for one Validator or Miner.
///
/// The name is a hash of genesis hash, netuid and hotkey. If two resources use the same hotkey, only one of them can
/// create the object, because creating an object is atomic.
#[derive(CustomResource, Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "mycelium.network",
    version = "v1alpha1",
    kind = "HotkeyReservation",
    derive = "PartialEq",
    shortname = "hkr",
    category = "bittensor",
    doc = "Reserves a hotkey for one Validator or Miner, so that no second process signs with the hotkey on a subnet. The operator creates and deletes these objects.",
    printcolumn(name = "Hotkey", type_ = "string", json_path = ".spec.hotkey"),
    printcolumn(name = "Netuid", type_ = "integer", json_path = ".spec.netuid"),
    printcolumn(name = "Kind", type_ = "string", json_path = ".spec.holder.kind"),
    printcolumn(name = "Namespace", type_ = "string", json_path = ".spec.holder.namespace"),
    printcolumn(name = "Name", type_ = "string", json_path = ".spec.holder.name"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(validation = Rule::new("self == oldSelf")
    .message("a HotkeyReservation cannot be changed: delete the Validator or Miner in spec.holder to free the hotkey"))]
#[serde(rename_all = "camelCase")]
pub struct HotkeyReservationSpec {
    /// Genesis hash of the chain.
    pub genesis_hash: String,
    /// Id of the subnet on which the holder may run the hotkey. Absent in a reservation of an earlier release, whose
    /// holder alone signs with the hotkey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub netuid: Option<u16>,
    /// SS58 address of the hotkey.
    pub hotkey: String,
    /// The Validator or Miner that may run the hotkey.
    pub holder: ReservationHolder,
}

/// The Validator or Miner that may run a hotkey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReservationHolder {
    /// Kind of the resource: `Validator` or `Miner`.
    pub kind: String,
    /// Namespace of the resource.
    pub namespace: String,
    /// Name of the resource.
    pub name: String,
    /// Kubernetes uid of the resource. A resource that is deleted and created again has a new uid.
    pub uid: String,
}

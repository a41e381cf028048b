//! The `HotkeyReservation` resource.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Reservation of a hotkey for one Validator or Miner.
///
/// The object's name is a hash of the genesis hash, netuid and hotkey. Object creation is atomic, so only one resource
/// can reserve a hotkey on a subnet.
#[derive(CustomResource, Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "mycelium.network",
    version = "v1alpha1",
    kind = "HotkeyReservation",
    derive = "PartialEq",
    shortname = "hkr",
    category = "bittensor",
    doc = "Reserves a hotkey for one Validator or Miner, to prevent two processes from signing with it on the same subnet. The operator creates and deletes these objects.",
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
    /// ID of the subnet on which the holder may use the hotkey. A reservation without it has no effect, and is deleted when the holder's pod is replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub netuid: Option<u16>,
    /// SS58 address of the hotkey.
    pub hotkey: String,
    /// The Validator or Miner that is allowed to use the hotkey.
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
    /// Kubernetes UID of the resource. It changes if the resource is deleted and recreated.
    pub uid: String,
}

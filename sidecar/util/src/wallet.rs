//! The wallet for subnet code that was not written for Mycelium: its status, and the request and response bodies of the
//! routes that the Python hook calls.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::http::WaitFor;

/// Which keys the wallet provided to the subnet's code contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WalletMode {
    /// Public keys only. The hook sends messages and calls to the sidecar.
    Sidecar,
    /// The hotkey. The subnet's code signs, and the sidecar submits nothing.
    Mounted,
}

/// Status of the wallet provided to the subnet's code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WalletStatus {
    /// What the wallet contains.
    pub mode: WalletMode,
    /// Version of Python in the last report of the hook; null if the hook has not reported.
    pub python: Option<String>,
    /// Libraries that the hook has found, sorted by name.
    pub libraries: Vec<WalletLibrary>,
    /// Number of messages and calls that were refused since the sidecar started.
    pub refusals: u64,
    /// The last refusal; null if there was none.
    pub last_refusal: Option<WalletRefusal>,
    /// Address of the axon, if the sidecar publishes it instead of the subnet's code.
    pub axon: Option<String>,
    /// Whether the hook leaves missing wallets and `finney` as they are.
    #[serde(default)]
    pub strict: bool,
    /// The missing wallet that falls back to the hotkey: `WALLET/HOTKEY`, or `WALLET` if only its public coldkey was read.
    pub fallback: Option<String>,
    /// URL at which the sidecar relays connections to the chain; null without `--chain-listen`.
    pub relay: Option<String>,
}

/// A Python library whose signatures the hook sends to the sidecar.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WalletLibrary {
    /// Name of the package, such as `bittensor`.
    #[schema(max_length = 64)]
    pub name: String,
    /// Version of the package.
    #[schema(max_length = 64)]
    pub version: String,
}

/// A message or call from the subnet's code that was not signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WalletRefusal {
    /// Reason, as one word in `CamelCase`.
    pub reason: String,
    /// What was refused, and the fix. This never contains the message.
    pub detail: String,
    /// Time of the refusal, in seconds since 1970.
    pub time_s: u64,
}

/// Request of `POST /v1/wallet/sign`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"message": "aGVsbG8="})))]
pub struct WalletSignRequest {
    /// Message in base64, at most 16 MiB before encoding.
    #[schema(pattern = "^[A-Za-z0-9+/]*={0,2}$")]
    pub message: String,
}

/// Response of `POST /v1/wallet/sign`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WalletSignBody {
    /// Signature: `0x` and 128 hex digits.
    pub signature: String,
    /// Whether the message was signed between `<Bytes>` and `</Bytes>`, because it has the form of an extrinsic's payload.
    pub wrapped: bool,
}

/// Request of `POST /v1/wallet/calls`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"call": "AAAIaGk=", "name": "System.remark", "wait": "inclusion"})))]
pub struct WalletCallRequest {
    /// The call in the chain's encoding (SCALE), in base64.
    #[schema(pattern = "^[A-Za-z0-9+/]*={0,2}$")]
    pub call: String,
    /// Pallet and name of the call, such as `SubtensorModule.set_weights`. If the bytes are another call in the current
    /// runtime, the request is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Requests with the same key are executed once. Alternative to the header `Idempotency-Key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 128, pattern = "^[!-~]+$")]
    pub idempotency_key: Option<String>,
    /// Event after which the request returns. Default: `finalization`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<WaitFor>)]
    pub wait: Option<String>,
}

/// Request of `POST /v1/wallet/report`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"python": "3.12.1", "libraries": [{"name": "bittensor", "version": "10.5.0"}]})))]
pub struct WalletReportRequest {
    /// Version of Python.
    #[schema(max_length = 64)]
    pub python: String,
    /// Libraries that the hook has found in this process.
    #[serde(default)]
    #[schema(max_items = 32)]
    pub libraries: Vec<WalletLibrary>,
    /// A message or call that the hook could not pass on, with the cause and the fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 1024)]
    pub refusal: Option<String>,
    /// A missing wallet that the subnet's code tried to read. The first one becomes `fallback` in the status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 256)]
    pub missing_wallet: Option<String>,
}

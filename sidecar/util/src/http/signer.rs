//! The signer and its signatures.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Hotkey;

/// State of a signer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SignerState {
    /// The signer checks the lease and the chain, or waits until a previous lease has ended.
    Starting,
    /// This process holds the lease and signs.
    Held,
    /// Another process holds the lease.
    Waiting,
    /// The lease cannot be read or renewed.
    Unreachable,
    /// This process holds the lease and signs messages, but no extrinsics: the directory of the journal cannot be used, or the
    /// hotkey has not allowed its delegate to act for it.
    MessagesOnly,
    /// The signer has paused what the validator or miner needs, because another process signs with this hotkey. With
    /// `--strict-lease`, it has stopped until an administrator acknowledges that.
    ForeignSigner,
    /// This process released the lease, because the sidecar is stopping.
    Released,
}

/// Status of a signer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignerStatus {
    /// State of the signer.
    pub state: SignerState,
    /// Time at which this process acquired the lease, in RFC 3339; null if it does not hold the lease.
    pub held_since: Option<String>,
    /// Lease epoch; null if this process does not hold the lease. The epoch increases with each new holder.
    pub epoch: Option<u64>,
    /// Reason for the state, as one word in `CamelCase`.
    pub reason: String,
    /// Reason why the signer does not sign, and the fix; null if it signs.
    pub detail: Option<String>,
    /// The pod behind the reason `PreviousPodActive`; absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_pod: Option<PreviousPodStatus>,
    /// Whether the sidecar has the hotkey, has got a valid signature from its remote signer, or has found the grant of its delegate.
    #[serde(default)]
    pub has_proved_hotkey: bool,
}

/// A pod that held the signing lease earlier and appears to be still setting weights.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PreviousPodStatus {
    /// Kubernetes node on which the previous pod ran.
    pub machine: String,
    /// Time at which the sidecar last detected weights from the previous pod, in seconds since 1970.
    pub weights_seen_s: u64,
}

/// Response of `GET /v1/signer`, on the unix socket only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignerBody {
    /// Hotkey of the signatures.
    pub hotkey: Hotkey,
    /// Status of the signer.
    #[serde(flatten)]
    pub status: SignerStatus,
    /// Message domains of the signer policy.
    pub domains: Vec<String>,
    /// Chain calls that the signer policy allows.
    pub calls: Vec<String>,
}

/// Request of `POST /v1/sign`. Give the message as text or as base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({"domain": "app", "text": "hello"})))]
pub struct SignRequest {
    /// Purpose of the message: one of the domains of the signer policy, or `http/request`. This domain signs the text of an
    /// HTTP request as it is, for clients that create the headers themselves.
    pub domain: String,
    /// Message in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^[A-Za-z0-9+/]*={0,2}$")]
    pub message: Option<String>,
    /// Message as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// Response of `POST /v1/sign`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignBody {
    /// Signature: `0x` and 128 hex digits.
    pub signature: String,
    /// Hotkey that signed.
    pub hotkey: Hotkey,
    /// Signature scheme: `sr25519`.
    pub scheme: String,
    /// Signed bytes in base64: the message with the prefix or frame of its domain.
    pub signed: String,
    /// Lease epoch.
    pub epoch: u64,
}

/// Request of `POST /v1/signer/acknowledge`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({})))]
pub struct AcknowledgeRequest {
    /// Accept only signatures by other processes that were found before this block. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(format = "uint64")]
    pub before_block: Option<u64>,
}

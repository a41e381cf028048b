//! Remote signing: the hotkey stays on another machine, and the sidecar sends its signing requests there.
//!
//! `docs/reference/signing.md` describes the protocol.
//! As with SSH, each side knows the other's public TLS key. The server does
//! not trust its clients: it works out what it is being asked to sign, and applies the same policy as a sidecar.

mod chain;
mod client;
mod identity;
mod server;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sidecar_transport::identity::KeyId;
use sidecar_util::{BlockHash, CryptoType, Hotkey};

pub(crate) use client::RemoteSigner;
pub use identity::{create_identity, parse_identity};
pub use server::{Server, ServerConfig};

/// The path of the remote signer's only HTTP endpoint.
const SIGN_PATH: &str = "/v1/sign";

/// Maximum size of a signing request. A weight commit for 2,500 neurons takes 32 KiB, and the request contains it
/// twice, in base64.
const BODY_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of a request to sign a wallet's message. It fits a 16 MiB message in base64, plus the surrounding JSON.
pub const WALLET_BODY_BYTES_MAX: usize = 22 * 1024 * 1024;

/// The settings for connecting to a remote signer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteConfig {
    /// Hotkey that the remote signer holds.
    pub hotkey: Hotkey,
    /// Signature algorithm of the hotkey.
    pub crypto: CryptoType,
    /// Host and port of the remote signer.
    pub address: String,
    /// The ID of the remote signer's public TLS key.
    pub id: KeyId,
    /// TLS key of this sidecar.
    pub identity_file: PathBuf,
}

/// The body of a request to the remote signer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SignBody {
    hotkey: Hotkey,
    /// `sr25519` or `ed25519`.
    scheme: String,
    /// The bytes to sign, in base64.
    payload: String,
    /// Parts of an extrinsic. Absent for messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    extrinsic: Option<ExtrinsicBody>,
}

/// Parts of an extrinsic, from which the remote signer derives the payload again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExtrinsicBody {
    /// Call with its arguments, in base64.
    call: String,
    nonce: u64,
    birth: u64,
    birth_hash: BlockHash,
    era_blocks: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SignatureBody {
    /// `0x` and 128 hex digits.
    signature: String,
}

//! The signer trait: a key that may be in this process, on another machine, or absent.

use async_trait::async_trait;

use crate::{BlockHash, Hotkey};

/// Signature algorithm of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[expect(missing_docs, reason = "the names are those of the algorithms")]
pub enum CryptoType {
    #[default]
    Sr25519,
    Ed25519,
}

impl CryptoType {
    /// Name of the algorithm in wallets and requests.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sr25519 => "sr25519",
            Self::Ed25519 => "ed25519",
        }
    }

    /// Parses a name in any case, or the number of the algorithm in wallet files.
    pub fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "sr25519" | "1" => Some(Self::Sr25519),
            "ed25519" | "0" => Some(Self::Ed25519),
            _ => None,
        }
    }
}

/// An extrinsic that is ready to be signed. A remote signer recomputes `payload` from the other fields, so that it
/// knows what it is signing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsignedExtrinsic {
    /// The bytes that the signature covers.
    pub payload: Vec<u8>,
    /// Call with its arguments, as the runtime encodes them.
    pub call: Vec<u8>,
    /// The account's nonce: the number of extrinsics that it has sent before.
    pub nonce: u64,
    /// Block after which the extrinsic can be included.
    pub birth: u64,
    /// Hash of the `birth` block.
    pub birth_hash: BlockHash,
    /// Number of blocks in which the extrinsic can be included.
    pub era_blocks: u64,
}

/// An error that prevented signing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
#[non_exhaustive]
pub enum SignError {
    #[error(
        "this sidecar has no access to the hotkey {hotkey}: its key can only submit extrinsics for the hotkey; use a \
         remote signer (--remote-signer) for messages, requests and the group"
    )]
    NoKey { hotkey: Hotkey },
    #[error("remote signer `{address}` is unavailable ({cause}): check its address, its log and the network")]
    Unavailable { address: String, cause: String },
    #[error("remote signer `{address}` refused to sign: {cause}")]
    Refused { address: String, cause: String },
    /// A keypair that the user supplied, such as one from a wallet library, failed to sign.
    #[error("the keypair did not sign: {cause}")]
    Keypair { cause: String },
}

impl SignError {
    /// The reason as one word in `CamelCase`, from a fixed set.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NoKey { .. } => "NoHotkey",
            Self::Unavailable { .. } => "RemoteSignerUnavailable",
            Self::Refused { .. } => "RemoteSignerRefused",
            Self::Keypair { .. } => "KeypairFailed",
        }
    }
}

/// Signs with one key.
#[async_trait]
pub trait Sign: Send + Sync {
    /// Returns the account of the key.
    fn hotkey(&self) -> Hotkey;

    /// Returns the signature algorithm of the key. Fiber's schemes support sr25519 only.
    fn crypto(&self) -> CryptoType {
        CryptoType::Sr25519
    }

    /// Returns whether this signer is known to have the private key. A remote signer proves this with its first valid
    /// signature.
    fn has_key(&self) -> bool {
        true
    }

    /// Creates a signature of a message. For sr25519, the context is `substrate`.
    ///
    /// # Errors
    /// The key is not available.
    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError>;

    /// Creates the signature of an extrinsic.
    ///
    /// # Errors
    /// The key is not available.
    async fn sign_extrinsic(&self, extrinsic: &UnsignedExtrinsic) -> Result<[u8; 64], SignError> {
        self.sign(&extrinsic.payload).await
    }
}

/// A signer for a hotkey whose private key is not available to this process. Signing always fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbsentKey(pub Hotkey);

#[async_trait]
impl Sign for AbsentKey {
    fn has_key(&self) -> bool {
        false
    }

    fn hotkey(&self) -> Hotkey {
        self.0
    }

    async fn sign(&self, _message: &[u8]) -> Result<[u8; 64], SignError> {
        Err(SignError::NoKey { hotkey: self.0 })
    }
}

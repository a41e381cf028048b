//! The author of a value in the store, with a proof that anyone can verify. `sidecar-store` creates and verifies
//! proofs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Hotkey;

/// Response of `GET /v1/store/author`: the current value of a key and its author.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuthorBody {
    /// Key in base64.
    pub key: String,
    /// Value in base64.
    pub value: String,
    /// Revision of the last change of the key.
    pub revision: i64,
    /// Proof of the author; null if the value was written through a store without signatures.
    pub proof: Option<ValueProof>,
}

/// Proof that a hotkey has written a value under a key. All signatures and digests are hex digits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ValueProof {
    /// Hotkey that has written the value.
    pub hotkey: Hotkey,
    /// ID of the group for which the hotkey signed.
    pub group: String,
    /// Public ed25519 key of the process that signed for the hotkey.
    pub process_key: String,
    /// Number of the process key. Each start of a sidecar has a higher one.
    pub generation: u64,
    /// Signature of the hotkey for the process key.
    pub certificate: String,
    /// Number of the envelope that contained the value.
    pub sequence: u64,
    /// Digest of everything in the envelope except keys and values.
    pub rest: String,
    /// Digests that lead from the value to the signature. Each step has four, and one of them is that of the previous step.
    pub path: Vec<Vec<String>>,
    /// Signature of the process key for the envelope.
    pub signature: String,
}

/// Response of `GET /v1/store/authors`: one page of the keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuthorsBody {
    /// The keys of this page, in order.
    pub keys: Vec<KeyAuthor>,
    /// The parameter `start` for the next page; null after the last page.
    pub next: Option<String>,
}

/// Who has written the current value of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyAuthor {
    /// Key in base64.
    pub key: String,
    /// Revision of the last change of the key.
    pub revision: i64,
    /// Size of the value, in bytes.
    pub size: usize,
    /// Hotkey that has signed the value; null if there is no valid proof.
    #[schema(value_type = Option<Hotkey>)]
    pub hotkey: Option<String>,
}

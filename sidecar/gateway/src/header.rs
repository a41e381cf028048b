//! Block headers. Subscriptions deliver a header without its hash, so the gateway computes the hash to save a call.

use codec::{Compact, Encode as _};
use serde::Deserialize;
use sidecar_util::BlockHash;

use crate::Json;

/// Encoding of the digest item `RuntimeEnvironmentUpdated`.
const RUNTIME_UPDATED: [u8; 1] = [8];

/// A block header, together with the fields that the gateway needs from it.
#[derive(Debug, Clone)]
pub(crate) struct Header {
    pub(crate) hash: BlockHash,
    pub(crate) parent: BlockHash,
    pub(crate) number: u32,
    /// Whether this block's state contains a different runtime from its parent's.
    pub(crate) upgrades: bool,
    pub(crate) json: Json,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fields {
    parent_hash: BlockHash,
    number: String,
    state_root: BlockHash,
    extrinsics_root: BlockHash,
    digest: Digest,
}

#[derive(Deserialize)]
struct Digest {
    logs: Vec<String>,
}

impl Header {
    /// Parses a header and computes its hash. Returns `None` if the JSON is not a header.
    pub(crate) fn parse(json: Json) -> Option<Self> {
        let fields: Fields = serde_json::from_str(json.get()).ok()?;
        let number = hex_number(&fields.number)?;
        let logs = fields.digest.logs.iter().map(hex::decode).collect::<Result<Vec<_>, _>>().ok()?;

        let mut encoded = fields.parent_hash.0.to_vec();
        encoded.extend(Compact(number).encode());
        encoded.extend(fields.state_root.0);
        encoded.extend(fields.extrinsics_root.0);
        encoded.extend(Compact(u32::try_from(logs.len()).ok()?).encode());
        encoded.extend(logs.iter().flatten());

        let upgrades = logs.iter().any(|log| *log == RUNTIME_UPDATED);
        Some(Self { hash: BlockHash(blake2(&encoded)), parent: fields.parent_hash, number, upgrades, json })
    }
}

pub(crate) fn hex_number(text: &str) -> Option<u32> {
    u32::from_str_radix(text.strip_prefix("0x")?, 16).ok()
}

/// Computes the 256-bit Blake2 hash, which the chain uses for blocks and extrinsics.
pub(crate) fn blake2(bytes: &[u8]) -> [u8; 32] {
    let hash = blake2b_simd::Params::new().hash_length(32).hash(bytes);
    hash.as_bytes().try_into().expect("the hash has the requested length")
}

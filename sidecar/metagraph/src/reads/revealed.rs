//! Timelocked commitments that the chain has decrypted.

use std::collections::BTreeMap;

use serde_json::json;
use sidecar_util::chain::{AtBlock, RevealedCommitment};
use sidecar_util::{Hotkey, NetUid};
use subxt::ext::codec::DecodeAll as _;

use super::block::{Block, Encoded, Name};
use super::{At, COMMITMENTS, Reads};
use crate::ChainError;

const WHAT: &str = "the revealed commitments";
const REVEALED: Name<'_> = (COMMITMENTS, "RevealedCommitments");

impl Reads {
    /// Like [`Self::revealed_commitments`] without a channel, but for all hotkeys of a subnet.
    pub async fn all_revealed_commitments(
        &self,
        netuid: NetUid,
        at: At,
    ) -> Result<AtBlock<BTreeMap<Hotkey, Vec<RevealedCommitment>>>, ChainError> {
        let of_hotkey = |hotkey: &Encoded, all: &Encoded| {
            let all: Vec<_> = all.decode(WHAT)?;
            Ok((hotkey.decode::<[u8; 32]>(WHAT)?.into(), all.into_iter().map(revealed).collect()))
        };
        let read = move |block: Block| async move {
            let entries = block.entries(WHAT, REVEALED, &[json!(netuid)]).await?;
            entries.iter().filter_map(|(keys, all)| Some(of_hotkey(keys.get(1)?, all))).collect()
        };
        self.read(at, read).await
    }
}

/// Converts a revealed commitment, removing the length prefix that the SDKs and the submitter add before encryption.
/// Data without that prefix is left unchanged.
pub(super) fn revealed((bytes, block): (Vec<u8>, u64)) -> RevealedCommitment {
    let bytes = Vec::<u8>::decode_all(&mut bytes.as_slice()).unwrap_or(bytes);
    RevealedCommitment { block, bytes: hex::encode_prefixed(&bytes), text: String::from_utf8(bytes).ok() }
}

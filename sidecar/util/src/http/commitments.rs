//! Commitments that the sidecar reads from the chain for each request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::chain::{Commitment, RevealedCommitment};
use crate::{BlockHash, Hotkey, NetUid};

/// Response of `GET /v1/commitments`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CommitmentsBody {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Number of the block at which the commitments were read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// The current commitment of each hotkey that has one, sorted by hotkey.
    pub commitments: Vec<Commitment>,
}

/// Response of `GET /v1/commitments/revealed`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevealedCommitmentsBody {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Number of the block at which the commitments were read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// The last revealed commitments by hotkey, oldest first. Hotkeys without any are left out.
    #[schema(value_type = BTreeMap<String, Vec<RevealedCommitment>>)]
    pub hotkeys: BTreeMap<Hotkey, Vec<RevealedCommitment>>,
}

//! Events of `GET /v1/watch`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{EntryEvent, EntryReason, EntryState, NodeKind};
use crate::{BlockHash, Hotkey, Tao, Uid};

/// Entry of the registry in the events of `GET /v1/watch`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EntryBody {
    /// Hotkey of the validator or miner.
    pub hotkey: Hotkey,
    /// Kind of neuron: validator or miner.
    pub kind: NodeKind,
    /// UID of the neuron, or its last UID if it is no longer registered.
    pub uid: Uid,
    /// State in the registry.
    pub state: EntryState,
    /// Reason for the state.
    pub reason: EntryReason,
    /// Stake weight, in alpha.
    pub stake: Tao,
    /// Whether the neuron has a validator permit.
    pub validator_permit: bool,
    /// Block of the last change of `state`.
    pub block: u64,
}

/// Data of the event `snapshot` of `GET /v1/watch`: the whole registry. Later events contain changes only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WatchSnapshot {
    /// Number of the last change in the snapshot.
    pub sequence: u64,
    /// Block of the metagraph; null before the first metagraph.
    pub block: Option<u64>,
    /// All entries of the registry.
    pub entries: Vec<EntryBody>,
}

/// Data of the event `registry` of `GET /v1/watch`: an entry of the registry changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WatchChange {
    /// Number of the change. Numbers increase, also after a restart, but can skip values.
    pub sequence: u64,
    /// Type of the change.
    pub event: EntryEvent,
    /// Entry after the change; the last entry if it was removed.
    pub entry: EntryBody,
}

/// Data of the event `metagraph` of `GET /v1/watch`: the sidecar read a new block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WatchBlock {
    /// Number of the change. Numbers increase, also after a restart, but can skip values.
    pub sequence: u64,
    /// Number of the block.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
}

//! Validators and miners in the registry.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{BlockHash, Hotkey, Neuron, Tao, Uid};

/// Kind of neuron: validator or miner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeKind {
    /// Joins the Raft group.
    Validator,
    /// Does not join the Raft group.
    Miner,
}

/// State of a validator or miner in the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EntryState {
    /// Registered on the chain, not verified yet.
    Discovered,
    /// The stake is sufficient and was checked recently.
    Verified,
    /// Verified, and answered recently.
    Active,
    /// Not registered any more, or does not answer. The entry is removed later.
    Inactive,
    /// The stake is below the Network's minimum.
    BelowStake,
}

/// Reason for the state of a registry entry, or for the result of a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EntryReason {
    /// Registered on the chain, and no authenticated message was received yet.
    Registered,
    /// The stake weight and the validator permit are sufficient.
    Verified,
    /// An authenticated message was received recently.
    Alive,
    /// The last authenticated message is too old.
    Silent,
    /// Not registered any more.
    Deregistered,
    /// Not registered on the subnet.
    NotRegistered,
    /// The stake weight is below the Network's minimum.
    BelowMinimumStake,
    /// The chain gave no validator permit to the neuron.
    NoValidatorPermit,
}

impl EntryReason {
    /// Name in JSON, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Registered => "registered",
            Self::Verified => "verified",
            Self::Alive => "alive",
            Self::Silent => "silent",
            Self::Deregistered => "deregistered",
            Self::NotRegistered => "not_registered",
            Self::BelowMinimumStake => "below_minimum_stake",
            Self::NoValidatorPermit => "no_validator_permit",
        }
    }
}

/// Type of a change in the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EntryEvent {
    /// The hotkey is new on the chain.
    Discovered,
    /// The neuron is accepted now: its state became `verified` or `active`.
    Activated,
    /// The neuron is no longer accepted.
    Deactivated,
    /// The state or its reason changed, but the neuron is accepted or rejected as before.
    Changed,
    /// The entry was removed, some time after the hotkey left the chain.
    Removed,
}

impl EntryEvent {
    /// Name in JSON, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Discovered => "discovered",
            Self::Activated => "activated",
            Self::Deactivated => "deactivated",
            Self::Changed => "changed",
            Self::Removed => "removed",
        }
    }
}

/// Number of validators and miners in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct RegistryStatus {
    /// Number of all entries.
    pub total: usize,
    /// Number of entries in each state.
    pub states: BTreeMap<EntryState, usize>,
}

/// Validator in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ValidatorBody {
    /// Hotkey of the validator.
    pub hotkey: Hotkey,
    /// UID of the validator.
    pub uid: Uid,
    /// State in the registry.
    pub state: EntryState,
    /// Reason for the state.
    pub reason: EntryReason,
    /// Stake weight, in alpha.
    pub stake: Tao,
    /// Whether the validator has a validator permit.
    pub validator_permit: bool,
    /// Block of the last change of this entry.
    pub block: u64,
}

/// Response of `GET /v1/validators`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ValidatorsBody {
    /// Block of the metagraph.
    pub block: u64,
    /// Validators, sorted by UID.
    pub validators: Vec<ValidatorBody>,
}

/// Response of `GET /v1/validators/{hotkey}/verify`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VerifyBody {
    /// Hotkey of the request.
    pub hotkey: Hotkey,
    /// Whether the hotkey is a validator of this subnet with sufficient stake.
    pub verified: bool,
    /// Reason for the result: `verified`, `not_registered`, `below_minimum_stake` or `no_validator_permit`.
    pub reason: EntryReason,
    /// UID of the neuron; null if the hotkey is not registered.
    pub uid: Option<Uid>,
    /// Stake weight, in alpha.
    pub stake: Tao,
    /// Minimum stake weight of the Network, in alpha.
    pub minimum_stake: Tao,
    /// Block of the metagraph that was checked.
    pub block: u64,
    /// Whether the metagraph was already in memory. False if the sidecar read the chain for this request.
    pub cached: bool,
}

/// Validator or miner, with its data from the chain and its state in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeBody {
    /// Data from the chain.
    #[serde(flatten)]
    pub neuron: Neuron,
    /// Kind of neuron: validator or miner.
    pub kind: NodeKind,
    /// State in the registry.
    pub state: EntryState,
    /// Reason for the state.
    pub reason: EntryReason,
    /// Whether the last probe could connect to the axon. Any process can accept the connection; `state` shows whether
    /// the neuron's hotkey answered. Null if this sidecar has not probed the current address: the neuron has no public
    /// axon, the first probe is still pending, or probes are off. Miners probe validators only.
    pub reachable: Option<bool>,
    /// Time since which `reachable` has its value, in RFC 3339; null if `reachable` is null.
    pub reachable_since: Option<String>,
    /// Block of the last change of `state`.
    pub state_since: u64,
}

/// Response of `GET /v1/nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodesBody {
    /// Block of the metagraph.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// Number of neurons that match the filters. The response may contain fewer if the request has a `limit`.
    pub total: usize,
    /// Validators and miners, in the requested order.
    pub nodes: Vec<NodeBody>,
}

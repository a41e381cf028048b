//! The status of a sidecar.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{GroupStatus, MechanismStatus, NodeKind, RegistryStatus, ServingStatus, SignerStatus};
use crate::wallet::WalletStatus;
use crate::{BlockHash, EpochConsensus, Hotkey, NetUid, Neuron, Tao};

/// `GET /v1/status`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatusBody {
    /// Version of the sidecar.
    pub version: String,
    /// Name of the Network.
    pub network: String,
    /// Whether this sidecar belongs to a validator or a miner.
    pub kind: NodeKind,
    /// Hotkey of the validator or miner.
    pub hotkey: Hotkey,
    /// Signature scheme of the hotkey: `sr25519` or `ed25519`; absent while the sidecar starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hotkey_scheme: Option<String>,
    /// Subnet of the Network.
    pub netuid: NetUid,
    /// Connection to the chain.
    pub chain: ChainStatus,
    /// Neuron of the hotkey; null if the hotkey is not registered.
    pub neuron: Option<Neuron>,
    /// Weights, commits and incentive of the hotkey in each mechanism of the subnet; empty if the hotkey is not registered.
    #[serde(default)]
    pub mechanisms: Vec<MechanismStatus>,
    /// Number of validators and miners in the registry.
    pub registry: RegistryStatus,
    /// Raft group of the validators; null for a miner, and until the Network has a group.
    pub group: Option<GroupStatus>,
    /// Signer of the hotkey; absent while the sidecar starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<SignerStatus>,
    /// On-chain limits for this validator or miner; null until the sidecar has read the metagraph.
    #[serde(default)]
    pub limits: Option<LimitsStatus>,
    /// Extrinsics submitted for this validator or miner; null until the signer has started.
    #[serde(default)]
    pub submissions: Option<SubmissionsStatus>,
    /// Scheduled snapshots of the store; null if the Network has no schedule, and for a miner.
    #[serde(default)]
    pub snapshots: Option<SnapshotsStatus>,
    /// Wallet provided to the subnet's code; absent if the sidecar has no `--wallet-mode`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wallet: Option<WalletStatus>,
    /// Checkpoints of the validator's files; absent until `state save` has reported to this sidecar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointStatus>,
    /// Whether the miner is serving validators; absent for a validator, and without `--axon-program` or
    /// `--axon-upstream`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<ServingStatus>,
    /// The file system of the data directory, at an earlier request for the status; absent in the first response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskStatus>,
}

/// Space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskStatus {
    /// Bytes in use.
    pub used_bytes: u64,
    /// Bytes that a user other than root can still write.
    pub free_bytes: u64,
}

/// Connection of a sidecar to the chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChainStatus {
    /// Endpoint in use; null if no endpoint is connected.
    pub endpoint: Option<String>,
    /// Whether the metagraph is current.
    pub synced: bool,
    /// Reason, if `synced` is false.
    pub error: Option<String>,
    /// Genesis hash of the chain.
    pub genesis_hash: Option<BlockHash>,
    /// Whether this is a development chain: the Network allows private addresses, and the chain is neither mainnet nor
    /// testnet. False until the sidecar has connected.
    #[serde(default)]
    pub local: bool,
    /// Version of the chain's runtime.
    pub spec_version: Option<u32>,
    /// Block of the last metagraph.
    pub block: Option<u64>,
    /// Age of the last metagraph, in seconds.
    pub age_s: Option<u64>,
    /// Consensus of the subnet. With `null`, only one validator has a permit and sets weights, and no neuron has
    /// validator trust.
    #[serde(default)]
    pub epoch_consensus: Option<EpochConsensus>,
    /// The hotkey that has replaced this validator's or miner's hotkey on the subnet with `swap_hotkey`; absent if
    /// there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hotkey_successor: Option<Hotkey>,
}

/// The error for a validator or miner whose hotkey was swapped for another, as [`ChainStatus::hotkey_successor`]
/// reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the hotkey was swapped for {successor} on this subnet: configure the new hotkey")]
pub struct HotkeySwapped {
    /// The new hotkey.
    pub successor: Hotkey,
}

/// On-chain limits for a validator or miner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitsStatus {
    /// First block in which the chain accepts new weights of the hotkey for mechanism 0; null if the hotkey is not registered.
    pub next_weights_block: Option<u64>,
    /// Number of blocks after which weights no longer count, if the validator sets no new ones.
    pub activity_cutoff_blocks: u64,
    /// Free balance of the account that pays the fees, in TAO; null if it is unknown. This is the coldkey, or the delegate that
    /// signs for the hotkey. The sidecar reads the balance every 25 blocks, and after the neuron has set weights.
    pub fee_balance: Option<Tao>,
    /// Free balance of the hotkey's own account, in TAO; null if it is unknown. The sidecar reads it every 300 blocks, or every 25
    /// while there is a `funds_warning`.
    #[serde(default)]
    pub hotkey_balance: Option<Tao>,
    /// Which funds malicious code could take with a signed message, and the fix; null if there are hardly any.
    #[serde(default)]
    pub funds_warning: Option<String>,
}

/// Extrinsics submitted for a validator or miner.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct SubmissionsStatus {
    /// Number of submissions without a final result.
    pub open: usize,
    /// Time of the oldest submission without a final result, in seconds since 1970; null if there are none.
    pub open_since_s: Option<u64>,
    /// First block of the epoch in which the chain reveals the next committed weights; null if there are none.
    pub next_reveal_block: Option<u64>,
    /// Block at which the chain should have revealed the last committed weights, if it has not revealed them; null otherwise.
    #[serde(default)]
    pub overdue_reveal_block: Option<u64>,
    /// Whether the last submission failed because the account cannot pay the fee.
    #[serde(default)]
    pub fee_unpaid: bool,
    /// Why the sidecar cannot set weights with the chain's current runtime, and the fix; null if it can.
    #[serde(default)]
    pub unsupported: Option<String>,
    /// Newest block with weights or a commit that this sidecar has sent in the last 48 hours, or 0.
    #[serde(default)]
    pub weights_block: Option<u64>,
    /// Mechanisms for which the validator has requested weights in the last 48 hours. Absent in version 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_mechanisms: Option<Vec<u8>>,
    /// Time at which the validator requested the weights of `weights_block`, in seconds since 1970; absent without
    /// weights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights_requested_s: Option<u64>,
    /// Time of the last weights that were refused for their version key, in seconds since 1970; null if newer ones succeeded.
    #[serde(default)]
    pub version_refused_s: Option<u64>,
}

/// Scheduled snapshots of the store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct SnapshotsStatus {
    /// Path of the last snapshot; null if there is none.
    pub last_file: Option<String>,
    /// Time of the last snapshot, in seconds since 1970; null if there is none.
    pub last_time_s: Option<u64>,
    /// Reason why the last attempt failed, and the fix; null if it succeeded.
    pub problem: Option<String>,
}

/// Checkpoints of the validator's files.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct CheckpointStatus {
    /// Time at which the directory was last saved or found equal to the newest checkpoint, in milliseconds since 1970; null if it
    /// never was.
    pub time_ms: Option<u64>,
    /// Size of the files in the newest checkpoint, in bytes.
    pub bytes: u64,
    /// Cause of `problem`, as one word in `CamelCase`, such as `TooLarge`; null if there is no problem.
    pub reason: Option<String>,
    /// Why the last attempt failed or skipped files, and the fix; null if it copied everything.
    pub problem: Option<String>,
}

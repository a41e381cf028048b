//! Data that the sidecar reads from the chain for each request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{BlockHash, Coldkey, NetUid, Tao, Uid};

/// Response of `GET /v1/weights` and `/v1/bonds`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MatrixBody {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Mechanism of the subnet.
    pub mechanism: u8,
    /// Number of the block at which the values were read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// One row for each neuron that has values, sorted by UID.
    pub rows: Vec<MatrixRow>,
}

/// Values of one neuron.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MatrixRow {
    /// UID of the neuron that set the values.
    pub uid: Uid,
    /// Values, sorted by UID.
    pub values: Vec<MatrixValue>,
}

/// Value for one neuron.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MatrixValue {
    /// UID of the neuron that the value applies to.
    pub uid: Uid,
    /// Value as the chain stores it. Only the ratio to the other values of the row matters.
    pub value: u16,
}

/// Response of `GET /v1/hyperparameters`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HyperparametersBody {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Number of the block at which the values were read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// Hyperparameters by their names on the chain.
    pub hyperparameters: BTreeMap<String, serde_json::Value>,
}

/// Response of `GET /v1/identities`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IdentitiesBody {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Number of the block at which the identities were read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// Identity of the subnet, with the field names of the chain; null if the subnet has no identity.
    pub subnet: Option<BTreeMap<String, String>>,
    /// Identities of the requested coldkeys by address. Coldkeys without an identity are left out.
    #[schema(value_type = BTreeMap<String, BTreeMap<String, String>>)]
    pub coldkeys: BTreeMap<Coldkey, BTreeMap<String, String>>,
}

/// Response of `GET /v1/balances/{coldkey}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalanceBody {
    /// Coldkey that owns the balance.
    pub coldkey: Coldkey,
    /// Number of the block at which the balance was read.
    pub block: u64,
    /// Hash of the block.
    pub block_hash: BlockHash,
    /// Free balance in TAO, including the frozen part.
    pub free: Tao,
    /// Reserved balance, in TAO.
    pub reserved: Tao,
    /// Part of the free balance that cannot be spent, in TAO.
    pub frozen: Tao,
}

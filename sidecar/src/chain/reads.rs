//! Chain data that the HTTP API reads for each request. The trait separates the handlers from the chain client, so that
//! tests of the handlers need no chain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use serde::Serialize;
use sidecar_metagraph::{At, ChainError, QuerierHandle, with_purpose};
use sidecar_util::chain::{AtBlock, Balance, HyperparamValue, WeightRow};
use sidecar_util::config::NetworkConfig;
pub(crate) use sidecar_util::http::{
    BalanceBody, HyperparametersBody, IdentitiesBody, MatrixBody, MatrixRow, MatrixValue,
};
use sidecar_util::{Coldkey, NetUid, Uid};
use tokio::sync::watch;

/// The `purpose` under which the metrics count RPC calls made for the HTTP API.
pub(crate) const PURPOSE: &str = "read";

/// Reads the chain at a block. Without a block, the last final block is used.
#[async_trait]
pub(crate) trait ChainReads: Send + Sync {
    async fn matrix(&self, asked: MatrixQuery) -> Result<MatrixBody, ReadFailure>;

    async fn hyperparameters(&self, block: Option<u64>) -> Result<HyperparametersBody, ReadFailure>;

    /// Reads the on-chain identities of the subnet and of `coldkeys`.
    async fn identities(&self, coldkeys: BTreeSet<Coldkey>, block: Option<u64>) -> Result<IdentitiesBody, ReadFailure>;

    async fn balance(&self, coldkey: Coldkey, block: Option<u64>) -> Result<BalanceBody, ReadFailure>;
}

/// Reason for a failed read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReadFailure {
    /// The block or subnet does not exist, the state of the block was discarded, or the runtime lacks this data.
    Absent(String),
    /// The chain cannot be read. `reason` is one word from a fixed set.
    Chain { reason: &'static str, detail: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Matrix {
    Weights,
    Bonds,
}

/// A query for the weights or bonds matrix, or for one neuron's row of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MatrixQuery {
    pub(crate) matrix: Matrix,
    pub(crate) mechanism: u8,
    pub(crate) uid: Option<Uid>,
    pub(crate) block: Option<u64>,
}

/// Performs chain reads over the querier's existing connection.
pub(crate) struct QuerierReads {
    pub(crate) chain: QuerierHandle,
    pub(crate) network: watch::Receiver<Arc<NetworkConfig>>,
}

impl QuerierReads {
    fn netuid(&self) -> NetUid {
        self.network.borrow().netuid
    }
}

fn map<T, U>(found: AtBlock<T>, change: impl FnOnce(T) -> U) -> AtBlock<U> {
    AtBlock { block: found.block, block_hash: found.block_hash, value: change(found.value) }
}

fn at(block: Option<u64>) -> At {
    block.map_or(At::Head, At::Block)
}

impl From<ChainError> for ReadFailure {
    fn from(error: ChainError) -> Self {
        let reason = match &error {
            ChainError::Argument(_)
            | ChainError::NoBlock { .. }
            | ChainError::Unsupported { .. }
            | ChainError::StateDiscarded { .. } => {
                return Self::Absent(error.to_string());
            }
            ChainError::RateLimited { .. } => "RateLimited",
            ChainError::Decode { .. } => "DecodeFailed",
            ChainError::Rpc { .. } => "RequestRefused",
            _ => "EndpointDown",
        };
        Self::Chain { reason, detail: error.chain() }
    }
}

fn matrix_row(row: WeightRow) -> MatrixRow {
    let mut values: Vec<_> = row.targets.into_iter().map(|(uid, value)| MatrixValue { uid, value }).collect();
    values.sort_by_key(|value| value.uid);
    MatrixRow { uid: row.uid, values }
}

/// Returns the non-empty text fields of an on-chain identity, by field name.
fn texts<T: Serialize>(identity: &T) -> BTreeMap<String, String> {
    let fields = serde_json::to_value(identity).ok();
    let fields = fields.as_ref().and_then(serde_json::Value::as_object).into_iter().flatten();
    let texts = fields.filter_map(|(name, text)| Some((name.clone(), text.as_str()?.to_owned())));
    texts.filter(|(_, text)| !text.is_empty()).collect()
}

#[async_trait]
impl ChainReads for QuerierReads {
    async fn matrix(&self, asked: MatrixQuery) -> Result<MatrixBody, ReadFailure> {
        with_purpose(PURPOSE, self.read_matrix(asked)).await
    }

    async fn hyperparameters(&self, block: Option<u64>) -> Result<HyperparametersBody, ReadFailure> {
        with_purpose(PURPOSE, self.read_hyperparameters(block)).await
    }

    async fn identities(&self, coldkeys: BTreeSet<Coldkey>, block: Option<u64>) -> Result<IdentitiesBody, ReadFailure> {
        with_purpose(PURPOSE, self.read_identities(coldkeys, block)).await
    }

    async fn balance(&self, coldkey: Coldkey, block: Option<u64>) -> Result<BalanceBody, ReadFailure> {
        with_purpose(PURPOSE, self.read_balance(coldkey, block)).await
    }
}

impl QuerierReads {
    async fn read_matrix(&self, asked: MatrixQuery) -> Result<MatrixBody, ReadFailure> {
        let (reads, netuid, mechanism, at) = (self.chain.reads(), self.netuid(), asked.mechanism, at(asked.block));
        let found = match (asked.matrix, asked.uid) {
            (Matrix::Weights, None) => map(reads.weights(netuid, mechanism, at).await?, |matrix| matrix.rows),
            (Matrix::Bonds, None) => map(reads.bonds(netuid, mechanism, at).await?, |matrix| matrix.rows),
            (Matrix::Weights, Some(uid)) => map(reads.weights_of(netuid, mechanism, uid, at).await?, |row| vec![row]),
            (Matrix::Bonds, Some(uid)) => map(reads.bonds_of(netuid, mechanism, uid, at).await?, |row| vec![row]),
        };
        let rows = found.value.into_iter().filter(|row| !row.targets.is_empty()).map(matrix_row);
        Ok(MatrixBody { netuid, mechanism, block: found.block, block_hash: found.block_hash, rows: rows.collect() })
    }

    async fn read_hyperparameters(&self, block: Option<u64>) -> Result<HyperparametersBody, ReadFailure> {
        let netuid = self.netuid();
        let found = self.chain.reads().hyperparameters(netuid, at(block)).await?;
        let values = found
            .value
            .ok_or_else(|| ReadFailure::Absent(format!("no subnet with netuid {netuid} at block {}", found.block)))?;
        let plain = |value: HyperparamValue| match value {
            HyperparamValue::Bool(value) => value.into(),
            HyperparamValue::Integer(value) => value.into(),
            HyperparamValue::Tao(value) => value.to_string().into(),
            HyperparamValue::Fraction(value) => value.into(),
        };
        Ok(HyperparametersBody {
            netuid,
            block: found.block,
            block_hash: found.block_hash,
            hyperparameters: values.values.into_iter().map(|(name, value)| (name, plain(value))).collect(),
        })
    }

    async fn read_identities(
        &self,
        coldkeys: BTreeSet<Coldkey>,
        block: Option<u64>,
    ) -> Result<IdentitiesBody, ReadFailure> {
        let (reads, netuid) = (self.chain.reads(), self.netuid());
        let subnet = reads.subnet_identity(netuid, at(block)).await?;
        let mut found = BTreeMap::new();
        for coldkey in coldkeys {
            // Read all identities at the same block.
            if let Some(identity) = reads.identity(coldkey, At::Hash(subnet.block_hash)).await?.value {
                found.insert(coldkey, texts(&identity));
            }
        }
        let (block, block_hash) = (subnet.block, subnet.block_hash);
        Ok(IdentitiesBody { netuid, block, block_hash, subnet: subnet.value.as_ref().map(texts), coldkeys: found })
    }

    async fn read_balance(&self, coldkey: Coldkey, block: Option<u64>) -> Result<BalanceBody, ReadFailure> {
        let found = self.chain.reads().balance(coldkey, at(block)).await?;
        let Balance { free, reserved, frozen, .. } = found.value;
        Ok(BalanceBody { coldkey, block: found.block, block_hash: found.block_hash, free, reserved, frozen })
    }
}

//! Derives an extrinsic's signing payload from its parts, for a signer that does not trust the process that built it.

use sidecar_util::{BlockHash, Endpoint, UnsignedExtrinsic, ValueError};

use super::chain_link::ChainLink as _;
use super::decoded::{CallName, DecodedCall};
use super::link::{Era, RpcLink};
use super::unsigned::Unsigned;
use crate::request_limiter::RequestLimiters;
use crate::source::{ChainSource as _, Head};
use crate::{ChainConnection, ChainError};

/// What an extrinsic does, and the bytes that its signature covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// The call.
    pub call: DecodedCall,
    /// The bytes to sign.
    pub payload: Vec<u8>,
}

/// Decodes unsigned extrinsics and derives their signing payloads, using the metadata of a trusted subtensor node.
pub struct ExtrinsicInspector(RpcLink, ChainConnection);

impl ExtrinsicInspector {
    /// Connects to a node that the signer trusts.
    ///
    /// # Errors
    /// The node cannot be used.
    pub async fn connect(endpoint: &Endpoint, limiters: &RequestLimiters) -> Result<Self, ChainError> {
        let connection = ChainConnection::open(endpoint, limiters.of(endpoint)).await?;
        Ok(Self(RpcLink::over(connection.clone()), connection))
    }

    /// Whether the connection is open, as far as the client knows.
    pub fn is_open(&self) -> bool {
        self.1.is_open()
    }

    /// Returns a reader that uses this inspector's connection.
    pub fn reads(&self) -> crate::Reads {
        crate::Reads::over(self.1.clone())
    }

    /// Genesis hash of the node's chain.
    pub fn genesis_hash(&self) -> BlockHash {
        self.0.genesis_hash()
    }

    /// Decodes the extrinsic's call with the current runtime, and derives the bytes to sign. The `payload` that comes
    /// with `extrinsic` is ignored. The inner error means that a sidecar cannot sign the call.
    ///
    /// # Errors
    /// The node cannot be read.
    pub async fn inspect(&self, extrinsic: &UnsignedExtrinsic) -> Result<Result<Inspected, ValueError>, ChainError> {
        let block = self.0.block(self.1.head().await?).await?;
        let UnsignedExtrinsic { call, nonce, birth, birth_hash, era_blocks, .. } = extrinsic;
        let unsignable = |why: String| ValueError::new("call", hex::encode_prefixed(call), why);
        let decoded = match DecodedCall::of(&block, call) {
            Ok(decoded) => decoded,
            Err(error) => return Ok(Err(error)),
        };
        let CallName { pallet, call: name, .. } = decoded.name;
        let (.., arguments) = block.typed_call((pallet, name), &decoded.arguments)?;
        let era = Era { anchor: Head { number: *birth, hash: *birth_hash }, blocks: *era_blocks };
        let unsigned = Unsigned::new(&block, subxt::tx::dynamic(pallet, name, arguments), *nonce, era).await?;
        let payload = unsigned.payload().map_err(|error| unsignable(format!("cannot be signed: {}", error.chain())));
        Ok(payload.map(|payload| Inspected { call: decoded, payload }))
    }
}

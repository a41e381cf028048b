//! An extrinsic without its signature.
//!
//! The signer can be anything that signs bytes: a key in this process, a remote signer, or a wallet library of the
//! user.

use sidecar_util::{BlockHash, CryptoType, Hotkey, UnsignedExtrinsic};
use subxt::config::substrate::H256;
use subxt::config::{DefaultExtrinsicParamsBuilder, ParamsFor};
use subxt::ext::scale_value::Composite;
use subxt::tx::DynamicPayload;
use subxt::utils::{AccountId32, MultiSignature};

use super::journal::ExtrinsicHash;
use super::link::Era;
use crate::ChainError;
use crate::client::undecodable;
use crate::reads::block::Block;
use crate::runtime::{AtBlock, RuntimeConfig};

/// How error messages refer to the call that is being encoded.
const CALL: &str = "the call";

/// A call that is ready to be signed, for inclusion in the blocks of an era.
pub struct Unsigned {
    at: AtBlock,
    call: DynamicPayload<Composite<()>>,
    nonce: u64,
    era: Era,
}

/// A signed extrinsic.
#[derive(Debug, Clone)]
pub struct Signed {
    /// The extrinsic in the format of the chain.
    pub bytes: Vec<u8>,
    /// Its hash.
    pub hash: ExtrinsicHash,
    pub(crate) birth: u64,
    pub(crate) death: u64,
}

impl Unsigned {
    /// Prepares `call` for signing with the runtime of `block`.
    pub(crate) async fn new(
        block: &Block,
        call: DynamicPayload<Composite<()>>,
        nonce: u64,
        era: Era,
    ) -> Result<Self, ChainError> {
        Ok(Self { at: block.runtimes.calls.at(block.head).await?, call, nonce, era })
    }

    fn params(&self) -> ParamsFor<RuntimeConfig> {
        let Era { anchor, blocks } = self.era;
        DefaultExtrinsicParamsBuilder::<RuntimeConfig>::new()
            .mortal_from_unchecked(blocks, anchor.number, H256(anchor.hash.0))
            .nonce(self.nonce)
            .build()
    }

    /// The bytes that the signature covers.
    ///
    /// # Errors
    /// The runtime does not have the call, or the call has other arguments.
    pub fn payload(&self) -> Result<Vec<u8>, ChainError> {
        let signable = self.at.tx().create_signable_offline(&self.call, self.params());
        signable.and_then(|signable| signable.signer_payload()).map_err(undecodable(CALL))
    }

    /// Returns the signing payload and the parts that it is built from, so that a signer can derive the payload itself.
    pub(crate) fn parts(&self) -> Result<UnsignedExtrinsic, ChainError> {
        Ok(UnsignedExtrinsic {
            payload: self.payload()?,
            call: self.at.tx().call_data(&self.call).map_err(undecodable(CALL))?,
            nonce: self.nonce,
            birth: self.era.anchor.number,
            birth_hash: self.era.anchor.hash,
            era_blocks: self.era.blocks,
        })
    }

    /// Adds the signature of an account.
    ///
    /// # Errors
    /// As for [`Self::payload`].
    pub fn sign(&self, account: &Hotkey, crypto: CryptoType, signature: [u8; 64]) -> Result<Signed, ChainError> {
        let signature = match crypto {
            CryptoType::Sr25519 => MultiSignature::Sr25519(signature),
            CryptoType::Ed25519 => MultiSignature::Ed25519(signature),
        };
        let transactions = self.at.tx();
        let signed = transactions
            .create_signable_offline(&self.call, self.params())
            .and_then(|mut signable| {
                signable.sign_with_account_and_signature(&AccountId32(*account.as_bytes()), &signature)
            })
            .map_err(undecodable(CALL))?;
        Ok(Signed {
            hash: ExtrinsicHash(BlockHash(signed.hash().0)),
            bytes: signed.into_encoded(),
            birth: self.era.anchor.number,
            death: self.era.death(),
        })
    }
}

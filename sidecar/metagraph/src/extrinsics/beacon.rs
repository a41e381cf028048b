//! Selects the public key of the drand beacon with which weights are encrypted.
//!
//! Anyone who controls this key can read a weight commit immediately, and can make the chain drop it. The key of
//! drand's "quicknet" network is therefore built in. Only a chain that the user has declared local may specify another
//! key, as the development chain does.

use scale_decode::DecodeAsType;
use sidecar_util::BlockHash;
use sidecar_util::config::PUBLIC_CHAINS;

use crate::ChainError;
use crate::reads::block::{Block, Encoded, Name};
use crate::source::ChainSource as _;

const QUICKNET_KEY: &str = "83cf0f2896adee7eb8b5f01fcad3912212c437e0073e911fb90022d3e760183c8c4b450b6a0a6c3ac6a5776a2d1064510d1fec758c921cc22b0e17e63aaf4bcb5ed66304de9cf809bd274ca73bab4af5a6e9c76a4bc09e76eae8991ef5ece45a";

const BEACON_CONFIG: Name<'_> = ("Drand", "BeaconConfig");

/// Where the drand beacon's public key comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Beacon {
    /// Always use the built-in quicknet key, whatever the endpoint reports.
    #[default]
    Quicknet,
    /// The user has declared the chain local. The key comes from `Drand.BeaconConfig`, unless the chain is a known public one.
    OfLocalChain,
}

/// The public key of a drand beacon: a compressed BLS key that uses the same scheme as drand's quicknet network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeaconKey(pub(super) Vec<u8>);

/// The chain's `BeaconConfiguration`.
#[derive(Default, DecodeAsType)]
struct RawBeaconConfig {
    public_key: Vec<u8>,
}

impl BeaconKey {
    /// Returns the built-in key of drand's quicknet network, which the public Bittensor chains use.
    pub fn quicknet() -> Self {
        Self(hex::decode(QUICKNET_KEY).unwrap_or_default())
    }
}

impl Beacon {
    /// Returns the key source for a chain. `is_local` is whether the user has declared the chain local.
    pub fn of_chain(is_local: bool) -> Self {
        if is_local { Self::OfLocalChain } else { Self::Quicknet }
    }

    fn is_chosen_by(self, genesis_hash: BlockHash) -> bool {
        self == Self::OfLocalChain && !PUBLIC_CHAINS.contains(&&*genesis_hash.to_string())
    }

    /// Returns the beacon key with which to encrypt a commit made at `block`.
    pub(super) async fn key(self, block: &Block) -> Result<BeaconKey, ChainError> {
        const WHAT: &str = "the key of the beacon";
        if !self.is_chosen_by(block.connection.genesis_hash()) || !block.has_entry(BEACON_CONFIG) {
            return Ok(BeaconKey::quicknet());
        }
        let config = block.storage(WHAT, BEACON_CONFIG, &[]).await?;
        let RawBeaconConfig { public_key } = Encoded::or_default(config.as_ref(), WHAT)?;
        Ok(if public_key.is_empty() { BeaconKey::quicknet() } else { BeaconKey(public_key) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_chain_never_chooses_the_key() {
        let other = BlockHash([7; 32]);
        assert!(Beacon::OfLocalChain.is_chosen_by(other));
        assert!(!Beacon::Quicknet.is_chosen_by(other));
        for public in PUBLIC_CHAINS {
            assert!(!Beacon::OfLocalChain.is_chosen_by(public.parse().unwrap()));
        }
    }
}

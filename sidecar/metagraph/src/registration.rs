//! Identifies the subnet behind a netuid. The chain dissolves subnets and reuses their netuids, so the registration
//! block is part of a subnet's identity, just as the genesis hash identifies a chain.

use sidecar_util::{BlockHash, NetUid};

use crate::ChainProblem;

/// The identity of a subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Registration {
    /// Genesis hash of its chain.
    pub genesis_hash: BlockHash,
    /// Its netuid.
    pub netuid: NetUid,
    /// Block in which the subnet was registered under this netuid.
    pub block: u64,
}

impl Registration {
    /// Fails with `SubnetReplaced` if the subnet was not registered in the expected block. That block is `configured`
    /// or, if none is configured, the block of `followed`, provided that `followed` has the same chain and netuid.
    pub(crate) fn check(self, configured: Option<u64>, followed: Option<Self>) -> Result<Self, ChainProblem> {
        let Self { genesis_hash, netuid, block: found } = self;
        let followed = followed.filter(|followed| (followed.genesis_hash, followed.netuid) == (genesis_hash, netuid));
        match configured.or(followed.map(|followed| followed.block)) {
            Some(expected) if expected != found => Err(ChainProblem::SubnetReplaced { netuid, expected, found }),
            _ => Ok(self),
        }
    }
}

//! Commitments that stay encrypted until a given drand round, when the chain decrypts and publishes them.

use serde::{Deserialize, Serialize};
use sidecar_util::{NetUid, ValueError};
use subxt::ext::codec::Encode as _;

use super::beacon::Beacon;
use super::call::Call;
use super::failure::SubmitError;
use super::plan::Planned;
use super::timelock::{drand_round_at, encrypt};
use crate::reads::block::Block;

/// The plaintext of a timelocked commitment. It is encrypted afresh each time that an extrinsic is signed for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelockedCommitment {
    /// Up to 512 bytes.
    pub data: Vec<u8>,
    /// The drand round whose signature decrypts the data.
    pub round: u64,
}

impl TimelockedCommitment {
    pub(super) async fn plan(&self, block: &Block, netuid: NetUid, beacon: Beacon) -> Planned<Call> {
        const WHAT: &str = "the time of the block";
        let (call, round) = ("set_commitment", self.round);
        let now_ms = block.storage(WHAT, ("Timestamp", "Now"), &[]).await?.map(|now| now.decode(WHAT)).transpose()?;
        // `drand_round_at` counts from 0, and the beacon from 1.
        let published = drand_round_at(now_ms.unwrap_or(0)) + 1;
        if round <= published {
            let expected = format!("has passed, so everybody could read the data: use a round above {published}");
            return Ok(Err(SubmitError::Argument { call, source: ValueError::new("reveal_round", round, expected) }));
        }
        // Add a length prefix before encrypting, as the Bittensor SDKs do. They remove it when they read the data.
        Ok(match encrypt(&beacon.key(block).await?, &self.data.encode(), round) {
            Ok(encrypted) => Ok(Call::set_timelocked_commitment(netuid, &encrypted, round)),
            Err(error) => Err(SubmitError::NotOffered { call, why: error.to_string() }),
        })
    }
}

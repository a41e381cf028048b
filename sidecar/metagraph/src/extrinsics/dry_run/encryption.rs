//! Checks whether the chain could decrypt a weight commit. A dry run cannot show this, because the chain accepts any
//! bytes as a commit.

use scale_decode::DecodeAsType;
use serde_json::{Value as Json, json};

use super::{DryRun, DryRunError, TestWeights};
use crate::ChainError;
use crate::extrinsics::beacon::Beacon;
use crate::extrinsics::facts::block_interval;
use crate::extrinsics::timelock::{decrypt, drand_round_at, encrypt};
use crate::reads::block::{Encoded, Name};
use crate::reads::commits::{QUEUE, RawCommit};

const WHAT: &str = "the rounds of the beacon";

/// How a commit made by this release compares with the chain's drand beacon and with other validators' commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encryption {
    /// Whether a test message that was encrypted for a past drand round can be decrypted with the signature that the
    /// chain stores for that round. `None` if the chain stores no such signature.
    pub opens: Option<bool>,
    /// Number of rounds by which the chain's newest stored drand round lags behind the block's timestamp.
    pub rounds_late: u64,
    /// The drand round for which a new commit would be encrypted.
    pub round: u64,
    /// Number of commits that the chain has queued for the same epoch as a new commit.
    pub waiting: usize,
    /// Number of those queued commits whose drand round is within half an epoch of `round`.
    pub agreeing: usize,
}

#[derive(DecodeAsType)]
struct RawPulse {
    round: u64,
    signature: Vec<u8>,
}

impl DryRun {
    /// Checks how the test weights would be encrypted. Returns `None` if the subnet does not use commit-reveal.
    pub async fn encryption(&self, test: &TestWeights, beacon: Beacon) -> Result<Option<Encryption>, DryRunError> {
        let Some(reveal) = self.plan(test, beacon).await?.reveal else { return Ok(None) };
        let (block, facts, netuid) = (&self.block, &test.facts, test.weights.netuid);
        let entries: [(Name<'_>, &[Json]); 3] = [
            (("Drand", "LastStoredRound"), &[]),
            (("Drand", "OldestStoredRound"), &[]),
            (("SubtensorModule", "SubnetEpochIndex"), &[json!(netuid)]),
        ];
        let values = block.values(WHAT, &entries).await?;
        let number = |index: usize| Encoded::or_default::<u64>(values[index].as_ref(), WHAT);
        let (newest, oldest) = (number(0)?, number(1)?);
        // A commit belongs to the epoch of the next block.
        let epoch = number(2)?.saturating_add((facts.next_epoch <= facts.block + 1).into());

        let queue = block.storage(WHAT, QUEUE, &[json!(netuid), json!(epoch)]).await?;
        let queue: Vec<RawCommit> = Encoded::or_default(queue.as_ref(), WHAT)?;
        let half_epoch = block_interval(block, facts.now_ms).await?.unwrap_or_default() * u32::from(facts.tempo) / 2;
        let half_epoch_ms = u64::try_from(half_epoch.as_millis()).unwrap_or(u64::MAX);
        let now = drand_round_at(facts.now_ms);
        let tolerance = drand_round_at(facts.now_ms.saturating_add(half_epoch_ms)) - now + 1;
        Ok(Some(Encryption {
            // A development chain stores only the rounds that commits have needed.
            opens: self.opens(beacon, [newest, oldest]).await?,
            rounds_late: now.saturating_sub(newest),
            round: reveal.round,
            waiting: queue.len(),
            agreeing: queue.iter().filter(|(.., round)| round.abs_diff(reveal.round) <= tolerance).count(),
        }))
    }

    /// Returns whether a test message survives encryption and decryption, using the first of `rounds` whose drand
    /// signature the chain stores. Returns `None` if the chain stores neither.
    async fn opens(&self, beacon: Beacon, rounds: [u64; 2]) -> Result<Option<bool>, ChainError> {
        const MESSAGE: &[u8] = b"weights";
        for round in rounds {
            let Some(pulse) = self.block.storage(WHAT, ("Drand", "Pulses"), &[json!(round)]).await? else { continue };
            let RawPulse { round, signature } = pulse.decode(WHAT)?;
            let ciphertext = encrypt(&beacon.key(&self.block).await?, MESSAGE, round).ok();
            let message = ciphertext.and_then(|ciphertext| decrypt(&ciphertext, &signature));
            return Ok(Some(message.as_deref() == Some(MESSAGE)));
        }
        Ok(None)
    }
}

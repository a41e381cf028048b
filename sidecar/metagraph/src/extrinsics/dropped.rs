//! Explains why the chain dropped a timelocked weight commit.
//!
//! The chain does not report an error when a reveal fails. However, its state contains all inputs of the reveal: the
//! ciphertext, the drand signature that decrypts it, and the subnet's rules. This module uses them to replay the
//! reveal. Reveals run at the start of a block, so they see the state of the parent block.

use scale_decode::DecodeAsType;
use serde_json::json;
use sidecar_util::Alpha;

use super::facts::{WeightsFacts, weights_facts};
use super::failure::{SubmitError, remedy_of};
use super::plan::{Stage, StakeShortfall, check_weights_at};
use super::request::Weights;
use super::timelock::{Payload, decrypt};
use crate::queries::METAGRAPH_API;
use crate::reads::block::{Block, Encoded, Name};
use crate::reads::commits::own_commits;
use crate::source::Head;
use crate::{At, ChainError, Committer, Reads};

const WHAT: &str = "the cause of a lost commit";
const PULSES: Name<'_> = ("Drand", "Pulses");
const STAKE_THRESHOLD: Name<'_> = ("SubtensorModule", "StakeThreshold");

/// Index of `total_stake` in the chain's enum `SelectiveMetagraphIndex`.
const TOTAL_STAKE: u16 = 69;

/// The check that a weight commit failed when the chain revealed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DropCause {
    /// The chain's name for the error. The chain does not name failures that occur before it checks the weights, so
    /// those are called `UndecryptableCommit`, `InvalidCommitPayload` and `CommitOfAnotherHotkey`.
    pub reason: String,
    /// A message with the offending values and the fix.
    pub message: String,
}

impl DropCause {
    fn new(reason: &str, text: &str) -> Self {
        let fix = match reason {
            "IncorrectWeightVersionKey" => "update the validator",
            "UndecryptableCommit" | "InvalidCommitPayload" => "update the validator's Bittensor library",
            "CommitOfAnotherHotkey" => "encrypt the weights with the hotkey that commits them",
            "NotEnoughStakeToSetWeights" | "NeuronNoValidatorPermit" => "add stake",
            "UidsLengthExceedUidsInSubNet" | "UidVecContainInvalidOne" => "read the metagraph again",
            "WeightVecLengthIsLow" => "set weights for more uids",
            "TooManyWeightsForNullMechanism" => "set fewer weights",
            "DuplicateUids" => "set one weight for each uid",
            "SettingWeightsTooFast" => "set weights again, now that commit-reveal is off",
            "HotKeyNotRegisteredInSubNet" => "register the hotkey",
            other => remedy_of(other),
        };
        Self { reason: reason.to_owned(), message: format!("{text}: {fix}") }
    }

    /// Returns true if the commit's content caused the failure, and false if any weights from this hotkey would have
    /// failed.
    pub fn is_in_content(&self) -> bool {
        !matches!(
            self.reason.as_str(),
            "HotKeyNotRegisteredInSubNet"
                | "NotEnoughStakeToSetWeights"
                | "NeuronNoValidatorPermit"
                | "SettingWeightsTooFast"
        )
    }
}

#[derive(DecodeAsType)]
struct RawPulse {
    signature: Vec<u8>,
}

#[derive(DecodeAsType)]
struct RawStakes {
    total_stake: Option<Vec<u64>>,
}

impl Reads {
    /// Explains why the chain dropped the commits for `epoch` in the final block `number`. Returns the block in which
    /// each commit was made, with the cause. Commits that pass all known checks are omitted.
    ///
    /// This needs at most eight calls.
    pub async fn drop_causes(
        &self,
        committer: Committer,
        epoch: u64,
        number: u64,
    ) -> Result<Vec<(u64, DropCause)>, ChainError> {
        let read = move |newest: Block| async move {
            let (parent, block) = futures::try_join!(older(&newest, number.saturating_sub(1)), older(&newest, number))?;
            causes(&parent, &block, committer, epoch).await
        };
        Ok(self.read(At::Head, read).await?.value)
    }
}

/// Returns an older block, reusing the newest block's runtime. The runtime rarely differs, and looking it up would cost
/// two more calls.
async fn older(newest: &Block, number: u64) -> Result<Block, ChainError> {
    let head = Head { number, hash: newest.connection.block_hash(number).await? };
    Ok(Block { head, ..newest.clone() })
}

async fn causes(
    parent: &Block,
    block: &Block,
    committer: Committer,
    epoch: u64,
) -> Result<Vec<(u64, DropCause)>, ChainError> {
    let Committer { netuid, mechanism, hotkey } = committer;
    let (commits, facts) =
        futures::try_join!(own_commits(parent, committer, epoch), weights_facts(parent, netuid, mechanism, &hotkey))?;
    let shortfall = match &facts {
        Some(facts) if !facts.owner => stake_shortfall(parent, committer, facts.uid).await?,
        _ => None,
    };
    // The development chain only stores a pulse (the drand signature for a round) in the block that uses it.
    let rounds: Vec<_> = commits.iter().map(|(.., round)| [json!(round)]).collect();
    let entries: Vec<_> = rounds.iter().map(|round| (PULSES, &round[..])).collect();
    let pulses = block.values(WHAT, &entries).await?;

    let mut causes = Vec::new();
    for ((_, committed_at, ciphertext, round), pulse) in commits.into_iter().zip(pulses) {
        let Some(pulse) = pulse else { continue };
        let RawPulse { signature } = pulse.decode(WHAT)?;
        let cause = match open(committer, &ciphertext, round, &signature) {
            Ok(weights) => failed_check(facts.as_ref(), &weights, shortfall),
            Err(cause) => Some(cause),
        };
        if let Some(cause) = cause {
            causes.push((committed_at, cause));
        }
    }
    Ok(causes)
}

async fn stake_shortfall(block: &Block, committer: Committer, uid: u16) -> Result<Option<StakeShortfall>, ChainError> {
    if !block.has_entry(STAKE_THRESHOLD) {
        return Ok(None);
    }
    let threshold: u64 = Encoded::or_default(block.storage(WHAT, STAKE_THRESHOLD, &[]).await?.as_ref(), WHAT)?;
    // No storage entry has the stake weight, which includes the stake of parent hotkeys.
    let arguments = [json!(committer.netuid), json!([TOTAL_STAKE])];
    let stakes: Option<RawStakes> = block.call(WHAT, METAGRAPH_API, &arguments).await?.decode(WHAT)?;
    Ok(match stakes.and_then(|stakes| stakes.total_stake?.get(usize::from(uid)).copied()) {
        Some(stake) if stake < threshold => {
            Some(StakeShortfall { stake: Alpha::from_rao(stake), threshold: Alpha::from_rao(threshold) })
        }
        _ => None,
    })
}

/// Decrypts a commit with the drand signature of its round, and returns the weights in it.
fn open(committer: Committer, ciphertext: &[u8], round: u64, signature: &[u8]) -> Result<Weights, DropCause> {
    let Some(message) = decrypt(ciphertext, signature) else {
        let text = format!("it could not decrypt the weights with drand round {round} of its beacon");
        return Err(DropCause::new("UndecryptableCommit", &text));
    };
    let Some(Payload { hotkey, uids, values, version_key }) = Payload::decode(&message) else {
        let text = format!("the {} decrypted bytes are not weights", message.len());
        return Err(DropCause::new("InvalidCommitPayload", &text));
    };
    if let Some(other) = hotkey.filter(|hotkey| *hotkey != committer.hotkey) {
        return Err(DropCause::new("CommitOfAnotherHotkey", &format!("the weights are those of hotkey {other}")));
    }
    let (netuid, mecid) = (committer.netuid, Some(committer.mechanism));
    Ok(Weights { netuid, mecid, uids, hotkeys: Vec::new(), values, version_key })
}

fn failed_check(
    facts: Option<&WeightsFacts>,
    weights: &Weights,
    shortfall: Option<StakeShortfall>,
) -> Option<DropCause> {
    let Some(facts) = facts else {
        return Some(DropCause::new("HotKeyNotRegisteredInSubNet", "the subnet has no neuron with this hotkey"));
    };
    match check_weights_at(Stage::Reveal(shortfall), facts, weights) {
        Err(SubmitError::Refused { name, text, .. }) => Some(DropCause::new(&name, &text)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;
    use sidecar_util::{EpochConsensus, Hotkey, NetUid};
    use subxt::ext::codec::Encode as _;

    use super::*;
    use crate::extrinsics::encrypt_for_round;
    use crate::extrinsics::plan::tests::{facts, weights};

    #[test]
    fn commits_open_as_on_the_real_runtime() {
        let recorded = include_str!("../../../../e2e/devchain/tests/vectors/real-runtime-425.json");
        let recorded = &serde_json::from_str::<Value>(recorded).unwrap()["revealed_with_quicknet"];
        let bytes = |field: &str| hex::decode(&recorded[field].as_str().unwrap()[2..]).unwrap();
        let own: Hotkey = recorded["hotkey"].as_str().unwrap().parse().unwrap();
        let result = |hotkey, commit: &[u8]| match open(
            Committer { netuid: NetUid(1), mechanism: 0, hotkey },
            commit,
            2000,
            &bytes("signature"),
        ) {
            Ok(weights) => json!([weights.uids, weights.values, weights.version_key]),
            Err(cause) => json!(cause.reason),
        };
        let mut commit = bytes("commit");
        assert_eq!(result(own, &commit), json!([recorded["uids"], recorded["values"], recorded["version_key"]]));
        assert_eq!(result(Hotkey::from([1; 32]), &commit), "CommitOfAnotherHotkey");
        assert_eq!(result(own, &encrypt_for_round(b"text", 2000).unwrap()), "InvalidCommitPayload");
        let without_hotkey = (vec![3_u16], vec![9_u16], 7_u64).encode();
        assert_eq!(result(own, &encrypt_for_round(&without_hotkey, 2000).unwrap()), json!([[3], [9], 7]));
        assert_eq!(result(own, &encrypt_for_round(&without_hotkey, 2001).unwrap()), "UndecryptableCommit");
        // The length of the encrypted message.
        commit[184..192].fill(0x7f);
        assert_eq!(result(own, &commit), "UndecryptableCommit");
    }

    #[test]
    fn each_check_of_a_reveal_has_its_cause() {
        // The commit itself advanced `last_update`. The commit-reveal version is not checked again at the reveal.
        let usual = || WeightsFacts { commit_reveal: true, commit_reveal_version: 5, last_update: 999, ..facts() };
        let two = || weights(&[1, 2], &[1, 1]);
        assert_eq!(failed_check(Some(&usual()), &two(), None), None);
        assert_eq!(failed_check(None, &two(), None).unwrap().reason, "HotKeyNotRegisteredInSubNet");
        let null = WeightsFacts { consensus: EpochConsensus::Null, neurons: 200, mechanisms: 16, ..usual() };
        let many: Vec<u16> = (0..157).collect();
        for (facts, weights, reason, part) in [
            (usual(), weights(&[1, 2], &[1]), "WeightVecNotEqualSize", "2 uids have 1 weights"),
            (WeightsFacts { neurons: 1, ..usual() }, two(), "UidsLengthExceedUidsInSubNet", "2 uids, but"),
            (WeightsFacts { version_key: 7, ..usual() }, two(), "IncorrectWeightVersionKey", "5 is below 7: update"),
            (WeightsFacts { commit_reveal: false, ..usual() }, two(), "SettingWeightsTooFast", "block 999"),
            (WeightsFacts { permit: false, ..usual() }, two(), "NeuronNoValidatorPermit", "uid 3 has no"),
            (usual(), weights(&[2, 1, 2], &[1; 3]), "DuplicateUids", "uid 2 occurs twice"),
            (usual(), weights(&[1, 77], &[1, 1]), "UidVecContainInvalidOne", "uid 77"),
            (null, weights(&many, &[1; 157]), "TooManyWeightsForNullMechanism", "maximum is 156"),
            (usual(), weights(&[], &[]), "WeightVecLengthIsLow", "the minimum is 2"),
        ] {
            let cause = failed_check(Some(&facts), &weights, None).unwrap();
            assert!(cause.reason == reason && cause.message.contains(part), "{reason}: {cause:?}");
        }
    }
}

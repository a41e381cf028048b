//! Checks whether the chain would accept a signed call, using an extrinsic that has already expired.
//!
//! If F is the last finalised block, the extrinsic's era covers blocks F-4 to F-1. The subtensor node executes the
//! extrinsic on a copy of the state at F-3, where it was still valid. If the era were current, the endpoint could
//! submit the extrinsic for real.
//!
//! Public endpoints disable `system_dryRun`, and `validate_transaction` only runs the transaction pool's checks, so the
//! dry run calls `BlockBuilder_apply_extrinsic`.

mod encryption;

use sidecar_util::{EpochConsensus, Hotkey, NetUid, Tao, ValueError};
use subxt::metadata::ArcMetadata;

pub use self::encryption::Encryption;
use super::authority::{Signatory, missing_grant};
use super::beacon::Beacon;
use super::call::Call;
use super::chain_link::ChainLink as _;
use super::decoded::DecodedCall;
use super::facts::{WeightsFacts, weights_facts};
use super::failure::{CUSTOM, Pause, SubmitError, Verdict, remedy_of, verdict};
use super::journal::CallResult;
use super::link::{Era, RpcLink, SignError, Tips, failed_call};
use super::plan::{plan_decoded, weights_call};
use super::request::Weights;
use crate::client::undecodable;
use crate::reads::block::{Block, Encoded};
use crate::source::{ChainSource as _, Head};
use crate::{ChainConnection, ChainError, SubnetState};

/// Length of the dry run's era, in blocks. This is the shortest era that the chain supports.
const ERA_BLOCKS: u64 = 4;

/// Default number of weights in a dry run, which is the number of neurons in most subnets.
const USUAL_WEIGHTS: u16 = 256;

const WHAT: &str = "the dry run";

/// Names of the variants of Substrate's `InvalidTransaction` that precede `Custom`, in index order. The names are those
/// that `failure.rs` uses.
const INVALID: [&str; 7] =
    ["CallFiltered", "Payment", "Future", "Stale", "BadProof", "AncientBirthBlock", "ExhaustsResources"];

/// A recent chain state, with an era that was valid in that state but has since expired.
pub struct DryRun {
    link: RpcLink,
    block: Block,
    era: Era,
}

/// Why a dry run ended without showing whether the chain would accept the call.
#[derive(Debug, thiserror::Error)]
pub enum DryRunError {
    /// The chain could not be read.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// A real submission would be rejected before it is signed.
    #[error(transparent)]
    Plan(#[from] SubmitError),
    /// The signing key failed to sign.
    #[error(transparent)]
    Key(sidecar_util::SignError),
}

/// What the chain would have done with an extrinsic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DryRunVerdict {
    /// The extrinsic succeeds. For a proxy, this says nothing about the inner call.
    Accepted,
    /// The signature is valid, but the weights rate limit rejects the call because the hotkey has set weights recently.
    TooFast,
    /// The block had no room for the extrinsic.
    BlockFull,
    /// Any other error.
    Rejected {
        /// The chain's name of the error.
        name: String,
        /// What the user can do.
        fix: &'static str,
    },
}

/// Weights for a dry run. All values are equal, and their number is within the subnet's limits.
#[derive(Debug, Clone)]
pub struct TestWeights {
    /// The weights, with the lowest version key that the subnet accepts.
    pub weights: Weights,
    hotkey: Hotkey,
    facts: WeightsFacts,
}

impl TestWeights {
    /// Whether the subnet uses commit-reveal.
    pub fn commit_reveal(&self) -> bool {
        self.facts.commit_reveal
    }

    /// Returns whether the hotkey belongs to the subnet's owner, and therefore needs no stake to set weights.
    pub fn is_of_owner(&self) -> bool {
        self.facts.owner
    }

    /// Whether the hotkey needs a validator permit.
    pub fn needs_permit(&self) -> bool {
        !(self.facts.owner && self.facts.consensus == EpochConsensus::Yuma)
    }
}

impl DryRun {
    /// Selects the chain state and the era. Returns `None` if the chain has too few blocks for an expired era.
    ///
    /// # Errors
    /// The subtensor node does not have the state, or returns the state of another block.
    pub async fn open(connection: &ChainConnection) -> Result<Option<Self>, ChainError> {
        let Some(birth) = connection.finalized_head().await?.number.checked_sub(ERA_BLOCKS) else { return Ok(None) };
        let anchor = Head { number: birth, hash: connection.block_hash(birth).await? };
        let head = Head { number: birth + 1, hash: connection.block_hash(birth + 1).await? };
        let link = RpcLink::over(connection.clone());
        let block = link.block(head).await?;

        let number = block.storage(WHAT, ("System", "Number"), &[]).await?;
        let number: u64 = Encoded::or_default(number.as_ref(), WHAT)?;
        if number != head.number {
            return Err(undecodable("the state")(format!("block {} has the state of block {number}", head.number)));
        }
        Ok(Some(Self { link, block, era: Era { anchor, blocks: ERA_BLOCKS } }))
    }

    /// The subnet, or `None` if the chain has no such subnet.
    pub async fn subnet(&self, netuid: NetUid) -> Result<Option<SubnetState>, ChainError> {
        self.block.subnet(netuid, None).await
    }

    /// If the signing key may not set weights for the hotkey, returns the reason and the fix.
    pub async fn missing_grant(&self, signatory: &Signatory, netuid: NetUid) -> Result<Option<String>, ChainError> {
        missing_grant(&self.block, signatory, (netuid, 0), true).await
    }

    /// Returns the minimum stake weight required to set weights.
    pub async fn stake_threshold(&self) -> Result<Tao, ChainError> {
        let what = "the stake threshold";
        let threshold = self.block.storage(what, ("SubtensorModule", "StakeThreshold"), &[]).await?;
        Encoded::or_default(threshold.as_ref(), what).map(Tao::from_rao)
    }

    /// Builds test weights for the subnet's first mechanism. Returns `None` if the hotkey is not registered.
    pub async fn test_weights(&self, netuid: NetUid, hotkey: Hotkey) -> Result<Option<TestWeights>, ChainError> {
        let Some(facts) = weights_facts(&self.block, netuid, 0, &hotkey).await? else { return Ok(None) };
        let count = facts.min_weights.max(USUAL_WEIGHTS).min(facts.neurons);
        let uids: Vec<u16> = (0..count).take(facts.weights_max()).collect();
        let (values, version_key) = (vec![u16::MAX; uids.len()], facts.version_key);
        let weights = Weights { netuid, mecid: None, uids, hotkeys: Vec::new(), values, version_key };
        // Bypass the rate limit and permit checks, which would reject the weights before the chain sees a signature.
        let facts = WeightsFacts { last_update: 0, permit: true, ..facts };
        Ok(Some(TestWeights { weights, hotkey, facts }))
    }

    /// Builds and signs the weights call like a real submission, and dry-runs it. Returns the call's name and the
    /// verdict.
    pub async fn weights(
        &self,
        signatory: &Signatory,
        test: &TestWeights,
        beacon: Beacon,
    ) -> Result<(&'static str, DryRunVerdict), DryRunError> {
        let call = self.plan(test, beacon).await?;
        Ok((call.name, self.apply(signatory, &call).await?))
    }

    /// Decodes a call that other code, such as a validator's Bittensor library, has encoded.
    pub fn decode(&self, bytes: &[u8]) -> Result<DecodedCall, ValueError> {
        DecodedCall::of(&self.block, bytes)
    }

    /// Signs a decoded call like a real submission, and dry-runs it.
    pub async fn call(&self, signatory: &Signatory, call: &DecodedCall) -> Result<DryRunVerdict, DryRunError> {
        self.apply(signatory, &plan_decoded(&self.block, call)?).await
    }

    async fn plan(&self, test: &TestWeights, beacon: Beacon) -> Result<Call, DryRunError> {
        Ok(weights_call(&self.block, &test.hotkey, &test.weights, &test.facts, beacon).await??)
    }

    async fn apply(&self, signatory: &Signatory, call: &Call) -> Result<DryRunVerdict, DryRunError> {
        let Block { connection, head, runtimes } = &self.block;
        let nonce = self.link.nonce(&signatory.account(), *head).await?;
        let signed = self.link.sign(Tips { best: *head, finalized: *head }, call, signatory, nonce, self.era).await;
        let signed = signed.map_err(|error| match error {
            SignError::Chain(error) => DryRunError::Chain(error),
            SignError::NotOffered(why) => SubmitError::NotOffered { call: call.name, why }.into(),
            SignError::Key(error) => DryRunError::Key(error),
        })?;
        let at = head.hash.to_string();
        let result = connection.rpc().runtime_call(WHAT, "BlockBuilder_apply_extrinsic", &signed.bytes, &at).await?;
        let unknown = || undecodable(WHAT)(format!("its result is {}", hex::encode_prefixed(&result)));
        Ok(verdict_of(&result, &runtimes.calls.metadata).ok_or_else(unknown)?)
    }
}

/// Converts the result of `BlockBuilder_apply_extrinsic`, an encoded
/// `Result<Result<(), DispatchError>, TransactionValidityError>`, to a verdict. Returns `None` if the result is not
/// recognised.
fn verdict_of(result: &[u8], metadata: &ArcMetadata) -> Option<DryRunVerdict> {
    let name = match result {
        [0, 0] => return Some(DryRunVerdict::Accepted),
        [0, 1, error @ ..] => {
            let CallResult::Failed { name, .. } = failed_call(error, metadata) else { return None };
            name
        }
        [1, 0, 7, code] => CUSTOM.iter().find(|(known, _)| known == code)?.1.to_owned(),
        [1, 0, variant] => (*INVALID.get(usize::from(*variant))?).to_owned(),
        _ => return None,
    };
    Some(match verdict(&name) {
        Verdict::Wait(Pause::WeightsRate) => DryRunVerdict::TooFast,
        _ if name == "ExhaustsResources" => DryRunVerdict::BlockFull,
        // A real submission would sign again, but that cannot help here because the dry run's state is fixed.
        Verdict::RetryNow => DryRunVerdict::Rejected { name, fix: "try another endpoint, or upgrade Mycelium" },
        _ => DryRunVerdict::Rejected { fix: remedy_of(&name), name },
    })
}

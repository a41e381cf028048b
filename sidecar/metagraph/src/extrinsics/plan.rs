//! Turns a request into a call, based on the current chain state.
//!
//! Requests that the chain would reject are rejected here first, with the chain's error names and the number of blocks
//! to wait. A validator that retries every minute therefore does not send extrinsics that are bound to fail.

use std::collections::BTreeSet;

use sidecar_util::{Alpha, EpochConsensus, Hotkey, ValueError, ip_to_chain};

use super::authority::{Signatory, missing_grant};
use super::beacon::{Beacon, BeaconKey};
use super::call::{Call, Reveal, delegate_call, protocol_byte};
use super::decoded::DecodedCall;
use super::facts::{COMMIT_REVEAL_VERSION, WeightsFacts, axon, block_interval, weights_facts};
use super::failure::{FailureClass, Limit, SubmitError, verdict};
use super::permit;
use super::request::{AxonInfo, Request, Weights};
use super::submitter::GateError;
use super::timelock::{RevealClock, timelocked_commit};
use crate::ChainError;
use crate::reads::block::Block;
use crate::source::ChainSource as _;

/// What to do for a request.
#[derive(Debug)]
pub(crate) enum Plan {
    Submit(Call),
    /// Nothing needs to be submitted, because the chain has had the requested value since `block`.
    Unchanged {
        block: u64,
    },
}

/// The result of planning a request. The outer error means that the chain could not be read, and the inner error that
/// the request is rejected.
pub(crate) type Planned<T> = Result<Result<T, SubmitError>, ChainError>;

/// Builds the call for a request from the state at `block`, unless the chain already has the requested value.
pub(crate) async fn plan(block: &Block, signatory: &Signatory, request: &Request, beacon: Beacon) -> Planned<Plan> {
    // On a subtensor node that is behind, the UIDs, limits and drand round would be outdated.
    block.connection.check_current().await?;
    let hotkey = &signatory.hotkey;
    let planned = async {
        match request {
            Request::Weights(weights) => Ok(plan_weights(block, hotkey, weights, beacon).await?.map(Plan::Submit)),
            Request::Axon(axon) => plan_axon(block, hotkey, axon).await,
            Request::Commitment { netuid, timelocked: Some(timelocked), .. } => {
                Ok(timelocked.plan(block, *netuid, beacon).await?.map(Plan::Submit))
            }
            Request::Commitment { netuid, fields, .. } => Ok(Ok(Plan::Submit(Call::set_commitment(*netuid, fields)))),
            Request::Call { call, .. } => Ok(plan_decoded(block, call).map(Plan::Submit)),
        }
    };
    let (mechanism, only_weights) = ((request.netuid(), request.mecid()), delegate_call(request.name()).is_some());
    let missing = async {
        match missing_grant(block, signatory, mechanism, only_weights).await {
            // Skip the check if the runtime does not support it. The chain checks the permission anyway.
            Err(error) if error.is_runtime_mismatch() => Ok(None),
            missing => missing,
        }
    };
    let (planned, missing) = match futures::try_join!(planned, missing) {
        Ok(both) => both,
        // A retry cannot succeed until the runtime changes, so fail instead of keeping the caller waiting.
        Err(error) if error.is_runtime_mismatch() => {
            return Ok(Err(SubmitError::NotOffered { call: request.name(), why: error.chain() }));
        }
        Err(error) => return Err(error),
    };
    Ok(match (planned, missing) {
        (Ok(Plan::Submit(_)), Some(reason)) => {
            let source = GateError { reason, class: FailureClass::Stop };
            Err(SubmitError::Gate { call: request.name(), source })
        }
        (planned, _) => planned,
    })
}

/// Builds a call that the subnet's code encoded. Validation is left to the chain, so that this code gets the errors
/// that it expects.
pub(super) fn plan_decoded(block: &Block, DecodedCall { name, arguments }: &DecodedCall) -> Result<Call, SubmitError> {
    let (.., arguments) = block
        .typed_call((name.pallet, name.call), arguments)
        .map_err(|error| SubmitError::NotOffered { call: name.call, why: error.chain() })?;
    Ok(Call::decoded(*name, arguments))
}

async fn plan_weights(block: &Block, hotkey: &Hotkey, weights: &Weights, beacon: Beacon) -> Planned<Call> {
    let Some(facts) = weights_facts(block, weights.netuid, weights.mecid.unwrap_or(0), hotkey).await? else {
        let text = "the subnet has no neuron with this hotkey";
        return Ok(Err(rejected("set_weights", "HotKeyNotRegisteredInSubNet", text, None, None)));
    };
    let weights = &match weights.with_uids(block).await? {
        Ok(weights) => weights,
        Err(error) => return Ok(Err(error)),
    };
    let call = weights_call(block, hotkey, weights, &facts, beacon).await?;
    let needs_new_permit = facts.commit_reveal && !facts.permit && !facts.owner && weights.uids != [facts.uid];
    if call.is_ok() && needs_new_permit && permit::is_out_of_reach(block, weights.netuid, hotkey).await {
        let text = format!("uid {} has no validator permit, and its stake gets none in the next epoch", facts.uid);
        return Ok(Err(rejected("set_weights", "NeuronNoValidatorPermit", &text, limit(1_u8, 0_u8), None)));
    }
    Ok(call)
}

/// Checks weights whose neurons are given by UID, and builds their call: a timelocked commit if the subnet uses
/// commit-reveal, and otherwise a call that sets the weights directly.
pub(super) async fn weights_call(
    block: &Block,
    hotkey: &Hotkey,
    weights: &Weights,
    facts: &WeightsFacts,
    beacon: Beacon,
) -> Planned<Call> {
    if let Err(error) = check_weights(facts, weights) {
        return Ok(Err(error));
    }
    if !facts.commit_reveal {
        return Ok(Ok(Call::set_weights(weights)));
    }
    let Some(interval) = block_interval(block, facts.now_ms).await? else {
        let why = "the chain declares no block time and has too few blocks to measure it".to_owned();
        return Ok(Err(SubmitError::Unreachable { why }));
    };
    let clock = RevealClock {
        block: facts.block,
        now_ms: facts.now_ms,
        next_epoch: facts.next_epoch,
        tempo: facts.tempo.into(),
        period_epochs: facts.reveal_period_epochs,
        block_ms: u64::try_from(interval.as_millis()).unwrap_or(u64::MAX),
    };
    let reveal = Reveal { round: clock.round(), block: clock.reveal_block() };
    Ok(commit(&beacon.key(block).await?, hotkey, weights, reveal, facts.commit_bytes_max()))
}

async fn plan_axon(block: &Block, hotkey: &Hotkey, requested: &AxonInfo) -> Planned<Plan> {
    let (shown, rate_limit) = axon(block, requested.netuid, hotkey).await?;
    if let Some(shown) = shown {
        let (ip, ip_type) = ip_to_chain(requested.ip);
        let same = (ip, ip_type, requested.port, protocol_byte(requested.protocol), requested.version);
        if (shown.ip, shown.ip_type, shown.port, shown.protocol, shown.version) == same {
            return Ok(Ok(Plan::Unchanged { block: shown.block }));
        }
        let blocks = shown.block.saturating_add(rate_limit).saturating_sub(block.head.number + 1);
        if shown.block > 0 && blocks > 0 {
            let text = format!("last published in block {}, the rate limit is {rate_limit} blocks", shown.block);
            let limit = limit(rate_limit, rate_limit.saturating_sub(blocks));
            return Ok(Err(rejected("serve_axon", "ServingRateLimitExceeded", &text, limit, Some(blocks))));
        }
    }
    Ok(Ok(Plan::Submit(Call::serve_axon(requested))))
}

fn commit(
    key: &BeaconKey,
    hotkey: &Hotkey,
    weights: &Weights,
    reveal: Reveal,
    bytes_max: usize,
) -> Result<Call, SubmitError> {
    let Weights { uids, values, version_key, .. } = weights;
    let commit = timelocked_commit(key, hotkey, uids, values, *version_key, reveal.round)
        .map_err(|error| SubmitError::NotOffered { call: "set_weights", why: error.to_string() })?;
    if commit.len() > bytes_max {
        let expected = format!("uids need a commit of {} bytes, the maximum is {bytes_max}", commit.len());
        let source = ValueError::new("uids", uids.len(), expected);
        return Err(SubmitError::Argument { call: "set_weights", source });
    }
    Ok(Call::commit_weights(weights, &commit, reveal, COMMIT_REVEAL_VERSION))
}

/// The stage at which the chain checks weights.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// When an extrinsic sets or commits the weights. The stake check is left to the transaction pool.
    Submit,
    /// When the chain reveals a commit. Contains the shortfall if the hotkey has too little stake.
    Reveal(Option<StakeShortfall>),
}

/// A stake weight below the chain's `StakeThreshold`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StakeShortfall {
    pub(super) stake: Alpha,
    pub(super) threshold: Alpha,
}

/// Checks weights before they are signed.
fn check_weights(facts: &WeightsFacts, weights: &Weights) -> Result<(), SubmitError> {
    check_weights_at(Stage::Submit, facts, weights)
}

/// Runs the checks that the chain applies to weights at `stage`, in the chain's order.
pub(super) fn check_weights_at(stage: Stage, facts: &WeightsFacts, weights: &Weights) -> Result<(), SubmitError> {
    let reject =
        |name: &str, text: String, limit: Option<Limit>| Err(rejected("set_weights", name, &text, limit, None));
    let uids = &weights.uids;
    let is_commit = facts.commit_reveal && stage == Stage::Submit;
    if is_commit && facts.commit_reveal_version != COMMIT_REVEAL_VERSION {
        let limit = limit(facts.commit_reveal_version, COMMIT_REVEAL_VERSION);
        return reject(
            "IncorrectCommitRevealVersion",
            format!("the version is {}", facts.commit_reveal_version),
            limit,
        );
    }
    if uids.len() != weights.values.len() {
        let text = format!("{} uids have {} weights", uids.len(), weights.values.len());
        return reject("WeightVecNotEqualSize", text, None);
    }
    if weights.mecid.is_some_and(|mecid| mecid >= facts.mechanisms) {
        return reject("MechanismDoesNotExist", format!("the subnet has {} mechanisms", facts.mechanisms), None);
    }
    if uids.len() > usize::from(facts.neurons) {
        let text = format!("{} uids, but the subnet has {} neurons", uids.len(), facts.neurons);
        return reject("UidsLengthExceedUidsInSubNet", text, limit(facts.neurons, uids.len()));
    }
    if let Stage::Reveal(Some(StakeShortfall { stake, threshold })) = stage {
        return reject("NotEnoughStakeToSetWeights", format!("stake weight {stake} is below {threshold}"), None);
    }
    if weights.version_key < facts.version_key {
        let text = format!("version key {} is below {}", weights.version_key, facts.version_key);
        return reject("IncorrectWeightVersionKey", text, limit(facts.version_key, weights.version_key));
    }
    let pause = facts.rate_pause();
    // A reveal has no rate limit, unless the subnet has turned commit-reveal off since the commit.
    if pause > 0 && (is_commit || !facts.commit_reveal) {
        let name = if facts.commit_reveal { "CommittingWeightsTooFast" } else { "SettingWeightsTooFast" };
        let text = format!("last update in block {}, the rate limit is {} blocks", facts.last_update, facts.rate_limit);
        let limit = limit(facts.rate_limit, facts.rate_limit.saturating_sub(pause));
        return Err(rejected("set_weights", name, &text, limit, Some(pause)));
    }
    let only_self = *uids == [facts.uid];
    // A commit only needs a validator permit at its reveal, and the hotkey can gain a permit in the epoch before then.
    let is_exempt = facts.consensus == EpochConsensus::Yuma && (facts.owner || only_self || is_commit);
    if !(facts.permit || is_exempt) {
        let text = format!("uid {} has no validator permit", facts.uid);
        return reject("NeuronNoValidatorPermit", text, limit(1_u8, 0_u8));
    }
    let mut seen = BTreeSet::new();
    if let Some(uid) = uids.iter().find(|uid| !seen.insert(**uid)) {
        return reject("DuplicateUids", format!("uid {uid} occurs twice"), None);
    }
    if let Some(uid) = uids.iter().find(|uid| **uid >= facts.neurons) {
        let text = format!("uid {uid}, but the subnet has {} neurons", facts.neurons);
        return reject("UidVecContainInvalidOne", text, limit(facts.neurons.saturating_sub(1), *uid));
    }
    let maximum = facts.weights_max();
    if facts.consensus == EpochConsensus::Null && uids.len() > maximum {
        let text = format!("{} uids, the maximum is {maximum} with {} mechanisms", uids.len(), facts.mechanisms);
        return reject("TooManyWeightsForNullMechanism", text, limit(maximum, uids.len()));
    }
    let minimum = usize::from(facts.min_weights.min(facts.neurons)).min(maximum);
    if !only_self && uids.len() < minimum {
        let text = format!("{} uids, the minimum is {minimum}", uids.len());
        return reject("WeightVecLengthIsLow", text, limit(minimum, uids.len()));
    }
    // The storage still has `MaxWeightsLimit`, but the chain does not apply it.
    Ok(())
}

fn limit(required: impl TryInto<u64>, actual: impl TryInto<u64>) -> Option<Limit> {
    Some(Limit { required: required.try_into().ok()?, actual: actual.try_into().ok()? })
}

/// Builds the error that the chain would return, for a request that is rejected before it is signed.
fn rejected(call: &'static str, name: &str, text: &str, limit: Option<Limit>, blocks: Option<u64>) -> SubmitError {
    let class: FailureClass = verdict(name).class(blocks);
    SubmitError::Refused { call, name: name.to_owned(), text: text.to_owned(), limit, class }
}

#[cfg(test)]
pub(super) mod tests {
    use sidecar_util::NetUid;

    use super::*;

    pub(crate) fn facts() -> WeightsFacts {
        WeightsFacts {
            block: 1000,
            now_ms: 0,
            uid: 3,
            neurons: 10,
            permit: true,
            owner: false,
            mechanisms: 2,
            consensus: EpochConsensus::Yuma,
            version_key: 5,
            rate_limit: 100,
            last_update: 800,
            min_weights: 2,
            commit_reveal: false,
            commit_reveal_version: 4,
            reveal_period_epochs: 1,
            tempo: 360,
            next_epoch: 1100,
        }
    }

    pub(crate) fn weights(uids: &[u16], values: &[u16]) -> Weights {
        let (uids, values) = (uids.to_vec(), values.to_vec());
        Weights { netuid: NetUid(1), mecid: None, uids, hotkeys: Vec::new(), values, version_key: 5 }
    }

    #[test]
    fn fiber_5_3_10_the_chains_rejections_come_first_and_have_its_names() {
        let two = || weights(&[1, 2], &[1, 1]);
        let passes = |facts: &WeightsFacts, weights: &Weights| check_weights(facts, weights).unwrap();
        passes(&facts(), &weights(&[1, 2], &[3, 4]));
        let check = |facts: &WeightsFacts, weights: &Weights, name: &str, class| {
            let error = check_weights(facts, weights).unwrap_err();
            assert_eq!((error.chain_error(), error.class()), (Some(name), class), "{error}");
        };
        let (stop, configuration) = (FailureClass::Stop, FailureClass::Configuration);
        check(&facts(), &Weights { mecid: Some(2), ..two() }, "MechanismDoesNotExist", configuration);
        let few = WeightsFacts { neurons: 1, ..facts() };
        check(&few, &two(), "UidsLengthExceedUidsInSubNet", configuration);
        check(&facts(), &Weights { version_key: 4, ..two() }, "IncorrectWeightVersionKey", configuration);
        let soon = WeightsFacts { last_update: 950, ..facts() };
        check(&soon, &two(), "SettingWeightsTooFast", FailureClass::WaitBlocks(49));
        let soon = WeightsFacts { commit_reveal: true, ..soon };
        check(&soon, &two(), "CommittingWeightsTooFast", FailureClass::WaitBlocks(49));
        let none = WeightsFacts { permit: false, ..facts() };
        check(&none, &two(), "NeuronNoValidatorPermit", stop);
        passes(&WeightsFacts { owner: true, ..none.clone() }, &two());
        passes(&WeightsFacts { commit_reveal: true, ..none.clone() }, &two());
        // Every neuron may set a weight for itself.
        passes(&none, &weights(&[3], &[1]));
        check(&facts(), &weights(&[1, 10], &[1, 1]), "UidVecContainInvalidOne", configuration);
        check(&facts(), &weights(&[1], &[1]), "WeightVecLengthIsLow", configuration);
        let newer = WeightsFacts { commit_reveal: true, commit_reveal_version: 5, ..facts() };
        check(&newer, &two(), "IncorrectCommitRevealVersion", configuration);
        passes(&WeightsFacts { commit_reveal: false, ..newer }, &two());
    }

    #[test]
    fn a_commit_above_the_chains_limit_is_rejected_with_its_length() {
        let many: Vec<u16> = (0..2000).collect();
        let (weights, reveal) = (weights(&many, &many), Reveal { round: 1, block: 1 });
        let error =
            commit(&BeaconKey::quicknet(), &Hotkey::from([1; 32]), &weights, reveal, facts().commit_bytes_max())
                .unwrap_err();
        assert!(error.to_string().contains("uids: `2000` uids need a commit of"), "{error}");
    }

    #[test]
    fn null_consensus_accepts_2500_weights_divided_by_its_mechanisms() {
        let null = |mechanisms| WeightsFacts {
            consensus: EpochConsensus::Null,
            neurons: 2500,
            mechanisms,
            commit_reveal: true,
            ..facts()
        };
        let first = |count| {
            let uids: Vec<u16> = (0..count).collect();
            weights(&uids, &vec![u16::MAX; uids.len()])
        };
        for (mechanisms, maximum) in [(1, 2500), (2, 1250), (3, 833), (16, 156)] {
            let facts = null(mechanisms);
            let longest = first(maximum);
            check_weights(&facts, &longest).unwrap();
            let reveal = Reveal { round: 1, block: 1 };
            commit(&BeaconKey::quicknet(), &Hotkey::from([1; 32]), &longest, reveal, facts.commit_bytes_max()).unwrap();
            if maximum < 2500 {
                let error = check_weights(&facts, &first(maximum + 1)).unwrap_err();
                assert_eq!(error.chain_error(), Some("TooManyWeightsForNullMechanism"), "{error}");
                assert!(error.to_string().contains(&format!("the maximum is {maximum}")), "{error}");
            }
        }
        // The exceptions of Yuma do not apply, and the minimum is never above the maximum.
        let error = check_weights(&WeightsFacts { permit: false, owner: true, ..null(1) }, &weights(&[3], &[1]));
        assert_eq!(error.unwrap_err().chain_error(), Some("NeuronNoValidatorPermit"));
        check_weights(&WeightsFacts { min_weights: 1000, ..null(16) }, &first(156)).unwrap();
    }
}

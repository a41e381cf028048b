//! Classifies failed submissions, and says how to fix them.
//!
//! The chain can reject a call in two places. Either the transaction pool refuses the extrinsic (a JSON-RPC error), or
//! a block includes the extrinsic and its call fails (an event that names the error). A single table covers both, so
//! that a rate limit, for example, is handled the same way in either place. Unknown errors end the submission, because
//! a retry could do harm.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sidecar_transport::refusal::{self, GATEWAY_OUTCOME_UNKNOWN, GATEWAY_UNAVAILABLE};
use sidecar_util::{BlockHash, ValueError};

use super::journal::{CallResult, ExtrinsicHash, Receipt};
use super::request::Request;
use super::submitter::GateError;

/// What the caller can do about a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureClass {
    /// A retry may succeed immediately.
    RetryNow,
    /// A retry may succeed after this number of blocks.
    WaitBlocks(u64),
    /// The request fails until the arguments or the configuration change.
    Configuration,
    /// The request fails until a person changes something on the chain.
    Stop,
}

/// What a rejected request must wait for. Converting most variants to a number of blocks requires the chain state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// Until the rate limit of weights has passed: `WeightsSetRateLimit` after `LastUpdate`.
    WeightsRate,
    /// Until the rate limit of axons has passed: `ServingRateLimit` after the axon's block.
    ServingRate,
    /// Until the subnet's next epoch.
    NextEpoch,
    /// This number of blocks.
    Blocks(u64),
}

impl Pause {
    /// Returns the number of blocks to wait if the chain cannot be read. The values are mainnet's limits.
    pub(crate) fn fallback(self) -> u64 {
        match self {
            Self::WeightsRate => 100,
            Self::ServingRate => 50,
            Self::NextEpoch => 360,
            Self::Blocks(blocks) => blocks,
        }
    }
}

/// A `FailureClass` whose wait has not yet been converted to a number of blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    RetryNow,
    Wait(Pause),
    Configuration,
    Stop,
}

impl Verdict {
    pub(crate) fn class(self, blocks: Option<u64>) -> FailureClass {
        match self {
            Self::RetryNow => FailureClass::RetryNow,
            Self::Wait(pause) => FailureClass::WaitBlocks(blocks.unwrap_or_else(|| pause.fallback()).max(1)),
            Self::Configuration => FailureClass::Configuration,
            Self::Stop => FailureClass::Stop,
        }
    }
}

/// How to handle one chain error: the chain's name for the error, its class, and the fix to show to the user.
struct Rule(&'static str, Verdict, &'static str);

use Pause::{Blocks, NextEpoch, ServingRate, WeightsRate};
use Verdict::{Configuration, RetryNow, Stop, Wait};

/// The rules for all errors that the chain can return for the calls that this crate submits.
const RULES: &[Rule] = &[
    // ---- weights
    Rule("SettingWeightsTooFast", Wait(WeightsRate), "wait until the subnet's rate limit for weights allows new ones"),
    Rule(
        "CommittingWeightsTooFast",
        Wait(WeightsRate),
        "wait until the subnet's rate limit for weights allows new ones",
    ),
    Rule("NeuronNoValidatorPermit", Stop, "the hotkey has no validator permit: add stake until it has one"),
    Rule("IncorrectWeightVersionKey", Configuration, "the subnet requires a newer version key: upgrade the validator"),
    Rule(
        "NotEnoughStakeToSetWeights",
        Stop,
        "the hotkey's stake is below the chain's threshold for weights: add stake",
    ),
    Rule("HotKeyNotRegisteredInSubNet", Stop, "the hotkey is not registered in the subnet: register the hotkey"),
    Rule("CanNotSetRootNetworkWeights", Configuration, "the root network does not accept weights: correct the netuid"),
    Rule("WeightVecNotEqualSize", Configuration, "set one weight for each uid"),
    Rule("MechanismDoesNotExist", Configuration, "the subnet has no such mechanism: correct mecid or netuid"),
    Rule("SubNetworkDoesNotExist", Configuration, "the chain has no such subnet: correct the netuid"),
    Rule("SubnetNotExists", Configuration, "the chain has no such subnet: correct the netuid"),
    Rule("UidsLengthExceedUidsInSubNet", Configuration, "there are more uids than neurons: read the metagraph again"),
    Rule("DuplicateUids", Configuration, "a uid occurs twice: set one weight for each uid"),
    Rule("UidVecContainInvalidOne", Configuration, "a uid is not in the subnet: read the metagraph again"),
    Rule(
        "WeightVecLengthIsLow",
        Configuration,
        "set weights for more uids: the subnet has a minimum (min_allowed_weights)",
    ),
    Rule(
        "MaxWeightExceeded",
        Configuration,
        "one weight is above the subnet's limit (max_weights_limit): reduce this weight",
    ),
    Rule("CommitRevealEnabled", Configuration, "the subnet uses commit-reveal: commit the weights instead"),
    Rule("CommitRevealDisabled", Configuration, "the subnet does not use commit-reveal: set the weights directly"),
    Rule(
        "IncorrectCommitRevealVersion",
        Configuration,
        "the chain requires another commit-reveal version: upgrade Mycelium",
    ),
    Rule("TooManyUnrevealedCommits", Wait(NextEpoch), "reveal the open commits, or wait until they expire"),
    Rule("NoWeightsCommitFound", Stop, "the chain has no such commit: it was revealed, has expired, or never existed"),
    Rule("ExpiredWeightCommit", Stop, "the epoch to reveal this commit has ended: set new weights"),
    Rule("RevealTooEarly", Wait(NextEpoch), "wait for the epoch in which the commit can be revealed"),
    Rule(
        "InvalidRevealCommitHashNotMatch",
        Stop,
        "the revealed weights differ from the committed ones: set new weights",
    ),
    Rule("InvalidRevealRound", RetryNow, "the drand round is in the past: commit again with a later round"),
    Rule("InputLengthsUnequal", Configuration, "use lists of the same length"),
    Rule(
        "TooManyWeightsForNullMechanism",
        Configuration,
        "set fewer weights: with Null consensus, the mechanisms of a subnet share 2500 weights",
    ),
    Rule("CommitPayloadTooLarge", Configuration, "set fewer weights: the encrypted commit is too large"),
    Rule(
        "CommitQueueFull",
        Wait(NextEpoch),
        "the subnet accepts no more commits in this epoch: wait for the next one, or add stake to go first",
    ),
    Rule(
        "NotMechWeightDelegate",
        Stop,
        "the signing key may not set weights for this hotkey: sign `set_mech_weight_delegate` with the hotkey",
    ),
    Rule("DisabledTemporarily", Wait(Blocks(50)), "the chain has disabled this call temporarily: try again later"),
    // ---- serving
    Rule("ServingRateLimitExceeded", Wait(ServingRate), "wait until the subnet's serving rate limit has passed"),
    Rule("HotKeyNotRegisteredInNetwork", Stop, "the hotkey is not registered in the subnet: register the hotkey"),
    Rule("InvalidIpType", Configuration, "the address has an unknown type: use an IPv4 or IPv6 address"),
    Rule(
        "InvalidIpAddress",
        Configuration,
        "the chain does not accept this address: use a public one, or 127.0.0.2 on a local chain",
    ),
    Rule("InvalidPort", Configuration, "use a port from 1 to 65535"),
    // ---- commitments
    Rule("AccountNotAllowedCommit", Stop, "the hotkey is not registered in the subnet: register the hotkey"),
    Rule(
        "SpaceLimitExceeded",
        Wait(NextEpoch),
        "the hotkey has used its space for commitments: wait for the next epoch",
    ),
    Rule("CommitmentSetRateLimitExceeded", Wait(Blocks(100)), "wait until the commitment rate limit has passed"),
    Rule(
        "FreeCommitmentDisabled",
        Stop,
        "the subnet charges for commitments: publish the data with `set_commitment_to`, signed by the coldkey",
    ),
    Rule("AccountNotAuthorized", Configuration, "the signer does not own the hotkey: sign with the hotkey's coldkey"),
    Rule(
        "BurnPriceLimitExceeded",
        Configuration,
        "the price of the commitment is above the limit: raise the limit, or wait until the price falls",
    ),
    Rule(
        "ChannelMigrationPending",
        Wait(Blocks(100)),
        "the chain still moves the commitments of this hotkey after a key swap: try again later",
    ),
    Rule("TooManyFieldsInCommitmentInfo", Configuration, "use fewer fields"),
    Rule("TimelockRevealFailedNotAllowed", Configuration, "only the chain can create this field: use another one"),
    // ---- registration
    Rule("RegistrationNotPermittedOnRootSubnet", Configuration, "correct the netuid, or use root_register"),
    Rule("SubNetRegistrationDisabled", Stop, "the subnet does not accept registrations"),
    Rule("RegistrationDisabled", Stop, "the subnet does not accept registrations"),
    Rule("HotKeyAlreadyRegisteredInSubNet", Stop, "the hotkey is already registered: no action is needed"),
    Rule("NonAssociatedColdKey", Configuration, "the hotkey belongs to another coldkey: use the matching coldkey"),
    Rule(
        "NoNeuronIdAvailable",
        Wait(NextEpoch),
        "all neurons of the subnet are immune: wait until the immunity of one ends",
    ),
    Rule("RegistrationPriceLimitExceeded", Configuration, "the price is above the limit: raise the limit or wait"),
    Rule(
        "TooManyRegistrationsThisBlock",
        Wait(Blocks(1)),
        "the subnet has reached its limit of registrations per block",
    ),
    Rule(
        "TooManyRegistrationsThisInterval",
        Wait(Blocks(100)),
        "the subnet has reached its limit of registrations per interval",
    ),
    // ---- stake
    Rule("NotEnoughBalanceToStake", Stop, "the coldkey has too little TAO: transfer TAO to the coldkey"),
    Rule("NotEnoughStakeToWithdraw", Configuration, "the amount is above the stake: use a smaller amount"),
    Rule("StakeUnavailable", Stop, "the stake is locked"),
    Rule("AmountTooLow", Configuration, "the amount is below the chain's minimum: use a higher amount"),
    Rule(
        "StakeAmountTooLow",
        Configuration,
        "the amount is below the chain's minimum, or the stake is below its threshold",
    ),
    Rule("HotKeyAccountNotExists", Configuration, "the hotkey does not exist on the chain: correct the hotkey"),
    Rule("SubtokenDisabled", Stop, "the subnet has not started: its owner must call start_call"),
    Rule("InsufficientLiquidity", Stop, "the subnet's pool is too small for the amount: use a smaller amount"),
    Rule("SlippageTooHigh", Stop, "the price would change too much: use a smaller amount"),
    Rule("TransferDisallowed", Stop, "the subnet does not allow transfers"),
    Rule("ZeroMaxAmount", Configuration, "the price limit allows no amount: change the limit"),
    // ---- accounts and limits
    Rule("RateLimitExceeded", Wait(WeightsRate), "wait until the rate limit has passed"),
    Rule("TxRateLimitExceeded", Wait(Blocks(100)), "wait until the rate limit has passed"),
    Rule("NetworkTxRateLimitExceeded", Wait(Blocks(7200)), "wait until the rate limit has passed"),
    Rule("EvmKeyAssociateRateLimitExceeded", Wait(Blocks(7200)), "wait until the rate limit has passed"),
    Rule("ColdkeyInSwapSchedule", Stop, "a swap of the key is in progress: wait until the swap is complete"),
    Rule("ColdkeySwapAnnounced", Stop, "a swap of the key is in progress: wait until the swap is complete"),
    Rule("ColdkeySwapDisputed", Stop, "the swap of the key is disputed"),
    Rule("InvalidRealAccount", Configuration, "the proxied account is invalid: correct the account"),
    Rule("DelegateTakeTooLow", Configuration, "the take is below the chain's minimum"),
    Rule("DelegateTakeTooHigh", Configuration, "the take is above the chain's maximum"),
    Rule("FailedShieldedTxParsing", Configuration, "the encrypted transaction cannot be decoded"),
    Rule("InvalidShieldedTxPubKeyHash", RetryNow, "the encryption key has changed: encrypt the transaction again"),
    Rule("BadRequest", Stop, "the runtime rejected the call without a reason: check the arguments"),
    Rule("BadOrigin", Configuration, "the call needs another signer"),
    Rule("CallFiltered", Stop, "the chain has disabled this call"),
    Rule("FundsUnavailable", Stop, "the account has too little TAO: transfer TAO to the account"),
    Rule("Exhausted", Wait(Blocks(1)), "the block was full: try again in the next block"),
    Rule("Unavailable", Wait(Blocks(10)), "a resource that the call needs is unavailable: try again later"),
    // ---- the pool itself
    Rule("Stale", RetryNow, "the nonce was already used, or the extrinsic has expired: it is signed again"),
    Rule("Future", RetryNow, "the nonce is too high: the extrinsic is signed again"),
    Rule("BadProof", RetryNow, "the runtime was upgraded after the signature: the extrinsic is signed again"),
    Rule("AncientBirthBlock", RetryNow, "the extrinsic has expired: it is signed again"),
    Rule("Payment", Stop, "the account cannot pay the fee: transfer TAO to the account"),
    Rule("BadSigner", Configuration, "the signer is not allowed to make this call"),
    Rule(
        "ExhaustsResources",
        Wait(Blocks(1)),
        "the extrinsic does not fit into the block: try again in the next block",
    ),
    Rule(
        "TemporarilyBanned",
        Wait(Blocks(25)),
        "the subtensor node recently rejected this extrinsic, and does not accept it yet: try again later",
    ),
    Rule("AlreadyImported", Wait(Blocks(1)), "the subtensor node already has the extrinsic: wait for its inclusion"),
    Rule(
        "PriorityTooLow",
        Wait(Blocks(2)),
        "other extrinsics of this key keep taking the nonce: try again, or check whether a second process floods the pool",
    ),
    Rule("ImmediatelyDropped", Wait(Blocks(2)), "the subtensor node's transaction pool is full: try again later"),
];

fn rule(name: &str) -> Option<&'static Rule> {
    RULES.iter().find(|rule| rule.0 == name)
}

/// Returns how to handle the chain error with this name. Unknown errors end the submission.
pub(crate) fn verdict(name: &str) -> Verdict {
    rule(name).map_or(Verdict::Stop, |rule| rule.1)
}

/// Returns whether signing again can fix this error. A call that the subnet's code encoded keeps its reveal round, so
/// after `InvalidRevealRound` that code must commit again.
pub(crate) fn is_repaired_by_signing(name: &str, request: &Request) -> bool {
    let has_old_round = name == "InvalidRevealRound" && matches!(request, Request::Call { .. });
    verdict(name) == RetryNow && !has_old_round
}

pub(crate) fn remedy_of(name: &str) -> &'static str {
    rule(name).map_or(
        "this version does not know the error: search for its name in the chain's source, or upgrade Mycelium",
        |rule| rule.2,
    )
}

/// Error names for the codes in `InvalidTransaction::Custom`, as subtensor defines them.
pub(super) const CUSTOM: &[(u8, &str)] = &[
    (0, "ColdkeyInSwapSchedule"),
    (1, "StakeAmountTooLow"),
    (2, "NotEnoughBalanceToStake"),
    (3, "SubnetNotExists"),
    (4, "HotKeyAccountNotExists"),
    (5, "NotEnoughStakeToWithdraw"),
    (6, "RateLimitExceeded"),
    (7, "InsufficientLiquidity"),
    (8, "SlippageTooHigh"),
    (9, "TransferDisallowed"),
    (10, "HotKeyNotRegisteredInNetwork"),
    (11, "InvalidIpAddress"),
    (12, "ServingRateLimitExceeded"),
    (13, "InvalidPort"),
    (14, "ZeroMaxAmount"),
    (15, "InvalidRevealRound"),
    (16, "NoWeightsCommitFound"),
    (17, "RevealTooEarly"),
    (18, "InputLengthsUnequal"),
    (19, "HotKeyNotRegisteredInSubNet"),
    (20, "EvmKeyAssociateRateLimitExceeded"),
    (21, "ColdkeySwapDisputed"),
    (22, "InvalidRealAccount"),
    (23, "FailedShieldedTxParsing"),
    (24, "InvalidShieldedTxPubKeyHash"),
    (25, "NonAssociatedColdKey"),
    (26, "DelegateTakeTooLow"),
    (27, "DelegateTakeTooHigh"),
    (255, "BadRequest"),
];

/// Phrases that Substrate puts in the data of JSON-RPC error 1010 (invalid transaction), with their error names.
const INVALID: &[(&str, &str)] = &[
    ("outdated", "Stale"),
    ("will be valid in the future", "Future"),
    ("bad signature", "BadProof"),
    ("ancient birth block", "AncientBirthBlock"),
    ("Inability to pay", "Payment"),
    ("exhaust", "ExhaustsResources"),
    ("invalid signing address", "BadSigner"),
    ("Transaction call is not expected", "CallFiltered"),
];

/// The JSON-RPC error with which a subtensor node or its endpoint rejected a submitted extrinsic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refusal {
    /// JSON-RPC code.
    pub(crate) code: i32,
    /// The error's message, followed by its data.
    pub(crate) text: String,
}

impl Refusal {
    /// Returns the error's name, as used in `RULES`. Returns `None` if the error is not about the extrinsic itself, as
    /// with the endpoint's rate limit.
    pub(crate) fn name(&self) -> Option<String> {
        let name = match self.code {
            1010 => match custom_code(&self.text) {
                Some(code) => CUSTOM
                    .iter()
                    .find(|(known, _)| *known == code)
                    .map_or_else(|| format!("Custom{code}"), |(_, name)| (*name).to_owned()),
                None => INVALID
                    .iter()
                    .find(|(words, _)| self.text.contains(words))
                    .map_or_else(|| "InvalidTransaction".to_owned(), |(_, name)| (*name).to_owned()),
            },
            1011 => "UnknownValidity".to_owned(),
            1012 => "TemporarilyBanned".to_owned(),
            1013 => "AlreadyImported".to_owned(),
            1014 => "PriorityTooLow".to_owned(),
            1016 => "ImmediatelyDropped".to_owned(),
            1000..=1099 => format!("Pool{}", self.code),
            _ => return None,
        };
        Some(name)
    }

    /// Returns whether the endpoint does not accept submissions at all, meaning that the error comes from neither its
    /// pool nor its rate limit. A gateway's own errors do not count, because it has already tried its other endpoints.
    pub(crate) fn is_of_endpoint(&self) -> bool {
        let is_of_gateway = [GATEWAY_UNAVAILABLE, GATEWAY_OUTCOME_UNKNOWN].contains(&self.code);
        self.name().is_none() && !is_of_gateway && refusal::Refusal::parse(self.code, &self.text, None).is_none()
    }
}

fn custom_code(text: &str) -> Option<u8> {
    let (_, rest) = text.split_once("Custom error: ")?;
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    digits.parse().ok()
}

/// A subnet limit that a request violates: the value that the subnet requires, and the request's actual value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Limit {
    pub required: u64,
    pub actual: u64,
}

/// Why a request has failed, or has not succeeded yet.
///
/// Only [`Self::Dispatch`], [`Self::Pending`], [`Self::Unknown`] and [`Self::Closed`] can mean that an extrinsic is on
/// the chain or may still get there. After any other error the request has had no effect, and does not use up its
/// idempotency key.
#[derive(Debug, Clone, thiserror::Error)]
#[expect(missing_docs, reason = "the messages and the field names are clear")]
#[non_exhaustive]
pub enum SubmitError {
    #[error("{call}: {source}")]
    Argument {
        call: &'static str,
        #[source]
        source: ValueError,
    },
    /// The runtime has no such call, or the call has other arguments.
    #[error("the chain's runtime does not support this version of `{call}`: {why}; upgrade Mycelium")]
    NotOffered { call: &'static str, why: String },
    #[error("idempotency key `{key}` was already used for another request: use a new key for each request")]
    KeyReused { key: String },
    /// Signing was not permitted, for example by the `Gate` that the submitter consults before every signature.
    #[error("{call} was not submitted: {source}")]
    Gate {
        call: &'static str,
        #[source]
        source: GateError,
    },
    /// The chain or its pool would not include the call.
    #[error("{call} was rejected before it reached a block: {name} ({text}); {}", remedy_of(name))]
    Refused {
        call: &'static str,
        /// The chain's name of the error.
        name: String,
        /// Response of the node.
        text: String,
        /// The subnet limit that the request violates, if a local check found it before signing.
        limit: Option<Limit>,
        class: FailureClass,
    },
    /// A block contains the extrinsic, but the call failed.
    #[error("{call} failed in block {}: {pallet}.{name} ({docs}); {}", receipt.block, remedy_of(name))]
    Dispatch {
        call: &'static str,
        pallet: String,
        /// The chain's name of the error.
        name: String,
        /// The chain's description of the error.
        docs: String,
        receipt: Box<Receipt>,
        class: FailureClass,
    },
    /// The caller's wait timed out before the request had a result. The submitter keeps working on the request.
    #[error(
        "{call} has no result after {} s and is still in progress: repeat the request with the same idempotency key",
        after.as_secs()
    )]
    Pending {
        call: &'static str,
        after: Duration,
        /// The most recent problem that delayed the request.
        trouble: Option<String>,
    },
    #[error("{call}: {why}; search for extrinsic {extrinsic} with an archive endpoint before you submit again")]
    Unknown { call: &'static str, extrinsic: ExtrinsicHash, why: String },
    #[error("{call} was given up after {signatures} signatures, because no block included it; last problem: {trouble}")]
    GivenUp { call: &'static str, signatures: usize, trouble: String },
    /// All clients stopped waiting, so the request is not signed.
    #[error("no client waited for {call} any more, and no block includes it: repeat the request")]
    Abandoned { call: &'static str },
    #[error("chain endpoint has genesis hash {found}, expected {expected}: correct the endpoint or the genesis hash")]
    Genesis { expected: BlockHash, found: BlockHash },
    #[error("{open} submissions are in progress, one after the other: wait for their results before you submit more")]
    Busy { open: usize },
    #[error("the submission journal cannot be used: {why}; nothing is signed without the journal")]
    Journal { why: String },
    #[error("nothing was submitted, because the chain could not be read: {why}")]
    Unreachable { why: String },
    #[error("the submitter has stopped: repeat the request with the same idempotency key")]
    Closed,
}

impl SubmitError {
    /// Returns the error for an included call, or `None` if the call succeeded. `blocks` is the number of blocks to
    /// wait before a retry, if known.
    pub(crate) fn of(request: &Request, receipt: &Receipt, result: &CallResult, blocks: Option<u64>) -> Option<Self> {
        let call = request.name();
        match result {
            CallResult::Success => None,
            CallResult::Failed { pallet, name, docs } => Some(Self::Dispatch {
                call,
                pallet: pallet.clone(),
                name: name.clone(),
                docs: docs.clone(),
                receipt: Box::new(receipt.clone()),
                class: verdict(name).class(blocks),
            }),
            CallResult::Unreadable { why } => Some(Self::Unknown {
                call,
                extrinsic: receipt.extrinsic_hash,
                why: format!("block {} contains the extrinsic, but its result cannot be read: {why}", receipt.block),
            }),
        }
    }

    /// Returns what the caller can do about this error.
    pub fn class(&self) -> FailureClass {
        match self {
            Self::Argument { .. } | Self::NotOffered { .. } | Self::KeyReused { .. } | Self::Genesis { .. } => {
                FailureClass::Configuration
            }
            Self::Gate { source, .. } => source.class,
            Self::Refused { class, .. } | Self::Dispatch { class, .. } => *class,
            Self::Abandoned { .. } => FailureClass::RetryNow,
            Self::Pending { .. } | Self::Busy { .. } | Self::Unreachable { .. } => FailureClass::WaitBlocks(1),
            Self::GivenUp { .. } | Self::Unknown { .. } | Self::Journal { .. } | Self::Closed => FailureClass::Stop,
        }
    }

    /// Returns the fix for this error, as a lower-case phrase that can end a message.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Refused { name, .. } | Self::Dispatch { name, .. } => remedy_of(name),
            Self::Argument { .. } => "correct the argument",
            Self::NotOffered { .. } => "upgrade Mycelium to a version that supports this runtime",
            Self::KeyReused { .. } => "use a new key for each request",
            Self::Gate { .. } => "check why this process is not allowed to sign",
            Self::Pending { .. } | Self::Closed => "repeat the request with the same idempotency key",
            Self::Unknown { .. } => "search for the extrinsic with an archive endpoint",
            Self::GivenUp { .. } => "check why the chain does not include the extrinsic",
            Self::Abandoned { .. } => "repeat the request",
            Self::Genesis { .. } => "correct the endpoint or the genesis hash",
            Self::Busy { .. } => "wait for the results of the submissions in progress",
            Self::Journal { .. } => "use a writable journal directory that no other process uses",
            Self::Unreachable { .. } => "check the endpoint and its subtensor node",
        }
    }

    /// Returns a one-word reason from a fixed set, for use in metric labels and problem reports.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Argument { .. } => "InvalidArgument",
            Self::NotOffered { .. } => "NotOffered",
            Self::KeyReused { .. } => "KeyReused",
            Self::Gate { .. } => "NotPermitted",
            Self::Refused { .. } => "Refused",
            Self::Dispatch { .. } => "CallFailed",
            Self::Pending { .. } => "Pending",
            Self::Unknown { .. } => "OutcomeUnknown",
            Self::GivenUp { .. } => "GivenUp",
            Self::Abandoned { .. } => "Abandoned",
            Self::Genesis { .. } => "GenesisMismatch",
            Self::Busy { .. } => "Busy",
            Self::Journal { .. } => "JournalUnusable",
            Self::Unreachable { .. } => "EndpointDown",
            Self::Closed => "Closed",
        }
    }

    /// The chain's name of the error, if the chain has named one.
    pub fn chain_error(&self) -> Option<&str> {
        match self {
            Self::Refused { name, .. } | Self::Dispatch { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Returns the pallet and the description of the chain's error. Each is `None` if the chain did not provide it.
    pub fn documentation(&self) -> (Option<&str>, Option<&str>) {
        match self {
            Self::Dispatch { pallet, docs, .. } => (Some(pallet), Some(docs)),
            Self::Refused { text, .. } => (None, Some(text)),
            _ => (None, None),
        }
    }

    /// Returns the subnet limit that the request violates, if a local check found it before signing.
    pub fn limit(&self) -> Option<Limit> {
        if let Self::Refused { limit, .. } = self { *limit } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(code: i32, text: &str) -> Option<String> {
        Refusal { code, text: text.into() }.name()
    }

    #[test]
    fn every_row_is_there_once_and_has_a_remedy() {
        for (i, Rule(name, _, remedy)) in RULES.iter().enumerate() {
            assert!(!RULES[..i].iter().any(|other| other.0 == *name), "`{name}` stands twice");
            assert!(remedy.len() > 10 && !remedy.ends_with('.'), "`{name}`: {remedy}");
            let error = SubmitError::Refused {
                call: "set_weights",
                name: (*name).into(),
                text: "data".into(),
                limit: None,
                class: verdict(name).class(None),
            };
            assert_eq!(error.remedy(), *remedy);
            assert!(error.to_string().contains(remedy), "{error}");
        }
    }

    #[test]
    fn every_custom_code_has_a_name_and_the_name_a_rule() {
        let codes: Vec<u8> = CUSTOM.iter().map(|(code, _)| *code).collect();
        assert_eq!(codes, (0..=27).chain([255]).collect::<Vec<u8>>());
        for (code, name) in CUSTOM {
            assert_eq!(pool(1010, &format!("Invalid Transaction: Custom error: {code}")).as_deref(), Some(*name));
            assert!(rule(name).is_some(), "{name}");
        }
        assert_eq!(pool(1010, "Custom error: 77").as_deref(), Some("Custom77"));
    }

    #[test]
    fn classes_are_as_the_field_needs_them() {
        use FailureClass as Class;
        for (name, class) in [
            ("SettingWeightsTooFast", Class::WaitBlocks(100)),
            ("CommittingWeightsTooFast", Class::WaitBlocks(100)),
            ("ServingRateLimitExceeded", Class::WaitBlocks(50)),
            ("RateLimitExceeded", Class::WaitBlocks(100)),
            ("RevealTooEarly", Class::WaitBlocks(360)),
            ("TooManyUnrevealedCommits", Class::WaitBlocks(360)),
            ("SpaceLimitExceeded", Class::WaitBlocks(360)),
            ("CommitQueueFull", Class::WaitBlocks(360)),
            ("TooManyWeightsForNullMechanism", Class::Configuration),
            ("FreeCommitmentDisabled", Class::Stop),
            ("NotMechWeightDelegate", Class::Stop),
            ("TemporarilyBanned", Class::WaitBlocks(25)),
            ("PriorityTooLow", Class::WaitBlocks(2)),
            ("NeuronNoValidatorPermit", Class::Stop),
            ("NotEnoughStakeToSetWeights", Class::Stop),
            ("HotKeyNotRegisteredInSubNet", Class::Stop),
            ("ExpiredWeightCommit", Class::Stop),
            ("IncorrectWeightVersionKey", Class::Configuration),
            ("InvalidIpAddress", Class::Configuration),
            ("Stale", Class::RetryNow),
            ("BadProof", Class::RetryNow),
        ] {
            assert_eq!(verdict(name).class(None), class, "{name}");
        }
        assert_eq!(verdict("SettingWeightsTooFast").class(Some(7)), Class::WaitBlocks(7));
        assert_eq!(verdict("SettingWeightsTooFast").class(Some(0)), Class::WaitBlocks(1));
    }

    #[test]
    fn what_is_unknown_is_not_tried_again() {
        assert_eq!(verdict("SomethingNew").class(None), FailureClass::Stop);
        assert!(remedy_of("SomethingNew").contains("upgrade"));
    }

    #[test]
    fn the_pools_answers_have_names_and_other_errors_have_none() {
        for (code, text, name) in [
            (1010, "Invalid Transaction: Transaction is outdated", "Stale"),
            (1010, "Invalid Transaction: Transaction has a bad signature", "BadProof"),
            (1010, "Invalid Transaction: Transaction has an ancient birth block", "AncientBirthBlock"),
            (1010, "Invalid Transaction: Transaction will be valid in the future", "Future"),
            (1010, "Invalid Transaction: Inability to pay some fees (e.g. account balance too low)", "Payment"),
            (1010, "Invalid Transaction: ???", "InvalidTransaction"),
            (1012, "Transaction is temporarily banned", "TemporarilyBanned"),
            (1013, "Transaction Already Imported", "AlreadyImported"),
            (1014, "Priority is too low: (1 vs 1)", "PriorityTooLow"),
            (1016, "Immediately Dropped", "ImmediatelyDropped"),
            (1020, "?", "Pool1020"),
        ] {
            assert_eq!(pool(code, text).as_deref(), Some(name), "{text}");
        }
        assert_eq!(pool(-32005, "too many requests"), None);
    }
}

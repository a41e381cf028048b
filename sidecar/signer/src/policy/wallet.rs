//! The policy for subnet code with a wallet, which may have encoded calls signed, and any message that cannot be an
//! extrinsic.
//!
//! Subnets sign messages in their own formats, so a list of known formats could never be complete. Instead, the rule
//! describes what the chain verifies: a 32-byte hash, or a payload of at most 256 bytes. A payload contains two
//! versions and two hashes, so it has at least 72 bytes, and the highest byte of a version is zero. A message of either
//! form is wrapped in `<Bytes>` and `</Bytes>` before it is signed, which the SDKs' verifiers also accept. The wrapped
//! message cannot be a payload, because a payload ends with values that the chain supplies. The rule does not need the
//! genesis hash, so it also holds before the chain has been read.

use std::ops::RangeInclusive;

use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use sidecar_metagraph::extrinsics::{CALLS, CallName, CallPurpose, DecodedCall};
use sidecar_util::{AccountId, BlockHash, NetUid, ValueError};

use super::{CallKind, HASH_BYTES, MESSAGE_BYTES_LIMIT, Operation, Policy, WeightLimits, no_order};

/// The possible lengths of an extrinsic payload that is signed directly. Longer payloads are hashed first.
const PAYLOAD_BYTES: RangeInclusive<usize> = 72..=256;

/// Maximum number of entries in each of `message_patterns` and `other_calls`. Each message may be compared with every
/// pattern.
const ENTRIES_MAX: usize = 32;

const OPEN: &[u8] = b"<Bytes>";
const CLOSE: &[u8] = b"</Bytes>";

/// A regular expression that matches whole messages.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Pattern {
    text: String,
    whole: Regex,
}

impl TryFrom<String> for Pattern {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, ValueError> {
        // Compile the pattern on its own first, because an unbalanced `)` could otherwise escape the anchored group.
        let whole = Regex::new(&text).and_then(|_| Regex::new(&format!(r"(?s)\A(?:{text})\z")));
        let whole = whole.map_err(|error| {
            let error = error.to_string();
            let cause = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            ValueError::new("message_patterns", &text, format!("is not a regular expression ({cause}): correct it"))
        })?;
        Ok(Self { text, whole })
    }
}

impl From<Pattern> for String {
    fn from(pattern: Pattern) -> Self {
        pattern.text
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// A call that the policy allows in addition to weights, axons and commitments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OtherCall {
    pub(crate) name: CallName,
    /// For `Contracts.call`, the contract that this entry allows to be called.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) contract: Option<AccountId>,
}

impl Policy {
    pub(super) fn check_wallet(&self) -> Result<(), ValueError> {
        let patterns = self.message_patterns.as_ref().map_or(0, Vec::len);
        for (field, count) in [("message_patterns", patterns), ("other_calls", self.other_calls.len())] {
            if count > ENTRIES_MAX {
                return Err(ValueError::new(field, count, format!("entries exceed the maximum of {ENTRIES_MAX}")));
            }
        }
        for (i, OtherCall { name, contract }) in self.other_calls.iter().enumerate() {
            if name.purpose != CallPurpose::Other {
                let expected = "is a call for weights, axons or commitments: allow it in `calls`";
                return Err(ValueError::new(&format!("other_calls[{i}].name"), name, expected));
            }
            if is_contract_call(*name) != contract.is_some() {
                let expected = "is required for `Contracts.call`, and only allowed there: give the contract's address";
                let value = contract.map_or_default(|contract| contract.to_string());
                return Err(ValueError::new(&format!("other_calls[{i}].contract"), value, expected));
            }
        }
        Ok(())
    }

    /// Returns the bytes to sign for a message from subnet code with a wallet. Errors appear in the status, so they
    /// never contain the message.
    ///
    /// # Errors
    /// The message is too long, matches no pattern, contains the genesis hash, or is a statement of Mycelium or a limit order.
    pub(crate) fn wallet_message(&self, message: Vec<u8>, genesis: Option<&BlockHash>) -> Result<Vec<u8>, ValueError> {
        self.check_message(&message, genesis)?;
        Ok(if can_be_payload(&message) { [OPEN, &message, CLOSE].concat() } else { message })
    }

    /// Checks that [`Self::wallet_message`] could have returned these bytes. The remote signer uses this check.
    ///
    /// # Errors
    /// As for [`Self::wallet_message`], or the bytes can be the payload of an extrinsic.
    pub(crate) fn signed_wallet_message(&self, signed: &[u8]) -> Result<(), ValueError> {
        if can_be_payload(signed) {
            let expected = "bytes can be the payload of an extrinsic: send them between <Bytes> and </Bytes>";
            return Err(ValueError::new("payload", signed.len(), expected));
        }
        match unwrapped(signed).filter(|message| can_be_payload(message)) {
            Some(message) => self.check_message(message, None).or_else(|_| self.check_message(signed, None)),
            None => self.check_message(signed, None),
        }
    }

    fn check_message(&self, message: &[u8], genesis: Option<&BlockHash>) -> Result<(), ValueError> {
        let refuse = |expected: &str| Err(ValueError::new("message", message.len(), expected));
        let bytes_max = self.message_bytes_max.unwrap_or(MESSAGE_BYTES_LIMIT);
        if message.len() > bytes_max {
            return refuse(&format!("bytes exceed the maximum of the signer policy ({bytes_max}): sign a hash"));
        }
        if genesis.is_some_and(|genesis| message.windows(HASH_BYTES).any(|window| window == genesis.0)) {
            return refuse(
                "bytes contain the genesis hash of the chain, like an extrinsic: submit the call with the library's \
                 `submit_extrinsic`, or write the hash as text",
            );
        }
        if is_own_statement(innermost(message)) {
            return refuse("bytes begin like a statement of Mycelium (`mycelium-…-v1`): begin with another text");
        }
        no_order(message)?;
        let is_matched = |patterns: &Vec<Pattern>| patterns.iter().any(|pattern| pattern.whole.is_match(message));
        if !self.message_patterns.as_ref().is_none_or(is_matched) {
            return refuse("bytes match no pattern of the signer policy: add one to `message_patterns`");
        }
        Ok(())
    }

    /// Checks a call from subnet code with a wallet, and returns the operation whose rate limit applies. `netuids`
    /// lists the allowed subnets, or is empty to allow all.
    ///
    /// # Errors
    /// The call, its subnet or its contract is not allowed.
    pub fn wallet_call(&self, call: &DecodedCall, netuids: &[NetUid]) -> Result<Operation, ValueError> {
        let operation = self.named_call(call.name)?;
        let named = call.netuids();
        if named.is_empty() && !matches!(call.name.pallet, "System" | "Contracts") {
            return Err(ValueError::new("call", call.name, "names no subnet: give the netuid"));
        }
        if let Some(other) = named.iter().find(|netuid| !netuids.is_empty() && !netuids.contains(netuid)) {
            let allowed: Vec<String> = netuids.iter().map(ToString::to_string).collect();
            let expected = format!(
                "in {} is not the subnet of this signer ({}): correct the netuid in the container or in the Network",
                call.name,
                allowed.join(", ")
            );
            return Err(ValueError::new("netuid", other, expected));
        }
        if is_contract_call(call.name) {
            self.contract_call(call)?;
        }
        Ok(operation)
    }

    /// Checks a call by its name alone, and returns the operation whose rate limit applies.
    pub(super) fn named_call(&self, name: CallName) -> Result<Operation, ValueError> {
        let denied =
            |fix: String| Err(ValueError::new("call", name, format!("is not allowed by the signer policy: add {fix}")));
        match CallKind::of_purpose(name.purpose) {
            Some(kind) if self.calls.contains(&kind) => Ok(kind.operation()),
            Some(kind) => denied(format!("`{}` to `calls`", kind.name())),
            None if self.other_calls.iter().any(|other| other.name == name) => Ok(Operation::Other),
            None => denied("it to `other_calls`".to_owned()),
        }
    }

    /// Checks a call again just before it is signed. A sidecar that signs for a wallet uses this instead of
    /// [`Self::call`].
    ///
    /// # Errors
    /// The policy or the subnet has changed since the request.
    pub(crate) fn wallet_permit(&self, call: &str, netuid: NetUid, own: NetUid) -> Result<(), ValueError> {
        match CALLS.into_iter().find(|known| known.call == call) {
            Some(name) if netuid == own => self.named_call(name).map(drop),
            _ => self.call(call, netuid, own),
        }
    }

    fn contract_call(&self, call: &DecodedCall) -> Result<(), ValueError> {
        if call.argument::<u64>("value") != Some(0) {
            let expected = "would transfer funds to the contract: call it with the value 0";
            return Err(ValueError::new("value", &call.arguments["value"], expected));
        }
        let address = &call.arguments["dest"]["Id"];
        let contract = AccountId::deserialize(address).ok();
        if contract.is_none() || !self.other_calls.iter().any(|other| other.contract == contract) {
            let expected = "is not a contract of the signer policy: add it to `other_calls`";
            return Err(ValueError::new("dest", address, expected));
        }
        Ok(())
    }

    /// Checks a call from subnet code with a wallet against the policy's weight limits. If the policy sets no limits,
    /// only the chain validates the weights.
    ///
    /// # Errors
    /// The weights break a limit, or cannot be read.
    pub fn wallet_weights(&self, call: &DecodedCall) -> Result<(), ValueError> {
        let is_weights = matches!(call.name.purpose, CallPurpose::SetWeights | CallPurpose::CommitWeights);
        if !is_weights || self.weights == WeightLimits::default() {
            return Ok(());
        }
        let (Some(uids), Some(weights)) = (call.argument::<Vec<u16>>("dests"), call.argument::<Vec<f64>>("weights"))
        else {
            let expected = "has encrypted or batched weights, so the limits of the signer policy cannot be checked: \
                            remove `weights` from the policy";
            return Err(ValueError::new("call", call.name, expected));
        };
        self.weights(&uids, &weights, call.argument("version_key"), None)
    }
}

fn is_contract_call(name: CallName) -> bool {
    name.pallet == "Contracts"
}

/// Returns whether `bytes` could be an extrinsic's signing payload, so that signing them might authorise an extrinsic.
fn can_be_payload(bytes: &[u8]) -> bool {
    bytes.len() == HASH_BYTES
        || PAYLOAD_BYTES.contains(&bytes.len()) && bytes.contains(&0) && unwrapped(bytes).is_none()
}

pub(super) fn unwrapped(bytes: &[u8]) -> Option<&[u8]> {
    bytes.strip_prefix(OPEN)?.strip_suffix(CLOSE)
}

/// Returns the message with all enclosing `<Bytes>` wrappers removed.
pub fn innermost(mut message: &[u8]) -> &[u8] {
    while let Some(inner) = unwrapped(message) {
        message = inner;
    }
    message
}

/// Returns whether a message begins with a prefix that Mycelium uses for its own certificates, records, tokens and
/// domains, such as `mycelium-store-key-v1` or `mycelium:message:v1`. Any version number matches.
fn is_own_statement(message: &[u8]) -> bool {
    let Some(rest) = message.strip_prefix(b"mycelium") else { return false };
    let length = rest.iter().take_while(|byte| byte.is_ascii_lowercase() || b"-:".contains(byte)).count();
    let (name, version) = rest.split_at(length);
    (name.ends_with(b"-v") || name.ends_with(b":v")) && version.first().is_some_and(u8::is_ascii_digit)
}

#[cfg(test)]
mod tests;

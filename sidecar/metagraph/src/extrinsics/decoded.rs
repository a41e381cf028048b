//! Decodes calls that other code has encoded, such as a validator's Bittensor library.
//!
//! [`CALLS`] is the allowlist of calls that a sidecar signs. None of them moves funds or stake, or wraps another call.
//! A denylist would miss calls that a later runtime adds.
//!
//! A call is stored as its name and arguments rather than as bytes. This way the policy checks the values that are
//! actually signed, and a call that is waiting in the journal can be encoded again after a runtime upgrade.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sidecar_util::{NetUid, ValueError, ip_from_chain};

use super::request::{AxonInfo, Request};
use crate::reads::block::Block;
use crate::{At, ChainError, Reads, json};

/// Maximum size of an encoded call, in bytes. The largest weight commit that the chain accepts is 32 KiB.
const CALL_BYTES_MAX: usize = 128 * 1024;

/// What a call is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallPurpose {
    /// Sets weights.
    SetWeights,
    /// Commits to weights, or reveals them.
    CommitWeights,
    /// Publishes an address.
    Serve,
    /// Publishes a commitment.
    Commitment,
    /// Any other call. The signing policy must allow it by name.
    Other,
}

/// A call that a sidecar can sign. Its text form is `Pallet.call`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallName {
    /// The chain's name of the pallet.
    pub pallet: &'static str,
    /// The chain's name for the call. It is unique within [`CALLS`], even without the pallet.
    pub call: &'static str,
    /// What the call is for.
    pub purpose: CallPurpose,
}

const fn subtensor(call: &'static str, purpose: CallPurpose) -> CallName {
    CallName { pallet: "SubtensorModule", call, purpose }
}

/// All calls that a sidecar can sign.
pub const CALLS: [CallName; 21] = [
    subtensor("set_weights", CallPurpose::SetWeights),
    subtensor("set_mechanism_weights", CallPurpose::SetWeights),
    subtensor("batch_set_weights", CallPurpose::SetWeights),
    subtensor("commit_timelocked_weights", CallPurpose::CommitWeights),
    subtensor("commit_timelocked_mechanism_weights", CallPurpose::CommitWeights),
    subtensor("commit_crv3_weights", CallPurpose::CommitWeights),
    subtensor("commit_crv3_mechanism_weights", CallPurpose::CommitWeights),
    subtensor("commit_weights", CallPurpose::CommitWeights),
    subtensor("commit_mechanism_weights", CallPurpose::CommitWeights),
    subtensor("batch_commit_weights", CallPurpose::CommitWeights),
    subtensor("reveal_weights", CallPurpose::CommitWeights),
    subtensor("reveal_mechanism_weights", CallPurpose::CommitWeights),
    subtensor("batch_reveal_weights", CallPurpose::CommitWeights),
    subtensor("serve_axon", CallPurpose::Serve),
    subtensor("serve_axon_tls", CallPurpose::Serve),
    subtensor("serve_prometheus", CallPurpose::Serve),
    CallName { pallet: "Commitments", call: "set_commitment", purpose: CallPurpose::Commitment },
    subtensor("associate_evm_key", CallPurpose::Other),
    CallName { pallet: "System", call: "remark", purpose: CallPurpose::Other },
    CallName { pallet: "System", call: "remark_with_event", purpose: CallPurpose::Other },
    // The signing policy must name the contract, and refuses calls that transfer funds to it.
    CallName { pallet: "Contracts", call: "call", purpose: CallPurpose::Other },
];

impl CallName {
    /// Finds a call by `Pallet.call`.
    ///
    /// # Errors
    /// A sidecar does not sign this call.
    pub fn find(name: &str) -> Result<Self, ValueError> {
        let found = CALLS.into_iter().find(|known| name.split_once('.') == Some((known.pallet, known.call)));
        found.ok_or_else(|| {
            let others = CALLS.iter().filter(|known| known.purpose == CallPurpose::Other).map(ToString::to_string);
            let expected = format!(
                "cannot be signed by a sidecar, which signs calls for weights, axons and commitments, and with a policy {}: \
                 submit this call from a machine that has the key",
                others.collect::<Vec<_>>().join(", ")
            );
            ValueError::new("call", name, expected)
        })
    }
}

impl std::fmt::Display for CallName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.pallet, self.call)
    }
}

impl Serialize for CallName {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for CallName {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::find(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

/// One of [`CALLS`] with its arguments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecodedCall {
    /// Pallet and call.
    pub name: CallName,
    /// The arguments as a JSON object, keyed by the runtime's argument names. `json.rs` describes the value format.
    pub arguments: Json,
}

impl DecodedCall {
    /// Decodes a call with the runtime of a block.
    pub(crate) fn of(block: &Block, bytes: &[u8]) -> Result<Self, ValueError> {
        if bytes.len() > CALL_BYTES_MAX {
            return Err(ValueError::new("call", bytes.len(), format!("bytes exceed the maximum of {CALL_BYTES_MAX}")));
        }
        let runtime = &block.runtimes.calls;
        let undecodable = |why: &dyn std::fmt::Display| {
            let expected = format!(
                "is not a call of the chain's runtime {} ({why}): connect the program to the chain of the sidecar, or \
                 encode the call again after an upgrade of the runtime",
                runtime.spec_version
            );
            ValueError::new("call", hex::encode_prefixed(bytes), expected)
        };
        let [pallet, call, arguments @ ..] = bytes else { return Err(undecodable(&"too short")) };
        let pallet = runtime.metadata.pallet_by_call_index(*pallet).ok_or_else(|| undecodable(&"unknown pallet"))?;
        let call = pallet.call_variant_by_index(*call).ok_or_else(|| undecodable(&"unknown call"))?;

        // Check the allowlist before decoding the arguments: deeply nested calls could overflow the decoder's stack.
        let name = CallName::find(&format!("{}.{}", pallet.name(), call.name))?;
        let arguments = json::decode_fields(arguments, &call.fields, runtime.metadata.types());
        let arguments = arguments.map_err(|error| undecodable(&error))?;
        match block.encode_call((name.pallet, name.call), &arguments) {
            Ok(encoded) if encoded == bytes => Ok(Self { name, arguments }),
            Ok(_) => Err(undecodable(&format_args!("the bytes do not fit the arguments of {name}"))),
            Err(error) => Err(undecodable(&error.chain())),
        }
    }

    /// Returns the argument `name`, or `None` if it is missing or is not a `T`.
    pub fn argument<T: serde::de::DeserializeOwned>(&self, name: &str) -> Option<T> {
        T::deserialize(self.arguments.get(name)?).ok()
    }

    /// Returns the subnets in the call's `netuids` or `netuid` argument.
    pub fn netuids(&self) -> Vec<NetUid> {
        self.argument("netuids").or_else(|| self.argument("netuid").map(|netuid| vec![netuid])).unwrap_or_default()
    }

    /// Returns the mechanism in the call's `mecid` argument. Calls without that argument apply to mechanism 0.
    pub(crate) fn mechanism(&self) -> u8 {
        self.argument("mecid").unwrap_or(0)
    }

    /// Converts the call into a request for subnet `netuid`. A valid `serve_axon` call becomes [`Request::Axon`], so
    /// that it is not submitted if the chain already has the same axon.
    pub fn into_request(self, netuid: NetUid) -> Request {
        let axon = self.axon(netuid).map(Request::Axon).filter(|axon| axon.check().is_ok());
        axon.unwrap_or(Request::Call { netuid, call: self })
    }

    /// Returns the axon if this is a `serve_axon` call whose placeholders are zero.
    pub fn axon(&self, netuid: NetUid) -> Option<AxonInfo> {
        let placeholders = [self.argument("placeholder1")?, self.argument::<u8>("placeholder2")?];
        if self.name.call != "serve_axon" || placeholders != [0, 0] {
            return None;
        }
        let ip = self.argument::<u64>("ip").map(u128::from).or_else(|| self.argument::<String>("ip")?.parse().ok())?;
        Some(AxonInfo {
            netuid,
            ip: ip_from_chain(ip, self.argument("ip_type")?)?,
            port: self.argument("port")?,
            protocol: self.argument::<u8>("protocol")?.into(),
            version: self.argument("version")?,
            // The subnet's code may publish a private address, just as it could if it held the key itself.
            allow_private: true,
        })
    }
}

impl Reads {
    /// Decodes a call with the runtime of the best block. The inner error means that a sidecar cannot sign these bytes.
    ///
    /// # Errors
    /// The chain cannot be read.
    pub async fn decode_call(&self, bytes: &[u8]) -> Result<Result<DecodedCall, ValueError>, ChainError> {
        Ok(self.read(At::Best, |block| async move { Ok(DecodedCall::of(&block, bytes)) }).await?.value)
    }
}

//! Builds chain calls with named arguments. The current runtime determines their order, types and indices.

use serde::{Deserialize, Serialize};
use sidecar_util::{AxonProtocol, Hotkey, NetUid, ip_to_chain};
use subxt::dynamic::Value;
use subxt::ext::scale_value::Composite;
use subxt::tx::DynamicPayload;

use super::authority::{Authority, Signatory};
use super::decoded::CallName;
use super::request::{AxonInfo, CommitmentField, Weights};

/// Maximum number of bytes that fit into the commitment field variants `Raw0` to `Raw128`. Longer data uses `BigRaw`.
const SHORT_BYTES_MAX: usize = 128;

/// When the chain reveals timelocked weights.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reveal {
    /// Round of the drand beacon whose signature decrypts the weights.
    pub round: u64,
    /// First block of the epoch in which the chain reveals the weights.
    pub block: u64,
}

/// A call that is ready to be signed.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Call {
    pallet: &'static str,
    /// The chain's name for the call. Signer policies and metric labels use the same name.
    pub(crate) name: &'static str,
    arguments: Vec<(String, Value)>,
    pub(crate) reveal: Option<Reveal>,
}

impl Call {
    fn new(name: &'static str, netuid: NetUid, arguments: Vec<(&'static str, Value)>) -> Self {
        let arguments = [("netuid", number(netuid.0))].into_iter().chain(arguments);
        let arguments = arguments.map(|(name, value)| (name.to_owned(), value)).collect();
        Self { pallet: "SubtensorModule", name, arguments, reveal: None }
    }

    /// Builds the plain variant of a weights call, or the per-mechanism variant if `weights` specifies a mechanism.
    fn of_mechanism(
        [plain, of_mechanism]: [&'static str; 2],
        weights: &Weights,
        arguments: Vec<(&'static str, Value)>,
    ) -> Self {
        match weights.mecid {
            None => Self::new(plain, weights.netuid, arguments),
            Some(mecid) => {
                Self::new(of_mechanism, weights.netuid, [vec![("mecid", number(mecid))], arguments].concat())
            }
        }
    }

    pub(crate) fn set_weights(weights: &Weights) -> Self {
        let arguments = vec![
            ("dests", numbers(&weights.uids)),
            ("weights", numbers(&weights.values)),
            ("version_key", number(weights.version_key)),
        ];
        Self::of_mechanism(["set_weights", "set_mechanism_weights"], weights, arguments)
    }

    /// Commits to encrypted weights. `version` is the chain's `CommitRevealWeightsVersion`.
    pub(crate) fn commit_weights(weights: &Weights, commit: &[u8], reveal: Reveal, version: u16) -> Self {
        let arguments = vec![
            ("commit", Value::from_bytes(commit)),
            ("reveal_round", number(reveal.round)),
            ("commit_reveal_version", number(version)),
        ];
        let names = ["commit_timelocked_weights", "commit_timelocked_mechanism_weights"];
        Self { reveal: Some(reveal), ..Self::of_mechanism(names, weights, arguments) }
    }

    pub(crate) fn serve_axon(axon: &AxonInfo) -> Self {
        let (ip, ip_type) = ip_to_chain(axon.ip);
        let arguments = vec![
            ("version", number(axon.version)),
            ("ip", Value::u128(ip)),
            ("port", number(axon.port)),
            ("ip_type", number(ip_type)),
            ("protocol", number(protocol_byte(axon.protocol))),
            ("placeholder1", number(0_u8)),
            ("placeholder2", number(0_u8)),
        ];
        Self::new("serve_axon", axon.netuid, arguments)
    }

    pub(crate) fn set_commitment(netuid: NetUid, fields: &[CommitmentField]) -> Self {
        Self::commitment(netuid, fields.iter().map(commitment_field))
    }

    pub(crate) fn set_timelocked_commitment(netuid: NetUid, encrypted: &[u8], round: u64) -> Self {
        let content = [("encrypted", Value::from_bytes(encrypted)), ("reveal_round", number(round))];
        Self::commitment(netuid, [Value::named_variant("TimelockEncrypted", content)])
    }

    fn commitment(netuid: NetUid, fields: impl IntoIterator<Item = Value>) -> Self {
        let info = Value::named_composite([("fields", Value::unnamed_composite(fields))]);
        Self { pallet: "Commitments", ..Self::new("set_commitment", netuid, vec![("info", info)]) }
    }

    /// Wraps a call that other code, such as the validator's Bittensor library, has encoded.
    pub(crate) fn decoded(name: CallName, arguments: Composite<()>) -> Self {
        // The arguments are always named, unless the call does not have any.
        let arguments = if let Composite::Named(arguments) = arguments { arguments } else { Vec::new() };
        Self { pallet: name.pallet, name: name.call, arguments, reveal: None }
    }

    /// Returns the call in the form that the signatory must submit: unchanged for a hotkey, as the delegate variant for
    /// a weight delegate, or wrapped in `Proxy.proxy` for a proxy.
    pub(crate) fn payload(&self, signatory: &Signatory) -> DynamicPayload<Composite<()>> {
        let arguments = self.arguments.clone();
        match signatory.authority {
            Authority::Hotkey => subxt::tx::dynamic(self.pallet, self.name, Composite::named(arguments)),
            Authority::WeightDelegate => {
                let name = delegate_call(self.name).unwrap_or(self.name);
                let has_mechanism = arguments.iter().any(|(name, _)| name == "mecid");
                let mechanism = (!has_mechanism).then(|| ("mecid".to_owned(), number(0_u8)));
                let hotkey = ("hotkey".to_owned(), Value::from_bytes(signatory.hotkey.as_bytes()));
                let arguments = arguments.into_iter().chain(mechanism).chain([hotkey]);
                subxt::tx::dynamic(self.pallet, name, Composite::named(arguments))
            }
            Authority::Proxy => {
                let call = Value::unnamed_variant(self.pallet, [Value::named_variant(self.name, arguments)]);
                let arguments = [
                    ("real", address(&signatory.hotkey)),
                    ("force_proxy_type", Value::unnamed_variant("None", [])),
                    ("call", call),
                ];
                subxt::tx::dynamic("Proxy", "proxy", Composite::named(arguments))
            }
        }
    }
}

/// Returns the call that a weight delegate submits in place of `name`. Delegate calls always specify a mechanism.
pub(crate) fn delegate_call(name: &str) -> Option<&'static str> {
    match name {
        "set_weights" | "set_mechanism_weights" => Some("set_mechanism_weights_for"),
        "commit_timelocked_weights" | "commit_timelocked_mechanism_weights" => {
            Some("commit_timelocked_mechanism_weights_for")
        }
        "commit_weights" | "commit_mechanism_weights" => Some("commit_mechanism_weights_for"),
        "reveal_weights" | "reveal_mechanism_weights" => Some("reveal_mechanism_weights_for"),
        _ => None,
    }
}

/// Encodes an account as `MultiAddress::Id`.
fn address(account: &Hotkey) -> Value {
    Value::unnamed_variant("Id", [Value::from_bytes(account.as_bytes())])
}

/// Returns the number with which the chain represents an axon's protocol.
pub(crate) fn protocol_byte(protocol: AxonProtocol) -> u8 {
    match protocol {
        AxonProtocol::Tcp => 0,
        AxonProtocol::Udp => 1,
        AxonProtocol::Other(byte) => byte,
    }
}

fn number(value: impl Into<u128>) -> Value {
    Value::u128(value.into())
}

fn numbers(values: &[u16]) -> Value {
    Value::unnamed_composite(values.iter().copied().map(number))
}

fn commitment_field(field: &CommitmentField) -> Value {
    let (name, bytes): (String, &[u8]) = match field {
        CommitmentField::Raw(bytes) if bytes.len() > SHORT_BYTES_MAX => ("BigRaw".into(), bytes),
        // The name of the variant contains the length.
        CommitmentField::Raw(bytes) => (format!("Raw{}", bytes.len()), bytes),
        CommitmentField::BlakeTwo256(hash) => ("BlakeTwo256".into(), hash),
        CommitmentField::Sha256(hash) => ("Sha256".into(), hash),
        CommitmentField::Keccak256(hash) => ("Keccak256".into(), hash),
        CommitmentField::ShaThree256(hash) => ("ShaThree256".into(), hash),
    };
    Value::unnamed_variant(name, [Value::from_bytes(bytes)])
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use sidecar_util::AbsentKey;

    use super::*;

    /// The calls that the chain has had for weight delegates since spec version 494.
    #[test]
    fn weight_delegate_uses_the_calls_that_name_the_hotkey() {
        let (hotkey, key) = (Hotkey::from([1; 32]), Arc::new(AbsentKey([2; 32].into())));
        let signatory = Signatory { hotkey, key, authority: Authority::WeightDelegate };
        let check = |call: &Call, name: &str, expected: &[&str]| {
            let payload = call.payload(&signatory);
            let Composite::Named(arguments) = payload.call_data() else { panic!("{payload:?}") };
            let mut names: Vec<&str> = arguments.iter().map(|(name, _)| name.as_str()).collect();
            names.sort_unstable();
            assert_eq!((payload.call_name(), names.as_slice()), (name, expected));
        };
        for mecid in [None, Some(1)] {
            let weights = Weights {
                netuid: NetUid(1),
                mecid,
                uids: vec![1],
                hotkeys: Vec::new(),
                values: vec![1],
                version_key: 0,
            };
            let names = ["dests", "hotkey", "mecid", "netuid", "version_key", "weights"];
            check(&Call::set_weights(&weights), "set_mechanism_weights_for", &names);
            let names = ["commit", "commit_reveal_version", "hotkey", "mecid", "netuid", "reveal_round"];
            let commit = Call::commit_weights(&weights, &[7], Reveal { round: 1, block: 1 }, 4);
            check(&commit, "commit_timelocked_mechanism_weights_for", &names);
        }
    }
}

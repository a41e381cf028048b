//! Chain data other than the metagraph.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::{Alpha, BlockHash, Coldkey, Hotkey, NetUid, Tao, Uid};

/// Returns whether the named call sets, commits or reveals weights. This matches on the name because new runtimes keep
/// adding such calls, which a fixed list would miss.
pub fn is_weights_call(name: &str) -> bool {
    name.contains("weights")
}

/// A value from the chain, with the block at which it was read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AtBlock<T> {
    /// Block number.
    pub block: u64,
    /// Block hash.
    pub block_hash: BlockHash,
    /// Value at this block.
    pub value: T,
}

impl<T> AtBlock<T> {
    /// Converts the value.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> AtBlock<U> {
        AtBlock { block: self.block, block_hash: self.block_hash, value: convert(self.value) }
    }

    /// Converts the value.
    ///
    /// # Errors
    /// The error of the conversion.
    pub fn try_map<U, E>(self, convert: impl FnOnce(T) -> Result<U, E>) -> Result<AtBlock<U>, E> {
        Ok(AtBlock { block: self.block, block_hash: self.block_hash, value: convert(self.value)? })
    }
}

/// Weights or bonds that one neuron has set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeightRow {
    /// UID of the neuron that set the values.
    pub uid: Uid,
    /// Pairs of target UID and value, in the order in which the chain stores them. Values are relative: the chain
    /// scales each row so that the maximum is 65535. Zeros are omitted.
    pub targets: Vec<(Uid, u16)>,
}

impl WeightRow {
    /// Returns the row's values normalised to add up to 1, or all zeros if every value is 0.
    pub fn shares(&self) -> Vec<(Uid, f64)> {
        let sum: f64 = self.targets.iter().map(|(_, value)| f64::from(*value)).sum();
        let share = |value: u16| if sum > 0.0 { f64::from(value) / sum } else { 0.0 };
        self.targets.iter().map(|(uid, value)| (*uid, share(*value))).collect()
    }
}

/// Weights or bonds of all neurons of a subnet, for one mechanism.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeightMatrix {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Mechanism of the subnet, starting with 0. Most subnets have one.
    pub mechanism: u8,
    /// One row for each neuron that has weights or bonds, sorted by UID.
    pub rows: Vec<WeightRow>,
}

/// Identity that the owner of a coldkey has published. The chain does not verify it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Identity {
    pub name: String,
    pub url: String,
    pub github_repo: String,
    pub image: String,
    pub discord: String,
    pub description: String,
    pub additional: String,
}

/// Description that the owner of a subnet has published. The chain does not verify it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct SubnetIdentity {
    pub subnet_name: String,
    pub github_repo: String,
    pub subnet_contact: String,
    pub subnet_url: String,
    pub discord: String,
    pub description: String,
    pub logo_url: String,
    pub additional: String,
}

/// Value of a hyperparameter. The unit depends on the hyperparameter: rate limits, tempo and immunity period are in
/// blocks, kappa and weight limits are multiples of 1/65535.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HyperparamValue {
    /// A switch, such as `registration_allowed`.
    Bool(bool),
    /// A whole number, such as `tempo`.
    Integer(u64),
    /// An amount of TAO, such as `min_burn`.
    Tao(Tao),
    /// A fraction, such as `burn_increase_mult`. Converted from a fixed-point number of the chain, so it is accurate to
    /// 15 digits.
    Fraction(f64),
}

impl HyperparamValue {
    /// Returns the value of [`Self::Integer`].
    pub fn integer(self) -> Option<u64> {
        match self {
            Self::Integer(value) => Some(value),
            _ => None,
        }
    }

    /// Returns the value of [`Self::Bool`].
    pub fn flag(self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(value),
            _ => None,
        }
    }
}

/// Hyperparameters of a subnet, by their names on the chain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Hyperparameters {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Version of the runtime API that returned the values. Mycelium uses the newest version that the runtime has.
    pub version: u8,
    /// Values by name. The names depend on the runtime.
    pub values: BTreeMap<String, HyperparamValue>,
}

/// Balance of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Balance {
    /// Balance that is not reserved. Includes the frozen part.
    pub free: Tao,
    /// Reserved balance, such as deposits.
    pub reserved: Tao,
    /// Part of `free` that cannot be spent.
    pub frozen: Tao,
    /// Sequence number that the account's next extrinsic must use.
    pub nonce: u32,
}

/// Stake of a coldkey on a hotkey in one subnet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stake {
    /// Hotkey that receives the stake.
    pub hotkey: Hotkey,
    /// Coldkey that owns the stake.
    pub coldkey: Coldkey,
    /// Netuid of the subnet. On the root network, netuid 0, the stake is in TAO.
    pub netuid: NetUid,
    /// Amount of the stake.
    pub stake: Alpha,
    /// Whether the hotkey is registered on the subnet.
    pub is_registered: bool,
}

/// A numbered channel in which neurons publish commitments. Each mechanism of a subnet has 256 channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Channel {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Mechanism of the subnet, starting with 0.
    pub mechanism: u8,
    /// Number of the channel.
    pub channel: u8,
}

/// Data that a neuron has published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Commitment {
    /// Hotkey of the neuron.
    pub hotkey: Hotkey,
    /// Block of the publication.
    pub block: u64,
    /// Deposit for the commitment.
    pub deposit: Tao,
    /// Published data.
    pub fields: Vec<CommitmentField>,
}

/// A field of a commitment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum CommitmentField {
    /// An empty field.
    None,
    /// Plain bytes.
    Raw {
        /// The bytes as hex with `0x`.
        bytes: String,
        /// The bytes as text, if they are valid UTF-8.
        text: Option<String>,
    },
    /// A hash of data that is published elsewhere, timelocked data, or an unknown kind of field.
    Other {
        /// Name of the kind on the chain.
        form: String,
        /// Content of the field. Bytes are hex with `0x`.
        content: Value,
    },
}

/// Data that the chain has decrypted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevealedCommitment {
    /// Block in which the chain decrypted the data.
    pub block: u64,
    /// The data as hex with `0x`.
    pub bytes: String,
    /// The data as text, if it is valid UTF-8.
    pub text: Option<String>,
}

/// An event of a block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Event {
    /// Index of the event in the block.
    pub index: u32,
    /// Index of the extrinsic that caused the event. `None` for events of the block itself.
    pub extrinsic: Option<u32>,
    pub pallet: String,
    pub name: String,
    pub fields: Value,
}

/// An extrinsic of a block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Extrinsic {
    /// Index of the extrinsic in the block.
    pub index: u32,
    /// SS58 address of the account that signed the extrinsic. `None` for extrinsics without a signature.
    pub signer: Option<String>,
    pub pallet: String,
    pub name: String,
    pub arguments: Value,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_to_one_or_are_all_zero() {
        let row = WeightRow { uid: Uid(0), targets: vec![(Uid(1), 65535), (Uid(2), 65535), (Uid(3), 0)] };
        assert_eq!(row.shares(), [(Uid(1), 0.5), (Uid(2), 0.5), (Uid(3), 0.0)]);
        assert_eq!(WeightRow { uid: Uid(0), targets: vec![(Uid(1), 0)] }.shares(), [(Uid(1), 0.0)]);
    }

    #[test]
    fn json_of_a_hyperparameter_contains_its_kind() {
        let values = BTreeMap::from([
            ("tempo".to_owned(), HyperparamValue::Integer(360)),
            ("min_burn".to_owned(), HyperparamValue::Tao(Tao::from_rao(500_000))),
        ]);
        let json = serde_json::to_value(Hyperparameters { netuid: NetUid(1), version: 3, values }).unwrap();
        assert_eq!(json["values"]["tempo"]["integer"], 360);
        assert_eq!(json["values"]["min_burn"]["tao"], "0.0005");
    }
}

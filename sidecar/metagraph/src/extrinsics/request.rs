//! The chain changes that callers can request, and their validation before anything is signed.
//!
//! The journal stores requests rather than calls. Encrypting the same weights twice produces different commits, so
//! calls cannot be compared.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use sidecar_util::{AxonProtocol, Hotkey, NetUid, ValueError, check_port, check_public_ip};

use super::decoded::DecodedCall;
use super::timelocked_commitment::TimelockedCommitment;

/// Offset between a subnet's consecutive mechanisms in the chain's storage index. It equals the maximum number of
/// subnets.
const MECHANISM_STRIDE: u16 = 4096;

/// Maximum number of mechanisms per subnet. No more fit into the chain's 16-bit storage index.
pub(super) const MECHANISMS: u8 = 16;

/// Maximum number of fields that the chain accepts in a commitment.
const COMMITMENT_FIELDS_MAX: usize = 3;
/// Maximum size of a raw commitment field that the chain accepts, in bytes.
const RAW_BYTES_MAX: usize = 512;

/// Returns the index under which the chain stores the weights and last updates of a subnet's mechanism.
pub fn mechanism_index(netuid: NetUid, mecid: u8) -> u16 {
    netuid.0.saturating_add(u16::from(mecid).saturating_mul(MECHANISM_STRIDE))
}

/// A change to the chain's state that a caller requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Request {
    /// Set weights, or commit to them, as the subnet requires.
    Weights(Weights),
    /// Publish an axon.
    Axon(AxonInfo),
    /// Publish a commitment.
    Commitment {
        /// Subnet.
        netuid: NetUid,
        /// Content.
        fields: Vec<CommitmentField>,
        /// Content that the chain reveals later, instead of `fields`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timelocked: Option<TimelockedCommitment>,
    },
    /// Submit, unchanged, a call that other code has encoded, such as a validator's Bittensor library.
    Call {
        /// Subnet of the validator or miner that made the call. It is stored separately because some calls have no
        /// netuid argument.
        netuid: NetUid,
        /// The call.
        call: DecodedCall,
    },
}

/// Weights as the chain stores them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    /// Subnet.
    pub netuid: NetUid,
    /// Mechanism of the subnet. `None` uses the calls for the whole subnet, which set the weights of mechanism 0.
    pub mecid: Option<u8>,
    /// Neurons that receive a weight.
    pub uids: Vec<u16>,
    /// Hotkeys that receive a weight, instead of `uids`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hotkeys: Vec<Hotkey>,
    /// One weight for each neuron.
    pub values: Vec<u16>,
    /// Version of the validator's software, as the subnet numbers it.
    pub version_key: u64,
}

/// The axon address to publish on the chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AxonInfo {
    /// Subnet.
    pub netuid: NetUid,
    /// Address that peers connect to.
    pub ip: IpAddr,
    /// Port.
    pub port: u16,
    /// Transport.
    pub protocol: AxonProtocol,
    /// Version of the neuron's software.
    pub version: u32,
    /// Whether private addresses are allowed, as on local networks.
    pub allow_private: bool,
}

/// One field of a commitment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommitmentField {
    /// Up to 512 bytes.
    Raw(Vec<u8>),
    /// A BLAKE2-256 hash.
    BlakeTwo256([u8; 32]),
    /// A SHA-256 hash.
    Sha256([u8; 32]),
    /// A Keccak-256 hash.
    Keccak256([u8; 32]),
    /// A SHA3-256 hash.
    ShaThree256([u8; 32]),
}

impl Weights {
    /// Scales the scores so that the highest is 65535, and omits those that are exactly 0.
    ///
    /// Rounds half to even, to match the Python clients that validators otherwise use.
    ///
    /// # Errors
    /// A field is invalid. The error names the field, its value and the rule.
    pub fn from_scores(
        netuid: NetUid,
        mecid: Option<u8>,
        uids: &[u16],
        scores: &[f64],
        version_key: u64,
    ) -> Result<Self, ValueError> {
        if scores.len() != uids.len() {
            let expected = format!("numbers do not match {} uids: set one weight for each uid", uids.len());
            return Err(ValueError::new("weights", scores.len(), expected));
        }
        if let Some((i, score)) = scores.iter().enumerate().find(|(_, score)| !(score.is_finite() && **score >= 0.0)) {
            let expected = "is not a valid weight: use a number from 0 up";
            return Err(ValueError::new(&format!("weights[{i}]"), score, expected));
        }
        let highest = scores.iter().copied().fold(0.0, f64::max);
        if highest <= 0.0 {
            let expected = "is not allowed: set at least one weight above 0";
            return Err(ValueError::new("weights", "all 0", expected));
        }
        let kept = uids.iter().zip(scores).filter(|(_, score)| **score > 0.0);
        let (uids, values) = kept.map(|(uid, score)| (*uid, quantize(score / highest))).unzip();
        Ok(Self { netuid, mecid, uids, hotkeys: Vec::new(), values, version_key })
    }

    fn check(&self) -> Result<(), ValueError> {
        if self.netuid.0 == 0 {
            let expected = "is the root network, which has no weights: use another subnet";
            return Err(ValueError::new("netuid", self.netuid, expected));
        }
        let neurons = self.uids.len() + self.hotkeys.len();
        if neurons == 0 {
            return Err(ValueError::new("uids", "[]", "is empty: set a weight for at least one uid"));
        }
        if neurons != self.values.len() {
            let expected = format!("numbers do not match {neurons} uids: set one weight for each uid");
            return Err(ValueError::new("values", self.values.len(), expected));
        }
        if self.values.iter().all(|value| *value == 0) {
            return Err(ValueError::new("values", "all 0", "is not allowed: set at least one weight above 0"));
        }
        let mut seen = BTreeSet::new();
        match self.uids.iter().find(|uid| !seen.insert(**uid)) {
            Some(twice) => Err(ValueError::new("uids", twice, "is in the list twice: set one weight for each uid")),
            None => Ok(()),
        }
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a share from 0 to 1, times 65535")]
fn quantize(share: f64) -> u16 {
    (share * f64::from(u16::MAX)).round_ties_even() as u16
}

impl Request {
    /// Returns the chain's name for the request's usual call. On a subnet with commit-reveal, weights are submitted
    /// with a different call.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Weights(_) => "set_weights",
            Self::Axon(_) => "serve_axon",
            Self::Commitment { .. } => "set_commitment",
            Self::Call { call, .. } => call.name.call,
        }
    }

    /// The subnet of the request.
    pub fn netuid(&self) -> NetUid {
        match self {
            Self::Weights(Weights { netuid, .. })
            | Self::Axon(AxonInfo { netuid, .. })
            | Self::Commitment { netuid, .. }
            | Self::Call { netuid, .. } => *netuid,
        }
    }

    /// The mechanism whose weights the request sets, commits or reveals. `None` for any other request.
    pub fn weights_mechanism(&self) -> Option<u8> {
        sidecar_util::chain::is_weights_call(self.name()).then(|| self.mecid())
    }

    /// Returns the subnet mechanism that the request applies to, or 0 if it does not specify one.
    pub(crate) fn mecid(&self) -> u8 {
        match self {
            Self::Weights(weights) => weights.mecid.unwrap_or(0),
            Self::Axon(_) | Self::Commitment { .. } => 0,
            Self::Call { call, .. } => call.mechanism(),
        }
    }

    /// Rejects values that no chain accepts.
    ///
    /// # Errors
    /// A field is invalid. The error names the first invalid field, its value and the rule.
    pub fn check(&self) -> Result<(), ValueError> {
        let mecid = self.mecid();
        if mecid >= MECHANISMS {
            return Err(ValueError::new("mecid", mecid, "is not a mechanism from 0 to 15"));
        }
        if self.netuid().0 >= MECHANISM_STRIDE {
            return Err(ValueError::new("netuid", self.netuid(), "is not a subnet from 0 to 4095"));
        }
        match self {
            Self::Weights(weights) => weights.check(),
            Self::Axon(axon) => axon.check(),
            Self::Commitment { timelocked: Some(timelocked), .. } => check_length("data", &timelocked.data),
            Self::Commitment { fields, .. } => check_commitment(fields),
            Self::Call { .. } => Ok(()),
        }
    }
}

impl AxonInfo {
    fn check(&self) -> Result<(), ValueError> {
        check_public_ip("ip", self.ip, self.allow_private)?;
        // The chain rejects loopback and broadcast addresses, even on a local network.
        if self.ip == Ipv4Addr::LOCALHOST || self.ip == Ipv6Addr::LOCALHOST || self.ip == Ipv4Addr::BROADCAST {
            let expected = "cannot be reached by other hosts: use the address that peers connect to, or 127.0.0.2 on a local chain";
            return Err(ValueError::new("ip", self.ip, expected));
        }
        check_port("port", self.port.into()).map(drop)
    }
}

fn check_commitment(fields: &[CommitmentField]) -> Result<(), ValueError> {
    if fields.is_empty() || fields.len() > COMMITMENT_FIELDS_MAX {
        let expected = format!("fields are not a valid commitment: use 1 to {COMMITMENT_FIELDS_MAX} fields");
        return Err(ValueError::new("fields", fields.len(), expected));
    }
    for (i, field) in fields.iter().enumerate() {
        if let CommitmentField::Raw(bytes) = field {
            // The HTTP API calls its only field `data`.
            check_length(&if fields.len() == 1 { "data".to_owned() } else { format!("fields[{i}]") }, bytes)?;
        }
    }
    Ok(())
}

fn check_length(field: &str, bytes: &[u8]) -> Result<(), ValueError> {
    if bytes.len() > RAW_BYTES_MAX {
        let expected =
            format!("bytes are too long for a commitment: use at most {RAW_BYTES_MAX} bytes, or commit to a hash");
        return Err(ValueError::new(field, bytes.len(), expected));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn from_scores(uids: &[u16], scores: &[f64]) -> Result<(Vec<u16>, Vec<u16>), ValueError> {
        Weights::from_scores(NetUid(1), None, uids, scores, 0).map(|weights| (weights.uids, weights.values))
    }

    #[test]
    fn the_highest_weight_becomes_65535_and_zeros_are_left_out() {
        assert_eq!(from_scores(&[5, 6, 7], &[0.25, 0.0, 1.0]).unwrap(), (vec![5, 7], vec![16384, 65535]));
        assert_eq!(from_scores(&[1, 2, 3], &[1e-9, 2e300, 1e300]).unwrap(), (vec![1, 2, 3], vec![0, 65535, 32768]));
        assert_eq!(from_scores(&[0, 1, 2], &[1.0, 2.0, 4.0]).unwrap().1, [16384, 32768, 65535]);
        // Half to even: 0.5 / 65535 and 1.5 / 65535 of the highest.
        assert_eq!(from_scores(&[0, 1, 2], &[65535.0, 0.5, 1.5]).unwrap().1, [65535, 0, 2]);
    }

    #[test]
    fn invalid_weights_are_rejected_with_their_position() {
        for (scores, part) in [
            (vec![1.0], "weights: `1` numbers do not match 2 uids"),
            (vec![1.0, -0.5], "weights[1]: `-0.5`"),
            (vec![f64::NAN, 1.0], "weights[0]: `NaN`"),
            (vec![1.0, f64::INFINITY], "weights[1]: `inf`"),
            (vec![0.0, 0.0], "at least one weight above 0"),
        ] {
            let error = from_scores(&[1, 2], &scores).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    proptest! {
        #[test]
        fn scaled_weights_keep_their_order(scores in prop::collection::vec(0.0_f64..1e12, 1..64)) {
            let uids: Vec<u16> = (0..).take(scores.len()).collect();
            prop_assume!(scores.iter().any(|score| *score > 0.0));
            let (uids, values) = from_scores(&uids, &scores).unwrap();
            prop_assert_eq!(values.iter().copied().max(), Some(u16::MAX));
            for (i, a) in uids.iter().enumerate() {
                for (j, b) in uids.iter().enumerate() {
                    if scores[usize::from(*a)] <= scores[usize::from(*b)] {
                        prop_assert!(values[i] <= values[j]);
                    }
                }
            }
        }
    }

    fn weights(uids: &[u16], values: &[u16]) -> Request {
        let (uids, values) = (uids.to_vec(), values.to_vec());
        Request::Weights(Weights { netuid: NetUid(1), mecid: None, uids, hotkeys: Vec::new(), values, version_key: 0 })
    }

    #[test]
    fn values_that_no_chain_accepts_are_rejected_with_field_and_fix() {
        let check = |request: &Request, part: &str| {
            let error = request.check().unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        };
        check(&weights(&[], &[]), "uids: `[]` is empty");
        check(&weights(&[1], &[1, 2]), "values: `2` numbers do not match 1 uids");
        check(&weights(&[1, 1], &[1, 2]), "uids: `1` is in the list twice");
        check(&weights(&[1, 2], &[0, 0]), "at least one weight above 0");
        let of = |netuid, mecid| {
            let (netuid, uids, values) = (NetUid(netuid), vec![1], vec![1]);
            Request::Weights(Weights { netuid, mecid, uids, hotkeys: Vec::new(), values, version_key: 0 })
        };
        check(&of(0, None), "root network");
        check(&of(1, Some(16)), "mecid: `16`");
        check(&of(4096, None), "netuid: `4096`");
        let axon = |ip: &str, port, allow_private| {
            let (ip, protocol) = (ip.parse().unwrap(), AxonProtocol::Tcp);
            Request::Axon(AxonInfo { netuid: NetUid(1), ip, port, protocol, version: 1, allow_private })
        };
        check(&axon("127.0.0.1", 8091, true), "ip: `127.0.0.1`");
        check(&axon("::1", 8091, true), "ip: `::1`");
        check(&axon("0.0.0.0", 8091, true), "ip: `0.0.0.0`");
        check(&axon("10.0.0.1", 8091, false), "ip: `10.0.0.1`");
        check(&axon("10.0.0.1", 0, true), "port: `0`");
        axon("10.0.0.1", 8091, true).check().unwrap();
        let commitment = |fields| Request::Commitment { netuid: NetUid(1), fields, timelocked: None };
        check(&commitment(vec![]), "fields: `0`");
        check(&commitment(vec![CommitmentField::Raw(vec![0; 513])]), "data: `513` bytes are too long");
        commitment(vec![CommitmentField::Raw(vec![0; 512])]).check().unwrap();
    }

    #[test]
    fn mechanisms_are_4096_apart() {
        assert_eq!(mechanism_index(NetUid(3), 0), 3);
        assert_eq!(mechanism_index(NetUid(3), 1), 4099);
    }
}

//! Neurons, and the metagraph: all neurons of a subnet at one block.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Alpha, Axon, BlockHash, Coldkey, Hotkey, Market, MechanismColumns, NetUid, Tao, Uid};

/// A score from 0 to 1. The chain stores it as an integer from 0 to 65535, and JSON contains the number from 0 to 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Score(pub u16);

impl Score {
    /// Score as a float from 0 to 1.
    pub fn as_f64(self) -> f64 {
        f64::from(self.0) / f64::from(u16::MAX)
    }

    /// Converts a float to the nearest score. Values outside 0 to 1 are clamped.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the value is clamped to the range of u16"
    )]
    pub fn from_f64(share: f64) -> Self {
        Self((share.clamp(0.0, 1.0) * f64::from(u16::MAX)).round() as u16)
    }
}

impl Serialize for Score {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_f64(self.as_f64())
        } else {
            serializer.serialize_u16(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Score {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            f64::deserialize(deserializer).map(Self::from_f64)
        } else {
            u16::deserialize(deserializer).map(Self)
        }
    }
}

/// A neuron at the block of the metagraph.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Neuron {
    /// UID of the neuron in its subnet.
    pub uid: Uid,
    /// Hotkey of the neuron.
    pub hotkey: Hotkey,
    /// Coldkey that owns the hotkey.
    pub coldkey: Coldkey,
    /// Whether the neuron has set weights recently enough for them to count.
    pub active: bool,
    /// Whether the neuron may set weights as a validator. The neurons with the highest stake get this permit at each
    /// epoch.
    pub validator_permit: bool,
    /// Stake weight in alpha: alpha stake plus weighted root stake. The chain ranks validators by this value.
    pub total_stake: Tao,
    /// Stake on this subnet, in alpha.
    pub alpha_stake: Alpha,
    /// Stake on the root network, in TAO and without the chain's weighting factor.
    pub tao_stake: Tao,
    /// Share of the miners' emission in one mechanism, from 0 to 1. This is mechanism 0, unless the request names another one.
    pub incentive: Score,
    /// Stake-weighted median of the weights that the neuron receives, from 0 to 1.
    pub consensus: Score,
    /// Share of the validators' emission, from 0 to 1.
    pub dividends: Score,
    /// Validator trust: the part of the neuron's weights that agrees with the consensus, from 0 to 1.
    pub vtrust: Score,
    /// Emission in the last epoch, in alpha.
    pub emission: Alpha,
    /// Block at which the neuron last set or committed weights, in the same mechanism as `incentive`.
    pub last_update: u64,
    /// Block at which the neuron was registered.
    pub registered_at: u64,
    /// Published address of the neuron; null if it has not published one.
    pub axon: Option<Axon>,
}

/// How a subnet turns the weights of its validators into rewards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum EpochConsensus {
    /// The chain merges the weights of all validators.
    #[default]
    Yuma,
    /// The chain uses the weights of the validator with the most stake. Only this validator has a permit, and the
    /// consensus and the validator trust of all neurons are 0.
    Null,
}

/// Limits of a subnet for its neurons.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct SubnetLimits {
    /// Number of blocks after which weights no longer count, if the validator sets no new ones.
    pub activity_cutoff: u64,
    /// Minimum number of blocks between two weight updates of a neuron.
    pub weights_rate_limit: u64,
    /// Number of blocks after its registration in which a neuron cannot be replaced.
    pub immunity_period: u64,
    /// Maximum number of neurons. If the subnet is full, a new neuron replaces another one.
    pub max_uids: u16,
    /// With this number of neurons outside their immunity period or fewer, a new neuron replaces an immune one.
    #[serde(default)]
    pub min_non_immune_uids: u16,
}

/// All neurons of a subnet at one block. `neurons[i].uid == i` for every `i`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Metagraph {
    /// Netuid of the subnet.
    pub netuid: NetUid,
    /// Block number.
    pub block: u64,
    /// Block hash.
    pub block_hash: BlockHash,
    /// Number of blocks between two epochs.
    pub tempo: u16,
    /// Block of the last epoch.
    pub last_step: u64,
    /// Number of blocks since the last epoch.
    pub blocks_since_last_step: u64,
    /// Consensus of the subnet.
    #[serde(default)]
    pub epoch_consensus: EpochConsensus,
    /// Limits of the subnet for its neurons.
    #[serde(default)]
    pub limits: SubnetLimits,
    /// Neurons, sorted by UID.
    pub neurons: Vec<Neuron>,
    /// Values of the mechanisms 1, 2 and so on. The neurons have those of mechanism 0.
    #[serde(skip)]
    pub other_mechanisms: Vec<MechanismColumns>,
    /// What the subnet's emission is worth.
    #[serde(skip)]
    pub market: Market,
}

impl Metagraph {
    /// Finds the neuron with this hotkey.
    pub fn by_hotkey(&self, hotkey: &Hotkey) -> Option<&Neuron> {
        self.neurons.iter().find(|neuron| neuron.hotkey == *hotkey)
    }

    /// Returns how many of the current neurons would be replaced by new registrations before `neuron` is. The chain
    /// replaces the neuron with the lowest emission first, and the oldest in a tie. It picks neurons outside their
    /// immunity period until only [`SubnetLimits::min_non_immune_uids`] of them remain, and then picks immune neurons.
    ///
    /// Returns `None` if the neuron is not at risk now, because the subnet has a free UID or the neuron is among the
    /// non-immune neurons that remain. The chain also protects some of the subnet owner's hotkeys, which the metagraph
    /// does not show.
    pub fn replaced_after(&self, neuron: &Neuron) -> Option<usize> {
        let SubnetLimits { immunity_period, max_uids, min_non_immune_uids, .. } = self.limits;
        let immune = |other: &Neuron| self.block.saturating_sub(other.registered_at) < immunity_period;
        if max_uids == 0 || self.neurons.len() < usize::from(max_uids) {
            return None;
        }
        let rank = |other: &Neuron| (other.emission, other.registered_at, other.uid);
        let lower =
            self.neurons.iter().filter(|other| immune(other) == immune(neuron) && rank(other) < rank(neuron)).count();
        let not_immune = self.neurons.iter().filter(|other| !immune(other)).count();
        let surplus = not_immune.saturating_sub(min_non_immune_uids.into());
        if immune(neuron) { Some(surplus + lower) } else { (lower < surplus).then_some(lower) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_subnet_replaces_the_neuron_with_the_lowest_emission_and_immune_ones_last() {
        let neuron = |(uid, (emission, registered_at)): (u8, (u64, u64))| Neuron {
            uid: Uid(uid.into()),
            hotkey: [uid; 32].into(),
            coldkey: [9; 32].into(),
            active: true,
            validator_permit: false,
            total_stake: Tao::ZERO,
            alpha_stake: Alpha::ZERO,
            tao_stake: Tao::ZERO,
            incentive: Score(0),
            consensus: Score(0),
            dividends: Score(0),
            vtrust: Score(0),
            emission: Alpha::from_rao(emission),
            last_update: 0,
            registered_at,
            axon: None,
        };
        let mut metagraph = Metagraph {
            netuid: NetUid(1),
            block: 1000,
            block_hash: BlockHash::default(),
            tempo: 360,
            last_step: 0,
            blocks_since_last_step: 0,
            epoch_consensus: EpochConsensus::Yuma,
            limits: SubnetLimits { immunity_period: 100, max_uids: 4, ..SubnetLimits::default() },
            neurons: (0..).zip([(7, 5), (0, 950), (0, 9), (0, 8)]).map(neuron).collect(),
            other_mechanisms: Vec::new(),
            market: Market::default(),
        };
        let order = |metagraph: &Metagraph| -> Vec<_> {
            metagraph.neurons.iter().map(|neuron| metagraph.replaced_after(neuron)).collect()
        };
        assert_eq!(order(&metagraph), [Some(2), Some(3), Some(1), Some(0)]);
        metagraph.limits.min_non_immune_uids = 2;
        assert_eq!(order(&metagraph), [None, Some(1), None, Some(0)]);
        metagraph.limits.min_non_immune_uids = 3;
        assert_eq!(order(&metagraph), [None, Some(0), None, None], "too few neurons are outside their immunity");
        metagraph.limits.max_uids = 5;
        assert_eq!(order(&metagraph), [None; 4], "the next neuron gets the free UID");
    }

    #[test]
    fn every_score_round_trips_through_json() {
        for raw in 0..=u16::MAX {
            let json = serde_json::to_string(&Score(raw)).unwrap();
            assert_eq!(serde_json::from_str::<Score>(&json).unwrap(), Score(raw));
        }
    }
}

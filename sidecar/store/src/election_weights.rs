//! Computes election weights, which order the voters' campaigns by tier and stake.
//!
//! A validator's class consists of its tier and the highest power of two that its stake reaches. The classes are
//! numbered, and these numbers are the bands that elections and hand-overs use. Bands must therefore be stable: a
//! validator changes class only after its stake has been at least 10 % past the class boundary in [`EPOCHS_TO_MOVE`]
//! consecutive tables. There is one table per epoch. A new validator is classified immediately, and so is a validator
//! whose tier is no longer configured.
//!
//! Bands number the classes that exist, rather than fixed stake ranges, because eight fixed powers of two cannot cover
//! stakes from 10 to 10,000,000 TAO. A change in a large stake can shift band numbers, but never reorders the other
//! validators.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sidecar_util::config::Tier;
use sidecar_util::{Hotkey, Tao};

/// Maximum number of bands, the ranks that determine which voters campaign first. The highest band is at most
/// `BANDS - 1`.
pub const BANDS: u32 = 8;
/// Number of consecutive epochs for which a validator's stake must be outside its class before the class changes.
pub const EPOCHS_TO_MOVE: u32 = 3;
/// Divisor of the margin around a class boundary. A stake counts as outside its class only if it is past the boundary
/// by at least `1 / MARGIN`.
const MARGIN: u64 = 10;
/// Maximum number of epochs by which an observation can lag behind the replicated table. A larger gap means that the
/// chain has restarted from genesis.
const EPOCHS_UNTIL_RESET: u64 = 2;

/// The election weights of one epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WeightTable {
    /// Epoch of the chain: the block number divided by the tempo.
    pub epoch: u64,
    /// Block of the metagraph that the table was computed from.
    pub block: u64,
    /// Weight of each member of the group.
    pub entries: BTreeMap<Hotkey, Weight>,
}

/// The election weight of one validator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weight {
    /// Total stake at the block of the table.
    pub stake: Tao,
    /// Name of the tier, if the validator is in one.
    pub tier: Option<String>,
    /// Class that determines the band.
    pub class: Class,
    /// Rank class in elections, 0 to [`BANDS`] - 1. Higher bands campaign first.
    pub band: u32,
    /// Pending change of class. Set while the stake is outside the range of `class`.
    pub drift: Option<Drift>,
}

/// A class of validators with the same rank. The tier counts more than the stake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Class {
    /// Weight of the tier, 0 without one.
    pub tier_weight: u32,
    /// Base 2 logarithm of the stake in rao, rounded down. 0 if there is no stake.
    pub stake_log2: u8,
}

/// Records in which direction, and for how long, a validator's stake has been outside the range of its class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drift {
    /// `true` if the stake is above the range of the class, and `false` if it is below.
    pub up: bool,
    /// Number of consecutive epochs for which the stake has been outside the class in this direction.
    pub epochs: u32,
}

/// The chain data that a table is computed from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// Epoch of the chain: the block number divided by the tempo.
    pub epoch: u64,
    /// Block of the metagraph.
    pub block: u64,
    /// Tiers of the Network, in any order.
    pub tiers: Vec<Tier>,
    /// Total stake of each member of the group.
    pub stakes: BTreeMap<Hotkey, Tao>,
}

impl WeightTable {
    /// All validators in the order in which they campaign: by band, then stake, then hotkey. Members with the same
    /// table compute the same order.
    pub fn campaign_order(&self) -> Vec<(&Hotkey, &Weight)> {
        let mut order: Vec<_> = self.entries.iter().collect();
        order.sort_by_key(|(hotkey, weight)| (Reverse(weight.band), Reverse(weight.stake), **hotkey));
        order
    }
}

/// Computes the table that follows `previous`. Returns `None` if no new table is needed: the epoch and the members are
/// the same, or the observation is older than the table.
pub fn next(previous: Option<&WeightTable>, observation: &Observation) -> Option<WeightTable> {
    let previous = previous.filter(|table| observation.epoch.saturating_add(EPOCHS_UNTIL_RESET) >= table.epoch);
    if let Some(table) = previous {
        let same_members = table.entries.keys().eq(observation.stakes.keys());
        if observation.block < table.block || (observation.epoch <= table.epoch && same_members) {
            return None;
        }
    }
    let new_epoch = previous.is_none_or(|table| observation.epoch > table.epoch);
    let mut entries: BTreeMap<Hotkey, Weight> = observation
        .stakes
        .iter()
        .map(|(hotkey, stake)| {
            let before = previous.and_then(|table| table.entries.get(hotkey));
            (*hotkey, weigh(before, *stake, &observation.tiers, new_epoch))
        })
        .collect();
    number_bands(&mut entries);
    Some(WeightTable { epoch: observation.epoch, block: observation.block, entries })
}

/// Computes the next weight of one validator. [`number_bands`] sets the band later.
fn weigh(before: Option<&Weight>, stake: Tao, tiers: &[Tier], new_epoch: bool) -> Weight {
    let fresh = || with_class(stake, classify(stake, tiers), None);
    let Some(before) = before.filter(|before| is_configured(before, tiers)) else {
        return fresh();
    };
    let same = (before.class, before.tier.clone());
    if !new_epoch {
        return with_class(stake, same, before.drift);
    }
    let Some((target, up)) = target_class(before.class, stake, tiers) else {
        return with_class(stake, same, None);
    };
    let epochs = 1 + before.drift.filter(|drift| drift.up == up).map_or(0, |drift| drift.epochs);
    if epochs >= EPOCHS_TO_MOVE {
        with_class(stake, target, None)
    } else {
        with_class(stake, same, Some(Drift { up, epochs }))
    }
}

fn with_class(stake: Tao, (class, tier): (Class, Option<String>), drift: Option<Drift>) -> Weight {
    Weight { stake, tier, class, band: 0, drift }
}

/// Returns whether the tier recorded in `weight` is still configured with the same tier weight. Returns `true` if no
/// tier is recorded.
fn is_configured(weight: &Weight, tiers: &[Tier]) -> bool {
    match &weight.tier {
        None => true,
        Some(name) => tiers.iter().any(|tier| tier.name == *name && tier.weight == weight.class.tier_weight),
    }
}

/// Returns the class and tier that the stake is moving to, and whether that class is higher than `class`. Returns
/// `None` unless the stake is past a boundary of `class` by the margin.
fn target_class(class: Class, stake: Tao, tiers: &[Tier]) -> Option<((Class, Option<String>), bool)> {
    let reduced = classify(Tao::from_rao(stake.rao - stake.rao / (MARGIN + 1)), tiers);
    if reduced.0 > class {
        return Some((reduced, true));
    }
    let raised = classify(Tao::from_rao(stake.rao.saturating_add(stake.rao / MARGIN)), tiers);
    (raised.0 < class).then_some((raised, false))
}

/// Returns the class and tier name of a stake, regardless of the validator's previous class. The class consists of the
/// highest tier that the stake reaches, and the logarithm of the stake.
fn classify(stake: Tao, tiers: &[Tier]) -> (Class, Option<String>) {
    let tier = tiers
        .iter()
        .filter(|tier| stake >= tier.minimum_stake)
        .max_by_key(|tier| (tier.weight, tier.minimum_stake, Reverse(&tier.name)));
    let class = Class {
        tier_weight: tier.map_or(0, |tier| tier.weight),
        stake_log2: stake.rao.checked_ilog2().map_or(0, |log| u8::try_from(log).expect("a u64 has 64 bits")),
    };
    (class, tier.map(|tier| tier.name.clone()))
}

/// Numbers the existing classes, starting with 0 for the lowest. If there are more than [`BANDS`], the lowest ones
/// share band 0.
fn number_bands(entries: &mut BTreeMap<Hotkey, Weight>) {
    let classes: BTreeSet<Class> = entries.values().map(|weight| weight.class).collect();
    let top = u32::try_from(classes.len()).map_or(BANDS, |count| count.min(BANDS)).saturating_sub(1);
    let bands: BTreeMap<Class, u32> =
        classes.into_iter().rev().zip((0..=top).rev().chain(std::iter::repeat(0))).collect();
    for weight in entries.values_mut() {
        weight.band = bands[&weight.class];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hotkey(seed: u8) -> Hotkey {
        Hotkey::from([seed; 32])
    }

    fn tao(whole: u64) -> Tao {
        Tao::from_rao(whole * sidecar_util::RAO_PER_TAO)
    }

    fn tier(name: &str, minimum: u64, weight: u32) -> Tier {
        Tier { name: name.into(), minimum_stake: tao(minimum), weight }
    }

    fn observe(epoch: u64, tiers: &[Tier], stakes: &[(u8, Tao)]) -> Observation {
        let stakes = stakes.iter().map(|(seed, stake)| (hotkey(*seed), *stake)).collect();
        Observation { epoch, block: epoch * 360, tiers: tiers.to_vec(), stakes }
    }

    fn order(table: &WeightTable) -> Vec<u8> {
        table.campaign_order().iter().map(|(hotkey, _)| hotkey.as_bytes()[0]).collect()
    }

    #[test]
    fn campaign_order_sorts_by_tier_then_stake_then_hotkey() {
        let tiers = [tier("gold", 5_000, 100), tier("silver", 1_000, 10)];
        let stakes = [(1, tao(1_500)), (2, tao(900)), (3, tao(5_000)), (4, tao(1_600)), (5, tao(4_999))];
        let table = next(None, &observe(1, &tiers, &stakes)).unwrap();
        assert_eq!(order(&table), [3, 5, 4, 1, 2]);
        let bands: Vec<u32> = table.campaign_order().iter().map(|(_, weight)| weight.band).collect();
        assert_eq!(bands, [3, 2, 1, 1, 0], "1500 and 1600 share a power of two");
        assert_eq!(table.entries[&hotkey(3)].tier.as_deref(), Some("gold"));
        assert_eq!(table.entries[&hotkey(2)].tier, None);
    }

    #[test]
    fn class_changes_after_three_epochs_beyond_the_margin() {
        let border = Tao::from_rao(1 << 40);
        let below = Tao::from_rao((1 << 40) - 1);
        let beyond = Tao::from_rao((1 << 40) + (1 << 40) / 10 + 1);
        let mut table = next(None, &observe(1, &[], &[(1, below)])).unwrap();
        let mut step = |epoch, stake| {
            table = next(Some(&table), &observe(epoch, &[], &[(1, stake)])).unwrap();
            table.entries[&hotkey(1)].class.stake_log2
        };
        assert_eq!([step(2, border), step(3, border), step(4, border), step(5, border)], [39; 4], "no margin");
        assert_eq!([step(6, beyond), step(7, beyond), step(8, border)], [39; 3], "interrupted");
        assert_eq!([step(9, beyond), step(10, beyond), step(11, beyond)], [39, 39, 40]);
        assert_eq!(
            [step(12, below), step(13, below), step(14, below)],
            [40; 3],
            "one rao below the border is within the margin"
        );
        let half = Tao::from_rao(1 << 39);
        assert_eq!([step(15, half), step(16, half), step(17, half)], [40, 40, 39]);
    }

    #[test]
    fn new_member_gets_its_weight_immediately_and_does_not_affect_others() {
        let doubled = Tao::from_rao(1 << 42);
        let first = next(None, &observe(1, &[], &[(1, Tao::from_rao(1 << 40))])).unwrap();
        let second = next(Some(&first), &observe(2, &[], &[(1, doubled)])).unwrap();
        assert_eq!(second.entries[&hotkey(1)].drift, Some(Drift { up: true, epochs: 1 }));
        let mut again = observe(2, &[], &[(1, doubled)]);
        again.block += 1;
        assert_eq!(next(Some(&second), &again), None, "same epoch and same members");
        let mut joined = observe(2, &[], &[(1, doubled), (2, tao(7))]);
        joined.block += 1;
        let third = next(Some(&second), &joined).unwrap();
        assert_eq!(third.entries[&hotkey(1)].drift, Some(Drift { up: true, epochs: 1 }), "each epoch counts once");
        assert_eq!(third.entries.len(), 2);
    }

    #[test]
    fn removed_tier_takes_effect_immediately() {
        let gold = [tier("gold", 1_000, 100)];
        let first = next(None, &observe(1, &gold, &[(1, tao(2_000))])).unwrap();
        let second = next(Some(&first), &observe(2, &[], &[(1, tao(2_000))])).unwrap();
        assert_eq!(second.entries[&hotkey(1)].tier, None);
        assert_eq!(second.entries[&hotkey(1)].class.tier_weight, 0);
    }

    #[test]
    fn older_blocks_are_ignored_unless_the_chain_restarted() {
        let table = next(None, &observe(10, &[], &[(1, tao(1))])).unwrap();
        assert_eq!(next(Some(&table), &observe(9, &[], &[(1, tao(2)), (2, tao(1))])), None);
        let restarted = next(Some(&table), &observe(1, &[], &[(1, tao(2))])).unwrap();
        assert_eq!((restarted.epoch, restarted.entries[&hotkey(1)].stake), (1, tao(2)));
    }
}

//! The order in which voters campaign.
//!
//! All voters compute their ranks from the same replicated election weights, and from the faults that the leader has
//! sent. A voter with stale data merely campaigns one slot too early or too late. A voter without an election weight
//! comes last but is never excluded, because it may be the only voter with an up-to-date log.

use std::cmp::Reverse;

use sidecar_store::WeightTable;
use sidecar_util::{Hotkey, Tao};

use crate::types::performance::{FaultTable, Faults};
use crate::types::type_config::{Membership, NodeId};

/// Sort key that decides which members vote. The smallest key ranks highest.
pub(crate) type Place = (Reverse<u32>, Reverse<Tao>, Hotkey);

/// Returns the key that sorts a hotkey by band (its rank class), then by stake, then by the hotkey itself.
pub(crate) fn place(hotkey: &Hotkey, weights: Option<&WeightTable>) -> Place {
    let weight = weights.and_then(|table| table.entries.get(hotkey));
    let (band, stake) = weight.map_or((0, Tao::ZERO), |weight| (weight.band, weight.stake));
    (Reverse(band), Reverse(stake), *hotkey)
}

/// Sort key that decides whether one member would be a clearly better leader than another: tier, faults and band (rank
/// class). The smallest key is the best.
pub(crate) type Grade = (Reverse<u32>, Faults, Reverse<u32>);

/// Orders members by their suitability as the leader, using their election weights and faults.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ranking<'a> {
    pub(crate) weights: Option<&'a WeightTable>,
    pub(crate) faults: &'a FaultTable,
}

impl Ranking<'_> {
    pub(crate) fn faults(self, id: NodeId) -> Faults {
        self.faults.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn grade(self, id: NodeId, hotkey: &Hotkey) -> Grade {
        let weight = self.weights.and_then(|table| table.entries.get(hotkey));
        let (tier, band) = weight.map_or((0, 0), |weight| (weight.class.tier_weight, weight.band));
        (Reverse(tier), self.faults(id), Reverse(band))
    }

    /// Sorts members by `Grade` and then by `Place`, highest rank first.
    pub(crate) fn sort(self, members: impl Iterator<Item = (NodeId, Hotkey)>) -> Vec<NodeId> {
        let mut order: Vec<_> =
            members.map(|(id, hotkey)| (self.grade(id, &hotkey), place(&hotkey, self.weights), id)).collect();
        order.sort();
        order.into_iter().map(|(.., id)| id).collect()
    }

    /// The voters of a membership, highest rank first.
    pub(crate) fn campaign_order(self, membership: &Membership) -> Vec<NodeId> {
        self.sort(membership.voter_ids().filter_map(|id| Some((id, membership.get_node(&id)?.hotkey))))
    }
}

/// Number of voters that campaign before this voter. Silent voters do not count.
pub(crate) fn rank(order: &[NodeId], me: NodeId, is_silent: impl Fn(NodeId) -> bool) -> usize {
    order.iter().take_while(|id| **id != me).filter(|id| !is_silent(**id)).count()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use sidecar_store::election_weights::{Observation, next};
    use sidecar_util::config::Tier;

    use super::*;
    use crate::types::type_config::PeerNode;

    fn hotkey(seed: u8) -> Hotkey {
        Hotkey::from([seed; 32])
    }

    fn membership(nodes: &[(NodeId, u8)]) -> Membership {
        let node = |(id, seed): &(NodeId, u8)| (*id, PeerNode::new(hotkey(*seed), String::new()));
        let voters: BTreeSet<NodeId> = nodes.iter().map(|(id, _)| *id).collect();
        Membership::new(vec![voters], nodes.iter().map(node).collect::<BTreeMap<_, _>>()).unwrap()
    }

    fn weights(stakes: &[(u8, u64)]) -> WeightTable {
        let stakes = stakes.iter().map(|(seed, rao)| (hotkey(*seed), Tao::from_rao(*rao))).collect();
        next(None, &Observation { epoch: 1, block: 1, tiers: Vec::new(), stakes }).unwrap()
    }

    #[test]
    fn voters_without_a_weight_campaign_last() {
        let membership = membership(&[(10, 1), (20, 2), (30, 3), (40, 4)]);
        let table = weights(&[(1, 100), (2, 1000), (3, 1001)]);
        let faults = &FaultTable::new();
        assert_eq!(Ranking { weights: Some(&table), faults }.campaign_order(&membership), [30, 20, 10, 40]);
        assert_eq!(Ranking { weights: None, faults }.campaign_order(&membership), [10, 20, 30, 40]);
    }

    #[test]
    fn voter_with_a_fault_campaigns_last_in_its_tier() {
        let membership = membership(&[(10, 1), (20, 2), (30, 3), (40, 4)]);
        let stakes = (1..=4).map(|seed| (hotkey(seed), Tao::from_rao(1 << (10 * seed)))).collect();
        let tiers = vec![Tier { name: "gold".into(), minimum_stake: Tao::from_rao(1 << 20), weight: 1 }];
        let table = next(None, &Observation { epoch: 1, block: 1, tiers, stakes });
        let (slow, inactive) =
            (Faults { has_slow_disk: true, is_inactive: false }, Faults { has_slow_disk: false, is_inactive: true });
        let faults = &[(40, slow), (30, inactive)].into();
        assert_eq!(Ranking { weights: table.as_ref(), faults }.campaign_order(&membership), [20, 30, 40, 10]);
    }

    #[test]
    fn silent_voters_do_not_delay_a_campaign() {
        let order = [30, 20, 10, 40];
        assert_eq!(rank(&order, 10, |_| false), 2);
        assert_eq!(rank(&order, 10, |id| id == 30), 1);
        assert_eq!(rank(&order, 10, |id| id != 40), 0);
        assert_eq!(rank(&order, 30, |id| id == 30), 0, "a voter does not wait for itself");
    }
}

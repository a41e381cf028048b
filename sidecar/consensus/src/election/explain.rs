//! Explains to users which members vote, which voter campaigns first, and which one leads.
//!
//! Only the leader observes all members, so the other members request its observations. The decisions themselves are
//! made in [`crate::membership::changes`] and [`crate::election::ranking`], and this module must agree with them.

use std::collections::{BTreeMap, BTreeSet};

use sidecar_store::election_weights::EPOCHS_TO_MOVE;
use sidecar_util::consensus::{MemberHealth, RankedMember};
use sidecar_util::http::{GroupRole, WeightBody};
use sidecar_util::{Hotkey, MemberId};

use crate::election::ranking::Ranking;
use crate::rpc::progress::Progress;
use crate::types::timing::Timing;
use crate::types::type_config::{Membership, NodeId, PeerNode};

/// The state of the group from which each member's rank and role are explained.
pub(crate) struct Standings<'a> {
    pub(crate) membership: &'a Membership,
    pub(crate) ranking: Ranking<'a>,
    pub(crate) leader: Option<NodeId>,
    /// What the leader observes of the other members. Empty if the leader has not replied.
    pub(crate) progress: &'a BTreeMap<NodeId, Progress>,
    pub(crate) voters_wanted: usize,
    /// Members that must not vote, each with the reason.
    pub(crate) barred: BTreeMap<MemberId, String>,
    pub(crate) timing: Timing,
}

impl Standings<'_> {
    pub(crate) fn members(&self) -> Vec<RankedMember> {
        let member = |(id, node): (NodeId, &PeerNode)| RankedMember {
            weight: self.weight(&node.hotkey),
            replica: node.replica,
            role: match self.leader {
                Some(leader) if leader == id => GroupRole::Leader,
                _ if self.voters().contains(&id) => GroupRole::Follower,
                _ => GroupRole::Learner,
            },
            health: self.health(id),
            reason: self.explanation(id, node),
        };
        self.ranked().into_iter().map(member).collect()
    }

    /// The voter that campaigns first if the leader fails.
    pub(crate) fn successor(&self) -> Option<NodeId> {
        self.campaigners().find(|id| self.health(*id) == MemberHealth::Ready)
    }

    /// All members, highest rank first.
    fn ranked(&self) -> Vec<(NodeId, &PeerNode)> {
        let ids = self.ranking.sort(self.membership.nodes().map(|(id, node)| (*id, node.hotkey)));
        ids.into_iter().filter_map(|id| Some((id, self.membership.get_node(&id)?))).collect()
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.membership.voter_ids().collect()
    }

    /// The voters that do not lead, in the order in which they campaign.
    fn campaigners(&self) -> impl Iterator<Item = NodeId> {
        let voters = self.voters();
        let ids = self.ranked().into_iter().map(|(id, _)| id);
        ids.filter(move |id| voters.contains(id) && Some(*id) != self.leader)
    }

    pub(crate) fn hotkey(&self, id: NodeId) -> Option<Hotkey> {
        self.membership.get_node(&id).map(|node| node.hotkey)
    }

    fn weight(&self, hotkey: &Hotkey) -> WeightBody {
        let weight = self.ranking.weights.and_then(|table| table.entries.get(hotkey));
        WeightBody {
            hotkey: *hotkey,
            tier: weight.and_then(|weight| weight.tier.clone()),
            band: weight.map_or(0, |weight| weight.band),
            stake: weight.map_or_default(|weight| weight.stake),
        }
    }

    fn band(&self, id: NodeId) -> u32 {
        self.hotkey(id).map_or(0, |hotkey| self.weight(&hotkey).band)
    }

    fn health(&self, id: NodeId) -> MemberHealth {
        match self.progress.get(&id) {
            _ if self.leader == Some(id) => MemberHealth::Ready,
            None => MemberHealth::Unknown,
            Some(progress) if !progress.is_heard_within(self.timing.lease) => MemberHealth::Silent,
            Some(progress) if !progress.is_caught_up() => MemberHealth::Behind,
            Some(_) => MemberHealth::Ready,
        }
    }

    /// Returns the reason for a member's role, followed by any faults that lower its rank and any pending change of
    /// rank.
    fn explanation(&self, id: NodeId, node: &PeerNode) -> String {
        let mut parts = vec![self.reason(id)];
        if let Some(faults) = self.ranking.faults(id).describe() {
            parts.push(format!("last in its tier, because {faults}"));
        }
        // The rank of a member that must not vote has no effect.
        if !self.barred.contains_key(&node.id()) {
            parts.extend(self.pending_change(id, &node.hotkey));
        }
        parts.join("; ")
    }

    /// Describes a change of stake that has not lasted long enough to affect the member's rank.
    fn pending_change(&self, id: NodeId, hotkey: &Hotkey) -> Option<String> {
        let drift = self.ranking.weights?.entries.get(hotkey)?.drift?;
        let when = match EPOCHS_TO_MOVE.saturating_sub(drift.epochs) {
            0 | 1 => "in the next epoch".to_owned(),
            epochs => format!("in {epochs} epochs"),
        };
        Some(if drift.up {
            format!("its stake has risen, which counts {when}")
        } else if self.leader == Some(id) {
            format!("its stake has fallen, which counts {when}: a voter that then ranks higher takes over")
        } else {
            format!("its stake has fallen, which counts {when}")
        })
    }

    fn reason(&self, id: NodeId) -> String {
        // Silent voters do not delay the campaigns of lower ranks, so they are not counted.
        let counts = |other: &NodeId| *other == id || self.health(*other) != MemberHealth::Silent;
        let place = self.campaigners().filter(counts).position(|other| other == id);
        let barred = self.membership.get_node(&id).and_then(|node| self.barred.get(&node.id()));
        match (self.health(id), place) {
            _ if self.leader == Some(id) => self.reason_of_leader(id),
            (MemberHealth::Silent, Some(_)) => {
                let minutes = self.timing.lost_after.as_secs().div_ceil(60);
                format!("does not respond: after {minutes} minutes, a learner can get its vote")
            }
            (MemberHealth::Silent, None) => "does not respond".into(),
            (MemberHealth::Behind, _) => {
                let missing = self.progress.get(&id).and_then(|progress| progress.missing);
                missing.map_or_else(|| "receives the data".into(), |missing| format!("lacks {missing} log entries"))
            }
            (_, Some(0)) => "campaigns first if the leader fails".into(),
            (_, Some(place)) => format!("campaigns as number {} if the leader fails", place + 1),
            (_, None) if barred.is_some() => barred.cloned().unwrap_or_default(),
            (_, None) if self.voters().len() < self.voters_wanted => {
                "gets a vote together with another learner, because the number of voters is odd".into()
            }
            (_, None) if self.campaigners().any(|voter| self.band(voter) < self.band(id)) => {
                "replaces a voter of a lower band in the next epoch".into()
            }
            (_, None) => format!("the {} voters have the same band or a higher one", self.voters().len()),
        }
    }

    fn reason_of_leader(&self, leader: NodeId) -> String {
        let grade = |id: NodeId| self.hotkey(id).map(|hotkey| self.ranking.grade(id, &hotkey));
        let higher = self.campaigners().find(|id| grade(*id) < grade(leader));
        let Some((higher, hotkey)) = higher.and_then(|id| Some((id, self.hotkey(id)?))) else {
            if self.campaigners().any(|id| self.band(id) > self.band(leader)) {
                return "the voters with a higher band perform worse".into();
            }
            return "no voter has a higher band".into();
        };
        match self.health(higher) {
            MemberHealth::Ready => format!(
                "until {hotkey} has been ready for {} seconds, at most once per epoch",
                self.timing.settled_after.as_secs()
            ),
            _ if self.band(higher) > self.band(leader) => format!("until {hotkey} is ready, which has a higher band"),
            _ => format!("until {hotkey} is ready, which performs better"),
        }
    }
}

#[cfg(test)]
mod tests {
    use sidecar_store::election_weights::{Observation, next};
    use sidecar_util::Tao;
    use sidecar_util::config::TimingProfile;

    use super::*;

    const READY: Progress = Progress { silence_ms: Some(50), missing: Some(0) };

    fn hotkey(seed: u8) -> Hotkey {
        Hotkey::from([seed; 32])
    }

    /// Explains a group in which a member with a higher number has more stake. Returns role, health and reason by rank.
    fn explain(voters: &[NodeId], leader: NodeId, others: &[(NodeId, Progress)]) -> Vec<(u8, MemberHealth, String)> {
        explain_after_unstaking(0, voters, leader, others)
    }

    /// Like `explain`, after the leader has had almost no stake for some epochs.
    fn explain_after_unstaking(
        epochs: u64,
        voters: &[NodeId],
        leader: NodeId,
        others: &[(NodeId, Progress)],
    ) -> Vec<(u8, MemberHealth, String)> {
        let ids = || [leader].into_iter().chain(others.iter().map(|(id, _)| *id));
        let seed = |id: NodeId| u8::try_from(id).unwrap();
        let node = |id| (id, PeerNode::new(hotkey(seed(id)), String::new()));
        let nodes: BTreeMap<_, _> = ids().map(node).collect();
        let stakes = ids().map(|id| (hotkey(seed(id)), Tao::from_rao(1 << (10 * id)))).collect();
        let mut observation = Observation { epoch: 1, block: 7, tiers: Vec::new(), stakes };
        let mut weights = next(None, &observation);
        observation.stakes.insert(hotkey(seed(leader)), Tao::from_rao(1));
        for _ in 0..epochs {
            observation.epoch += 1;
            weights = next(weights.as_ref(), &observation);
        }
        let standings = Standings {
            membership: &Membership::new(vec![voters.iter().copied().collect()], nodes).unwrap(),
            ranking: Ranking { weights: weights.as_ref(), faults: &BTreeMap::new() },
            leader: Some(leader),
            progress: &others.iter().copied().collect(),
            voters_wanted: 3,
            barred: BTreeMap::new(),
            timing: Timing::of(TimingProfile::Lan),
        };
        let members = standings.members().into_iter();
        members.map(|member| (member.weight.hotkey.as_bytes()[0], member.health, member.reason)).collect()
    }

    #[test]
    fn leader_that_lost_its_stake_announces_the_change() {
        let reason = |epochs| {
            let members = explain_after_unstaking(epochs, &[1, 2, 3], 3, &[(1, READY), (2, READY)]);
            members.into_iter().find(|member| member.0 == 3).unwrap().2
        };
        assert!(reason(1).contains("its stake has fallen, which counts in 2 epochs"), "{}", reason(1));
        assert!(reason(2).contains("in the next epoch: a voter that then ranks higher takes over"), "{}", reason(2));
        assert!(reason(3).starts_with(&format!("until {} has been ready", hotkey(2))), "{}", reason(3));
    }

    #[test]
    fn reasons_name_what_decides() {
        let behind = Progress { missing: Some(900), ..READY };
        let silent = Progress { silence_ms: Some(9000), ..READY };
        let found = explain(&[1, 3, 4], 3, &[(4, silent), (2, READY), (1, READY), (5, behind)]);
        let expected = [
            (5, MemberHealth::Behind, "lacks 900 log entries".to_owned()),
            (4, MemberHealth::Silent, "does not respond: after 10 minutes, a learner can get its vote".to_owned()),
            (3, MemberHealth::Ready, format!("until {} is ready, which has a higher band", hotkey(4))),
            (2, MemberHealth::Ready, "replaces a voter of a lower band in the next epoch".to_owned()),
            (1, MemberHealth::Ready, "campaigns first if the leader fails".to_owned()),
        ];
        assert_eq!(found, expected);
        let found = explain(&[3], 3, &[(2, READY)]);
        assert_eq!(found[0].2, "no voter has a higher band");
        assert!(found[1].2.contains("together with another learner"), "{found:?}");
    }
}

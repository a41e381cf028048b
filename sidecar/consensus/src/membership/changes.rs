//! Decides the next membership change, which [`crate::membership::leader`] carries out.
//!
//! - The membership changes before pods disappear: a deleted validator runs until the leader has removed it.
//! - The number of voters is odd. Two voters cannot commit if either is offline, so two are worse than one. A group of
//!   two members has one voter and one learner until a third member joins.
//! - A silent voter keeps its vote for ten minutes. A caught-up learner then replaces it, if all other voters are
//!   online. The voter is replaced earlier if its hotkey replies with a new node id (its disk was wiped), or if it is
//!   no longer in the member list.
//! - In a group with several owners, a member votes only with the founder's permission, and only while it has the
//!   minimum stake. If a single voter remains, it is the founder's, because another owner's voter could not be removed
//!   if it failed.
//! - Changes are made one at a time, through joint consensus. A majority of the voters must be online both before and
//!   after the change. A new voter must be online and caught up.
//! - The leader never removes itself. It first hands over to the highest-ranked voter that is caught up.
//! - A learner replaces the lowest-ranked voter if the learner's band is higher. This happens at most once per epoch,
//!   and only while all voters are online. Bands change slowly (see [`sidecar_store::election_weights`]).
//! - The leader hands over to the highest-ranked voter if that voter has a better grade (tier, faults and band) and has
//!   been caught up for a while. This happens at most once per epoch. Faults affect only who leads, never who votes.

use std::collections::{BTreeMap, BTreeSet};

use sidecar_store::WeightTable;
use sidecar_util::MemberId;
use sidecar_util::config::Member;

use crate::election::ranking::{Ranking, place};
use crate::types::performance::FaultTable;
use crate::types::type_config::{LogId, NodeId, PeerNode};

/// The leader's view of the group, from which the next membership change is decided.
#[derive(Debug, Clone)]
pub(crate) struct View {
    /// Node id of the leader.
    pub(crate) me: NodeId,
    /// The member list, with addresses.
    pub(crate) listed: BTreeMap<MemberId, String>,
    /// Listed members that must not vote.
    pub(crate) barred: BTreeSet<MemberId>,
    /// Members that belong to an owner other than the group's founder.
    pub(crate) foreign: BTreeSet<MemberId>,
    /// Raft nodes in the restart queue, which lets voters restart one at a time.
    pub(crate) restarts: Vec<NodeId>,
    /// Maximum number of voters.
    pub(crate) voters_wanted: usize,
    /// All voters and learners of the membership.
    pub(crate) nodes: BTreeMap<NodeId, PeerNode>,
    /// Voters of the membership. During joint consensus, the new voters.
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) phase: Phase,
    /// Id of the log entry that contains this membership. A change takes effect only if that entry is still the latest
    /// membership.
    pub(crate) changed_at: Option<LogId>,
    /// The Raft node id that the replicated state records for each member.
    pub(crate) recorded: BTreeMap<MemberId, NodeId>,
    /// Nodes that replied just now at the listed address of their member and may join. They have the same incarnation
    /// and timing as the group, and their node ids are not retired.
    pub(crate) replying: BTreeMap<MemberId, NodeId>,
    /// State of the replication to the other nodes.
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    /// The replicated election weights.
    pub(crate) weights: Option<WeightTable>,
    /// The members that perform badly.
    pub(crate) faults: FaultTable,
    /// Epoch in which this leader last replaced a voter by a higher-ranked learner.
    pub(crate) exchanged_in: Option<u64>,
    /// Epoch in which this member last handed over leadership.
    pub(crate) handed_over_in: Option<u64>,
}

/// Progress of the latest membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The latest membership change is complete.
    Settled,
    /// Only the joint membership is committed, because the leader that started the change has failed.
    Joint,
    /// The change is not committed yet.
    Pending,
}

/// State of the replication to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct Peer {
    /// Whether the node acknowledged a message within the last lease.
    pub(crate) alive: bool,
    /// Whether the Raft node has been silent for so long that a new node of the same member may replace it.
    pub(crate) gone: bool,
    /// Whether the node lacks at most a few log entries.
    pub(crate) caught_up: bool,
    /// Whether the node has been alive and caught up for long enough to lead.
    pub(crate) settled: bool,
    /// Whether the node has been silent for so long that it may never return.
    pub(crate) lost: bool,
}

/// A change of the membership, or a preparation for one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MembershipChange {
    /// Completes the change that a previous leader started.
    Finish,
    /// Records the node id of a member before the node joins.
    Record(Member, NodeId),
    /// Adds a node that receives the log but does not vote.
    AddLearner(NodeId, PeerNode),
    /// Updates the address of a node.
    UpdateAddress(NodeId, PeerNode),
    /// Removes a learner.
    RemoveLearner(NodeId),
    /// Replaces the voters. Previous voters become learners.
    SetVoters {
        voters: BTreeSet<NodeId>,
        /// True if the change replaces a voter only because a learner has a higher election weight.
        exchange: bool,
    },
    /// Makes another voter the leader.
    HandOver(NodeId),
    /// Removes a Raft node from the restart queue, because the node will not return.
    EndRestart(NodeId),
}

impl View {
    /// Returns the next membership change, if one is necessary and safe.
    pub(crate) fn next_change(&self) -> Option<MembershipChange> {
        match self.phase {
            Phase::Pending => return None,
            Phase::Joint => return self.is_quorum(&self.voters).then_some(MembershipChange::Finish),
            Phase::Settled => {}
        }
        if !self.is_quorum(&self.voters) {
            return None;
        }
        self.record()
            .or_else(|| self.add_learner())
            .or_else(|| self.update_address())
            .or_else(|| self.remove_learner())
            .or_else(|| self.replace_stale_voter())
            .or_else(|| self.replace_lost_voter())
            .or_else(|| self.grow_or_shrink())
            .or_else(|| self.exchange())
            .or_else(|| self.hand_over())
            .or_else(|| self.end_restart())
    }

    fn end_restart(&self) -> Option<MembershipChange> {
        let is_gone = |id: &&NodeId| !self.nodes.contains_key(id) || (**id != self.me && self.peer(**id).lost);
        self.restarts.iter().find(is_gone).copied().map(MembershipChange::EndRestart)
    }

    /// Whether the group has one member, and the member list has no others.
    pub(crate) fn is_alone(&self) -> bool {
        self.phase == Phase::Settled && self.nodes.len() <= 1 && self.listed.len() <= 1
    }

    fn record(&self) -> Option<MembershipChange> {
        let replaces = |member: &MemberId, node_id: NodeId| match self.recorded.get(member) {
            None => true,
            Some(old) if *old == node_id => false,
            // If both nodes of a member reply, there are two pods. The new node waits until the old one is gone.
            Some(old) => !self.nodes.contains_key(old) || self.peer(*old).gone,
        };
        let (member, node_id) = self
            .identified()
            .find(|(member, node_id)| self.listed.contains_key(member) && replaces(member, *node_id))?;
        Some(MembershipChange::Record(Member::new(member, self.listed.get(&member)?), node_id))
    }

    fn add_learner(&self) -> Option<MembershipChange> {
        let joins = |(member, node_id): &(MemberId, NodeId)| {
            self.recorded.get(member) == Some(node_id) && !self.nodes.contains_key(node_id)
        };
        let (member, node_id) = self.identified().find(joins)?;
        Some(MembershipChange::AddLearner(node_id, PeerNode::new(member, self.listed.get(&member)?)))
    }

    /// Returns the change that writes a member's new address to the Raft membership. Calls already use the address in
    /// the member list, but members without that list rely on the membership. The correct node must reply at the new
    /// address first, because the address of another node could create two quorums.
    fn update_address(&self) -> Option<MembershipChange> {
        let moved = |(member, node_id): (MemberId, NodeId)| {
            let address = self.listed.get(&member)?;
            let node = self.nodes.get(&node_id).filter(|node| node.address != *address)?;
            Some(MembershipChange::UpdateAddress(node_id, PeerNode { address: address.clone(), ..node.clone() }))
        };
        self.identified().find_map(moved)
    }

    fn remove_learner(&self) -> Option<MembershipChange> {
        let stale = self.nodes.keys().find(|id| !self.voters.contains(id) && self.is_stale(**id))?;
        Some(MembershipChange::RemoveLearner(*stale))
    }

    fn replace_stale_voter(&self) -> Option<MembershipChange> {
        let mut stale = self.voters.iter().filter(|id| !self.may_vote(**id));
        stale.find_map(|id| if *id == self.me { self.leave() } else { self.replace_voter(*id) })
    }

    fn replace_voter(&self, stale: NodeId) -> Option<MembershipChange> {
        let candidates = self.candidates();
        let mut voters = self.voters.clone();
        voters.remove(&stale);
        if let Some(best) = candidates.first() {
            voters.insert(*best);
        } else if self.nodes.get(&stale).is_some_and(|node| self.is_eligible(node.id())) {
            // The member will soon return with its new node id.
            return None;
        } else if voters.len().is_multiple_of(2) {
            let is_own = |id: &NodeId| self.nodes.get(id).is_some_and(|node| !self.foreign.contains(&node.id()));
            let own = voters.iter().copied().find(|id| is_own(id) && self.is_ready(*id) && self.may_vote(*id));
            if let Some(own) = own.filter(|_| voters.len() == 2 && !is_own(&self.me)) {
                return Some(MembershipChange::HandOver(own));
            }
            voters.remove(&self.lowest_ranked(&voters)?);
        }
        self.set_voters(voters, false)
    }

    /// Replaces a voter that has been silent for a long time, because the next failure could otherwise stop the group.
    fn replace_lost_voter(&self) -> Option<MembershipChange> {
        let lost = *self.voters.iter().find(|id| self.peer(**id).lost)?;
        let others_online = self.voters.iter().all(|id| [self.me, lost].contains(id) || self.peer(*id).alive);
        let learner = *self.candidates().first().filter(|_| others_online)?;
        let mut voters = self.voters.clone();
        voters.remove(&lost);
        voters.insert(learner);
        self.set_voters(voters, false)
    }

    /// Hands leadership over to a clearly better voter. Elections prefer the highest rank, but that voter may have been
    /// offline during the last election.
    fn hand_over(&self) -> Option<MembershipChange> {
        let epoch = self.weights.as_ref()?.epoch;
        let online = |id: &NodeId| *id == self.me || (self.peer(*id).alive && self.may_vote(*id));
        let online = self.voters.iter().copied().filter(online);
        let highest = *self.as_leaders(online).first()?;
        let grade = |id: NodeId| Some(self.ranking().grade(id, &self.nodes.get(&id)?.hotkey));
        let is_due = self.handed_over_in != Some(epoch) && grade(highest)? < grade(self.me)?;
        (is_due && self.peer(highest).settled).then_some(MembershipChange::HandOver(highest))
    }

    /// Prepares the removal of a leader that must no longer vote. Another voter has to take over leadership first.
    fn leave(&self) -> Option<MembershipChange> {
        let successors = self.as_leaders(self.voters.iter().copied().filter(|id| *id != self.me));
        if let Some(successor) = successors.into_iter().find(|id| self.is_ready(*id) && self.may_vote(*id)) {
            return Some(MembershipChange::HandOver(successor));
        }
        let mut voters = self.voters.clone();
        voters.extend(self.candidates().into_iter().take(2));
        (voters != self.voters).then(|| self.set_voters(voters, false)).flatten()
    }

    fn grow_or_shrink(&self) -> Option<MembershipChange> {
        let mut voters = self.voters.clone();
        if voters.len() > self.voters_wanted {
            while voters.len() > self.voters_wanted || voters.len().is_multiple_of(2) {
                let lowest = self.lowest_ranked(&voters)?;
                voters.remove(&lowest);
            }
            return self.set_voters(voters, false);
        }
        let missing = if voters.len().is_multiple_of(2) { 1 } else { 2 };
        let candidates = self.candidates();
        if candidates.len() < missing || voters.len() + missing > self.voters_wanted {
            return None;
        }
        voters.extend(&candidates[..missing]);
        self.set_voters(voters, false)
    }

    fn exchange(&self) -> Option<MembershipChange> {
        let table = self.weights.as_ref()?;
        let all_online = self.voters.iter().all(|id| *id == self.me || self.peer(*id).alive);
        if !all_online || self.exchanged_in == Some(table.epoch) {
            return None;
        }
        let learner = *self.candidates().first()?;
        let lowest = self.lowest_ranked(&self.voters)?;
        if self.band(learner) <= self.band(lowest) {
            return None;
        }
        let mut voters = self.voters.clone();
        voters.remove(&lowest);
        voters.insert(learner);
        self.set_voters(voters, true)
    }

    /// Returns the change to `voters`, if it is safe. Joint consensus needs a majority of both the old and the new
    /// voters.
    fn set_voters(&self, voters: BTreeSet<NodeId>, exchange: bool) -> Option<MembershipChange> {
        let joining_are_ready = voters.difference(&self.voters).all(|id| self.is_ready(*id));
        let safe = !voters.is_empty() && joining_are_ready && self.is_quorum(&voters);
        safe.then_some(MembershipChange::SetVoters { voters, exchange })
    }

    fn is_quorum(&self, voters: &BTreeSet<NodeId>) -> bool {
        let online = voters.iter().filter(|id| **id == self.me || self.peer(**id).alive).count();
        online > voters.len() / 2
    }

    /// Returns the members whose Raft node id has just been confirmed, with that id: the leader and those in
    /// `replying`.
    fn identified(&self) -> impl Iterator<Item = (MemberId, NodeId)> {
        let me = self.nodes.get(&self.me).map(|node| (node.id(), self.me));
        me.into_iter().chain(self.replying.iter().map(|(member, node_id)| (*member, *node_id)))
    }

    /// Learners that are ready to vote, highest rank first.
    fn candidates(&self) -> Vec<NodeId> {
        let learners = self.nodes.keys().copied().filter(|id| !self.voters.contains(id));
        self.by_rank(learners.filter(|id| self.is_ready(*id) && self.may_vote(*id)))
    }

    /// Returns the lowest-ranked voter other than the leader.
    fn lowest_ranked(&self, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
        self.by_rank(voters.iter().copied().filter(|id| *id != self.me)).pop()
    }

    fn by_rank(&self, ids: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let mut placed: Vec<_> =
            ids.filter_map(|id| Some((place(&self.nodes.get(&id)?.hotkey, self.weights.as_ref()), id))).collect();
        placed.sort();
        placed.into_iter().map(|(_, id)| id).collect()
    }

    fn ranking(&self) -> Ranking<'_> {
        Ranking { weights: self.weights.as_ref(), faults: &self.faults }
    }

    /// Like [`Self::by_rank`], but also takes each member's performance into account.
    fn as_leaders(&self, ids: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        self.ranking().sort(ids.filter_map(|id| Some((id, self.nodes.get(&id)?.hotkey))))
    }

    fn band(&self, id: NodeId) -> u32 {
        let weight = |node: &PeerNode| Some(self.weights.as_ref()?.entries.get(&node.hotkey)?.band);
        self.nodes.get(&id).and_then(weight).unwrap_or(0)
    }

    pub(crate) fn may_vote(&self, id: NodeId) -> bool {
        !self.is_stale(id) && self.nodes.get(&id).is_some_and(|node| self.is_eligible(node.id()))
    }

    fn is_eligible(&self, member: MemberId) -> bool {
        self.listed.contains_key(&member) && !self.barred.contains(&member)
    }

    /// Whether a node must leave the membership: its member has a newer node or is not in the member list.
    fn is_stale(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_none_or(|node| {
            let replaced = self.recorded.get(&node.id()).is_some_and(|current| *current != id);
            replaced || !self.listed.contains_key(&node.id())
        })
    }

    fn is_ready(&self, id: NodeId) -> bool {
        let peer = self.peer(id);
        peer.alive && peer.caught_up
    }

    fn peer(&self, id: NodeId) -> Peer {
        self.peers.get(&id).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sidecar_store::election_weights::{Observation, next};
    use sidecar_util::{Hotkey, Tao};

    use super::*;

    const READY: Peer = Peer { alive: true, gone: false, caught_up: true, settled: false, lost: false };
    const SETTLED: Peer = Peer { settled: true, ..READY };
    const SILENT: Peer = Peer { alive: false, ..READY };
    const GONE: Peer = Peer { gone: true, ..SILENT };
    const LOST: Peer = Peer { lost: true, ..GONE };

    fn hotkey(seed: u8) -> Hotkey {
        Hotkey::from([seed; 32])
    }

    fn member(seed: u8) -> MemberId {
        hotkey(seed).into()
    }

    fn address(seed: u8) -> String {
        format!("{seed}:1")
    }

    fn node(seed: u8) -> PeerNode {
        PeerNode::new(hotkey(seed), address(seed))
    }

    /// Node ids are the seeds of the hotkeys. Node 1 leads. All members are recorded, listed and ready.
    fn view(voters: &[u8], learners: &[u8]) -> View {
        let everyone = || voters.iter().chain(learners).copied();
        View {
            me: 1,
            listed: everyone().map(|seed| (member(seed), address(seed))).collect(),
            barred: BTreeSet::new(),
            foreign: BTreeSet::new(),
            restarts: Vec::new(),
            voters_wanted: 3,
            nodes: everyone().map(|seed| (u64::from(seed), node(seed))).collect(),
            voters: voters.iter().map(|seed| u64::from(*seed)).collect(),
            phase: Phase::Settled,
            changed_at: None,
            recorded: everyone().map(|seed| (member(seed), u64::from(seed))).collect(),
            replying: BTreeMap::new(),
            peers: everyone().filter(|seed| *seed != 1).map(|seed| (u64::from(seed), READY)).collect(),
            weights: None,
            faults: FaultTable::new(),
            exchanged_in: None,
            handed_over_in: None,
        }
    }

    fn weigh(view: &mut View, stakes: &[(u8, u64)]) {
        let stakes = stakes.iter().map(|(seed, rao)| (hotkey(*seed), Tao::from_rao(*rao))).collect();
        view.weights = next(None, &Observation { epoch: 4, block: 1, tiers: Vec::new(), stakes });
    }

    fn set(voters: &[NodeId]) -> MembershipChange {
        MembershipChange::SetVoters { voters: voters.iter().copied().collect(), exchange: false }
    }

    #[test]
    fn complete_group_needs_no_change() {
        assert_eq!(view(&[1, 2, 3], &[]).next_change(), None);
    }

    #[test]
    fn faults_change_the_leader_and_no_vote() {
        let slow = crate::types::performance::Faults { has_slow_disk: true, is_inactive: false };
        let mut view = view(&[1, 2, 3], &[4]);
        weigh(&mut view, &[(1, 1 << 30), (2, 1 << 20), (3, 1 << 10), (4, 1)]);
        view.peers.values_mut().for_each(|peer| *peer = SETTLED);
        view.faults = [(2, slow)].into();
        assert_eq!(view.next_change(), None);
        view.faults.insert(1, slow);
        assert_eq!(view.next_change(), Some(MembershipChange::HandOver(3)));
        view.faults.insert(3, slow);
        assert_eq!(view.next_change(), None);
    }

    #[test]
    fn barred_members_get_no_vote_and_lose_theirs() {
        let mut waiting = view(&[1], &[2, 3]);
        waiting.barred.insert(member(3));
        assert_eq!(waiting.next_change(), None);

        let mut replaced = view(&[1, 2, 3], &[4]);
        replaced.barred.insert(member(3));
        assert_eq!(replaced.next_change(), Some(set(&[1, 2, 4])));
        replaced.barred.insert(member(4));
        assert_eq!(replaced.next_change(), Some(set(&[1])));
        replaced.foreign.insert(member(1));
        assert_eq!(replaced.next_change(), Some(MembershipChange::HandOver(2)), "the last voter is the founder's");
        replaced.barred = [member(1)].into();
        assert_eq!(replaced.next_change(), Some(MembershipChange::HandOver(2)));
    }

    #[test]
    fn lost_node_leaves_the_line_for_restarts() {
        let mut view = View { restarts: vec![2, 1], ..view(&[1, 2, 3], &[]) };
        view.peers.insert(2, GONE);
        assert_eq!(view.next_change(), None);
        view.peers.insert(2, LOST);
        assert_eq!(view.next_change(), Some(MembershipChange::EndRestart(2)));
    }

    #[test]
    fn new_member_is_recorded_and_then_added_as_learner() {
        let mut view = view(&[1], &[]);
        view.listed.insert(member(2), address(2));
        assert_eq!(view.next_change(), None, "no reply from the new member yet");
        view.replying.insert(member(2), 2);
        let record = MembershipChange::Record(Member::new(hotkey(2), address(2)), 2);
        assert_eq!(view.next_change(), Some(record));
        view.recorded.insert(member(2), 2);
        assert_eq!(view.next_change(), Some(MembershipChange::AddLearner(2, node(2))));
        view.nodes.insert(2, node(2));
        view.peers.insert(2, READY);
        assert_eq!(view.next_change(), None, "two voters are worse than one");
    }

    #[test]
    fn highest_ranked_learners_become_voters_in_pairs() {
        let mut group = view(&[1], &[2, 3, 4]);
        weigh(&mut group, &[(2, 10), (3, 1000), (4, 100)]);
        assert_eq!(group.next_change(), Some(set(&[1, 3, 4])));
        group.peers.insert(3, Peer { caught_up: false, ..READY });
        assert_eq!(group.next_change(), Some(set(&[1, 2, 4])), "a learner without the log cannot vote");
        group.peers.insert(2, SILENT);
        assert_eq!(group.next_change(), None);
        let mut five = view(&[1, 2, 3], &[4, 5]);
        assert_eq!(five.next_change(), None, "the maximum is three");
        five.voters_wanted = 5;
        assert_eq!(five.next_change(), Some(set(&[1, 2, 3, 4, 5])));
    }

    #[test]
    fn silent_voter_keeps_its_vote() {
        for peer in [SILENT, GONE] {
            let mut view = view(&[1, 2, 3], &[4]);
            weigh(&mut view, &[(4, 1 << 40)]);
            view.peers.insert(3, peer);
            assert_eq!(view.next_change(), None);
        }
    }

    #[test]
    fn learner_replaces_a_lost_voter_if_all_others_are_online() {
        let mut view = view(&[1, 2, 3], &[4]);
        view.peers.insert(3, LOST);
        view.peers.insert(2, SILENT);
        assert_eq!(view.next_change(), None);
        view.peers.insert(2, READY);
        assert_eq!(view.next_change(), Some(set(&[1, 2, 4])));
        view.peers.insert(4, Peer { caught_up: false, ..READY });
        assert_eq!(view.next_change(), None);
    }

    #[test]
    fn leader_hands_over_to_a_higher_band_once_per_epoch() {
        let mut group = view(&[1, 2, 3], &[]);
        weigh(&mut group, &[(1, 10), (2, 100), (3, 1000)]);
        assert_eq!(group.next_change(), None);
        group.peers.insert(2, SETTLED);
        assert_eq!(group.next_change(), None, "the highest-ranked voter will soon be ready");
        group.peers.insert(3, SETTLED);
        assert_eq!(group.next_change(), Some(MembershipChange::HandOver(3)));
        group.handed_over_in = Some(4);
        assert_eq!(group.next_change(), None);
        group.handed_over_in = Some(3);
        group.peers.insert(3, SILENT);
        assert_eq!(group.next_change(), Some(MembershipChange::HandOver(2)));
        weigh(&mut group, &[(1, 10), (2, 15), (3, 15)]);
        assert_eq!(group.next_change(), None, "same band");
    }

    #[test]
    fn wiped_voter_returns_with_its_new_node_id() {
        let mut view = view(&[1, 2, 3], &[]);
        view.peers.insert(3, SILENT);
        view.replying.insert(member(3), 33);
        assert_eq!(view.next_change(), None, "the old node may still reply");
        view.peers.insert(3, GONE);
        let record = MembershipChange::Record(Member::new(hotkey(3), address(3)), 33);
        assert_eq!(view.next_change(), Some(record));
        view.recorded.insert(member(3), 33);
        assert_eq!(view.next_change(), Some(MembershipChange::AddLearner(33, node(3))));
        view.nodes.insert(33, node(3));
        view.peers.insert(33, Peer { caught_up: false, ..READY });
        assert_eq!(view.next_change(), None, "the old node votes until the new one has the log");
        view.peers.insert(33, READY);
        assert_eq!(view.next_change(), Some(set(&[1, 2, 33])));
        view.voters = [1, 2, 33].into();
        assert_eq!(view.next_change(), Some(MembershipChange::RemoveLearner(3)));
    }

    #[test]
    fn highest_ranked_learner_replaces_a_removed_voter() {
        let mut view = view(&[1, 2, 3], &[4, 5]);
        weigh(&mut view, &[(4, 10), (5, 20)]);
        view.listed.remove(&member(3));
        assert_eq!(view.next_change(), Some(set(&[1, 2, 5])));
        view.peers.insert(3, GONE);
        assert_eq!(view.next_change(), Some(set(&[1, 2, 5])), "its vote is not needed");
    }

    #[test]
    fn group_without_learners_shrinks_to_an_odd_number_of_voters() {
        let mut group = view(&[1, 2, 3], &[]);
        weigh(&mut group, &[(1, 1), (2, 100)]);
        group.listed.remove(&member(3));
        assert_eq!(group.next_change(), Some(set(&[1])));
        let mut five = view(&[1, 2, 3, 4, 5], &[]);
        five.voters_wanted = 5;
        weigh(&mut five, &[(2, 100), (3, 10), (4, 1000)]);
        five.listed.remove(&member(5));
        assert_eq!(five.next_change(), Some(set(&[1, 2, 4])));
    }

    #[test]
    fn nothing_changes_without_a_majority() {
        let mut group = view(&[1, 2, 3], &[4]);
        group.listed.remove(&member(3));
        group.peers.insert(2, SILENT);
        group.peers.insert(3, SILENT);
        assert_eq!(group.next_change(), None);
        let mut pair = view(&[1, 2, 3], &[]);
        pair.listed.remove(&member(2));
        pair.peers.insert(3, SILENT);
        assert_eq!(pair.next_change(), Some(set(&[1])), "the vote of the leaving voter still counts");
    }

    #[test]
    fn removed_leader_hands_over_to_the_highest_ranked_ready_voter() {
        let mut group = view(&[1, 2, 3], &[]);
        weigh(&mut group, &[(1, 1 << 50), (2, 10), (3, 1000)]);
        group.listed.remove(&member(1));
        assert_eq!(group.next_change(), Some(MembershipChange::HandOver(3)));
        group.peers.insert(3, Peer { caught_up: false, ..READY });
        assert_eq!(group.next_change(), Some(MembershipChange::HandOver(2)));
        let mut alone = view(&[1], &[2]);
        alone.listed.remove(&member(1));
        assert_eq!(alone.next_change(), Some(set(&[1, 2])), "the leader cannot leave before there is another voter");
        alone.peers.insert(2, SILENT);
        assert_eq!(alone.next_change(), None);
    }

    #[test]
    fn learner_with_a_higher_band_replaces_a_voter_once_per_epoch() {
        let mut group = view(&[1, 2, 3], &[4]);
        weigh(&mut group, &[(1, 1), (2, 100), (3, 10), (4, 1000)]);
        let exchanged = Some(MembershipChange::SetVoters { voters: [1, 2, 4].into(), exchange: true });
        assert_eq!(group.next_change(), exchanged, "the leader is never replaced");
        group.exchanged_in = Some(4);
        assert_eq!(group.next_change(), None);
        group.exchanged_in = Some(3);
        group.peers.insert(2, SILENT);
        assert_eq!(group.next_change(), None, "one voter is offline");
        group.peers.insert(2, READY);
        weigh(&mut group, &[(2, 100), (3, 10), (4, 15)]);
        assert_eq!(group.next_change(), None, "same band");
    }

    #[test]
    fn lower_maximum_removes_the_lowest_ranked_voters() {
        let mut view = view(&[1, 2, 3, 4, 5], &[]);
        weigh(&mut view, &[(2, 1), (3, 1000), (4, 100), (5, 10)]);
        assert_eq!(view.next_change(), Some(set(&[1, 3, 4])));
    }

    #[test]
    fn address_changes_after_the_correct_node_replies() {
        let mut view = view(&[1, 2, 3], &[]);
        view.listed.insert(member(2), "new:1".into());
        assert_eq!(view.next_change(), None);
        view.replying.insert(member(2), 2);
        let moved = PeerNode::new(hotkey(2), "new:1");
        assert_eq!(view.next_change(), Some(MembershipChange::UpdateAddress(2, moved)));
    }

    #[test]
    fn open_change_completes_first() {
        let mut view = view(&[1], &[2, 3]);
        view.phase = Phase::Pending;
        assert_eq!(view.next_change(), None);
        view.phase = Phase::Joint;
        assert_eq!(view.next_change(), Some(MembershipChange::Finish));
    }

    fn peers() -> impl Strategy<Value = Peer> {
        (any::<bool>(), any::<bool>(), any::<bool>(), any::<bool>()).prop_map(|(alive, gone, caught_up, long)| Peer {
            alive,
            gone: gone && !alive,
            caught_up,
            settled: alive && caught_up && long,
            lost: gone && !alive && long,
        })
    }

    fn views() -> impl Strategy<Value = View> {
        let node = || (any::<bool>(), any::<bool>(), peers(), proptest::option::of(0..40_u32), any::<bool>());
        (proptest::collection::vec(node(), 1..8), prop_oneof![Just(3_usize), Just(5), Just(7)]).prop_map(
            |(nodes, voters_wanted)| {
                let mut view = view(&[1], &[]);
                view.voters_wanted = voters_wanted;
                let mut stakes = Vec::new();
                for (seed, (votes, listed, peer, stake, replaced)) in (1_u8..).zip(nodes) {
                    let id = u64::from(seed);
                    view.nodes.insert(id, self::node(seed));
                    view.peers.insert(id, peer);
                    view.recorded.insert(member(seed), if replaced && seed != 1 { id + 100 } else { id });
                    if votes || seed == 1 {
                        view.voters.insert(id);
                    }
                    if listed {
                        view.listed.insert(member(seed), address(seed));
                    } else {
                        view.listed.remove(&member(seed));
                    }
                    stakes.extend(stake.map(|bits| (seed, 1 << bits)));
                }
                view.peers.remove(&1);
                weigh(&mut view, &stakes);
                view
            },
        )
    }

    proptest! {
        #[test]
        fn every_change_keeps_the_quorum(view in views()) {
            let has_quorum = |voters: &BTreeSet<NodeId>| {
                voters.iter().filter(|id| **id == view.me || view.peer(**id).alive).count() > voters.len() / 2
            };
            match view.next_change() {
                None => {}
                Some(MembershipChange::SetVoters { voters, .. }) => {
                    prop_assert!(has_quorum(&view.voters) && has_quorum(&voters));
                    prop_assert!(voters.contains(&view.me), "the leader stays until it has handed over");
                    for joining in voters.difference(&view.voters) {
                        prop_assert!(view.is_ready(*joining) && !view.is_stale(*joining));
                    }
                    for leaving in view.voters.difference(&voters) {
                        let silent_member = !view.peer(*leaving).alive && !view.is_stale(*leaving);
                        let fewer_wanted = view.voters.len() > view.voters_wanted;
                        let shrinks = voters.len() < view.voters.len();
                        let lost = view.peer(*leaving).lost;
                        prop_assert!(!silent_member || fewer_wanted || shrinks || lost);
                    }
                }
                Some(MembershipChange::RemoveLearner(id)) => {
                    prop_assert!(!view.voters.contains(&id) && view.is_stale(id));
                }
                Some(_) => prop_assert!(has_quorum(&view.voters)),
            }
        }

        /// Repeated changes reach a state that needs no further change.
        #[test]
        fn repeated_changes_reach_a_stable_membership(view in views()) {
            let mut view = view;
            for _ in 0..40 {
                match view.next_change() {
                    None => {
                        return Ok(());
                    }
                    Some(MembershipChange::SetVoters { voters, exchange }) => {
                        view.voters = voters;
                        if exchange {
                            view.exchanged_in = view.weights.as_ref().map(|table| table.epoch);
                        }
                    }
                    Some(MembershipChange::RemoveLearner(id)) => {
                        view.nodes.remove(&id);
                    }
                    Some(MembershipChange::HandOver(successor)) => {
                        view.peers.insert(view.me, READY);
                        view.me = successor;
                        view.handed_over_in = None;
                    }
                    Some(change) => prop_assert!(false, "no member replies in this test: {change:?}"),
                }
            }
            prop_assert!(false, "not stable after 40 changes");
        }
    }
}

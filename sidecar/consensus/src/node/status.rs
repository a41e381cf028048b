//! The role of this member, and its reports about the group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use openraft::ServerState;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use sidecar_store::charter::Trust;
use sidecar_util::consensus::{ConsensusBody, MemberHealth};
use sidecar_util::http::{GroupRole, GroupStatus, WeightBody};
use sidecar_util::{Hotkey, MemberId};
use tokio::time::Instant;

use crate::election::explain::Standings;
use crate::election::ranking::Ranking;
use crate::membership::restarts::Voter;
use crate::node::inner::Inner;
use crate::rpc::progress::Progress;
use crate::rpc::wire::{ReplyBody, RequestBody};
use crate::storage::folder;
use crate::types::error::ConsensusError;
use crate::types::type_config::NodeId;

impl Inner {
    pub(super) fn role(&self) -> GroupRole {
        if self.is_outdated.load(Ordering::Relaxed) {
            return GroupRole::None;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        // A removed member does not learn of its removal, because the leader stops calling it.
        let listed = self.directory.members().iter().any(|member| member.id() == self.id);
        let in_contact = metrics.state == ServerState::Leader || self.contact.is_within(self.timing.lease * 2);
        let is_removed = !listed && !in_contact;
        if is_removed || membership.get_node(&self.node_id).is_none() {
            return GroupRole::None;
        }
        match metrics.state {
            ServerState::Leader => {
                let alone = membership.voter_ids().count() == 1;
                let acked = metrics.last_quorum_acked.map(|acked| acked.elapsed());
                // openraft remains leader until another member contradicts it. Without a lease it cannot commit
                // entries, and there may be a newer leader.
                if alone || acked.is_some_and(|acked| acked <= self.timing.lease) {
                    GroupRole::Leader
                } else {
                    GroupRole::Candidate
                }
            }
            ServerState::Candidate => GroupRole::Candidate,
            ServerState::Follower => GroupRole::Follower,
            ServerState::Learner | ServerState::Shutdown => GroupRole::Learner,
        }
    }

    pub(super) fn leader(&self) -> Option<Hotkey> {
        match self.role() {
            GroupRole::Leader => return Some(self.id.hotkey),
            GroupRole::Candidate | GroupRole::None => return None,
            GroupRole::Follower | GroupRole::Learner => {}
        }
        let server = self.raft.server_metrics();
        let server = server.borrow_watched();
        let leader = server.current_leader.filter(|_| self.contact.is_within(self.timing.lease * 2))?;
        server.membership_config.get_node(&leader).map(|node| node.hotkey)
    }

    pub(super) fn status(&self) -> GroupStatus {
        let (role, leader) = (self.role(), self.leader());
        let (applied_index, state_hash, keys, state_version) = {
            let live = self.replica.live();
            (live.index, live.state.hash(), live.state.keyspace().count(), live.state.version())
        };
        let size_bytes_needed = self.replica.live().state.size_bytes_needed();
        let obstacles = self.obstacles.lock().clone();
        let why_leaderless = self.connection_problem.lock().clone().or(obstacles.own);
        let has_foreign_votes = self
            .directory
            .charter()
            .is_some_and(|charter| charter.terms.members.iter().any(|member| member.trust == Trust::Voter));
        let (nodes, faults) = (self.membership(), &self.faults());
        let weights = self.replica.live().state.weights().map_or_else(Vec::new, |table| {
            // A hotkey with several replicas ranks as its best replica. A hotkey without a node is graded with the
            // unused id 0, which has no faults.
            let ranking = Ranking { weights: Some(table), faults };
            let mut order = table.campaign_order();
            order.sort_by_key(|(hotkey, _)| {
                let replicas = nodes.nodes().filter(|(_, node)| node.hotkey == **hotkey);
                replicas.map(|(id, _)| ranking.grade(*id, hotkey)).min().unwrap_or_else(|| ranking.grade(0, hotkey))
            });
            let body = |(hotkey, weight): (&Hotkey, &sidecar_store::Weight)| WeightBody {
                hotkey: *hotkey,
                tier: weight.tier.clone(),
                band: weight.band,
                stake: weight.stake,
            };
            order.into_iter().map(body).collect()
        });
        let last_log = self.raft.data_metrics().borrow_watched().last_log;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.committed_membership_config.membership();
        // Until a membership change is complete, report the previous voters, because their majority is still needed.
        let voters = membership.get_joint_config().first().cloned().unwrap_or_default();
        let hotkeys = |votes: bool| {
            let chosen = membership.nodes().filter(|(id, _)| voters.contains(id) == votes);
            let members: BTreeSet<MemberId> = chosen.map(|(_, node)| node.id()).collect();
            members.into_iter().map(|member| member.hotkey).collect()
        };
        GroupStatus {
            cluster_id: self.raft.config().cluster_name.clone(),
            replica: self.id.replica,
            node_id: self.node_id,
            role,
            term: metrics.current_term,
            leader,
            problem: self
                .outdated_problem()
                .or(self.space_problem())
                .or(obstacles.too_small)
                .or(why_leaderless.filter(|_| leader.is_none())),
            last_log_index: last_log.map_or(0, |last| last.index()),
            last_log_term: last_log.map_or(0, |last| last.committed_leader_id().term),
            applied_index,
            restored_index: self.restored_index,
            state_hash,
            keys,
            state_version,
            size_mib_needed: size_bytes_needed.map(|bytes| bytes.div_ceil(1 << 20)),
            restart_turn: has_foreign_votes.then(|| self.has_turn.load(Ordering::Relaxed)),
            not_joined: obstacles.external,
            voters: hotkeys(true),
            learners: hotkeys(false),
            weights,
        }
    }

    /// Describes the problem if this member has stopped because its disk is outdated.
    pub(super) fn outdated_problem(&self) -> Option<String> {
        if !self.is_outdated.load(Ordering::Relaxed) {
            return None;
        }
        Some(ConsensusError::Outdated { kept: folder::outdated_path(&self.folder) }.to_string())
    }

    /// Describes the problem if this member cannot write its log.
    fn space_problem(&self) -> Option<String> {
        if !self.link().is_ok_and(|link| link.disk.log.waits_for_space()) {
            return None;
        }
        Some(format!(
            "the volume of `{}` is full, so this member receives no new data: enlarge the volume, or delete files outside \
             that folder and `signer`",
            self.folder.display()
        ))
    }

    /// Returns the replication progress of each member. Empty unless this member is the leader.
    pub(super) fn progress(&self) -> Vec<(NodeId, Progress)> {
        let Ok(link) = self.link() else { return Vec::new() };
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replicated = metrics.replication.iter().flat_map(BTreeMap::keys);
        replicated.map(|id| (*id, link.acknowledgements.progress(*id, &metrics))).collect()
    }

    pub(super) async fn ranking(&self) -> ConsensusBody {
        let leader = self.leader().and_then(|_| self.followed()).map(|leader| leader.node_id);
        let progress = match leader {
            None => Vec::new(),
            Some(leader) if leader == self.node_id => self.progress(),
            Some(leader) => {
                let deadline = Instant::now() + self.timing.lease;
                let request =
                    async { self.link().ok()?.call_node(&self.raft, leader, RequestBody::Progress, deadline).await };
                if let Some(ReplyBody::Progress(progress)) = request.await { progress } else { Vec::new() }
            }
        };
        let charter = self.directory.charter();
        let charter = charter.as_deref().and_then(|charter| Some((charter.rules.as_ref().ok()?, charter)));
        let barred = charter.map(|(rules, charter)| rules.barred(charter, self.access.borrow().as_deref()));
        let faults = self.faults();
        let live = self.replica.live();
        let standings = Standings {
            membership: &self.membership(),
            ranking: Ranking { weights: live.state.weights(), faults: &faults },
            leader,
            progress: &progress.into_iter().collect(),
            voters_wanted: charter.map_or(self.group.borrow().voters, |(rules, _)| rules.voters).into(),
            barred: barred.unwrap_or_default(),
            timing: self.timing,
        };
        ConsensusBody {
            cluster_id: self.raft.config().cluster_name.clone(),
            term: self.term(),
            leader: leader.and_then(|leader| standings.hotkey(leader)),
            successor: standings.successor().and_then(|id| standings.hotkey(id)),
            block: live.state.weights().map(|table| table.block),
            members: standings.members(),
            elections: live.state.elections().iter().rev().copied().collect(),
        }
    }
}

#[async_trait]
impl Voter for Inner {
    async fn has_log(&self) -> bool {
        self.confirm_read().await.is_ok()
    }

    async fn is_dispensable(&self) -> bool {
        let mut voters = self.ranking().await.members;
        voters.retain(|member| member.role != GroupRole::Learner);
        let all = voters.len();
        voters.retain(|voter| (voter.weight.hotkey, voter.replica) != (self.id.hotkey, self.id.replica));
        all < 3 || 2 * voters.iter().filter(|voter| voter.health == MemberHealth::Ready).count() > all
    }
}

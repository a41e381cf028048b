//! The leader's duties: replicating roles and election weights, judging performance, and changing the membership.
//!
//! This task runs on every member, but is idle until the member leads. It holds no state that the next leader needs.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, Precondition, ServerState};
use parking_lot::Mutex;
use sidecar_store::charter::Trust;
use sidecar_store::election_weights::{Observation, next};
use sidecar_store::{ApplyError, Command, Reply, access};
use sidecar_util::config::{GroupConfig, Member, Tier};
use sidecar_util::consensus::{Election, ElectionReason};
use sidecar_util::{Hotkey, MemberId, Tao};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::election::hand_over::hand_over;
use crate::election::performance::{DiskJudge, PERIOD};
use crate::membership::changes::{MembershipChange, Peer, Phase, View};
use crate::membership::upgrade;
use crate::rpc::guard::Transfers;
use crate::rpc::network::Link;
use crate::rpc::wire::{Hello, RequestBody};
use crate::state::replica::Replica;
use crate::state::rules::{ParsedCharter, Rules};
use crate::storage::state_machine::Raft;
use crate::types::performance::{FaultTable, Faults};
use crate::types::timing::Timing;
use crate::types::type_config::{NodeId, PeerNode, TypeConfig};

/// Maximum number of membership changes in a row. A group of seven needs fewer, so more indicate an endless loop.
const CHANGES_MAX: usize = 32;

/// The stakes in one metagraph.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StakeObservation {
    /// Block of the metagraph.
    pub block: u64,
    /// Number of blocks between two epochs of the subnet. Election weights change once per epoch.
    pub tempo: u16,
    /// Tiers of the Network, in any order.
    pub tiers: Vec<Tier>,
    /// Total stake per hotkey. Hotkeys outside the group are ignored, and missing members have no stake.
    pub stakes: Vec<(Hotkey, Tao)>,
    /// Hotkeys whose weights do not count on the chain.
    pub inactive: BTreeSet<Hotkey>,
}

/// Replicates roles and election weights, and changes the membership while this member leads.
pub(crate) struct LeaderTask {
    pub(crate) raft: Raft,
    pub(crate) link: Arc<Link>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) timing: Timing,
    pub(crate) group: watch::Receiver<GroupConfig>,
    pub(crate) stakes: watch::Receiver<Option<Arc<StakeObservation>>>,
    pub(crate) access: watch::Receiver<Option<Arc<access::Observation>>>,
    /// Epoch in which this leader last replaced a voter by a higher-ranked learner.
    pub(crate) exchanged_in: Option<u64>,
    /// Epoch in which this member last handed over leadership. Allowing one hand-over per epoch prevents repeated
    /// interruptions if the successor fails at once.
    pub(crate) handed_over_in: Option<u64>,
    pub(crate) history: History,
    /// The slow disk detector, and the start of its current measuring period. `None` unless this member leads.
    pub(crate) disks: Option<(DiskJudge, Instant)>,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) won: Arc<Mutex<ElectionsWon>>,
}

/// Elections that this member has won since its start.
#[derive(Debug, Default)]
pub(crate) struct ElectionsWon {
    /// Raft term of the last election that this member won.
    term: u64,
    pub(crate) by_reason: BTreeMap<ElectionReason, u64>,
}

/// The state of each node, and the time since which the node has been in this state.
#[derive(Default)]
pub(crate) struct History(BTreeMap<NodeId, (NodeState, Instant)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeState {
    Silent,
    Behind,
    Ready,
}

impl History {
    /// Records the current state of each peer. Marks a peer as `settled` if it has been ready for long enough, and as
    /// `lost` if it has been silent for long enough.
    fn update(&mut self, peers: &mut BTreeMap<NodeId, Peer>, timing: Timing) {
        self.0.retain(|id, _| peers.contains_key(id));
        for (id, peer) in peers {
            let state = match (peer.alive, peer.caught_up) {
                (false, _) => NodeState::Silent,
                (true, false) => NodeState::Behind,
                (true, true) => NodeState::Ready,
            };
            let (known, since) = self.0.entry(*id).or_insert((state, Instant::now()));
            if *known != state {
                (*known, *since) = (state, Instant::now());
            }
            peer.settled = state == NodeState::Ready && since.elapsed() >= timing.settled_after;
            peer.lost = state == NodeState::Silent && since.elapsed() >= timing.lost_after;
        }
    }

    /// Returns whether this leader has seen a node silent for at least `time`.
    fn is_silent_for(&self, id: NodeId, time: Duration) -> bool {
        self.0.get(&id).is_some_and(|(state, since)| *state == NodeState::Silent && since.elapsed() >= time)
    }
}

impl LeaderTask {
    pub(crate) async fn run(mut self) -> Infallible {
        let (mut server, mut charters) = (self.raft.server_metrics(), self.replica.charter.subscribe());
        loop {
            self.group.mark_unchanged();
            self.stakes.mark_unchanged();
            self.access.mark_unchanged();
            let leads = server.borrow_and_update().state == ServerState::Leader;
            let is_done = if leads {
                self.judge_performance();
                // Roles come first, so that revoking a caller's permissions does not wait for the other steps.
                self.replicate_access().await
                    & upgrade::run(&self).await
                    & self.replicate_weights().await
                    & self.record_election().await
                    & self.change_membership().await
                    & self.end_old_alarms().await
            } else {
                self.exchanged_in = None;
                self.history = History::default();
                self.disks = None;
                true
            };
            let pause = if is_done { Duration::MAX } else { self.timing.membership_interval() };
            tokio::select! {
                Ok(()) = self.group.changed() => {}
                Ok(()) = self.stakes.changed() => {}
                Ok(()) = self.access.changed() => {}
                Ok(()) = server.changed() => {}
                Ok(()) = charters.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Updates the faults that the heartbeats send to all members.
    fn judge_performance(&mut self) {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.membership().clone();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let mut reported = self.link.performance.flushes.lock().clone();
        reported.insert(*self.raft.node_id(), self.link.disk.log.flushes());
        reported.retain(|id, _| membership.get_node(id).is_some());

        let before = self.link.faults();
        let mut slow = before.iter().filter(|(_, faults)| faults.has_slow_disk).map(|(id, _)| *id).collect();
        let (judge, started) = self.disks.get_or_insert_with(|| (DiskJudge::default(), Instant::now()));
        if started.elapsed() >= PERIOD {
            *started = Instant::now();
            slow = judge.judge(reported, &voters, slow);
        }
        let seen = self.stakes.borrow().clone();
        let judged = membership.nodes().map(|(id, node)| {
            let was_inactive = before.get(id).is_some_and(|faults| faults.is_inactive);
            let is_inactive = seen.as_ref().map_or(was_inactive, |seen| seen.inactive.contains(&node.hotkey));
            (*id, Faults { has_slow_disk: slow.contains(id), is_inactive })
        });
        let faults: FaultTable = judged.filter(|(_, faults)| *faults != Faults::default()).collect();
        if faults != before {
            tracing::info!(?faults, "the performance of the members has changed");
            *self.link.performance.faults.lock() = faults;
        }
    }

    /// Returns the charter (the signed members and rules of a group with several owners) with its parsed rules, if
    /// there is one. Fails if this release cannot read the rules, in which case the leader changes nothing.
    fn charter(&self) -> Result<Option<(Arc<ParsedCharter>, Rules)>, ()> {
        let Some(charter) = self.link.directory.charter() else { return Ok(None) };
        let failed =
            |error: &_| tracing::error!(%error, "the founder's rules need a newer release: upgrade this sidecar");
        let rules = charter.rules.as_ref().map_err(failed)?.clone();
        Ok(Some((charter, rules)))
    }

    /// Replicates the callers' roles if they have changed. Returns `false` if the update failed and must be retried.
    async fn replicate_access(&self) -> bool {
        let seen = self.access.borrow().clone();
        let Some(seen) = seen.and_then(|seen| Rules::observation(self.link.directory.charter().as_deref(), seen))
        else {
            return true;
        };
        let current = self.replica.live().state.access().cloned();
        let Some(table) = access::next(current.as_deref(), &seen) else { return true };
        let (block, callers) = (table.block, table.callers.len());
        let done = matches!(self.propose(Command::ReplaceAccess(table)).await, Some(Reply::Done));
        if done {
            tracing::info!(block, callers, "roles of the store replicated");
        }
        done
    }

    /// Writes to the log why this member became the leader. Returns whether the current term's election is recorded.
    async fn record_election(&self) -> bool {
        let leader = self.raft.server_metrics().borrow_watched().vote.leader_id;
        let recorded = || self.replica.live().state.elections().last().copied().filter(|last| last.term == leader.term);
        if recorded().is_none() {
            let election = Election {
                term: leader.term,
                leader: self.link.disk.identity().hotkey,
                reason: self.transfers.reason(leader).unwrap_or(ElectionReason::LeaderSilent),
                time_s: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
            };
            self.propose(Command::RecordElection(election)).await;
        }
        let Some(Election { term, reason, .. }) = recorded() else { return false };
        let mut won = self.won.lock();
        if won.term != term {
            won.term = term;
            *won.by_reason.entry(reason).or_default() += 1;
            tracing::info!(term, reason = reason.name(), "this member leads the group");
        }
        true
    }

    /// Replicates the election weights if they need an update. Returns `false` if the update failed and must be
    /// retried.
    async fn replicate_weights(&self) -> bool {
        let Some(seen) = self.stakes.borrow().clone() else { return true };
        let Ok(charter) = self.charter() else { return true };
        let tiers = charter.map_or_else(|| seen.tiers.clone(), |(_, rules)| rules.tiers);
        let observation = observe(&seen, tiers, &self.link.directory.members());
        let table = next(self.replica.live().state.weights(), &observation);
        let Some(table) = table else { return true };
        let (epoch, entries) = (table.epoch, table.entries.len());
        let done = matches!(self.propose(Command::ReplaceWeights(table)).await, Some(Reply::Done));
        if done {
            tracing::info!(epoch, block = seen.block, entries, "election weights replicated");
        }
        done
    }

    /// Clears the full-volume alarm of one Raft node that has left the group or no longer answers. A node that returns
    /// with a full volume raises its alarm again. Returns `true` if there was none to clear.
    async fn end_old_alarms(&self) -> bool {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.membership().clone();
        let is_silent =
            |id: NodeId| id != *self.raft.node_id() && self.history.is_silent_for(id, self.timing.alarm_ends_after());
        let is_old = |id: &NodeId| membership.get_node(id).is_none() || is_silent(*id);
        let Some(node_id) = self.replica.alarms().into_iter().find(is_old) else { return true };
        tracing::info!(node_id, "ending the alarm of a member that has left or does not answer");
        self.propose(Command::SetAlarm { node_id, is_full: false }).await;
        false
    }

    /// Carries out the membership changes that are due. Returns `true` if no periodic check is needed, because no
    /// change remains and the group has no other members.
    async fn change_membership(&mut self) -> bool {
        for _ in 0..CHANGES_MAX {
            let Some(view) = self.view().await else { return false };
            let Some(change) = view.next_change() else { return view.is_alone() };
            tracing::info!(?change, "changing the membership");
            let done = self.carry_out(change, &view).await;
            if !done {
                return false;
            }
        }
        tracing::error!("the membership changes endlessly: please report this bug with the log of this member");
        false
    }

    /// Carries out one change. Returns whether to continue without a pause.
    async fn carry_out(&mut self, change: MembershipChange, view: &View) -> bool {
        match change {
            MembershipChange::Finish => self.change(ChangeMembers::ReplaceAllVoters(view.voters.clone()), view).await,
            MembershipChange::Record(member, node_id) => {
                // Check before proposing, because the log of a version 1 state must not contain the command that
                // records an additional replica of a hotkey.
                let may_record = self.replica.read_state(|state| state.check_member(member.id(), node_id)).is_ok();
                may_record && self.propose(Command::record(&member, node_id)).await == Some(Reply::Done)
            }
            MembershipChange::EndRestart(node_id) => {
                self.propose(Command::QueueRestart { node_id, is_wanted: false }).await == Some(Reply::Done)
            }
            MembershipChange::AddLearner(id, node) => {
                self.change(ChangeMembers::AddNodes([(id, node)].into()), view).await
            }
            MembershipChange::UpdateAddress(id, node) => {
                self.change(ChangeMembers::SetNodes([(id, node)].into()), view).await
            }
            MembershipChange::RemoveLearner(id) => self.change(ChangeMembers::RemoveNodes([id].into()), view).await,
            MembershipChange::SetVoters { voters, exchange } => {
                if exchange {
                    self.exchanged_in = view.weights.as_ref().map(|table| table.epoch);
                }
                self.change(ChangeMembers::ReplaceAllVoters(voters), view).await
            }
            MembershipChange::HandOver(to) => {
                self.handed_over_in = view.weights.as_ref().map(|table| table.epoch);
                let is_leaving = !view.may_vote(view.me);
                let reason = if is_leaving { ElectionReason::LeaderRemoved } else { ElectionReason::HigherRank };
                hand_over(&self.raft, &self.link, to, reason).await;
                false
            }
        }
    }

    /// Proposes a membership change that applies only if the membership is still the one in `view`. Previous voters
    /// become learners. Returns whether the change was committed.
    pub(crate) async fn change(&self, members: ChangeMembers<NodeId, PeerNode>, view: &View) -> bool {
        let guard = Precondition::LastMembershipLogId { last_membership_log_id: view.changed_at };
        self.finish(self.raft.change_membership_if(members, true, [guard])).await.is_some()
    }

    pub(super) async fn propose(&self, command: Command) -> Option<Reply> {
        let reply = self.finish(self.raft.client_write((&command).into())).await?.data;
        if let Reply::Refused(error) = &reply {
            tracing::warn!(%error, "the group refused a command");
        }
        Some(reply)
    }

    /// Waits for a proposal with a time limit, because without a quorum it would never return.
    async fn finish(
        &self,
        proposal: impl Future<
            Output = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>,
        >,
    ) -> Option<ClientWriteResponse<TypeConfig>> {
        match tokio::time::timeout(self.timing.lease * 10, proposal).await {
            Ok(Ok(response)) => Some(response),
            Ok(Err(error)) => {
                tracing::info!(%error, "a proposal did not take effect");
                None
            }
            Err(_) => {
                tracing::warn!("a proposal is not committed yet");
                None
            }
        }
    }

    /// The current view of the leader. `None` if this member does not lead any more.
    pub(crate) async fn view(&mut self) -> Option<View> {
        let (members, charter) = (self.link.directory.members(), self.charter().ok()?);
        let replying = self.identify(&members, &self.view_of_openraft(&members)?).await;
        // Read openraft again after the requests, so that its data is not older than the replies.
        let mut view = View { replying, ..self.view_of_openraft(&members)? };
        if let Some((charter, rules)) = charter {
            let foreign = charter.terms.members.iter().filter(|member| member.trust < Trust::Founder);
            view.foreign = foreign.map(|member| member.id).collect();
            view.voters_wanted = rules.voters.into();
            view.barred = rules.barred(&charter, self.access.borrow().as_deref()).into_keys().collect();
        }
        self.history.update(&mut view.peers, self.timing);
        Some(view)
    }

    fn view_of_openraft(&self, members: &[Member]) -> Option<View> {
        let metrics = self.raft.metrics();
        let metrics = &*metrics.borrow_watched();
        metrics.replication.as_ref()?;
        let membership = &metrics.membership_config;
        let configs = membership.get_joint_config();
        let phase = match (metrics.committed_membership_config.log_id() == membership.log_id(), configs.len()) {
            (false, _) => Phase::Pending,
            (true, 0 | 1) => Phase::Settled,
            (true, _) => Phase::Joint,
        };
        let peer = |id: &NodeId| {
            let progress = self.link.acknowledgements.progress(*id, metrics);
            Peer {
                alive: progress.is_heard_within(self.timing.lease),
                gone: !progress.is_heard_within(self.timing.replaced_after()),
                caught_up: progress.is_caught_up(),
                settled: false,
                lost: false,
            }
        };
        let nodes: BTreeMap<NodeId, PeerNode> = membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
        let applied = self.replica.live();
        let recorded = |member: MemberId| Some((member, applied.state.node_of(member)?));
        let all = nodes.values().map(PeerNode::id).chain(members.iter().map(Member::id));
        Some(View {
            me: metrics.id,
            listed: members.iter().map(|member| (member.id(), member.address.clone())).collect(),
            barred: BTreeSet::new(),
            foreign: BTreeSet::new(),
            restarts: applied.state.restarts().to_vec(),
            voters_wanted: usize::from(self.group.borrow().voters),
            voters: configs.last().cloned().unwrap_or_default(),
            phase,
            changed_at: *membership.log_id(),
            recorded: all.filter_map(recorded).collect(),
            replying: BTreeMap::new(),
            peers: nodes.keys().map(|id| (*id, peer(id))).collect(),
            nodes,
            weights: applied.state.weights().cloned(),
            faults: self.link.faults(),
            exchanged_in: self.exchanged_in,
            handed_over_in: self.handed_over_in,
        })
    }

    /// Requests the identity of listed members that are new, silent or have a new address. Returns the node ids of the
    /// members that may join.
    async fn identify(&self, members: &[Member], view: &View) -> BTreeMap<MemberId, NodeId> {
        let is_unclear = |member: &&Member| {
            let known = view.recorded.get(&member.id()).and_then(|id| Some((id, view.nodes.get(id)?)));
            known.is_none_or(|(id, node)| {
                let alive = *id == view.me || view.peers.get(id).is_some_and(|peer| peer.alive);
                !alive || node.address != member.address
            })
        };
        let unclear: Vec<&Member> =
            members.iter().filter(|member| member.id() != self.link.me).filter(is_unclear).collect();
        let identify = async |member: &Member| {
            let hello = self.link.hello(member).await?;
            self.dismiss_if_retired(member, &hello, view).await;
            Some(hello)
        };
        let replies = join_all(unclear.into_iter().map(identify)).await;
        let joinable = replies.into_iter().flatten().filter(|hello| self.may_join(hello));
        joinable.map(|hello| (hello.id(), hello.node_id)).collect()
    }

    /// Tells a member to set its files aside if the group has already replaced its node id. Its disk is then a copy
    /// from before that replacement, with which it can never join.
    async fn dismiss_if_retired(&self, member: &Member, hello: &Hello, view: &View) {
        let checked = self.replica.read_state(|state| state.check_member(hello.id(), hello.node_id));
        if matches!(checked, Err(ApplyError::NodeIdRetired { .. })) && !view.nodes.contains_key(&hello.node_id) {
            let vote = self.raft.server_metrics().borrow_watched().vote;
            // The member never accepts with a reply, because it stops. After a failure, the next check tries again.
            let _ =
                self.link.call(member, hello.node_id, RequestBody::Outdated(vote), self.timing.hello_timeout()).await;
        }
    }

    fn may_join(&self, hello: &Hello) -> bool {
        let refused = || match self
            .replica
            .read_state(|state| (state.version(), state.check_member(hello.id(), hello.node_id)))
        {
            (version, _) if version > hello.details.version => {
                Some("it runs an earlier release than the group: upgrade its sidecar".to_owned())
            }
            (_, checked) => checked.err().map(|error| error.to_string()),
        };
        let Some(problem) = self.link.mismatch(hello).or_else(refused) else { return true };
        tracing::warn!(member = %hello.id(), node_id = hello.node_id, problem, "a member cannot join");
        false
    }
}

/// Selects the stakes of the group's members.
fn observe(seen: &StakeObservation, tiers: Vec<Tier>, members: &[Member]) -> Observation {
    let stakes: BTreeMap<Hotkey, Tao> = seen.stakes.iter().copied().collect();
    let stake = |member: &Member| (member.hotkey, stakes.get(&member.hotkey).copied().unwrap_or_default());
    Observation {
        epoch: seen.block / u64::from(seen.tempo.max(1)),
        block: seen.block,
        tiers,
        stakes: members.iter().map(stake).collect(),
    }
}

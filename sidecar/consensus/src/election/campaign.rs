//! Campaigns for leadership when the leader is silent. The rank of the voter determines when the campaign starts.
//!
//! openraft's own elections are off. A voter requests votes when the leader has been silent for the lease plus one slot
//! per higher rank. The voter repeats the request every 30 ms, because the leases of its peers end slightly earlier or
//! later. A rejected pre-vote has no effect on any member. The highest-ranked live voter requests votes first, and wins
//! before the next rank starts. If its log is too old, the peers reject the request, and the next rank follows one slot
//! later.
//!
//! This task never campaigns before the end of a lease, and never grants or rejects votes. It depends only on openraft
//! and on the ranking. If this task hangs, [`crate::election::watchdog`] takes over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use crate::election::ranking::{Ranking, rank};
use crate::rpc::network::Link;
use crate::state::replica::Replica;
use crate::storage::state_machine::Raft;
use crate::types::timing::Timing;
use crate::types::type_config::{Membership, NodeId, PeerNode, TypeConfig, Vote};

/// Time between two attempts of one campaign.
const RETRY: Duration = Duration::from_millis(30);

/// A member's view of the leader at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    /// The vote that this member follows.
    pub(crate) vote: Vote,
    /// Time since the last message from the leader or candidate in `vote`. `None` if there has been no message since
    /// this member started.
    pub(crate) idle: Option<Duration>,
    pub(crate) state: ServerState,
}

impl Sample {
    /// Reads the state of openraft. `None` if openraft has stopped.
    pub(crate) async fn take(raft: &Raft) -> Option<Self> {
        let read = |state: &openraft::RaftState<TypeConfig>| Self {
            vote: *state.vote_ref(),
            idle: state.vote_last_modified().map(|at| at.elapsed()),
            state: state.server_state,
        };
        raft.with_raft_state(read).await.ok()
    }

    /// Whether this member is a voter that does not lead.
    pub(crate) fn may_campaign(&self) -> bool {
        matches!(self.state, ServerState::Follower | ServerState::Candidate)
    }
}

/// Time of the last known message of the leader.
#[derive(Default)]
pub(crate) struct Contact {
    last: Mutex<Option<Instant>>,
}

impl Contact {
    /// Whether the last message is at most `time` old.
    pub(crate) fn is_within(&self, time: Duration) -> bool {
        self.last.lock().is_some_and(|last| last.elapsed() <= time)
    }

    fn note(&self, sample: &Sample) {
        if let Some(at) =
            sample.idle.filter(|_| sample.vote.committed).and_then(|idle| Instant::now().checked_sub(idle))
        {
            *self.last.lock() = Some(at);
        }
    }
}

/// Campaigns for leadership when the leader is silent.
pub(crate) struct Campaigner {
    pub(crate) raft: Raft,
    pub(crate) me: NodeId,
    pub(crate) link: Arc<Link>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) timing: Timing,
    pub(crate) contact: Arc<Contact>,
    pub(crate) tasks: TaskTracker,
}

impl Campaigner {
    /// Runs until openraft stops.
    pub(crate) async fn run(self) {
        let started = Instant::now();
        let mut pings = Pings::default();
        let mut server = self.raft.server_metrics();
        while let Some(sample) = Sample::take(&self.raft).await {
            self.contact.note(&sample);
            let pause = self.step(&sample, started, &mut pings).await;
            tokio::select! {
                // Wakes up when this member becomes a voter that does not lead.
                _ = server.changed(), if !sample.may_campaign() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Checks the leader once. Returns the time until the next check.
    async fn step(&self, sample: &Sample, started: Instant, pings: &mut Pings) -> Duration {
        let suspicion = self.timing.suspicion();
        if !sample.may_campaign() {
            pings.forget();
            // A learner only records when it last heard from the leader. `Inner::leader` trusts that record for two
            // leases, so refresh it once per lease.
            return if sample.state == ServerState::Leader { Duration::MAX } else { self.timing.lease };
        }
        let idle = sample.idle.unwrap_or_else(|| started.elapsed());
        if let Some(rest) = suspicion.checked_sub(idle).filter(|rest| !rest.is_zero()) {
            pings.forget();
            return rest;
        }
        let membership = self.membership();
        self.ping_voters(&membership, pings);
        let due = self.due(sample, &membership, pings);
        if let Some(rest) = due.checked_sub(idle).filter(|rest| !rest.is_zero()) {
            return rest.min(RETRY);
        }
        tracing::debug!(idle_ms = idle.as_millis(), due_ms = due.as_millis(), "campaigning");
        // A stopped openraft ends the loop at the next sample.
        let _ = self.raft.trigger().elect(true).await;
        // If even the lowest-ranked voter has had time to win, there is probably no quorum, so retry less often.
        if idle < self.timing.watchdog_timeout(membership.voter_ids().count()) { RETRY } else { self.timing.slot }
    }

    /// Returns how long the leader must be silent before this voter campaigns.
    fn due(&self, sample: &Sample, membership: &Membership, pings: &Pings) -> Duration {
        let faults = &self.link.faults();
        let order = Ranking { weights: self.replica.live().state.weights(), faults }.campaign_order(membership);
        // A leader that still answers pings may have restarted. It then campaigns too, and keeps its rank.
        let leader = sample.vote.committed.then_some(sample.vote.leader_id.node_id);
        let silent_leader = leader.filter(|id| !pings.has_replied(*id));
        let silent_after = self.timing.silent_after();
        let rank = rank(&order, self.me, |id| Some(id) == silent_leader || pings.is_silent(id, silent_after));
        // An uncommitted vote comes from an unfinished campaign, so there is no lease. The candidate may have won just
        // now, so wait two slots for its first heartbeat.
        let base = if sample.vote.committed { self.timing.lease } else { self.timing.slot * 2 };
        base + self.timing.wait_of_rank(rank)
    }

    fn membership(&self) -> Membership {
        self.raft.server_metrics().borrow_watched().membership_config.membership().clone()
    }

    /// Pings the other voters, at most once per heartbeat interval.
    fn ping_voters(&self, membership: &Membership, pings: &mut Pings) {
        if !pings.begin_round(self.timing.heartbeat) {
            return;
        }
        for id in membership.voter_ids().filter(|id| *id != self.me) {
            if let Some(node) = membership.get_node(&id) {
                self.ping(id, node.clone(), pings.replies.clone());
            }
        }
    }

    fn ping(&self, id: NodeId, node: PeerNode, replies: Arc<Mutex<Replies>>) {
        if !replies.lock().pending.insert(id) {
            return;
        }
        let link = self.link.clone();
        self.tasks.spawn(async move {
            let answered = link.ping(id, &node).await;
            let mut replies = replies.lock();
            replies.pending.remove(&id);
            if answered {
                replies.last.insert(id, Instant::now());
            }
        });
    }
}

/// Tracks which voters reply to pings while the leader is silent.
#[derive(Default)]
struct Pings {
    /// Time of the first round of pings.
    since: Option<Instant>,
    last_round: Option<Instant>,
    replies: Arc<Mutex<Replies>>,
}

#[derive(Default)]
struct Replies {
    last: BTreeMap<NodeId, Instant>,
    /// Voters with a ping in flight. Each voter is sent one ping at a time.
    pending: BTreeSet<NodeId>,
}

impl Pings {
    /// Discards all ping results, because the leader is no longer silent.
    fn forget(&mut self) {
        *self = Self::default();
    }

    /// Starts a round of pings if the interval has passed. Returns whether a round has started.
    fn begin_round(&mut self, interval: Duration) -> bool {
        let now = Instant::now();
        if self.last_round.is_some_and(|last| now - last < interval) {
            return false;
        }
        self.since.get_or_insert(now);
        self.last_round = Some(now);
        true
    }

    fn has_replied(&self, id: NodeId) -> bool {
        self.replies.lock().last.contains_key(&id)
    }

    /// Whether a voter has not replied for longer than `time`, counted from the first round.
    fn is_silent(&self, id: NodeId, time: Duration) -> bool {
        let last = self.replies.lock().last.get(&id).copied();
        last.max(self.since).is_some_and(|last| last.elapsed() > time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn voter_is_silent_only_after_it_had_time_to_reply() {
        let time = Duration::from_millis(150);
        let mut pings = Pings::default();
        assert!(!pings.is_silent(1, time), "no ping sent yet");
        assert!(pings.begin_round(Duration::from_millis(50)));
        assert!(!pings.begin_round(Duration::from_millis(50)), "one round per interval");
        tokio::time::advance(time).await;
        assert!(!pings.is_silent(1, time));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(pings.is_silent(1, time));
        pings.replies.lock().last.insert(1, Instant::now());
        assert!(!pings.is_silent(1, time));
        assert!(pings.is_silent(2, time));
    }
}

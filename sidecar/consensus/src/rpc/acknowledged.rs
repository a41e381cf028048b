//! Remembers what each member has acknowledged to this leader, to notice a member that has lost entries.
//!
//! A member that returns with an older copy of its disk is *outdated*. openraft would keep counting the lost entries,
//! and never send them again. Its option `allow_log_reversion` would send them, but the member may also have forgotten
//! a vote, and could vote twice in one term. The leader therefore treats an outdated member as silent, and tells it to
//! set its files aside. The member then joins with a new node id, like a member whose disk was wiped.
//!
//! A member acknowledges only what is on its disk, and only a later leader can make it remove those entries. So a
//! restart, a slow disk or a lost message never makes a member look outdated. A new leader starts without any records,
//! and cannot tell an outdated member from one that is behind.
//!
//! A member can also answer heartbeats without being able to write, as on a full volume. It then stops acknowledging
//! entries, and does not count as caught up, however few it lacks.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::metrics::RaftMetrics;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::rpc::messages::Appended;
use crate::rpc::progress::Progress;
use crate::types::type_config::{LeaderId, LogId, NodeId, TypeConfig};

/// Time without a new acknowledgement after which a member that lacks entries no longer counts as caught up. Even a slow
/// disk flushes sooner.
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// The records of this member's latest term as the leader.
#[derive(Default)]
pub(crate) struct Acknowledgements(Mutex<BTreeMap<(LeaderId, NodeId), Acknowledged>>);

/// What the leader knows about the log of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Acknowledged {
    /// The last entry that the member has acknowledged.
    pub(crate) last: Option<LogId>,
    /// Whether the member has since denied an entry that it had acknowledged.
    pub(crate) is_outdated: bool,
    /// When the leader first sent later entries than `last`.
    awaited_since: Option<Instant>,
}

/// An append request that has received a reply.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SentAppend {
    /// The entry before those in the request.
    pub(crate) previous: Option<LogId>,
    /// The last entry in the request, or `previous` if it has none.
    pub(crate) last: Option<LogId>,
    /// The member's last acknowledged entry when the request was sent. Later acknowledgements prove nothing, because
    /// they may have overtaken the reply.
    pub(crate) acknowledged: Option<LogId>,
}

impl Acknowledgements {
    pub(crate) fn of(&self, leader: LeaderId, member: NodeId) -> Acknowledged {
        self.0.lock().get(&(leader, member)).copied().unwrap_or_default()
    }

    /// Records that a member has the log up to `last`.
    pub(crate) fn record(&self, leader: LeaderId, member: NodeId, last: Option<LogId>) {
        let mut all = self.0.lock();
        all.retain(|(of, _), _| *of >= leader);
        let known = all.entry((leader, member)).or_default();
        if last > known.last {
            (known.last, known.awaited_since) = (last, None);
        }
    }

    /// Records that the leader is sending the log up to `last` to a member.
    pub(crate) fn await_up_to(&self, leader: LeaderId, member: NodeId, last: Option<LogId>) {
        let mut all = self.0.lock();
        let known = all.entry((leader, member)).or_default();
        if last > known.last {
            known.awaited_since.get_or_insert_with(Instant::now);
        }
    }

    /// Records the reply to an append, and returns whether openraft may see it.
    pub(crate) fn admit(&self, leader: LeaderId, member: NodeId, sent: SentAppend, reply: Appended) -> bool {
        let known = self.of(leader, member);
        match reply {
            Appended::HigherVote(_) => true,
            _ if known.is_outdated => false,
            Appended::Everything => {
                self.record(leader, member, sent.last);
                true
            }
            Appended::Conflict if sent.previous.is_some() && sent.previous <= sent.acknowledged => {
                tracing::warn!(node_id = member, "a member has lost entries that it had acknowledged: replacing it");
                self.0.lock().entry((leader, member)).or_default().is_outdated = true;
                false
            }
            Appended::Conflict => sent.previous > known.last,
            Appended::Until(_) => false,
        }
    }

    /// Returns the replication progress of a member. openraft's figures for an outdated member no longer apply.
    pub(crate) fn progress(&self, member: NodeId, metrics: &RaftMetrics<TypeConfig>) -> Progress {
        let known = self.of(metrics.vote.leader_id, member);
        if known.is_outdated {
            Progress::default()
        } else if known.awaited_since.is_some_and(|since| since.elapsed() > STALLED_AFTER) {
            Progress { missing: None, ..Progress::of(member, metrics) }
        } else {
            Progress::of(member, metrics)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::type_config::Vote;

    const LEADER: LeaderId = LeaderId { term: 3, node_id: 1 };
    const MEMBER: NodeId = 2;

    /// Sends the entries after `previous`, up to `last`.
    fn send(all: &Acknowledgements, leader: LeaderId, previous: u64, last: u64) -> SentAppend {
        let [previous, last] = [previous, last].map(|index| Some(LogId { leader_id: LEADER, index }));
        SentAppend { previous, last, acknowledged: all.of(leader, MEMBER).last }
    }

    fn exchange(all: &Acknowledgements, leader: LeaderId, previous: u64, last: u64, reply: Appended) -> bool {
        all.admit(leader, MEMBER, send(all, leader, previous, last), reply)
    }

    #[test]
    fn member_that_denies_an_acknowledged_entry_stays_outdated() {
        let all = Acknowledgements::default();
        assert!(exchange(&all, LEADER, 4, 9, Appended::Everything));
        assert!(!exchange(&all, LEADER, 9, 9, Appended::Conflict));
        assert!(!exchange(&all, LEADER, 4, 12, Appended::Everything));
        assert!(all.of(LEADER, MEMBER).is_outdated);
        assert!(exchange(&all, LEADER, 9, 9, Appended::HigherVote(Vote::new(4, 2))));
    }

    #[test]
    fn member_that_is_behind_is_not_outdated() {
        let all = Acknowledgements::default();
        assert!(exchange(&all, LEADER, 20, 20, Appended::Conflict));
        assert!(exchange(&all, LEADER, 4, 9, Appended::Everything));
        assert!(exchange(&all, LEADER, 10, 20, Appended::Conflict));
        assert!(!all.of(LEADER, MEMBER).is_outdated);
    }

    #[test]
    fn conflict_that_an_acknowledgement_has_overtaken_is_only_dropped() {
        let all = Acknowledgements::default();
        let early = send(&all, LEADER, 9, 9);
        assert!(exchange(&all, LEADER, 4, 12, Appended::Everything));
        assert!(!all.admit(LEADER, MEMBER, early, Appended::Conflict));
        assert!(!all.of(LEADER, MEMBER).is_outdated);
    }

    #[test]
    fn acknowledgement_counts_only_in_its_own_term() {
        let (all, later) = (Acknowledgements::default(), LeaderId { term: 5, ..LEADER });
        assert!(exchange(&all, LEADER, 4, 9, Appended::Everything));
        assert!(exchange(&all, later, 9, 9, Appended::Conflict), "another leader may have replaced the entry");
        assert!(exchange(&all, later, 4, 6, Appended::Everything));
        assert!(exchange(&all, LEADER, 9, 12, Appended::Everything), "a late reply");
        assert_eq!(all.of(later, MEMBER).last.map(|last| last.index), Some(6));
    }
}

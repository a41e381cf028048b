//! Tracks the commands that this member has proposed for its clients, until their outcome is known.
//!
//! A member obtains the reply by applying the command itself. It therefore does not matter which member leads, and the
//! client sees no error if the leader fails after replicating the command.
//!
//! Each proposal is addressed to one leader, and no other leader appends it to the log. A leader's entries precede
//! those of all later leaders. So once this member applies an entry from a later leader, the pending proposals to
//! earlier leaders are lost: they never take effect, and can safely be proposed again.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::RngExt as _;
use sidecar_store::{Command, Reply};
use sidecar_util::random;
use tokio::sync::oneshot;

use crate::types::proposal::Proposal;
use crate::types::type_config::LeaderId;

/// The result of a proposal, as far as this member knows it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProposalOutcome {
    Applied(Reply),
    /// The proposal has not taken effect, and never will.
    Lost,
    Unknown,
}

/// Tracks this member's proposals while their callers wait for the outcome.
#[derive(Debug, Default)]
pub(crate) struct Proposals(Mutex<Open>);

#[derive(Debug, Default)]
struct Open {
    /// Number of all proposals so far.
    count: u64,
    /// Leader that wrote the last applied entry.
    leader: Option<LeaderId>,
    /// The waiting callers by proposal id, each with the leader that the proposal was sent to. Dropping a sender
    /// reports the proposal as lost.
    callers: BTreeMap<u64, (LeaderId, oneshot::Sender<ProposalOutcome>)>,
}

impl Proposals {
    /// Creates a proposal that only `leader` may append to the log, and a handle to wait for its outcome.
    pub(crate) fn create(self: &Arc<Self>, leader: LeaderId, command: &Command) -> (Proposal, Pending) {
        let id = random::generator().random_range(1..=u64::MAX);
        let (caller, outcome) = oneshot::channel();
        let mut open = self.0.lock();
        open.count += 1;
        if open.leader.is_none_or(|last| last <= leader) {
            open.callers.insert(id, (leader, caller));
        }
        (Proposal::new(id, command), Pending { id, outcome, proposals: self.clone() })
    }

    /// Number of proposals since the start.
    pub(crate) fn count(&self) -> u64 {
        self.0.lock().count
    }

    /// Reports the pending proposals to leaders before `leader` as lost. Must be called before an entry written by
    /// `leader` is applied.
    pub(crate) fn follow(&self, leader: LeaderId) {
        let mut open = self.0.lock();
        if open.leader != Some(leader) {
            open.leader = Some(leader);
            open.callers.retain(|_, (proposed_to, _)| *proposed_to >= leader);
        }
    }

    /// Passes the reply to the waiting caller, if any, and returns `Reply::Nothing`. If `id` is 0, the command was not
    /// proposed for a client, and the reply is returned instead.
    pub(crate) fn reply(&self, id: u64, reply: Reply) -> Reply {
        if id == 0 {
            return reply;
        }
        if let Some((_, caller)) = self.0.lock().callers.remove(&id) {
            // The caller may have disconnected.
            let _ = caller.send(ProposalOutcome::Applied(reply));
        }
        Reply::Nothing
    }

    /// Reports proposals as lost because the leader has refused them. They never take effect.
    pub(crate) fn lose(&self, ids: &[u64]) {
        let mut open = self.0.lock();
        for id in ids {
            open.callers.remove(id);
        }
    }

    /// Reports the outcome of all pending proposals as unknown, after a snapshot has replaced the state. The snapshot
    /// may contain the effect of any proposal, but contains no replies.
    pub(crate) fn skip(&self, leader: Option<LeaderId>) {
        let mut open = self.0.lock();
        open.leader = leader;
        for (_, caller) in std::mem::take(&mut open.callers).into_values() {
            let _ = caller.send(ProposalOutcome::Unknown);
        }
    }
}

/// A proposal whose caller waits. Dropping this value ends the wait, and the command may still take effect.
pub(crate) struct Pending {
    id: u64,
    outcome: oneshot::Receiver<ProposalOutcome>,
    proposals: Arc<Proposals>,
}

impl Pending {
    pub(crate) async fn outcome(&mut self) -> ProposalOutcome {
        (&mut self.outcome).await.unwrap_or(ProposalOutcome::Lost)
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.proposals.0.lock().callers.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use sidecar_store::keyspace::{self, KeyspaceError};

    use super::*;

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    fn command() -> Command {
        Command::Keys(keyspace::Command::RevokeLease { id: 1 })
    }

    #[test]
    fn proposal_is_lost_when_an_entry_of_a_later_leader_comes_first() {
        let proposals = Arc::new(Proposals::default());
        proposals.follow(leader(1));
        let reply = || Reply::Keys(Err(KeyspaceError::LeaseNotFound));
        let (first, mut replied) = proposals.create(leader(1), &command());
        let (second, mut lost) = proposals.create(leader(1), &command());
        let (_, mut next) = proposals.create(leader(2), &command());
        proposals.follow(leader(1));
        assert_eq!(proposals.reply(first.id(), reply()), Reply::Nothing);
        assert_eq!(replied.outcome().now_or_never(), Some(ProposalOutcome::Applied(reply())));
        assert_eq!(lost.outcome().now_or_never(), None);
        proposals.follow(leader(2));
        assert_eq!((lost.outcome().now_or_never(), next.outcome().now_or_never()), (Some(ProposalOutcome::Lost), None));
        assert_eq!(proposals.reply(second.id(), reply()), Reply::Nothing, "its caller is gone");
        let (_, mut late) = proposals.create(leader(1), &command());
        assert_eq!(
            late.outcome().now_or_never(),
            Some(ProposalOutcome::Lost),
            "this leader cannot write to the log any more"
        );
        proposals.skip(Some(leader(3)));
        assert_eq!(next.outcome().now_or_never(), Some(ProposalOutcome::Unknown));
        drop((replied, lost, next, late));
        assert!(proposals.0.lock().callers.is_empty());
    }

    #[test]
    fn reply_to_a_command_without_a_client_returns_to_its_proposer() {
        let reply = Reply::Keys(Err(KeyspaceError::LeaseNotFound));
        assert_eq!(Proposals::default().reply(0, reply.clone()), reply);
    }
}

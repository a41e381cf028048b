//! Limits the harm that members of other owners can do to the group.
//!
//! openraft believes every reply and applies every proposal. Voters are trusted not to lie, but learners are not. This
//! module prevents a learner's reply from deposing the leader, or from corrupting the leader's record of the entries
//! that the learner has received.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use sidecar_store::Command;
use sidecar_store::charter::Trust;
use sidecar_util::Hotkey;

use crate::rpc::messages::Appended;
use crate::types::type_config::{NodeId, Vote};

/// Whether a member may propose a command.
pub(crate) fn may_propose(trust: Trust, (hotkey, node): (&Hotkey, NodeId), command: &Command) -> bool {
    let is_own = |signer: &Hotkey| signer == hotkey || trust == Trust::Voter;
    match command {
        _ if trust == Trust::Founder => true,
        Command::Certify(certificate) => is_own(&certificate.hotkey),
        Command::Envelope(envelope) => is_own(&envelope.hotkey),
        Command::SetAlarm { node_id, is_full } => *node_id == node && (trust == Trust::Voter || !is_full),
        Command::QueueRestart { node_id, is_wanted } => *node_id == node && (trust == Trust::Voter || !is_wanted),
        _ => false,
    }
}

/// For each learner, the last log index that it has acknowledged, and the leader's vote at that time.
#[derive(Default)]
pub(crate) struct Confirmed(Mutex<BTreeMap<NodeId, (Vote, Option<u64>)>>);

impl Confirmed {
    /// Returns whether a learner's reply to an append is plausible, and records what it acknowledges. The append
    /// contained the entries after `previous`, up to `last`.
    pub(crate) fn admits(
        &self,
        learner: NodeId,
        vote: Vote,
        (previous, last): (Option<u64>, Option<u64>),
        response: Appended,
    ) -> bool {
        let mut all = self.0.lock();
        all.retain(|_, (of, _)| *of == vote);
        let (_, confirmed) = all.entry(learner).or_insert((vote, None));
        match response {
            Appended::Everything => {
                *confirmed = last.max(previous).max(*confirmed);
                true
            }
            Appended::Conflict => previous > *confirmed,
            // Never believe these replies from a learner. If the leader has been replaced, the voters will tell it.
            Appended::HigherVote(_) | Appended::Until(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learner_cannot_depose_the_leader_or_deny_entries() {
        let (confirmed, vote) = (Confirmed::default(), Vote::new_committed(3, 1));
        let admits = |vote, previous, response| confirmed.admits(2, vote, (previous, Some(9)), response);
        assert!(!admits(vote, None, Appended::Conflict), "every log begins at the start");
        assert!(admits(vote, Some(5), Appended::Conflict));
        assert!(admits(vote, Some(4), Appended::Everything));
        assert!(!admits(vote, Some(9), Appended::Conflict));
        assert!(!admits(vote, Some(9), Appended::HigherVote(Vote::new(4, 2))));
        assert!(admits(Vote::new_committed(4, 1), Some(9), Appended::Conflict));
    }
}

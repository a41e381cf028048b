//! Limits the harm that members of other owners can do to the group.
//!
//! openraft believes every reply and applies every proposal. Voters are trusted not to lie, but learners are not. This
//! module prevents a learner's reply from deposing the leader. [`crate::rpc::acknowledged`] protects the leader's
//! record of the entries that the learner has received.

use sidecar_store::Command;
use sidecar_store::charter::Trust;
use sidecar_util::Hotkey;

use crate::rpc::messages::Appended;
use crate::types::type_config::NodeId;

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

/// Returns whether the leader may believe a learner's reply to an append. If the leader has been replaced, the voters
/// will tell it.
pub(crate) fn is_believable(reply: Appended) -> bool {
    matches!(reply, Appended::Everything | Appended::Conflict)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::type_config::Vote;

    #[test]
    fn learner_cannot_depose_the_leader() {
        assert!(is_believable(Appended::Everything) && is_believable(Appended::Conflict));
        assert!(!is_believable(Appended::HigherVote(Vote::new(4, 2))));
    }
}

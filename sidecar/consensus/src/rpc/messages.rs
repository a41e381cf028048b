//! The Raft messages that cannot be converted to openraft's types on their own.
//!
//! Members of earlier releases exchange the same bytes, so never move or remove a field or a variant.

use openraft::raft::AppendError;
use serde::{Deserialize, Serialize};

use crate::types::type_config::{AppendResult, LogId, Vote, VoteRequest};

/// The reply to an append. It omits the log IDs of the request, which the leader already knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Appended {
    Everything,
    /// No release sends this. It only keeps the position of the variants that follow.
    Until(#[serde(with = "crate::types::format")] Option<LogId>),
    Conflict,
    HigherVote(#[serde(with = "crate::types::format")] Vote),
}

impl From<AppendResult> for Appended {
    fn from(result: AppendResult) -> Self {
        match result {
            Ok(_) => Self::Everything,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl Appended {
    /// Converts the reply to a request that had the entries after `previous`, up to `last`.
    /// Returns `None` if no correct member could have sent it.
    pub(crate) fn into_result(self, previous: Option<LogId>, last: Option<LogId>) -> Option<AppendResult> {
        match self {
            Self::Everything => Some(Ok(last)),
            Self::Until(_) => None,
            Self::Conflict => Some(Err(AppendError::Conflict { log_id: previous?, hint: None })),
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Candidacy {
    #[serde(with = "crate::types::format")]
    pub(crate) vote: Vote,
    #[serde(with = "crate::types::format")]
    pub(crate) last_log_id: Option<LogId>,
    /// The candidate claims that the leader has chosen it as its successor. [`crate::rpc::guard::Transfers`] checks this.
    pub(crate) is_hand_over: bool,
}

impl From<VoteRequest> for Candidacy {
    fn from(request: VoteRequest) -> Self {
        let is_hand_over = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last_log_id: request.last_log_id, is_hand_over }
    }
}

impl Candidacy {
    /// Converts this into an ordinary vote request, which voters reject until the current leader's lease has expired.
    pub(crate) fn into_ordinary_request(self) -> VoteRequest {
        VoteRequest::new(self.vote, self.last_log_id)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::types::type_config::LeaderId;

    fn log_id(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: 5, node_id: 300 }, index }
    }

    #[track_caller]
    fn check<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: &T, expected: &str) {
        let bytes = postcard::to_vec(value).unwrap();
        assert_eq!(hex::encode(&bytes), expected);
        assert_eq!(&postcard::from_bytes::<T>(&bytes).unwrap(), value);
    }

    /// Never change the expected bytes: members of earlier releases send and read them.
    #[test]
    fn encoded_messages_are_stable() {
        let vote = Vote::new_committed(5, 300);
        check(&Appended::Everything, "00");
        check(&Appended::Until(Some(log_id(9))), "010105ac0209");
        check(&Appended::Conflict, "02");
        check(&Appended::HigherVote(vote), "0305ac0201");
        check(&Candidacy { vote, last_log_id: None, is_hand_over: true }, "05ac02010001");
    }

    #[test]
    fn reply_gets_the_log_ids_of_its_request() {
        let convert = |reply: Appended| reply.into_result(Some(log_id(4)), Some(log_id(9)));
        assert_eq!(convert(Appended::Everything), Some(Ok(Some(log_id(9)))));
        let conflict = AppendError::Conflict { log_id: log_id(4), hint: None };
        assert_eq!(convert(Appended::Conflict), Some(Err(conflict)));
    }

    #[test]
    fn impossible_reply_does_not_reach_openraft() {
        assert_eq!(Appended::Until(Some(log_id(100))).into_result(Some(log_id(4)), Some(log_id(9))), None);
        assert_eq!(
            Appended::Conflict.into_result(None, Some(log_id(9))),
            None,
            "nothing conflicts with the start of a log"
        );
    }
}

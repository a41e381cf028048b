//! The encoding of Raft types in messages and files.
//!
//! openraft may change its types with any release, so messages and files contain this module's types instead. postcard
//! encodes their fields by position. Add new variants at the end, and never remove or move a field. The tests pin the
//! bytes.
//!
//! Use `#[serde(with = "crate::types::format")]` on any field that has an openraft type.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::EntryPayload;
use openraft::errors::NodeNotFound;
use openraft::raft::TransferLeaderError;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::proposal::Proposal;
use crate::types::type_config::{
    AppendRequest, Entry, LeaderId, LogId, Membership, NodeId, PeerNode, SnapshotMeta, SnapshotResponse,
    StoredMembership, TransferRequest, TransferResponse, Vote, VoteResponse,
};

/// The error for a decoded value that is not valid. Only a Raft membership can be invalid.
pub(crate) type Invalid = NodeNotFound<NodeId>;

/// Converts an openraft type to and from the stable type that represents it in messages and files.
pub(crate) trait Format: Sized {
    type Encoded: Serialize + DeserializeOwned;

    fn to_encoded(&self) -> Self::Encoded;

    /// Converts the encoded form back to the openraft type.
    ///
    /// # Errors
    /// The value is not valid.
    fn from_encoded(encoded: Self::Encoded) -> Result<Self, Invalid>;
}

pub(crate) fn serialize<T: Format, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_encoded().serialize(serializer)
}

pub(crate) fn deserialize<'de, T: Format, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_encoded(T::Encoded::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// Appends an encoded value to `bytes`.
pub(crate) fn append(value: &impl Format, mut bytes: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(&value.to_encoded(), &mut bytes).expect("postcard supports all types here, and a Vec can grow");
    bytes
}

/// Decodes a value, and returns the rest of the bytes.
pub(crate) fn take<T: Format>(bytes: &[u8]) -> io::Result<(T, &[u8])> {
    let invalid = |error: &dyn std::error::Error| io::Error::new(io::ErrorKind::InvalidData, error.to_string());
    let (encoded, rest) = postcard::take_from_bytes(bytes).map_err(|error| invalid(&error))?;
    Ok((T::from_encoded(encoded).map_err(|error| invalid(&error))?, rest))
}

/// For records without content.
impl Format for () {
    type Encoded = ();

    fn to_encoded(&self) -> Self::Encoded {}

    fn from_encoded((): Self::Encoded) -> Result<Self, Invalid> {
        Ok(())
    }
}

impl<T: Format> Format for Option<T> {
    type Encoded = Option<T::Encoded>;

    fn to_encoded(&self) -> Self::Encoded {
        self.as_ref().map(T::to_encoded)
    }

    fn from_encoded(encoded: Self::Encoded) -> Result<Self, Invalid> {
        encoded.map(T::from_encoded).transpose()
    }
}

impl<T: Format> Format for Vec<T> {
    type Encoded = Vec<T::Encoded>;

    fn to_encoded(&self) -> Self::Encoded {
        self.iter().map(T::to_encoded).collect()
    }

    fn from_encoded(encoded: Self::Encoded) -> Result<Self, Invalid> {
        encoded.into_iter().map(T::from_encoded).collect()
    }
}

impl Format for openraft::impls::leader_id_adv::LeaderId<u64, NodeId> {
    /// Term and node.
    type Encoded = (u64, NodeId);

    fn to_encoded(&self) -> Self::Encoded {
        (self.term, self.node_id)
    }

    fn from_encoded((term, node_id): Self::Encoded) -> Result<Self, Invalid> {
        Ok(Self { term, node_id })
    }
}

impl Format for LogId {
    /// Leader and index.
    type Encoded = ((u64, NodeId), u64);

    fn to_encoded(&self) -> Self::Encoded {
        (self.leader_id.to_encoded(), self.index)
    }

    fn from_encoded((leader_id, index): Self::Encoded) -> Result<Self, Invalid> {
        Ok(Self { leader_id: LeaderId::from_encoded(leader_id)?, index })
    }
}

impl Format for Vote {
    /// Candidate, and whether it has won.
    type Encoded = ((u64, NodeId), bool);

    fn to_encoded(&self) -> Self::Encoded {
        (self.leader_id.to_encoded(), self.committed)
    }

    fn from_encoded((leader_id, committed): Self::Encoded) -> Result<Self, Invalid> {
        Ok(Self { leader_id: LeaderId::from_encoded(leader_id)?, committed })
    }
}

impl Format for Membership {
    /// The sets of voters (two during joint consensus, otherwise one), and all Raft nodes.
    type Encoded = (Vec<BTreeSet<NodeId>>, BTreeMap<NodeId, PeerNode>);

    fn to_encoded(&self) -> Self::Encoded {
        (self.get_joint_config().clone(), self.nodes().map(|(id, node)| (*id, node.clone())).collect())
    }

    fn from_encoded((voters, nodes): Self::Encoded) -> Result<Self, Invalid> {
        Self::new(voters, nodes)
    }
}

/// The content of a log entry.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Payload {
    Blank,
    Command(Proposal),
    Membership(<Membership as Format>::Encoded),
}

impl Format for Entry {
    type Encoded = (<LogId as Format>::Encoded, Payload);

    fn to_encoded(&self) -> Self::Encoded {
        let payload = match &self.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(proposal) => Payload::Command(proposal.clone()),
            EntryPayload::Membership(membership) => Payload::Membership(membership.to_encoded()),
        };
        (self.log_id.to_encoded(), payload)
    }

    fn from_encoded((log_id, payload): Self::Encoded) -> Result<Self, Invalid> {
        let payload = match payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Command(proposal) => EntryPayload::Normal(proposal),
            Payload::Membership(membership) => EntryPayload::Membership(Membership::from_encoded(membership)?),
        };
        Ok(Self { log_id: LogId::from_encoded(log_id)?, payload })
    }
}

impl Format for SnapshotMeta {
    /// Id of the last entry, id of the entry with the last membership, and that membership.
    type Encoded =
        (<Option<LogId> as Format>::Encoded, <Option<LogId> as Format>::Encoded, <Membership as Format>::Encoded);

    fn to_encoded(&self) -> Self::Encoded {
        let membership = &self.last_membership;
        (self.last_log_id.to_encoded(), membership.log_id().to_encoded(), membership.membership().to_encoded())
    }

    fn from_encoded((last, changed, membership): Self::Encoded) -> Result<Self, Invalid> {
        let membership = Membership::from_encoded(membership)?;
        let last_membership = StoredMembership::new(Format::from_encoded(changed)?, membership);
        Ok(Self { last_log_id: Format::from_encoded(last)?, last_membership })
    }
}

impl Format for AppendRequest {
    /// The leader's vote, the id of the preceding entry, the new entries, and the id of the last committed entry.
    type Encoded = (
        <Vote as Format>::Encoded,
        <Option<LogId> as Format>::Encoded,
        <Vec<Entry> as Format>::Encoded,
        <Option<LogId> as Format>::Encoded,
    );

    fn to_encoded(&self) -> Self::Encoded {
        let Self { vote, prev_log_id, entries, leader_commit } = self;
        (vote.to_encoded(), prev_log_id.to_encoded(), entries.to_encoded(), leader_commit.to_encoded())
    }

    fn from_encoded((vote, previous, entries, committed): Self::Encoded) -> Result<Self, Invalid> {
        Ok(Self {
            vote: Vote::from_encoded(vote)?,
            prev_log_id: Format::from_encoded(previous)?,
            entries: Format::from_encoded(entries)?,
            leader_commit: Format::from_encoded(committed)?,
        })
    }
}

impl Format for VoteResponse {
    /// Vote of the member, its last entry, and whether it has granted the vote.
    type Encoded = (<Vote as Format>::Encoded, <Option<LogId> as Format>::Encoded, bool);

    fn to_encoded(&self) -> Self::Encoded {
        (self.vote.to_encoded(), self.last_log_id.to_encoded(), self.vote_granted)
    }

    fn from_encoded((vote, last, vote_granted): Self::Encoded) -> Result<Self, Invalid> {
        Ok(Self { vote: Vote::from_encoded(vote)?, last_log_id: Format::from_encoded(last)?, vote_granted })
    }
}

impl Format for SnapshotResponse {
    type Encoded = <Vote as Format>::Encoded;

    fn to_encoded(&self) -> Self::Encoded {
        self.vote.to_encoded()
    }

    fn from_encoded(vote: Self::Encoded) -> Result<Self, Invalid> {
        Ok(Self { vote: Vote::from_encoded(vote)? })
    }
}

impl Format for TransferRequest {
    /// Vote of the leader, its successor, and the last entry that the successor needs.
    type Encoded = (<Vote as Format>::Encoded, NodeId, <Option<LogId> as Format>::Encoded);

    fn to_encoded(&self) -> Self::Encoded {
        (self.from_leader().to_encoded(), *self.to_node_id(), self.last_log_id().copied().to_encoded())
    }

    fn from_encoded((vote, to, last): Self::Encoded) -> Result<Self, Invalid> {
        Ok(Self::new(Vote::from_encoded(vote)?, to, Format::from_encoded(last)?))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Transferred {
    Done,
    /// Expected and actual vote.
    VoteChanged(<Vote as Format>::Encoded, <Vote as Format>::Encoded),
    /// Expected and actual last entry on disk.
    LogNotFlushed(<Option<LogId> as Format>::Encoded, <Option<LogId> as Format>::Encoded),
}

impl Format for TransferResponse {
    type Encoded = Transferred;

    fn to_encoded(&self) -> Self::Encoded {
        match self {
            Ok(()) => Transferred::Done,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                Transferred::VoteChanged(expected.to_encoded(), actual.to_encoded())
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                Transferred::LogNotFlushed(expected.to_encoded(), actual.to_encoded())
            }
        }
    }

    fn from_encoded(encoded: Self::Encoded) -> Result<Self, Invalid> {
        Ok(match encoded {
            Transferred::Done => Ok(()),
            Transferred::VoteChanged(expected, actual) => Err(TransferLeaderError::VoteChanged {
                expected: Vote::from_encoded(expected)?,
                actual: Vote::from_encoded(actual)?,
            }),
            Transferred::LogNotFlushed(expected, actual) => Err(TransferLeaderError::LogNotFlushed {
                expected: Format::from_encoded(expected)?,
                actual: Format::from_encoded(actual)?,
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sidecar_store::Command;
    use sidecar_util::Hotkey;

    #[track_caller]
    fn check<T: Format + std::fmt::Debug>(value: &T, expected: &str) {
        let bytes = append(value, Vec::new());
        assert_eq!(hex::encode(&bytes), expected);
        let (decoded, rest) = take::<T>(&bytes).unwrap();
        assert_eq!((format!("{decoded:?}"), rest), (format!("{value:?}"), &[][..]));
    }

    /// Members of different versions exchange these bytes, and newer versions read the files of older ones. Never change the expected
    /// bytes.
    #[test]
    fn encoded_types_are_stable() {
        let log_id = LogId { leader_id: LeaderId { term: 5, node_id: 300 }, index: 9 };
        let vote = Vote::new_committed(5, 300);
        let node = PeerNode::new(Hotkey::from([2; 32]), "b:1");
        let membership =
            Membership::new(vec![[300].into(), [300, 301].into()], BTreeMap::from([(300, node.clone()), (301, node)]));
        let membership = membership.unwrap();
        let command = Command::Keys(sidecar_store::keyspace::Command::RevokeLease { id: 7 });
        let entry = |payload| Entry { log_id, payload };
        let node = format!("{}03623a31", "02".repeat(32));
        let nodes = format!("0201ac0202ac02ad0202ac02{node}ad02{node}");
        check(&log_id, "05ac0209");
        check(&vote, "05ac0201");
        check(&entry(EntryPayload::Blank), "05ac020900");
        check(&entry(EntryPayload::Normal((&command).into())), "05ac020901000302030e");
        check(&entry(EntryPayload::Membership(membership.clone())), &format!("05ac020902{nodes}"));
        let last_membership = StoredMembership::new(Some(log_id), membership);
        check(&SnapshotMeta { last_log_id: None, last_membership }, &format!("000105ac0209{nodes}"));
        let entries = vec![entry(EntryPayload::Blank)];
        let append = AppendRequest { vote, prev_log_id: Some(log_id), entries, leader_commit: None };
        check(&append, "05ac02010105ac02090105ac02090000");
        check(&VoteResponse { vote, last_log_id: Some(log_id), vote_granted: false }, "05ac02010105ac020900");
        check(&SnapshotResponse { vote }, "05ac0201");
        check(&TransferRequest::new(vote, 301, None), "05ac0201ad0200");
        let transferred = |error| TransferResponse::Err(error);
        check(&TransferResponse::Ok(()), "00");
        check(&transferred(TransferLeaderError::VoteChanged { expected: vote, actual: vote }), "0105ac020105ac0201");
        check(
            &transferred(TransferLeaderError::LogNotFlushed { expected: None, actual: Some(log_id) }),
            "02000105ac0209",
        );
    }

    #[test]
    fn membership_without_its_voters_is_refused() {
        let invalid = (vec![BTreeSet::from([300_u64])], BTreeMap::<NodeId, PeerNode>::new());
        let error = take::<Membership>(&postcard::to_vec(&invalid).unwrap()).unwrap_err();
        assert!(error.to_string().contains("300"), "{error}");
    }
}

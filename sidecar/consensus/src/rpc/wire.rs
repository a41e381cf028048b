//! Messages between members, and their encoding: a version byte, followed by the fields in order.
//!
//! Each request contains the group's id and incarnation, and the Raft node ids of the sender and the receiver. This is
//! needed because an address can be reassigned to another member, and because a member with a wiped disk must not reply
//! on behalf of its previous node id.
//!
//! The incarnation is a random number that is generated when the group is bootstrapped. If the same group is
//! bootstrapped twice, the two groups have different incarnations and reject each other's messages.

use std::fmt;

use serde::{Deserialize, Serialize};
use sidecar_store::charter::Charter;
use sidecar_util::config::TimingProfile;
use sidecar_util::consensus::ElectionReason;
use sidecar_util::{Hotkey, MemberId, NetUid};

use crate::rpc::messages::{Appended, Candidacy};
use crate::rpc::progress::Progress;
use crate::storage::segment::SEGMENT_BYTES;
use crate::types::performance::{FaultTable, Flushes};
use crate::types::proposal::Proposal;
use crate::types::type_config::{
    AppendRequest, LeaderId, NodeId, SnapshotMeta, SnapshotResponse, TransferRequest, TransferResponse, Vote,
    VoteResponse,
};

/// Maximum size of a message, in bytes. Log entries are sent in messages of up to 1
/// MiB or one entry, snapshots in chunks of 512 KiB.
pub const FRAME_BYTES_MAX: usize = 4 * 1024 * 1024;
const _: () = assert!(2 * FRAME_BYTES_MAX <= SEGMENT_BYTES, "a message must fit into one log segment");
/// Size of a snapshot chunk, in bytes. A heartbeat on the same connection waits only milliseconds for such a chunk.
pub(crate) const CHUNK_BYTES: usize = 512 * 1024;
/// Maximum size of an accepted snapshot, in bytes. It fits the largest store, with its history and a backup that is
/// being restored.
pub(crate) const SNAPSHOT_BYTES_MAX: u64 = 4 * ((*sidecar_util::access::SIZES_MIB.end() as u64) << 20);

/// Version of all messages. Members reject messages of other versions, so a new version needs a migration.
const VERSION: u8 = 1;

/// Classes of traffic. Use one connection per class, so that small messages do not wait for large ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Votes, heartbeats and pings: small and urgent.
    Control,
    /// Log entries.
    Data,
    /// Snapshots.
    Bulk,
}

/// A request to a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PeerRequest {
    pub(crate) cluster_id: String,
    /// Incarnation of the sender's group (a random id from its bootstrap), or 0 if the sender has not joined a group.
    pub(crate) incarnation: u64,
    /// Raft node id of the sender.
    pub(crate) from: NodeId,
    /// Raft node id of the receiver, or 0 if the sender does not know the id.
    pub(crate) to: NodeId,
    pub(crate) body: RequestBody,
    /// The faults that the leader has found, sent with heartbeats and hand-overs.
    pub(crate) faults: Option<FaultTable>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum RequestBody {
    /// Requests the identity of the receiver.
    Hello,
    Ping,
    Append(#[serde(with = "crate::types::format")] AppendRequest),
    Vote(Candidacy),
    PreVote(Candidacy),
    Snapshot(SnapshotChunk),
    /// Hands the leadership over, and announces this to the other members.
    TransferLeader(#[serde(with = "crate::types::format")] TransferRequest, ElectionReason),
    /// Asks the receiver to write commands to the log, provided that it still leads as `leader`.
    Propose {
        #[serde(with = "crate::types::format")]
        leader: LeaderId,
        proposals: Vec<Proposal>,
    },
    /// Requests the index up to which the log must be applied before a read.
    ReadIndex,
    /// Requests the remaining time of a lease of the store, or renews the lease.
    Lease {
        id: i64,
        renew: bool,
    },
    /// Requests the replication progress of all members from the leader.
    Progress,
    /// Requests the newest charter (the signed members and rules of the group) that the receiver knows.
    Charter,
    /// Tells the receiver that its disk is older than what it has acknowledged, so that it sets its files aside.
    /// Contains the leader's vote. Members before 0.4.0 refuse this request as unreadable.
    Outdated(#[serde(with = "crate::types::format")] Vote),
    /// Asks whether a rollback could still replace the receiver's sidecar. Members that know version 3 of the state
    /// understand this request.
    MayRollBack,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    /// Vote of the leader that sends the snapshot.
    #[serde(with = "crate::types::format")]
    pub(crate) vote: Vote,
    #[serde(with = "crate::types::format")]
    pub(crate) meta: SnapshotMeta,
    /// Size of the complete snapshot, in bytes.
    pub(crate) total: u64,
    pub(crate) offset: u64,
    #[serde(with = "serde_bytes")]
    pub(crate) bytes: Vec<u8>,
}

/// The reply of a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PeerReply {
    pub(crate) body: ReplyBody,
    /// The member's flush counters, if the request contained `faults`.
    pub(crate) flushes: Option<Flushes>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ReplyBody {
    Hello(Hello),
    Pong,
    Append(Appended),
    /// The reply to a vote or a pre-vote.
    Vote(#[serde(with = "crate::types::format")] VoteResponse),
    /// The snapshot is not complete. Contains the offset of the next chunk.
    SnapshotMore(u64),
    SnapshotDone(#[serde(with = "crate::types::format")] SnapshotResponse),
    TransferLeader(#[serde(with = "crate::types::format")] TransferResponse),
    Refused(PeerRefusal),
    /// Ids of the proposals that are certainly not in the log.
    Proposed {
        refused: Vec<u64>,
    },
    ReadIndex(Result<u64, NotLeading>),
    /// The store lease's remaining time in seconds, or `None` if there is no such lease.
    Lease(Result<Option<i64>, NotLeading>),
    /// The replication progress of each member. Empty if the replying member is not the leader.
    Progress(Vec<(NodeId, Progress)>),
    Charter(Option<Charter>),
    MayRollBack(bool),
}

/// The member cannot confirm that it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NotLeading;

/// Identity of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) hotkey: Hotkey,
    pub(crate) node_id: NodeId,
    /// Incarnation of the member's group (a random id from its bootstrap), or 0 if the member has not joined a group.
    pub(crate) incarnation: u64,
    /// Whether the member has a log or a vote.
    pub(crate) initialized: bool,
    /// The member's timing profile. All members need the same one, because leader leases of different lengths are
    /// unsafe.
    pub(crate) timing: TimingProfile,
    pub(crate) details: Details,
}

/// The part of a [`Hello`] that determines whether the member fits the group's state and subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Details {
    /// Newest version of the state that the member can apply.
    pub(crate) version: u16,
    pub(crate) replica: u8,
    pub(crate) netuid: Option<NetUid>,
}

impl Hello {
    pub(crate) fn id(&self) -> MemberId {
        MemberId { hotkey: self.hotkey, replica: self.details.replica }
    }
}

/// The reason why a member refused a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum PeerRefusal {
    #[error("the member belongs to group `{0}`")]
    ForeignCluster(String),
    #[error("the member belongs to another incarnation of the group")]
    OtherIncarnation,
    #[error("the member has node id {0}, not the requested one")]
    AnotherNode(NodeId),
    #[error("{0} is not a member of the group")]
    NotAMember(Hotkey),
    #[error("node {node_id} belongs to {owner}, not to {sender}")]
    ForeignNode { node_id: NodeId, owner: Hotkey, sender: Hotkey },
    #[error("node {sender} sent a vote of node {owner}")]
    ForeignVote { owner: NodeId, sender: NodeId },
    #[error("term {requested} is too far above the current term {known}")]
    TermJump { requested: u64, known: u64 },
    #[error("the member has not joined the group yet")]
    NotInGroup,
    #[error("only the leader can announce a hand-over")]
    ForeignTransfer,
    #[error("snapshot has {0} bytes, and the maximum is {SNAPSHOT_BYTES_MAX}")]
    SnapshotSize(u64),
    #[error("the member has stopped: {0}")]
    Stopped(String),
    #[error("the message would replace committed entries")]
    ReplacesCommitted,
    #[error("the member cannot read the message: {0}")]
    Unreadable(String),
    #[error("the founder of the group has given {0} no vote")]
    NoVote(Hotkey),
    #[error("the volume of the member is almost full")]
    VolumeFull,
    #[error("the member has less memory than the store needs")]
    TooSmall,
}

impl PeerRequest {
    /// Encodes the message with its version.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a request. Fails if the request has a different wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        decode(bytes)
    }

    /// Traffic class of the request.
    pub fn lane(&self) -> Lane {
        match &self.body {
            RequestBody::Append(append) if !append.entries.is_empty() => Lane::Data,
            RequestBody::Propose { .. } => Lane::Data,
            RequestBody::Snapshot(_) => Lane::Bulk,
            _ => Lane::Control,
        }
    }

    /// Returns the name of the request type, for metrics and traces. The set of names is fixed.
    pub fn kind(&self) -> &'static str {
        match &self.body {
            RequestBody::Hello => "hello",
            RequestBody::Ping => "ping",
            RequestBody::Append(append) if append.entries.is_empty() => "heartbeat",
            RequestBody::Append(_) => "append",
            RequestBody::Vote(_) => "vote",
            RequestBody::PreVote(_) => "pre_vote",
            RequestBody::Snapshot(_) => "snapshot",
            RequestBody::TransferLeader(..) => "transfer_leader",
            RequestBody::Propose { .. } => "propose",
            RequestBody::ReadIndex => "read_index",
            RequestBody::Lease { .. } => "lease",
            RequestBody::Progress => "progress",
            RequestBody::Charter => "charter",
            RequestBody::Outdated(_) => "outdated",
            RequestBody::MayRollBack => "may_roll_back",
        }
    }
}

impl PeerReply {
    /// Encodes the message with its version.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a reply. Fails if the reply has a different wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        decode(bytes)
    }

    /// The reason, if the member refused the request.
    pub fn refusal(&self) -> Option<impl fmt::Display> {
        match &self.body {
            ReplyBody::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }
}

impl From<ReplyBody> for PeerReply {
    fn from(body: ReplyBody) -> Self {
        Self { body, flushes: None }
    }
}

impl From<PeerRefusal> for PeerReply {
    fn from(refusal: PeerRefusal) -> Self {
        ReplyBody::Refused(refusal).into()
    }
}

impl From<WireError> for PeerReply {
    /// Creates the reply to a message that cannot be decoded. A sender with another version cannot decode this reply
    /// either, and so detects the mismatch itself.
    fn from(error: WireError) -> Self {
        PeerRefusal::Unreadable(error.to_string()).into()
    }
}

/// The reason why a message cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
#[non_exhaustive]
pub enum WireError {
    #[error("empty message")]
    Empty,
    #[error("message has `{bytes}` bytes, and the maximum is {FRAME_BYTES_MAX}")]
    TooLarge { bytes: usize },
    #[error("message has version `{found}`, expected {VERSION}: run the same release on all members")]
    Version { found: u8 },
    #[error("cannot decode the message")]
    Decode(#[source] postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>),
}

pub(crate) fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    postcard::to_extend(message, &mut bytes).expect("postcard supports all types of the messages");
    bytes
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, WireError> {
    if bytes.len() > FRAME_BYTES_MAX {
        return Err(WireError::TooLarge { bytes: bytes.len() });
    }
    let (version, message) = bytes.split_first().ok_or(WireError::Empty)?;
    if *version != VERSION {
        return Err(WireError::Version { found: *version });
    }
    postcard::from_bytes(message).map_err(WireError::Decode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::put;
    use crate::types::type_config::{Entry, LogId};
    use openraft::EntryPayload;
    use openraft::vote::RaftLeaderId;
    use proptest::prelude::*;
    use sidecar_store::Command;

    fn request(body: RequestBody) -> PeerRequest {
        PeerRequest { cluster_id: "a".into(), incarnation: 7, from: 1, to: 2, body, faults: None }
    }

    fn append(entries: Vec<Entry>) -> RequestBody {
        let vote = Vote::new_committed(3, 1);
        RequestBody::Append(AppendRequest { vote, prev_log_id: None, entries, leader_commit: None })
    }

    #[test]
    fn every_kind_of_request_round_trips() {
        let leader = openraft::impls::leader_id_adv::LeaderId::new(3, 1).to_committed();
        let log_id = LogId::new(leader, 9);
        let proposal = Proposal::from(&Command::Keys(put("k", "v")));
        let entry = Entry { log_id, payload: EntryPayload::Normal(proposal.clone()) };
        let chunk = SnapshotChunk {
            vote: Vote::new_committed(3, 1),
            meta: SnapshotMeta { last_log_id: Some(log_id), ..SnapshotMeta::default() },
            total: 10,
            offset: 5,
            bytes: vec![1, 2, 3],
        };
        let vote = Candidacy { vote: Vote::new(4, 1), last_log_id: Some(log_id), is_hand_over: false };
        let check = |body, kind, lane| {
            let sent = request(body);
            let got = PeerRequest::decode(&sent.encode()).unwrap();
            assert_eq!(format!("{got:?}"), format!("{sent:?}"));
            assert_eq!((got.kind(), got.lane()), (kind, lane));
        };
        check(RequestBody::Hello, "hello", Lane::Control);
        check(RequestBody::Ping, "ping", Lane::Control);
        check(append(Vec::new()), "heartbeat", Lane::Control);
        check(append(vec![entry]), "append", Lane::Data);
        check(RequestBody::Vote(vote), "vote", Lane::Control);
        check(RequestBody::PreVote(vote), "pre_vote", Lane::Control);
        check(RequestBody::Snapshot(chunk), "snapshot", Lane::Bulk);
        let transfer = TransferRequest::new(Vote::new_committed(3, 1), 2, Some(log_id));
        check(RequestBody::TransferLeader(transfer, ElectionReason::HigherRank), "transfer_leader", Lane::Control);
        check(RequestBody::Propose { leader, proposals: vec![proposal] }, "propose", Lane::Data);
        check(RequestBody::ReadIndex, "read_index", Lane::Control);
        check(RequestBody::Lease { id: 7, renew: true }, "lease", Lane::Control);
        check(RequestBody::Progress, "progress", Lane::Control);
        check(RequestBody::Charter, "charter", Lane::Control);
        check(RequestBody::Outdated(Vote::new_committed(3, 1)), "outdated", Lane::Control);
    }

    #[test]
    fn messages_of_other_versions_and_sizes_are_refused() {
        let mut bytes = request(RequestBody::Ping).encode();
        bytes[0] = 9;
        let error = PeerRequest::decode(&bytes).unwrap_err();
        assert_eq!(error, WireError::Version { found: 9 });
        assert!(error.to_string().contains("same release"));
        assert_eq!(PeerRequest::decode(&[]).unwrap_err(), WireError::Empty);
        let huge = vec![VERSION; FRAME_BYTES_MAX + 1];
        assert!(matches!(PeerReply::decode(&huge).unwrap_err(), WireError::TooLarge { .. }));
    }

    proptest! {
        #[test]
        fn invalid_messages_never_cause_a_panic(mut bytes in proptest::collection::vec(any::<u8>(), 1..300)) {
            bytes[0] = VERSION;
            let _ = PeerRequest::decode(&bytes);
            let _ = PeerReply::decode(&bytes);
        }
    }
}

//! Type parameters for openraft.

use openraft::RaftTypeConfig;
use openraft::type_config::alias::{CommittedLeaderIdOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use serde::{Deserialize, Serialize};
use sidecar_store::Reply;
use sidecar_util::config::Member;
use sidecar_util::{Hotkey, MemberId};

use crate::types::proposal::Proposal;

openraft::declare_raft_types!(
    /// Node ids are random and never reused. A hotkey gets a new node id if its disk is wiped (see [`crate::storage::disk`]).
    pub(crate) TypeConfig:
        D = Proposal,
        R = Reply,
        NodeId = u64,
        Node = PeerNode,
);

/// Data of a node in the Raft membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedNode", into = "EncodedNode")]
pub(crate) struct PeerNode {
    pub(crate) hotkey: Hotkey,
    pub(crate) replica: u8,
    /// `host:port` at the time the node was added. [`crate::rpc::directory::Directory`] prefers the address in the member
    /// list.
    pub(crate) address: String,
}

/// The encoded form of a `PeerNode`: hotkey and address. A replica number other than 0 is appended to the address, as
/// in `host:9101#2`, so that the encoding remains compatible with logs of version 1.
type EncodedNode = (Hotkey, String);

impl From<PeerNode> for EncodedNode {
    fn from(PeerNode { hotkey, replica, address }: PeerNode) -> Self {
        (hotkey, if replica == 0 { address } else { format!("{address}#{replica}") })
    }
}

impl From<EncodedNode> for PeerNode {
    fn from((hotkey, text): EncodedNode) -> Self {
        let numbered = text.rsplit_once('#').and_then(|(address, replica)| Some((address, replica.parse().ok()?)));
        let (address, replica) = numbered.unwrap_or((&text, 0));
        Self { hotkey, replica, address: address.to_owned() }
    }
}

impl PeerNode {
    pub(crate) fn new(id: impl Into<MemberId>, address: impl Into<String>) -> Self {
        let MemberId { hotkey, replica } = id.into();
        Self { hotkey, replica, address: address.into() }
    }

    /// Creates the node of a member, with its address from `members`. If the member is not listed, the address is
    /// empty, and the leader sets it later.
    pub(crate) fn listed(id: MemberId, members: &[Member]) -> Self {
        Self::new(id, members.iter().find(|member| member.id() == id).map_or("", |member| &member.address))
    }

    pub(crate) fn id(&self) -> MemberId {
        MemberId { hotkey: self.hotkey, replica: self.replica }
    }
}

/// The storage tests of openraft create memberships with default nodes.
impl Default for PeerNode {
    fn default() -> Self {
        Self::new(Hotkey::from([0; 32]), "")
    }
}

pub(crate) type NodeId = <TypeConfig as RaftTypeConfig>::NodeId;
pub(crate) type Entry = <TypeConfig as RaftTypeConfig>::Entry;
/// Identifies a leader by its term and Raft node id. Later leaders compare as greater.
pub(crate) type LeaderId = CommittedLeaderIdOf<TypeConfig>;
pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type Vote = VoteOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<NodeId, PeerNode>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(crate) type SnapshotResponse = openraft::raft::SnapshotResponse<TypeConfig>;
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
pub(crate) type TransferResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;

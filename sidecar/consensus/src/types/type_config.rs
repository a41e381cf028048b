//! Type parameters for openraft.

use openraft::RaftTypeConfig;
use openraft::type_config::alias::{CommittedLeaderIdOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use serde::{Deserialize, Serialize};
use sidecar_store::Reply;
use sidecar_util::Hotkey;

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
pub(crate) struct PeerNode {
    pub(crate) hotkey: Hotkey,
    /// `host:port` at the time the node was added. [`crate::rpc::network::Directory`] prefers the address in the member
    /// list.
    pub(crate) address: String,
}

/// The storage tests of openraft create memberships with default nodes.
impl Default for PeerNode {
    fn default() -> Self {
        Self { hotkey: Hotkey::from([0; 32]), address: String::new() }
    }
}

pub(crate) type NodeId = <TypeConfig as RaftTypeConfig>::NodeId;
pub(crate) type Entry = <TypeConfig as RaftTypeConfig>::Entry;
/// The term of a leader and its node. Later leaders have higher ids.
pub(crate) type LeaderId = CommittedLeaderIdOf<TypeConfig>;
pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type Vote = VoteOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<NodeId, PeerNode>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResponse = openraft::raft::AppendEntriesResponse<TypeConfig>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(crate) type SnapshotResponse = openraft::raft::SnapshotResponse<TypeConfig>;
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
pub(crate) type TransferResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;

//! The Raft group of the validators.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Hotkey, Tao};

/// Role of a member in the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum GroupRole {
    /// Leads the group in this term.
    Leader,
    /// Follows the leader, with a vote.
    Follower,
    /// Campaigns for leadership.
    Candidate,
    /// Follows the leader, without a vote.
    Learner,
    /// Not a member of the group.
    #[default]
    None,
}

/// Raft group, as this member knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct GroupStatus {
    /// ID of the group. If the disk of this member belongs to another group, the ID of that group.
    pub cluster_id: String,
    /// Reason why this member cannot take part in the group, and the fix; null if there is none. The signer and the API work
    /// anyway.
    #[serde(default)]
    pub problem: Option<String>,
    /// Replica number of this member among the sidecars with its hotkey.
    #[serde(default)]
    pub replica: u8,
    /// Raft node ID of this member. A member with an empty disk gets a new ID.
    pub node_id: u64,
    /// Role of this member.
    pub role: GroupRole,
    /// Current Raft term.
    pub term: u64,
    /// Hotkey of the leader; null if this member knows no leader.
    pub leader: Option<Hotkey>,
    /// Index of the last log entry on the disk of this member.
    pub last_log_index: u64,
    /// Raft term of the last log entry on the disk of this member.
    #[serde(default)]
    pub last_log_term: u64,
    /// Index of the last applied log entry.
    pub applied_index: u64,
    /// Index of the last log entry that this process applied from its disk at startup.
    pub restored_index: u64,
    /// Hash of the replicated state at `applied_index`.
    pub state_hash: String,
    /// Number of keys in the replicated state.
    #[serde(default)]
    pub keys: u64,
    /// Version of the replicated state. It rises when all members run a release that knows the next one.
    #[serde(default)]
    pub state_version: u16,
    /// The size in MiB that the store needs in order to reserve every miner's quota; absent if it is large enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_mib_needed: Option<u64>,
    /// Whether this member can restart now, after `restart` in its settings has requested that. Null unless the voters have several
    /// owners.
    #[serde(default)]
    pub restart_turn: Option<bool>,
    /// On the founder's validators: the validators of other owners that are listed and have not joined, each with the reason.
    #[serde(default)]
    pub not_joined: Vec<String>,
    /// Hotkeys of the voters. A hotkey appears once for each replica.
    pub voters: Vec<Hotkey>,
    /// Hotkeys of the learners.
    pub learners: Vec<Hotkey>,
    /// Election weights, highest first. Voters campaign in this order.
    pub weights: Vec<WeightBody>,
}

/// Election weight of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WeightBody {
    /// Hotkey of the member.
    pub hotkey: Hotkey,
    /// Name of the member's tier; null if the stake is below every tier.
    pub tier: Option<String>,
    /// Rank class of the member. Higher bands campaign first.
    pub band: u32,
    /// Stake from which the band was computed.
    pub stake: Tao,
}

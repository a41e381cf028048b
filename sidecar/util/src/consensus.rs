//! The ranking of validators in their Raft group, and changes of the group's leader.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Hotkey;
use crate::http::{GroupRole, WeightBody};

/// Response of `GET /v1/consensus`: who votes, who campaigns first and who leads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsensusBody {
    /// ID of the group.
    pub cluster_id: String,
    /// Current Raft term.
    pub term: u64,
    /// Hotkey of the leader; null if this member knows no leader.
    pub leader: Option<Hotkey>,
    /// Hotkey of the voter that campaigns first if the leader fails; null if no other voter can win.
    pub successor: Option<Hotkey>,
    /// Block of the stakes; null until the group has read the chain.
    pub block: Option<u64>,
    /// All members, highest rank first. Voters campaign in this order.
    pub members: Vec<RankedMember>,
    /// The last changes of the leadership, newest first. At most 10.
    pub elections: Vec<Election>,
}

/// Rank and role of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RankedMember {
    /// What determines the rank: first the band, then the stake.
    #[serde(flatten)]
    pub weight: WeightBody,
    /// Replica number among the sidecars with this hotkey.
    #[serde(default)]
    pub replica: u8,
    /// Role: `leader`, `follower` (a voter) or `learner` (no vote).
    pub role: GroupRole,
    /// What the leader observes.
    pub health: MemberHealth,
    /// Reason for the role, and what can change it.
    pub reason: String,
}

/// What the leader observes of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MemberHealth {
    /// The member responds and has the log.
    Ready,
    /// The member responds and lacks a part of the log, so it cannot lead yet.
    Behind,
    /// The member does not respond.
    Silent,
    /// There is no leader that could observe the member.
    Unknown,
}

/// A change of the leadership.
///
/// The log of the group contains these values by position, so no field is ever removed or moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Election {
    /// Raft term that began with the election.
    pub term: u64,
    /// Hotkey of the new leader.
    pub leader: Hotkey,
    /// Reason for the change.
    pub reason: ElectionReason,
    /// Time of the election, in seconds since 1970.
    pub time_s: u64,
}

/// Reason for a change of the leadership. New reasons go to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ElectionReason {
    /// The group was created.
    Created,
    /// The previous leader sent no messages for longer than its lease: its sidecar, machine or network failed.
    LeaderSilent,
    /// The previous leader handed over to a validator with a higher rank.
    HigherRank,
    /// The previous leader handed over, because its sidecar stopped.
    LeaderStopped,
    /// The previous leader handed over, because it is leaving the group.
    LeaderRemoved,
}

impl ElectionReason {
    /// All reasons.
    pub const ALL: [Self; 5] =
        [Self::Created, Self::LeaderSilent, Self::HigherRank, Self::LeaderStopped, Self::LeaderRemoved];

    /// Name in JSON, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::LeaderSilent => "leader_silent",
            Self::HigherRank => "higher_rank",
            Self::LeaderStopped => "leader_stopped",
            Self::LeaderRemoved => "leader_removed",
        }
    }
}

//! The identity of a Raft group member.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Hotkey;

/// Identifies a member of the Raft group, which holds one copy of the store. Permissions, quotas and stake belong to
/// the hotkey, not to the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// Hotkey of the validator.
    pub hotkey: Hotkey,
    /// Replica number, starting at 0, which distinguishes sidecars that share a hotkey.
    pub replica: u8,
}

impl MemberId {
    /// Highest replica number. A group has at most seven voters.
    pub const REPLICA_MAX: u8 = 6;
}

impl From<Hotkey> for MemberId {
    /// Returns the ID of the hotkey's replica 0.
    fn from(hotkey: Hotkey) -> Self {
        Self { hotkey, replica: 0 }
    }
}

impl fmt::Display for MemberId {
    /// Writes the hotkey, followed by the replica number unless it is 0, as in `HOTKEY/2`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.replica {
            0 => self.hotkey.fmt(f),
            replica => write!(f, "{}/{replica}", self.hotkey),
        }
    }
}

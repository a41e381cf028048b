//! The identity of a Raft group member.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Hotkey;

/// A member of the group: one copy of the store. Rights, quotas and stake belong to the hotkey.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// Hotkey of the validator.
    pub hotkey: Hotkey,
    /// Number of the sidecar among those with this hotkey, from 0.
    pub replica: u8,
}

impl MemberId {
    /// Highest replica number. A group has at most seven voters.
    pub const REPLICA_MAX: u8 = 6;
}

impl From<Hotkey> for MemberId {
    /// The first replica.
    fn from(hotkey: Hotkey) -> Self {
        Self { hotkey, replica: 0 }
    }
}

impl fmt::Display for MemberId {
    /// The hotkey, with `/2` for replica 2.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.replica {
            0 => self.hotkey.fmt(f),
            replica => write!(f, "{}/{replica}", self.hotkey),
        }
    }
}

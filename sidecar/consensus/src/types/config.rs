//! A member's configuration, and validation of the group's configuration.

use std::path::PathBuf;
use std::sync::Arc;

use sidecar_util::config::{GroupConfig, SidecarTrial};
use sidecar_util::{Hotkey, MemberId, NetUid};
use tokio::sync::watch;

use crate::types::error::ConsensusError;

/// Configuration of one member. [`GroupConfig`] describes the group.
#[derive(Debug, Clone)]
pub struct ConsensusConfig {
    /// Folder for the log and the state. It contains no other data. Each validator needs its own.
    pub folder: PathBuf,
    /// Hotkey of the validator.
    pub hotkey: Hotkey,
    /// Replica number, which distinguishes the sidecars that share the hotkey.
    pub replica: u8,
    /// The validator's Bittensor subnet. All members need the same one, because any of them can become the leader and
    /// derive the callers' roles from it.
    pub netuid: NetUid,
    /// Free space of the volume, in bytes, below which the group refuses new data. A large store needs more.
    pub reserve_bytes: u64,
    /// Whether this sidecar is on trial, which keeps the group from raising the version of its state.
    pub trial: watch::Receiver<Arc<SidecarTrial>>,
}

impl ConsensusConfig {
    /// Creates a configuration for replica 0 of a hotkey on subnet 0, with no disk space reserved.
    pub fn new(folder: PathBuf, hotkey: Hotkey) -> Self {
        Self {
            folder,
            hotkey,
            replica: 0,
            netuid: NetUid(0),
            reserve_bytes: 0,
            trial: watch::channel(Arc::default()).1,
        }
    }

    pub(crate) fn id(&self) -> MemberId {
        MemberId { hotkey: self.hotkey, replica: self.replica }
    }
}

pub(crate) fn check_group(group: &GroupConfig) -> Result<(), ConsensusError> {
    let wrong = |field, value: String, expected| Err(ConsensusError::Group { field, value, expected });
    if group.cluster_id.is_empty() {
        return wrong("cluster_id", String::new(), "is empty: use a unique id for the group");
    }
    if ![3, 5, 7].contains(&group.voters) {
        return wrong("voters", group.voters.to_string(), "is not 3, 5 or 7");
    }
    Ok(())
}

//! The replicated state and its limits.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use sidecar_util::consensus::Election;
use sidecar_util::{Hotkey, MemberId};

use crate::access::AccessTable;
use crate::charter::Charter;
use crate::envelope::Writer;
use crate::keyspace::Keyspace;
use crate::restore::Staged;
use crate::{ApplyError, Command, MemberRecord, WeightTable};

/// Maximum number of entries in a table of election weights. The chain allows at most 64 validators on a subnet of 256
/// slots.
pub const WEIGHTS_MAX: usize = 256;
/// Number of elections that the group remembers.
pub(crate) const ELECTIONS_MAX: usize = 10;

/// The newest version of the state. The version decides which commands exist, and what they do.
///
/// Every state starts at version 1, and [`ReplicatedState::next_upgrade`] raises the version. Old log entries therefore
/// keep their results, and members on different releases agree. Any change to a command's effect must be conditional on
/// [`ReplicatedState::version`].
///
/// Version 3 has the data of version 2, and changes these rules:
/// - Each miner's quota is reserved, and locks have space beyond a validator's quota.
/// - A denial to miners also applies to other owners' validators.
/// - Only an administrator can delete another validator's data.
/// - The inbox of a deregistered hotkey is deleted.
pub const VERSION: u16 = 3;

/// All data that the group has agreed on.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicatedState {
    /// Current election weights.
    pub(crate) weights: Option<WeightTable>,
    /// Current Raft node of replica 0 of each hotkey.
    pub(crate) members: BTreeMap<Hotkey, MemberRecord>,
    /// All node ids ever used, with their owners. Ids that are not in `members` are retired.
    pub(crate) node_ids: BTreeMap<u64, Hotkey>,
    /// Nodes whose volumes are almost full.
    pub(crate) alarms: BTreeSet<u64>,
    /// The last changes of the leadership, oldest first.
    pub(crate) elections: Vec<Election>,
    /// Blocks of an unfinished [`crate::Command::Restore`] in the log of an earlier release.
    pub(crate) restored: Vec<Vec<u8>>,
    /// Current roles and rules. Readers compare the pointer to find out whether they have changed.
    pub(crate) access: Option<Arc<AccessTable>>,
    /// Current signing key of each caller's replica 0. Version 1 snapshots have no field for other replicas.
    pub(crate) writers: BTreeMap<Hotkey, Writer>,
    pub(crate) keyspace: Keyspace,
    /// `None` while the state has version 1.
    pub(crate) v2: Option<Version2>,
    pub(crate) is_v3: bool,
}

/// The part of the state that exists only from version 2. Snapshots encode its fields by position.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Version2 {
    /// Current Raft node of each replica other than 0.
    pub(crate) replicas: BTreeMap<MemberId, u64>,
    /// Current signing key of each replica other than 0.
    pub(crate) replica_writers: BTreeMap<MemberId, Writer>,
    pub(crate) charter: Option<Charter>,
    /// Ids of the Raft nodes that are queued for a restart. The first is the next to restart.
    pub(crate) restarts: Vec<u64>,
    /// Size at which the store refuses new values. `None` for the default.
    pub(crate) size_bytes: Option<u64>,
    /// Deregistered callers that have left data behind, each with the block at which the leader noticed this.
    pub(crate) departed: BTreeMap<String, u64>,
    /// Highest generation of all removed certificates. A new caller's certificate must exceed it, so that a removed
    /// signing key cannot become valid again.
    pub(crate) removed_generation: u64,
    /// The restore in progress, if any.
    pub(crate) staged: Option<Staged>,
    /// See [`ReplicatedState::lost_revisions`].
    pub(crate) lost: Range<i64>,
}

impl ReplicatedState {
    /// An empty state with the newest version.
    pub fn newest() -> Self {
        Self { v2: Some(Version2::default()), is_v3: true, ..Self::default() }
    }

    /// Version of the state. See [`VERSION`].
    pub fn version(&self) -> u16 {
        1 + u16::from(self.v2.is_some()) + u16::from(self.is_v3)
    }

    /// Returns the command that raises the version by one, or `None` if the state has the newest version.
    pub fn next_upgrade(&self) -> Option<Command> {
        match self.version() {
            1 => Some(Command::Upgrade),
            2 => Some(Command::UpgradeTo3),
            _ => None,
        }
    }

    pub(crate) fn version_2(&mut self) -> Result<&mut Version2, ApplyError> {
        self.v2.as_mut().ok_or(ApplyError::OldVersion)
    }

    /// Returns the ids of the Raft nodes that are queued for a restart. The first is the next to restart.
    pub fn restarts(&self) -> &[u64] {
        self.v2.as_ref().map_or(&[], |v2| &v2.restarts)
    }

    /// Current election weights. `None` before the first epoch.
    pub fn weights(&self) -> Option<&WeightTable> {
        self.weights.as_ref()
    }

    /// The last changes of the leadership, oldest first.
    pub fn elections(&self) -> &[Election] {
        &self.elections
    }

    /// Current Raft node of replica 0 of a hotkey.
    pub fn member(&self, hotkey: &Hotkey) -> Option<&MemberRecord> {
        self.members.get(hotkey)
    }

    /// Current Raft node of a member.
    pub fn node_of(&self, member: MemberId) -> Option<u64> {
        match member.replica {
            0 => Some(self.members.get(&member.hotkey)?.node_id),
            _ => self.v2.as_ref()?.replicas.get(&member).copied(),
        }
    }

    /// Checks whether a member may use a node id.
    ///
    /// # Errors
    /// Another member has used the id, or the member itself has replaced the id with a newer one.
    pub fn check_member(&self, member: MemberId, node_id: u64) -> Result<(), ApplyError> {
        if member.replica > 0 && self.version() < 2 {
            return Err(ApplyError::OldVersion);
        }
        let has_node = |replica: &u8| self.node_of(MemberId { replica: *replica, ..member }) == Some(node_id);
        match self.node_ids.get(&node_id) {
            Some(owner) if *owner != member.hotkey => Err(ApplyError::NodeIdTaken { node_id, owner: *owner }),
            Some(_) if !has_node(&member.replica) => Err(match (0..=MemberId::REPLICA_MAX).find(has_node) {
                Some(replica) => ApplyError::NodeOfOtherReplica { node_id, replica },
                None => ApplyError::NodeIdRetired { node_id },
            }),
            _ => Ok(()),
        }
    }

    /// Returns the ids of the Raft nodes whose volumes are almost full.
    pub fn alarms(&self) -> &BTreeSet<u64> {
        &self.alarms
    }

    /// The keys of the users.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// Frees memory with [`Keyspace::sweep`]. This does not change the state.
    pub fn sweep(&mut self, keep_from: i64) {
        self.keyspace.sweep(keep_from);
    }

    /// SHA-256 of the state in 64 hex digits. Replicas at the same log index have the same hash. The cost does not depend
    /// on the number and size of the values.
    pub fn hash(&self) -> String {
        let Self { weights, members, node_ids, alarms, elections, restored, access, writers, keyspace, v2, is_v3 } =
            self;
        let keys = (keyspace.compacted(), keyspace.digest());
        let access = access.as_deref();
        let all = encode(&(weights, members, node_ids, alarms, elections, restored.len(), access, writers, keys));
        let mut all = v2.iter().fold(all, |all, v2| append(v2, all));
        all.extend(is_v3.then_some(3));
        hex::encode(Sha256::digest(all))
    }
}

/// Serialises a value in the canonical encoding: fields by position, and maps sorted by key.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    append(value, Vec::new())
}

pub(crate) fn append(value: &impl Serialize, mut bytes: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, &mut bytes).expect("postcard supports all types of the state, and a Vec can grow");
    bytes
}

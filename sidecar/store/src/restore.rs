//! Restores a backup into a running store.
//!
//! The backup's blocks are staged beside the keyspace, while clients continue to work. The last block replaces all keys
//! atomically, provided that the backup is complete. A failure before that changes nothing.
//!
//! The store then continues at a revision higher than any that its clients can have seen. It keeps the backup's history
//! only if it had no history of its own, because a revision must never have two meanings.

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::keyspace::{Keyspace, KeyspaceError, Restore};
use crate::{ReplicatedState, SnapshotError};

/// Number of blocks on the chain (about ten minutes) after which a restore that has received no further data is
/// abandoned.
const IDLE_BLOCKS_MAX: u64 = 50;

/// One block of a backup, for [`crate::Command::RestorePart`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RestorePart {
    /// Random id of the restore. The first block of a new restore aborts the previous restore.
    pub id: u64,
    /// Whether to restore even if the store has keys. Those keys are lost.
    pub replace: bool,
    /// Minimum revision at which the store continues after the restore. A new group cannot know which revisions the
    /// lost group had used.
    pub revision_min: i64,
    /// The next block of the backup file. An empty block aborts the restore.
    #[serde(with = "serde_bytes")]
    pub block: Vec<u8>,
}

/// A restore in progress.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Staged {
    id: u64,
    /// Total size of `blocks`. `digest` is the last link of a hash chain over them.
    bytes: u64,
    digest: [u8; 32],
    /// The first block number of the chain that the leader reported after the latest part of the backup arrived. `None`
    /// until that report.
    idle_since: Option<u64>,
    /// The blocks of the backup received so far. Snapshots store them after the keys, so that taking a snapshot does
    /// not have to copy them.
    #[serde(skip)]
    blocks: Vec<Arc<[u8]>>,
}

impl Staged {
    fn push(&mut self, block: Vec<u8>) {
        self.bytes += block.len() as u64;
        self.digest = Sha256::new_with_prefix(self.digest).chain_update(&block).finalize().into();
        self.idle_since = None;
        self.blocks.push(block.into());
    }

    /// Loads the received backup blocks from a snapshot of the state, and verifies their digest.
    pub(crate) fn load(
        &mut self,
        mut next: impl FnMut() -> Result<Option<Vec<u8>>, SnapshotError>,
    ) -> Result<(), SnapshotError> {
        let mut read = Self::default();
        while read.bytes < self.bytes {
            read.push(next()?.ok_or(SnapshotError::Damaged)?);
        }
        self.blocks = read.blocks;
        if read.digest == self.digest { Ok(()) } else { Err(SnapshotError::Damaged) }
    }

    /// Returns whether calling [`Self::is_abandoned`] at this block number would start the idle timer, or report the
    /// restore as abandoned.
    pub(crate) fn needs_maintenance(&self, block: u64) -> bool {
        self.idle_since.is_none_or(|since| block.abs_diff(since) >= IDLE_BLOCKS_MAX)
    }

    /// Starts the idle timer at the chain's block number `block`, unless it is already running. Returns whether the
    /// restore has been idle for so long that its sender is assumed to have stopped.
    pub(crate) fn is_abandoned(&mut self, block: u64) -> bool {
        block.abs_diff(*self.idle_since.get_or_insert(block)) >= IDLE_BLOCKS_MAX
    }

    fn build(self, bytes_max: u64) -> Result<Keyspace, KeyspaceError> {
        let mut restore = Restore::default();
        // Each block is freed before the next one is added.
        for block in self.blocks {
            restore.add(&block).map_err(|_| KeyspaceError::InvalidSnapshot)?;
            if restore.bytes() > bytes_max {
                return Err(KeyspaceError::NoSpace);
            }
        }
        restore.finish().map_err(|_| KeyspaceError::InvalidSnapshot)
    }
}

impl ReplicatedState {
    /// Returns the maximum size of a backup in bytes, both as a file and in memory. It exceeds the store's size,
    /// because the backup of a full store also contains history and proofs.
    pub fn backup_bytes_max(&self) -> u64 {
        self.size_bytes().saturating_add(self.size_bytes() / 2)
    }

    /// Returns the revisions that the last restore skipped. A client that starts a watch at one of these revisions has
    /// seen changes that are missing from the backup.
    pub fn lost_revisions(&self) -> Range<i64> {
        self.v2.as_ref().map_or(0..0, |v2| v2.lost.clone())
    }

    pub(crate) fn staged_blocks(&self) -> Vec<Arc<[u8]>> {
        self.v2.iter().flat_map(|v2| &v2.staged).flat_map(|staged| staged.blocks.clone()).collect()
    }

    /// Adds one block of a backup to the restore in progress, and replaces the keyspace after the last block. An error
    /// discards the earlier blocks of the same restore.
    pub(crate) fn restore_part(&mut self, part: RestorePart) -> Result<(), KeyspaceError> {
        let RestorePart { id, replace, revision_min, block } = part;
        let bytes_max = self.backup_bytes_max();
        let v2 = self.v2.as_mut().ok_or(KeyspaceError::InvalidSnapshot)?;
        let earlier = v2.staged.take_if(|staged| staged.id == id);
        let staged = if Restore::is_first(&block) { Some(Staged { id, ..Staged::default() }) } else { earlier };
        let mut staged = staged.filter(|_| !block.is_empty()).ok_or(KeyspaceError::InvalidSnapshot)?;
        if !replace && self.keyspace.count() > 0 {
            return Err(KeyspaceError::NotEmpty);
        }
        let is_last = Restore::is_last(&block);
        staged.push(block);
        if staged.bytes > bytes_max || !self.alarms.is_empty() {
            return Err(KeyspaceError::NoSpace);
        }
        if !is_last {
            v2.staged = Some(staged);
            return Ok(());
        }
        let mut keyspace = staged.build(bytes_max)?;
        let first_lost = keyspace.revision().saturating_add(2);
        keyspace.succeed(&self.keyspace, revision_min);
        v2.lost = first_lost.max(keyspace.compacted())..keyspace.revision();
        self.keyspace = keyspace;
        self.clear_restored_uids();
        Ok(())
    }
}

//! The `Restore` call, which passes the blocks of a backup to the store one at a time.

use std::time::{SystemTime, UNIX_EPOCH};

use sidecar_etcd_api::etcdserverpb::SnapshotResponse;
use sidecar_store::keyspace::{KeyspaceError, Restore};
use sidecar_store::{Command, ReplicatedState, RestorePart, SnapshotError, backup};
use sidecar_util::random;
use tonic::{Status, Streaming};

use crate::protocol::convert::rejection;
use crate::store::member::Member;

impl Member {
    /// Restores a backup file. After an error, the store still has its previous keys, and keeps no part of the file.
    pub(crate) async fn restore(&self, replace: bool, parts: Streaming<SnapshotResponse>) -> Result<(), Status> {
        self.confirm_read().await?;
        if self.read_state(ReplicatedState::version) < 2 {
            return Err(Status::failed_precondition(
                "the group has not upgraded its state yet, which needs every validator: start all of them, and try again",
            ));
        }
        let (id, revision_min) = (random::value(), unused_revision());
        let command = move |block| Command::RestorePart(RestorePart { id, replace, revision_min, block });
        let restored = self.restore_blocks(parts, command).await;
        if restored.is_err() {
            // Send an empty block, so that the store discards the blocks that it has already received.
            let _ = self.add_block(command(Vec::new())).await;
        }
        restored
    }

    async fn restore_blocks(
        &self,
        mut parts: Streaming<SnapshotResponse>,
        command: impl Fn(Vec<u8>) -> Command,
    ) -> Result<(), Status> {
        let (mut bytes, mut total) = (Vec::new(), 0);
        while let Some(part) = parts.message().await? {
            total += part.blob.len() as u64;
            if total > self.read_state(ReplicatedState::backup_bytes_max) {
                return Err(self.refusal(KeyspaceError::NoSpace));
            }
            bytes.extend(part.blob);
            while let Some(block) =
                backup::take_block(&mut bytes).map_err(|error| Status::invalid_argument(error.to_string()))?
            {
                // Detect a newer format here, because the keyspace reports every unreadable snapshot as damaged.
                if Restore::is_first(&block)
                    && let Err(newer @ SnapshotError::TooNew { .. }) = Restore::default().add(&block)
                {
                    return Err(Status::failed_precondition(newer.to_string()));
                }
                let is_last = Restore::is_last(&block);
                self.add_block(command(block)).await?.map_err(|error| self.refusal(error))?;
                if is_last {
                    return Ok(());
                }
            }
        }
        Err(rejection(KeyspaceError::InvalidSnapshot))
    }

    fn refusal(&self, error: KeyspaceError) -> Status {
        match error {
            KeyspaceError::NoSpace if self.read_state(|state| state.alarms().is_empty()) => {
                Status::resource_exhausted(format!(
                    "the snapshot is too large for a store of {} MiB: raise `store.sizeMiB` of the Network, or `--quota-mib` of a \
                     standalone store",
                    self.read_state(ReplicatedState::size_bytes) >> 20
                ))
            }
            other => rejection(other),
        }
    }
}

/// Returns a revision that no store has used yet: the Unix time in microseconds. No store creates a million revisions
/// per second, and JavaScript can represent numbers of this size exactly.
fn unused_revision() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_micros()).unwrap_or_default()
}

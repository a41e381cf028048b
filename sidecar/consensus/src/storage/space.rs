//! Reports that the volume of this member is almost full. The whole group then refuses new data, as etcd does.
//!
//! The rest of the space is for deletes, for snapshots, and for the journal of the signer.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use sidecar_store::Command;
use tokio::time::sleep;

use crate::node::Inner;
use crate::storage::disk::Disk;

/// Time after which a full volume is checked again.
pub(crate) const FULL_PAUSE: Duration = Duration::from_secs(2);

/// Free space of the volume with this folder, in bytes.
///
/// # Errors
/// The folder does not exist, or its volume cannot be read.
pub fn free_space(folder: &Path) -> io::Result<u64> {
    let volume = rustix::fs::statvfs(folder)?;
    Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
}

/// Whether an error means that the volume has no space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl Inner {
    /// Raises and ends the alarm of this member. Never returns.
    pub(crate) async fn report_space(self: Arc<Self>, disk: Arc<Disk>) {
        // Before, this member may not know its own alarm.
        while self.confirm_read().await.is_err() {
            sleep(FULL_PAUSE).await;
        }
        let mut full = disk.log.full();
        loop {
            let is_full = *full.borrow_and_update();
            if self.replica.alarms().contains(&self.node_id) != is_full {
                tracing::warn!(
                    is_full,
                    "the free space of the volume has changed: while it is full, the store refuses new data"
                );
                let alarm = Command::SetAlarm { node_id: self.node_id, is_full };
                if self.execute(alarm).await.is_err() {
                    sleep(FULL_PAUSE).await;
                }
            } else if is_full {
                // The log is not written while the store refuses new data.
                sleep(FULL_PAUSE).await;
                disk.log.check_space();
            } else if full.changed().await.is_err() {
                return;
            }
        }
    }
}

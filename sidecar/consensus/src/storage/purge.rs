//! Replaces the log with a snapshot when the total size of its entries grows too large.
//!
//! openraft takes a snapshot only after a certain number of entries, which alone would allow a log of several GiB.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use crate::storage::disk::Disk;
use crate::storage::state_machine::Raft;
use crate::types::timing::Timing;

pub(crate) struct PurgeTask {
    pub(crate) raft: Raft,
    pub(crate) disk: Arc<Disk>,
    pub(crate) timing: Timing,
}

impl PurgeTask {
    /// Runs until openraft stops.
    pub(crate) async fn run(self) {
        let mut data = self.raft.data_metrics();
        loop {
            self.disk.log.until_long().await;
            let Some(applied) = data.borrow_watched().last_applied else { continue };
            // openraft ignores the request while it builds another snapshot.
            loop {
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
                let built = data.wait_until(|data| data.snapshot >= Some(applied));
                if timeout(self.timing.lease * 5, built).await.is_ok() {
                    break;
                }
            }
            if self.raft.trigger().purge_log(applied.index()).await.is_err() {
                return;
            }
        }
    }
}

//! A file lock that makes the threads and processes on one host take turns to submit for an account.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::prelude::*;
use serde_json::json;
use sidecar_metagraph::{At, ChainConnection, ChainError, Reads};
use tokio::time::{Instant, sleep, timeout};

use super::LOCK_PAUSE;
use crate::extrinsic::block_time;

/// Blocks for which a turn waits for earlier extrinsics of the account. A working chain needs one.
const POOL_BLOCKS: u32 = 3;

/// A locked file. The lock ends with `release` or with the process.
#[pyclass(frozen, module = "mycelium._native")]
pub(crate) struct Turn(Mutex<Option<File>>);

#[pymethods]
impl Turn {
    /// Lets the next caller begin.
    pub(crate) fn release(&self) {
        if let Some(file) = self.0.lock().take() {
            // Closing is not sufficient, because a forked process has a copy of the descriptor.
            let _ = file.unlock();
        }
    }
}

impl Turn {
    /// Waits for the lock. The result is `None` if another caller has it for longer than `limit`.
    pub(crate) async fn take(lock: PathBuf, limit: Duration) -> io::Result<Option<Self>> {
        let file = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(lock)?;
        let started = Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Some(Self(Mutex::new(Some(file))))),
                Err(TryLockError::WouldBlock) if started.elapsed() < limit => sleep(LOCK_PAUSE).await,
                Err(TryLockError::WouldBlock) => return Ok(None),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }
}

/// Waits a few blocks, and at most for `limit`, until the node's pool has no extrinsic of the account. Checks then see the
/// effect of an earlier call that did not wait for its block. The chain repeats these checks, so a failure is no error.
pub(crate) async fn wait_for_empty_pool(connection: ChainConnection, account: &str, limit: Duration) {
    let (reads, keys) = (Reads::over(connection.clone()), [json!(account)]);
    let emptied = async {
        for _ in 0..POOL_BLOCKS {
            let next = connection.call("system_accountNextIndex", &keys).await?;
            let stored = reads.storage(("System", "Account"), &keys, At::Best).await?.value;
            if next.as_u64() <= Some(stored["nonce"].as_u64().unwrap_or(0)) {
                break;
            }
            sleep(block_time(&connection)).await;
        }
        Ok::<(), ChainError>(())
    };
    let _ = timeout(limit, Box::pin(emptied)).await;
}
